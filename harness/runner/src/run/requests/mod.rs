//! Sends generated requests as the workload of a run.
//!
//! A [`sequence`](crate::sequence) lists requests and faults. `gauntlet hunt` generates sequences at random, and
//! [`cover`] derives one from the API's descriptors for a scenario. [`support`] fits a sequence to a store, and [`avoid`]
//! keeps it from known bugs. [`send_sequence`] takes it through a run's phases, and injects its faults through the nemesis.
//!
//! This module only records. The checker judges the history and the stalls, and `judging` compares the members' final
//! states and the responses of a [`twin`](crate::judging::twin).

pub mod avoid;
mod client;
pub mod cover;
mod expiry;
mod faults;
mod final_state;
pub mod support;
mod workload;

pub use self::client::Tally;
pub use self::workload::{CheckMode, SessionEnd, send_sequence};
