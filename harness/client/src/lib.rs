//! The etcd client that records what it sends and receives.
//!
//! [`rpc`] sends requests to one member, without retries, and converts responses to history records. [`recorder`]
//! writes the records in order, with times from one [`clock`] and without [`secrets`]. A [`caller`] joins the two for
//! one user, and keeps that user's token. [`calls`] describes every RPC of the API, for requests that are built at run
//! time. [`connect`] opens every channel, also to a user's cluster.
#![forbid(unsafe_code)]

pub mod caller;
pub mod calls;
pub mod clock;
pub mod connect;
pub mod expected;
pub mod placeholders;
pub mod recorder;
pub mod rpc;
pub mod secrets;
pub mod stray_keys;
