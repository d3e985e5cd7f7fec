//! Checks responses against what the earlier segments of a long run left.

use std::collections::BTreeMap;

use super::calls::{Call, Calls};
use super::content::Checks;
use super::operation::{Operation, Operations, Role};
use super::search::{Mismatch, Reason};
use crate::history::{Bytes, RangeRequest, Request, StartState};
use crate::model::{Store, in_range};
use crate::verdict::FindingKind;

pub(super) fn store(start: &StartState) -> Store {
    let leases = start.leases.iter().map(|lease| lease.id);
    Store::holding(start.revision, start.keys.clone(), leases)
}

/// Takes a response out of the segment's order if an earlier segment explains it. A read that was in flight at the
/// boundary is still compared with the state at its revision.
pub(super) fn role_in_segment(call: &Call<'_>, role: Role) -> Role {
    let start = call.start;
    let is_earlier = |revision| {
        call.at < start.at && (start.floor(call.at)..=start.revision).contains(&revision)
    };
    let is_read = matches!(call.request, Request::Range(_) | Request::Txn(_));
    match role {
        Role::Read(revision) if is_read && is_earlier(revision) => Role::LocalRead(revision),
        Role::SawFuture(revision) if is_earlier(revision.saturating_sub(1)) => Role::Nothing,
        Role::SawCompacted(revision) if revision <= start.maybe_compacted => Role::Nothing,
        _ => role,
    }
}

/// Whether an earlier segment has counted the operation. The harness's requests are recorded when they return.
pub(super) fn is_carried(start: &StartState, op: &Operation<'_>) -> bool {
    op.call < start.at && (op.client.is_some() || op.response().is_none())
}

/// How a response contradicts an earlier segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StartConflict {
    /// Its revision is too low.
    Stale,
    /// It rejects an existing revision as a future one.
    NotFuture,
    ReadCompacted,
    CompactedAgain,
}

impl StartConflict {
    pub(super) fn finding_kind(self) -> FindingKind {
        match self {
            Self::Stale => FindingKind::Inversion,
            Self::NotFuture => FindingKind::RealTime,
            Self::ReadCompacted => FindingKind::ReadCompacted,
            Self::CompactedAgain => FindingKind::CompactedTwice,
        }
    }
}

pub(super) fn conflict(start: &StartState, op: &Operation<'_>) -> Option<StartConflict> {
    if !start.is_inherited() {
        return None;
    }
    let floor = start.floor(op.call);
    match (op.role, op.request) {
        (Role::Write(revision), _) if revision <= floor => Some(StartConflict::Stale),
        (Role::Read(seen) | Role::Revoke(seen) | Role::Compaction(seen), _) if seen < floor => {
            Some(StartConflict::Stale)
        }
        (Role::SawFuture(revision), _) if revision <= floor => Some(StartConflict::NotFuture),
        (Role::Compaction(_) | Role::BareCompaction(_), Request::Compact { revision, .. }) => (1
            ..=start.compacted)
            .contains(revision)
            .then_some(StartConflict::CompactedAgain),
        (Role::Read(_) | Role::Write(_), _) => {
            let mut is_compacted = false;
            op.each_pinned(|range, _| is_compacted |= range.revision < start.compacted);
            is_compacted.then_some(StartConflict::ReadCompacted)
        }
        _ => None,
    }
}

/// Compares the reads of revisions before the start state with the keys at that time, as far as those are known.
pub(super) fn wrong_past_reads<'a>(
    operations: &Operations<'a>,
    checks: &Checks<'a>,
) -> impl Iterator<Item = Mismatch<'a>> {
    let start = operations.start;
    let unknown = checks.before(start.oldest_revision()).len();
    checks
        .before(start.revision)
        .iter()
        .skip(unknown)
        .filter_map(move |check| {
            let op = &operations.all[check.op];
            let range = check.range(op).map(|(range, _)| range);
            let mut store =
                past_store(start, check.revision, range).told_in_part(operations.partial);
            let difference = check.judge(op, &mut store).err()?;
            let part = check.locate(op, &mut store, &difference);
            Some(Mismatch {
                revision: check.revision,
                op: Some(check.op),
                why: Reason::Answer(difference, part, None),
            })
        })
}

/// Counts the reads that are too old for [`wrong_past_reads`].
pub(super) fn count_unknown_past_reads(calls: &Calls<'_>) -> usize {
    if !calls.start.is_inherited() {
        return 0;
    }
    let aside = Operations::of(calls.start, calls.aside());
    Checks::out_of_order(&aside)
        .before(calls.start.oldest_revision())
        .len()
}

/// The keys at an earlier revision: those in `range`, or else all.
fn past_store(start: &StartState, revision: i64, range: Option<&RangeRequest>) -> Store {
    let is_read =
        |key: &Bytes| range.is_none_or(|range| in_range(key, &range.key, &range.range_end));
    let below = range.map_or(0, |range| {
        start.keys.partition_point(|kv| kv.key < range.key)
    });
    let current = start.keys[below..].iter().take_while(|kv| is_read(&kv.key));
    let mut keys = BTreeMap::from_iter(current.map(|kv| (&kv.key, Some(kv))));
    let later = start
        .replaced
        .iter()
        .rev()
        .take_while(|change| change.revision > revision);
    for change in later.filter(|change| is_read(&change.key)) {
        keys.insert(&change.key, change.previous.as_ref());
    }
    Store::holding(
        revision,
        keys.into_values().flatten().cloned().collect(),
        [],
    )
}
