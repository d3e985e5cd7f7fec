//! Decodes a function's instructions and finds its exits.

use iced_x86::{Code, Decoder, DecoderOptions, FlowControl, Instruction, Mnemonic};

/// The instructions at which a function exits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Returns {
    /// The addresses of the RET instructions, ascending.
    pub at: Vec<u64>,
    /// The addresses of jumps out of the function. Breakpoints on the RET instructions miss these exits. Go uses them
    /// in method wrappers and in assembly.
    pub tail_jumps: Vec<u64>,
}

/// Decodes all instructions, in order. Fails with the address of the first invalid instruction, because later bytes
/// could be decoded at the wrong boundaries, and a breakpoint there would corrupt the program.
pub(super) fn decode(code: &[u8], entry: u64) -> Result<Vec<Instruction>, u64> {
    let mut decoder = Decoder::with_ip(64, code, entry, DecoderOptions::NONE);
    // Instructions in Go binaries average more than 4 bytes.
    let mut all = Vec::with_capacity(code.len() / 4 + 1);
    while decoder.can_decode() {
        let instruction = decoder.decode();
        if instruction.code() == Code::INVALID {
            return Err(instruction.ip());
        }
        all.push(instruction);
    }
    Ok(all)
}

pub(super) fn target(instruction: &Instruction) -> Option<u64> {
    let direct = matches!(
        instruction.flow_control(),
        FlowControl::Call | FlowControl::UnconditionalBranch | FlowControl::ConditionalBranch
    );
    (direct && instruction.op0_kind() == iced_x86::OpKind::NearBranch64)
        .then(|| instruction.near_branch_target())
}

pub(super) fn returns(all: &[Instruction], entry: u64, end: u64) -> Returns {
    let mut found = Returns::default();
    let mut computed = Vec::new();
    for instruction in all {
        match instruction.flow_control() {
            FlowControl::Return if instruction.mnemonic() == Mnemonic::Ret => {
                found.at.push(instruction.ip())
            }
            FlowControl::UnconditionalBranch | FlowControl::ConditionalBranch
                if target(instruction).is_some_and(|to| !(entry..end).contains(&to)) =>
            {
                found.tail_jumps.push(instruction.ip());
            }
            FlowControl::IndirectBranch => computed.push(instruction.ip()),
            _ => {}
        }
    }
    // Indirect jumps usually belong to a switch, but they are the only exit of an interface method wrapper.
    if found == Returns::default() {
        found.tail_jumps = computed;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_ret_and_every_jump_outside_is_found() {
        // je +1; ret; jmp -16 (outside); ret 8; int3; a RET byte inside mov.
        let code = [
            0x74, 0x01, 0xc3, 0xe9, 0xf0, 0xff, 0xff, 0xff, 0xc2, 8, 0, 0xcc, 0xb8, 0xc3, 0xc3,
            0xc3, 0xc3, 0xc3,
        ];
        let all = decode(&code, 0x1000).unwrap();
        let end = 0x1000 + code.len() as u64;
        let found = returns(&all, 0x1000, end);
        assert_eq!(found.at, [0x1002, 0x1008, 0x1011]);
        assert_eq!(found.tail_jumps, [0x1003]);
    }

    #[test]
    fn indirect_jump_is_a_tail_jump_only_in_a_function_without_ret() {
        // mov rbx, rax; jmp rcx. Then the same followed by a RET, as in a switch.
        let jumps = [0x48, 0x89, 0xc3, 0xff, 0xe1];
        let found = |code: &[u8]| returns(&decode(code, 0x1000).unwrap(), 0x1000, 0x1010);
        assert_eq!(found(&jumps).tail_jumps, [0x1003]);
        let switch = found(&[&jumps[..], &[0xc3]].concat());
        assert_eq!((switch.at, switch.tail_jumps), (vec![0x1005], vec![]));
    }

    #[test]
    fn undecodable_bytes_are_reported_by_address() {
        assert_eq!(decode(&[0x90, 0x06, 0xc3], 0x1000).unwrap_err(), 0x1001);
        assert_eq!(decode(&[0x90, 0xe8, 0], 0x1000).unwrap_err(), 0x1001);
    }
}
