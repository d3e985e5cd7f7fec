//! Investigates a failure: reruns its plan, shrinks the plan, and finds the releases that have the failure.

pub mod bisect;
mod evidence;
pub mod ledger;
pub mod original;
pub mod proof;
pub mod replay;
pub mod rerun;
pub mod shrink;
pub mod stored_test;
