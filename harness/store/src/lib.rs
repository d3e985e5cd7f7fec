//! The embedded store: a single-process, etcd-compatible store, run as `gauntlet store` with etcd's flags.
//! It uses real sockets, files and signals.
//!
//! It is for testing only, and favours clarity over speed. By default it behaves as etcd does;
//! `--bug ID` enables one of the planted [`bugs`].
//!
//! The layers, from the disk up:
//!
//! * [`backend`] is a database file with batched transactions. [`mvcc`] stores every revision of every key
//!   in it, [`watch`] sends changes to watchers, [`lease`] expires keys, and [`auth`] checks permissions.
//! * [`replication`] replicates a raft log of [`request`]s and keeps it on disk.
//! * [`server`] applies that log to the layers above and responds to the waiting caller.
//! * [`service`] is the gRPC front end, [`config`] has the flags, [`failpoint`] lets a harness delay or
//!   crash the member, and [`log`] writes JSON lines as etcd does.
#![forbid(unsafe_code)]

pub mod auth;
pub mod backend;
pub mod bugs;
pub mod config;
pub mod error;
pub mod failpoint;
pub mod harm;
pub mod lease;
pub mod log;
pub mod mvcc;
pub mod replication;
pub mod request;
pub mod server;
pub mod service;
pub mod watch;

pub use error::Error;

mod member;

pub use member::run;

/// The etcd release whose behaviour the store imitates.
pub const ETCD_VERSION: &str = "3.5.16";
