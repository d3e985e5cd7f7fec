//! Tests that set failpoints in this process. Each holds a `FailScenario`, so they run one at a time.

mod mvcc;
mod replication;
#[path = "../support/mod.rs"]
mod support;
mod watch;
