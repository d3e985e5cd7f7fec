//! Prepares a part of a history for the search: sorts its calls and returns, and gives each operation a slot (an index
//! among the pending operations).

use std::collections::HashMap;
use std::hash::{Hash, Hasher};

use super::tables::{BuildFastHasher, Number};
use super::transitions::Transitions;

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

/// Where in its interval an operation most likely takes effect. The search tries that order first.
#[derive(Clone, Copy)]
pub(super) enum Guess {
    /// A little before the middle, since responses tend to take longer than requests.
    Middle,
    /// At the end, as in a store that queues requests and responds as soon as it has applied one.
    End,
}

/// What planning needs to know about an operation.
pub(super) struct Interval {
    pub(super) call: u64,
    pub(super) ret: Option<u64>,
    pub(super) is_read_only: bool,
}

/// An operation as the key of a hash table.
struct OperationKey<'a>(Number, &'a dyn Transitions);

impl Hash for OperationKey<'_> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.1.hash_operation(self.0));
    }
}

impl PartialEq for OperationKey<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.1.are_equal(self.0, other.0)
    }
}

impl Eq for OperationKey<'_> {}

pub(super) struct Plan {
    /// For each operation of the part being searched, its index in the whole history.
    pub(super) index: Vec<usize>,
    pub(super) kinds: Vec<Kind>,
    pub(super) events: Vec<Event>,
    /// For each operation, the positions of its call and its return in `events`. Both are the call if the result is unknown.
    spans: Vec<(usize, usize)>,
    /// The maximum number of operations with known results that are pending at once.
    pub(super) slots: usize,
    /// The operations with unknown results, grouped so that identical ones are together. Each group is in call order.
    pub(super) classes: Vec<Vec<Number>>,
    /// For each write with a result, a number that it shares with the writes that are equal to it.
    pub(super) twins: Vec<u32>,
    pub(super) has_twins: bool,
    /// Whether the model calls no operation read-only. Each is then treated as a read wherever it leaves the state unchanged.
    pub(super) detects_reads: bool,
    pub(super) guess: Guess,
    pub(super) bytes: usize,
}

/// The peak memory per operation, in bytes, while a history is prepared for the search. Includes the operation's call
/// and return events.
pub(super) const BYTES_PER_OPERATION: usize = 128;

impl Plan {
    pub(super) fn new(
        intervals: &[Interval],
        index: Vec<usize>,
        transitions: &dyn Transitions,
    ) -> Self {
        let mut plan = Self {
            index,
            kinds: Vec::new(),
            events: Vec::new(),
            spans: Vec::new(),
            slots: 0,
            classes: Vec::new(),
            twins: Vec::new(),
            has_twins: false,
            detects_reads: !intervals.iter().any(|interval| interval.is_read_only),
            guess: Guess::Middle,
            bytes: 0,
        };
        plan.lay_out_events(intervals);
        plan.assign_slots(intervals, transitions);
        plan.find_twins(transitions);
        // This includes the model's reference to each operation, and the caller's index.
        let each = size_of::<([usize; 3], Kind, u32, [Event; 2], (usize, usize))>();
        let lists = plan.classes.len() * (size_of::<Vec<Number>>() + 4 * size_of::<Number>());
        plan.bytes = each * intervals.len() + lists;
        plan
    }

    /// Sorts the calls and returns by time. At equal times calls come first, because intervals are closed.
    fn lay_out_events(&mut self, intervals: &[Interval]) {
        let mut timed = Vec::with_capacity(2 * intervals.len());
        for (number, operation) in (0..).zip(intervals) {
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
        self.spans = vec![(0, 0); intervals.len()];
        for (position, event) in self.events.iter().enumerate() {
            match *event {
                Event::Call(number) => self.spans[number as usize] = (position, position),
                Event::Return(number) => self.spans[number as usize].1 = position,
            }
        }
    }

    fn assign_slots(&mut self, intervals: &[Interval], transitions: &dyn Transitions) {
        let mut classes: HashMap<OperationKey, u32, BuildFastHasher> = HashMap::default();
        let mut free = Vec::new();
        self.kinds = vec![Kind::Unknown { class: 0 }; intervals.len()];
        for event in &self.events {
            match *event {
                Event::Call(number) => {
                    let operation = &intervals[number as usize];
                    self.kinds[number as usize] = if operation.ret.is_none() {
                        let next = self.classes.len() as u32;
                        let class = *classes
                            .entry(OperationKey(number, transitions))
                            .or_insert(next);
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
                        if operation.is_read_only {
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
    fn find_twins(&mut self, transitions: &dyn Transitions) {
        // The number of each pending write, and how many are pending.
        let mut pending: HashMap<OperationKey, (u32, u32), BuildFastHasher> = HashMap::default();
        self.twins = vec![0; self.kinds.len()];
        for event in &self.events {
            let (Event::Call(number) | Event::Return(number)) = *event;
            if !matches!(self.kinds[number as usize], Kind::Write { .. }) {
                continue;
            }
            let key = || OperationKey(number, transitions);
            let (twin, count) = pending.entry(key()).or_insert((number, 0));
            self.twins[number as usize] = *twin;
            self.has_twins |= *twin != number;
            match event {
                Event::Call(_) => *count += 1,
                Event::Return(_) if *count > 1 => *count -= 1,
                Event::Return(_) => drop(pending.remove(&key())),
            }
        }
    }

    /// The position of an operation's return among the events.
    pub(super) fn deadline(&self, number: Number) -> usize {
        self.spans[number as usize].1
    }

    /// Orders the operations that are pending at a return event by the guess at when they took effect.
    pub(super) fn likely_order(&self, event: usize, number: Number) -> (bool, usize, Number) {
        let (call, ret) = self.spans[number as usize];
        let goes_first = matches!(self.guess, Guess::End) && ret == event;
        (!goes_first, 5 * call + 3 * ret, number)
    }

    pub(super) fn is_unknown(&self, number: Number) -> bool {
        matches!(self.kinds[number as usize], Kind::Unknown { .. })
    }

    pub(super) fn returning_slot(&self, event: usize) -> u32 {
        let (Event::Call(number) | Event::Return(number)) = self.events[event];
        self.slot(number)
    }

    /// The index that an operation with a known result has among the pending operations.
    pub(super) fn slot(&self, number: Number) -> u32 {
        match self.kinds[number as usize] {
            Kind::Read { slot } | Kind::Write { slot } => slot,
            Kind::Unknown { .. } => unreachable!("an unknown operation does not return"),
        }
    }
}
