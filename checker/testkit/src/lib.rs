//! Histories for tests and benchmarks, and a reference search to compare the checker's engines with.
//!
//! | module | histories |
//! | --- | --- |
//! | [`builder`] | written operation by operation |
//! | [`cluster`] | whole runs, scripted member by member, with process events and final reads |
//! | [`simulate`], [`mutate`] | random, with every kind of request; linearizable unless a fault or a mutation is applied |
//! | [`segments`] | long runs, split at their boundaries |
//! | [`traffic`] | large, with realistic latencies |
//! | [`lists`] | list-append transactions |

#![forbid(unsafe_code)]

pub mod builder;
pub mod cluster;
pub mod cpu_time;
mod extent;
pub mod lists;
pub mod mutate;
mod rng;
mod schedule;
pub mod segments;
pub mod simulate;
pub mod traffic;
pub mod wgl;
pub mod wire;

pub use extent::Extent;
pub use rng::Rng;

/// Whether `GAUNTLET_THOROUGH` is set, which makes randomized tests run all their cases.
pub fn is_thorough() -> bool {
    std::env::var_os("GAUNTLET_THOROUGH").is_some()
}

/// The number of cases of a randomized test: `all` in a thorough run, and otherwise a tenth of that.
pub fn cases(all: u32) -> u32 {
    if is_thorough() { all } else { all.div_ceil(10) }
}

/// Like [`cases`], for tests that use the case's number as the seed.
pub fn seeds(all: u32) -> u64 {
    cases(all).into()
}
