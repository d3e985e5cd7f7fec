use std::collections::{BTreeSet, HashSet};

use super::{by_key, step_by_apply, tree_bytes, unknown_where};
use crate::methods::{Decision, set};
use crate::{Model, Operation};

/// A set that starts empty.
#[derive(Clone, Copy, Debug, Default)]
pub struct Set {
    /// Whether the history is known to have no removals.
    only_grows: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum SetOp {
    Add(i64),
    Remove(i64),
    Contains(i64, bool),
    Read(BTreeSet<i64>),
}

use SetOp::{Add, Contains, Read, Remove};

impl Model for Set {
    type State = BTreeSet<i64>;
    type Op = SetOp;

    fn initial(&self) -> BTreeSet<i64> {
        BTreeSet::new()
    }

    fn step(&self, state: &BTreeSet<i64>, op: &SetOp) -> Option<BTreeSet<i64>> {
        step_by_apply(self, state, op)
    }

    fn apply(&self, state: &mut Self::State, op: &Self::Op) -> bool {
        if !self.accepts(state, op) {
            return false;
        }
        match op {
            Add(element) => drop(state.insert(*element)),
            Remove(element) => drop(state.remove(element)),
            Contains(..) | Read(_) => {}
        }
        true
    }

    fn accepts(&self, state: &BTreeSet<i64>, op: &SetOp) -> bool {
        match op {
            Add(_) | Remove(_) => true,
            Contains(element, was_in) => state.contains(element) == *was_in,
            Read(elements) => elements == state,
        }
    }

    fn is_read_only(&self, op: &SetOp) -> bool {
        matches!(op, Contains(..) | Read(_))
    }

    /// Returns a model that knows whether the history has removals. Without any, the set only grows.
    fn study(&self, _: &BTreeSet<i64>, operations: &[&Operation<SetOp>]) -> Self {
        Self {
            only_grows: !operations.iter().any(|o| matches!(o.op, Remove(_))),
        }
    }

    fn dead(&self, state: &BTreeSet<i64>, op: &SetOp) -> bool {
        self.only_grows
            && match op {
                Contains(element, false) => state.contains(element),
                Read(elements) => !state.is_subset(elements),
                Contains(_, true) | Add(_) | Remove(_) => false,
            }
    }

    /// An add can be left out if its element is never observed present, and a remove if its element is
    /// never observed absent.
    fn unobserved(&self, operations: &[&Operation<SetOp>]) -> Vec<usize> {
        let (mut seen, mut missed) = (HashSet::new(), HashSet::new());
        let mut is_read = false;
        for operation in operations.iter().filter(|o| o.ret.is_some()) {
            match &operation.op {
                Contains(element, true) => drop(seen.insert(*element)),
                Contains(element, false) => drop(missed.insert(*element)),
                Read(elements) => {
                    is_read = true;
                    seen.extend(elements);
                }
                Add(_) | Remove(_) => {}
            }
        }
        unknown_where(operations, |op| match op {
            Add(element) => !seen.contains(element),
            Remove(element) => !is_read && !missed.contains(element),
            Contains(..) | Read(_) => false,
        })
    }

    /// Partitions by element, unless some operation reads the whole set.
    fn partition(&self, operations: &[Operation<SetOp>]) -> Vec<Vec<usize>> {
        if operations.iter().any(|o| matches!(o.op, Read(_))) {
            return vec![(0..operations.len()).collect()];
        }
        by_key(operations, |operation| match &operation.op {
            Add(element) | Remove(element) | Contains(element, _) => *element,
            Read(_) => unreachable!("there are no reads"),
        })
    }

    fn bytes(&self, state: &BTreeSet<i64>) -> usize {
        tree_bytes::<i64>(state.len())
    }

    fn decide(&self, start: &Self::State, operations: &[&Operation<Self::Op>]) -> Option<Decision> {
        if start.is_empty() {
            set::decide(operations)
        } else {
            None
        }
    }

    fn refusal(&self, state: &BTreeSet<i64>, op: &SetOp) -> String {
        match op {
            Read(elements) => {
                let missing: Vec<_> = state.difference(elements).take(3).collect();
                let extra: Vec<_> = elements.difference(state).take(3).collect();
                format!("the read lacks {missing:?} and has the unexpected {extra:?}")
            }
            other => format!(
                "{other:?} is not possible in this set of {} elements",
                state.len()
            ),
        }
    }
}
