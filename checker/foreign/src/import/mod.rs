//! Reads other tools' histories, and detects their format.
//!
//! | format | what | engine |
//! | --- | --- | --- |
//! | `history-jsonl` | gauntlet's own `history.jsonl` ([`checker::history`]) | revision order |
//! | `jepsen-edn` | a `history.edn` as Jepsen writes it ([`jepsen()`]) | generic, by its operations |
//! | `jepsen-log` | a `jepsen.log` or `history.txt` | the same |
//! | `jepsen-json` | the same events in JSON | the same |
//! | `porcupine-kv` | the key-value text of Porcupine's test data ([`porcupine_kv`]) | generic |
//! | `compact-jsonl` | puts and gets, one JSON object per operation ([`compact_jsonl`]) | revision order, or generic without revisions |
//! | `etcd-robustness` | a report directory of etcd's `tests/robustness` ([`etcd_report`]) | revision order |
//!
//! [`recognise`] finds the format by content, [`read_path`], [`read_bytes`] and [`etcd_report::read_dir`] read it, and
//! [`judge()`] gives the verdict.
//!
//! Readers stream their input: besides the operations, they hold one line or form of at most
//! [`FORM_MAX`] bytes. In event-based formats, an event's time is its position in the file.
//!
//! A failed operation did not take effect and is left out, unless its error reveals the object's state,
//! as a compare-and-set that saw another value does. An operation with an unknown result (`:info`, or no
//! completion) may take effect at any time after its call. A read with an unknown result is left out.
//!
//! A truncated file is a prefix of a history, since every tool writes events as they happen. A prefix
//! can be violated, but never holds.

mod bare;
mod builder;
pub mod compact_jsonl;
pub mod edn;
pub mod etcd_report;
mod events;
mod file;
mod format;
mod history;
mod jepsen;
mod json;
pub mod judge;
mod log;
mod own_jsonl;
mod porcupine_kv;
mod transactions;
mod workload;

pub use bare::bare;
pub use etcd_report::EtcdHistory;
pub use file::{
    OF_JEPSEN, PREFIX_BYTES, compression_cut, file_compression_cut, of_jepsen, read_bytes,
    read_from, read_path, recognise,
};
pub use format::Format;
pub use history::{
    Atom, History, MicroOp, Objects, Origin, Transaction, TransactionOutcome, Transactions, Values,
};
pub(crate) use jepsen::OTHER_VALUE;
pub use jepsen::{jepsen, jepsen_log};
pub use judge::judge;
pub use log::{LogLines, log_lines};
pub(crate) use own_jsonl::WHOLE;
pub use own_jsonl::own_jsonl;
pub use porcupine_kv::porcupine_kv;
pub use transactions::list_append;
pub use workload::{Workload, workload};

use std::fmt::Display;
use std::io;
use std::path::Path;

use crate::Error;

/// The maximum size of a line or form, in bytes.
pub const FORM_MAX: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {what}")]
pub struct ImportError {
    /// The line of the error, counted from 1.
    pub line: u64,
    /// The column of the error in bytes, counted from 1.
    pub column: u64,
    pub what: String,
    /// Whether the error is that the file is truncated.
    pub is_cut: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Position {
    line: u64,
    column: u64,
}

impl Position {
    fn error(self, what: impl Into<String>) -> ImportError {
        ImportError {
            line: self.line,
            column: self.column,
            what: what.into(),
            is_cut: false,
        }
    }

    fn cut(self, what: impl Into<String>) -> ImportError {
        ImportError {
            is_cut: true,
            ..self.error(what)
        }
    }
}

pub(super) fn wrong(path: &Path, why: impl Display) -> Error {
    Error::Unfit(format!("{}: {why}", path.display()))
}

pub(super) fn unreadable(path: &Path, error: &io::Error) -> Error {
    Error::Unfit(format!("cannot read {}: {error}", path.display()))
}
