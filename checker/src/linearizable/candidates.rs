//! Lists the writes with an unknown outcome that could have produced a gap (a revision that no acknowledged write has),
//! given their invocation times and the recorded responses.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use super::facts::{Facts, event_is_put};
use super::operation::{Op, Operations, Role};
use crate::history::{Bytes, EventKind, PutRequest, Request, TxnOp};
use crate::model::in_range;

/// An indeterminate write or lease expiry that may have produced a revision gap (a revision that no acknowledged write
/// has). Lower ranks are tried first.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    pub step: Step,
    pub rank: Rank,
}

/// The order in which writes are tried as the source of a revision: first those that a watch event supports, then
/// those whose put a later read needs soonest, then by invocation time.
pub(super) type Rank = (u8, i64, u64);

impl Candidate {
    pub(super) fn first(step: Step) -> Self {
        Self {
            step,
            rank: (0, 0, 0),
        }
    }

    /// The candidate that the store skipped the revision without changing a key. It is tried after the writes that
    /// responses require, and before the other writes with an unknown outcome.
    pub(super) fn skip() -> Self {
        Self {
            step: Step::Skip,
            rank: (1, i64::MAX, 0),
        }
    }

    pub(super) fn expiry(
        step: Step,
        operations: &Operations,
        revision: i64,
        keys: &BTreeSet<Bytes>,
    ) -> Self {
        let events = operations.events_at(revision);
        let has_event = events
            .iter()
            .any(|e| e.kind == EventKind::Delete && keys.contains(&e.kv.key));
        Self {
            step,
            rank: (u8::from(!has_event), i64::MAX, u64::MAX),
        }
    }
}

/// The operations and lease expiries that could have produced one gap, a revision that no acknowledged write has.
#[derive(Debug, Default)]
pub(super) struct GapCandidates {
    pub candidates: Vec<Candidate>,
    /// A bit mask of the leases whose expiry or revocation could have produced this revision, and of the keys that may
    /// be attached to them. Which of these leases are candidates depends on the store's state.
    pub leases: u128,
    /// A bit mask of the keys and leases that any candidate writes.
    pub any_writes: u128,
}

/// All writes with an unknown outcome and, for some of them, the revision that reads prove they produced.
pub(super) struct MaybeWrites {
    /// The writes with an unknown outcome, sorted by invocation time.
    maybe: Vec<Op>,
    /// Writes that must have produced a specific revision: each is the only possible source of a value that was read
    /// with that mod revision.
    tied: HashMap<Op, i64>,
}

impl MaybeWrites {
    pub(super) fn of(operations: &Operations, facts: &Facts) -> Self {
        let all = &operations.all;
        let changes_keys = |op: &Op| {
            all[*op].role == Role::MaybeWrite
                && !matches!(all[*op].request, Request::LeaseGrant { .. })
        };
        let mut maybe: Vec<Op> = (0..all.len()).filter(changes_keys).collect();
        maybe.sort_by_key(|op| (all[*op].call, *op));
        let mut tied = HashMap::new();
        for (gap, values) in &facts.gap_values {
            for shown in values {
                let writers = facts.maybe_puts.get(&(&shown.kv.key, &shown.kv.value));
                if let Some([only]) = writers.map(Vec::as_slice)
                    && !facts.maybe_ignore_value.contains(&shown.kv.key)
                {
                    // Of several revisions, the earlier ones may precede the history.
                    let latest = tied.entry(*only).or_insert(*gap);
                    *latest = (*gap).max(*latest);
                }
            }
        }
        Self { maybe, tied }
    }

    /// The revision that reads prove this write to have produced.
    pub(super) fn tied_to(&self, op: Op) -> Option<i64> {
        self.tied.get(&op).copied()
    }

    /// The number of indeterminate writes invoked at or before `time`.
    pub(super) fn called_by(&self, operations: &Operations, time: u64) -> usize {
        self.maybe
            .partition_point(|op| operations.all[*op].call <= time)
    }

    /// The indeterminate writes that could have produced `revision`, given their invocation times and the responses.
    pub(super) fn at(
        &self,
        operations: &Operations,
        facts: &Facts,
        revision: i64,
        deadline: u64,
    ) -> GapCandidates {
        let mut domain = GapCandidates::default();
        let shown = facts
            .gap_values
            .get(&revision)
            .map_or(&[][..], Vec::as_slice);
        let events = operations.events_at(revision);
        for index in &self.maybe[..self.called_by(operations, deadline)] {
            let op = &operations.all[*index];
            if self.tied_to(*index).is_some_and(|gap| gap != revision)
                || !operations.implied.allows(op.id, revision)
                || cannot_write(op.request, facts, revision, !shown.is_empty())
            {
                continue;
            }
            let mut writes = vec![false; shown.len()];
            let mut span_end = operations.implied.last(op.id);
            // A header with this revision is as good a hint as an event.
            let mut has_event = span_end == revision;
            op.each_put(|put| {
                for (value, written) in shown.iter().zip(&mut writes) {
                    *written |= value.kv.key == put.key
                        && (put.ignore_value || value.kv.value == put.value);
                }
                has_event |= events
                    .iter()
                    .any(|event| event_is_put(event, &put.key, &put.value));
                if let Some(span) = facts
                    .span(&put.key, revision)
                    .filter(|span| span.missing > 0)
                {
                    span_end = span_end.min(span.before);
                }
            });
            if writes.contains(&false) {
                continue;
            }
            if let Request::Delete(delete) = op.request {
                has_event |= events.iter().any(|event| {
                    event.kind == EventKind::Delete
                        && in_range(&event.kv.key, &delete.key, &delete.range_end)
                });
            }
            let rank = if op.call < operations.start.at {
                // Few writes of earlier segments take effect, and the newest are the most likely.
                (2 * u8::from(!has_event), span_end, u64::MAX - op.call)
            } else {
                (u8::from(!has_event), span_end, op.call)
            };
            domain.candidates.push(Candidate {
                step: Step::Op(*index),
                rank,
            });
        }
        domain.candidates.sort_by_key(|candidate| candidate.rank);
        domain
    }

    /// A hash of an operation. The fingerprint of a set of operations is the XOR of their hashes.
    pub(super) fn fingerprint(op: Op) -> u128 {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let low = hasher.hash_one((op, 1_u8));
        let high = hasher.hash_one((op, 2_u8));
        u128::from(high) << 64 | u128::from(low)
    }
}

/// Whether the observed key-values rule out that `request` produced `revision`.
fn cannot_write(request: &Request, facts: &Facts, revision: i64, is_shown: bool) -> bool {
    match request {
        Request::Put(put) => cannot_put(put, facts, revision),
        // A delete cannot have produced a revision that is some key-value's mod revision.
        Request::Delete(_) | Request::LeaseRevoke { .. } if is_shown => true,
        Request::Delete(delete) if delete.range_end.is_empty() => {
            facts.unchanged(&delete.key, revision).is_some()
                || facts.span(&delete.key, revision).is_some()
        }
        Request::Txn(txn) => {
            let cannot = |branch: &[TxnOp]| {
                let writes = |op: &TxnOp| !matches!(op, TxnOp::Range(_));
                let ruled_out =
                    |op: &TxnOp| matches!(op, TxnOp::Put(put) if cannot_put(put, facts, revision));
                !branch.iter().any(writes) || branch.iter().any(ruled_out)
            };
            cannot(&txn.success) && cannot(&txn.failure)
        }
        _ => false,
    }
}

fn cannot_put(put: &PutRequest, facts: &Facts, revision: i64) -> bool {
    facts.unchanged(&put.key, revision).is_some()
        || facts
            .span(&put.key, revision)
            .is_some_and(|span| span.missing <= 0)
}

/// One step of the linearization.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Step {
    Op(Op),
    Expiry {
        lease: i64,
        /// `None` for a lease of the start state.
        grant: Option<Op>,
    },
    /// A revision that changes no key in the model.
    Skip,
}
