//! Searches for unknown bugs: generates requests, sends them to fresh clusters, and checks every guarantee that does not
//! need a scenario.
//!
//! - [`draw`] generates a [`sequence`] of requests from etcd's protobuf descriptors ([`calls`]).
//! - [`session`] runs it with [`faults`] on a fresh cluster, compares the members' [`state`] or the responses of a [`twin`],
//!   and checks the history. [`shrink`] reduces a failing sequence.
//! - [`places`] lists the functions that traffic reaches, so that each can be paused in turn.
//! - [`finds`] stores one finding ([`find`]) per cause, with a [`page`] and a [`script`]. Intended behaviour is not stored.
//! - [`issue`] writes the same page for the failure of a plan, with a script of that plan.
//! - [`support`] fits requests to a store that lacks features of etcd.
//! - [`avoid`] recognises requests that would only trigger a finding again.

pub(crate) mod avoid;
mod client;
pub(crate) mod draw;
pub(crate) mod expiry;
mod faults;
pub mod find;
pub mod finds;
pub(crate) mod finish;
pub mod issue;
mod launch;
mod markdown;
mod page;
pub(crate) mod places;
mod playing;
pub mod progress;
mod resemblance;
pub mod schedule;
mod script;
pub mod sequence;
pub mod session;
pub mod shards;
pub(crate) mod shares;
pub(crate) mod shrink;
pub(crate) mod sign;
mod state;
mod support;
pub mod symptom;
pub mod transcript;
pub(crate) mod twin;
pub mod withheld;
pub mod worker;
