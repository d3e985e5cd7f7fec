//! Finds the revision and the WAL entry at which members diverged.
//!
//! A compaction removes rows, so the first rows that differ between databases may be a late consequence. A faulty
//! member's replay can still show the start. If none does, no entry is named.

use datadir::{Difference, Error, Wal};
use reports::inspection::{Inspection, Since, Wrong};

use crate::compare::{Conflict, Conflicts, Participant};
use crate::replay::Operations;
use crate::values::describe_entry;

/// Sets `found.since`. `faulty` has the participants that a WAL shows to be wrong, and `rows` the first rows that differ.
pub(crate) fn find(
    found: &mut Inspection,
    participants: &[Participant<'_>],
    faulty: &[&Participant<'_>],
    conflicts: &Conflicts,
    rows: Option<&Difference>,
) -> Result<(), Error> {
    let will_reapply = participants.iter().any(Participant::will_reapply);
    let revisions = conflicts.iter().filter_map(|(&(left, right), conflict)| {
        let revision = match conflict {
            Conflict::Rows(revision) => *revision,
            Conflict::Revision(revision) if !will_reapply => *revision,
            _ => return None,
        };
        let compacted = |index: usize| participants[index].store.meta.compacted();
        Some((revision, compacted(left).max(compacted(right))))
    });
    let Some((mut revision, compacted)) = revisions.min() else {
        return Ok(());
    };
    let rows = rows.filter(|rows| rows.revision == revision);
    // Among compacted revisions, rows also differ before the divergence: a put remains if its key's deletion was lost.
    let are_rows_first = revision > compacted.max(0) + 1
        || rows.is_some_and(|rows| is_altered_value(participants, rows));
    let replayed = faulty.iter().filter_map(|participant| {
        let divergence = participant.verification.divergence.as_ref()?;
        let first = divergence.first_revision?;
        (first <= revision || !are_rows_first).then_some((first, *participant))
    });
    let entry = if let Some((first, participant)) = replayed.min_by_key(|(first, _)| *first) {
        revision = first;
        replayed_entry(participant, revision).transpose()?.flatten()
    } else if are_rows_first {
        find_writer(participants, revision, rows)?
    } else {
        found.missing.push(format!(
            "Revisions up to {compacted} are compacted, so the files do not show at which revision or entry the members diverged."
        ));
        None
    };
    found.since = Some(Since {
        revision,
        entry: entry.as_ref().map(|entry| entry.index),
        request: entry.as_ref().and_then(describe_entry),
    });
    Ok(())
}

/// Whether the members wrote the same keys at a revision, and nothing suggests that their revisions are out of step. The
/// entry that wrote these keys then explains the difference, even if the revision is compacted.
fn is_altered_value(participants: &[Participant<'_>], rows: &Difference) -> bool {
    let keys = |written: &[(Vec<u8>, Vec<u8>)]| -> Vec<Vec<u8>> {
        written.iter().map(|(key, _)| key.clone()).collect()
    };
    let written = participants.iter().zip(&rows.written);
    let reached = written.filter(|(participant, _)| participant.revision() >= rows.revision);
    let key_lists: Vec<_> = reached.map(|(_, written)| keys(written)).collect();
    let is_in_step = |participant: &Participant<'_>| {
        let divergence = participant.verification.divergence.as_ref();
        let mut peers = participants.iter();
        divergence.is_none_or(|divergence| matches!(divergence.wrong, Wrong::Otherwise { .. }))
            && peers.all(|peer| {
                peer.applied() != participant.applied() || peer.revision() == participant.revision()
            })
    };
    key_lists.windows(2).all(|pair| pair[0] == pair[1]) && participants.iter().all(is_in_step)
}

/// The entry that wrote a revision in a member's replay. `None` if the replay does not include it.
fn replayed_entry(
    participant: &Participant<'_>,
    revision: i64,
) -> Option<Result<Option<datadir::Entry>, Error>> {
    let index = participant
        .verification
        .replay
        .as_ref()?
        .entry_of(revision)?;
    Some(participant.wal()?.entry(index))
}

/// The entry that wrote a revision, by a replay or else by the `rows` of that revision.
fn find_writer(
    participants: &[Participant<'_>],
    revision: i64,
    rows: Option<&Difference>,
) -> Result<Option<datadir::Entry>, Error> {
    let replayed = participants
        .iter()
        .find_map(|participant| replayed_entry(participant, revision));
    let mut entry = replayed.transpose()?.flatten();
    if let Some(rows) = rows {
        for wal in participants.iter().filter_map(Participant::wal) {
            if entry.is_none() {
                entry = find_entry(wal, rows)?;
            }
        }
    }
    Ok(entry)
}

/// Finds the WAL entry that wrote the keys and values that a member has at a revision. `None` if no entry or several
/// entries have these puts.
fn find_entry(wal: &Wal, rows: &Difference) -> Result<Option<datadir::Entry>, Error> {
    // For each member: the last matching index, and the number of matches.
    let mut matches = vec![(0, 0); rows.written.len()];
    for entry in wal.entries(0..=wal.last()) {
        let entry = entry?;
        let request = entry.request().unwrap_or_default();
        let puts = Operations::of(&request).puts;
        for (written, (index, count)) in rows.written.iter().zip(&mut matches) {
            // A put with `ignore_value` may store the value of an earlier match again.
            let is_put = |(key, value): &(Vec<u8>, Vec<u8>)| {
                let mut of_key = puts.iter().filter(|put| put.key == *key);
                of_key.any(|put| put.value == *value || put.ignore_value && *count > 0)
            };
            if !written.is_empty() && written.iter().all(is_put) {
                (*index, *count) = (entry.index, *count + 1);
            }
        }
    }
    let unique = matches.into_iter().filter(|(_, count)| *count == 1);
    unique
        .map(|(index, _)| index)
        .min()
        .map_or(Ok(None), |index| wal.entry(index))
}
