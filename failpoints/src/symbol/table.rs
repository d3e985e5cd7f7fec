//! Go's function table, `runtime.pclntab`.
//!
//! Sources: "Go 1.2 Runtime Symbol Table"; Go's `runtime/symtab.go` (pcHeader, functab, moduledata),
//! `runtime/runtime2.go` (_func), `debug/gosym` and `cmd/link/internal/ld/pcln.go` at Go 1.15, 1.17, 1.19 and 1.27.
//!
//! | | since | header after magic, 0, 0, quantum, pointer size | functab entry |
//! |---|---|---|---|
//! | [`Layout::Go12`] | 1.2 | count; the functab follows, offsets from the table's start | address, offset: 8 bytes each |
//! | [`Layout::Go116`] | 1.16 | count, files, offsets of names, units, files, pcs, functab | address, offset: 8 bytes each |
//! | [`Layout::Go118`], [`Layout::Go120`] | 1.18, 1.20 | count, files, text start, offsets as before | offset from the text start, offset: 4 bytes each |
//!
//! Like the Go runtime, this module takes the text start from the module data, because the header's field is 0 since
//! Go 1.26. See [`text_start`].

use std::collections::HashSet;
use std::fmt;

use super::elf::{ElfImage, half, word};

/// The layout of a binary's function table, named after the Go release that introduced it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    Go12,
    Go116,
    Go118,
    Go120,
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Go12 => "Go 1.2",
            Self::Go116 => "Go 1.16",
            Self::Go118 => "Go 1.18",
            Self::Go120 => "Go 1.20",
        })
    }
}

impl Layout {
    const ALL: [(u32, Self); 4] = [
        (0xffff_fffb, Self::Go12),
        (0xffff_fffa, Self::Go116),
        (0xffff_fff0, Self::Go118),
        (0xffff_fff1, Self::Go120),
    ];

    /// Detects the table's layout from the first 8 bytes of its header.
    fn of(header: &[u8]) -> Option<Self> {
        let magic = half(header, 0)?;
        let (_, layout) = Self::ALL.into_iter().find(|(known, _)| *known == magic)?;
        (header.get(4..8)? == [0, 0, 1, 8]).then_some(layout)
    }

    fn is_relative(self) -> bool {
        matches!(self, Self::Go118 | Self::Go120)
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct FunctionEntry {
    pub(super) entry: u64,
    pub(super) end: u64,
    /// The offset of the name from the table's start, and its length.
    name: (u32, u32),
    /// The offset of the function's `_func` record from the table's start.
    pub(super) record: u32,
    /// Bytes of arguments and results on the stack; negative if unknown.
    pub(super) args: i32,
}

#[derive(Debug)]
pub(super) struct FunctionTable {
    pub(super) layout: Layout,
    pub(super) vaddr: u64,
    /// The start and end offsets of Go's `functab` (the array of function addresses) within `pclntab`.
    functab: (u64, u64),
    /// The functions, sorted by address.
    pub(super) entries: Vec<FunctionEntry>,
}

/// The maximum plausible name length. Go's own names are shorter than 1,000 bytes.
const NAME_LIMIT: usize = 16 << 10;

impl FunctionTable {
    /// Finds and parses the table; `None` if the binary has none.
    pub(super) fn find(image: &ElfImage) -> Option<Result<Self, String>> {
        for name in [".gopclntab", ".data.rel.ro.gopclntab"] {
            if let Some((vaddr, bytes)) = image.section(name)
                && Layout::of(bytes).is_some()
            {
                return Some(Self::read(image, vaddr, bytes));
            }
        }
        // No section headers, or a linker that merged the section into
        // another: the header starts at a pointer-aligned address.
        let mut damaged = None;
        for (vaddr, bytes) in image.segments() {
            let skip = vaddr.wrapping_neg() as usize % 8;
            for at in (skip..bytes.len()).step_by(8) {
                // A quick filter before parsing the header: all magic numbers end with these bytes.
                if bytes[at + 1..].starts_with(&[0xff, 0xff, 0xff, 0, 0, 1, 8])
                    && Layout::of(&bytes[at..]).is_some()
                {
                    match Self::read(image, vaddr + at as u64, &bytes[at..]) {
                        Ok(table) => return Some(Ok(table)),
                        Err(why) => damaged = damaged.or(Some(Err(why))),
                    }
                }
            }
        }
        damaged
    }

    fn read(image: &ElfImage, vaddr: u64, table: &[u8]) -> Result<Self, String> {
        let truncated = || "it is truncated".to_owned();
        let layout = Layout::of(table).ok_or_else(truncated)?;
        let field = |index: usize| word(table, 8 + 8 * index).ok_or_else(truncated);
        let offset = |index: usize| {
            let at = usize::try_from(field(index)?).unwrap_or(usize::MAX);
            if at < table.len() {
                Ok(at)
            } else {
                Err(format!(
                    "header field {index} has the out-of-range offset {at}"
                ))
            }
        };
        // Names start at `names`; the functab at `funcs`, its offsets from `base`.
        let (names, funcs, base) = match layout {
            Layout::Go12 => (0, 16, 0),
            Layout::Go116 => (offset(2)?, offset(6)?, offset(6)?),
            Layout::Go118 | Layout::Go120 => (offset(3)?, offset(7)?, offset(7)?),
        };
        let width = if layout.is_relative() { 4 } else { 8 };
        let number = |at: usize| match width {
            4 => half(table, at).map(u64::from),
            _ => word(table, at),
        };
        let count = usize::try_from(field(0)?).unwrap_or(usize::MAX);
        let room = table.len().saturating_sub(funcs + width) / (2 * width);
        if count == 0 || count > room {
            return Err(format!(
                "it has room for {room} functions and claims {count}"
            ));
        }
        let address = |index: usize| number(funcs + index * 2 * width).ok_or_else(truncated);
        let text = if layout.is_relative() {
            let ends = (address(0)?, address(count)?);
            let starts = (0..count).filter_map(|index| address(index).ok());
            text_start(image, vaddr, ends, field(2)?, starts)
                .ok_or("the base address of its offsets cannot be found")?
        } else {
            0
        };

        let mut entries = Vec::with_capacity(count);
        let mut start = text.checked_add(address(0)?).ok_or_else(truncated)?;
        for index in 0..count {
            let end = text
                .checked_add(address(index + 1)?)
                .ok_or_else(truncated)?;
            let bad = |what: &str| format!("function {index} of {count} {what}");
            if end < start {
                return Err(bad("comes after the next one"));
            }
            let at = number(funcs + index * 2 * width + width)
                .and_then(|at| usize::try_from(at).ok()?.checked_add(base))
                .ok_or_else(truncated)?;
            let name = half(table, at.saturating_add(width)).map(|name| name as usize);
            let args = half(table, at.saturating_add(width + 4));
            let (Some(name), Some(args)) = (name, args) else {
                return Err(bad("has its record outside the table"));
            };
            let name = names + name;
            let text = table.get(name..).unwrap_or_default();
            let text = &text[..text.len().min(NAME_LIMIT)];
            let len = text.iter().position(|byte| *byte == 0);
            let len = len.filter(|len| std::str::from_utf8(&text[..*len]).is_ok());
            let Some(len) = len else {
                return Err(bad("has an invalid name"));
            };
            // Unnamed functions mark the gaps between text sections, and two such markers may share an address.
            if len > 0 && start < end {
                if !image.is_code(start, end) {
                    return Err(bad("is not in the program's code"));
                }
                entries.push(FunctionEntry {
                    entry: start,
                    end,
                    name: (u32::try_from(name).map_err(|_| truncated())?, len as u32),
                    record: u32::try_from(at).map_err(|_| truncated())?,
                    args: args as i32,
                });
            }
            start = end;
        }
        if entries.is_empty() {
            return Err("it contains no named function".to_owned());
        }
        Ok(Self {
            layout,
            vaddr,
            functab: (funcs as u64, (funcs + count * 2 * width + width) as u64),
            entries,
        })
    }

    pub(super) fn containing(&self, address: u64) -> Option<&FunctionEntry> {
        let after = self.entries.partition_point(|entry| entry.entry <= address);
        let entry = self.entries.get(after.checked_sub(1)?)?;
        (address < entry.end).then_some(entry)
    }

    /// The functions whose address is stored in the binary, which may therefore be called through a pointer, as
    /// interface methods are. Ignores the pointers in the table itself, which layouts before Go 1.18 have.
    pub(super) fn pointed_to(&self, image: &ElfImage) -> HashSet<u64> {
        let functab = self.vaddr + self.functab.0..self.vaddr + self.functab.1;
        let own = |at: u64, entry: &FunctionEntry| {
            functab.contains(&at) || at == self.vaddr + u64::from(entry.record)
        };
        let by_address = |value: &u64| {
            self.containing(*value)
                .filter(|entry| entry.entry == *value)
        };
        let pointers = image
            .words()
            .filter_map(|(at, value)| by_address(&value).map(|entry| (at, entry)));
        pointers
            .filter(|(at, entry)| !own(*at, entry))
            .map(|(_, entry)| entry.entry)
            .collect()
    }

    /// All names in the table's string area, from the first function's to the last function's. They include inlined
    /// functions, which have no entry of their own.
    pub(super) fn names<'a>(&self, image: &'a ElfImage) -> impl Iterator<Item = &'a str> {
        let ends = |entry: &FunctionEntry| (entry.name.0, entry.name.0 + entry.name.1);
        let first = self.entries.iter().map(|entry| ends(entry).0).min();
        let last = self.entries.iter().map(|entry| ends(entry).1).max();
        let (first, last) = (first.unwrap_or(0), last.unwrap_or(0));
        let bytes = image.at(self.vaddr + u64::from(first), (last - first) as usize);
        let names = bytes.unwrap_or_default().split(|byte| *byte == 0);
        names.filter_map(|name| std::str::from_utf8(name).ok())
    }

    pub(super) fn name<'a>(&self, image: &'a ElfImage, entry: &FunctionEntry) -> &'a str {
        let (at, len) = entry.name;
        let bytes = image.at(self.vaddr + u64::from(at), len as usize);
        std::str::from_utf8(bytes.unwrap_or_default()).unwrap_or_default()
    }
}

/// The offset of `minpc`, `maxpc` and `text` in the runtime's `moduledata` since Go 1.16: after the pointer to the
/// header, six slices and a pointer.
pub(super) const MINPC: u64 = 8 + 6 * 24 + 8;

/// The number of functions that are checked for linker padding before their entry, to confirm a guessed start of the
/// code. At most one function in 16 lacks padding, because its predecessor ends exactly on a 16- or 32-byte boundary.
const PADDING_SAMPLE: usize = 256;

/// Finds `runtime.text`, the base address of function entries since Go 1.18. Tries, in order:
///
/// 1. The module data: a pointer to the table, followed by a code range that matches the functab's range.
/// 2. The table's header, which has the address before Go 1.26.
/// 3. The start of `.text`, if the Go linker's padding then precedes the functions. C code may come first there.
fn text_start(
    image: &ElfImage,
    table: u64,
    ends: (u64, u64),
    header: u64,
    starts: impl Iterator<Item = u64>,
) -> Option<u64> {
    let (first, last) = ends;
    let holds = |text: &u64| {
        let from = text.checked_add(first);
        from.zip(text.checked_add(last))
            .is_some_and(|(from, to)| image.is_code(from, to))
    };
    let pointers = image.words().filter(|(_, value)| *value == table);
    let module_data = pointers.map(|(at, _)| at).find_map(|at| {
        let min = image.word(at.checked_add(MINPC)?)?;
        let max = image.word(at.checked_add(MINPC + 8)?)?;
        let text = image.word(at.checked_add(MINPC + 16)?)?;
        let fits = text.checked_add(first) == Some(min) && text.checked_add(last) == Some(max);
        (fits && holds(&text)).then_some(text)
    });
    let header = Some(header).filter(|text| *text != 0 && holds(text));
    module_data.or(header).or_else(|| {
        let (text, _) = image.section(".text")?;
        let (mut padded, mut all) = (0, 0);
        for start in starts.skip(1).take(PADDING_SAMPLE) {
            let before = image.at(text.checked_add(start)?.checked_sub(1)?, 1)?;
            padded += usize::from(before == [0xcc]);
            all += 1;
        }
        (holds(&text) && padded * 5 >= all * 4).then_some(text)
    })
}
