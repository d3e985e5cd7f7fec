//! The commands that choose each run from the results of earlier ones.
//!
//! * [`hunter`] searches for unknown bugs, and writes issue pages.
//! * [`triage`] reruns, shrinks and bisects a failure.
//! * [`compare`] searches for the differences between two builds.
#![forbid(unsafe_code)]

pub mod compare;
pub mod hunter;
mod reduce;
pub mod triage;
