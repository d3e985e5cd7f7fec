//! Models in which an operation can lead to several states.
//!
//! Such a model becomes an ordinary one by the powerset construction: its state is the set of all states that are possible
//! after the operations so far. An order is legal if that set never becomes empty. A read narrows the set, so no operation
//! is read-only.

use std::fmt::{self, Debug};
use std::hash::{BuildHasher, Hash};

use crate::tables::BuildFastHasher;
use crate::{Model, Operation};

/// A sequential specification with choices that clients do not see, such as whether a failed write was applied.
///
/// Wrap it in [`Nondeterministic`] to check a history.
pub trait NondeterministicModel: Clone + Sync {
    type State: Clone + Eq + Hash + Debug + Send + Sync;
    /// An operation with its result. Equal operations are interchangeable.
    type Op: Clone + Eq + Hash + Debug + Send + Sync;

    /// The states in which the object may start. There must be at least one.
    fn initial(&self) -> Vec<Self::State>;

    /// The states that are possible after an operation. Empty if its result is impossible in `state`.
    fn step(&self, state: &Self::State, op: &Self::Op) -> Vec<Self::State>;

    /// Returns a write with its result erased. It must allow every step that the original allows.
    fn forget(&self, op: &Self::Op) -> Self::Op {
        op.clone()
    }

    /// See [`Model::partition`].
    fn partition(&self, operations: &[Operation<Self::Op>]) -> Vec<Vec<usize>> {
        vec![(0..operations.len()).collect()]
    }
}

/// A [`NondeterministicModel`] as a [`Model`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Nondeterministic<M>(pub M);

impl<M: NondeterministicModel> Nondeterministic<M> {
    /// # Panics
    ///
    /// If the model has no initial state, since every history would then be violated.
    pub fn new(model: M) -> Self {
        assert!(
            !model.initial().is_empty(),
            "`NondeterministicModel::initial` must return at least one state"
        );
        Self(model)
    }
}

/// The states that are possible after some order of operations.
#[derive(Clone)]
pub struct PossibleStates<S>(
    /// Distinct, and sorted by hash, since states need not implement `Ord`. States with equal hashes are in any order.
    Vec<S>,
);

impl<S> PossibleStates<S> {
    pub fn iter(&self) -> impl Iterator<Item = &S> {
        self.0.iter()
    }
}

impl<S: Eq + Hash> PossibleStates<S> {
    fn new(states: Vec<S>) -> Self {
        if states.len() < 2 {
            return Self(states);
        }
        let with_hash = |state| (BuildFastHasher.hash_one(&state), state);
        let mut hashed: Vec<_> = states.into_iter().map(with_hash).collect();
        hashed.sort_by_key(|(hash, _)| *hash);
        let mut distinct = Vec::with_capacity(hashed.len());
        let mut previous_hash = None;
        let mut first_with_hash = 0;
        for (hash, state) in hashed {
            if previous_hash.replace(hash) != Some(hash) {
                first_with_hash = distinct.len();
            }
            if !distinct[first_with_hash..].contains(&state) {
                distinct.push(state);
            }
        }
        Self(distinct)
    }
}

impl<S: Eq> PartialEq for PossibleStates<S> {
    fn eq(&self, other: &Self) -> bool {
        let mut pairs = self.iter().zip(other.iter());
        self.0.len() == other.0.len()
            && pairs.all(|(ours, theirs)| ours == theirs || other.0.contains(ours))
    }
}

impl<S: Eq> Eq for PossibleStates<S> {}

impl<S: Hash> Hash for PossibleStates<S> {
    fn hash<H: std::hash::Hasher>(&self, hasher: &mut H) {
        self.0.hash(hasher);
    }
}

impl<S: Debug> Debug for PossibleStates<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

impl<M: NondeterministicModel> Model for Nondeterministic<M> {
    type State = PossibleStates<M::State>;
    type Op = M::Op;

    fn initial(&self) -> Self::State {
        PossibleStates::new(self.0.initial())
    }

    fn step(&self, states: &Self::State, op: &M::Op) -> Option<Self::State> {
        let next = match &states.0[..] {
            [state] => self.0.step(state, op),
            all => all
                .iter()
                .flat_map(|state| self.0.step(state, op))
                .collect(),
        };
        (!next.is_empty()).then(|| PossibleStates::new(next))
    }

    fn forget(&self, op: &M::Op) -> M::Op {
        self.0.forget(op)
    }

    fn partition(&self, operations: &[Operation<M::Op>]) -> Vec<Vec<usize>> {
        self.0.partition(operations)
    }
}
