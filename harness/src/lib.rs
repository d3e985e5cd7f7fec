//! The `gauntlet` command: [`cli`] parses the command line, calls the libraries and prints the results.
//!
//! Start reading at [`cli::main`], which dispatches to one module per command. Then read [`run::run`]: it starts a
//! [`cluster`], sends [`traffic`] while the [`nemesis`] injects faults, and passes the run directory to [`judging`].
//! That last step needs no store. This example repeats it, as `gauntlet check` does:
//!
//! ```no_run
//! use std::path::Path;
//!
//! let dir = Path::new("runs/latest");
//! let stored = harness::judging::read_verdict(dir)?;
//! let current = harness::judging::judgement(dir)?;
//! if current.verdict != stored.verdict {
//!     println!("the verdict changed: {}", current.summary);
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The other modules are re-exported from the crates `runner`, `client` and `install`, under the paths that earlier
//! releases gave them.
#![forbid(unsafe_code)]
// These macros panic on a closed pipe: use `runner::system::console`.
#![deny(clippy::print_stdout, clippy::print_stderr)]

pub mod cli;
mod serve;

// Cargo would warn of an unused dependency. Cargo.toml says why it is there.
use either as _;

pub use client::{clock, recorder, rpc};
pub use install;
pub use runner::cluster::sparse;
pub use runner::run::{capabilities, judging, progress, run_dir};
pub use runner::workload::{admin, setup, traffic, wind_down};
pub use runner::{BUILD, VERSION, cluster, nemesis, run, subject};
