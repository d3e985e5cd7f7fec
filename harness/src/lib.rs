//! The driver: from a scenario and a seed to a run directory, and from there to a verdict.
//!
//! A tour, in the order of a run:
//!
//! * [`subject`] is the store: the embedded one, a release or build of etcd ([`install`]), or
//!   whatever a command starts;
//! * [`run`] is the one straight line: members up ([`cluster`]), set up ([`setup`]), clients on
//!   ([`traffic`]), the nemesis walks its steps ([`nemesis`]), everything is healed and asked for
//!   its state ([`wind_down`]), and all of it is recorded ([`recorder`]) on one clock ([`clock`]);
//! * [`judging`] hands the run directory ([`run_dir`]) to the checker and writes the report;
//! * [`cli`] is the `gauntlet` command around it.
#![forbid(unsafe_code)]
// `console` prints: these panic where nobody reads any more.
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
