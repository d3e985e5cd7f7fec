//! Finds a binary's texts, and the numbers that a function uses. Replaces numbers in a process's memory. The file stays as it is.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use iced_x86::{Instruction, OpKind};

use super::{Function, SymbolError, Symbols};

impl Symbols {
    /// The bytes that hold `value` for a function: the immediate operands with that value, and the variables that it
    /// reads and that start with that value.
    pub fn constants(&self, function: Function<'_>, value: u64) -> Vec<Range<u64>> {
        let find = |instruction: &Instruction| {
            let last = instruction.op_count().checked_sub(1)?;
            let width = match instruction.op_kind(last) {
                OpKind::Immediate64 => 8,
                OpKind::Immediate32 | OpKind::Immediate32to64 => 4,
                _ => {
                    let is_variable = instruction.is_ip_rel_memory_operand()
                        && instruction.memory_size().size() == 8;
                    let at = instruction.ip_rel_memory_address();
                    return (is_variable && self.image.word(at) == Some(value))
                        .then_some(at..at + 8);
                }
            };
            (instruction.immediate(last) == value)
                .then(|| instruction.next_ip() - width..instruction.next_ip())
        };
        self.decode(function)
            .unwrap_or_default()
            .iter()
            .filter_map(find)
            .collect()
    }

    /// Whether no string constant has this text. False if the binary's sections are unknown.
    pub fn lacks_text(&self, text: &str) -> bool {
        let texts = self.texts.get_or_init(|| {
            let (_, bytes) = self.image.section(".rodata")?;
            Some(String::from_utf8_lossy(bytes).into_owned())
        });
        texts.as_ref().is_some_and(|texts| !texts.contains(text))
    }

    /// Overwrites [constants](Self::constants) in a process that has not run yet.
    pub fn overwrite(&self, pid: i32, constants: &[(Range<u64>, u64)]) -> Result<(), SymbolError> {
        let bias = self.bias_in(pid)?;
        let write = || {
            let memory = File::options()
                .write(true)
                .open(format!("/proc/{pid}/mem"))?;
            constants.iter().try_for_each(|(bytes, value)| {
                memory.write_all_at(
                    &value.to_le_bytes()[..(bytes.end - bytes.start) as usize],
                    bytes.start + bias,
                )
            })
        };
        write().map_err(|reason| SymbolError::Process { pid, reason })
    }
}
