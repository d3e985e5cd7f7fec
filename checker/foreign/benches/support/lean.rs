//! A minimal model of a store with revisions, and histories of puts and gets for it.

use checker::history::{Bytes, Outcome, Record, Request, Response};
use linearizability::{Model, Operation};
use testkit::traffic::{Traffic, records};

const KEYS: usize = 10;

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

/// Generates a history in call order. If `lossy`, some puts get no response.
pub(crate) fn history(operations: usize, clients: u32, lossy: bool) -> Vec<Operation<Op>> {
    // Keys and values are a letter followed by a number.
    let number = |bytes: &Bytes| bytes.to_string()[1..].parse::<u64>().expect("a number");
    let mut history: Vec<Operation<Op>> = Vec::with_capacity(operations);
    // Operations that are called at the same time may be recorded out of the order of their IDs.
    let mut positions = vec![0; operations];
    for record in records(Traffic::plain(operations, clients, lossy)) {
        match record {
            Record::Invoke(invoke) => {
                let op = match &invoke.request {
                    Request::Put(put) => LostPut(number(&put.key) as u8, number(&put.value)),
                    Request::Range(range) => Get(number(&range.key) as u8, 0, 0, 0),
                    other => panic!("neither a put nor a get: {other:?}"),
                };
                positions[invoke.id as usize] = history.len();
                let (call, ret) = (invoke.at, None);
                history.push(Operation { op, call, ret });
            }
            Record::Return(returned) => {
                let operation = &mut history[positions[returned.id as usize]];
                let Outcome::Ok { response } = returned.outcome else {
                    panic!("puts and gets do not fail");
                };
                operation.ret = Some(returned.at);
                operation.op = match (operation.op, response) {
                    (LostPut(key, value), Response::Put(put)) => {
                        Put(key, value, put.header.revision as u64)
                    }
                    (Get(key, ..), Response::Range(range)) => {
                        let found = range.kvs.first();
                        let (value, modified) =
                            found.map_or((0, 0), |kv| (number(&kv.value), kv.mod_revision));
                        Get(key, value, modified as u64, range.header.revision as u64)
                    }
                    other => panic!("the response does not match the request: {other:?}"),
                };
            }
            other => panic!("unexpected record: {other:?}"),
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
