//! Maps instructions to source lines, through inlined calls. Needs the function table of Go 1.20 or later.
//!
//! Sources: Go's `runtime/symtab.go` (pcHeader, moduledata, pcvalue), `runtime/symtabinl.go` (inlinedCall) and
//! `runtime/runtime2.go` (_func).

use std::ffi::CStr;
use std::ops::Range;

use super::elf::half;
use super::table::{FunctionEntry, MINPC};
use super::{Function, Layout, Symbols};

// The offsets of fields in a function's `_func` record.
const FILE_TABLE: u64 = 20;
const LINE_TABLE: u64 = 24;
const PCDATA_COUNT: u64 = 28;
const UNIT: u64 = 32;
const FUNCDATA_COUNT: u64 = 43;
const PCDATA: u64 = 44;

const PCDATA_INLINE_INDEX: u64 = 2;
const FUNCDATA_INLINE_TREE: u64 = 3;
/// The words after `minpc` in the module data among which `gofunc` is. Its position depends on the Go release.
const GOFUNC_WORDS: Range<u64> = 20..28;
/// The number of inline trees that must be valid to confirm a candidate for `gofunc`.
const TREE_SAMPLE: usize = 64;
const INLINE_DEPTH_MAX: usize = 64;

/// A source line, and the function that contains it in the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceLine<'a> {
    pub function: &'a str,
    pub file: &'a str,
    pub line: u32,
}

/// A binary's file, line and inlining tables.
#[derive(Clone, Copy, Debug)]
pub struct SourceMap<'a> {
    pub(super) symbols: &'a Symbols,
    // The addresses of the tables.
    names: u64,
    units: u64,
    files: u64,
    values: u64,
    funcdata: u64,
}

/// A value for each range of a function's addresses, with the range's end.
#[derive(Default)]
struct ValueTable(Vec<(u64, i64)>);

impl ValueTable {
    /// Decodes pairs of varints: a zigzag-encoded change of the value, and the length of its range.
    fn decode(mut bytes: impl Iterator<Item = u8>, code: Range<u64>) -> Self {
        let (mut ranges, mut end, mut value) = (Vec::new(), code.start, -1);
        while end < code.end
            && let (Some(change), Some(length @ 1..)) = (varint(&mut bytes), varint(&mut bytes))
            && (change != 0 || ranges.is_empty())
        {
            value += i64::from(change >> 1) ^ -i64::from(change & 1);
            end = end.saturating_add(length.into());
            ranges.push((end, value));
        }
        Self(ranges)
    }

    /// The value at an address, unless it is negative.
    fn at(&self, address: u64) -> Option<u32> {
        let index = self.0.partition_point(|(end, _)| *end <= address);
        self.0.get(index)?.1.try_into().ok()
    }
}

fn varint(bytes: &mut impl Iterator<Item = u8>) -> Option<u32> {
    let mut value = 0;
    for shift in (0..32).step_by(7) {
        let byte = bytes.next()?;
        value |= u32::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

impl<'a> SourceMap<'a> {
    /// `None` if the binary was built before Go 1.20, or its tables are damaged.
    pub fn of(symbols: &'a Symbols) -> Option<Self> {
        if symbols.layout() != Layout::Go120 {
            return None;
        }
        let (image, header) = (&symbols.image, symbols.table.vaddr);
        let table = |field: u64| header.checked_add(image.word(header + 8 + 8 * field)?);
        let (names, units, files, values) = (table(3)?, table(4)?, table(5)?, table(6)?);
        let (module, _) = image
            .words()
            .find(|(at, word)| *word == header && image.word(at + 8) == Some(names))?;
        GOFUNC_WORDS
            .filter_map(|index| image.word(module + MINPC + 8 * index))
            .map(|funcdata| Self {
                symbols,
                names,
                units,
                files,
                values,
                funcdata,
            })
            .find(Self::has_valid_trees)
    }

    /// The names of all functions, including those that exist only inlined.
    pub fn function_names(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let length = self.units.saturating_sub(self.names) as usize;
        let names = self
            .symbols
            .image
            .at(self.names, length)
            .unwrap_or_default();
        names
            .split(|byte| *byte == 0)
            .filter_map(|name| str::from_utf8(name).ok())
    }

    fn has_valid_trees(&self) -> bool {
        let entries = self.symbols.table.entries.iter();
        entries
            .filter(|entry| self.inline_tree(entry).is_some())
            .take(TREE_SAMPLE)
            .all(|entry| self.inlined_call(entry, 0).is_some())
    }

    fn number(&self, table: u64, offset: u64) -> Option<u64> {
        half(self.symbols.image.at(table.checked_add(offset)?, 4)?, 0).map(u64::from)
    }

    fn text(&self, table: u64, offset: u64) -> Option<&'a str> {
        let bytes = self.symbols.image.rest(table.checked_add(offset)?)?;
        CStr::from_bytes_until_nul(bytes).ok()?.to_str().ok()
    }

    fn field(&self, entry: &FunctionEntry, offset: u64) -> Option<u64> {
        self.number(self.symbols.table.vaddr, u64::from(entry.record) + offset)
    }

    fn value_table(&self, entry: &FunctionEntry, field: u64) -> Option<ValueTable> {
        let offset = self.field(entry, field).filter(|offset| *offset != 0)?;
        let bytes = self.symbols.image.rest(self.values.checked_add(offset)?)?;
        Some(ValueTable::decode(
            bytes.iter().copied(),
            entry.entry..entry.end,
        ))
    }

    /// The offset of a function's list of inlined calls, if it has any.
    fn inline_tree(&self, entry: &FunctionEntry) -> Option<u64> {
        let count = self.field(entry, FUNCDATA_COUNT)? & 0xff;
        let index = self.field(entry, PCDATA_COUNT)? + FUNCDATA_INLINE_TREE;
        let offset = self.field(entry, PCDATA + 4 * index)?;
        (count > FUNCDATA_INLINE_TREE && offset != u64::from(u32::MAX)).then_some(offset)
    }

    /// The name of an inlined function, and the address of an instruction on the line that calls it.
    fn inlined_call(&self, entry: &FunctionEntry, index: u32) -> Option<(&'a str, u64)> {
        let call = self.inline_tree(entry)? + 16 * u64::from(index);
        let name = self.number(self.funcdata, call + 4)?;
        let parent = self.number(self.funcdata, call + 8)?;
        let starts_name = self.text(self.names, name.checked_sub(1)?)?.is_empty();
        let name = self.text(self.names, name)?;
        (starts_name && parent < entry.end - entry.entry).then(|| (name, entry.entry + parent))
    }

    /// Returns a lookup of the source lines of an address: first the function's own, then those of inlined calls.
    pub(super) fn locator(
        self,
        function: Function<'a>,
    ) -> Option<impl Fn(u64) -> Option<Vec<SourceLine<'a>>>> {
        let entry = self.symbols.table.containing(function.entry)?;
        let unit = self.field(entry, UNIT)?;
        let files = self.value_table(entry, FILE_TABLE)?;
        let lines = self.value_table(entry, LINE_TABLE)?;
        let calls = self
            .inline_tree(entry)
            .and_then(|_| self.value_table(entry, PCDATA + 4 * PCDATA_INLINE_INDEX))
            .unwrap_or_default();
        let source_line = move |function, address| {
            let file = self.number(self.units, 4 * (unit + u64::from(files.at(address)?)))?;
            let (file, line) = (self.text(self.files, file)?, lines.at(address)?);
            Some(SourceLine {
                function,
                file,
                line,
            })
        };
        Some(move |mut address| {
            let mut stack = Vec::new();
            while let Some(index) = calls.at(address).filter(|_| stack.len() < INLINE_DEPTH_MAX) {
                let (callee, parent) = self.inlined_call(entry, index)?;
                stack.push(source_line(callee, address)?);
                address = parent;
            }
            stack.push(source_line(function.name, address)?);
            stack.reverse();
            Some(stack)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_rise_and_fall_until_the_terminator() {
        // +101 for 4 bytes, -2 for 3 bytes, the terminator, and the start of the next table.
        let table = ValueTable::decode([0xca, 1, 4, 3, 3, 0, 2, 9].into_iter(), 16..64);
        let values = [19, 20, 22, 23].map(|address| table.at(address));
        assert_eq!(values, [Some(100), Some(98), Some(98), None]);
        assert_eq!(
            ValueTable::decode(std::iter::repeat(0xff), 0..9).at(0),
            None
        );
    }
}
