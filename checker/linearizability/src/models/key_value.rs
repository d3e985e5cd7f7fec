use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use super::{by_key, step_by_apply, tree_bytes, unknown_where};
use crate::budget::ALLOCATION_BYTES;
use crate::methods::{Decision, appends};
use crate::replay::merge;
use crate::{Model, Operation};

/// A map from keys to strings, all initially empty.
#[derive(Clone, Debug, Default)]
pub struct KeyValue {
    /// The keys that are only appended to, so that their values only grow.
    appended: Arc<HashSet<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum KeyValueOp {
    Get { key: String, value: String },
    Put { key: String, value: String },
    Append { key: String, value: String },
}

use KeyValueOp::{Append, Get, Put};

impl KeyValueOp {
    pub fn key(&self) -> &str {
        match self {
            Get { key, .. } | Put { key, .. } | Append { key, .. } => key,
        }
    }

    pub(crate) fn value(&self) -> &str {
        match self {
            Get { value, .. } | Put { value, .. } | Append { value, .. } => value,
        }
    }
}

impl Model for KeyValue {
    type State = BTreeMap<String, String>;
    type Op = KeyValueOp;

    fn initial(&self) -> Self::State {
        BTreeMap::new()
    }

    fn step(&self, state: &Self::State, op: &KeyValueOp) -> Option<Self::State> {
        step_by_apply(self, state, op)
    }

    fn apply(&self, state: &mut Self::State, op: &Self::Op) -> bool {
        if !self.accepts(state, op) {
            return false;
        }
        match op {
            Get { .. } => {}
            Put { key, value } => drop(state.insert(key.clone(), value.clone())),
            Append { key, value } => state.entry(key.clone()).or_default().push_str(value),
        }
        true
    }

    fn accepts(&self, state: &Self::State, op: &KeyValueOp) -> bool {
        match op {
            Get { key, value } => state.get(key).map_or("", String::as_str) == value,
            Put { .. } | Append { .. } => true,
        }
    }

    fn is_read_only(&self, op: &KeyValueOp) -> bool {
        matches!(op, Get { .. })
    }

    /// Finds the writes with unknown results whose value no read contains. They can be left out of the search, since a
    /// read between such a write and the next put would have returned the value.
    fn unobserved(&self, operations: &[&Operation<KeyValueOp>]) -> Vec<usize> {
        let mut seen: HashMap<&str, Vec<&str>> = HashMap::new();
        for operation in operations.iter().filter(|o| o.ret.is_some()) {
            if let Get { key, value } = &operation.op {
                seen.entry(key).or_default().push(value);
            }
        }
        unknown_where(operations, |op| match op {
            Get { .. } => false,
            Put { key, value } | Append { key, value } => !seen
                .get(key.as_str())
                .is_some_and(|values| values.iter().any(|seen| seen.contains(value))),
        })
    }

    fn study(&self, _: &Self::State, operations: &[&Operation<KeyValueOp>]) -> Self {
        let mut appended = HashSet::new();
        for operation in operations {
            if let Append { key, .. } = &operation.op {
                appended.insert(key.clone());
            }
        }
        for operation in operations {
            if let Put { key, .. } = &operation.op {
                appended.remove(key);
            }
        }
        Self {
            appended: Arc::new(appended),
        }
    }

    /// If a key is only appended to, a read that contradicts its current prefix can never become legal.
    fn dead(&self, state: &Self::State, op: &KeyValueOp) -> bool {
        match op {
            Get { key, value } if self.appended.contains(key) => {
                let held = state.get(key).map_or("", String::as_str);
                !value.starts_with(held)
            }
            _ => false,
        }
    }

    fn partition(&self, operations: &[Operation<KeyValueOp>]) -> Vec<Vec<usize>> {
        by_key(operations, |operation| operation.op.key())
    }

    fn bytes(&self, state: &Self::State) -> usize {
        let entry = |(key, value): (&String, &String)| {
            2 * ALLOCATION_BYTES + key.capacity() + value.capacity()
        };
        tree_bytes::<(String, String)>(state.len()) + state.iter().map(entry).sum::<usize>()
    }

    fn decide(&self, start: &Self::State, operations: &[&Operation<Self::Op>]) -> Option<Decision> {
        if !start.is_empty() {
            return None;
        }
        let mut orders = Vec::new();
        for part in by_key(operations, |operation| operation.op.key()) {
            let own: Vec<_> = part.iter().map(|number| operations[*number]).collect();
            match appends::decide(&own)? {
                Decision::Order(order) => {
                    orders.push(order.into_iter().map(|at| part[at]).collect())
                }
                Decision::Refuted(refutation) => {
                    return Some(Decision::Refuted(refutation.renumber(&part)));
                }
            }
        }
        Some(Decision::Order(merge(orders, |number| {
            operations[number].call
        })))
    }

    fn refusal(&self, state: &Self::State, op: &KeyValueOp) -> String {
        let held = state.get(op.key()).map_or("", String::as_str);
        format!("{op:?}, but the value is {held:?}")
    }
}
