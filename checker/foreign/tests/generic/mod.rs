//! Tests of the generic engine, against a naive search over all orders and across its own options.

mod budgets;
mod by_hand;
mod corpora;
mod counted;
#[path = "../../benches/support/lean.rs"]
mod lean;
mod random;
mod searched;
pub(crate) mod subjects;

#[global_allocator]
static COUNTED: counted::Counted = counted::Counted;
