//! Searches for unknown bugs: generates requests, sends them to fresh clusters, and checks every guarantee that does not
//! need a scenario.
//!
//! - [`draw`] generates a sequence of requests from etcd's protobuf descriptors.
//! - [`session`] runs it, and its twin, as a workload of [`runner::run::requests`]. [`shrink`] reduces a failing sequence.
//! - [`places`] lists the functions that traffic reaches, so that each can be paused in turn.
//! - [`finds`] stores one finding ([`find`]) per cause, with a [`page`] and a [`script`]. Intended behaviour is not stored.
//! - [`issue`] writes the same page for the failure of a plan, with a script of that plan.
//! - [`avoid`] recognises requests that would only trigger a finding again.

pub(crate) mod avoid;
pub(crate) mod draw;
pub mod find;
pub mod finds;
pub(crate) mod finish;
pub mod issue;
mod launch;
mod markdown;
mod page;
pub(crate) mod places;
pub mod progress;
mod resemblance;
pub mod schedule;
mod script;
pub mod session;
pub mod shards;
pub(crate) mod shares;
pub(crate) mod shrink;
pub(crate) mod sign;
pub mod symptom;
pub mod transcript;
mod withheld;
pub mod worker;
