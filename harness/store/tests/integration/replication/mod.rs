//! Raft replication between in-process members on loopback.

mod agreement;
mod faults;
