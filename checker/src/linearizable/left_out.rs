//! Excludes responses that fit no order, so that they hide no other violation.
//!
//! Answers only restrict the orders that are possible. So a history without some of them has every
//! order that it had with them: a contradiction found in the rest is one of the whole.

use std::collections::{BTreeMap, HashSet};

use super::operation::{Op, Operation, OperationId, Operations, Role};
use crate::history::{
    Asked, DeleteResponse, ErrorOrigin, ObservationRecord, Outcome, PutResponse, Record, Request,
    Response, ResponseHeader, TxnOp, TxnOpResponse, TxnRequest, TxnResponse,
};

/// Writes that contradict each other, at most, of which the answers alone are left out. With more
/// of them the order of revisions itself is lost, and nothing is judged from the first one on.
const WRITES_MAX: usize = 8;

/// Answers that prove a revision that nobody can have made, at most, that are left out. Where there
/// are more, that revision is there.
const PHANTOMS_MAX: usize = 2;

/// How much of an answer is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    /// What a write shows: previous key-values, and the ranges of its transaction. It keeps its
    /// place and its effect.
    Shown,
    /// All of it: the result is as unknown as if no answer had come.
    Whole,
}

/// What was left out of a history, to judge the rest of it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LeftOut {
    answers: BTreeMap<OperationId, Part>,
    /// Of the answers, those of writes that contradict other writes.
    writes: usize,
    phantoms: usize,
    from: Option<i64>,
    /// Operations that had their place at [`LeftOut::from`] or after it.
    beyond: HashSet<OperationId>,
}

impl LeftOut {
    pub fn is_empty(&self) -> bool {
        self.answers.is_empty() && self.from.is_none()
    }

    /// How many answers were, wholly or in part.
    pub fn answers(&self) -> usize {
        self.answers.len()
    }

    /// Whether an operation's answer was, wholly or in part.
    pub fn contains(&self, id: OperationId) -> bool {
        self.answers.contains_key(&id)
    }

    /// The revision from which on nothing was judged.
    pub fn from(&self) -> Option<i64> {
        self.from
    }

    /// Grows whenever something more is left out.
    pub(super) fn size(&self) -> usize {
        let whole = |part: &&Part| **part == Part::Whole;
        self.answers.len() + self.answers.values().filter(whole).count() + self.beyond.len()
    }

    /// Leaves an answer out.
    pub(super) fn answer(&mut self, id: OperationId, part: Part) {
        let known = self.answers.entry(id).or_insert(part);
        *known = part.max(*known);
    }

    /// Leaves out the answers of writes that contradict each other, or what they make and all that
    /// comes after it.
    pub(super) fn writes(&mut self, operations: &Operations, writes: &[Op]) {
        self.writes += writes.len();
        if self.writes <= WRITES_MAX {
            for op in writes {
                self.answer(operations.all[*op].id, Part::Whole);
            }
            return;
        }
        let revision = |op: &Op| operations.all[*op].proves_revision();
        if let Some(first) = writes.iter().filter_map(revision).min() {
            self.end_at(operations, first);
        }
    }

    /// Leaves out the first answer that proves a revision that nobody can have made, or all from
    /// that revision on.
    pub(super) fn phantom(&mut self, operations: &Operations, proof: Op, revision: i64) {
        self.phantoms += 1;
        if self.phantoms <= PHANTOMS_MAX {
            self.answer(operations.all[proof].id, Part::Whole);
        } else {
            self.end_at(operations, revision);
        }
    }

    /// Leaves out everything from a revision on.
    pub(super) fn end_at(&mut self, operations: &Operations, revision: i64) {
        let is_beyond = |op: &&Operation| match op.role {
            Role::SawFuture(future) => future >= revision,
            // The compaction may be among what is left out.
            Role::SawCompacted(_) => true,
            _ => op
                .proves_revision()
                .is_some_and(|proven| proven >= revision),
        };
        let beyond = operations.all.iter().filter(is_beyond).map(|op| op.id);
        self.beyond.extend(beyond);
        self.from = Some(revision);
    }

    /// The run without what was left out.
    pub(crate) fn rest(
        &self,
        history: &[Record],
        observations: &[ObservationRecord],
    ) -> (Vec<Record>, Vec<ObservationRecord>) {
        let partly = |id| self.answers.get(&id) == Some(&Part::Shown);
        let wholly = |id| self.answers.get(&id) == Some(&Part::Whole);
        let keep = |record: &Record| {
            let mut record = record.clone();
            match &mut record {
                Record::Invoke(invoke) => {
                    let id = OperationId::History(invoke.id);
                    if self.beyond.contains(&id) {
                        return None;
                    }
                    if partly(id) {
                        ask_for_nothing(&mut invoke.request);
                    }
                }
                Record::Return(end) => {
                    let id = OperationId::History(end.id);
                    if self.beyond.contains(&id) || wholly(id) {
                        return None;
                    }
                    if partly(id) {
                        show_nothing(&mut end.outcome);
                    }
                }
                _ => {}
            }
            Some(record)
        };
        let keep_observed = |record: &ObservationRecord| {
            let mut record = record.clone();
            if let ObservationRecord::Asked(asked) = &mut record {
                let id = OperationId::Observation(asked.id);
                if self.beyond.contains(&id) {
                    return None;
                }
                if partly(id) {
                    ask_for_nothing(&mut asked.request);
                    show_nothing(&mut asked.outcome);
                } else if wholly(id) {
                    forget(asked);
                }
            }
            Some(record)
        };
        (
            history.iter().filter_map(keep).collect(),
            observations.iter().filter_map(keep_observed).collect(),
        )
    }
}

/// Makes the result as unknown as if the harness had given up.
fn forget(asked: &mut Asked) {
    asked.outcome = Outcome::Error {
        code: 4,
        message: "left out".to_owned(),
        origin: ErrorOrigin::Deadline,
    };
}

/// Takes out of a write's request what it asks for besides its effect.
fn ask_for_nothing(request: &mut Request) {
    match request {
        Request::Put(put) => put.prev_kv = false,
        Request::Delete(delete) => delete.prev_kv = false,
        Request::Txn(txn) => writes_alone(txn),
        _ => {}
    }
}

fn writes_alone(txn: &mut TxnRequest) {
    for branch in [&mut txn.success, &mut txn.failure] {
        branch.retain(|op| !matches!(op, TxnOp::Range(_)));
        for op in branch {
            match op {
                TxnOp::Range(_) => {}
                TxnOp::Put(put) => put.prev_kv = false,
                TxnOp::Delete(delete) => delete.prev_kv = false,
                TxnOp::Txn(inner) => writes_alone(inner),
            }
        }
    }
}

/// The same for its answer.
fn show_nothing(outcome: &mut Outcome) {
    match outcome {
        Outcome::Ok {
            response: Response::Put(put),
        } => put.prev_kv = None,
        Outcome::Ok {
            response: Response::Delete(delete),
        } => delete.prev_kvs.clear(),
        Outcome::Ok {
            response: Response::Txn(txn),
        } => counts_alone(txn),
        _ => {}
    }
}

fn counts_alone(txn: &mut TxnResponse) {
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
                counts_alone(inner);
            }
        }
    }
}
