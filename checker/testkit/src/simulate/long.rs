//! A simulation with segment boundaries. Clients pause for each, while reads stay in flight, leases expire and writes
//! that timed out take effect.

use std::collections::BTreeMap;

use checker::history::*;
use checker::run::{Recorded, Records};

use super::{History, MILLI, Shape, Simulation};
use crate::builder::header;
use crate::cluster::{ALL, End, Sim, everything_at};
use crate::schedule::Moment;
use crate::segments::time_of;
use crate::wire::response;

const WATCH_ID: u64 = 1 << 32;

/// A simulated run that ends at a boundary.
#[derive(Clone, Debug, Default)]
pub struct LongRun {
    pub history: History,
    /// The messages of a lagging watch on all keys, if the shape has one.
    pub deliveries: Vec<WatchDelivery>,
    observations: Vec<ObservationRecord>,
    /// The keys as of the last delivery.
    delivered: BTreeMap<Bytes, KeyValue>,
}

/// Simulates a run whose segments have a random length of up to `segment_max` operations.
pub fn simulate_long(shape: &Shape, segment_max: usize) -> LongRun {
    let mut simulation = Simulation::new(&Shape {
        watched: false,
        ..shape.clone()
    });
    let mut run = LongRun::default();
    run.observations
        .extend(
            Sim::new()
                .observations
                .into_iter()
                .filter_map(|record| match record {
                    ObservationRecord::Membership { members, .. } => {
                        Some(ObservationRecord::Membership { at: 0, members })
                    }
                    _ => None,
                }),
        );
    let mut full = 1 + simulation.rng.index(segment_max);
    let mut boundary: Option<u64> = None;
    while let Some((now, moment)) = simulation.schedule.pop() {
        let sent = simulation.history.ops.len();
        if let Some(at) = boundary.take_if(|at| *at < now) {
            run.read_boundary(&mut simulation, at * MILLI + 1);
            if sent == shape.operations {
                break;
            }
            full = sent + 1 + simulation.rng.index(segment_max);
        }
        if matches!(moment, Moment::Call(_)) && sent >= full.min(shape.operations) {
            let at = *boundary.get_or_insert_with(|| simulation.quiet_time(now));
            simulation.schedule.push(at + 1, moment);
            continue;
        }
        let before = simulation.store.revision();
        simulation.step(now, moment);
        if shape.watched && simulation.store.revision() > before {
            run.deliver(&mut simulation, now);
        }
    }
    run.history = simulation.history;
    run
}

impl Simulation {
    /// The time by which all writes have returned or timed out; at the end of the run, all reads and events too.
    fn quiet_time(&self, now: u64) -> u64 {
        let ops = &self.history.ops;
        if ops.len() == self.shape.operations {
            return now + 10 * self.shape.spread;
        }
        let writes = ops
            .iter()
            .filter(|op| op.ret != u64::MAX && !matches!(op.request, Request::Range(_)));
        writes.map(|op| op.ret).fold(now, u64::max)
    }
}

impl LongRun {
    fn read_boundary(&mut self, simulation: &mut Simulation, since: u64) {
        let store = &mut simulation.store;
        let revision = store.revision();
        let leases = store.leases().map(|(id, _)| format!("{id:x}")).collect();
        let leases = Response::Leases {
            header: header(revision),
            leases,
        };
        let mut read = |purpose, member, pin| {
            let request = everything_at(false, pin);
            let keys = response(&request, &store.apply(&request).unwrap(), revision);
            (purpose, member, request, keys)
        };
        let mut requests = vec![
            read(Purpose::Boundary, "m1", 0),
            (Purpose::Boundary, "m1", Request::LeaseList, leases),
        ];
        requests.extend(
            ALL.iter()
                .map(|member| read(Purpose::ConvergenceContent, *member, revision)),
        );
        let mut at = since;
        for (purpose, member, request, response) in requests {
            self.observations.push(ObservationRecord::Asked(Asked {
                id: self.observations.len() as u64,
                at,
                until: at + 1,
                purpose,
                round: 0,
                member: member.to_owned(),
                user: None,
                request,
                outcome: Outcome::Ok { response },
            }));
            at += 2;
        }
        let boundary = Boundary {
            since,
            at,
            revision: Some(revision),
            healed: false,
        };
        self.observations
            .push(ObservationRecord::Boundary(boundary));
    }

    fn deliver(&mut self, simulation: &mut Simulation, now: u64) {
        let revision = simulation.store.revision();
        let keys = BTreeMap::from_iter(
            simulation
                .store
                .key_values()
                .map(|kv| (kv.key.clone(), (**kv).clone())),
        );
        let puts = keys
            .values()
            .filter(|kv| kv.mod_revision == revision)
            .map(|kv| (EventKind::Put, kv.clone()));
        let deletes = self
            .delivered
            .keys()
            .filter(|key| !keys.contains_key(*key))
            .map(|key| {
                (
                    EventKind::Delete,
                    KeyValue {
                        key: key.clone(),
                        mod_revision: revision,
                        ..KeyValue::default()
                    },
                )
            });
        let events = puts.chain(deletes).map(|(kind, kv)| Event {
            kind,
            kv,
            prev_kv: None,
        });
        let at = (now + simulation.rng.below(2 * simulation.shape.spread)) * MILLI;
        self.deliveries.push(WatchDelivery {
            id: WATCH_ID,
            at: self.deliveries.last().map_or(at, |last| last.at.max(at)),
            response: WatchResponse {
                header: header(revision),
                events: events.collect(),
                ..WatchResponse::default()
            },
        });
        self.delivered = keys;
    }

    /// The records of all segments. A request whose response was lost times out at once.
    pub fn records(&self) -> Recorded {
        let mut history = self.history.clone();
        for op in history.ops.iter_mut().filter(|op| op.outcome.is_none()) {
            (op.ret, op.outcome) = (op.call, Some(End::Timeout.outcome(|| unreachable!())));
        }
        let mut records = history.records();
        if !self.deliveries.is_empty() {
            let request = Request::Watch(WatchRequest {
                key: [0].into(),
                range_end: [0].into(),
                start_revision: 1,
                ..WatchRequest::default()
            });
            records.push(Record::Invoke(Invoke {
                id: WATCH_ID,
                at: 0,
                client: 99,
                member: "m1".to_owned(),
                user: None,
                request,
            }));
            records.extend(self.deliveries.iter().cloned().map(Record::Watch));
        }
        records.sort_by_key(time_of);
        if let Some(ObservationRecord::Boundary(last)) = self.observations.last() {
            records.retain(|record| time_of(record) <= last.at);
        }
        Recorded {
            history: Records::whole(records),
            observations: Records::whole(self.observations.clone()),
            ..Recorded::default()
        }
    }
}
