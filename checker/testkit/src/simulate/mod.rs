//! A simulated store with concurrent clients. Each operation takes effect at one instant between its call and its
//! return, so the history is linearizable unless a [`Fault`] is set.

mod long;
mod requests;

pub use long::{LongRun, simulate_long};

use std::collections::BTreeMap;

use checker::history::*;
use checker::model::{Answer, Refusal, Store};

use crate::Rng;
use crate::builder::header;
use crate::schedule::{Moment, Schedule};
use crate::wire::{error, response};

pub const MILLI: u64 = 1_000_000;

/// The parameters of a simulation.
#[derive(Clone, Debug)]
pub struct Shape {
    pub seed: u64,
    pub operations: usize,
    pub clients: usize,
    pub members: u64,
    pub keys: u64,
    /// The number of distinct values, or 0 to make every value unique.
    pub values: u64,
    /// The percentage of requests whose response is lost.
    pub unknown: u64,
    /// The longest time between call, effect and return, in milliseconds. A small value produces equal times.
    pub spread: u64,
    /// The number of distinct lease IDs, or 0 to make every ID unique.
    pub leases: u64,
    /// Whether the history includes a watch on all keys.
    pub watched: bool,
    /// A bug that occurs once, at the first opportunity in the second half of the history.
    pub fault: Option<Fault>,
}

/// A bug of the simulated store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// An acknowledged put is lost, and its revision is reused.
    LostWrite,
    /// An acknowledged put is lost, but the revision advances.
    LostContent,
    /// A put is applied twice.
    AppliedTwice,
    /// A delete is acknowledged and the revision advances, but the key remains.
    Resurrected,
    /// A linearizable range returns data that is up to three revisions old.
    StaleRead,
}

impl Shape {
    pub fn large(seed: u64, operations: usize) -> Self {
        Self {
            seed,
            operations,
            clients: 16,
            members: 3,
            keys: 12,
            values: 0,
            unknown: 1,
            spread: 20,
            leases: 0,
            watched: false,
            fault: None,
        }
    }

    pub fn small(seed: u64, operations: usize) -> Self {
        let mut rng = Rng(seed ^ 0xabcd);
        Self {
            seed,
            operations,
            clients: 1 + usize::try_from(rng.below(5)).unwrap(),
            members: 2,
            keys: 1 + rng.below(3),
            values: *rng.pick(&[0, 1, 2, 3]),
            unknown: *rng.pick(&[0, 20, 40]),
            spread: *rng.pick(&[2, 5, 30]),
            leases: 2,
            watched: rng.percent(20),
            fault: None,
        }
    }
}

/// A request and its outcome.
#[derive(Clone, Debug)]
pub struct Op {
    pub client: u32,
    pub member: String,
    /// The invocation time, in milliseconds.
    pub call: u64,
    pub ret: u64,
    pub request: Request,
    /// The request's outcome; `None` if the response was lost.
    pub outcome: Option<Outcome>,
}

/// The operations of a run, and the events that its watch received.
#[derive(Clone, Debug, Default)]
pub struct History {
    pub ops: Vec<Op>,
    pub events: Vec<Event>,
}

impl History {
    /// Converts to the records of `history.jsonl`, in order of time. Operation `i` gets the ID `i`.
    pub fn records(&self) -> Vec<Record> {
        let mut timed = Vec::new();
        for (id, op) in self.ops.iter().enumerate() {
            let id = id as u64;
            timed.push((
                op.call,
                0,
                id,
                Record::Invoke(Invoke {
                    id,
                    at: op.call * MILLI,
                    client: op.client,
                    member: op.member.clone(),
                    user: None,
                    request: op.request.clone(),
                }),
            ));
            if let Some(outcome) = &op.outcome {
                let outcome = outcome.clone();
                let record = Record::Return(Return {
                    id,
                    at: op.ret * MILLI,
                    outcome,
                });
                timed.push((op.ret, 1, id, record));
            }
        }
        timed.sort_by_key(|(at, kind, id, _)| (*at, *kind, *id));
        let mut records: Vec<Record> = timed.into_iter().map(|(.., record)| record).collect();
        if !self.events.is_empty() {
            let response = WatchResponse {
                events: self.events.clone(),
                ..Default::default()
            };
            records.push(Record::Watch(WatchDelivery {
                id: 0,
                at: 0,
                response,
            }));
        }
        records
    }
}

struct Simulation {
    shape: Shape,
    rng: Rng,
    store: Store,
    schedule: Schedule,
    history: History,
    /// The leases that clients know, with their expiration times.
    leases: BTreeMap<i64, u64>,
    fresh: u64,
    /// The last mod revision that clients saw for each key, used in the comparisons of their transactions.
    seen: BTreeMap<Bytes, i64>,
    /// The header revision to return for the injected stale read.
    stale: Option<i64>,
}

/// Simulates a run.
pub fn simulate(shape: &Shape) -> History {
    let mut simulation = Simulation::new(shape);
    while let Some((now, moment)) = simulation.schedule.pop() {
        simulation.step(now, moment);
    }
    simulation.history
}

impl Simulation {
    fn new(shape: &Shape) -> Self {
        let mut simulation = Self {
            shape: shape.clone(),
            rng: Rng(shape.seed),
            store: Store::with_past(),
            schedule: Schedule::default(),
            history: History::default(),
            leases: BTreeMap::new(),
            fresh: 0,
            seen: BTreeMap::new(),
            stale: None,
        };
        for client in 0..shape.clients {
            let at = simulation.rng.below(shape.spread);
            simulation
                .schedule
                .push(at, Moment::Call(u32::try_from(client).unwrap()));
        }
        simulation
    }

    fn step(&mut self, now: u64, moment: Moment) {
        match moment {
            Moment::Call(client) => self.call(now, client),
            Moment::Effect(op) => self.effect(op),
            Moment::Expiry { lease, due } => self.expire(lease, due),
        }
    }

    fn call(&mut self, now: u64, client: u32) {
        if self.history.ops.len() >= self.shape.operations {
            return;
        }
        let spread = self.shape.spread;
        let request = self.request();
        let effect = now + self.rng.below(spread);
        let ret = effect + self.rng.below(spread);
        let next = ret + u64::from(self.rng.percent(70)) + self.rng.below(spread);
        let index = self.history.ops.len();
        let member = format!("m{}", 1 + u64::from(client) % self.shape.members);
        let lost = self.rng.percent(self.shape.unknown);
        let outcome = None;
        self.history.ops.push(Op {
            client,
            member,
            call: now,
            ret,
            request,
            outcome,
        });
        if lost {
            // Half of them take effect, some long after the client has given up.
            if self.rng.percent(50) {
                let late = if self.rng.percent(30) { spread * 5 } else { 0 };
                let at = effect + self.rng.below(1 + late);
                self.history.ops[index].ret = u64::MAX;
                self.schedule.push(at, Moment::Effect(index));
            }
        } else {
            self.schedule.push(effect, Moment::Effect(index));
        }
        self.schedule.push(next, Moment::Call(client));
    }

    fn effect(&mut self, index: usize) {
        let op = self.history.ops[index].clone();
        let at = op.call;
        let before = self.store.revision();
        let outcome = match &op.request {
            Request::Range(range) if range.serializable => {
                let back = i64::try_from(self.rng.below(4)).unwrap();
                let local = (self.store.revision() - back)
                    .max(1)
                    .max(self.store.compacted());
                let range = RangeRequest {
                    revision: local,
                    ..range.clone()
                };
                let answer = self.store.apply(&Request::Range(range)).unwrap();
                Outcome::Ok {
                    response: response(&op.request, &answer, local),
                }
            }
            Request::LeaseKeepAlive { id } => {
                let there = self.store.lease_keys(*id).is_some();
                if there {
                    self.renew(*id, op.ret);
                }
                let ttl = i64::from(there);
                Outcome::Ok {
                    response: Response::LeaseKeepAlive {
                        header: header(before),
                        id: *id,
                        ttl,
                    },
                }
            }
            request => match self.apply(index, request) {
                Ok(answer) => {
                    if let Request::LeaseGrant { id, .. } = request {
                        self.renew(*id, op.ret.min(at + 100));
                    }
                    let header = match request {
                        // A compaction returns the member's current revision.
                        Request::Compact { .. } => before,
                        Request::Put(_) => before + 1,
                        _ => self.stale.take().unwrap_or(self.store.revision()),
                    };
                    Outcome::Ok {
                        response: response(request, &answer, header),
                    }
                }
                Err(refusal) => error(refusal),
            },
        };
        self.learn(before);
        if op.ret != u64::MAX {
            self.history.ops[index].outcome = Some(outcome);
        }
    }

    /// Applies a request, correctly unless it is time for the fault.
    fn apply(&mut self, index: usize, request: &Request) -> Result<Answer, Refusal> {
        let due = index >= self.shape.operations / 2 && self.history.ops[index].ret != u64::MAX;
        let Some(fault) = self.shape.fault.filter(|_| due) else {
            return self.store.apply(request);
        };
        let sound = self.store.clone();
        let answer = self.store.apply(request)?;
        let counts = self.store.revision() > sound.revision();
        // Advance the revision by writing a key that no client reads.
        let elsewhere = |mut store: Store| {
            let put = PutRequest {
                key: "zz".into(),
                ..Default::default()
            };
            store.apply(&Request::Put(put)).map(|_| store)
        };
        match (fault, request) {
            (Fault::LostWrite, Request::Put(_)) => self.store = sound,
            (Fault::LostContent, Request::Put(_)) => self.store = elsewhere(sound)?,
            (Fault::Resurrected, Request::Delete(_)) if counts => self.store = elsewhere(sound)?,
            (Fault::AppliedTwice, Request::Put(_)) => {
                self.store.apply(request)?;
            }
            (Fault::StaleRead, Request::Range(range)) if range.revision == 0 => {
                let back = i64::try_from(1 + self.rng.below(3)).unwrap();
                let revision = (sound.revision() - back).max(1);
                self.stale = Some(revision);
                self.shape.fault = None;
                let range = RangeRequest {
                    revision,
                    ..range.clone()
                };
                return Ok(Answer::Range(
                    self.store.read_past(&range).expect("the past is kept"),
                ));
            }
            _ => return Ok(answer),
        }
        self.shape.fault = None;
        Ok(answer)
    }

    /// Schedules the expiration of a lease for shortly after `latest` plus its TTL.
    fn renew(&mut self, lease: i64, latest: u64) {
        let due = latest.min(1 << 40) + 1_000 + self.rng.below(500);
        self.leases.insert(lease, due);
        self.schedule.push(due, Moment::Expiry { lease, due });
    }

    fn expire(&mut self, lease: i64, due: u64) {
        if self.leases.get(&lease) == Some(&due) {
            self.leases.remove(&lease);
            let before = self.store.revision();
            let _gone_already = self.store.revoke(lease);
            self.learn(before);
        }
    }

    fn learn(&mut self, before: i64) {
        if self.store.revision() == before {
            return;
        }
        for kv in self
            .store
            .key_values()
            .filter(|kv| kv.mod_revision > before)
        {
            self.seen.insert(kv.key.clone(), kv.mod_revision);
            if self.shape.watched {
                let kv = (**kv).clone();
                self.history.events.push(Event {
                    kind: EventKind::Put,
                    kv,
                    prev_kv: None,
                });
            }
        }
    }
}

impl std::fmt::Display for History {
    /// Prints one line per operation.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (id, op) in self.ops.iter().enumerate() {
            let Op {
                client,
                member,
                call,
                ret,
                request,
                outcome,
            } = op;
            let request = serde_json::to_string(request).map_err(|_| std::fmt::Error)?;
            let outcome = serde_json::to_string(outcome).map_err(|_| std::fmt::Error)?;
            writeln!(
                f,
                "{id} c{client} {member} {call}..{ret} {request} {outcome}"
            )?;
        }
        Ok(())
    }
}
