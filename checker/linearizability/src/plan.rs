//! Prepares a part of a history for the search: sorts its calls and returns, and gives each operation a slot (an index
//! among the pending operations).

use std::collections::HashMap;

use super::tables::{BuildFastHasher, Number};
use super::{Model, Operation};

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    Call(Number),
    Return(Number),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    /// An operation that leaves the state unchanged.
    Read { slot: u32 },
    /// An operation that may change the state, and must take effect before it returns.
    Write { slot: u32 },
    /// An operation that may take effect at any time after its call, or never.
    Unknown { class: u32 },
}

pub(super) struct Plan<'a, M: Model> {
    pub(super) model: M,
    pub(super) start: M::State,
    pub(super) operations: Vec<&'a Operation<M::Op>>,
    /// For each operation of the part being searched, its index in the whole history.
    pub(super) index: Vec<usize>,
    pub(super) kinds: Vec<Kind>,
    pub(super) events: Vec<Event>,
    /// The maximum number of operations with known results that are pending at once.
    pub(super) slots: usize,
    /// The operations with unknown results, grouped so that identical ones are together. Each group is in call order.
    pub(super) classes: Vec<Vec<Number>>,
    /// For each write with a result, a number that it shares with the writes that are equal to it.
    pub(super) twins: Vec<u32>,
    pub(super) bytes: usize,
}

/// The peak memory per operation, in bytes, while a history is prepared for the search. Includes the operation's call
/// and return events.
pub(super) const BYTES_PER_OPERATION: usize = 96;

impl<'a, M: Model> Plan<'a, M> {
    pub(super) fn new(
        model: &M,
        start: M::State,
        history: &'a [Operation<M::Op>],
        part: &[usize],
    ) -> Self {
        let all: Vec<_> = part.iter().map(|&i| &history[i]).collect();
        let mut left_out = vec![false; all.len()];
        for unobserved in model.unobserved(&all) {
            left_out[unobserved] = all[unobserved].ret.is_none();
        }
        let (mut operations, mut index) = (Vec::new(), Vec::new());
        for (position, &operation) in all.iter().enumerate() {
            let is_unknown_read = operation.ret.is_none() && model.is_read_only(&operation.op);
            if !left_out[position] && !is_unknown_read {
                operations.push(operation);
                index.push(part[position]);
            }
        }
        let mut plan = Self {
            model: model.study(&start, &operations),
            start,
            kinds: Vec::with_capacity(operations.len()),
            operations,
            index,
            events: Vec::new(),
            slots: 0,
            classes: Vec::new(),
            twins: Vec::new(),
            bytes: 0,
        };
        plan.lay_out_events();
        plan.assign_slots();
        plan.find_twins();
        let each = size_of::<(&Operation<M::Op>, usize, usize, Kind, u32, [Event; 2])>();
        let lists = plan.classes.len() * (size_of::<Vec<Number>>() + 4 * size_of::<Number>());
        plan.bytes = each * plan.operations.len() + lists;
        plan
    }

    /// Sorts the calls and returns by time. At equal times calls come first, because intervals are closed.
    fn lay_out_events(&mut self) {
        let mut timed = Vec::with_capacity(2 * self.operations.len());
        for (number, operation) in (0..).zip(&self.operations) {
            timed.push((operation.call, false, number));
            if let Some(ret) = operation.ret {
                timed.push((ret, true, number));
            }
        }
        timed.sort_unstable();
        self.events = timed
            .into_iter()
            .map(|(_, is_return, number)| {
                if is_return {
                    Event::Return(number)
                } else {
                    Event::Call(number)
                }
            })
            .collect();
    }

    fn assign_slots(&mut self) {
        let mut classes: HashMap<&M::Op, u32, BuildFastHasher> = HashMap::default();
        let mut free = Vec::new();
        self.kinds = vec![Kind::Unknown { class: 0 }; self.operations.len()];
        for event in &self.events {
            match *event {
                Event::Call(number) => {
                    let operation = self.operations[number as usize];
                    self.kinds[number as usize] = if operation.ret.is_none() {
                        let next = self.classes.len() as u32;
                        let class = *classes.entry(&operation.op).or_insert(next);
                        if class == next {
                            self.classes.push(Vec::new());
                        }
                        self.classes[class as usize].push(number);
                        Kind::Unknown { class }
                    } else {
                        let slot = free.pop().unwrap_or_else(|| {
                            self.slots += 1;
                            self.slots as u32 - 1
                        });
                        if self.model.is_read_only(&operation.op) {
                            Kind::Read { slot }
                        } else {
                            Kind::Write { slot }
                        }
                    };
                }
                Event::Return(number) => {
                    free.push(self.slot(number));
                }
            }
        }
    }

    /// Numbers the writes, so that those which are equal and overlap get the same number.
    fn find_twins(&mut self) {
        // The number of each pending write, and how many are pending.
        let mut pending: HashMap<&M::Op, (u32, u32), BuildFastHasher> = HashMap::default();
        self.twins = vec![0; self.operations.len()];
        for event in &self.events {
            let (Event::Call(number) | Event::Return(number)) = *event;
            if !matches!(self.kinds[number as usize], Kind::Write { .. }) {
                continue;
            }
            let op = &self.operations[number as usize].op;
            let (twin, count) = pending.entry(op).or_insert((number, 0));
            self.twins[number as usize] = *twin;
            match event {
                Event::Call(_) => *count += 1,
                Event::Return(_) if *count > 1 => *count -= 1,
                Event::Return(_) => drop(pending.remove(op)),
            }
        }
    }

    /// Orders operations as their returns are ordered among the events.
    pub(super) fn deadline(&self, number: Number) -> (Option<u64>, Number) {
        (self.operations[number as usize].ret, number)
    }

    /// The index that an operation with a known result has among the pending operations.
    pub(super) fn slot(&self, number: Number) -> u32 {
        match self.kinds[number as usize] {
            Kind::Read { slot } | Kind::Write { slot } => slot,
            Kind::Unknown { .. } => unreachable!("an unknown operation does not return"),
        }
    }

    pub(super) fn op(&self, number: Number) -> &M::Op {
        &self.operations[number as usize].op
    }
}
