//! History in, verdict out: no async, no network, no clock.
//!
//! | question | engine | answer |
//! | --- | --- | --- |
//! | Is a history of etcd's key-value API linearizable? | [`linearizable::check`]: the order of revisions, near-linear | [`Outcome`](linearizable::Outcome): `Holds { order }`, `Violated { witness }`, `Inconclusive { reached, why }` |
//! | Of registers whose values are unique? | [`zones::check`]: Gibbons & Korach's zones, blind to revisions | [`Outcome`](zones::Outcome) |
//! | Of transactions on lists? | [`transactions::check`]: Elle's anomalies, blind to revisions | [`Outcome`](transactions::Outcome): the same three, with anomalies by name |
//! | Did a whole run meet its guarantees? | [`judge`]: all [`checks`] | [`Judgement`](verdict::Judgement), with its [`Exit`](verdict::Exit) |
//!
//! Every `Holds` rests on an order that was replayed, answer by answer; every `Violated` on a proof
//! that stands alone; what is neither is `Inconclusive`, with how far the search got.
//! Options bound what is tried and the bytes held, and take a stop flag.
//!
//! The files of a run are in [`history`], a run with its calls paired in [`run`], the sequential
//! store in [`model`]. What to read: M. Herlihy
//! and J. Wing, *Linearizability*, TOPLAS 1990; the papers behind each engine are named in its
//! module.
#![forbid(unsafe_code)]

pub mod checks;
pub mod history;
pub mod judge;
pub mod known;
pub mod linearizable;
pub mod model;
pub mod run;
pub mod transactions;
pub mod verdict;
pub mod zones;
