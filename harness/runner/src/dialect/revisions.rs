//! Visits every revision in a run's requests and responses.

use checker::history::{
    Boundary, CompareResult, CompareTarget, KeyValue, LockRequest, LockResponse,
    MaintenanceRequest, ObservationRecord, Outcome, RangeRequest, Record, Request, Response,
    ResponseHeader, TxnOp, TxnOpResponse, TxnRequest, TxnResponse,
};
use checker::run::Recorded;

/// What a revision in a request or response stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// The revision at which one of the run's keys changed.
    Change,
    /// The revision of a state of the store, or an inclusive upper bound on revisions.
    State,
    /// An inclusive lower bound on revisions, such as a watch's start revision.
    Start,
    /// A revision that a transaction compares for equality.
    Operand,
}

type Visitor<'a> = &'a mut dyn FnMut(&mut i64, Role);

pub(crate) fn for_each_outcome(recorded: &mut Recorded, change: &mut dyn FnMut(&mut Outcome)) {
    for record in &mut recorded.history.list {
        if let Record::Return(end) = record {
            change(&mut end.outcome);
        }
    }
    for record in &mut recorded.observations.list {
        if let ObservationRecord::Asked(asked) = record {
            change(&mut asked.outcome);
        }
    }
}

pub(crate) fn visit(recorded: &mut Recorded, visitor: Visitor<'_>) {
    for_each_outcome(recorded, &mut |outcome| {
        if let Outcome::Ok { response } = outcome {
            visit_response(response, visitor);
        }
    });
    for record in &mut recorded.history.list {
        match record {
            Record::Invoke(invoke) => visit_request(&mut invoke.request, visitor),
            Record::Watch(message) => {
                let response = &mut message.response;
                visitor(&mut response.header.revision, Role::State);
                visitor(&mut response.compact_revision, Role::Start);
                for event in &mut response.events {
                    visit_kvs(
                        std::iter::once(&mut event.kv).chain(&mut event.prev_kv),
                        visitor,
                    );
                }
            }
            _ => {}
        }
    }
    let observations = &mut recorded.observations;
    for record in &mut observations.list {
        match record {
            ObservationRecord::Asked(asked) => visit_request(&mut asked.request, visitor),
            ObservationRecord::Boundary(Boundary {
                revision: Some(revision),
                ..
            }) => visitor(revision, Role::State),
            _ => {}
        }
    }
    for asked in observations
        .mark
        .iter_mut()
        .flat_map(|mark| &mut mark.in_flight)
    {
        visit_request(&mut asked.request, visitor);
    }
}

fn visit_request(request: &mut Request, visitor: Visitor<'_>) {
    match request {
        Request::Range(range) => visit_range(range, visitor),
        Request::Txn(txn) => visit_txn(txn, visitor),
        Request::Lock(LockRequest::Proclaim { leader, .. } | LockRequest::Resign { leader }) => {
            visitor(&mut leader.rev, Role::Operand)
        }
        Request::Compact { revision, .. }
        | Request::Maintenance(MaintenanceRequest::HashKv { revision }) => {
            visitor(revision, Role::State)
        }
        Request::Watch(watch) => visitor(&mut watch.start_revision, Role::Start),
        _ => {}
    }
}

fn visit_range(range: &mut RangeRequest, visitor: Visitor<'_>) {
    visitor(&mut range.revision, Role::State);
    visitor(&mut range.min_mod_revision, Role::Start);
    visitor(&mut range.max_mod_revision, Role::State);
    visitor(&mut range.min_create_revision, Role::Start);
    visitor(&mut range.max_create_revision, Role::State);
}

fn visit_txn(txn: &mut TxnRequest, visitor: Visitor<'_>) {
    for compare in &mut txn.compare {
        if let CompareTarget::Mod(revision) | CompareTarget::Create(revision) = &mut compare.target
        {
            let role = match compare.result {
                CompareResult::Greater => Role::State,
                CompareResult::Less => Role::Start,
                CompareResult::Equal | CompareResult::NotEqual => Role::Operand,
            };
            visitor(revision, role);
        }
    }
    for op in txn.success.iter_mut().chain(&mut txn.failure) {
        match op {
            TxnOp::Range(range) => visit_range(range, visitor),
            TxnOp::Txn(inner) => visit_txn(inner, visitor),
            TxnOp::Put(_) | TxnOp::Delete(_) => {}
        }
    }
}

fn visit_response(response: &mut Response, visitor: Visitor<'_>) {
    let (header, is_change): (&mut ResponseHeader, bool) = match response {
        Response::Range(range) => {
            visit_kvs(&mut range.kvs, visitor);
            (&mut range.header, false)
        }
        Response::Put(put) => {
            visit_kvs(&mut put.prev_kv, visitor);
            (&mut put.header, true)
        }
        Response::Delete(delete) => {
            visit_kvs(&mut delete.prev_kvs, visitor);
            (&mut delete.header, delete.deleted > 0)
        }
        Response::Txn(txn) => {
            let is_change = visit_txn_operations(txn, visitor);
            (&mut txn.header, is_change)
        }
        Response::Status(status) => (&mut status.header, false),
        Response::HashKv(hash) => {
            visitor(&mut hash.compact_revision, Role::State);
            visitor(&mut hash.hash_revision, Role::State);
            (&mut hash.header, false)
        }
        Response::Compact { header }
        | Response::LeaseGrant { header, .. }
        | Response::LeaseRevoke { header }
        | Response::LeaseKeepAlive { header, .. }
        | Response::LeaseTimeToLive { header, .. }
        | Response::Authenticate { header, .. }
        | Response::Auth { header }
        | Response::Cluster { header, .. }
        | Response::Defragment { header }
        | Response::MoveLeader { header }
        | Response::Alarms { header, .. }
        | Response::Downgrade { header, .. }
        | Response::Leases { header, .. }
        | Response::Accounts { header, .. }
        | Response::Snapshot { header, .. } => (header, false),
        Response::WatchEnd { .. } => return,
        Response::Lock(response) => return visit_lock(response, visitor),
        Response::Observe { messages } => {
            return messages
                .iter_mut()
                .for_each(|message| visit_lock(message, visitor));
        }
    };
    visitor(
        &mut header.revision,
        if is_change { Role::Change } else { Role::State },
    );
}

fn visit_lock(response: &mut LockResponse, visitor: Visitor<'_>) {
    visit_kvs(&mut response.kv, visitor);
    if let Some(leader) = &mut response.leader {
        visitor(&mut leader.rev, Role::Change);
    }
    visitor(&mut response.header.revision, Role::State);
}

/// Visits the responses to a transaction's operations. Returns whether any of them changed a key.
fn visit_txn_operations(txn: &mut TxnResponse, visitor: Visitor<'_>) -> bool {
    let mut is_change = false;
    for op in &mut txn.responses {
        let header = match op {
            TxnOpResponse::Range(range) => {
                visit_kvs(&mut range.kvs, visitor);
                &mut range.header
            }
            TxnOpResponse::Put(put) => {
                is_change = true;
                visit_kvs(&mut put.prev_kv, visitor);
                &mut put.header
            }
            TxnOpResponse::Delete(delete) => {
                is_change |= delete.deleted > 0;
                visit_kvs(&mut delete.prev_kvs, visitor);
                &mut delete.header
            }
            TxnOpResponse::Txn(inner) => {
                is_change |= visit_txn_operations(inner, visitor);
                &mut inner.header
            }
        };
        visitor(&mut header.revision, Role::State);
    }
    is_change
}

fn visit_kvs<'a>(kvs: impl IntoIterator<Item = &'a mut KeyValue>, visitor: Visitor<'_>) {
    for kv in kvs {
        visitor(&mut kv.create_revision, Role::Change);
        visitor(&mut kv.mod_revision, Role::Change);
    }
}
