//! A minimal model of a store with revisions, and a generator of put and get histories for it.
//!
//! Each closed-loop client sends a request, waits 1 ms + Exp(4 ms) for the response, and pauses for
//! Exp(1 ms). An operation takes effect at a uniformly random time between its call and return. Half of
//! the operations put new values and half are gets, on ten keys. In a lossy history, 2 % of the puts get
//! no response, and half of those take effect.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use foreign::generic::{Model, Operation};

const KEYS: usize = 10;
const MILLI: f64 = 1e6;

/// A store of ten numbered keys, the values of which are numbers; 0 is no value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Revisions;

/// The store's revision, and each key's value and mod revision.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct State {
    revision: u64,
    keys: [(u64, u64); KEYS],
}

/// An operation with its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Op {
    /// Key, value and the revision created.
    Put(u8, u64, u64),
    /// Key and value of a put without a response.
    LostPut(u8, u64),
    /// Key, value, mod revision and the store's revision.
    Get(u8, u64, u64, u64),
}

use Op::{Get, LostPut, Put};

impl Model for Revisions {
    type State = State;
    type Op = Op;

    fn initial(&self) -> State {
        State {
            revision: 1,
            keys: [(0, 0); KEYS],
        }
    }

    fn step(&self, state: &State, op: &Op) -> Option<State> {
        if !self.accepts(state, op) {
            return None;
        }
        let mut next = state.clone();
        if let Put(key, value, _) | LostPut(key, value) = *op {
            next.revision += 1;
            next.keys[usize::from(key)] = (value, next.revision);
        }
        Some(next)
    }

    fn accepts(&self, state: &State, op: &Op) -> bool {
        match *op {
            Put(_, _, revision) => revision == state.revision + 1,
            LostPut(..) => true,
            Get(key, value, made, revision) => {
                revision == state.revision && state.keys[usize::from(key)] == (value, made)
            }
        }
    }

    fn is_read_only(&self, op: &Op) -> bool {
        matches!(op, Get(..))
    }

    fn dead(&self, state: &State, op: &Op) -> bool {
        match *op {
            Put(_, _, revision) => revision <= state.revision,
            LostPut(..) => false,
            Get(_, _, _, revision) => revision < state.revision,
        }
    }

    fn forget(&self, op: &Op) -> Op {
        match *op {
            Put(key, value, _) => LostPut(key, value),
            other => other,
        }
    }
}

/// The same store for the plain search.
impl crate::wgl::Model for Revisions {
    type State = State;
    type Operation = Op;

    fn step(state: &State, op: &Op) -> Option<State> {
        Model::step(&Self, state, op)
    }
}

/// Steele, Lea & Flood, *Fast splittable pseudorandom number generators*, 2014.
struct Dice(u64);

impl Dice {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut word = self.0;
        word = (word ^ word >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ word >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        word ^ word >> 31
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    /// Uniform in (0, 1].
    fn uniform(&mut self) -> f64 {
        ((self.next() >> 11) + 1) as f64 / (1_u64 << 53) as f64
    }

    /// Nanoseconds, exponentially distributed around a mean in milliseconds.
    fn exponential(&mut self, mean: f64) -> u64 {
        (-self.uniform().ln() * mean * MILLI) as u64
    }
}

/// Generates a history in call order. If `lossy`, some puts get no response.
pub(crate) fn history(operations: usize, clients: u32, lossy: bool) -> Vec<Operation<Op>> {
    let mut dice = Dice(1);
    let mut history: Vec<Operation<Op>> = Vec::with_capacity(operations);
    let mut state = Revisions.initial();
    // Times, and a client that calls or an operation that takes effect.
    let mut moments: BinaryHeap<Reverse<(u64, Result<u32, usize>)>> = (0..clients)
        .map(|client| Reverse((dice.exponential(1.0), Ok(client))))
        .collect();
    let mut fresh = 0;
    while let Some(Reverse((now, moment))) = moments.pop() {
        match moment {
            Ok(_) if history.len() == operations => {}
            Ok(client) => {
                let key = dice.below(KEYS as u64) as u8;
                let latency = MILLI as u64 + dice.exponential(4.0);
                let effect = now + (dice.uniform() * latency as f64) as u64;
                let is_put = dice.below(100) < 50;
                let is_lost = lossy && is_put && dice.below(100) < 2;
                let op = if is_put {
                    fresh += 1;
                    LostPut(key, fresh)
                } else {
                    Get(key, 0, 0, 0)
                };
                if !is_lost || dice.below(100) < 50 {
                    moments.push(Reverse((effect, Err(history.len()))));
                }
                let ret = now + latency;
                history.push(Operation {
                    op,
                    call: now,
                    ret: (!is_lost).then_some(ret),
                });
                moments.push(Reverse((ret + dice.exponential(1.0), Ok(client))));
            }
            Err(at) => {
                let Operation { op, ret, .. } = &mut history[at];
                if let LostPut(..) = op {
                    state = Model::step(&Revisions, &state, op).expect("always possible");
                }
                *op = match *op {
                    LostPut(key, value) if ret.is_some() => Put(key, value, state.revision),
                    Get(key, ..) => {
                        let (value, made) = state.keys[usize::from(key)];
                        Get(key, value, made, state.revision)
                    }
                    other => other,
                };
            }
        }
    }
    history
}

/// Makes one get in the middle stale, by returning the result of an earlier get of the same key.
pub(crate) fn one_stale_read(history: &mut [Operation<Op>]) {
    let middle = history.len() / 2;
    let early = history[middle - middle / 10..]
        .iter()
        .find_map(|o| match o.op {
            Get(key, value @ 1.., ..) => Some((key, value, o.op)),
            _ => None,
        });
    let (key, value, old) = early.expect("a get that found something");
    let newer = |o: &&mut Operation<Op>| matches!(o.op, Get(k, v, ..) if k == key && v != value);
    let victim = history[middle..].iter_mut().find(newer);
    victim.expect("another get of the key").op = old;
}
