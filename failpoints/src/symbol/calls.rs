//! Finds the direct calls that a function makes.

use std::ops::Range;

use iced_x86::Instruction;

use super::code::target;
use super::pattern::Pattern;
use super::{Function, SymbolError, Symbols};

impl Symbols {
    pub(super) fn callee(&self, instruction: &Instruction) -> Option<Function<'_>> {
        let address = target(instruction).filter(|_| instruction.is_call_near())?;
        Some(self.function(self.table.containing(address)?))
    }

    /// The functions that a function calls directly. Empty if its code cannot be decoded.
    pub fn callees(&self, function: Function<'_>) -> Vec<Function<'_>> {
        let code = self.decode(function).unwrap_or_default();
        code.iter()
            .filter_map(|instruction| self.callee(instruction))
            .collect()
    }

    /// The return addresses, in the file, for [`called_from`](crate::trace::Arm::called_from). `pattern` names a
    /// function, or is `CALLER > CALLEE` for the direct calls from one function to another.
    pub fn return_addresses(&self, pattern: &str) -> Result<Vec<Range<u64>>, SymbolError> {
        let Some((caller, callee)) = pattern.split_once(" > ") else {
            let caller = self.find(pattern)?;
            let code = caller.entry..caller.end;
            return Ok(vec![code]);
        };
        let (caller, wanted) = (self.find(caller)?, Pattern::new(callee));
        let mut calls = self.decode(caller)?;
        calls.retain(|call| {
            self.callee(call)
                .is_some_and(|callee| wanted.matches(callee.name))
        });
        if calls.is_empty() {
            let what = format!("it has no direct call of {callee}; name only the caller");
            return Err(self.code_error(caller, what));
        }
        Ok(calls
            .iter()
            .map(|call| call.next_ip()..call.next_ip() + 1)
            .collect())
    }
}
