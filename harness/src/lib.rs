//! The `gauntlet` command: [`cli`] parses the command line, calls the libraries and prints the results.
//!
//! Start reading at [`cli::main`], which dispatches to one module per command. Then read [`runner::run::run`]: it starts a
//! cluster, sends traffic while the nemesis injects faults, and passes the run directory to [`runner::judging`].
//! That last step needs no store. This example repeats it, as `gauntlet check` does:
//!
//! ```no_run
//! use std::path::Path;
//!
//! let dir = Path::new("runs/latest");
//! let stored = runner::judging::read_verdict(dir)?;
//! let current = runner::judging::judgement(dir)?;
//! if current.verdict != stored.verdict {
//!     println!("the verdict changed: {}", current.summary);
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
#![forbid(unsafe_code)]
// These macros panic on a closed pipe: use `runner::system::console`.
#![deny(clippy::print_stdout, clippy::print_stderr)]

mod audit;
pub mod cli;
mod doctor;
mod serve;
mod tester;

pub use self::tester::supervisor_main;

// Cargo would warn of an unused dependency. Cargo.toml says why it is there.
use either as _;
