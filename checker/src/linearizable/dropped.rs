//! Allows for the writes with an unknown outcome that a long run no longer tracks.
//!
//! Such a write can only have produced a revision that no known write accounts for. A contradiction is inconclusive if
//! it can follow from such a revision; all others remain violations.

use super::calls::{Calls, ranges};
use super::facts::Facts;
use super::operation::{Operations, Role};
use super::revisions::Revisions;
use super::search::{Mismatch, Reason, SearchOutcome};
use crate::history::{Bytes, DroppedWrites, Event, EventKind, KeyValue, Request, TxnOp};
use crate::model::{DifferenceKind, Refusal, in_range};
use crate::run::{Run, deletes};

pub(crate) const WHY: &str =
    "a write that timed out long ago, and is no longer tracked, may have taken effect";

/// The size of the Bloom filter: 64 KiB.
const FILTER_WORDS: usize = 1 << 14;

/// The two bits of an entry, each as an index and a mask. The filter is stored, so the hash (FNV-1a) must not change.
fn filter_bits(key: &[u8], value: &[u8]) -> [(usize, u32); 2] {
    let bytes = key.iter().chain(&[0]).chain(value).chain(&[0; 4]);
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    });
    [hash >> 20, hash >> 40].map(|bit| ((bit / 32) as usize % FILTER_WORDS, 1 << (bit % 32)))
}

fn contains(dropped: &DroppedWrites, key: &[u8], value: &[u8]) -> bool {
    let is_set = |(index, mask): (usize, u32)| {
        dropped
            .filter
            .get(index)
            .is_some_and(|word| word & mask != 0)
    };
    filter_bits(key, value).into_iter().all(is_set)
}

pub(crate) fn add(dropped: &mut DroppedWrites, request: &Request) {
    dropped.count += 1;
    dropped.deletes |=
        deletes(request).next().is_some() || matches!(request, Request::LeaseRevoke { .. });
    dropped.filter.resize(FILTER_WORDS, 0);
    let puts = request
        .puts()
        .map(|put| filter_bits(put.key.as_slice(), put.value.as_slice()));
    let grant = match request {
        Request::LeaseGrant { id, .. } => Some(filter_bits(&[], &id.to_le_bytes())),
        _ => None,
    };
    for (index, mask) in puts.chain(grant).flatten() {
        dropped.filter[index] |= mask;
    }
}

/// Whether a dropped write may have put this key-value. A put with `ignore_value` has an empty value.
pub(super) fn may_put(dropped: &DroppedWrites, kv: &KeyValue) -> bool {
    contains(dropped, kv.key.as_slice(), kv.value.as_slice())
        || contains(dropped, kv.key.as_slice(), &[])
}

/// The revisions that a dropped write can have produced.
pub(super) struct OpenGaps<'a, 's> {
    operations: &'s Operations<'a>,
    facts: &'s Facts<'a>,
    gaps: Vec<i64>,
}

impl<'a, 's> OpenGaps<'a, 's> {
    pub(super) fn of(
        operations: &'s Operations<'a>,
        revisions: &Revisions,
        facts: &'s Facts<'a>,
    ) -> Self {
        let dropped = &operations.start.dropped;
        let is_open = |gap: &i64| {
            let mut shown = facts.gap_values.get(gap).into_iter().flatten();
            let mut events = operations.events_at(*gap).iter();
            dropped.count > 0
                && shown.all(|shown| may_put(dropped, shown.kv))
                && events.all(|event| match event.kind {
                    EventKind::Put => may_put(dropped, &event.kv),
                    EventKind::Delete => dropped.deletes,
                })
        };
        Self {
            operations,
            facts,
            gaps: revisions.gaps().filter(is_open).collect(),
        }
    }

    /// Removes from a search's result the mismatches that a dropped write can explain, and returns the first one's
    /// revision.
    pub(super) fn excuse(
        &self,
        noted: &mut Vec<Mismatch<'a>>,
        found: &mut SearchOutcome<'a>,
    ) -> Option<i64> {
        let excused = noted.extract_if(.., |mismatch| self.may_explain(mismatch));
        let first = excused.map(|mismatch| mismatch.revision).min();
        let reached = match found {
            SearchOutcome::Contradiction(last) if !self.may_explain(last) => return None,
            SearchOutcome::Contradiction(last) => first.unwrap_or(last.revision),
            _ => first?,
        };
        *found = SearchOutcome::Inconclusive {
            reached,
            why: WHY.to_owned(),
        };
        Some(reached)
    }

    fn may_explain(&self, mismatch: &Mismatch<'a>) -> bool {
        let revision = mismatch.revision;
        let gaps = &self.gaps[..self.gaps.partition_point(|gap| *gap <= revision)];
        let may_have_changed = |key: &Bytes, since: i64| {
            let since = since.max(self.facts.settled(key, revision));
            let mut recent = gaps.iter().rev().take_while(|gap| **gap > since);
            recent.any(|gap| self.facts.unchanged(key, *gap).is_none())
        };
        let request = mismatch.op.map(|op| self.operations.all[op].request);
        match (&mismatch.why, request) {
            (Reason::Refused(Refusal::LeaseNotFound), Some(request))
                if self.may_grant_for(request) =>
            {
                true
            }
            (Reason::Answer(difference, ..), Some(request)) if !gaps.is_empty() => {
                let is_unlimited = ranges(request).all(|range| range.limit == 0);
                let is_presence = difference.kind == DifferenceKind::Presence && is_unlimited;
                if let Some(missing) = difference.expected.key_value().filter(|_| is_presence) {
                    return may_have_changed(&missing.key, missing.mod_revision - 1);
                }
                let inherited = self.operations.start.keys.iter().map(|kv| &kv.key);
                let mut keys = self.facts.keys.keys().copied().chain(inherited);
                keys.any(|key| touches(request, key) && may_have_changed(key, 0))
            }
            _ => !gaps.is_empty(),
        }
    }

    /// Whether a dropped grant may have created a lease that the request needs.
    fn may_grant_for(&self, request: &Request) -> bool {
        let is_dropped = |id: i64| contains(&self.operations.start.dropped, &[], &id.to_le_bytes());
        is_dropped(0)
            || request.puts().any(|put| is_dropped(put.lease))
            || matches!(request, Request::LeaseRevoke { id } if is_dropped(*id))
    }

    /// Whether a watch delivered an event that only a dropped write can have caused.
    fn has_stray_event(&self) -> bool {
        let Self {
            operations,
            facts,
            gaps,
        } = self;
        let is_explained = |event: &Event| {
            let key = &event.kv.key;
            if event.kind == EventKind::Put {
                return facts.maybe_puts.contains_key(&(key, &event.kv.value))
                    || facts.maybe_ignore_value.contains(key);
            }
            operations.start.get(key).is_some_and(|kv| kv.lease != 0)
                || operations.all.iter().any(|op| {
                    op.role == Role::MaybeWrite && may_delete(op.request, key)
                        || op
                            .request
                            .puts()
                            .any(|put| put.lease != 0 && put.key == *key)
                })
        };
        let mut events = gaps.iter().flat_map(|gap| operations.events_at(*gap));
        events.any(|event| !is_explained(event))
    }
}

fn may_delete(request: &Request, key: &Bytes) -> bool {
    deletes(request).any(|delete| in_range(key, &delete.key, &delete.range_end))
}

/// Whether a request reads, compares or writes a key in any branch.
pub(super) fn touches(request: &Request, key: &Bytes) -> bool {
    let mut compares = Vec::new();
    if let Request::Txn(txn) = request {
        compares.extend(&txn.compare);
        for op in txn.ops() {
            if let TxnOp::Txn(inner) = op {
                compares.extend(&inner.compare);
            }
        }
    }
    request.puts().any(|put| put.key == *key)
        || may_delete(request, key)
        || ranges(request).any(|range| in_range(key, &range.key, &range.range_end))
        || compares
            .iter()
            .any(|compare| in_range(key, &compare.key, &compare.range_end))
}

/// Whether a watch delivered an event that only a dropped write can have caused.
pub(crate) fn has_stray_event(run: &Run<'_>) -> bool {
    if run.start_state().dropped.count == 0 {
        return false;
    }
    let calls = Calls::of(&run.recorded.history.list, &run.recorded.observations.list);
    let operations = Operations::read(&calls);
    let revisions = Revisions::of(&operations);
    let facts = Facts::of(&operations, |revision| revisions.is_gap(revision));
    OpenGaps::of(&operations, &revisions, &facts).has_stray_event()
}
