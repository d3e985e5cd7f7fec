//! Tells from direct calls how close functions are to file I/O. Calls through interfaces are not followed.

use std::collections::{HashSet, VecDeque};

use failpoints::symbol::{Function, Symbols, import_root};

use super::ETCD_MODULES;

/// The number of functions that are searched for file I/O below a call.
const SEARCH_MAX: usize = 300;
/// The functions of Go's `syscall` package that show file I/O, in lower case.
const FILE_FUNCTIONS: [&str; 10] = [
    "openat",
    "read",
    "write",
    "pwrite",
    "fsync",
    "fdatasync",
    "ftruncate",
    "fallocate",
    "renameat",
    "unlinkat",
];
/// Libraries whose I/O does not concern data files.
const UNRELATED_ROOTS: [&str; 8] = [
    "runtime",
    "time",
    "fmt",
    "log",
    "net",
    "crypto",
    "go.uber.org",
    "google.golang.org",
];

/// Prefixes of the functions whose callers decide what is synced.
const FILE_PRIMITIVES: [&str; 5] = ["os.", "syscall.", "fileutil.", "ioutil.", "bbolt.Open"];

/// Whether direct calls lead from a function to a system call on a file.
pub(super) fn has_file_io(symbols: &Symbols, function: Function<'_>) -> bool {
    let mut queue = VecDeque::from([function]);
    let mut seen = HashSet::new();
    while let Some(function) = queue.pop_front() {
        if let Some(call) = function.name.strip_prefix("syscall.")
            && FILE_FUNCTIONS.contains(&call.to_lowercase().as_str())
        {
            return true;
        }
        if seen.len() < SEARCH_MAX
            && !UNRELATED_ROOTS.contains(&import_root(function.name))
            && seen.insert(function.entry)
        {
            queue.extend(symbols.callees(function));
        }
    }
    false
}

/// Whether these functions or their callers lead to file I/O.
pub(super) fn is_near<'a>(symbols: &'a Symbols, functions: &[Function<'a>]) -> bool {
    let entries = functions.iter().map(|function| function.entry).collect();
    let own = symbols
        .functions()
        .filter(|function| function.name.starts_with(ETCD_MODULES));
    let callers = symbols.callers(&entries, own);
    let mut near = functions.iter().chain(&callers);
    near.any(|function| has_file_io(symbols, *function))
}

/// Whether one of these functions itself opens, renames or syncs a file.
pub(super) fn decides_syncs(symbols: &Symbols, functions: &[Function<'_>]) -> bool {
    let mut callees = functions
        .iter()
        .flat_map(|function| symbols.callees(*function));
    callees.any(|callee| {
        let name = callee.name.rsplit('/').next().unwrap_or_default();
        let is_primitive = name.to_lowercase().contains("sync")
            || FILE_PRIMITIVES
                .iter()
                .any(|prefix| name.starts_with(prefix));
        is_primitive && has_file_io(symbols, callee)
    })
}
