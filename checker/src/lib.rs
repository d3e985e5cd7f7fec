//! Turns a recorded history into a verdict. The crate uses no async code, network or clock.
//!
//! Start reading at [`judge::judge`], which applies every check to a [`run::Run`]. Each module uses only those before it:
//!
//! | layer | module | its job |
//! | --- | --- | --- |
//! | model | [`model`] | a sequential model of etcd's key-value store |
//! | words | [`verdict`] | verdicts, findings, and the assumptions on which a finding rests |
//! | records | [`run`] | requests paired with their responses; the rules that the store turns off |
//! | engines | [`zones`], [`transactions`], [`linearizable`] | the order of key-value operations |
//! | models | `state` | the accounts, members, alarms, leases and locks that were possible at any time |
//! | rules | [`checks`] | one module for each other guarantee |
//! | causes | [`known`] | the known bug to which a violation is attributed |
//! | verdict | [`judge`] | all checks; rules on each violation, and derives the verdict and exit code |
//! | long runs | [`segments`] | what one segment leaves for the next |
//! | measurements | [`measure`] | a run's availability and resources, and limits on them |
//! | clients | [`harm`] | what the clients of `gauntlet test` lost or did twice |
//!
//! A wrong "holds" needs a mistake in a check's own rule, or in one of these files:
//!
//! | file | what it guarantees |
//! | --- | --- |
//! | `run/class.rs` | Only a listed error means that a request had no effect. |
//! | `linearizable/verify.rs`, with [`model`] | An order counts only after a replay has confirmed every response. |
//! | `state/register.rs` | A response fits a value that the recorded changes allow. |
//! | `checks/findings.rs`, `verdict/gap.rs` | A check that judged nothing, or has a gap that is not tolerated, does not hold. |
//! | `checks/recovers.rs`, with the runner's `crash/` | A crash state counts as good only if its member was read and compared. |
//! | `run/optional.rs` | A rule that is off is listed. |
//! | `judge/decision.rs` | A check whose finding was set aside does not hold. |
//! | `judge/mod.rs`, `judge/planned.rs` | Nothing holds if records are missing, or the plan was not carried out. |
//!
//! An engine can also be called directly:
//!
//! ```no_run
//! use checker::linearizable::{self, Options, Outcome};
//! use checker::run::Recorded;
//!
//! let recorded = Recorded::read("runs/latest".as_ref())?;
//! assert!(recorded.is_whole(), "missing records could hide a violation");
//! let (history, observations) = (&recorded.history.list, &recorded.observations.list);
//! match linearizable::check(history, observations, &Options::default()) {
//!     Outcome::Holds { .. } => println!("linearizable"),
//!     Outcome::Violated { witness, .. } => println!("violated: {witness:?}"),
//!     Outcome::Inconclusive { why, .. } => println!("inconclusive: {why:?}"),
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! | question | engine | result |
//! | --- | --- | --- |
//! | Is a history of etcd's key-value API linearizable? | [`linearizable::check`]: the order of revisions, near-linear | [`Outcome`](linearizable::Outcome): `Holds { order }`, `Violated { witness }`, `Inconclusive { reached, why }` |
//! | Is a history of registers with unique values? | [`zones::check`]: Gibbons & Korach's zones; ignores revisions | [`Outcome`](zones::Outcome) |
//! | Is a history of list-append transactions? | [`transactions::check`]: Elle's anomalies; ignores revisions | [`Outcome`](transactions::Outcome): the same three, with anomalies by name |
//! | Is a history of any other object, or of your own model? | [`generic::check`]: exact methods for common types, then a search | [`Verdict`](generic::Verdict) |
//! | Did a whole run meet its guarantees? | [`judge`]: all [`checks`] | [`Judgement`](verdict::Judgement), with its [`Exit`](verdict::Exit) |
//!
//! Every `Holds` is backed by an order that was replayed against each response, and every `Violated` by a
//! self-contained proof. Anything else is `Inconclusive` and states how far the search got. Options limit the search's
//! steps and memory, and take a stop flag.
//!
//! [`history`] defines a run's files, and [`model`] is the sequential store.
//! Background: M. Herlihy and J. Wing, *Linearizability*, TOPLAS 1990. Each engine's module names its own sources.
//!
//! # Design notes
//!
//! * A refused TCP connection is a definite failure, like a listed error, because nothing was sent.
//! * One finding does not hide another. Responses that are not linearizable are reported by kind and removed, and the
//!   rest is checked again (`run/left_out.rs`). Such a run never passes.
//! * etcd does not checksum values, so a violation that injected bit flips can have caused is inconclusive, unless a
//!   known bug explains it (`judge/excuses.rs`).
//! * A known bug is recognised by its defect if it has one. Diverged members can have equal revisions, and the faulty
//!   ones can be the majority, so responses cannot tell the cause.
//! * A client's cache needs no check of its own. Linearizability covers the list, and the watch check covers the stream
//!   up to its last event or progress notification.
//! * If no order is found, [`transactions`] can still decide the history. [`zones`] serves other tools' histories.
//! * `checker/foreign/tests/oracle` compares the engines on small histories with stateright's tester, a plain search and an
//!   enumeration of all orders.
#![forbid(unsafe_code)]

pub mod checks;
pub mod harm;
pub mod judge;
pub mod known;
pub mod linearizable;
pub mod measure;
pub mod model;
pub mod run;
pub mod segments;
mod state;
pub mod transactions;
pub mod verdict;
pub mod zones;

pub use history;
