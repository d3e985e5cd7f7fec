//! Reduces an instruction to what it does, apart from register allocation, frame offsets and code layout.

use iced_x86::{FlowControl, Instruction, Mnemonic, OpKind, Register};

use super::Symbols;
use super::changes::string_length;
use super::code::target;

/// Runtime functions whose calls depend on the optimizer rather than on the source line.
const HELPERS: [&str; 7] = [
    "runtime.gcWriteBarrier",
    "runtime.wb",
    "runtime.morestack",
    "runtime.duff",
    "runtime.panicBounds",
    "runtime.panicIndex",
    "runtime.panicSlice",
];
/// The number of bytes by which a string constant is identified if its length is not used.
const STRING_PREFIX: u64 = 3;

/// How closely the code of two lines must agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precision {
    /// Ignores loads, field offsets and the direction of branches, which edits elsewhere also change.
    Coarse,
    Fine,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Operation<'a> {
    /// A direct or inlined call, or the address of a function.
    Function(&'a str),
    Text(&'a str),
    Constant(u64),
    Other {
        mnemonic: Mnemonic,
        constant: Option<u64>,
        field: Option<u64>,
    },
}

/// A function's name without the numbers of closures, which shift when an earlier closure is added.
pub fn unnumbered(function: &str) -> &str {
    let stem = function.trim_end_matches(|char: char| char.is_ascii_digit() || char == '.');
    let suffixes = [".func", ".deferwrap", ".gowrap", "-range", ".init"];
    if suffixes.iter().any(|suffix| stem.ends_with(suffix)) {
        stem
    } else {
        function
    }
}

impl<'a> Operation<'a> {
    /// `None` if the instruction at `index` only moves values or manages the stack.
    pub(super) fn of(
        symbols: &'a Symbols,
        code: &[Instruction],
        index: usize,
        precision: Precision,
    ) -> Option<Self> {
        let instruction = &code[index];
        let address = if instruction.flow_control() == FlowControl::Call {
            target(instruction)?
        } else if instruction.mnemonic() == Mnemonic::Lea && instruction.is_ip_rel_memory_operand()
        {
            instruction.ip_rel_memory_address()
        } else {
            return Self::without_address(instruction, precision);
        };
        if let Some((name, _)) = symbols.function_at(address) {
            let is_helper = HELPERS.iter().any(|helper| name.starts_with(helper));
            return (!is_helper).then(|| Self::Function(unnumbered(name)));
        }
        let length = string_length(code, index).filter(|_| precision == Precision::Fine);
        symbols
            .text_at(address, length.unwrap_or(STRING_PREFIX))
            .map(Self::Text)
    }

    fn without_address(instruction: &Instruction, precision: Precision) -> Option<Self> {
        use Mnemonic::*;
        let (base, register) = (instruction.memory_base(), instruction.op0_register());
        // R14 holds the goroutine, whose stack limit the prologue reads.
        if matches!(register, Register::RSP | Register::RBP) || base == Register::R14 {
            return None;
        }
        let is_fine = precision == Precision::Fine;
        let is_in_frame = matches!(base, Register::None | Register::RSP | Register::RBP);
        let is_store = !is_in_frame && instruction.op0_kind() == OpKind::Memory;
        let field = (is_fine && !is_in_frame && base != Register::RIP)
            .then(|| instruction.memory_displacement64());
        let mut constant =
            (0..instruction.op_count()).find_map(|operand| instruction.try_immediate(operand).ok());
        let mnemonic = match instruction.mnemonic() {
            Nop | Int3 | Jmp => return None,
            Xor | Xorps if register == instruction.op1_register() => return None,
            // The compiler's nil check.
            Test if instruction.op0_kind() == OpKind::Memory && constant.is_none() => return None,
            Mov | Movzx | Movsx | Movsxd | Movups | Movsd | Movq | Lea | Xchg => {
                if !is_store && field.is_none() {
                    return constant
                        .filter(|constant| *constant != 0)
                        .map(Self::Constant);
                }
                Mov
            }
            Cmp | Test => {
                constant = constant.filter(|constant| *constant != 0);
                Cmp
            }
            other if is_fine => other,
            // This may compute the address of a field, like LEA.
            Add | Sub if constant.is_some() && !is_store => return None,
            Jne => Je,
            Jge => Jl,
            Jg => Jle,
            Jae => Jb,
            Ja => Jbe,
            other => other,
        };
        Some(Self::Other {
            mnemonic,
            constant,
            field,
        })
    }
}
