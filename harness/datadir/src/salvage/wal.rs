//! Applies a range of WAL entries, and states which writes are missing or uncertain.

use std::io;

use super::LISTED_MAX;
use super::apply::{Applier, Effect};
use super::contents::Contents;
use crate::Wal;

#[derive(Default)]
pub(super) struct AppliedEntries {
    /// The number of entries that changed something.
    pub(super) writes: u64,
    /// The number of `doubts`, at their start, about entries that members or releases apply differently.
    pub(super) ambiguities: usize,
    pub(super) doubts: Vec<String>,
}

impl AppliedEntries {
    /// Adds the entries of a WAL that reaches further, which settles the doubts about the end of the earlier one.
    pub(super) fn extend(&mut self, later: Self) {
        self.writes += later.writes;
        self.doubts.truncate(self.ambiguities);
        self.doubts.extend(later.doubts);
        self.ambiguities += later.ambiguities;
    }
}

/// Whether the WAL has every entry since the store was empty.
pub(super) fn is_whole(wal: &Wal) -> bool {
    wal.first() == 1 && wal.last() > 0 && !wal.is_restored()
}

/// Applies the entries after the database's consistent index, if the WAL has them.
pub(super) fn apply_tail(
    contents: &mut Contents,
    wal: &Wal,
    last_valid: u64,
    proven_commit: u64,
) -> io::Result<AppliedEntries> {
    let (first, last) = (wal.first(), wal.last());
    let problem = match contents.applied_index {
        None => format!(
            "The database's consistent index is lost, so the WAL (entries {first} to {last}) is not applied. The last writes may be missing."
        ),
        Some(applied) if last < applied => format!(
            "The WAL ends at entry {last}, before the database's consistent index {applied}: its end is lost, with any later writes."
        ),
        Some(applied) if !wal.covers(applied, last) => format!(
            "Entries {} to {} are in neither the database nor the WAL. They are lost, and the WAL's later entries up to {last} cannot be applied without them.",
            applied + 1,
            first - 1
        ),
        Some(_) => return replay(contents, wal, last_valid, proven_commit),
    };
    Ok(AppliedEntries {
        doubts: [problem].into_iter().chain(doubts_about_end(wal)).collect(),
        ..AppliedEntries::default()
    })
}

/// Applies the WAL entries up to `last_valid` that `contents` has not applied yet.
///
/// etcd saves the commit index lazily, so the last acknowledged writes of a killed member usually come after the saved
/// index. These entries are applied too, but are reported as uncertain if they come after `proven_commit`, the index
/// that other evidence shows to be committed.
pub(super) fn replay(
    contents: &mut Contents,
    wal: &Wal,
    last_valid: u64,
    proven_commit: u64,
) -> io::Result<AppliedEntries> {
    let first = contents.applied_index.unwrap_or(0).saturating_add(1);
    let commit = wal.commit.max(wal.commit_after_end).max(proven_commit);
    let mut applied = AppliedEntries::default();
    let (mut uncommitted, mut ambiguous) = (Vec::new(), 0);
    let mut applier = Applier::new(contents);
    for entry in wal.entries(first..=last_valid) {
        let entry = entry.map_err(io::Error::other)?;
        match applier.apply(&entry)? {
            Effect::Unchanged => {}
            Effect::Changed => {
                applied.writes += 1;
                if entry.index > commit {
                    uncommitted.push(entry.index);
                }
            }
            Effect::Ambiguous(why) => {
                ambiguous += 1;
                if ambiguous <= LISTED_MAX {
                    let doubt = format!("WAL entry {} {why}.", entry.index);
                    applied.doubts.push(doubt);
                }
            }
        }
    }

    if ambiguous > LISTED_MAX {
        let doubt = format!("Further uncertain entries: {}.", ambiguous - LISTED_MAX);
        applied.doubts.push(doubt);
    }
    applied.ambiguities = applied.doubts.len();
    let uncommitted = match uncommitted[..] {
        [] => None,
        [only] => Some(format!("The write in WAL entry {only} is")),
        [first, .., last] => Some(format!(
            "{} writes in WAL entries {first} to {last} are",
            uncommitted.len()
        )),
    };
    applied.doubts.extend(uncommitted.map(|writes| {
        format!(
            "{writes} included, but may never have been committed or acknowledged: the highest known commit index is {commit}."
        )
    }));
    applied.doubts.extend(doubts_about_end(wal));
    Ok(applied)
}

fn doubts_about_end(wal: &Wal) -> Option<String> {
    let (last, commit) = (wal.last(), wal.commit.max(wal.commit_after_end));
    let loss = if commit == last + 1 {
        format!("The committed entry {commit} is lost.")
    } else if commit > last {
        format!("The committed entries {} to {commit} are lost.", last + 1)
    } else {
        "Later entries are lost, if there are any.".to_owned()
    };
    match &wal.end_error {
        Some(error) => Some(format!(
            "The WAL cannot be read after entry {last} ({error}). {loss}"
        )),
        None => (commit > last).then_some(loss),
    }
}
