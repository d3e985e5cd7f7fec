//! Compact histories of puts and gets, and a naive linearizability search over them.

use std::collections::HashMap;

use checker::history::*;
use checker::linearizable::Dense;
use checker::zones::{Kind, Operation, Value, project};

use testkit::wgl::{Model, Timed, is_linearizable};

/// The naive search gives up after this many configurations.
const CONFIGURATIONS_MAX: usize = 200_000;

/// Operations on numbered registers with numbered values.
pub(crate) type Registers = Vec<Operation<u32, u64>>;

/// Projects a history of puts and gets onto registers, with numbers for keys and values.
pub(crate) fn registers(records: &[Record]) -> Registers {
    let number = |value: Value<'_>| match value {
        Value::Put(value) => number(value),
        Value::Deleted(_) => unreachable!("puts and gets only"),
    };
    let projection = project(records, &[]);
    let operations = projection.operations.into_iter().map(|op| Operation {
        key: u32::try_from(self::number(op.key)).expect("few keys"),
        kind: match op.kind {
            Kind::Write(value) => Kind::Write(number(value)),
            Kind::Read(seen) => Kind::Read(seen.map(number)),
        },
        call: op.call,
        ret: op.ret,
    });
    operations.collect()
}

/// Converts a history to the dense representation, which keeps revisions.
pub(crate) fn dense(records: &[Record]) -> Dense {
    let ends = records.iter().filter_map(|record| match record {
        Record::Return(end) => Some((end.id, end)),
        _ => None,
    });
    let ends: HashMap<u64, &Return> = ends.collect();
    let mut dense = Dense::default();
    for record in records {
        let Record::Invoke(Invoke {
            id, at, request, ..
        }) = record
        else {
            continue;
        };
        let answer = ends.get(id).and_then(|end| {
            let response = end.outcome.response()?;
            Some((end.at, response.header()?.revision, response))
        });
        match (request, answer) {
            (Request::Put(put), answer) => {
                let answered = answer.map(|(ret, revision, _)| (ret, revision));
                dense.put_of(*at, answered, put.key.as_slice(), put.value.as_slice());
            }
            (Request::Range(range), Some((ret, revision, Response::Range(answer)))) => {
                let seen = answer.kvs.first();
                let seen = seen.map(|kv| (kv.value.as_slice(), kv.mod_revision));
                dense.get_of((*at, ret), range.key.as_slice(), seen, revision);
            }
            _ => {}
        }
    }
    dense
}

/// Parses the number that follows the first letter of a name.
fn number(name: &Bytes) -> u64 {
    let text = std::str::from_utf8(&name.as_slice()[1..]).expect("digits");
    text.parse().expect("digits")
}

struct Register;

impl Model for Register {
    type State = Option<u64>;
    type Operation = Kind<u64>;

    fn step(state: &Option<u64>, kind: &Kind<u64>) -> Option<Option<u64>> {
        match kind {
            Kind::Write(value) => Some(Some(*value)),
            Kind::Read(seen) => (seen == state).then_some(*seen),
        }
    }
}

/// Searches each register separately.
pub(crate) fn search_registers(registers: &Registers) -> Option<bool> {
    let mut by_key: HashMap<u32, Vec<Timed<Kind<u64>>>> = HashMap::new();
    for op in registers {
        by_key
            .entry(op.key)
            .or_default()
            .push((op.kind, op.call, op.ret));
    }
    for ops in by_key.values() {
        if !is_linearizable::<Register>(None, ops, CONFIGURATIONS_MAX)? {
            return Some(false);
        }
    }
    Some(true)
}

/// A put or get with the revision of its response.
pub(crate) struct Seen {
    key: usize,
    /// The value written, if this is a put.
    put: Option<u64>,
    got: (u64, i64),
    revision: i64,
}

/// The store's revision, and the value and mod revision of each of ten keys.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct State {
    revision: i64,
    keys: [(u64, i64); 10],
}

struct Revisions;

impl Model for Revisions {
    type State = State;
    type Operation = Seen;

    fn step(state: &State, seen: &Seen) -> Option<State> {
        let mut next = state.clone();
        match seen.put {
            Some(value) => {
                next.revision += 1;
                next.keys[seen.key] = (value, next.revision);
                (next.revision == seen.revision).then_some(next)
            }
            None => {
                let same = state.revision == seen.revision && state.keys[seen.key] == seen.got;
                same.then_some(next)
            }
        }
    }
}

/// Converts a history in which every request got a response.
pub(crate) fn with_revisions(records: &[Record]) -> Vec<Timed<Seen>> {
    let mut calls: HashMap<u64, (u64, &Request)> = HashMap::new();
    let mut history = Vec::new();
    for record in records {
        match record {
            Record::Invoke(invoke) => {
                calls.insert(invoke.id, (invoke.at, &invoke.request));
            }
            Record::Return(end) => {
                let (call, request) = calls[&end.id];
                let response = end.outcome.response().expect("answered");
                history.push((seen(request, response), call, Some(end.at)));
            }
            _ => {}
        }
    }
    history
}

fn seen(request: &Request, response: &Response) -> Seen {
    let revision = response.header().expect("a header").revision;
    let slot = |key| usize::try_from(number(key)).expect("few keys");
    match (request, response) {
        (Request::Put(put), _) => Seen {
            key: slot(&put.key),
            put: Some(number(&put.value)),
            got: (0, 0),
            revision,
        },
        (Request::Range(range), Response::Range(answer)) => Seen {
            key: slot(&range.key),
            put: None,
            got: answer
                .kvs
                .first()
                .map_or((0, 0), |kv| (number(&kv.value), kv.mod_revision)),
            revision,
        },
        _ => unreachable!("puts and gets only"),
    }
}

/// Searches all keys together.
pub(crate) fn search_revisions(history: &[Timed<Seen>]) -> Option<bool> {
    let initial = State {
        revision: 1,
        keys: [(0, 0); 10],
    };
    is_linearizable::<Revisions>(initial, history, CONFIGURATIONS_MAX)
}
