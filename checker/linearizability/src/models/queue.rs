use std::collections::{HashSet, VecDeque};

use super::{step_by_apply, unknown_where};
use crate::methods::{Decision, queue};
use crate::{Model, Operation};

/// A first-in-first-out queue that starts empty.
#[derive(Clone, Copy, Debug, Default)]
pub struct Queue;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum QueueOp {
    Enqueue(i64),
    Dequeue(i64),
    DequeueEmpty,
    /// A dequeue with an unknown result. Removes the first value, if there is one.
    DequeueUnknown,
}

use QueueOp::{Dequeue, DequeueEmpty, DequeueUnknown, Enqueue};

impl Model for Queue {
    type State = VecDeque<i64>;
    type Op = QueueOp;

    fn initial(&self) -> VecDeque<i64> {
        VecDeque::new()
    }

    fn step(&self, state: &VecDeque<i64>, op: &QueueOp) -> Option<VecDeque<i64>> {
        step_by_apply(self, state, op)
    }

    fn apply(&self, state: &mut Self::State, op: &Self::Op) -> bool {
        if !self.accepts(state, op) {
            return false;
        }
        match *op {
            Enqueue(value) => state.push_back(value),
            Dequeue(_) | DequeueUnknown => drop(state.pop_front()),
            DequeueEmpty => {}
        }
        true
    }

    fn accepts(&self, state: &VecDeque<i64>, op: &QueueOp) -> bool {
        match *op {
            Enqueue(_) | DequeueUnknown => true,
            Dequeue(value) => state.front() == Some(&value),
            DequeueEmpty => state.is_empty(),
        }
    }

    fn is_read_only(&self, op: &QueueOp) -> bool {
        matches!(op, DequeueEmpty)
    }

    fn forget(&self, op: &QueueOp) -> QueueOp {
        match *op {
            Dequeue(_) => DequeueUnknown,
            other => other,
        }
    }

    /// An enqueue whose value is never known to be dequeued can be left out.
    fn unobserved(&self, operations: &[&Operation<QueueOp>]) -> Vec<usize> {
        let taken: HashSet<i64> = operations
            .iter()
            .filter_map(|o| match o.op {
                Dequeue(value) => Some(value),
                _ => None,
            })
            .collect();
        unknown_where(
            operations,
            |op| matches!(op, Enqueue(value) if !taken.contains(value)),
        )
    }

    fn bytes(&self, state: &VecDeque<i64>) -> usize {
        size_of_val(state) + state.capacity() * size_of::<i64>()
    }

    fn decide(&self, start: &Self::State, operations: &[&Operation<Self::Op>]) -> Option<Decision> {
        if start.is_empty() {
            queue::decide(operations)
        } else {
            None
        }
    }

    fn refusal(&self, state: &VecDeque<i64>, op: &QueueOp) -> String {
        match state.front() {
            Some(first) => format!(
                "{op:?}, but {first} is at the front of a queue of {}",
                state.len()
            ),
            None => format!("{op:?}, but the queue is empty"),
        }
    }
}
