//! The test driver: turns a scenario and a seed into a run directory, and a run directory into a verdict.
//!
//! The main modules, in the order of a run:
//!
//! * [`subject`] resolves the store under test: the embedded store, a release or build of etcd ([`install`]), or any
//!   store that a command starts.
//! * [`run`] starts the members ([`cluster`]), prepares them ([`setup`]), starts the clients ([`traffic`]), injects
//!   faults ([`nemesis`]), and finally heals them and reads the members' state ([`wind_down`]). Everything is
//!   recorded ([`recorder`]) with one clock ([`clock`]).
//! * [`judging`] passes the run directory ([`run_dir`]) to the checker and writes the report.
//! * [`cli`] is the `gauntlet` command.
#![forbid(unsafe_code)]
// Print through `console`: the standard macros panic on a closed pipe.
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod admin;
mod archive;
pub mod capabilities;
pub mod cli;
pub mod clock;
pub mod cluster;
mod conclusion;
mod console;
mod excerpt;
mod failure_cause;
mod free_space;
mod hunt;
mod inspect;
pub mod install;
pub mod judging;
mod launcher;
mod log_time;
pub mod nemesis;
mod output;
pub mod progress;
pub mod recorder;
pub mod rpc;
pub mod run;
pub mod run_dir;
mod secrets;
mod serve;
pub mod setup;
mod signals;
pub mod sparse;
mod status_poller;
pub mod subject;
mod tap;
pub mod traffic;
pub mod wind_down;

/// This build's version, with its commit: `0.2.0 (d33d18f12 2026-12-23)`.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), env!("GAUNTLET_COMMIT"));
/// This build's name, as written into every file.
pub const BUILD: &str = concat!(
    "gauntlet ",
    env!("CARGO_PKG_VERSION"),
    env!("GAUNTLET_COMMIT")
);
