//! Runs cluster members as real processes and injects faults into them.
//!
//! Start reading at [`process::Spawner`], which starts the processes that faults act on:
//!
//! ```no_run
//! use failpoints::process::{SpawnSpec, Spawner, launcher_main};
//!
//! // Members start through a re-exec of this program, so `main` must call this first.
//! launcher_main();
//!
//! let spawner = Spawner::new()?;
//! let spec = SpawnSpec::new(std::env::current_exe()?, "/usr/bin/etcd", "m1.log");
//! let member = spawner.spawn_blocking(spec)?;
//! member.pause()?;
//! member.resume()?;
//! member.kill()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! One module per kind of fault:
//!
//! * [`process`]: starts, pauses, kills and reaps member processes.
//! * [`trace`]: kills, delays or alters a process at a function or a system call; [`symbol`] finds functions by name
//!   in stripped release binaries.
//! * [`network`]: proxies peer and client traffic to inject partitions, blackholes and slow links.
//! * [`netns`]: runs members in network namespaces and drops packets between them.
//! * [`gofail`]: controls the failpoints of binaries that were built with gofail.
//! * [`disk`]: provides file systems that lose unsynced data, return errors and flip bits.
//! * [`clock`]: shifts the wall clock of one process.
//! * [`recording`]: records file operations, from which [`disk::Replay`] derives the states that a crash can leave.
//!
//! [`ports`] reserves loopback ports, and [`memory`] returns freed memory to the system after a run.
//!
//! Linux only: the crate reads `/proc` and relies on parent-death signals.
//!
//! # Design notes
//!
//! * Breakpoints are `int3` bytes, because reloading debug registers at each thread switch costs up to a quarter of the
//!   throughput in a virtual machine.
//! * Whether a function can be skipped is inferred from its callers, and can be unknown. Compared with DWARF for gofmt
//!   built by Go 1.19 and 1.27, 6 of 857 and 15 of 1,114 classified functions were marked skippable although they have
//!   results. In those examined, every caller ignores the result (`Close`, `Remove`).
//! * A simulated disk is mounted over its own backing directory. Outside the mount namespace, the data is always
//!   ordinary files. Tests compare the disk's undo and redo records with a model that keeps every version.
//! * A proxy identifies the dialler by its socket, because requests do not always name their sender, and TLS would hide
//!   it. A change of rules waits for transfers in progress, so no byte passes after a cut is reported.

#![deny(unsafe_code)]

pub mod clock;
pub mod decimal;
pub mod disk;
pub mod fixture;
pub mod gofail;
mod helper;
pub mod memory;
pub mod netns;
pub mod network;
mod pattern;
pub use pattern::Pattern;
pub mod ports;
pub mod process;
pub mod recording;
mod rng;
pub mod sockets;
pub mod symbol;
pub mod trace;

pub use rng::fnv1a;
