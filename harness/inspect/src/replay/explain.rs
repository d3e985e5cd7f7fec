//! Explains a mismatch between a database and a replay: were entries skipped, or applied twice?
//!
//! The replay finds the first revision that differs. A cause is named only if the revisions from that one on are the
//! writes of later or of earlier entries.

use std::collections::HashMap;

use datadir::{Error, Member, Wal};
use reports::inspection::Wrong;

use super::contents::{load_store, put_digest, store_digest, stored_revisions};
use super::{PutIndex, Replay, catch_up};

/// Number of revisions that must match before a member is reported to have reapplied or skipped entries.
const MIN_MATCHES: usize = 5;
/// When a member's revisions are matched with WAL entries, the maximum distance between two matching entries. The
/// entries in between may have written nothing, or may be missing from the member.
const MAX_GAP: u64 = 50;

/// How a database differs from the WAL.
#[derive(Clone)]
pub(crate) struct Divergence {
    /// The index of the first WAL entry at which the database differs from the replay.
    pub(crate) entry: u64,
    /// The first revision that differs from the replay, unless a compaction may have removed an earlier one.
    pub(crate) first_revision: Option<i64>,
    pub(crate) wrong: Wrong,
    pub(crate) text: String,
}

impl Divergence {
    pub(super) fn lost(entry: u64, member: &Member) -> Self {
        let applied = member.meta.consistent_index;
        Self {
            entry,
            first_revision: None,
            wrong: Wrong::Lost { entry },
            text: format!(
                "its database has consistent index {applied}, but lacks the writes of entry {entry}, which it will never apply again"
            ),
        }
    }
}

/// Explains how a member's database differs from a replay of the WAL. Returns `None` if there is no mismatch, or if it
/// disappears when the member starts.
pub(super) fn explain(
    member: &Member,
    wal: &Wal,
    replay: &Replay,
) -> Result<Option<Divergence>, Error> {
    let Some(entry) = replay.mismatch else {
        return Ok(None);
    };
    let (revision, applied) = (member.revision()?, member.meta.consistent_index);
    let instead = replay.final_revision;
    let expected = replay.revision_after(applied);
    let puts = PutIndex::read(wal, wal.first())?;
    let (first, diverged) = read_diverged_puts(member, &puts, replay, entry)?;
    let found = find_skip_or_repeat(member, &puts, replay, first, &diverged)?;
    if found.is_none()
        && entry == applied
        && replay.mismatched_revision.is_none()
        && expected < revision
        && revision <= instead
        && let Some(mut store) = load_store(member, revision)?
    {
        catch_up(&mut store, member, wal, wal.last(), Some(replay))?;
        let becomes = store.revision();
        if becomes == instead && store_digest(&store) == replay.final_digest {
            return Ok(None);
        }
        let is_unapplied = |stored: &StoredPuts| stored.entries(&puts).any(|index| index > applied);
        if diverged.iter().all(is_unapplied) {
            let (from, to) = (applied + 1, replay.entry_reaching(revision));
            let entries = if from == to {
                format!("entry {from}")
            } else {
                format!("entries {from} to {to}")
            };
            return Ok(Some(Divergence {
                entry: from,
                first_revision: None,
                wrong: Wrong::Twice {
                    from,
                    to,
                    becomes,
                    instead,
                },
                text: format!(
                    "its database has the writes of WAL {entries}, but its consistent index is {applied}. At startup it applies them a second time, and reaches revision {becomes} instead of {instead}"
                ),
            }));
        }
    }
    let is_first = has_matched_before(member, replay, first);
    let first_revision = if is_first {
        replay.mismatched_revision
    } else {
        None
    };
    let text = match &found {
        Some(Wrong::Lost { entry }) => {
            return Ok(Some(Divergence {
                first_revision: Some(first),
                ..Divergence::lost(*entry, member)
            }));
        }
        Some(Wrong::Again {
            from,
            revision: since,
            ..
        }) => {
            let early = describe_earlier_entry(member, replay, *from, *since)?;
            if revision == expected {
                early
            } else {
                format!("{early}. It is at revision {revision}, but the WAL yields {expected}")
            }
        }
        Some(Wrong::Behind { by, compacted }) => format!(
            "its revisions are {by} lower than the WAL yields, since the compaction at revision {compacted} or earlier: it lost writes, or reused revisions"
        ),
        _ if entry == applied && revision != expected => {
            format!(
                "it is at revision {revision}, but the WAL yields {expected} at its consistent index {applied}"
            )
        }
        _ if entry == applied => {
            format!("its keys at revision {revision} differ from those that the WAL yields")
        }
        _ if !is_first => format!(
            "its data differs from the WAL since the compaction at revision {} or earlier",
            member.meta.compacted()
        ),
        _ => format!(
            "its revision {} differs from what WAL entry {entry} wrote",
            replay.revision_after(entry)
        ),
    };
    let wrong = found.unwrap_or(Wrong::Otherwise {
        instead: Some(instead),
    });
    Ok(Some(Divergence {
        entry,
        first_revision,
        wrong,
        text,
    }))
}

/// Whether the database is known to match the replay up to the revision before `first`. Otherwise, the divergence may
/// have begun in the compacted history.
fn has_matched_before(member: &Member, replay: &Replay, first: i64) -> bool {
    let compacted = member.meta.compacted();
    compacted <= replay.start_revision || compacted + 1 < first
}

/// Describes a revision that has the write of an earlier entry than in the replay. That proves a repetition only if the
/// write is stored twice: a member that accepts a request which the others reject also gets ahead of the replay.
fn describe_earlier_entry(
    member: &Member,
    replay: &Replay,
    entry: u64,
    revision: i64,
) -> Result<String, Error> {
    let original = replay.revision_after(entry);
    let mut writes = Vec::new();
    for stored in stored_revisions(member)? {
        let stored = stored?;
        if [original, revision].contains(&stored.revision) {
            writes.push(stored.put_digests());
        }
    }
    Ok(match writes.as_slice() {
        [first, second] if first == second => format!(
            "it applied WAL entry {entry} a second time: the write is at revisions {original} and {revision}"
        ),
        _ => format!(
            "its revision {revision} has the write of WAL entry {entry}, but a replay reaches that revision only at entry {}",
            replay.entry_reaching(revision)
        ),
    })
}

/// The puts of one stored revision.
struct StoredPuts {
    revision: i64,
    /// For each put, the digests that its request may have. There is at least one put.
    requests: Vec<Vec<u64>>,
}

impl StoredPuts {
    fn may_come_from(&self, puts: &PutIndex, index: u64) -> bool {
        let mut requests = self.requests.iter();
        requests.all(|digests| digests.iter().any(|digest| puts.has(index, *digest)))
    }

    /// The entries that may have written the revision.
    fn entries(&self, puts: &PutIndex) -> impl Iterator<Item = u64> {
        let digests = self.requests[0].iter();
        let entries = digests.flat_map(|digest| puts.entries_with(*digest));
        entries.filter(|index| self.may_come_from(puts, *index))
    }
}

/// Finds the first revision that differs from a replay with a mismatch at `entry`, and reads up to [`MIN_MATCHES`]
/// uncompacted revisions that have puts from there on.
fn read_diverged_puts(
    member: &Member,
    puts: &PutIndex,
    replay: &Replay,
    entry: u64,
) -> Result<(i64, Vec<StoredPuts>), Error> {
    let mut first = replay
        .mismatched_revision
        .unwrap_or(replay.revision_after(entry) + 1);
    // The replay compares nothing after the consistent index, so the revisions there may still be right.
    let is_uncompared =
        replay.mismatched_revision.is_none() && entry == member.meta.consistent_index;
    // A request with `ignore_value` has no value, and stores the key's previous one.
    let mut previous_puts = HashMap::new();
    let mut found = Vec::new();
    for stored in stored_revisions(member)? {
        let stored = stored?;
        let mut requests = Vec::new();
        for kv in stored.changes.values().flatten() {
            let with_value = put_digest(kv.key.as_slice(), kv.value.as_slice());
            let without_value = put_digest(kv.key.as_slice(), &[]);
            let mut digests = vec![with_value];
            if puts.entries_with(without_value).len() > 0
                && previous_puts.insert(without_value, with_value) == Some(with_value)
            {
                digests.push(without_value);
            }
            requests.push(digests);
        }
        let revision = stored.revision;
        if revision < first || revision <= member.meta.compacted() || requests.is_empty() {
            continue;
        }
        let stored = StoredPuts { revision, requests };
        if is_uncompared
            && found.is_empty()
            && stored.may_come_from(puts, replay.entry_reaching(revision))
        {
            first = revision + 1;
        } else {
            found.push(stored);
        }
        if found.len() == MIN_MATCHES {
            break;
        }
    }
    Ok((first, found))
}

/// Detects whether skipped or repeated WAL entries explain `first`, the first revision that differs from the replay.
/// `diverged` has the member's puts from that revision on.
fn find_skip_or_repeat(
    member: &Member,
    puts: &PutIndex,
    replay: &Replay,
    first: i64,
    diverged: &[StoredPuts],
) -> Result<Option<Wrong>, Error> {
    let compacted = member.meta.compacted();
    let has_matched = has_matched_before(member, replay, first);
    let lost = Wrong::Lost {
        entry: replay.entry_reaching(first),
    };
    let Some(first_puts) = diverged.first() else {
        let is_short = member.revision()? < replay.revision_after(member.meta.consistent_index);
        return Ok((has_matched && is_short).then_some(lost));
    };
    let revision = first_puts.revision;
    let at = replay.entry_reaching(revision);
    if first_puts.may_come_from(puts, at) {
        return Ok(None);
    }
    let continues_from = |from: &u64| {
        let mut next = *from + 1;
        diverged[1..].iter().all(|stored| {
            let index = (next..next + MAX_GAP).find(|index| stored.may_come_from(puts, *index));
            next = index.map_or(next, |index| index + 1);
            index.is_some()
        })
    };
    // If several entries fit, the one nearest to the replay's is taken.
    let candidates = || first_puts.entries(puts);
    if let Some(index) = candidates()
        .filter(|index| *index > at)
        .filter(continues_from)
        .min()
    {
        let by = replay.revision_after(index) - revision;
        return Ok(Some(if has_matched {
            lost
        } else {
            Wrong::Behind { by, compacted }
        }));
    }
    if diverged.len() < MIN_MATCHES || !has_matched {
        return Ok(None);
    }
    let from = candidates()
        .filter(|index| *index < at)
        .filter(continues_from)
        .max();
    Ok(from.map(|from| Wrong::Again {
        from,
        revision,
        instead: replay.final_revision,
    }))
}
