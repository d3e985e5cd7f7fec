//! Looks for unknown bugs: draws requests, sends them to fresh clusters, and checks every guarantee that can be judged
//! without a scenario.
//!
//! [`draw`] makes a [`sequence`] of requests out of the API's own description ([`calls`]); [`session`] plays it on a
//! cluster of its own, with [`faults`] between the requests, compares what members hold before and after a restart
//! ([`state`]) or the answers with those of a [`twin`], and has the checker judge the records; [`shrink`] finds the few
//! requests that matter. [`places`] lists the functions that traffic reaches, to hold each of them once. [`finds`] stores
//! one [`find`] for each cause, with a [`page`] and its [`script`], except for behaviour by design; [`avoid`] recognises
//! requests that would only show a find again.

pub(crate) mod avoid;
pub(crate) mod calls;
mod client;
pub(crate) mod draw;
pub(crate) mod expiry;
mod faults;
pub(crate) mod find;
pub(crate) mod finds;
mod page;
pub(crate) mod places;
mod playing;
pub(crate) mod progress;
mod script;
pub(crate) mod sequence;
pub(crate) mod session;
pub(crate) mod shrink;
pub(crate) mod sign;
mod state;
pub(crate) mod twin;
