//! Turns a recorded history into a verdict. The crate uses no async code, network or clock.
//!
//! | question | engine | result |
//! | --- | --- | --- |
//! | Is a history of etcd's key-value API linearizable? | [`linearizable::check`]: the order of revisions, near-linear | [`Outcome`](linearizable::Outcome): `Holds { order }`, `Violated { witness }`, `Inconclusive { reached, why }` |
//! | Is a history of registers with unique values? | [`zones::check`]: Gibbons & Korach's zones; ignores revisions | [`Outcome`](zones::Outcome) |
//! | Is a history of list-append transactions? | [`transactions::check`]: Elle's anomalies; ignores revisions | [`Outcome`](transactions::Outcome): the same three, with anomalies by name |
//! | Did a whole run meet its guarantees? | [`judge`]: all [`checks`] | [`Judgement`](verdict::Judgement), with its [`Exit`](verdict::Exit) |
//!
//! Every `Holds` is backed by an order that was replayed against each response, and every `Violated` by a
//! self-contained proof. Anything else is `Inconclusive` and states how far the search got. Options limit the search's
//! steps and memory, and take a stop flag.
//!
//! [`history`] defines a run's files, [`run`] pairs requests with responses, and [`model`] is the sequential store.
//! Background: M. Herlihy and J. Wing, *Linearizability*, TOPLAS 1990. Each engine's module names its own sources.
#![forbid(unsafe_code)]

pub mod checks;
pub mod judge;
pub mod known;
pub mod linearizable;
pub mod run;
pub mod transactions;
pub mod verdict;
pub mod zones;

pub use history;
pub use model;
