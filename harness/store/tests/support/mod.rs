//! Fixtures shared by the test executables, each of which uses only some of them.
#![allow(dead_code)]

pub(crate) mod clock;
pub(crate) mod hub;
pub(crate) mod mvcc;
pub(crate) mod processes;
pub(crate) mod raft;
pub(crate) mod serving;
