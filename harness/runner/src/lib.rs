//! Runs scenarios: from a plan to a run directory, and from there to a verdict.
//!
//! Each module uses only those before it:
//!
//! * [`system`] is the terminal, signals and output files, and `log_lines` the format of members' logs;
//! * `gateway` is the format of the JSON gateway, and [`sequence`] that of generated requests;
//! * [`member_state`] is what a member serves, and [`dialect`] prepares the records of a store that differs from etcd;
//! * [`judging`] checks a run directory and writes its report, without a cluster;
//! * [`cluster`] starts and stops members, and [`subject`] finds the store that they run;
//! * [`workload`] sends requests, and [`survey`] records values for exact comparison;
//! * [`sealer`] ends the segments of a long run, and [`nemesis`] injects faults;
//! * [`crash`] restarts members from the states that a crash could have left;
//! * [`run`] takes one plan through all of its phases;
//! * [`tap`] records a run whose clients are the user's programs;
//! * [`campaign`] schedules many runs, for the commands that repeat or compare them.
//!
//! Nothing here depends on the command line.
//!
//! # Design notes
//!
//! * The harness bypasses the proxies, so network faults do not block its observations.
//! * A planted bug is active from startup: the member stays stopped after exec until the skip is armed.
//! * A failpoint is preferred to a breakpoint if the binary has one. A kill there is a SIGKILL during gofail's sleep.
//! * If a tracer dies, its leftover breakpoints could crash the member, so the run exits with 70.
//! * An exit record has the process's last message and the faults that affected it, so `check` can judge it again.
//! * A segment starts from a recorded read, not from the model's state, because several orders can explain one history
//!   and end in different states. Members are compared at that read's revision, because leases keep expiring.
//! * The number of parallel runs follows the available processor time. A scenario needs half a core to two cores, the
//!   machine may be shared, and starved members trigger elections.
//! * `doctor` and every run probe the machine's capabilities in the same way.
//! * A coverage build writes its counters while it runs, so SIGKILL loses only a third of a second of them.
#![forbid(unsafe_code)]
// These macros panic on a closed pipe: use `system::console`.
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod campaign;
pub mod cluster;
pub mod crash;
pub mod dialect;
mod gateway;
pub mod judging;
pub mod log_lines;
pub mod member_state;
pub mod nemesis;
pub mod run;
pub mod sealer;
pub mod sequence;
pub mod subject;
pub mod survey;
pub mod system;
pub mod tap;
pub mod workload;

/// This build's version, with its commit: `0.2.0 (d33d18f12 2026-12-23)`.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), env!("GAUNTLET_COMMIT"));
/// This build's name, as written into every file.
pub const BUILD: &str = concat!(
    "gauntlet ",
    env!("CARGO_PKG_VERSION"),
    env!("GAUNTLET_COMMIT")
);
