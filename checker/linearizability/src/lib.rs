//! Checks linearizability against any sequential model.
//!
//! # Usage
//!
//! 1. Implement [`Model`], the object's sequential behaviour. Only [`initial`](Model::initial) and
//!    [`step`](Model::step) are required. Ready-made models are in [`models`](crate::models). If an operation
//!    can lead to several states, implement [`NondeterministicModel`].
//! 2. Record the clients' [`Operation`]s. An operation without a return has an unknown result.
//! 3. Call [`check`] or [`check_with_timeout`].
//!    The verdict includes its proof: either an order that [`replay`] confirms, or a
//!    [`Witness`], which explains why every order fails and names a few operations that are not
//!    linearizable on their own ([`Witness::core`]).
//! 4. If the check is too slow, implement the optional methods of [`Model`]: first
//!    [`is_read_only`](Model::is_read_only), then [`dead`](Model::dead). Use [`StartingAt`] for a history
//!    that does not begin in the initial state.
//!
//! ```
//! use linearizability::{Model, Operation, Options, Verdict, check};
//!
//! /// A counter. An operation is a read (0 added) or an addition, and what it saw afterwards.
//! #[derive(Clone)]
//! struct Counter;
//!
//! impl Model for Counter {
//!     type State = u32;
//!     type Op = (u32, u32);
//!
//!     fn initial(&self) -> u32 { 0 }
//!
//!     fn step(&self, state: &u32, &(added, saw): &(u32, u32)) -> Option<u32> {
//!         (state + added == saw).then_some(saw)
//!     }
//!
//!     fn is_read_only(&self, op: &(u32, u32)) -> bool { op.0 == 0 }
//! }
//!
//! let op = |op, call, ret| Operation { op, call, ret: Some(ret) };
//! let mut history = vec![op((1, 1), 0, 5), op((1, 2), 1, 3), op((0, 1), 2, 4)];
//! let verdict = check(&Counter, &history, &Options::default());
//! assert_eq!(verdict, Verdict::Holds { order: vec![0, 2, 1] });
//!
//! history.push(op((0, 1), 6, 7)); // it saw 1 again, long after 2 was there
//! let Verdict::Violated { witness } = check(&Counter, &history, &Options::default()) else {
//!     panic!("a stale read")
//! };
//! assert_eq!((witness.operation, witness.survivors[0].state), (3, 2));
//! ```
//!
//! # How it works
//!
//! `parts::find_order` shows the order: exact methods for common data types, a pass that can only refute, and last the search.
//!
//! The problem is NP-complete even for one register if values repeat (Gibbons & Korach 1997). Every
//! search is therefore bounded, and returns [`Verdict::Inconclusive`] if it is cut short.
//!
//! The search is just-in-time linearization (Lowe, *Testing for linearizability*, 2017), derived from
//! Wing & Gong (*Testing and verifying concurrent objects*, 1993). It processes events in time order,
//! and only when an operation returns does it explore the orders of pending operations that end with it.
//! It keeps a set of *configurations*: a state, the pending operations that have taken effect, and the
//! unknown-result operations used. It adds these optimisations:
//!
//! * *Eager reads.* A read-only operation takes effect as soon as it is legal, without branching, since
//!   its position affects no other operation. A complete history with revisions therefore needs only
//!   one configuration at a time. If the model calls nothing read-only, an operation counts as done wherever it leaves
//!   the state unchanged, but may still take effect later instead.
//! * *Dead configurations.* A configuration is dropped if [`Model::dead`] reports that one of its
//!   pending operations can never become legal.
//! * *Dominance.* Of two configurations with the same state and pending writes, the one with fewer
//!   reads done or more unknown-result operations used is dropped.
//! * *Hindsight.* A model may [study](Model::study) the history and reject steps that a later response rules out.
//! * *Unknown results.* Equal operations are interchangeable, and are used in call order. Those that
//!   [`Model::unobserved`] returns are left out.
//! * *Interned states*, which are freed when no configuration refers to them. Only the order itself
//!   grows with the length of the history.
//! * *Partitions* (Horn & Kroening, *Faster linearizability checking via P-compositionality*, 2015).
//!
//! The search is breadth-first while few configurations are possible, and best-first from there. It calls the model only
//! on states that some order reaches. Shrinking may reach others, and so may a pass that refutes hard histories by letting
//! unknown-result operations take effect repeatedly. Both skip an attempt if the model panics.
//! The parts of a history share the budget in rounds.
//!
//! A core is found by weakening the history: dropping reads and forgetting the results of writes. Both
//! preserve every legal order, so a weakened history that still fails proves the violation. The core of a long
//! history starts in its middle, from every configuration that is reachable there ([`Witness::starts`]).
#![forbid(unsafe_code)]

mod best_first;
mod budget;
mod configuration;
mod cuts;
mod display;
mod events;
mod frontier;
mod machine;
#[cfg(doctest)]
mod manual;
mod methods;
pub mod models;
mod nondeterministic;
mod parts;
mod plan;
mod prefix;
mod replay;
mod rounds;
mod search;
mod shrink;
#[cfg(any(test, feature = "stateright"))]
mod spec;
mod starting_at;
mod tables;
mod timeout;
mod transitions;
mod witness;

#[doc(hidden)]
pub use budget::Exhausted;
pub use events::{Annotation, Event, EventError, history_from_events};
#[doc(hidden)]
pub use methods::{Anomaly, Decision, Refutation, Subject};
pub use nondeterministic::{Nondeterministic, NondeterministicModel, PossibleStates};
pub use parts::check;
#[doc(hidden)]
pub use parts::{Checked, check_parts};
pub use prefix::order_before;
pub use replay::replay;
#[doc(hidden)]
pub use shrink::RESULTS_MAX;
pub use shrink::{CoreOperation, Start};
#[cfg(any(test, feature = "stateright"))]
pub use spec::{Spec, SpecOp};
pub use starting_at::StartingAt;
pub use timeout::check_with_timeout;
pub use witness::{Refused, Survivor, Witness};

use std::fmt::Debug;
use std::hash::Hash;
use std::sync::atomic::AtomicBool;

/// A sequential specification: what operations do when they are applied one after the other.
///
/// An operation includes its result. An operation with an unknown result must be legal in every state in
/// which some result would be.
pub trait Model: Clone + Sync {
    type State: Clone + Eq + Hash + Debug + Send + Sync;
    /// An operation with its result. Equal operations are interchangeable.
    type Op: Clone + Eq + Hash + Debug + Send + Sync;

    fn initial(&self) -> Self::State;

    /// The state after an operation, or `None` if its result is impossible in `state`.
    fn step(&self, state: &Self::State, op: &Self::Op) -> Option<Self::State>;

    /// Like [`step`](Self::step), but changes `state` in place, and returns whether the result is possible. Implement it if
    /// states are expensive to copy.
    fn apply(&self, state: &mut Self::State, op: &Self::Op) -> bool {
        self.step(state, op).map(|next| *state = next).is_some()
    }

    /// Whether the operation's result is possible in `state`.
    fn accepts(&self, state: &Self::State, op: &Self::Op) -> bool {
        self.step(state, op).is_some()
    }

    /// Whether the operation, with this result, never changes the state.
    fn is_read_only(&self, _op: &Self::Op) -> bool {
        false
    }

    /// Returns a write with its result erased. It must be legal in every state in which the original is,
    /// and lead to the same state.
    fn forget(&self, op: &Self::Op) -> Self::Op {
        op.clone()
    }

    /// Whether the operation's result is impossible in `state` and in every state reachable from it.
    fn dead(&self, _state: &Self::State, _op: &Self::Op) -> bool {
        false
    }

    /// Returns the indexes of unknown-result operations whose effect was never observed: any order that is
    /// legal with them is also legal without them.
    fn unobserved(&self, _operations: &[&Operation<Self::Op>]) -> Vec<usize> {
        Vec::new()
    }

    /// Returns a model specialised to one part of a history, which begins in the given state. That model may
    /// reject any step after which some operation with a known result could never take effect.
    fn study(&self, _start: &Self::State, _operations: &[&Operation<Self::Op>]) -> Self {
        self.clone()
    }

    /// Splits a history into parts, such as one per key, that are all linearizable if and only if the whole
    /// is. Every operation is in exactly one part, and parts keep the history's order.
    fn partition(&self, operations: &[Operation<Self::Op>]) -> Vec<Vec<usize>> {
        vec![(0..operations.len()).collect()]
    }

    /// The memory that a state uses, in bytes, for the budget. By default, it is estimated from what the state hashes.
    fn bytes(&self, state: &Self::State) -> usize {
        budget::estimate_bytes(state)
    }

    /// Decides a part of a history without a search, if the data type allows that.
    #[doc(hidden)]
    fn decide(
        &self,
        _start: &Self::State,
        _operations: &[&Operation<Self::Op>],
    ) -> Option<Decision> {
        None
    }

    /// Looks for a violation in one pass, which may miss it.
    #[doc(hidden)]
    fn refute(
        &self,
        _start: &Self::State,
        _operations: &[&Operation<Self::Op>],
    ) -> Option<Refutation> {
        None
    }

    /// Explains why the operation is illegal in `state`.
    fn refusal(&self, state: &Self::State, op: &Self::Op) -> String {
        format!("{op:?} is not possible in {state:?}")
    }
}

/// An operation of a history. Times are ranks or readings of a single clock. Intervals are closed, so
/// operations that touch are concurrent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Operation<Op> {
    pub op: Op,
    pub call: u64,
    /// The return time. If `None`, the operation may take effect at any time after its call, or never.
    pub ret: Option<u64>,
}

/// The limits of a check. With one thread, the verdict depends only on the history and the stop flag.
#[derive(Clone, Copy, Debug)]
pub struct Options<'a> {
    /// The maximum number of search states that a check may create in total.
    pub configurations_max: u64,
    /// The search's memory limit in bytes, excluding the history. The search stops before exceeding it.
    pub bytes_max: usize,
    /// The number of simultaneously possible search states above which the search switches to best-first; `usize::MAX`
    /// disables that.
    pub frontier_max: usize,
    pub threads: usize,
    pub partition: bool,
    /// The maximum number of search states for each stage of minimizing a counterexample. A stage also gets no more than
    /// about twice the work that the verdict took.
    pub core_max: u64,
    /// Set by the caller to end the search early; the verdict is then inconclusive.
    pub stop: Option<&'a AtomicBool>,
}

impl Default for Options<'_> {
    fn default() -> Self {
        Self {
            configurations_max: 100_000_000,
            bytes_max: 1 << 30,
            frontier_max: 1 << 16,
            threads: 1,
            partition: true,
            core_max: 5_000_000,
            stop: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Verdict<State, Op> {
    Holds {
        /// A legal order, as indexes into the history, confirmed by [`replay`]. Unknown-result operations
        /// that need not have taken effect are left out.
        order: Vec<usize>,
    },
    Violated {
        witness: Witness<State, Op>,
    },
    /// The budget was exhausted, the search was stopped, or the history is malformed.
    Inconclusive {
        /// The largest number of operations that the search ordered.
        reached: usize,
        why: String,
    },
}
