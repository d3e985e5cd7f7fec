//! Models the registers and stack slots that can hold a Go function's results, and how each instruction accesses them.
//!
//! Source: Go's `src/cmd/compile/abi-internal.md`. Since Go 1.17, results are returned in registers, and on the
//! caller's stack if they do not fit. Earlier releases use only the stack.

use iced_x86::{
    Instruction, InstructionInfo, Mnemonic, OpAccess, OpKind, Register, UsedMemory, UsedRegister,
};

/// A bit set of the registers and stack slots that may still hold a function's unread results. The low bits are
/// registers; the rest are 8-byte stack slots, from the stack pointer up.
pub(super) type Locations = u64;

/// The integer result registers, in Go's order. X0 to X14 follow them in the bit set.
const INTEGERS: [Register; 9] = [
    Register::RAX,
    Register::RBX,
    Register::RCX,
    Register::RDI,
    Register::RSI,
    Register::R8,
    Register::R9,
    Register::R10,
    Register::R11,
];
const FLOATS: usize = 15;
const FIRST_SLOT: usize = INTEGERS.len() + FLOATS;
/// The number of stack slots that are tracked as possibly holding a function's results. This is enough for larger
/// results too, because callers read a result from its start.
const SLOTS: u64 = 64 - FIRST_SLOT as u64;

pub(super) const REGISTERS: Locations = (1 << FIRST_SLOT) - 1;
/// The registers that can hold a function's first result.
pub(super) const FIRST: Locations = 1 | 1 << INTEGERS.len();

/// The registers and stack area in which one function may return its results.
#[derive(Clone, Copy, Debug)]
pub(super) struct Convention {
    pub(super) in_registers: bool,
    /// The size of the function's arguments and results on the stack, in bytes.
    pub(super) stack: u64,
}

impl Convention {
    pub(super) fn locations(self) -> Locations {
        let registers = if self.in_registers { REGISTERS } else { 0 };
        let slots = self.stack.div_ceil(8).min(SLOTS);
        registers | (((1_u128 << slots) - 1) << FIRST_SLOT) as Locations
    }

    /// Which of the registers and stack slots that may hold a result the instruction reads, and which it writes.
    pub(super) fn touched(
        self,
        instruction: &Instruction,
        info: &InstructionInfo,
    ) -> LocationAccess {
        let mut touched = slots(instruction, info.used_memory(), self.stack);
        if self.in_registers {
            registers(instruction, info.used_registers(), &mut touched);
        }
        touched
    }
}

#[derive(Default)]
pub(super) struct LocationAccess {
    pub(super) read: Locations,
    pub(super) written: Locations,
    /// Set if the instruction takes the address of a stack slot, so that later reads of the slot cannot be tracked.
    pub(super) unclear: bool,
}

pub(super) fn bit(register: Register) -> Locations {
    let full = register.full_register();
    if register.is_vector_register() {
        return match register.number() {
            number if number < FLOATS => 1 << (INTEGERS.len() + number),
            _ => 0,
        };
    }
    let index = INTEGERS.iter().position(|integer| *integer == full);
    index.map_or(0, |index| 1 << index)
}

fn registers(instruction: &Instruction, used: &[UsedRegister], touched: &mut LocationAccess) {
    let first = || bit(instruction.op0_register());
    match instruction.mnemonic() {
        // Go's nil check: it only tests that the address is readable.
        Mnemonic::Test if instruction.op0_kind() == OpKind::Memory => {
            let address = [instruction.memory_base(), instruction.memory_index()];
            touched.read |= address.into_iter().map(bit).fold(0, |all, bit| all | bit);
            return;
        }
        // `sbb r, r` depends only on the carry flag, so it does not read the register.
        Mnemonic::Sbb
            if instruction.op1_kind() == OpKind::Register
                && instruction.op0_register() == instruction.op1_register() =>
        {
            touched.written |= first();
            return;
        }
        // The output is undefined for an input of 0, which Go handles with a conditional move, so count it as a write.
        Mnemonic::Bsr | Mnemonic::Bsf => {
            for used in used.iter().filter(|used| used.access() == OpAccess::Read) {
                touched.read |= bit(used.register());
            }
            touched.written |= first();
            return;
        }
        _ => {}
    }
    for register in used {
        let location = bit(register.register());
        match register.access() {
            OpAccess::Read | OpAccess::CondRead | OpAccess::ReadWrite | OpAccess::ReadCondWrite => {
                touched.read |= location;
            }
            // An 8-bit write, as by SETcc, leaves the other bits unchanged, but results are never read in parts.
            OpAccess::Write => touched.written |= location,
            _ => {}
        }
    }
}

/// An instruction's effect on the 8-byte stack slots in the first `bytes` bytes above the stack pointer.
fn slots(instruction: &Instruction, used: &[UsedMemory], bytes: u64) -> LocationAccess {
    let mut touched = LocationAccess::default();
    if instruction.is_stack_instruction() {
        // RET, CALL, PUSH and POP do not access results, and PUSH and POP shift the stack slots.
        if matches!(instruction.mnemonic(), Mnemonic::Push | Mnemonic::Pop) {
            touched.written = !REGISTERS;
        }
        return touched;
    }
    let is_slot = |base, index, at: u64| {
        base == Register::RSP && index == Register::None && at < bytes.min(8 * SLOTS)
    };
    for memory in used {
        let at = memory.displacement();
        if !is_slot(memory.base(), memory.index(), at) {
            continue;
        }
        let size = memory.memory_size().size().max(1) as u64;
        let first = at / 8;
        let last = ((at + size - 1) / 8).min(SLOTS - 1);
        let locations = (Locations::MAX >> (63 - (last - first))) << (FIRST_SLOT as u64 + first);
        match memory.access() {
            OpAccess::Write if size >= 8 => touched.written |= locations,
            OpAccess::Write | OpAccess::CondWrite => {}
            _ => touched.read |= locations,
        }
    }
    if instruction.mnemonic() == Mnemonic::Lea {
        let at = instruction.memory_displacement64();
        touched.unclear = is_slot(instruction.memory_base(), instruction.memory_index(), at);
    }
    // `mov rcx, rsp` is how large results are copied.
    let register = |kind, register| kind == OpKind::Register && register == Register::RSP;
    if instruction.mnemonic() == Mnemonic::Mov
        && register(instruction.op1_kind(), instruction.op1_register())
        && instruction.op0_register() != Register::RBP
    {
        touched.unclear = true;
    }
    // The function is releasing its stack frame.
    if matches!(instruction.mnemonic(), Mnemonic::Add | Mnemonic::Sub)
        && register(instruction.op0_kind(), instruction.op0_register())
    {
        touched.written = !REGISTERS;
    }
    touched
}

/// The registers that a variant of Go's GC write barrier (`runtime.gcWriteBarrier<kind>`) reads: the value and its
/// destination up to Go 1.20, and none in later releases (`runtime/asm_amd64.s`).
pub(super) fn write_barrier(kind: &str) -> Locations {
    let value = match kind {
        "" => Register::RAX,
        "BX" => Register::RBX,
        "CX" => Register::RCX,
        "SI" => Register::RSI,
        "R8" => Register::R8,
        "R9" => Register::R9,
        _ if kind.starts_with(|c: char| c.is_ascii_digit()) => return 0,
        _ => return bit(Register::RDI),
    };
    bit(value) | bit(Register::RDI)
}
