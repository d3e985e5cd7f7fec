//! A model as the search sees it: states and operations are numbers.
//!
//! Only this module knows the model's types, so the search is compiled once, however many models a program has.

use std::hash::BuildHasher;

use super::plan::{Interval, Plan};
use super::tables::{BuildFastHasher, Number, States};
use super::{Model, Operation};

/// The steps of a model between interned states.
pub(super) trait Transitions {
    /// Forgets all states, and returns the start state.
    fn restart(&mut self) -> u32;

    fn step(&mut self, state: u32, number: Number) -> Option<u32>;

    /// Whether a read-only operation is legal.
    fn accepts(&self, state: u32, number: Number) -> bool;

    /// Whether an operation is legal, and leaves the state unchanged.
    fn preserves(&self, state: u32, number: Number) -> bool;

    /// See [`Model::dead`].
    fn is_dead(&self, state: u32, number: Number) -> bool;

    /// Frees all states except these, and updates their numbers.
    fn retain(&mut self, states: &mut [u32]);

    /// The number of states, and the number that the table has room for.
    fn len_and_capacity(&self) -> (usize, usize);

    fn bytes(&self) -> usize;

    fn hash_operation(&self, number: Number) -> u64;

    fn are_equal(&self, first: Number, second: Number) -> bool;
}

pub(super) struct ModelTransitions<'a, M: Model> {
    pub(super) model: M,
    pub(super) start: M::State,
    operations: Vec<&'a Operation<M::Op>>,
    states: States<M::State>,
}

/// Prepares the operations at these indexes of a history for the search.
pub(super) fn prepare<'a, M: Model>(
    model: &M,
    start: M::State,
    history: &'a [Operation<M::Op>],
    part: &[usize],
) -> (Plan, ModelTransitions<'a, M>) {
    let all: Vec<_> = part.iter().map(|&i| &history[i]).collect();
    let mut is_unobserved = vec![false; all.len()];
    for position in model.unobserved(&all) {
        is_unobserved[position] = true;
    }
    let mut operations = Vec::with_capacity(all.len());
    let mut intervals = Vec::with_capacity(all.len());
    let mut index = Vec::with_capacity(all.len());
    for (position, operation) in all.into_iter().enumerate() {
        let is_read_only = model.is_read_only(&operation.op);
        if operation.ret.is_none() && (is_read_only || is_unobserved[position]) {
            continue;
        }
        operations.push(operation);
        index.push(part[position]);
        intervals.push(Interval {
            call: operation.call,
            ret: operation.ret,
            is_read_only,
        });
    }
    let transitions = ModelTransitions {
        model: model.study(&start, &operations),
        start,
        operations,
        states: States::new(),
    };
    (Plan::new(&intervals, index, &transitions), transitions)
}

impl<M: Model> ModelTransitions<'_, M> {
    pub(super) fn op(&self, number: Number) -> &M::Op {
        &self.operations[number as usize].op
    }

    pub(super) fn state(&self, state: u32) -> &M::State {
        self.states.get(state)
    }
}

impl<M: Model> Transitions for ModelTransitions<'_, M> {
    fn restart(&mut self) -> u32 {
        self.states = States::new();
        self.states.intern(self.start.clone(), &self.model)
    }

    fn step(&mut self, state: u32, number: Number) -> Option<u32> {
        let before = self.state(state);
        let next = self.model.step(before, self.op(number))?;
        if next == *before {
            return Some(state);
        }
        Some(self.states.intern(next, &self.model))
    }

    fn accepts(&self, state: u32, number: Number) -> bool {
        self.model.accepts(self.state(state), self.op(number))
    }

    fn preserves(&self, state: u32, number: Number) -> bool {
        let state = self.state(state);
        self.model.step(state, self.op(number)).as_ref() == Some(state)
    }

    fn is_dead(&self, state: u32, number: Number) -> bool {
        self.model.dead(self.state(state), self.op(number))
    }

    fn retain(&mut self, states: &mut [u32]) {
        self.states.retain(states, &self.model);
    }

    fn len_and_capacity(&self) -> (usize, usize) {
        (self.states.len(), self.states.capacity())
    }

    fn bytes(&self) -> usize {
        self.states.bytes()
    }

    fn hash_operation(&self, number: Number) -> u64 {
        BuildFastHasher.hash_one(self.op(number))
    }

    fn are_equal(&self, first: Number, second: Number) -> bool {
        self.op(first) == self.op(second)
    }
}
