//! Remembers the committed entries that precede a gap. etcd never reads them again, but they show what the cluster did.

use std::ops::RangeInclusive;

use super::{EntryRun, Wal};
use crate::{Entry, Error};

#[derive(Debug, Default)]
pub(super) struct BeforeGaps {
    /// Runs, each with the indexes in it that were committed.
    runs: Vec<(EntryRun, RangeInclusive<u64>)>,
    /// The index at which the latest gap ended. Entries up to it are in `runs`, or may never have been committed.
    end: u64,
}

impl Wal {
    /// Keeps the committed entries, before the WAL continues after this index.
    pub(super) fn note_gap(&mut self, end: u64) {
        let gaps = &mut self.before_gaps;
        let new = &self.runs[self.runs.partition_point(|run| run.last <= gaps.end)..];
        for run in new {
            let committed = run.first.max(gaps.end + 1)..=run.last.min(self.commit);
            if !committed.is_empty() {
                gaps.runs.push((run.clone(), committed));
            }
        }
        gaps.end = gaps.end.max(self.commit).max(end);
    }

    /// Streams the committed entries, including those before [`Wal::first`]. An entry may occur twice.
    pub fn committed_entries(&self) -> impl Iterator<Item = Result<Entry, Error>> + '_ {
        let earlier = self.before_gaps.runs.iter().flat_map(|(run, indexes)| {
            let is_before = move |entry: &Entry| entry.index < *indexes.start();
            self.read_run(run, *indexes.end())
                .filter(move |entry| !entry.as_ref().is_ok_and(is_before))
        });
        earlier.chain(self.entries(1..=self.commit))
    }
}
