//! Faults against real etcd.
//!
//! These tests need an etcd binary, so they run only on request:
//! `ETCD=/path/to/etcd cargo test -p gauntlet-failpoints --test real_etcd -- --ignored`

mod disk;
mod member;
mod members;
mod network;
mod symbols;
mod trace;
mod trace_cost;
