//! The nemesis: runs the plan's steps and records the outcome of each.
//!
//! A module uses only those above it in this table, so no action can reach the walker's state.
//!
//! | module | job |
//! | --- | --- |
//! | `progress` | reads and waits for the members' progress |
//! | `context` | what an action gets of the run: a sender of requests, targets, claims and its own outcome |
//! | `requests` | actions that only send requests |
//! | `faults` | actions that disturb the store, each kind with its own state |
//! | `expectations` | actions that judge the store's behaviour |
//! | `walker` | [`Nemesis`]: the order of steps, their events, overlaps and outcomes |
//!
//! # Exits that faults explain
//!
//! `crate::cluster` records how each process exits, and that decides `process-stays-up`, whichever step was running. A
//! pass quotes each member's first exit that a fault allowed.
//!
//! * SIGKILL explains only signal 9.
//! * SIGTERM or a removal explains any exit that is not a crash. etcd exits with signal 15 after SIGTERM, and with
//!   status 0 after its removal. A crash is a panic, status 2 or 101, a signal such as SIGSEGV or SIGABRT, or a fatal
//!   line. The exceptions are a fatal line whose whole message is "listener failed", and one whose whole message or
//!   error is "context canceled".
//! * Injected errors and corruption explain an error or a deliberate panic, but not a programming error.
//!
//! A fault explains an exit only while it lasts:
//!
//! * An injected error is over 3 s after the last failed call, unless the exit's log names the error. It is always over
//!   in the next process.
//! * `roll_back`, removed files, a damaged WAL or `.snap` file, `flip_bit` and any damage of the embedded store are
//!   over once the member serves as a voter, or installs a snapshot.
//! * A damaged database and `corrupt_value` are over once a snapshot from the leader replaces the database, or it is
//!   removed. A defragmentation suffices if no key or value had changed. After `repair_value`, a crash is inconclusive.
//! * A disk's `bit_flip` is over once it is healed and the member has installed a snapshot. For `*.wal` or `*.snap`, it
//!   suffices that it is healed and the member serves.
//! * A restore, or a `roll_back` to an intact copy, ends all damage. A snapshot or backup does not if its source may be
//!   damaged too. Snapshots and defragmentations are read from the member's log, so damage lasts if the log is silent.
//!
//! # The first start
//!
//! A member violates the guarantee if it panics or dies of a signal such as SIGSEGV, or logs a fatal line although
//! gauntlet chose its command and settings. That is a finding of `hunt`, the result of `test` even if a fixture starts
//! another cluster, and a regression in `ci --against` if the base serves. If neither build serves, the scenario is not
//! compared. A crash for `--version`, or at the start of `doctor`, has no report: the error quotes it, with exit code 1
//! (2 for a comparison's base).
//!
//! It is a usage error if the member rejects a flag or exits with 64, 126 or 127, or if a store file's `start` or
//! service fails. Any other exit is inconclusive, since the command may be wrong.
//!
//! # Exits that the machine explains
//!
//! The evidence is an unplanned SIGKILL, the signal of `ulimit -f` or `ulimit -t`, or less than 64 MB free at the exit.
//! So is a logged ENOSPC, EDQUOT or EFBIG, an address in use, or a lack of file descriptors, memory or threads.
//! Injected errors and programming errors do not count. A hunt then reports no finding, and `hunt --replay`
//! exits with 70.

mod context;
mod expectations;
mod faults;
mod progress;
mod requests;
mod walker;

use std::time::Duration;

pub(crate) use self::expectations::custom_call::check_calls;
pub(crate) use self::faults::clients::ClientControl;
pub use self::faults::clients::{ClientActivity, ClientUsage};
pub use self::walker::requested::FaultReceipt;
pub(crate) use self::walker::schedule::Schedule;
pub use self::walker::{Nemesis, Tally};
pub use crate::workload::admin::is_unavailable;
pub use crate::workload::setup::account;

/// How long a step may retry an administrative request.
const STEP_LIMIT: Duration = Duration::from_secs(20);

const RESTART_LIMIT: Duration = Duration::from_secs(20);
