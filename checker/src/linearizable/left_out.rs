//! Excludes responses that fit no order, so that they hide no other violation.
//!
//! Responses only restrict the possible orders, so removing some keeps every valid order valid. A contradiction in the
//! remaining history is therefore also a contradiction in the full history.

use super::operation::{Op, Operation, OperationId, Operations, Role};
use crate::history::{
    Asked, DeleteResponse, ErrorOrigin, ObservationRecord, Outcome, PutResponse, RangeResponse,
    Record, Request, Response, ResponseHeader, TxnOp, TxnOpResponse, TxnRequest, TxnResponse,
};
use crate::run::{ExcludedPart, LeftOut};

/// The maximum number of contradictory writes whose responses are excluded individually. If there are more, revisions
/// are no longer trusted, and nothing is checked from the first contradictory revision on.
const WRITES_MAX: usize = 8;

/// The maximum number of responses that are excluded for showing a revision that no request can have produced. If more
/// responses show that revision, it is assumed to exist.
const PHANTOMS_MAX: usize = 2;

impl LeftOut {
    /// A count that grows with every excluded response, used to tell whether a pass of the check excluded anything new.
    pub(super) fn size(&self) -> usize {
        let parts = self.answers.values().map(|part| *part as usize + 1);
        parts.sum::<usize>() + self.leases.len() + self.beyond.len()
    }

    pub(super) fn answer(&mut self, id: OperationId, part: ExcludedPart) {
        let known = self.answers.entry(id).or_insert(part);
        *known = part.max(*known);
    }

    /// Excludes the responses of contradictory writes, or, if there are too many, everything from their first revision
    /// on.
    pub(super) fn writes(&mut self, operations: &Operations, writes: &[Op]) {
        self.writes += writes.len();
        if self.writes <= WRITES_MAX {
            for op in writes {
                self.answer(operations.all[*op].id, ExcludedPart::Whole);
            }
            return;
        }
        let revision = |op: &Op| operations.all[*op].proves_revision();
        if let Some(first) = writes.iter().filter_map(revision).min() {
            self.end_at(operations, first);
        }
    }

    /// Like [`Self::writes`], for writes whose revisions are wrong. If there are too many, all later revisions are
    /// disputed too.
    pub(super) fn misordered_writes(&mut self, operations: &Operations, writes: &[Op], last: i64) {
        self.writes(operations, writes);
        let revision = |op: &Op| operations.all[*op].proves_revision();
        self.disputed.extend(writes.iter().filter_map(revision));
        if let Some(from) = self.from.filter(|_| self.writes > WRITES_MAX) {
            self.disputed
                .extend(from.max(operations.start.revision)..=last);
            let all = operations.all.iter().filter_map(Operation::proves_revision);
            self.disputed
                .extend(all.filter(|revision| *revision > last));
        }
    }

    /// Excludes the first response that shows a revision that no request can have produced or, if there are too many
    /// such responses, everything from that revision on.
    pub(super) fn phantom(&mut self, operations: &Operations, proof: Op, revision: i64) {
        self.phantoms += 1;
        if self.phantoms <= PHANTOMS_MAX {
            self.answer(operations.all[proof].id, ExcludedPart::Whole);
        } else {
            self.end_at(operations, revision);
        }
    }

    /// Ends the history at the first response that shows `revision` or a later one. Writes in progress at that time
    /// stay, with an unknown result: on a diverged member, they may have produced an earlier revision.
    pub(super) fn end_at(&mut self, operations: &Operations, revision: i64) {
        let is_beyond = |op: &&Operation| match op.role {
            Role::SawFuture(future) => future >= revision,
            // The compaction that caused the error may be excluded.
            Role::SawCompacted(_) => true,
            _ => op
                .proves_revision()
                .is_some_and(|proven| proven >= revision),
        };
        let beyond = operations.all.iter().filter(is_beyond).map(|op| op.id);
        self.beyond.extend(beyond);
        let all = || operations.all.iter();
        let proofs = all().filter(|op| op.proves_revision() >= Some(revision));
        self.unchecked_since = proofs.map(|op| op.ret).chain(self.unchecked_since).min();
        let unchecked =
            all().filter(|op| matches!(op.role, Role::Write(_)) && self.is_unchecked(op.ret));
        let revisions = unchecked.filter_map(Operation::proves_revision);
        self.from = revisions.chain([revision]).chain(self.from).min();
    }

    /// A copy of the history and the observations without the excluded parts.
    pub(crate) fn rest(
        &self,
        history: &[Record],
        observations: &[ObservationRecord],
    ) -> (Vec<Record>, Vec<ObservationRecord>) {
        let partly = |id| self.answers.get(&id) == Some(&ExcludedPart::ReturnedData);
        let wholly = |id, returned| {
            self.answers.get(&id) > Some(&ExcludedPart::ReturnedData)
                || self.beyond.contains(&id)
                || self.is_unchecked(returned)
        };
        let trim = |id, outcome: &mut Outcome| match (self.answers.get(&id), outcome) {
            (Some(ExcludedPart::ReturnedData), outcome) => strip_response(outcome),
            (
                Some(_),
                Outcome::Ok {
                    response: Response::Range(range),
                },
            ) => self.restore_leases(range),
            (
                Some(_),
                Outcome::Ok {
                    response: Response::Txn(txn),
                },
            ) => self.restore_txn_leases(txn),
            _ => {}
        };
        let keep = |record: &Record| {
            let mut record = record.clone();
            match &mut record {
                Record::Invoke(invoke) => {
                    let id = OperationId::History(invoke.id);
                    if self.is_unchecked(invoke.at) {
                        return None;
                    }
                    if partly(id) {
                        strip_request(&mut invoke.request);
                    }
                }
                Record::Return(end) => {
                    let id = OperationId::History(end.id);
                    if wholly(id, end.at) {
                        return None;
                    }
                    trim(id, &mut end.outcome);
                }
                Record::Watch(message) if self.is_unchecked(message.at) => return None,
                _ => {}
            }
            Some(record)
        };
        let keep_observed = |record: &ObservationRecord| {
            let mut record = record.clone();
            if let ObservationRecord::Asked(asked) = &mut record {
                let id = OperationId::Observation(asked.id);
                if self.is_unchecked(asked.at) {
                    return None;
                }
                if wholly(id, asked.until) {
                    make_unknown(asked);
                } else if partly(id) {
                    strip_request(&mut asked.request);
                }
                trim(id, &mut asked.outcome);
            }
            Some(record)
        };
        (
            history.iter().filter_map(keep).collect(),
            observations.iter().filter_map(keep_observed).collect(),
        )
    }

    fn restore_leases(&self, range: &mut RangeResponse) {
        for kv in range.kvs.iter_mut().filter(|kv| kv.lease == 0) {
            kv.lease = *self
                .leases
                .get(&(kv.key.clone(), kv.mod_revision))
                .unwrap_or(&0);
        }
    }

    fn restore_txn_leases(&self, txn: &mut TxnResponse) {
        for response in &mut txn.responses {
            match response {
                TxnOpResponse::Range(range) => self.restore_leases(range),
                TxnOpResponse::Txn(inner) => self.restore_txn_leases(inner),
                TxnOpResponse::Put(_) | TxnOpResponse::Delete(_) => {}
            }
        }
    }
}

/// Replaces the outcome with a timeout, which makes the result unknown.
fn make_unknown(asked: &mut Asked) {
    asked.outcome = Outcome::Error {
        code: 4,
        message: "left out".to_owned(),
        origin: ErrorOrigin::Deadline,
    };
}

/// Removes `prev_kv` flags and ranges from a write request, leaving only its effect.
fn strip_request(request: &mut Request) {
    match request {
        Request::Put(put) => put.prev_kv = false,
        Request::Delete(delete) => delete.prev_kv = false,
        Request::Txn(txn) => strip_txn_request(txn),
        _ => {}
    }
}

fn strip_txn_request(txn: &mut TxnRequest) {
    for branch in [&mut txn.success, &mut txn.failure] {
        branch.retain(|op| !matches!(op, TxnOp::Range(_)));
        for op in branch {
            match op {
                TxnOp::Range(_) => {}
                TxnOp::Put(put) => put.prev_kv = false,
                TxnOp::Delete(delete) => delete.prev_kv = false,
                TxnOp::Txn(inner) => strip_txn_request(inner),
            }
        }
    }
}

/// Removes previous key-values and range results from a write's response.
fn strip_response(outcome: &mut Outcome) {
    match outcome {
        Outcome::Ok {
            response: Response::Put(put),
        } => put.prev_kv = None,
        Outcome::Ok {
            response: Response::Delete(delete),
        } => delete.prev_kvs.clear(),
        Outcome::Ok {
            response: Response::Txn(txn),
        } => strip_txn_response(txn),
        _ => {}
    }
}

fn strip_txn_response(txn: &mut TxnResponse) {
    txn.responses
        .retain(|response| !matches!(response, TxnOpResponse::Range(_)));
    for response in &mut txn.responses {
        match response {
            TxnOpResponse::Range(_) => {}
            TxnOpResponse::Put(put) => *put = PutResponse::default(),
            TxnOpResponse::Delete(delete) => {
                *delete = DeleteResponse {
                    deleted: delete.deleted,
                    ..DeleteResponse::default()
                };
            }
            TxnOpResponse::Txn(inner) => {
                inner.header = ResponseHeader::default();
                strip_txn_response(inner);
            }
        }
    }
}
