//! The size limits of every file that gauntlet reads from a run directory, an archive or the user.
//!
//! The readers of this crate apply [`of`] by a file's name, to its decompressed content. [`is_exceeded`] recognises
//! their error.

mod bounded;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::io::{self, ErrorKind};

use crate::ReadError;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// The maximum size of a file and of each of its lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    pub bytes: u64,
    pub line_bytes: u64,
    /// What to do about a file that exceeds the limit.
    advice: &'static str,
}

/// TOML that is parsed in one piece, which takes about a hundred times its size in memory.
pub const TOML: Limit = Limit {
    advice: "shorten it",
    ..document(4 * MIB)
};
/// A plan. Only the lines of its steps, which are parsed one by one, may exceed [`TOML`].
pub const PLAN: Limit = document(64 * MIB);
/// A report, which is searched but not parsed.
pub const REPORT: Limit = document(256 * MIB);
/// A stream of records. etcd's request limit is 1.5 MiB, but a range over all keys can be larger.
pub(crate) const RECORDS: Limit = lines(64 * GIB, 64 * MIB);
/// The outcomes of a campaign that can be resumed.
pub const JOURNAL: Limit = lines(GIB, 16 * MIB);
/// A hunt's requests, and its other files.
pub const REQUESTS: Limit = document(16 * MIB);
/// The end of a member's log that a report reads. Longer logs and lines are cut, not rejected.
pub const LOG: Limit = lines(GIB, 64 * KIB);
/// The part of a goroutine dump that a report reads, and of a log that a comparison reads.
pub const LOG_START_BYTES: u64 = 64 * MIB;
/// A text file that [`of`] does not know.
pub(crate) const OTHER: Limit = Limit {
    advice: "shorten it",
    ..document(64 * MIB)
};

const FILES: [(&[&str], Limit); 11] = [
    (&["plan.toml"], PLAN),
    (&["scenario.toml", "known-bugs.toml"], TOML),
    (
        &["history.jsonl", "faults.jsonl", "observations.jsonl"],
        RECORDS,
    ),
    (&["start.json"], document(GIB)),
    (&["segments.jsonl"], lines(128 * MIB, MIB)),
    (
        &[
            "verdict.json",
            "story.json",
            "evidence.json",
            "twin.json",
            "test.json",
            "target.json",
            "wal.json",
        ],
        document(16 * MIB),
    ),
    (&["measurements.json", "survey.jsonl"], document(64 * MIB)),
    (&["report.html", "index.html"], REPORT),
    (&["results.json", "summary.json"], document(256 * MIB)),
    (&["ledger.jsonl"], JOURNAL),
    (
        &[
            "hunt.json",
            "find.json",
            "shard.json",
            "places.json",
            "requests.jsonl",
        ],
        REQUESTS,
    ),
];

/// The maximum number of entries in an archive.
pub const ENTRIES_MAX: usize = 500_000;
/// The maximum number of runs in an archive, and of those that `serve` lists.
pub const RUNS_MAX: usize = 20_000;
/// The maximum number of directories that are searched for runs.
pub const DIRS_MAX: usize = 200_000;
/// The maximum size of the files that one command takes from an archive.
pub const UNPACKED_MAX: u64 = GIB;
/// The usual size up to which decompressed data is accepted at any compression ratio.
pub const FREE_BYTES: u64 = 256 * MIB;
/// The maximum compression ratio of larger data. Real records have a ratio of about 50.
const RATIO_MAX: u64 = 400;
/// The size up to which the WAL files in an archive of runs are accepted at any compression ratio.
pub const WAL_BYTES_MAX: u64 = 16 * GIB;
/// The maximum size of all headers of one tar entry.
pub(crate) const TAR_HEADERS_MAX: u64 = 4 * MIB;
pub(crate) const ZIP_INDEX_MAX: u64 = 32 * MIB;
pub(crate) const NAME_BYTES_MAX: usize = 4096;
pub(crate) const NAME_DEPTH_MAX: usize = 128;

const fn document(bytes: u64) -> Limit {
    lines(bytes, bytes)
}

const fn lines(bytes: u64, line_bytes: u64) -> Limit {
    Limit {
        bytes,
        line_bytes,
        advice: "use the file as gauntlet wrote it",
    }
}

/// The limit for a file of gauntlet's, by the last part of its path. A `.gz` suffix is ignored.
pub fn of(path: &str) -> Option<Limit> {
    let name = path.rsplit('/').next()?;
    let name = name.strip_suffix(".gz").unwrap_or(name);
    let (_, limit) = FILES.iter().find(|(names, _)| names.contains(&name))?;
    Some(*limit)
}

impl Limit {
    /// Fails if a file of this size exceeds the limit.
    pub fn check(self, bytes: u64) -> io::Result<()> {
        if bytes <= self.bytes {
            return Ok(());
        }
        Err(self.error("it", self.bytes))
    }

    pub(crate) fn line_error(self, line: &str) -> io::Error {
        self.error(line, self.line_bytes)
    }

    fn error(self, subject: &str, bytes: u64) -> io::Error {
        let (limit, advice) = (size(bytes), self.advice);
        exceeded(format!(
            "{subject} is too large (longer than the limit of {limit}): {advice}"
        ))
    }
}

/// Fails if data of `packed` bytes unpacks to more than both `free_bytes` and 400 times its size.
pub fn check_ratio(unpacked: u64, packed: u64, free_bytes: u64) -> io::Result<()> {
    if unpacked <= free_bytes || unpacked / RATIO_MAX <= packed {
        return Ok(());
    }
    Err(exceeded(format!(
        "it unpacks to more than {} MiB and {RATIO_MAX} times its size; if you trust it, unpack it first",
        free_bytes / MIB
    )))
}

/// Formats one of the limits.
pub fn size(bytes: u64) -> String {
    format!("{:.0}", bytesize::ByteSize(bytes).display())
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Exceeded(String);

/// The error for an input beyond a limit. The message states the limit and what to do.
pub fn exceeded(message: String) -> io::Error {
    io::Error::new(ErrorKind::Unsupported, Exceeded(message))
}

/// Whether an error, or one of its sources, is that of an input beyond a limit.
pub fn is_exceeded(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |&error| error.source()).any(|error| {
        if let Some(ReadError::Io { kind, .. }) = error.downcast_ref() {
            return *kind == ErrorKind::Unsupported;
        }
        let inner = error.downcast_ref().and_then(io::Error::get_ref);
        inner.is_some_and(|inner| inner.is::<Exceeded>())
    })
}
