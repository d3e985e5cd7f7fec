//! Normalises the responses of stores that differ from etcd in harmless details. Only the checker's input is changed,
//! not the stored records.

use std::collections::{BTreeMap, HashMap};

use checker::history::{
    Asked, Bytes, ErrorOrigin, Event, EventKind, Invoke, KeyValue, ObservationRecord, Outcome,
    Purpose, PutRequest, PutResponse, Record, Request, Response, Return, TxnOp, TxnOpResponse,
    TxnRequest, TxnResponse,
};
use checker::run::Recorded;
use scenarios::plan::Plan;
use scenarios::stores::{Feature, lacks};

/// Normalises the records of a plan's store to etcd's form.
pub(super) fn translate(plan: &Plan, recorded: &mut Recorded) {
    if lacks(plan, Feature::Details) {
        normalise_details(&mut recorded.history.list);
    }
    if lacks(plan, Feature::EmptyStart) {
        add_initial_puts(&mut recorded.observations.list);
    }
}

/// Adds the missing response of a transaction's put, and reduces delete events to key and revision. A transaction
/// that returns a key-value without a revision is treated as having an unknown outcome.
fn normalise_details(history: &mut [Record]) {
    let mut asked = HashMap::new();
    for at in 0..history.len() {
        let (before, rest) = history.split_at_mut(at);
        match &mut rest[0] {
            Record::Invoke(Invoke {
                id,
                request: Request::Txn(_),
                ..
            }) => drop(asked.insert(*id, at)),
            Record::Return(Return { id, outcome, .. }) => {
                let invoked = asked.remove(id).map(|at| &before[at]);
                if let Some(Record::Invoke(invoke)) = invoked
                    && let Request::Txn(txn) = &invoke.request
                    && let Outcome::Ok { response } = outcome
                    && let Response::Txn(reply) = response
                {
                    add_put_response(txn, reply);
                    if reply.responses.iter().any(lacks_revision) {
                        *outcome = unknown_outcome();
                    }
                }
            }
            Record::Watch(delivery) => {
                let events = delivery.response.events.iter_mut();
                events.for_each(strip_delete_event);
            }
            _ => {}
        }
    }
}

fn add_put_response(txn: &TxnRequest, reply: &mut TxnResponse) {
    if reply.succeeded
        && reply.responses.is_empty()
        && matches!(txn.success.as_slice(), [TxnOp::Put(_)])
    {
        let header = reply.header.clone();
        let put = PutResponse {
            header,
            prev_kv: None,
        };
        reply.responses.push(TxnOpResponse::Put(put));
    }
}

fn lacks_revision(reply: &TxnOpResponse) -> bool {
    match reply {
        TxnOpResponse::Range(reply) => reply.kvs.iter().any(|kv| kv.mod_revision == 0),
        _ => false,
    }
}

fn strip_delete_event(event: &mut Event) {
    if event.kind == EventKind::Delete {
        event.kv = KeyValue {
            key: event.kv.key.clone(),
            mod_revision: event.kv.mod_revision,
            ..Default::default()
        };
    }
}

fn unknown_outcome() -> Outcome {
    Outcome::Error {
        code: 4,
        message: "gauntlet: not reported as etcd reports it".to_owned(),
        origin: ErrorOrigin::Deadline,
    }
}

/// Explains the keys that a new store already contains at the harness's first read: inserts one put with an unknown
/// outcome for each existing revision.
fn add_initial_puts(observations: &mut Vec<ObservationRecord>) {
    let first = observations.iter().find_map(|record| match record {
        ObservationRecord::Asked(asked) if asked.purpose == Purpose::Setup => {
            match asked.outcome.response() {
                Some(Response::Range(reply)) => Some((asked.member.clone(), reply.clone())),
                _ => None,
            }
        }
        _ => None,
    });
    let Some((member, first)) = first else {
        return;
    };
    let held: BTreeMap<_, _> = first
        .kvs
        .into_iter()
        .map(|kv| (kv.mod_revision, kv))
        .collect();
    let numbers = observations.iter().filter_map(|record| match record {
        ObservationRecord::Asked(asked) => Some(asked.id + 1),
        _ => None,
    });
    let free = numbers.max().unwrap_or_default();
    let puts: Vec<_> = (2..=first.header.revision)
        .zip(free..)
        .map(|(revision, id)| {
            let put = match held.get(&revision) {
                Some(kv) => PutRequest {
                    key: kv.key.clone(),
                    value: kv.value.clone(),
                    ..Default::default()
                },
                None => PutRequest {
                    key: Bytes::from(format!("gauntlet/own/{revision}")),
                    ..Default::default()
                },
            };
            ObservationRecord::Asked(Asked {
                id,
                at: 0,
                until: 0,
                purpose: Purpose::Setup,
                round: 0,
                member: member.clone(),
                user: None,
                request: Request::Put(put),
                outcome: unknown_outcome(),
            })
        })
        .collect();
    observations.splice(0..0, puts);
}

#[cfg(test)]
mod tests {
    use checker::history::{RangeRequest, RangeResponse, ResponseHeader};

    use super::*;

    fn at(revision: i64) -> ResponseHeader {
        ResponseHeader {
            revision,
            ..Default::default()
        }
    }

    fn kv(key: &str, mod_revision: i64) -> KeyValue {
        KeyValue {
            key: key.into(),
            mod_revision,
            ..Default::default()
        }
    }

    #[test]
    fn responses_and_events_are_normalised_to_those_of_etcd() {
        let unrevised = RangeResponse {
            kvs: vec![kv("a", 0)],
            ..Default::default()
        };
        let mut history = Vec::new();
        for (id, (succeeded, responses)) in (0..).zip([
            (true, vec![]),
            (false, vec![TxnOpResponse::Range(unrevised)]),
        ]) {
            history.push(Record::Invoke(Invoke {
                id,
                at: 0,
                client: 1,
                member: "m1".into(),
                user: None,
                request: Request::Txn(TxnRequest {
                    success: vec![TxnOp::Put(PutRequest::default())],
                    failure: vec![TxnOp::Range(RangeRequest::default())],
                    ..Default::default()
                }),
            }));
            let response = Response::Txn(TxnResponse {
                header: at(3),
                succeeded,
                responses,
            });
            let outcome = Outcome::Ok { response };
            history.push(Record::Return(Return { id, at: 1, outcome }));
        }
        normalise_details(&mut history);
        let describe = |at: usize| match &history[at] {
            Record::Return(end) => end.outcome.response(),
            other => panic!("{other:?}"),
        };
        let Some(Response::Txn(reply)) = describe(1) else {
            panic!("{:?}", describe(1))
        };
        assert!(
            matches!(&reply.responses[..], [TxnOpResponse::Put(put)] if put.header.revision == 3)
        );
        assert_eq!(describe(3), None);

        let mut event = Event {
            kind: EventKind::Delete,
            kv: KeyValue {
                create_revision: 2,
                ..kv("a", 5)
            },
            prev_kv: None,
        };
        strip_delete_event(&mut event);
        assert_eq!(event.kv, kv("a", 5));
    }

    #[test]
    fn initial_keys_become_puts() {
        let reply = RangeResponse {
            header: at(3),
            kvs: vec![kv("health", 3)],
            more: false,
            count: 1,
        };
        let mut observations = vec![ObservationRecord::Asked(Asked {
            id: 7,
            at: 5,
            until: 6,
            purpose: Purpose::Setup,
            round: 0,
            member: "m1".into(),
            user: None,
            request: Request::Range(RangeRequest::default()),
            outcome: Outcome::Ok {
                response: Response::Range(reply),
            },
        })];
        add_initial_puts(&mut observations);
        let puts = observations.iter().filter_map(|record| match record {
            ObservationRecord::Asked(Asked {
                id,
                request: Request::Put(put),
                ..
            }) => Some((*id, put.key.to_string())),
            _ => None,
        });
        let wanted = [(8, "gauntlet/own/2".into()), (9, "health".into())];
        assert_eq!(puts.collect::<Vec<_>>(), wanted);
    }
}
