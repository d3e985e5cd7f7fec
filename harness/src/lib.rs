//! The `gauntlet` command: [`cli`] parses the command line, calls the libraries and prints the results.
//!
//! The other modules are re-exported from the crates `runner`, `client` and `install`, under the paths that earlier
//! releases gave them.
#![forbid(unsafe_code)]
// These macros panic on a closed pipe: use `runner::system::console`.
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod cli;
mod serve;

pub use client::{clock, recorder, rpc};
pub use install;
pub use runner::cluster::sparse;
pub use runner::run::{capabilities, judging, progress, run_dir};
pub use runner::workload::{admin, setup, traffic, wind_down};
pub use runner::{BUILD, VERSION, cluster, nemesis, run, subject};
