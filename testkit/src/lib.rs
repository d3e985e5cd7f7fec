//! Histories for tests and benchmarks, and a reference search to compare the checker's engines with.
//!
//! | module | histories |
//! | --- | --- |
//! | [`builder`] | written operation by operation |
//! | [`cluster`] | whole runs, scripted member by member, with process events and final reads |
//! | [`simulate`], [`mutate`] | random, with every kind of request; linearizable unless a fault or a mutation is applied |
//! | [`traffic`] | large, with realistic latencies |
//! | [`lists`] | list-append transactions |

#![forbid(unsafe_code)]

pub mod builder;
pub mod cluster;
pub mod cpu_time;
pub mod lists;
pub mod mutate;
mod rng;
mod schedule;
pub mod simulate;
pub mod traffic;
pub mod wgl;
pub mod wire;

pub use rng::Rng;
