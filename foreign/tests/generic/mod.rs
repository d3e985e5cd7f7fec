//! The generic engine, against a plain search over all orders and against itself.

mod budgets;
mod by_hand;
mod corpora;
mod counted;
#[path = "../../benches/support/lean.rs"]
mod lean;
mod oracle;
mod random;
pub(crate) mod subjects;

#[global_allocator]
static COUNTED: counted::Counted = counted::Counted;
