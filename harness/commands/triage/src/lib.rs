//! Investigates a failure: reruns its plan, shrinks the plan, and finds the releases that have the failure.

#![forbid(unsafe_code)]

pub mod bisect;
mod evidence;
pub mod ledger;
pub mod original;
pub mod proof;
pub mod replay;
pub mod rerun;
pub mod shrink;
#[doc(hidden)]
pub mod stored_test;
