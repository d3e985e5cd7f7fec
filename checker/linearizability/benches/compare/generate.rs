//! Generates Jepsen-style histories by simulating clients of one object.
//!
//! Every operation takes effect at one instant, so a history is linearizable unless an anomaly is planted. Timeouts
//! come in bursts. Half of the writes that time out take effect, some of them after the timeout.

use std::collections::BTreeMap;

use linearizability::{Model, Operation};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::cases::{Anomaly, Case};

/// The mean time that a client waits for a response, and between its requests.
const LATENCY: u64 = 1_000_000;
const TIMEOUT: u64 = 10 * LATENCY;
const BURSTS: usize = 4;

/// A simulated object, and the requests that clients send to it.
pub(crate) trait Object {
    type Op: Clone;

    /// Chooses a request. No other request has the same `number`.
    fn request(&mut self, rng: &mut ChaCha8Rng, client: usize, number: i64) -> Self::Op;

    /// Returns the operation with its result, or `None` if it is rejected.
    fn execute(&mut self, client: usize, op: &Self::Op) -> Option<Self::Op>;

    /// Returns a wrong result for `record`, if it suits this object's anomaly.
    fn falsify(&self, earlier: &[Record<Self::Op>], record: &Record<Self::Op>) -> Option<Self::Op>;

    /// Whether a request that times out may have no effect.
    fn may_lose(&self, _op: &Self::Op) -> bool {
        true
    }

    fn final_read(&self) -> Option<Self::Op> {
        None
    }
}

pub(crate) struct Record<Op> {
    /// A client gets a new process number after a write times out.
    pub(crate) process: usize,
    pub(crate) operation: Operation<Op>,
    /// Failed operations are left out of the history, as in Jepsen.
    pub(crate) has_failed: bool,
}

enum Step {
    Request,
    Execute { index: usize },
}

pub(crate) fn generate<M: Model>(
    model: &M,
    mut object: impl Object<Op = M::Op>,
    case: &Case,
    seed: u64,
) -> Vec<Record<M::Op>> {
    let mut records = simulate(model, &mut object, case, seed);
    match case.anomaly {
        Anomaly::None => {}
        Anomaly::Early => plant(&object, &mut records, case.operations / 20),
        Anomaly::Late | Anomaly::Lost => plant(&object, &mut records, case.operations * 19 / 20),
    }
    records.retain(|record| !record.has_failed);
    records
}

fn simulate<M: Model>(
    model: &M,
    object: &mut impl Object<Op = M::Op>,
    case: &Case,
    seed: u64,
) -> Vec<Record<M::Op>> {
    let rng = &mut ChaCha8Rng::seed_from_u64(seed);
    let mut records: Vec<Record<M::Op>> = Vec::with_capacity(case.operations + 1);
    let mut agenda: BTreeMap<(u64, usize), Step> = (0..case.clients)
        .map(|process| ((rng.random_range(0..LATENCY), process), Step::Request))
        .collect();
    let mut last_time = 0;
    while let Some(((now, process), step)) = agenda.pop_first() {
        last_time = now;
        let client = process % case.clients;
        if let Step::Execute { index } = step {
            let record = &mut records[index];
            match object.execute(client, &record.operation.op) {
                _ if record.operation.ret.is_none() => {}
                Some(op) => record.operation.op = op,
                None => record.has_failed = true,
            }
            continue;
        }
        let index = records.len();
        if index == case.operations {
            continue;
        }
        let op = object.request(rng, client, index as i64);
        let times_out = is_in_burst(case, index) && rng.random_bool(0.5);
        let has_failed = times_out && model.is_read_only(&op);
        let mut next_process = process;
        let mut end = now + TIMEOUT;
        if !times_out {
            end = now + LATENCY / 5 + exponential(rng, LATENCY * 4 / 5);
            agenda.insert(
                (rng.random_range(now..end), process),
                Step::Execute { index },
            );
        } else if !has_failed {
            next_process += case.clients;
            if !object.may_lose(&op) || rng.random_bool(0.5) {
                let time = rng.random_range(now..end + TIMEOUT / 2);
                agenda.insert((time, process), Step::Execute { index });
            }
        }
        agenda.insert(
            (end + 1 + exponential(rng, LATENCY), next_process),
            Step::Request,
        );
        let operation = Operation {
            op,
            call: now,
            ret: (!times_out).then_some(end),
        };
        records.push(Record {
            process,
            operation,
            has_failed,
        });
    }
    records.extend(object.final_read().map(|op| Record {
        process: usize::MAX,
        operation: Operation {
            op,
            call: last_time + 1,
            ret: Some(last_time + LATENCY),
        },
        has_failed: false,
    }));
    records
}

/// Half of the requests in a burst time out, so bursts cover twice the share of timeouts.
fn is_in_burst(case: &Case, index: usize) -> bool {
    let period = case.operations / BURSTS;
    (index % period).abs_diff(period / 2) * 100 < case.timeout_percent * period
}

pub(crate) fn exponential(rng: &mut ChaCha8Rng, mean: u64) -> u64 {
    (-(1.0 - rng.random::<f64>()).ln() * mean as f64) as u64
}

/// Falsifies the first suitable response from `start` on, or else the last one before it.
fn plant<O: Object>(object: &O, records: &mut [Record<O::Op>], start: usize) {
    let (index, op) = (start..records.len())
        .chain((0..start).rev())
        .filter(|&index| records[index].operation.ret.is_some())
        .find_map(|index| Some((index, object.falsify(&records[..index], &records[index])?)))
        .expect("no response suits the anomaly: try another BENCH_SEED");
    records[index].operation.op = op;
    records[index].has_failed = false;
}

/// The last successful operation of a kind that returned before `later` was called.
pub(crate) fn last_before<'a, Op>(
    records: &'a [Record<Op>],
    later: &Record<Op>,
    is_of_kind: impl Fn(&Op) -> bool,
) -> Option<&'a Record<Op>> {
    records.iter().rfind(|record| {
        let has_returned = record
            .operation
            .ret
            .is_some_and(|ret| ret < later.operation.call);
        has_returned && !record.has_failed && is_of_kind(&record.operation.op)
    })
}
