//! Imports, checks and exports other tools' histories.
//!
//! | task | entry point | result |
//! | --- | --- | --- |
//! | Check another tool's history file | [`import::judge()`] | [`Judged`](import::judge::Judged) |
//! | Check linearizability against a [`Model`](linearizability::Model) from [`models`], or your own | [`linearizability::check`] | [`Verdict`](linearizability::Verdict) |
//! | Convert a history for another tool | [`export`] | [`Exported`](export::Exported) |
//!
//! etcd histories are checked by [`checker`]. All others go to the generic engine, which checks independent
//! parts in parallel.
//!
//! ```
//! use checker::verdict::Verdict;
//! use foreign::import::{Format, judge, judge::Options, read_bytes};
//!
//! let log = "INFO  jepsen.util - 0 :invoke :write 1
//! INFO  jepsen.util - 0 :ok :write 1
//! INFO  jepsen.util - 1 :invoke :read nil
//! INFO  jepsen.util - 1 :ok :read 2
//! ";
//! let history = read_bytes(log.as_bytes(), Format::JepsenLog).unwrap();
//! let judged = judge(&history, &Options::default()).unwrap();
//! assert_eq!(judged.verdict(), Verdict::Violated);
//! assert_eq!(judged.exit().code(), 1);
//! println!("{}", judged.report.summary);
//! ```
#![forbid(unsafe_code)]

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The input is unusable. The message says why, and what to do.
    #[error("{0}")]
    Unfit(String),
    #[error("cannot write: {0}")]
    Write(#[from] std::io::Error),
}

pub mod export;
pub mod import;
