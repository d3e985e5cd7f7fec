//! Finds functions in Go binaries by name: their entry and return addresses, and whether they can safely be skipped.
//!
//! Release binaries are stripped, but the Go runtime needs all function names for panics and profiles, so they remain
//! in `.gopclntab`; see [`Layout`] for its formats. [`Symbols::open`] reads executables for Linux on x86-64 built with
//! Go 1.2 or later, whether or not they are stripped or position-independent. Addresses are those in the file; add
//! [`Symbols::bias_in`] to get the addresses in a running process.
//!
//! Every length and offset in the file is checked: a damaged table is an error.

mod build_info;
mod calls;
mod changes;
mod code;
mod constants;
mod elf;
mod error;
mod flow;
mod line_starts;
mod listing;
mod locations;
mod operation;
mod pattern;
mod process;
mod results;
mod source;
mod sync_points;
mod table;

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock, PoisonError};

pub use changes::{FunctionChanges, References};
pub use code::Returns;
pub use error::SymbolError;
pub use line_starts::{LineStart, is_standard};
pub use listing::{ChangedLine, CheckedCall, Listing, import_root};
pub use operation::{Precision, unnumbered};
pub use results::ResultUse;
pub use source::{SourceLine, SourceMap};
pub use table::Layout;

use elf::ElfImage;
use pattern::Pattern;
use table::{FunctionEntry, FunctionTable};

use crate::trace::Edge;

/// The maximum file size. etcd binaries are about 25 MB.
const FILE_LIMIT: u64 = 1 << 30;

/// A function of a binary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Function<'a> {
    /// The full Go name, such as `go.etcd.io/etcd/server/v3/mvcc/backend.(*backend).defrag`.
    pub name: &'a str,
    /// The address of the first instruction, in the file.
    pub entry: u64,
    /// The next function's address, in the file. Padding may come before it.
    pub end: u64,
}

/// The functions of one binary.
#[derive(Debug)]
pub struct Symbols {
    path: PathBuf,
    identity: process::FileId,
    image: ElfImage,
    table: FunctionTable,
    go_version: Option<String>,
    /// The indexes in `table` that each pattern matches. A run looks the same patterns up for every process.
    matches: Mutex<HashMap<String, Vec<usize>>>,
    /// The names that resemble each pattern without a match. Finding them compares the pattern with every function.
    suggestions: Mutex<HashMap<String, Vec<String>>>,
    /// The line starts that have been decoded, by the entry of their function.
    line_starts: Mutex<HashMap<u64, Vec<LineStart>>>,
    /// The synchronisation points that have been found, by module.
    sync_points: Mutex<HashMap<String, Vec<LineStart>>>,
    /// The read-only data, which has the string constants.
    texts: OnceLock<Option<String>>,
}

impl Symbols {
    /// Reads a binary. Takes milliseconds, and keeps the whole file in memory.
    /// Fails with [`SymbolError::Read`], [`SymbolError::NotAnExecutable`], [`SymbolError::NotGo`] or
    /// [`SymbolError::Damaged`].
    pub fn open(path: &Path) -> Result<Self, SymbolError> {
        let failed = |reason| SymbolError::Read {
            path: path.to_owned(),
            reason,
        };
        let file = File::open(path).map_err(failed)?;
        let metadata = file.metadata().map_err(failed)?;
        if !metadata.is_file() {
            return Err(failed(io::Error::other("it is not a regular file")));
        }
        if metadata.len() > FILE_LIMIT {
            return Err(failed(io::Error::other("it is larger than 1 GiB")));
        }
        let mut bytes = Vec::with_capacity(metadata.len() as usize);
        file.take(FILE_LIMIT)
            .read_to_end(&mut bytes)
            .map_err(failed)?;

        let image = ElfImage::new(bytes).map_err(|reason| SymbolError::NotAnExecutable {
            path: path.to_owned(),
            what: reason.0,
        })?;
        let table = match FunctionTable::find(&image) {
            None => {
                return Err(SymbolError::NotGo {
                    path: path.to_owned(),
                });
            }
            Some(read) => read.map_err(|what| SymbolError::Damaged {
                path: path.to_owned(),
                what,
            })?,
        };
        Ok(Self {
            path: path.to_owned(),
            identity: process::FileId::of(&metadata),
            go_version: build_info::go_version(&image),
            image,
            table,
            matches: Mutex::default(),
            suggestions: Mutex::default(),
            line_starts: Mutex::default(),
            sync_points: Mutex::default(),
            texts: OnceLock::new(),
        })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The layout of the binary's function table.
    pub fn layout(&self) -> Layout {
        self.table.layout
    }

    /// The Go version that built the binary, such as `go1.19.8`, if it is recorded.
    pub fn go_version(&self) -> Option<&str> {
        self.go_version.as_deref()
    }

    /// The number of functions.
    #[expect(
        clippy::len_without_is_empty,
        reason = "a table without functions is damaged"
    )]
    pub fn len(&self) -> usize {
        self.table.entries.len()
    }

    /// All functions, in address order.
    pub fn functions(&self) -> impl Iterator<Item = Function<'_>> {
        self.table.entries.iter().map(|entry| self.function(entry))
    }

    /// The full names of all functions in the binary, including those that exist only inlined in other functions.
    /// The Go linker omits functions that are never called.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.table.names(&self.image)
    }

    /// The function that contains an address in the file.
    pub fn function_containing(&self, address: u64) -> Option<Function<'_>> {
        self.table
            .containing(address)
            .map(|entry| self.function(entry))
    }

    fn function(&self, entry: &FunctionEntry) -> Function<'_> {
        Function {
            name: self.table.name(&self.image, entry),
            entry: entry.entry,
            end: entry.end,
        }
    }

    /// Finds the single function that matches a pattern.
    ///
    /// A pattern is a suffix of the full name that starts at its beginning, after a `/` in the package path, or after
    /// the package's dot. One pattern can thus match releases with different package paths. Examples:
    /// `backend.(*backend).defrag`, `(*backend).defrag`, `defragdb`. `*` matches any text without `/`, except that the
    /// star in a receiver, `(*T)`, is literal; `(*)` matches any receiver.
    ///
    /// Compiler-generated functions (closures `.func1`, wrappers `-fm`, `.gowrap1`, `·dwrap·1`) match only a pattern
    /// that ends with their suffix: `(*backend).defrag.func1` or `(*backend).defrag.func*`.
    pub fn find(&self, pattern: &str) -> Result<Function<'_>, SymbolError> {
        self.find_first(&[pattern])
    }

    /// Like [`find`](Self::find), using the first pattern that has a match. For functions that were renamed between
    /// releases.
    /// Fails with [`SymbolError::NotFound`] if no pattern matches, or with [`SymbolError::Ambiguous`] if the first
    /// matching pattern matches several functions.
    pub fn find_first(&self, patterns: &[&str]) -> Result<Function<'_>, SymbolError> {
        for pattern in patterns {
            let found = self.find_all(pattern);
            match found[..] {
                [] => {}
                [function] => return Ok(function),
                _ => return Err(self.ambiguous(pattern, &found)),
            }
        }
        let suggestions = patterns.iter().flat_map(|pattern| self.suggest(pattern));
        let mut nearest: Vec<_> = suggestions.collect();
        let mut seen = std::collections::HashSet::new();
        nearest.retain(|name| seen.insert(name.clone()));
        Err(SymbolError::NotFound {
            path: self.path.clone(),
            patterns: patterns
                .iter()
                .map(|pattern| (*pattern).to_owned())
                .collect(),
            nearest,
        })
    }

    fn suggest(&self, pattern: &str) -> Vec<String> {
        let mut known = self
            .suggestions
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let nearest = known.entry(pattern.to_owned()).or_insert_with(|| {
            let names = self.functions().map(|function| function.name);
            pattern::nearest(&Pattern::new(pattern), names)
        });
        nearest.clone()
    }

    fn ambiguous(&self, pattern: &str, found: &[Function<'_>]) -> SymbolError {
        let describe = |function: &Function<'_>| match found
            .iter()
            .filter(|other| other.name == function.name)
            .count()
        {
            1 => function.name.to_owned(),
            _ => format!("{} (at {:#x})", function.name, function.entry),
        };
        SymbolError::Ambiguous {
            path: self.path.clone(),
            pattern: pattern.to_owned(),
            names: found.iter().map(describe).collect(),
        }
    }

    /// All functions that match a pattern, in address order; see [`find`](Self::find).
    pub fn find_all(&self, pattern: &str) -> Vec<Function<'_>> {
        let mut matches = self.matches.lock().unwrap_or_else(PoisonError::into_inner);
        let indexes = matches.entry(pattern.to_owned()).or_insert_with(|| {
            let pattern = Pattern::new(pattern);
            let functions = self.functions().enumerate();
            let found = functions.filter(|(_, function)| pattern.matches(function.name));
            found.map(|(index, _)| index).collect()
        });
        let entries = indexes.iter().map(|index| &self.table.entries[*index]);
        entries.map(|entry| self.function(entry)).collect()
    }

    /// The addresses of a function's entry or of its RET instructions, in the file, ascending.
    /// Fails with [`SymbolError::Code`] if the code cannot be decoded or has no RET. A function that also exits by tail
    /// jumps is not an error; use [`returns`](Self::returns) to detect them.
    pub fn addresses(&self, function: Function<'_>, edge: Edge) -> Result<Vec<u64>, SymbolError> {
        if edge == Edge::Entry {
            return Ok(vec![function.entry]);
        }
        let returns = self.returns(function)?;
        if returns.at.is_empty() {
            let what = match returns.tail_jumps.first() {
                Some(at) => format!("it has no RET, but exits by a jump at {at:#x}"),
                None => "it has no RET: it never returns".to_owned(),
            };
            return Err(self.code_error(function, what));
        }
        Ok(returns.at)
    }

    /// Finds the instructions at which a function exits.
    pub fn returns(&self, function: Function<'_>) -> Result<Returns, SymbolError> {
        let all = self.decode(function)?;
        Ok(code::returns(&all, function.entry, function.end))
    }

    fn decode(&self, function: Function<'_>) -> Result<Vec<iced_x86::Instruction>, SymbolError> {
        let code = usize::try_from(function.end.saturating_sub(function.entry))
            .ok()
            .and_then(|len| self.image.at(function.entry, len));
        let code =
            code.ok_or_else(|| self.code_error(function, "its code is not in the file".into()))?;
        code::decode(code, function.entry).map_err(|at| {
            self.code_error(
                function,
                format!("the bytes at {at:#x} are not a valid instruction"),
            )
        })
    }

    fn code_error(&self, function: Function<'_>, what: String) -> SymbolError {
        SymbolError::Code {
            path: self.path.clone(),
            function: function.name.to_owned(),
            what,
        }
    }

    /// The load bias of this binary in a process: the offset to add to file addresses, which is 0 unless the binary is
    /// position-independent. If the process is in the middle of exec, waits up to 2 s for its code to be mapped.
    /// Fails with [`SymbolError::OtherBinary`] if the process runs a different file (by device and inode) or the file
    /// was replaced, or with [`SymbolError::Process`] if the process does not exist or cannot be inspected.
    pub fn bias_in(&self, pid: i32) -> Result<u64, SymbolError> {
        process::bias(&self.image, &self.path, self.identity, pid)
    }

    /// Whether callers use a function's results. If they do not, it can be skipped safely. See [`ResultUse`].
    pub fn results_read(&self, function: Function<'_>) -> Result<ResultUse, SymbolError> {
        Ok(self
            .results_read_of(&[function])?
            .pop()
            .unwrap_or(ResultUse::Unknown))
    }

    /// [`results_read`](Self::results_read) for several functions, with a single scan of the code.
    pub fn results_read_of(
        &self,
        functions: &[Function<'_>],
    ) -> Result<Vec<ResultUse>, SymbolError> {
        let calls = results::Calls::scan(self);
        functions
            .iter()
            .map(|function| calls.judge(*function))
            .collect()
    }
}
