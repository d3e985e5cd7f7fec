//! Normalises responses that differ from etcd's in details on which Kubernetes does not rely.

use std::collections::HashMap;

use checker::history::{
    ErrorOrigin, Event, EventKind, Invoke, KeyValue, Outcome, PutResponse, Record, Request,
    Response, Return, TxnOp, TxnOpResponse, TxnRequest, TxnResponse,
};

/// Adds the missing response of a transaction's put, and reduces delete events to key and revision. A transaction
/// that returns a key-value without a revision is treated as having an unknown outcome.
pub(crate) fn normalise(history: &mut [Record]) {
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
                events.for_each(strip_event);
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

fn strip_event(event: &mut Event) {
    // kine reports the new lease as the previous one. Without a version, a lease of 0 counts as unknown.
    if let Some(previous) = event.prev_kv.as_mut().filter(|kv| kv.version == 0) {
        previous.lease = 0;
    }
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

/// Treats the puts and deletes of transactions as if they had not asked for previous key-values.
pub(crate) fn ignore_txn_prev_kv(history: &mut [Record]) {
    for record in history {
        match record {
            Record::Invoke(Invoke {
                request: Request::Txn(txn),
                ..
            }) => clear_prev_kv_flags(txn),
            Record::Return(Return {
                outcome:
                    Outcome::Ok {
                        response: Response::Txn(txn),
                    },
                ..
            }) => clear_prev_kvs(txn),
            _ => {}
        }
    }
}

fn clear_prev_kv_flags(txn: &mut TxnRequest) {
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match op {
            TxnOp::Put(put) => put.prev_kv = false,
            TxnOp::Delete(delete) => delete.prev_kv = false,
            TxnOp::Txn(inner) => clear_prev_kv_flags(inner),
            TxnOp::Range(_) => {}
        }
    }
}

fn clear_prev_kvs(txn: &mut TxnResponse) {
    for response in &mut txn.responses {
        match response {
            TxnOpResponse::Put(put) => put.prev_kv = None,
            TxnOpResponse::Delete(delete) => delete.prev_kvs.clear(),
            TxnOpResponse::Txn(inner) => clear_prev_kvs(inner),
            TxnOpResponse::Range(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use checker::history::{PutRequest, RangeRequest, RangeResponse, ResponseHeader};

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
        normalise(&mut history);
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
        strip_event(&mut event);
        assert_eq!(event.kv, kv("a", 5));
    }
}
