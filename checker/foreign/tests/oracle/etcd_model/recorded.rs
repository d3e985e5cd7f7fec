//! Recorded requests as operations.

use std::collections::HashMap;

use api::errors::{is_compacted, is_future_revision};

use super::EtcdOp;
use checker::history::{ErrorOrigin, Outcome, Record, Request, Response, ResponseHeader};
use checker::model::{Refusal, is_serializable};
use checker::run::{Class, class_of};
use linearizability::Operation;

const NANOS: u64 = 1_000_000_000;

/// The operations of a recorded history, or of a prefix of one, on the key-value and lease API.
///
/// Renewals, and definite errors that reveal nothing about revisions, are left out. A lease may
/// therefore expire as soon as its original TTL has passed.
#[must_use]
pub(crate) fn etcd_history(records: &[Record]) -> Vec<Operation<EtcdOp<'_>>> {
    let mut returns: HashMap<u64, (u64, &Outcome)> = HashMap::new();
    for record in records {
        if let Record::Return(end) = record {
            returns.insert(end.id, (end.at, &end.outcome));
        }
    }
    let mut history = Vec::new();
    let mut push = |op, call, ret| history.push(Operation { op, call, ret });
    for record in records {
        let Record::Invoke(invoke) = record else {
            continue;
        };
        let (call, request) = (invoke.at, &invoke.request);
        if !is_modelled(request) {
            continue;
        }
        let (ret, received) = match returns.get(&invoke.id) {
            Some((at, outcome)) => (Some(*at), Some(*outcome)),
            None => (None, None),
        };
        let response = received.and_then(Outcome::response);
        if let Some(response) = response {
            push(EtcdOp::answered(request, response), call, ret);
            if let Response::Compact { header } = response
                && header.revision != ResponseHeader::UNRECORDED
            {
                push(EtcdOp::reached(header.revision), call, ret);
            }
        } else {
            match refusal(request, received) {
                Received::Unknown => push(EtcdOp::unknown(request), call, None),
                Received::Refusal(refusal) => {
                    push(EtcdOp::refused(request, refusal), call, ret);
                }
                Received::Nothing => continue,
            }
        }
        if let Request::LeaseGrant { id: asked, ttl } = request {
            let (lease, ttl) = match response {
                Some(Response::LeaseGrant {
                    id, ttl: granted, ..
                }) => (*id, *granted),
                _ => (*asked, *ttl),
            };
            if lease == 0 {
                continue;
            }
            let lives = u64::try_from(ttl).unwrap_or(0).saturating_mul(NANOS);
            let op = EtcdOp::expiry(lease);
            push(op, call.saturating_add(lives), None);
        }
    }
    history
}

enum Received {
    Unknown,
    Refusal(Refusal),
    Nothing,
}

fn refusal(request: &Request, received: Option<&Outcome>) -> Received {
    let Some(outcome) = received else {
        return Received::Unknown;
    };
    let (code, message) = match (outcome, class_of(request, outcome)) {
        (_, Class::Unknown) => return Received::Unknown,
        (
            Outcome::Error {
                code,
                message,
                origin: ErrorOrigin::Server,
            },
            _,
        ) => (*code, message),
        _ => return Received::Nothing,
    };
    let speaks_of_revisions = match request {
        Request::Range(_) | Request::Compact { .. } => true,
        Request::Txn(txn) => !is_serializable(txn),
        _ => false,
    };
    let is_local = matches!(request, Request::Range(range) if range.serializable);
    if is_compacted(code, message) && speaks_of_revisions {
        Received::Refusal(Refusal::Compacted)
    } else if is_future_revision(code, message) && speaks_of_revisions && !is_local {
        Received::Refusal(Refusal::FutureRevision)
    } else {
        Received::Nothing
    }
}

fn is_modelled(request: &Request) -> bool {
    matches!(
        request,
        Request::Range(_)
            | Request::Put(_)
            | Request::Delete(_)
            | Request::Txn(_)
            | Request::Compact { .. }
            | Request::LeaseGrant { .. }
            | Request::LeaseRevoke { .. }
    )
}
