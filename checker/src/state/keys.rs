//! What real time alone implies about keys and compactions. Errors carry no revision by which to order them.

use std::collections::BTreeMap;

use super::{Change, Register, Window};
use crate::history::{Bytes, DeleteRequest, PutRequest, Request, Response, TxnOp};
use crate::model::bounds;
use crate::run::{Class, Op, Run};

/// For some keys, whether they certainly exist. A key with a lease never does, since it may expire.
pub(crate) struct KeyPresence<'a>(BTreeMap<&'a Bytes, Register<bool>>);

impl<'a> KeyPresence<'a> {
    pub(crate) fn of(run: &Run<'_>, keys: impl Iterator<Item = &'a Bytes>) -> Self {
        let start = run.start_state();
        let is_permanent = |key| start.get(key).is_some_and(|kv| kv.lease == 0);
        let mut changes = KeyChanges(
            keys.map(|key| (key, vec![Change::initial(is_permanent(key))]))
                .collect(),
        );
        for op in run.ops.iter().filter(|op| op.class != Class::Definite) {
            match (op.request, op.response()) {
                (Request::Put(put), _) => changes.put(op, put, true),
                (Request::Delete(delete), _) => changes.delete(op, delete),
                (Request::Txn(txn), Some(Response::Txn(response))) => {
                    changes.branch(op, txn.taken(response), true)
                }
                (Request::Txn(txn), _) => {
                    changes.branch(op, &txn.success, false);
                    changes.branch(op, &txn.failure, false);
                }
                _ => {}
            }
        }
        let registers = changes
            .0
            .into_iter()
            .map(|(key, changes)| (key, Register::from_iter(changes)));
        Self(registers.collect())
    }

    pub(crate) fn may_lack(&self, key: &Bytes, window: Window) -> bool {
        self.0
            .get(key)
            .is_none_or(|register| register.may(window, |exists| !exists))
    }
}

struct KeyChanges<'a>(BTreeMap<&'a Bytes, Vec<Change<bool>>>);

impl KeyChanges<'_> {
    fn branch(&mut self, op: &Op<'_>, branch: &[TxnOp], is_taken: bool) {
        for inner in branch {
            match inner {
                TxnOp::Put(put) => self.put(op, put, is_taken),
                TxnOp::Delete(delete) => self.delete(op, delete),
                TxnOp::Txn(txn) => {
                    self.branch(op, &txn.success, false);
                    self.branch(op, &txn.failure, false);
                }
                TxnOp::Range(_) => {}
            }
        }
    }

    fn put(&mut self, op: &Op<'_>, put: &PutRequest, is_taken: bool) {
        let is_permanent = put.lease == 0 && !put.ignore_lease;
        if (put.lease != 0 || is_permanent && is_taken)
            && let Some(changes) = self.0.get_mut(&put.key)
        {
            changes.push(Change::by(op, is_permanent));
        }
    }

    fn delete(&mut self, op: &Op<'_>, delete: &DeleteRequest) {
        if let Some(span) = bounds(&delete.key, &delete.range_end) {
            for (_, changes) in self.0.range_mut::<Bytes, _>(span) {
                changes.push(Change::by(op, false));
            }
        }
    }
}

/// The start of each compaction, in order, with the time by which it and all earlier ones had been applied.
pub(crate) struct Compactions(Vec<(u64, u64)>);

impl Compactions {
    pub(crate) fn of(run: &Run<'_>) -> Self {
        let requests = run.ops.iter().filter(|op| {
            matches!(op.request, Request::Compact { .. }) && op.class != Class::Definite
        });
        let mut spans = Vec::from_iter(requests.map(|op| (op.call, op.latest())));
        spans.extend(run.about.foreign_compactions.then_some((0, u64::MAX)));
        let start = run.start_state();
        spans.extend((start.maybe_compacted > 0).then_some((0, start.at)));
        spans.sort_unstable();
        let mut applied = 0;
        for (_, end) in &mut spans {
            applied = applied.max(*end);
            *end = applied;
        }
        Self(spans)
    }

    pub(crate) fn may_overlap(&self, window: Window) -> bool {
        let begun = self.0.partition_point(|(start, _)| *start <= window.until);
        self.0[..begun]
            .last()
            .is_some_and(|(_, applied)| *applied >= window.from)
    }
}
