//! Sets breakpoints in the memory of the traced process.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;

use super::frames::Memory;
use super::prologue::{StackCheck, stack_check};
use crate::trace::ArmId;
use crate::trace::wire::OriginalBytes;

const INT3: u8 = 0xcc;
/// The opcodes of near returns.
const RETURNS: [u8; 2] = [0xc2, 0xc3];

/// The traced process's `/proc/<pid>/mem`. It refers to the program that ran when it was opened, not to one exec'd
/// later.
pub(super) struct MemoryFile(Option<File>);

impl MemoryFile {
    pub(super) fn closed() -> Self {
        Self(None)
    }

    pub(super) fn open(pid: i32) -> io::Result<Self> {
        let path = format!("/proc/{pid}/mem");
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        Ok(Self(Some(file)))
    }

    pub(super) fn is_open(&self) -> bool {
        self.0.is_some()
    }

    /// Writes to the traced process's memory, including read-only pages, as ptrace(2) does.
    fn write(&self, address: u64, bytes: &[u8]) -> io::Result<()> {
        let file = self.0.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        file.write_all_at(bytes, address)
    }
}

impl Memory for MemoryFile {
    fn read(&self, address: u64, buffer: &mut [u8]) -> usize {
        let Some(file) = &self.0 else {
            return 0;
        };
        let mut done = 0;
        while done < buffer.len() {
            match file.read_at(&mut buffer[done..], address + done as u64) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => break,
            }
        }
        done
    }
}

#[derive(Debug)]
struct Breakpoint {
    /// The original byte that the `int3` replaced.
    byte: u8,
    /// Whether the breakpoint is at a function's entry or return, where the stack pointer points at a return address.
    at_boundary: bool,
    check: Option<StackCheck>,
    arms: BTreeSet<ArmId>,
}

#[derive(Debug, Default)]
pub(super) struct Breakpoints {
    breakpoints: BTreeMap<u64, Breakpoint>,
    /// Addresses of removed breakpoints. A thread may have hit one without having reported it yet.
    removed: BTreeSet<u64>,
}

impl Breakpoints {
    /// Sets a breakpoint at each address. On error, sets none.
    pub(super) fn add(
        &mut self,
        arm: ArmId,
        addresses: &[u64],
        entry: bool,
        memory: &MemoryFile,
    ) -> Result<(), String> {
        for &address in addresses {
            if let Err(reason) = self.add_one(arm, address, entry, memory) {
                self.remove(arm, memory);
                return Err(reason);
            }
        }
        Ok(())
    }

    fn add_one(
        &mut self,
        arm: ArmId,
        address: u64,
        entry: bool,
        memory: &MemoryFile,
    ) -> Result<(), String> {
        let mut byte = [0];
        if memory.read(address, &mut byte) != 1 {
            return Err(format!("nothing is mapped at {address:#x}"));
        }
        let check = if entry {
            check_at(&self.breakpoints, memory, address)
        } else {
            None
        };
        if let Some(breakpoint) = self.breakpoints.get_mut(&address) {
            breakpoint.arms.insert(arm);
            breakpoint.at_boundary |= entry;
            breakpoint.check = breakpoint.check.take().or(check);
            return Ok(());
        }
        memory
            .write(address, &[INT3])
            .map_err(|e| format!("cannot write a breakpoint at {address:#x}: {e}"))?;
        self.removed.remove(&address);
        let breakpoint = Breakpoint {
            byte: byte[0],
            at_boundary: entry || RETURNS.contains(&byte[0]),
            check,
            arms: BTreeSet::from([arm]),
        };
        self.breakpoints.insert(address, breakpoint);
        Ok(())
    }

    /// Removes a fault's breakpoints, except those that other faults also use.
    pub(super) fn remove(&mut self, arm: ArmId, memory: &MemoryFile) {
        let all: Vec<u64> = self.breakpoints.keys().copied().collect();
        for address in all {
            self.remove_at(arm, address, memory);
        }
    }

    pub(super) fn remove_at(&mut self, arm: ArmId, address: u64, memory: &MemoryFile) {
        let Some(breakpoint) = self.breakpoints.get_mut(&address) else {
            return;
        };
        breakpoint.arms.remove(&arm);
        if breakpoint.arms.is_empty() {
            // It fails only if the process is gone.
            let _ = memory.write(address, &[breakpoint.byte]);
            self.breakpoints.remove(&address);
            self.removed.insert(address);
        }
    }

    pub(super) fn original_bytes(&self) -> OriginalBytes {
        let breakpoints = self.breakpoints.iter();
        breakpoints
            .map(|(at, breakpoint)| (*at, breakpoint.byte))
            .collect()
    }

    /// Restores the original bytes at breakpoints that another tracer left behind.
    pub(super) fn restore(&mut self, original_bytes: OriginalBytes, memory: &MemoryFile) {
        for (address, byte) in original_bytes {
            let mut found = [0];
            if memory.read(address, &mut found) == 1 && found == [INT3] {
                let _ = memory.write(address, &[byte]);
            }
            self.removed.insert(address);
        }
    }

    /// Forgets all breakpoints without writing to memory, after the process has exited, exec'd or been detached.
    pub(super) fn forget(&mut self) {
        self.breakpoints.clear();
        self.removed.clear();
    }

    pub(super) fn is_set(&self, address: u64) -> bool {
        self.breakpoints.contains_key(&address)
    }

    pub(super) fn is_or_was_set(&self, address: u64) -> bool {
        self.is_set(address) || self.removed.contains(&address)
    }

    pub(super) fn is_at_boundary(&self, address: u64) -> bool {
        let breakpoint = self.breakpoints.get(&address);
        breakpoint.is_some_and(|breakpoint| breakpoint.at_boundary)
    }

    pub(super) fn check(&self, address: u64) -> Option<&StackCheck> {
        self.breakpoints.get(&address)?.check.as_ref()
    }

    pub(super) fn arms(&self, address: u64) -> Vec<ArmId> {
        let breakpoint = self.breakpoints.get(&address);
        breakpoint.map_or(Vec::new(), |breakpoint| {
            breakpoint.arms.iter().copied().collect()
        })
    }

    /// Writes the original byte to a breakpoint's address if `original` is set, and the `int3` otherwise.
    pub(super) fn write_byte(&self, address: u64, original: bool, memory: &MemoryFile) {
        if let Some(breakpoint) = self.breakpoints.get(&address) {
            let _ = memory.write(address, &[if original { breakpoint.byte } else { INT3 }]);
        }
    }
}

/// Finds the stack growth check in a Go function's prologue. Decodes the original bytes, not the `int3` of existing
/// breakpoints.
fn check_at(
    breakpoints: &BTreeMap<u64, Breakpoint>,
    memory: &MemoryFile,
    address: u64,
) -> Option<StackCheck> {
    let read = |from: u64, buffer: &mut [u8]| {
        let length = memory.read(from, buffer);
        for (at, breakpoint) in breakpoints.range(from..from + length as u64) {
            buffer[(at - from) as usize] = breakpoint.byte;
        }
        length
    };
    stack_check(read, address)
}
