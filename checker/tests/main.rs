//! Tests of the checker. They share one executable, since each has to be compiled and linked.

mod checks;
mod linearizable;
mod segments;
mod transactions;
