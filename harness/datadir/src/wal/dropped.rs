//! Reads the entries that starts with `--force-new-cluster` have dropped.
//!
//! Such a start reuses the indexes after the commit index to remove the other members. etcd only appends to its WAL files,
//! so they still have the records of the old entries.

use super::gaps::BeforeGaps;
use super::{EntryRun, Wal};
use crate::{Entry, Error};

/// The entries from index `first` on, as they were before a forced start.
#[derive(Debug)]
pub(super) struct DroppedTail {
    first: u64,
    runs: Vec<EntryRun>,
}

impl Wal {
    /// For each forced start that dropped entries, latest first, these entries in order.
    pub fn dropped_tails(
        &self,
    ) -> impl Iterator<Item = impl Iterator<Item = Result<Entry, Error>>> {
        self.dropped.iter().rev().map(|tail| {
            let entries = tail
                .runs
                .iter()
                .flat_map(|run| self.read_run(run, run.last));
            entries.filter(|entry| !entry.as_ref().is_ok_and(|entry| entry.index < tail.first))
        })
    }

    /// A view of this WAL for a replay, with `entries` in place of those that have their indexes.
    pub fn with_entries(&self, entries: impl Iterator<Item = Entry>) -> Self {
        Self {
            files: self.files.clone(),
            votes: self.votes.clone(),
            snapshots: self.snapshots.clone(),
            changes: self.changes.clone(),
            runs: self.runs.clone(),
            end_error: None,
            dropped: Vec::new(),
            before_gaps: BeforeGaps::default(),
            substitutes: entries.map(|entry| (entry.index, entry)).collect(),
            ..*self
        }
    }

    /// Remembers the entries that `entry` is about to overwrite, if a forced start wrote it.
    pub(super) fn note_dropped_tail(&mut self, entry: &Entry) {
        let first = entry.index;
        let runs = &self.runs[self.runs.partition_point(|run| run.last < first)..];
        if !runs.is_empty() && entry.forced_removal().is_some() {
            let runs = runs.to_vec();
            self.dropped.push(DroppedTail { first, runs });
        }
    }
}
