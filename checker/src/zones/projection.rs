//! Interprets a recorded history as operations on individual registers.
//!
//! The recorded operations imply the projected ones, so if the history is linearizable, so is its projection. An
//! operation on several keys, or one that both reads and writes, becomes one operation per key and part. Each spans the
//! original's whole interval, so all can take effect at the original's linearization point.
//!
//! | recorded | becomes |
//! | --- | --- |
//! | put, also in the branch that a transaction took | a write of the value |
//! | put with unknown result; each put in either branch of such a transaction | a write without return |
//! | linearizable range at the latest revision, also in a transaction | a read of each value returned |
//! | such a range of one key without filters that finds nothing | a read of the initial value, if the key never vanishes |
//! | previous key-value of a put or delete | a read of its value |
//! | acknowledged delete, for each key in its range | a write that is never read: the key is absent afterwards in any case |
//!
//! A key may *vanish* if any delete may have removed it, or if any put may have attached a lease, since expiries are
//! not recorded. Its absence then has several possible causes, so reads that find nothing are dropped. A value that
//! reappears after it was seen overwritten, or after an acknowledged delete, is still detected. These are ignored:
//! serializable reads, reads at a past revision, keys-only and count-only reads, guards, puts with `ignore_value`, and
//! requests that were rejected or failed without effect. The check skips a key if a value read from it was put twice.

use std::collections::BTreeMap;

use super::{Kind, Operation};
use crate::history::{
    Bytes, DeleteRequest, KeyValue, ObservationRecord, PutRequest, RangeRequest, RangeResponse,
    Record, Request, Response, TxnOp, TxnOpResponse, TxnRequest,
};
use crate::model::{bounds, is_serializable};
use crate::run::{Class, Op, OperationId, Paired};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Value<'a> {
    Put(&'a Bytes),
    /// The key is absent because of the delete at this index of [`Projection::origins`].
    Deleted(usize),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of recorded ranges, puts, deletes and transactions.
    pub recorded: u64,
    /// The number of recorded requests that were ignored because they were serializable or read at a past revision.
    pub local_or_past: u64,
    /// Reads of an absent key that were dropped because the key may have been deleted or have expired.
    pub absences: u64,
}

/// The operations on single keys that a recorded history implies.
#[derive(Clone, Debug, Default)]
pub struct Projection<'a> {
    pub operations: Vec<Operation<&'a Bytes, Value<'a>>>,
    /// The recorded operation from which each projected operation comes.
    pub origins: Vec<OperationId>,
    pub counts: Counts,
}

/// Projects the client history and the harness's own reads and writes onto individual keys.
pub fn project<'a>(history: &'a [Record], observations: &'a [ObservationRecord]) -> Projection<'a> {
    let mut ops = Paired::of(history, observations).ops;
    let on_keys = |request: &Request| {
        matches!(
            request,
            Request::Range(_) | Request::Put(_) | Request::Delete(_) | Request::Txn(_)
        )
    };
    // Keep the requests that succeeded or may have taken effect.
    ops.retain(|op| on_keys(op.request) && matches!(op.class, Class::Ok | Class::Unknown));
    let mut projector = Projector {
        vanishes: vanishing(&ops),
        projection: Projection::default(),
    };
    for asked in &ops {
        projector.projection.counts.recorded += 1;
        projector.project(asked);
    }
    projector.projection
}

/// For each key that was put, whether it may be deleted or expire.
fn vanishing<'a>(ops: &[Op<'a>]) -> BTreeMap<&'a Bytes, bool> {
    let mut vanishes = BTreeMap::new();
    for op in ops {
        op.request.puts().for_each(|put| {
            *vanishes.entry(&put.key).or_default() |= put.lease != 0;
        });
    }
    let mut delete = |delete: &DeleteRequest| {
        if let Some(range) = bounds(&delete.key, &delete.range_end) {
            let keys = vanishes.range_mut::<Bytes, _>(range);
            keys.for_each(|(_, vanishes)| *vanishes = true);
        }
    };
    for op in ops {
        match op.request {
            Request::Delete(request) => delete(request),
            Request::Txn(txn) => txn.ops().for_each(|op| {
                if let TxnOp::Delete(request) = op {
                    delete(request);
                }
            }),
            _ => {}
        }
    }
    vanishes
}

struct Projector<'a> {
    vanishes: BTreeMap<&'a Bytes, bool>,
    projection: Projection<'a>,
}

impl<'a> Projector<'a> {
    fn push(&mut self, asked: &Op<'a>, key: &'a Bytes, kind: Kind<Value<'a>>) {
        self.projection.operations.push(Operation {
            key,
            kind,
            call: asked.call,
            ret: asked.ret.filter(|_| asked.class == Class::Ok),
        });
        self.projection.origins.push(asked.id);
    }

    fn project(&mut self, asked: &Op<'a>) {
        match (asked.request, asked.response()) {
            (request, None) => request.puts().for_each(|put| self.put(asked, put)),
            (Request::Range(range), Some(_)) if range.serializable => {
                self.projection.counts.local_or_past += 1;
            }
            (Request::Range(range), Some(Response::Range(answer))) => {
                self.range(asked, range, answer);
            }
            (Request::Put(put), Some(Response::Put(answer))) => {
                self.previous(asked, answer.prev_kv.as_slice());
                self.put(asked, put);
            }
            (Request::Delete(delete), Some(Response::Delete(answer))) => {
                self.previous(asked, &answer.prev_kvs);
                self.delete(asked, delete);
            }
            (Request::Txn(txn), Some(Response::Txn(answer))) => {
                if is_serializable(txn) {
                    self.projection.counts.local_or_past += 1;
                } else {
                    self.branch(asked, txn, answer.succeeded, &answer.responses);
                }
            }
            _ => {}
        }
    }

    fn branch(
        &mut self,
        asked: &Op<'a>,
        txn: &'a TxnRequest,
        succeeded: bool,
        answers: &'a [TxnOpResponse],
    ) {
        let branch = if succeeded {
            &txn.success
        } else {
            &txn.failure
        };
        for (op, answer) in branch.iter().zip(answers) {
            match (op, answer) {
                (TxnOp::Range(range), TxnOpResponse::Range(answer)) => {
                    self.range(asked, range, answer);
                }
                (TxnOp::Put(put), TxnOpResponse::Put(answer)) => {
                    self.previous(asked, answer.prev_kv.as_slice());
                    self.put(asked, put);
                }
                (TxnOp::Delete(delete), TxnOpResponse::Delete(answer)) => {
                    self.previous(asked, &answer.prev_kvs);
                    self.delete(asked, delete);
                }
                (TxnOp::Txn(inner), TxnOpResponse::Txn(answer)) => {
                    self.branch(asked, inner, answer.succeeded, &answer.responses);
                }
                _ => {}
            }
        }
    }

    fn put(&mut self, asked: &Op<'a>, put: &'a PutRequest) {
        if !put.ignore_value {
            self.push(asked, &put.key, Kind::Write(Value::Put(&put.value)));
        }
    }

    fn delete(&mut self, asked: &Op<'a>, delete: &'a DeleteRequest) {
        let Some(range) = bounds(&delete.key, &delete.range_end) else {
            return;
        };
        let keys: Vec<&Bytes> = self
            .vanishes
            .range::<Bytes, _>(range)
            .map(|(k, _)| *k)
            .collect();
        for key in keys {
            let unique = self.projection.origins.len();
            self.push(asked, key, Kind::Write(Value::Deleted(unique)));
        }
    }

    fn previous(&mut self, asked: &Op<'a>, shown: &'a [KeyValue]) {
        for kv in shown {
            self.push(asked, &kv.key, Kind::Read(Some(Value::Put(&kv.value))));
        }
    }

    fn range(&mut self, asked: &Op<'a>, range: &'a RangeRequest, answer: &'a RangeResponse) {
        if range.revision > 0 {
            self.projection.counts.local_or_past += 1;
            return;
        }
        if range.keys_only || range.count_only {
            return;
        }
        self.previous(asked, &answer.kvs);
        if answer.kvs.is_empty() && range.range_end.is_empty() && !range.is_filtered() {
            if self.vanishes.get(&range.key).copied().unwrap_or(false) {
                self.projection.counts.absences += 1;
            } else {
                self.push(asked, &range.key, Kind::Read(None));
            }
        }
    }
}
