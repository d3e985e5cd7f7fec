//! etcd's protocol and its semantics, for every gauntlet crate that talks to a member or checks its responses.
//!
//! - `pb` (feature `grpc`, on by default) has the messages, clients and servers for all of etcd's client
//!   services and for gRPC health, generated from `proto/` and committed.
//! - `codec` (also feature `grpc`) sends messages as raw bytes.
//! - [`errors`] lists the errors that prove, or only claim, that a request had no effect.
//! - [`revisions`] defines what the revision in a response header means, and for which responses it
//!   orders the request relative to writes.
//! - [`flags`] and [`release`] parse a member's flags and version.
//!
//! The last four are plain data that cite etcd's source. With `default-features = false` the crate has
//! only these and no dependencies, so a checker can use them without building a gRPC stack.

#![forbid(unsafe_code)]

#[cfg(feature = "grpc")]
pub mod codec;
pub mod errors;
pub mod flags;
#[cfg(feature = "grpc")]
pub mod pb;
pub mod release;
pub mod revisions;
