//! Decides a register whose observed values were each written once, with or without compare-and-set.
//!
//! A value then identifies its write (Gibbons and Korach, *Testing Shared Memories*, 1997). A write, the compare-and-sets
//! that build on it and the reads of their values form a *chain*. The values give its order, and no other write can come
//! between its operations. Its *zone* lies between its earliest return and its latest call. Sorting the chains by their zones
//! respects real time, unless each of two chains has an operation that precedes one of the other.
//!
//! An operation with an unknown result is needed only if its value was observed. A comparison that is known to have failed
//! says only what the register did not hold. It is fitted in afterwards, and the search takes over if that fails.

use std::collections::HashMap;

use super::{Anomaly, Decision, NEVER, Refutation};
use crate::models::Value;
use crate::tables::BuildFastHasher;

/// An operation on a register.
#[derive(Clone, Copy)]
pub(crate) struct Access {
    pub(crate) effect: Effect,
    pub(crate) call: u64,
    pub(crate) ret: Option<u64>,
}

#[derive(Clone, Copy)]
pub(crate) enum Effect {
    Read(Value),
    Write(Value),
    Replace {
        from: Value,
        to: Value,
    },
    /// The register did not hold this value.
    Exclude(Value),
}

impl Access {
    pub(super) fn required(&self) -> Option<Value> {
        match self.effect {
            Effect::Read(value) | Effect::Replace { from: value, .. } => Some(value),
            Effect::Write(_) | Effect::Exclude(_) => None,
        }
    }

    pub(super) fn written(&self) -> Option<Value> {
        match self.effect {
            Effect::Replace { from, to } if from == to => None,
            Effect::Write(value) | Effect::Replace { to: value, .. } => Some(value),
            Effect::Read(_) | Effect::Exclude(_) => None,
        }
    }

    /// The register's value after the operation.
    pub(super) fn left(&self) -> Option<Value> {
        self.written().or(self.required())
    }

    pub(super) fn deadline(&self) -> u64 {
        self.ret.unwrap_or(NEVER)
    }
}

/// Why the method ends without an order.
enum Obstacle {
    RepeatedValue,
    Refuted(Refutation),
}

struct Chain {
    /// The chain's part of [`Chains::sequence`].
    range: std::ops::Range<usize>,
    first_returned: usize,
    last_called: usize,
}

/// Writes are identified by their number, and the initial value by the number of operations.
struct Chains<'a> {
    accesses: &'a [Access],
    /// For each operation that took effect, an operation whose known result shows that.
    evidence: Vec<Option<u32>>,
    /// The compare-and-set that replaced each write's value.
    successor: Vec<Option<u32>>,
    /// The last read of each write's value, and for each read the previous read of the same value.
    last_read: Vec<Option<u32>>,
    /// The operations of the chains that have been followed.
    sequence: Vec<usize>,
}

pub(crate) fn decide(start: Value, accesses: &[Access]) -> Option<Decision> {
    match Chains::link(start, accesses).and_then(Chains::order) {
        Ok(order) => fit_failed_comparisons(start, accesses, order).map(Decision::Order),
        Err(Obstacle::Refuted(refutation)) => Some(Decision::Refuted(refutation)),
        Err(Obstacle::RepeatedValue) => None,
    }
}

impl<'a> Chains<'a> {
    /// Finds the write that each operation saw.
    fn link(start: Value, accesses: &'a [Access]) -> Result<Self, Obstacle> {
        let count = accesses.len();
        // `None` stands for several writers.
        let writes = accesses.iter().filter_map(Access::written).count();
        let mut writers = HashMap::with_capacity_and_hasher(writes + 1, BuildFastHasher);
        writers.insert(start, Some(count as u32));
        for (number, access) in (0..).zip(accesses) {
            if let Some(value) = access.written() {
                writers
                    .entry(value)
                    .and_modify(|writer| *writer = None)
                    .or_insert(Some(number));
            }
        }
        let own_result = |(number, access): (u32, &Access)| access.ret.map(|_| number);
        let mut chains = Self {
            accesses,
            evidence: (0..).zip(accesses).map(own_result).collect(),
            successor: vec![None; count + 1],
            last_read: vec![None; count + 1],
            sequence: Vec::with_capacity(count),
        };
        for known in (0..count).filter(|number| accesses[*number].ret.is_some()) {
            let mut number = known;
            while let Some(value) = accesses[number].required() {
                let writer = match writers.get(&value) {
                    Some(Some(writer)) => *writer,
                    Some(None) => return Err(Obstacle::RepeatedValue),
                    None => return Err(chains.refute_unwritten(number)),
                };
                if accesses[number].written().is_none() {
                    chains.last_read[number] =
                        chains.last_read[writer as usize].replace(number as u32);
                } else if let Some(other) = chains.successor[writer as usize].replace(number as u32)
                {
                    return Err(chains.refute(
                        Anomaly::ReplacedTwice,
                        value,
                        &[other as usize, number],
                    ));
                }
                // If the writer's result is unknown, it took effect all the same, and may have seen another value.
                number = writer as usize;
                match chains.evidence.get_mut(number) {
                    Some(evidence @ None) => *evidence = Some(known as u32),
                    _ => break,
                }
            }
        }
        Ok(chains)
    }

    fn refute(&self, anomaly: Anomaly, value: Value, numbers: &[usize]) -> Obstacle {
        let results = numbers.iter().filter_map(|number| self.evidence[*number]);
        Obstacle::Refuted(Refutation::new(
            anomaly,
            value,
            results.map(|number| number as usize),
        ))
    }

    /// Refutes an operation that needs a value which cannot have been written. If its own result is unknown, the
    /// subject is the value in the result that depends on it, since nobody saw the other.
    fn refute_unwritten(&self, number: usize) -> Obstacle {
        let known = self.evidence[number].map_or(number, |known| known as usize);
        let seen = self.accesses[known].required().flatten();
        self.refute(Anomaly::Unwritten, seen, &[number])
    }

    /// Lays out the chain that begins with a write, and checks it against real time. `None` if it is empty.
    fn follow(&mut self, first: usize) -> Result<Option<Chain>, Obstacle> {
        let accesses = self.accesses;
        let from = self.sequence.len();
        let mut next = Some(first as u32);
        while let Some(writer) = next {
            if (writer as usize) < accesses.len() {
                self.sequence.push(writer as usize);
            }
            let first_read = self.sequence.len();
            let previous = |number: &u32| self.last_read[*number as usize];
            let reads = std::iter::successors(previous(&writer), previous);
            self.sequence.extend(reads.map(|read| read as usize));
            self.sequence[first_read..].sort_unstable_by_key(|read| (accesses[*read].call, *read));
            next = self.successor[writer as usize].take();
        }
        let Some(&head) = self.sequence.get(from) else {
            return Ok(None);
        };
        let mut chain = Chain {
            range: from..self.sequence.len(),
            first_returned: head,
            last_called: head,
        };
        for &number in &self.sequence[from..] {
            let access = &accesses[number];
            let latest = &accesses[chain.last_called];
            if access.deadline() < latest.call {
                let (anomaly, value) = match latest.written() {
                    Some(_) => (Anomaly::Unwritten, access.required()),
                    None => (Anomaly::Stale, latest.required()),
                };
                return Err(self.refute(anomaly, value.flatten(), &[chain.last_called, number]));
            }
            if access.call > latest.call {
                chain.last_called = number;
            }
            if access.deadline() < accesses[chain.first_returned].deadline() {
                chain.first_returned = number;
            }
        }
        Ok(Some(chain))
    }

    fn order(mut self) -> Result<Vec<usize>, Obstacle> {
        let accesses = self.accesses;
        let initial = self.follow(accesses.len())?;
        let mut chains = Vec::new();
        for (number, access) in accesses.iter().enumerate() {
            if matches!(access.effect, Effect::Write(_)) && self.evidence[number].is_some() {
                chains.extend(self.follow(number)?);
            }
        }
        // Compare-and-sets that no chain has reached saw only each other's values.
        if let Some(&number) = self.successor.iter().flatten().next() {
            return Err(self.refute_unwritten(number as usize));
        }
        let last_call = |chain: &Chain| accesses[chain.last_called].call;
        let first_return = |chain: &Chain| accesses[chain.first_returned].deadline();
        chains.sort_by_cached_key(|chain| {
            (first_return(chain).min(last_call(chain)), last_call(chain))
        });

        let mut order = Vec::with_capacity(self.sequence.len());
        let mut latest: Option<&Chain> = None;
        for chain in initial.iter().chain(&chains) {
            if let Some(earlier) = latest
                && first_return(chain) < last_call(earlier)
            {
                let mut cited = vec![chain.first_returned, earlier.last_called];
                let seen = accesses[earlier.last_called].required().flatten();
                if initial
                    .as_ref()
                    .is_some_and(|initial| initial.range == earlier.range)
                {
                    let missing = accesses[chain.first_returned].left().flatten();
                    return Err(self.refute(Anomaly::Missing, missing, &cited));
                }
                cited.extend([earlier.first_returned, chain.last_called]);
                return Err(self.refute(Anomaly::Stale, seen, &cited));
            }
            if latest.is_none_or(|earlier| last_call(earlier) < last_call(chain)) {
                latest = Some(chain);
            }
            order.extend_from_slice(&self.sequence[chain.range.clone()]);
        }
        Ok(order)
    }
}

/// Inserts each failed comparison at the first moment after its call at which the register holds another value.
fn fit_failed_comparisons(
    start: Value,
    accesses: &[Access],
    order: Vec<usize>,
) -> Option<Vec<usize>> {
    let mut failed = Vec::new();
    for (number, access) in accesses.iter().enumerate() {
        if let (Effect::Exclude(value), Some(_)) = (access.effect, access.ret) {
            failed.push((access.call, number, value));
        }
    }
    if failed.is_empty() {
        return Some(order);
    }
    failed.sort_unstable();
    let mut failed = failed.into_iter().peekable();
    let mut fitted = Vec::with_capacity(accesses.len());
    let mut held = start;
    // The comparisons that expected the current value.
    let mut waiting = Vec::new();
    let mut now = 0;
    for next in order.into_iter().map(Some).chain([None]) {
        now = next.map_or(NEVER, |number| accesses[number].call.max(now));
        while let Some((_, number, expected)) = failed.next_if(|(call, ..)| *call <= now) {
            if expected == held {
                waiting.push(number);
            } else {
                fitted.push(number);
            }
        }
        fitted.extend(next);
        if let Some(value) = next.and_then(|number| accesses[number].written())
            && value != held
        {
            if waiting
                .iter()
                .any(|number| accesses[*number].deadline() < now)
            {
                return None;
            }
            held = value;
            fitted.append(&mut waiting);
        }
    }
    waiting.is_empty().then_some(fitted)
}
