//! Tests that need no external program and set no failpoint in this process.

mod auth;
mod backend;
mod cluster;
mod lease;
mod mvcc;
mod replication;
#[path = "../support/mod.rs"]
mod support;
mod watch;
