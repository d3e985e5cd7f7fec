//! Finds the functions whose code differs between two builds of a Go program.
//!
//! Any edit moves most functions and data, and so changes the addresses in nearly every function. Two functions count
//! as equal if their instructions are equal apart from addresses, and each address refers to the same thing in both
//! builds: a function of the same name, an equal constant, or the data that the other functions also refer to.

use std::collections::{BTreeSet, HashMap, HashSet};

use iced_x86::{Instruction, MemorySize, Mnemonic, OpKind, Register};

use super::code::{decode, target};
use super::{Function, Symbols};

/// The byte with which the linker pads functions.
const PADDING: u8 = 0xcc;
const CALL_OPCODE: u8 = 0xe8;
/// The maximum length of a string constant that is compared.
const STRING_MAX: u64 = 4096;
/// Go's integer argument registers, in order. A string's pointer and length are passed in two consecutive registers.
const ARGUMENT_REGISTERS: [Register; 9] = {
    use Register::*;
    [RAX, RBX, RCX, RDI, RSI, R8, R9, R10, R11]
};

/// The names of the functions that differ between two builds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FunctionChanges {
    pub modified: BTreeSet<String>,
    pub added: BTreeSet<String>,
    pub removed: BTreeSet<String>,
}

/// The functions and string constants that a function's code refers to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct References<'a> {
    pub functions: Vec<&'a str>,
    pub strings: Vec<&'a str>,
}

/// The addresses that one instruction refers to in the base build and in the new build.
type AddressPair = (u64, u64);

impl Symbols {
    /// Compares this build's functions with those of `base`. Changes to the initial values of variables are not found.
    pub fn changes_since(&self, base: &Self) -> FunctionChanges {
        let (base_functions, new_functions) = (base.by_name(), self.by_name());
        let nothing_moved = self.data_segments().eq(base.data_segments());
        let mut changes = FunctionChanges::default();
        let mut data_references = Vec::new();
        for (name, functions) in &new_functions {
            let Some(originals) = base_functions.get(name) else {
                changes.added.insert((*name).to_owned());
                continue;
            };
            // Assembly wrappers and instances of generic functions share a name.
            for function in functions {
                let matched = originals.iter().find_map(|original| {
                    if nothing_moved {
                        return (self.code(*function) == base.code(*original)).then(Vec::new);
                    }
                    self.match_code(*function, base, *original)
                });
                match matched {
                    Some(pairs) => data_references.push((*name, pairs)),
                    None => drop(changes.modified.insert((*name).to_owned())),
                }
            }
        }
        let retargeted = retargeted(data_references.iter().flat_map(|(_, pairs)| pairs));
        for (name, pairs) in &data_references {
            if !retargeted.is_empty() && pairs.iter().any(|pair| retargeted.contains(pair)) {
                changes.modified.insert((*name).to_owned());
            }
        }
        let names = base_functions.keys();
        let removed = names.filter(|name| !new_functions.contains_key(*name));
        changes.removed = removed.map(|name| (*name).to_owned()).collect();
        changes
    }

    /// The functions and string constants that a function's code refers to. Empty if the code cannot be decoded.
    pub fn references(&self, function: Function<'_>) -> References<'_> {
        let instructions = decode(self.code(function), function.entry).unwrap_or_default();
        let mut references = References::default();
        for (index, instruction) in instructions.iter().enumerate() {
            let Some(address) = external_address(instruction, function) else {
                continue;
            };
            if let Some((name, _)) = self.function_at(address) {
                references.functions.push(name);
            } else if let Some(length) = string_length(&instructions, index) {
                references.strings.extend(self.text_at(address, length));
            }
        }
        references
    }

    /// The functions among `candidates` that call one of these entry addresses directly.
    pub fn callers<'a>(
        &self,
        entries: &HashSet<u64>,
        candidates: impl Iterator<Item = Function<'a>>,
    ) -> Vec<Function<'a>> {
        let calls_entry = |function: &Function<'_>| {
            let mut windows = self.code(*function).windows(5).zip(function.entry + 5..);
            windows.any(|(bytes, next)| {
                bytes[0] == CALL_OPCODE
                    && entries.contains(&next.wrapping_add_signed(displacement(&bytes[1..])))
            })
        };
        candidates.filter(calls_entry).collect()
    }

    fn by_name(&self) -> HashMap<&str, Vec<Function<'_>>> {
        let mut functions: HashMap<_, Vec<_>> = HashMap::new();
        for function in self.functions() {
            functions.entry(function.name).or_default().push(function);
        }
        functions
    }

    fn data_segments(&self) -> impl Iterator<Item = (u64, &[u8])> {
        // The function table is compared separately, because a linker may put it into the code segment.
        let segments = self.image.segments();
        let data = segments.filter(|(start, _)| !self.image.is_code(*start, start + 1));
        data.chain(self.image.section(".rodata"))
            .chain(self.image.section(".gopclntab"))
    }

    /// A function's bytes without its padding.
    pub(super) fn code(&self, function: Function<'_>) -> &[u8] {
        let length = (function.end - function.entry) as usize;
        let code = self.image.at(function.entry, length).unwrap_or_default();
        // The last instruction may itself end with the padding byte, so a few of these bytes are kept.
        let last = code.iter().rposition(|byte| *byte != PADDING);
        &code[..last.map_or(0, |last| last + 5).min(code.len())]
    }

    /// The name of the function that contains `address`, and the offset within it. If the address holds a function
    /// pointer, as a Go closure does, returns the function that it points to.
    pub(super) fn function_at(&self, address: u64) -> Option<(&str, u64)> {
        let direct = |address| {
            if !self.image.is_code(address, address.saturating_add(1)) {
                return None;
            }
            let entry = self.table.containing(address)?;
            Some((self.table.name(&self.image, entry), address - entry.entry))
        };
        let indirect = || direct(self.image.word(address)?).filter(|(_, offset)| *offset == 0);
        direct(address).or_else(indirect)
    }

    /// The string constant at an address. At least 8 bytes there must be text, which rules out pointers and type
    /// descriptors.
    pub(super) fn text_at(&self, address: u64, length: u64) -> Option<&str> {
        let bytes = self.image.at(address, length.max(8) as usize)?;
        let is_text = |byte: &u8| !byte.is_ascii_control() || byte.is_ascii_whitespace();
        let text = bytes.iter().all(is_text).then(|| &bytes[..length as usize]);
        std::str::from_utf8(text?).ok()
    }

    /// Compares a function's code with its `original` in the base build, ignoring the addresses of variables and types.
    /// Returns the pairs of those addresses if the code matches, and `None` if it differs.
    fn match_code(
        &self,
        function: Function<'_>,
        base: &Self,
        original: Function<'_>,
    ) -> Option<Vec<AddressPair>> {
        let (code, base_code) = (self.code(function), base.code(original));
        let Ok(instructions) = decode(code, function.entry) else {
            return (code == base_code).then(Vec::new);
        };
        if code.len().abs_diff(base_code.len()) > 4 {
            return None;
        }
        let mut pairs = Vec::new();
        for (index, instruction) in instructions.iter().enumerate() {
            let start = (instruction.ip() - function.entry) as usize;
            let range = start..start + instruction.len();
            let bytes = &code[range.clone()];
            let Some(base_bytes) = base_code.get(range) else {
                return (bytes == [PADDING]).then_some(pairs);
            };
            let address = external_address(instruction, function);
            let field = address.and_then(|address| displacement_field(instruction, bytes, address));
            let (Some(address), Some(at)) = (address, field) else {
                if bytes != base_bytes {
                    return None;
                }
                continue;
            };
            if bytes[..at] != base_bytes[..at] || bytes[at + 4..] != base_bytes[at + 4..] {
                return None;
            }
            let base_next = original.entry + (start + bytes.len()) as u64;
            let base_address = base_next.wrapping_add_signed(displacement(&base_bytes[at..]));
            let pair = (base_address, address);
            match self.is_same_target(base, pair, &instructions, index) {
                Some(true) => {}
                Some(false) => return None,
                None => pairs.push(pair),
            }
        }
        Some(pairs)
    }

    /// Whether two addresses refer to the same function or constant. `None` if they refer to other data.
    fn is_same_target(
        &self,
        base: &Self,
        (base_address, address): AddressPair,
        instructions: &[Instruction],
        index: usize,
    ) -> Option<bool> {
        let functions = (base.function_at(base_address), self.function_at(address));
        if functions != (None, None) {
            return Some(functions.0 == functions.1);
        }
        let size = instructions[index].memory_size();
        if matches!(size, MemorySize::Float32 | MemorySize::Float64) {
            let base_value = base.image.at(base_address, size.size())?;
            return Some(base_value == self.image.at(address, size.size())?);
        }
        let length = string_length(instructions, index)?;
        Some(base.text_at(base_address, length)? == self.text_at(address, length)?)
    }
}

fn displacement(bytes: &[u8]) -> i64 {
    i32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]).into()
}

/// The address outside the function that an instruction calls, jumps to, reads or writes.
fn external_address(instruction: &Instruction, function: Function<'_>) -> Option<u64> {
    let address = if instruction.is_ip_rel_memory_operand() {
        instruction.ip_rel_memory_address()
    } else {
        target(instruction)?
    };
    (!(function.entry..function.end).contains(&address)).then_some(address)
}

/// The offset of the 32-bit displacement that encodes `address`. An immediate of up to four bytes may follow it.
fn displacement_field(instruction: &Instruction, bytes: &[u8], address: u64) -> Option<usize> {
    let wanted = address.wrapping_sub(instruction.next_ip()).cast_signed();
    let mut offsets = [4, 5, 6, 8].into_iter();
    offsets.find_map(|from_end| {
        let at = bytes.len().checked_sub(from_end)?;
        (displacement(&bytes[at..]) == wanted).then_some(at)
    })
}

/// If the instruction at `index` loads the address of a Go string, returns the string's length, which a nearby
/// instruction passes or stores with the address.
pub(super) fn string_length(instructions: &[Instruction], index: usize) -> Option<u64> {
    let (load, next) = (&instructions[index], instructions.get(index + 1)?);
    if load.mnemonic() != Mnemonic::Lea || next.mnemonic() != Mnemonic::Mov {
        return None;
    }
    let pointer = load.op0_register();
    let length = if next.op0_kind() == OpKind::Register {
        let registers = [pointer, next.op0_register().full_register()];
        let mut consecutive = ARGUMENT_REGISTERS.windows(2);
        consecutive.any(|pair| pair == registers).then_some(next)?
    } else if next.op1_register() == pointer {
        let field = next.memory_displacement64().wrapping_add(8);
        let mut nearby = instructions[index.saturating_sub(3)..].iter().take(8);
        nearby.find(|store| {
            store.mnemonic() == Mnemonic::Mov
                && store.op0_kind() == OpKind::Memory
                && (store.memory_base(), store.memory_displacement64())
                    == (next.memory_base(), field)
        })?
    } else {
        return None;
    };
    let length = length.try_immediate(1).ok()?;
    (1..=STRING_MAX).contains(&length).then_some(length)
}

/// Finds the references that point to a different variable in the new build than in the base build. All references to a
/// variable that merely moved agree on its new address, so a reference that disagrees with the majority has changed.
fn retargeted<'a>(references: impl Iterator<Item = &'a AddressPair>) -> HashSet<AddressPair> {
    let mut counts: HashMap<AddressPair, u32> = HashMap::new();
    references.for_each(|pair| *counts.entry(*pair).or_default() += 1);
    // Neighbouring variables move by the same distance, which breaks ties.
    let distance = |(from, to): &AddressPair| to.wrapping_sub(*from);
    let mut distances: HashMap<u64, u32> = HashMap::new();
    for pair in counts.keys() {
        *distances.entry(distance(pair)).or_default() += 1;
    }
    let support = |pair: &AddressPair| (counts[pair], distances[&distance(pair)]);
    let (mut best_from, mut best_to) = (HashMap::new(), HashMap::new());
    for pair in counts.keys() {
        for (best, address) in [(&mut best_from, pair.0), (&mut best_to, pair.1)] {
            let best = best.entry(address).or_insert((0, 0));
            *best = support(pair).max(*best);
        }
    }
    let is_outvoted = |pair: &AddressPair| support(pair) < best_from[&pair.0].max(best_to[&pair.1]);
    counts.keys().copied().filter(is_outvoted).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reference_that_moves_unlike_the_others_counts_as_retargeted() {
        // Three variables move by 64 bytes. One function now uses the third instead of the first.
        let pairs = [(100, 164), (108, 172), (116, 180), (100, 180)];
        assert_eq!(retargeted(pairs.iter()), HashSet::from([(100, 180)]));
        assert!(retargeted(pairs[..3].iter()).is_empty());
    }

    #[test]
    fn the_length_of_a_string_is_found_in_arguments_and_in_structs() {
        let length = |code: &[&[u8]]| string_length(&decode(&code.concat(), 0).unwrap(), 0);
        let lea_rax: &[u8] = &[0x48, 0x8d, 0x05, 0, 1, 0, 0];
        // mov ebx, 11; and mov ecx, 11, which is not the next argument.
        assert_eq!(length(&[lea_rax, &[0xbb, 11, 0, 0, 0]]), Some(11));
        assert_eq!(length(&[lea_rax, &[0xb9, 11, 0, 0, 0]]), None);
        // mov [rsp+16], rax; mov qword [rsp+24], 7
        let store: &[u8] = &[0x48, 0x89, 0x44, 0x24, 16];
        let store_length: &[u8] = &[0x48, 0xc7, 0x44, 0x24, 24, 7, 0, 0, 0];
        assert_eq!(length(&[lea_rax, store, store_length]), Some(7));
        assert_eq!(length(&[lea_rax, store]), None);
    }
}
