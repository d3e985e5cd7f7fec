//! The store by itself: requests, and all of them beside a naive model.

mod model;
#[allow(dead_code)]
#[path = "../mvcc_support/mod.rs"]
mod mvcc_support;
mod requests;
