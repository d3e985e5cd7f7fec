//! Errors from reading symbols. Each message says what to do next.

use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum SymbolError {
    #[error("cannot read {path}: {reason}")]
    Read { path: PathBuf, reason: io::Error },
    /// The file is not an ELF executable, or is for another architecture.
    #[error(
        "{path} cannot be used: {what}; pass the etcd executable itself, built for Linux on x86-64"
    )]
    NotAnExecutable { path: PathBuf, what: String },
    /// An executable without Go's function table.
    #[error(
        "{path} has no Go function table (.gopclntab of Go 1.2 or later): it was not built by the standard Go compiler, or it is packed; pass an unpacked binary built with Go"
    )]
    NotGo { path: PathBuf },
    #[error(
        "the Go function table of {path} is damaged: {what}; fetch the binary again, and report it if that does not help"
    )]
    Damaged { path: PathBuf, what: String },
    #[error("{}", not_found(.path, .patterns, .nearest))]
    NotFound {
        path: PathBuf,
        /// The patterns that were tried, in order.
        patterns: Vec<String>,
        /// The most similar function names, best first.
        nearest: Vec<String>,
    },
    #[error(
        "{} functions of {path} match `{pattern}`, but exactly one must: {}; use a longer name",
        .names.len(),
        listed(.names)
    )]
    Ambiguous {
        path: PathBuf,
        pattern: String,
        /// The full names of all matches, with addresses if two have the same name.
        names: Vec<String>,
    },
    /// The function has no such entry or return, or its code cannot be decoded.
    #[error("{function} in {path}: {what}")]
    Code {
        path: PathBuf,
        function: String,
        what: String,
    },
    #[error("cannot inspect process {pid}: {reason}; it must be running and belong to this user")]
    Process { pid: i32, reason: io::Error },
    #[error(
        "process {pid} does not run {path}, but {runs}: read the symbols of the file it was started from, and do not replace that file while it runs"
    )]
    OtherBinary {
        pid: i32,
        /// The file from which the symbols were read.
        path: PathBuf,
        /// The file that the process runs, as reported by the kernel.
        runs: PathBuf,
    },
}

const LISTED: usize = 8;

fn listed(names: &[String]) -> String {
    let mut text = names[..names.len().min(LISTED)].join(", ");
    if names.len() > LISTED {
        text.push_str(&format!(" and {} more", names.len() - LISTED));
    }
    text
}

fn not_found(path: &std::path::Path, patterns: &[String], nearest: &[String]) -> String {
    let mut text = format!(
        "no function of {} matches `{}`: this build may have inlined it into its callers, or may name it differently",
        path.display(),
        patterns.join("` or `")
    );
    if !nearest.is_empty() {
        text.push_str(&format!("; nearest: {}", listed(nearest)));
    }
    text
}
