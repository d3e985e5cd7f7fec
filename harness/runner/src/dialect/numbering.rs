//! Keeps renumbered revisions consistent from one segment of a long run to the next.

use checker::history::Invoke;
use serde::{Deserialize, Serialize};

use crate::dialect::bumps::Bump;

/// A revision is forgotten once this many later ones were numbered without a record that mentions it. The revisions of
/// existing keys are mentioned at every boundary.
const REMEMBERED: u64 = 20_000;

/// How the earlier segments of a run were renumbered.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Numbering {
    /// The revisions that changed the run's keys in a shared cluster.
    pub(crate) own: Table,
    /// The revisions in use, in a store that skips some.
    pub(crate) used: Table,
    pub(crate) bumps: Vec<Bump>,
    /// How many keys had a lease at the last boundary.
    pub(crate) leased_keys: i64,
    /// The open watches that start at a future revision, as recorded. That revision has no final number yet.
    pub(crate) future_watches: Vec<Invoke>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub revision: i64,
    pub number: i64,
    /// The value of [`Table::count`] when the revision was last looked up.
    mentioned: u64,
}

/// Every store starts at revision 1.
const FIRST: Entry = Entry {
    revision: 1,
    number: 1,
    mentioned: 0,
};

/// Revisions above 1 with their numbers, both ascending.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Table {
    entries: Vec<Entry>,
    /// How many revisions were ever added.
    count: u64,
}

impl Table {
    pub(crate) fn last(&self) -> Entry {
        self.entries.last().copied().unwrap_or(FIRST)
    }

    /// Adds a revision if it is above all others. Its number is at most `step_max` above the last one.
    pub(crate) fn add(&mut self, revision: i64, step_max: i64) {
        let last = self.last();
        if revision > last.revision {
            self.count += 1;
            self.entries.push(Entry {
                revision,
                number: last.number + step_max.min(revision - last.revision),
                mentioned: self.count,
            });
        }
    }

    /// The number of a revision, or else the entries below and above it.
    pub(crate) fn look_up(&mut self, revision: i64) -> Result<i64, (Entry, Option<Entry>)> {
        let entries = &mut self.entries;
        match entries.binary_search_by_key(&revision, |entry| entry.revision) {
            Ok(index) => {
                entries[index].mentioned = self.count;
                Ok(entries[index].number)
            }
            Err(index) => {
                let below = entries[..index].last().copied().unwrap_or(FIRST);
                Err((below, entries.get(index).copied()))
            }
        }
    }

    /// Forgets old revisions, and those above `reached`.
    pub(crate) fn forget(&mut self, reached: i64) {
        let oldest = self.count.saturating_sub(REMEMBERED);
        self.entries
            .retain(|entry| entry.mentioned >= oldest && entry.revision <= reached);
    }
}
