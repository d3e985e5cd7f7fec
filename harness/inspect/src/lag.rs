//! Decides whether a member that has applied fewer entries than another only lags.
//!
//! Equal rows do not show that. A restore keeps a member's revisions, and often its IDs, but resets its Raft index. So
//! its rows can be a prefix of the others' although it is about to apply the same writes again. A member lags only if
//! it has the data that the other had *at its consistent index*. The other's replay shows that if it reaches back so
//! far. Otherwise the entries in between are applied to the member's database, and must yield the other's.
//!
//! If the keys at that index differ, the members have diverged, even though a snapshot from the leader might overwrite
//! the difference. If they cannot be compared, a note says so. After a restore, the result is then inconclusive, unless
//! both members have a write from after the restore at the same revision.

use std::ops::RangeInclusive;

use datadir::{Error, Wal};

use crate::compare::Participant;
use crate::replay::{self, Operations};

/// How a member's keys relate to those that a more advanced member had at the same index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lag {
    Confirmed,
    /// The member has writes of later entries. At its index, the other member had at most this revision.
    Ahead {
        at_most: i64,
    },
    /// The entries in between do not turn the member's data into the other's.
    Diverges,
    /// The entries in between are purged, or cannot be replayed.
    Unknown,
}

/// Compares two members whose rows agree. `earlier` has applied no more entries than `later`.
pub(crate) fn check(earlier: &Participant<'_>, later: &Participant<'_>) -> Result<Lag, Error> {
    let index = earlier.applied();
    let has_same_revision = earlier.revision() == later.revision();
    let has_no_entries = earlier.member.progress().1 == 0 && earlier.revision() == 1;
    if has_no_entries || has_same_revision && index == later.applied() {
        return Ok(Lag::Confirmed);
    }
    if !are_comparable(earlier, later) {
        return Ok(Lag::Unknown);
    }
    if earlier.member.has_restored_data()
        && let Some(at_most) = highest_revision_at(later, index)?
        && earlier.revision() > at_most
    {
        return Ok(Lag::Ahead { at_most });
    }
    let replay = later.verification.replay.as_ref();
    if replay.and_then(|replay| replay.revision_at(index)) == Some(earlier.revision()) {
        return Ok(Lag::Confirmed);
    }
    let Some(source) = &later.source else {
        return Ok(Lag::Unknown);
    };
    if has_same_revision
        && source.wal.covers(index, later.applied())
        && count_possible_writes(source.wal, index + 1..=later.applied())? == 0
    {
        return Ok(Lag::Confirmed);
    }
    let logged = earlier.member.report.last_entry;
    let replay = replay::replay_between(earlier.store, logged, later.store, source)?;
    Ok(match replay {
        Some(replay) if replay.mismatch.is_some() => Lag::Diverges,
        Some(_) => Lag::Confirmed,
        None => Lag::Unknown,
    })
}

/// Whether the members have one log, and neither differs from it. Otherwise the WALs have decided already.
fn are_comparable(left: &Participant<'_>, right: &Participant<'_>) -> bool {
    !left.verification.has_mismatch()
        && !right.verification.has_mismatch()
        && left.member.shares_log_with(right.member)
}

/// An upper bound for the revision that a member had after the entry at `index`.
fn highest_revision_at(member: &Participant<'_>, index: u64) -> Result<Option<i64>, Error> {
    let replay = member.verification.replay.as_ref();
    let replayed = replay.and_then(|replay| replay.highest_revision_at(index));
    let starts_empty = |wal: &&Wal| !wal.is_restored() && wal.covers(0, index);
    let Some(wal) = member.wal().filter(starts_empty) else {
        return Ok(replayed);
    };
    let writes = count_possible_writes(wal, 1..=index)?;
    Ok(replayed.or(Some(1 + writes.cast_signed())))
}

/// Whether a restore may have given two members different data without leaving a trace in the rows that both have.
/// A write since the restore rules that out, if both members still have it at the same revision.
pub(crate) fn may_hide_restore(
    earlier: &Participant<'_>,
    later: &Participant<'_>,
) -> Result<bool, Error> {
    let has_restore = earlier.member.has_restored_data() || later.member.has_restored_data();
    if !has_restore || !are_comparable(earlier, later) {
        return Ok(false);
    }
    let Some(wal) = earlier.wal() else {
        return Ok(true);
    };
    let has_no_write = wal.first() == 1 && count_possible_writes(wal, 1..=earlier.applied())? == 0;
    Ok(has_no_write || earlier.revision() <= later.store.meta.compacted())
}

/// Whether the entries that only `higher` has applied are too few to explain its higher revision.
pub(crate) fn lacks_revisions(
    lower: &Participant<'_>,
    higher: &Participant<'_>,
) -> Result<bool, Error> {
    let (from, to) = (lower.applied(), higher.applied());
    let gap = higher.revision().abs_diff(lower.revision());
    // A restore resets the index, so the indexes of backups are not ordered.
    let are_ordered = from == to || lower.member.is_data_dir() && higher.member.is_data_dir();
    if gap == 0 || from == 0 || !are_ordered {
        return Ok(false);
    }
    let Some(wal) = higher.wal().filter(|wal| wal.covers(from, to)) else {
        return Ok(gap > to.saturating_sub(from));
    };
    Ok(gap > count_possible_writes(wal, from.saturating_add(1)..=to)?)
}

/// Counts the entries that may add a revision. An entry adds at most one.
fn count_possible_writes(wal: &Wal, indexes: RangeInclusive<u64>) -> Result<u64, Error> {
    let mut writes = 0;
    for entry in wal.entries(indexes) {
        let request = entry?.request().unwrap_or_default();
        let operations = Operations::of(&request);
        let may_write = !operations.puts.is_empty() || !operations.deletes.is_empty();
        writes += u64::from(may_write || request.lease_revoke.is_some());
    }
    Ok(writes)
}
