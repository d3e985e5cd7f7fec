//! Large linearizable histories of closed-loop clients, for benchmarks.
//!
//! Each client sends a request, waits 1 ms + Exp(4 ms) for the response, and pauses for Exp(1 ms). An operation takes
//! effect at a uniformly random time between its call and its return.

use std::collections::BTreeMap;

use checker::history::*;
use checker::model::Store;

use crate::Rng;
use crate::builder::header;
use crate::schedule::{Moment, Schedule};
use crate::wire::{error, response};

const LEASE_SECONDS: i64 = 5;

/// The parameters of a history.
#[derive(Clone, Copy, Debug)]
pub struct Traffic {
    pub operations: usize,
    pub clients: u32,
    pub keys: u64,
    /// Whether 2 % of the writes get no response. Half of those take effect.
    pub unknown: bool,
    /// Whether transactions, deletes, leases, compactions and ranges are mixed in.
    pub mixed: bool,
}

impl Traffic {
    /// The parameters for a history of half puts and half gets, on ten keys.
    pub fn plain(operations: usize, clients: u32, unknown: bool) -> Self {
        Self {
            operations,
            clients,
            keys: 10,
            unknown,
            mixed: false,
        }
    }
}

struct Running {
    traffic: Traffic,
    rng: Rng,
    store: Store,
    schedule: Schedule,
    fresh: i64,
    /// The granted leases, with their expiration times.
    leases: BTreeMap<i64, u64>,
    records: Vec<(u64, u64, Record)>,
    /// Each operation's request and return time, if it returns.
    sent: Vec<(Request, Option<u64>)>,
}

/// Generates the records of `history.jsonl`.
pub fn records(traffic: Traffic) -> Vec<Record> {
    let mut running = Running {
        traffic,
        rng: Rng(1),
        store: Store::new(),
        schedule: Schedule::default(),
        fresh: 0,
        leases: BTreeMap::new(),
        records: Vec::with_capacity(2 * traffic.operations),
        sent: Vec::with_capacity(traffic.operations),
    };
    for client in 0..traffic.clients {
        let at = running.rng.exponential(1.0);
        running.schedule.push(at, Moment::Call(client));
    }
    while let Some((now, moment)) = running.schedule.pop() {
        match moment {
            Moment::Call(client) => running.call(now, client),
            Moment::Effect(id) => running.effect(now, id),
            Moment::Expiry { lease, due } => {
                if running.leases.get(&lease) == Some(&due) {
                    running.leases.remove(&lease);
                    let _revoked_by_a_client = running.store.revoke(lease);
                }
            }
        }
        running.store.forget_changes();
    }
    let mut records = running.records;
    records.sort_by_key(|(at, turn, _)| (*at, *turn));
    records.into_iter().map(|(.., record)| record).collect()
}

impl Running {
    fn call(&mut self, now: u64, client: u32) {
        let id = self.sent.len();
        if id == self.traffic.operations {
            return;
        }
        let request = self.request();
        let latency = self.rng.latency();
        let moment = now + (self.rng.uniform() * latency as f64) as u64;
        let ret = now + latency;
        let writes = !matches!(
            request,
            Request::Range(_) | Request::LeaseGrant { .. } | Request::LeaseKeepAlive { .. }
        );
        let lost = self.traffic.unknown && writes && self.rng.percent(2);
        if !lost || self.rng.percent(50) {
            self.schedule.push(moment, Moment::Effect(id));
        }
        let next = ret + self.rng.exponential(1.0);
        self.schedule.push(next, Moment::Call(client));
        let invoke = Invoke {
            id: id as u64,
            at: now,
            client,
            member: format!("m{}", 1 + client % 3),
            user: None,
            request: request.clone(),
        };
        self.records.push((now, 0, Record::Invoke(invoke)));
        self.sent.push((request, (!lost).then_some(ret)));
    }

    fn effect(&mut self, now: u64, id: usize) {
        let (request, ret) = self.sent[id].clone();
        let before = self.store.revision();
        let outcome = match &request {
            Request::LeaseKeepAlive { id } => {
                let there = self.store.lease_keys(*id).is_some();
                if there {
                    self.renew(*id, ret.unwrap_or(now));
                }
                let ttl = if there { LEASE_SECONDS } else { 0 };
                let header = header(before);
                let response = Response::LeaseKeepAlive {
                    header,
                    id: *id,
                    ttl,
                };
                Outcome::Ok { response }
            }
            request => match self.store.apply(request) {
                Err(refusal) => error(refusal),
                Ok(answer) => {
                    if let Request::LeaseGrant { id, .. } = request {
                        self.renew(*id, ret.unwrap_or(now));
                    }
                    // A compaction returns the member's current revision.
                    let revision = match request {
                        Request::Compact { .. } => before,
                        _ => self.store.revision(),
                    };
                    let response = response(request, &answer, revision);
                    Outcome::Ok { response }
                }
            },
        };
        if let Some(at) = ret {
            let id = id as u64;
            self.records
                .push((at, 1, Record::Return(Return { id, at, outcome })));
        }
    }

    fn renew(&mut self, lease: i64, latest: u64) {
        let lives = u64::try_from(LEASE_SECONDS).expect("positive") * 1_000_000_000;
        let due = latest + lives + self.rng.exponential(100.0);
        self.leases.insert(lease, due);
        self.schedule.push(due, Moment::Expiry { lease, due });
    }

    fn request(&mut self) -> Request {
        let key = Bytes::from(format!("k{}", self.rng.below(self.traffic.keys)));
        if self.traffic.mixed {
            self.of_mix(key)
        } else if self.rng.percent(50) {
            Request::Put(self.put(key))
        } else {
            get(key)
        }
    }

    fn put(&mut self, key: Bytes) -> PutRequest {
        self.fresh += 1;
        PutRequest {
            key,
            value: format!("v{}", self.fresh).into(),
            ..Default::default()
        }
    }

    /// Generates a request of the mixed workload: 36 % puts, a tenth of them leased; 40 % gets; 8 % deletes; 10 %
    /// guarded transactions; 2 % ranges over all keys; 4 % lease requests; one compaction in 2,000.
    fn of_mix(&mut self, key: Bytes) -> Request {
        match self.rng.below(2_000) {
            0 => Request::Compact {
                revision: (self.store.revision() - 100).max(1),
                physical: false,
            },
            1..720 => {
                let mut put = self.put(key);
                if self.rng.percent(10) {
                    put.lease = self.lease();
                }
                Request::Put(put)
            }
            720..1_520 => get(key),
            1_520..1_680 => Request::Delete(DeleteRequest {
                key,
                ..Default::default()
            }),
            1_680..1_880 => {
                let known = self.store.get(&key).map_or(0, |kv| kv.mod_revision);
                Request::Txn(TxnRequest {
                    compare: vec![Compare {
                        key: key.clone(),
                        range_end: Bytes::default(),
                        result: CompareResult::Equal,
                        target: CompareTarget::Mod(known),
                    }],
                    success: vec![TxnOp::Put(self.put(key.clone()))],
                    failure: vec![TxnOp::Range(RangeRequest {
                        key,
                        ..Default::default()
                    })],
                    ..Default::default()
                })
            }
            1_880..1_920 => {
                let key = Bytes::from("k");
                let range_end = key.prefix_end();
                Request::Range(RangeRequest {
                    key,
                    range_end,
                    ..Default::default()
                })
            }
            1_920..1_960 => {
                self.fresh += 1;
                Request::LeaseGrant {
                    id: self.fresh,
                    ttl: LEASE_SECONDS,
                }
            }
            1_960..1_980 => Request::LeaseRevoke { id: self.lease() },
            _ => Request::LeaseKeepAlive { id: self.lease() },
        }
    }

    /// A random granted lease, or 0 if there is none.
    fn lease(&mut self) -> i64 {
        let (Some((first, _)), Some((last, _))) =
            (self.leases.first_key_value(), self.leases.last_key_value())
        else {
            return 0;
        };
        let span = u64::try_from(last - first).expect("in order") + 1;
        let from = first + i64::try_from(self.rng.below(span)).expect("below the last");
        self.leases.range(from..).next().map_or(0, |(id, _)| *id)
    }
}

fn get(key: Bytes) -> Request {
    Request::Range(RangeRequest {
        key,
        ..Default::default()
    })
}

/// Makes a get in the middle of a history stale: it returns the response of a much earlier get of the same key.
pub fn one_stale_read(records: &mut [Record]) {
    let get_of = |record: &Record| match record {
        Record::Return(Return {
            id,
            outcome: Outcome::Ok {
                response: Response::Range(answer),
            },
            ..
        }) => answer
            .kvs
            .first()
            .map(|kv| (*id, kv.key.clone(), answer.clone())),
        _ => None,
    };
    let middle = records.len() / 2;
    let (_, key, old) = records[middle - middle / 10..]
        .iter()
        .find_map(get_of)
        .expect("a get that found something");
    let victim = (middle..records.len())
        .find(|at| get_of(&records[*at]).is_some_and(|(_, other, _)| other == key))
        .expect("another get of the key");
    if let Record::Return(Return {
        outcome: Outcome::Ok { response },
        ..
    }) = &mut records[victim]
    {
        *response = Response::Range(old);
    }
}
