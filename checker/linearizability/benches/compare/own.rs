//! Seven models that a user of the library might write, with histories for them.
//!
//! They use only the public methods `initial`, `step`, `is_read_only` and `partition`. A request and its response are delayed
//! alike, half of the operations are reads, and half of the writes that time out take effect.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use linearizability::{Model, Operation};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::cases::{Anomaly, Case};
use crate::generate::exponential;

/// A model that can also simulate its object.
pub(crate) trait Simulated: Model + Default {
    /// The number of independent objects.
    const KEYS: usize = 1;

    fn read(key: usize, state: &Self::State, rng: &mut ChaCha8Rng) -> Self::Op;

    /// A write that is legal in `state`, and the state after it. No other write has the same `number`.
    fn write(
        &self,
        request: Request,
        state: &Self::State,
        rng: &mut ChaCha8Rng,
    ) -> (Self::Op, Self::State);
}

#[derive(Clone, Copy)]
pub(crate) struct Request {
    key: usize,
    number: i64,
    is_known: bool,
}

impl Request {
    fn result<T>(self, value: T) -> Option<T> {
        self.is_known.then_some(value)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Op<R, W> {
    Read(R),
    Write(W),
}

use Op::{Read, Write};

fn fits<T: PartialEq>(result: Option<T>, actual: T) -> bool {
    result.is_none_or(|result| result == actual)
}

fn applied<M: Model>(model: &M, state: &M::State, op: M::Op) -> (M::Op, M::State) {
    let next = model.step(state, &op).expect("the write is legal");
    (op, next)
}

/// A register of five values. A write has the expected value, if any, the new value, and whether it succeeded.
#[derive(Clone, Default)]
pub(crate) struct Cas;

impl Model for Cas {
    type State = i64;
    type Op = Op<i64, (Option<i64>, i64, Option<bool>)>;

    fn initial(&self) -> i64 {
        -1
    }

    fn step(&self, &value: &i64, op: &Self::Op) -> Option<i64> {
        match *op {
            Read(seen) => (seen == value).then_some(value),
            Write((from, to, done)) if fits(from, value) => fits(done, true).then_some(to),
            Write((.., done)) => fits(done, false).then_some(value),
        }
    }

    fn is_read_only(&self, op: &Self::Op) -> bool {
        matches!(op, Read(_) | Write((.., Some(false))))
    }
}

impl Simulated for Cas {
    fn read(_: usize, value: &i64, _: &mut ChaCha8Rng) -> Self::Op {
        Read(*value)
    }

    fn write(&self, request: Request, value: &i64, rng: &mut ChaCha8Rng) -> (Self::Op, i64) {
        let from = rng.random_bool(0.5).then(|| rng.random_range(0..5));
        let done = request.result(fits(from, *value));
        applied(self, value, Write((from, rng.random_range(0..5), done)))
    }
}

/// Two keys with versions. A write has the key, the value, the expected version, and whether it succeeded.
#[derive(Clone, Default)]
pub(crate) struct Versioned;

impl Model for Versioned {
    type State = (i64, i64);
    type Op = Op<(usize, (i64, i64)), (usize, i64, i64, Option<bool>)>;

    fn initial(&self) -> (i64, i64) {
        (0, 0)
    }

    fn step(&self, &state: &(i64, i64), op: &Self::Op) -> Option<(i64, i64)> {
        match *op {
            Read((_, seen)) => (seen == state).then_some(state),
            Write((_, value, version, done)) if version == state.1 => {
                fits(done, true).then_some((value, version + 1))
            }
            Write((.., done)) => fits(done, false).then_some(state),
        }
    }

    fn is_read_only(&self, op: &Self::Op) -> bool {
        matches!(op, Read(_) | Write((.., Some(false))))
    }

    fn partition(&self, history: &[Operation<Self::Op>]) -> Vec<Vec<usize>> {
        let mut parts = vec![Vec::new(); Self::KEYS];
        for (index, operation) in history.iter().enumerate() {
            let (Read((key, _)) | Write((key, ..))) = operation.op;
            parts[key].push(index);
        }
        parts
    }
}

impl Simulated for Versioned {
    const KEYS: usize = 2;

    fn read(key: usize, state: &(i64, i64), _: &mut ChaCha8Rng) -> Self::Op {
        Read((key, *state))
    }

    fn write(
        &self,
        request: Request,
        state: &(i64, i64),
        rng: &mut ChaCha8Rng,
    ) -> (Self::Op, (i64, i64)) {
        let version = state.1 - rng.random_range(0..3);
        let done = request.result(version == state.1);
        applied(
            self,
            state,
            Write((request.key, request.number, version, done)),
        )
    }
}

#[derive(Clone, Default)]
pub(crate) struct Counter;

impl Model for Counter {
    type State = i64;
    type Op = Op<i64, i64>;

    fn initial(&self) -> i64 {
        0
    }

    fn step(&self, &count: &i64, op: &Self::Op) -> Option<i64> {
        match *op {
            Read(seen) => (seen == count).then_some(count),
            Write(amount) => Some(count + amount),
        }
    }

    fn is_read_only(&self, op: &Self::Op) -> bool {
        matches!(op, Read(_))
    }
}

impl Simulated for Counter {
    fn read(_: usize, count: &i64, _: &mut ChaCha8Rng) -> Self::Op {
        Read(*count)
    }

    fn write(&self, _: Request, count: &i64, rng: &mut ChaCha8Rng) -> (Self::Op, i64) {
        applied(self, count, Write(rng.random_range(1..=5)))
    }
}

/// A log's length and hash. An append has a size, a record, and the new length. A read may omit the hash.
#[derive(Clone, Default)]
pub(crate) struct Log;

impl Model for Log {
    type State = (i64, i64);
    type Op = Op<(i64, Option<i64>), (i64, i64, Option<i64>)>;

    fn initial(&self) -> (i64, i64) {
        (0, 0)
    }

    fn step(&self, &(length, hash): &(i64, i64), op: &Self::Op) -> Option<(i64, i64)> {
        match *op {
            Read((seen, seen_hash)) => {
                (seen == length && fits(seen_hash, hash)).then_some((length, hash))
            }
            Write((size, record, end)) => fits(end, length + size)
                .then(|| (length + size, (hash * 1_000_003 + record) % 2_147_483_647)),
        }
    }

    fn is_read_only(&self, op: &Self::Op) -> bool {
        matches!(op, Read(_))
    }
}

impl Simulated for Log {
    fn read(_: usize, &(length, hash): &(i64, i64), rng: &mut ChaCha8Rng) -> Self::Op {
        Read((length, rng.random_bool(0.5).then_some(hash)))
    }

    fn write(
        &self,
        request: Request,
        state: &(i64, i64),
        rng: &mut ChaCha8Rng,
    ) -> (Self::Op, (i64, i64)) {
        let size = rng.random_range(1..=3);
        applied(
            self,
            state,
            Write((size, request.number, request.result(state.0 + size))),
        )
    }
}

/// Three different indexes below eight.
fn three_keys(rng: &mut ChaCha8Rng) -> [usize; 3] {
    let keys = rand::seq::index::sample(rng, 8, 3);
    std::array::from_fn(|position| keys.index(position))
}

/// Eight accounts. A transfer has a source, a destination, an amount, and whether it succeeded.
#[derive(Clone, Default)]
pub(crate) struct Bank;

impl Model for Bank {
    type State = [i64; 8];
    type Op = Op<[i64; 8], (usize, usize, i64, Option<bool>)>;

    fn initial(&self) -> [i64; 8] {
        [10; 8]
    }

    fn step(&self, balances: &[i64; 8], op: &Self::Op) -> Option<[i64; 8]> {
        let mut next = *balances;
        match *op {
            Read(seen) => (seen == next).then_some(next),
            Write((from, to, amount, done)) if next[from] >= amount => {
                next[from] -= amount;
                next[to] += amount;
                fits(done, true).then_some(next)
            }
            Write((.., done)) => fits(done, false).then_some(next),
        }
    }

    fn is_read_only(&self, op: &Self::Op) -> bool {
        matches!(op, Read(_) | Write((.., Some(false))))
    }
}

impl Simulated for Bank {
    fn read(_: usize, balances: &[i64; 8], _: &mut ChaCha8Rng) -> Self::Op {
        Read(*balances)
    }

    fn write(
        &self,
        request: Request,
        balances: &[i64; 8],
        rng: &mut ChaCha8Rng,
    ) -> (Self::Op, [i64; 8]) {
        let [from, to, _] = three_keys(rng);
        let amount = rng.random_range(1..=5);
        let done = request.result(balances[from] >= amount);
        applied(self, balances, Write((from, to, amount, done)))
    }
}

/// Transactions on eight keys. One reads two keys. The other reads the first of three, and writes a value to the others.
#[derive(Clone, Default)]
pub(crate) struct Transactions;

impl Model for Transactions {
    type State = [i64; 8];
    type Op = Op<[(usize, i64); 2], ([usize; 3], Option<i64>, i64)>;

    fn initial(&self) -> [i64; 8] {
        [0; 8]
    }

    fn step(&self, values: &[i64; 8], op: &Self::Op) -> Option<[i64; 8]> {
        let mut next = *values;
        match *op {
            Read(seen) => seen
                .iter()
                .all(|&(key, value)| next[key] == value)
                .then_some(next),
            Write(([read, first, second], seen, value)) => {
                next[first] = value;
                next[second] = value;
                fits(seen, values[read]).then_some(next)
            }
        }
    }

    fn is_read_only(&self, op: &Self::Op) -> bool {
        matches!(op, Read(_))
    }
}

impl Simulated for Transactions {
    fn read(_: usize, values: &[i64; 8], rng: &mut ChaCha8Rng) -> Self::Op {
        let [first, second, _] = three_keys(rng);
        Read([(first, values[first]), (second, values[second])])
    }

    fn write(
        &self,
        request: Request,
        values: &[i64; 8],
        rng: &mut ChaCha8Rng,
    ) -> (Self::Op, [i64; 8]) {
        let keys = three_keys(rng);
        applied(
            self,
            values,
            Write((keys, request.result(values[keys[0]]), request.number)),
        )
    }
}

/// A register whose failed writes may have been applied. Its state is the set of possible values, which a read narrows.
#[derive(Clone, Default)]
pub(crate) struct Maybe;

impl Model for Maybe {
    type State = BTreeSet<i64>;
    type Op = Op<i64, (i64, bool)>;

    fn initial(&self) -> BTreeSet<i64> {
        BTreeSet::from([0])
    }

    fn step(&self, values: &BTreeSet<i64>, op: &Self::Op) -> Option<BTreeSet<i64>> {
        match *op {
            Read(seen) => values.contains(&seen).then(|| BTreeSet::from([seen])),
            Write((value, true)) => Some(BTreeSet::from([value])),
            Write((value, false)) => Some(values.iter().copied().chain([value]).collect()),
        }
    }
}

/// The simulation's state always has one value.
impl Simulated for Maybe {
    fn read(_: usize, values: &BTreeSet<i64>, _: &mut ChaCha8Rng) -> Self::Op {
        Read(*values.first().expect("one value"))
    }

    fn write(
        &self,
        request: Request,
        values: &BTreeSet<i64>,
        rng: &mut ChaCha8Rng,
    ) -> (Self::Op, BTreeSet<i64>) {
        let has_succeeded = rng.random_bool(0.8);
        let next = if has_succeeded || rng.random_bool(0.5) {
            BTreeSet::from([request.number])
        } else {
            values.clone()
        };
        (
            Write((request.number, has_succeeded && request.is_known)),
            next,
        )
    }
}

/// With an anomaly, one read in the last third returns the state of a third as many operations, or the initial state.
pub(crate) fn generate<M: Simulated>(model: &M, case: &Case, seed: u64) -> Vec<Operation<M::Op>> {
    const DELAY: u64 = 500;
    let rng = &mut ChaCha8Rng::seed_from_u64(seed);
    let send = |after: u64, rng: &mut ChaCha8Rng| {
        let call = after + 1 + exponential(rng, 2 * DELAY);
        Reverse((call + 1 + exponential(rng, DELAY), call))
    };
    let mut arrivals: BinaryHeap<_> = (0..case.clients).map(|_| send(0, rng)).collect();
    let mut states = vec![model.initial(); M::KEYS];
    let mut past = Vec::new();
    let mut needs_anomaly = case.anomaly != Anomaly::None;
    let mut history = Vec::new();
    for index in 0..case.operations {
        let Reverse((at, call)) = arrivals.pop().expect("every client has a request");
        let ret = at + 1 + exponential(rng, DELAY);
        let key = rng.random_range(0..M::KEYS);
        past.push(states.clone());
        history.push(if rng.random_bool(0.5) {
            let old = &past[if case.anomaly == Anomaly::Lost {
                0
            } else {
                index / 3
            }][key];
            let is_stale = needs_anomaly && index > 2 * case.operations / 3 && *old != states[key];
            needs_anomaly &= !is_stale;
            let seen = if is_stale { old } else { &states[key] };
            Operation::completed(M::read(key, seen, rng), call, ret)
        } else {
            let request = Request {
                key,
                number: index as i64 + 1,
                is_known: !rng.random_bool(case.timeout_percent as f64 / 50.0),
            };
            let (op, next) = model.write(request, &states[key], rng);
            if request.is_known || rng.random_bool(0.5) {
                states[key] = next;
            }
            Operation {
                op,
                call,
                ret: request.result(ret),
            }
        });
        arrivals.push(send(ret, rng));
    }
    history.sort_by_key(|operation| operation.call);
    history
}
