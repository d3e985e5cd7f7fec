//! Runs cluster members as real processes and injects faults into them.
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
//!
//! [`ports`] reserves loopback ports, and [`memory`] returns freed memory to the system after a run.
//!
//! Linux only: the crate reads `/proc` and relies on parent-death signals.

#![deny(unsafe_code)]

pub mod decimal;
pub mod disk;
pub mod gofail;
mod helper;
pub mod memory;
pub mod netns;
pub mod network;
mod pattern;
pub mod ports;
pub mod process;
mod rng;
pub mod sockets;
pub mod symbol;
pub mod trace;

pub use rng::fnv1a;
