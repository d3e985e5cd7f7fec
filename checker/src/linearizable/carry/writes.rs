//! Selects the writes with an unknown outcome that can still take effect after a boundary.

use std::cmp::Reverse;

use hashbrown::{HashMap, HashSet};

use super::super::dropped;
use super::super::operation::{CallResult, Operation, OperationId, Role};
use super::super::tolerance::required_versions;
use super::Sealed;
use crate::history::{Bytes, EventKind, Request, StartState, TxnOp};
use crate::model::in_range;
use crate::run::Op;

/// The maximum number of writes carried into a segment. Each is a candidate for its revision gaps.
const WRITES_MAX: usize = 512;

/// The maximum [`payload`] of all carried writes.
const BYTES_MAX: usize = 8 << 20;

/// The size of the keys and values that a request puts.
pub(crate) fn payload(request: &Request) -> usize {
    request
        .puts()
        .map(|put| put.key.as_slice().len() + put.value.as_slice().len())
        .sum()
}

impl Sealed<'_, '_> {
    /// The writes that are the only source of a value that existed by the boundary, each with the first mod revision at
    /// which a response or event has that value.
    pub(super) fn applied_puts(&self, next: &StartState) -> HashMap<OperationId, i64> {
        let (start, all) = (self.operations.start, &self.operations.all);
        let mut sources = self.facts.maybe_puts.clone();
        sources.retain(|(key, value), ops| {
            ops.len() == 1 && start.get(key).is_none_or(|kv| kv.value != **value)
        });
        for op in all.iter().filter(|op| matches!(op.role, Role::Write(_))) {
            op.each_put(|put| drop(sources.remove(&(&put.key, &put.value))));
        }
        let shown = self.facts.shown.iter().filter(|shown| shown.with_value);
        let events = self
            .calls
            .events()
            .filter(|event| event.kind == EventKind::Put);
        let mut applied = HashMap::new();
        for kv in shown
            .map(|shown| shown.kv)
            .chain(events.map(|event| &event.kv))
        {
            if (start.revision + 1..=next.revision).contains(&kv.mod_revision)
                && let Some(ops) = sources.get(&(&kv.key, &kv.value))
            {
                let first = applied.entry(all[ops[0]].id).or_insert(kv.mod_revision);
                *first = kv.mod_revision.min(*first);
            }
        }
        applied
    }

    /// Returns the newest writes that can still take effect, and summarises the others in `next`.
    pub(super) fn unresolved_writes(
        &self,
        applied: &HashSet<OperationId>,
        next: &mut StartState,
    ) -> Vec<OperationId> {
        // Implied writes are derived again from their calls.
        let is_implied = |id| self.run.op(id).is_some_and(Op::is_implied);
        let mut writes = Vec::from_iter(self.operations.all.iter().filter(|op| {
            can_take_effect(op, next) && !applied.contains(&op.id) && !is_implied(op.id)
        }));
        writes.sort_by_key(|op| Reverse((op.call, op.id)));
        next.dropped = self.operations.start.dropped.clone();
        let (mut kept, mut bytes) = (Vec::new(), 0);
        for op in writes {
            bytes += payload(op.request);
            if kept.len() < WRITES_MAX && bytes <= BYTES_MAX {
                kept.push(op.id);
            } else if let Role::MaybeCompaction(revision) = op.role {
                next.maybe_compacted = next.maybe_compacted.max(revision);
            } else {
                dropped::add(&mut next.dropped, op.request);
            }
        }
        kept
    }
}

fn can_take_effect(op: &Operation<'_>, next: &StartState) -> bool {
    // A key never returns to an earlier mod revision.
    let is_outdated = |(key, modified): (&Bytes, i64)| {
        (1..=next.revision).contains(&modified)
            && next
                .ranges
                .iter()
                .any(|range| in_range(key, &range.key, &range.range_end))
            && next.get(key).is_none_or(|kv| kv.mod_revision > modified)
    };
    match (op.role, op.request) {
        (Role::MaybeWrite, Request::Txn(txn)) => {
            TxnOp::all_of(&txn.failure).any(TxnOp::writes)
                || !required_versions(txn).any(is_outdated)
        }
        (Role::MaybeWrite, _) => true,
        (Role::MaybeCompaction(revision), _) => revision > next.compacted,
        (_, Request::LeaseGrant { .. }) => op.seen == CallResult::Unknown,
        _ => false,
    }
}
