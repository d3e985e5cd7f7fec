//! Removes other writers' revisions from the records of a run on a shared cluster. Only the checker's input is changed.
//!
//! The revisions that changed the run's keys are renumbered 2, 3, 4, and so on, as in a new store. Any other revision
//! shows the same keys as the last of them before it, and gets that one's number.

use checker::history::{
    CompareResult, CompareTarget, ErrorOrigin, KeyValue, Mark, ObservationRecord, Outcome,
    RangeRequest, ReadError, Record, Request, Response, ResponseHeader, TxnOp, TxnOpResponse,
    TxnRequest, TxnResponse,
};
use checker::run::Recorded;

/// What a revision in a request or response stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// A change to the run's keys.
    Change,
    /// The state of the store, or an inclusive upper bound.
    State,
    /// An inclusive lower bound.
    Start,
    /// The operand of a test for equality.
    Operand,
}

type Visitor<'a> = &'a mut dyn FnMut(&mut i64, Role);

/// Renumbers the revisions of a run that recorded which of them are its own. Does nothing to any other run.
pub(super) fn hide(recorded: &mut Recorded) {
    let (mut own, mut known_until, mut is_complete) = (Vec::new(), None, false);
    for record in &recorded.observations.list {
        if let ObservationRecord::OwnRevisions(part) = record {
            own.extend(&part.revisions);
            (known_until, is_complete) = (Some(part.until), part.complete);
        }
    }
    let Some(known_until) = known_until else {
        return;
    };
    if !is_complete {
        truncate(recorded, known_until);
    }
    renumber(recorded, own);
}

/// Renumbers revisions consecutively, counting only those in `own` and those that the run's own writes returned.
fn renumber(recorded: &mut Recorded, mut own: Vec<i64>) {
    visit(recorded, &mut |revision, role| {
        own.extend((role == Role::Change && *revision > 0).then_some(*revision));
    });
    own.sort_unstable();
    own.dedup();
    forget_compactions(recorded);
    visit(recorded, &mut |revision, role| {
        if *revision <= 0 {
            return;
        }
        *revision = match (own.binary_search(revision), role) {
            (Ok(index), _) | (Err(index), Role::Start) => index as i64 + 2,
            // No key has this revision.
            (Err(_), Role::Operand) => -1,
            (Err(index), _) => index as i64 + 1,
        };
    });
}

/// Marks the records as truncated before the first response that shows a revision above `known_until`.
fn truncate(recorded: &mut Recorded, known_until: i64) {
    let is_late = |outcome: &Outcome| {
        let header = outcome.response().and_then(Response::header);
        header.is_some_and(|header| header.revision > known_until)
    };
    let of_clients = recorded
        .history
        .list
        .iter()
        .filter_map(|record| match record {
            Record::Return(end) if is_late(&end.outcome) => Some(end.at),
            Record::Watch(message) if message.response.header.revision > known_until => {
                Some(message.at)
            }
            _ => None,
        });
    let observations = &mut recorded.observations;
    let of_harness = observations.list.iter().filter_map(|record| match record {
        ObservationRecord::Asked(asked) if is_late(&asked.outcome) => Some(asked.until),
        _ => None,
    });
    let Some(first) = of_clients.chain(of_harness).min() else {
        return;
    };
    let at = first.saturating_sub(1);
    if observations.is_whole() {
        let why =
            "the watch that distinguishes the run's revisions from other writers' ended early";
        observations.trouble = Some(ReadError::Early { why });
        observations.mark = Some(Mark {
            at,
            ..Mark::default()
        });
    } else if let Some(mark) = &mut observations.mark {
        mark.at = mark.at.min(at);
    }
}

/// Makes the outcome of each compaction unknown. Compactions at different revisions may get the same number, and the
/// second would then have to fail.
fn forget_compactions(recorded: &mut Recorded) {
    for_each_outcome(recorded, &mut |outcome| {
        if matches!(outcome.response(), Some(Response::Compact { .. })) {
            *outcome = Outcome::Error {
                code: 4,
                message: "gauntlet: compactions of a shared cluster are not checked".to_owned(),
                origin: ErrorOrigin::Deadline,
            };
        }
    });
}

fn for_each_outcome(recorded: &mut Recorded, change: &mut dyn FnMut(&mut Outcome)) {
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

fn visit(recorded: &mut Recorded, visitor: Visitor<'_>) {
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
        if let ObservationRecord::Asked(asked) = record {
            visit_request(&mut asked.request, visitor);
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
        Request::Compact { revision, .. } => visitor(revision, Role::State),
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
        Response::HashKv(hash) => (&mut hash.header, false),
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
    };
    visitor(
        &mut header.revision,
        if is_change { Role::Change } else { Role::State },
    );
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

#[cfg(test)]
mod tests {
    use checker::history::{
        DeleteRequest, Invoke, OwnRevisions, PutRequest, PutResponse, RangeResponse, Return,
    };
    use checker::run::{About, Run};
    use checker::verdict::{Guarantee, Verdict};

    use super::*;

    fn header(revision: i64) -> ResponseHeader {
        ResponseHeader {
            revision,
            ..ResponseHeader::default()
        }
    }

    /// Judges a put at revision 510, a delete without a response, and a read at 900 that finds nothing.
    fn verdict(revisions: &[i64], until: i64, complete: bool) -> Verdict {
        let put = Request::Put(PutRequest {
            key: "k".into(),
            value: "v".into(),
            ..PutRequest::default()
        });
        let delete = Request::Delete(DeleteRequest {
            key: "k".into(),
            ..DeleteRequest::default()
        });
        let get = Request::Range(RangeRequest {
            key: "k".into(),
            ..RangeRequest::default()
        });
        let written = Response::Put(PutResponse {
            header: header(510),
            prev_kv: None,
        });
        let nothing = Response::Range(RangeResponse {
            header: header(900),
            ..RangeResponse::default()
        });
        let mut recorded = Recorded::default();
        for (id, (request, response)) in
            (0..).zip([(put, Some(written)), (delete, None), (get, Some(nothing))])
        {
            let history = &mut recorded.history.list;
            history.push(Record::Invoke(Invoke {
                id,
                at: 10 * id + 1,
                client: id as u32,
                member: "m1".into(),
                user: None,
                request,
            }));
            let outcome = response.map(|response| Outcome::Ok { response });
            let at = 10 * id + 5;
            history.extend(outcome.map(|outcome| Record::Return(Return { id, at, outcome })));
        }
        recorded
            .observations
            .list
            .push(ObservationRecord::OwnRevisions(OwnRevisions {
                revisions: revisions.to_vec(),
                until,
                complete,
                ..OwnRevisions::default()
            }));
        hide(&mut recorded);
        let mut run = Run::of(&recorded, About::default());
        let judgement = checker::judge::judge(&mut run, &checker::judge::Options::default());
        let mut checks = judgement.checks.iter();
        checks
            .find(|check| check.guarantee == Guarantee::Linearizable)
            .unwrap()
            .verdict
    }

    #[test]
    fn other_writers_revisions_explain_nothing() {
        assert_eq!(verdict(&[510, 700], 901, true), Verdict::Holds);
        assert_eq!(
            verdict(&[510], 901, true),
            Verdict::Violated,
            "the key vanished without a change"
        );
    }

    #[test]
    fn responses_after_the_watch_ended_are_not_judged() {
        assert_eq!(verdict(&[510], 600, false), Verdict::Inconclusive);
    }
}
