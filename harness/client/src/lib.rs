//! The etcd client that records what it sends and receives.
//!
//! [`rpc`] sends requests to one member, without retries, and converts responses to history records. [`recorder`]
//! writes the records in order, with times from one [`clock`] and without [`secrets`]. [`calls`] describes every RPC
//! of the API, for callers that build requests at run time. [`connect`] opens every channel, also to a user's cluster.
#![forbid(unsafe_code)]

pub mod calls;
pub mod clock;
pub mod connect;
#[doc(hidden)]
pub mod expected;
#[doc(hidden)]
pub mod placeholders;
pub mod recorder;
pub mod rpc;
pub mod secrets;
pub mod stray_keys;
