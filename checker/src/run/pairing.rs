//! Pairs calls with their returns.

use hashbrown::HashMap;

use super::{About, Class, LeftOut, Op, OperationId, Recorded, Run, Watch, class_of};
use crate::history::{ObservationRecord, Record, Request, Return, WatchDelivery};

/// Counts of inconsistencies in the recording itself. Each must be 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Oddities {
    /// The number of IDs that more than one invocation uses.
    pub ids_twice: u64,
    /// The number of returns and watch messages for which there is no earlier invocation.
    pub returns_without_invocation: u64,
    /// The number of operations that have a second return record.
    pub returns_twice: u64,
    /// The number of returns whose time is before that of their invocation.
    pub returns_before_invocation: u64,
    /// The number of requests that a client sent while it still waited for another; watches do not count.
    pub two_in_flight: u64,
}

/// All requests with their responses: first the clients' (`history.jsonl`), then the harness's (`observations.jsonl`).
#[derive(Default)]
pub(crate) struct Paired<'a> {
    pub ops: Vec<Op<'a>>,
    /// The index of each operation in `ops`.
    places: HashMap<OperationId, usize>,
    messages: HashMap<OperationId, Vec<&'a WatchDelivery>>,
    /// The number of client operations at the start of `ops`.
    traffic: usize,
    oddities: Oddities,
}

impl<'a> Run<'a> {
    pub fn of(recorded: &'a Recorded, about: About) -> Self {
        let Paired {
            ops,
            places,
            mut messages,
            traffic,
            oddities,
        } = Paired::of(&recorded.history.list, &recorded.observations.list);
        let watches = ops.iter().filter_map(|op| match op.request {
            Request::Watch(request) => Some(Watch {
                op: *op,
                request,
                messages: messages.remove(&op.id).unwrap_or_default(),
            }),
            _ => None,
        });
        Self {
            recorded,
            about,
            local_windows: std::sync::OnceLock::new(),
            effects: std::sync::OnceLock::new(),
            earlier: Default::default(),
            end: None,
            left: None,
            conformance: super::Conformance::default(),
            watches: watches.collect(),
            oddities,
            left_out: LeftOut::default(),
            stop: None,
            wal: Vec::new(),
            early_expiry: None,
            unjudged_members: Default::default(),
            traffic,
            steps: recorded.steps(),
            places,
            ops,
        }
    }
}

impl<'a> Paired<'a> {
    pub(crate) fn of(history: &'a [Record], observations: &'a [ObservationRecord]) -> Self {
        let mut this = Self::default();
        this.ops.reserve(history.len() / 2);
        this.places.reserve(history.len() / 2);
        for record in history {
            match record {
                Record::Invoke(invoke) => this.call(Op {
                    id: OperationId::History(invoke.id),
                    client: Some(invoke.client),
                    purpose: None,
                    member: &invoke.member,
                    user: invoke.user.as_deref(),
                    call: invoke.at,
                    ret: None,
                    request: &invoke.request,
                    outcome: None,
                    class: Class::Unknown,
                }),
                Record::Return(end) => this.ret(end),
                Record::Watch(delivery) => {
                    let id = OperationId::History(delivery.id);
                    if this.places.contains_key(&id) {
                        this.messages.entry(id).or_default().push(delivery);
                    } else {
                        this.oddities.returns_without_invocation += 1;
                    }
                }
                Record::Header(_) | Record::Footer(_) => {}
            }
        }
        this.traffic = this.ops.len();
        this.oddities.two_in_flight = overlaps(&this.ops);
        for record in observations {
            if let ObservationRecord::Asked(asked) = record {
                this.call(Op {
                    id: OperationId::Observation(asked.id),
                    client: None,
                    purpose: Some(asked.purpose),
                    member: &asked.member,
                    user: asked.user.as_deref(),
                    call: asked.at,
                    ret: Some(asked.until),
                    request: &asked.request,
                    outcome: Some(&asked.outcome),
                    class: class_of(&asked.request, &asked.outcome),
                });
            }
        }
        this
    }

    fn call(&mut self, op: Op<'a>) {
        if self.places.insert(op.id, self.ops.len()).is_some() {
            self.oddities.ids_twice += 1;
        }
        self.ops.push(op);
    }

    fn ret(&mut self, end: &'a Return) {
        let Some(place) = self.places.get(&OperationId::History(end.id)) else {
            self.oddities.returns_without_invocation += 1;
            return;
        };
        let op = &mut self.ops[*place];
        if op.ret.is_some() {
            self.oddities.returns_twice += 1;
            return;
        }
        if end.at < op.call {
            self.oddities.returns_before_invocation += 1;
        }
        op.ret = Some(end.at);
        op.outcome = Some(&end.outcome);
        op.class = class_of(op.request, &end.outcome);
    }
}

fn overlaps(ops: &[Op<'_>]) -> u64 {
    let mut busy_until: HashMap<Option<u32>, u64> = HashMap::new();
    let unary = ops
        .iter()
        .filter(|op| !matches!(op.request, Request::Watch(_)));
    let overlapping = unary.filter(|op| {
        let until = busy_until.insert(op.client, op.ret.unwrap_or(u64::MAX));
        until.is_some_and(|until| op.call < until)
    });
    overlapping.count() as u64
}

#[cfg(test)]
mod tests {
    use crate::history::{Invoke, Outcome, PutRequest, Response};
    use crate::run::Records;

    use super::*;

    fn invoke(id: u64, at: u64) -> Record {
        Record::Invoke(Invoke {
            id,
            at,
            client: 1,
            member: "m1".into(),
            user: None,
            request: Request::Put(PutRequest::default()),
        })
    }

    fn returned(id: u64, at: u64) -> Record {
        let outcome = Outcome::Ok {
            response: Response::Put(Default::default()),
        };
        Record::Return(Return { id, at, outcome })
    }

    #[test]
    fn inconsistent_records_are_counted() {
        let recorded = Recorded {
            history: Records::whole(vec![
                invoke(0, 10),
                returned(0, 5),
                returned(0, 12),
                returned(9, 12),
                invoke(1, 20),
                invoke(2, 21),
            ]),
            ..Recorded::default()
        };
        let run = Run::of(&recorded, About::default());
        let expected = Oddities {
            ids_twice: 0,
            returns_without_invocation: 1,
            returns_twice: 1,
            returns_before_invocation: 1,
            two_in_flight: 1,
        };
        assert_eq!(run.oddities, expected);
        let classes: Vec<_> = run.ops.iter().map(|op| op.class).collect();
        assert_eq!(classes, [Class::Ok, Class::Unknown, Class::Unknown]);
    }
}
