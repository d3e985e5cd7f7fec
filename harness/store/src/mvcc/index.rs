use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashSet};
use std::ops::{Bound, RangeBounds};

use super::key_index::{KeyIndex, KeyVersion};
use super::revision::Revision;
use crate::bugs::{Bug, Bugs};

/// A key range in the API's convention: a single key if `end` is empty, all keys from `key` on if `end`
/// is a zero byte, and `key <= k < end` otherwise.
#[derive(Clone, Copy)]
pub(crate) struct Keys<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) end: &'a [u8],
}

impl Keys<'_> {
    pub(crate) fn contains(self, key: &[u8]) -> bool {
        match self.end {
            [] => key == self.key,
            [0] => key >= self.key,
            end => key >= self.key && key < end,
        }
    }

    /// The bounds of the key range; `None` if it is empty.
    fn bounds(&self) -> Option<impl RangeBounds<[u8]>> {
        let end = match self.end {
            [] => Bound::Included(self.key),
            [0] => Bound::Unbounded,
            end if end <= self.key => return None,
            end => Bound::Excluded(end),
        };
        Some((Bound::Included(self.key), end))
    }
}

/// All keys and their revisions, as in etcd's server/mvcc/index.go.
#[derive(Debug, Default)]
pub(super) struct Index(BTreeMap<Vec<u8>, KeyIndex>);

impl Index {
    pub(super) fn get(&self, key: &[u8], at: i64) -> Option<KeyVersion> {
        self.0.get(key)?.get(at)
    }

    /// The keys in a range that exist at revision `at`, in key order.
    pub(super) fn range(
        &self,
        keys: Keys<'_>,
        at: i64,
    ) -> impl Iterator<Item = (&[u8], KeyVersion)> {
        keys.bounds()
            .map(|bounds| self.0.range::<[u8], _>(bounds))
            .into_iter()
            .flatten()
            .filter_map(move |(key, index)| Some((key.as_slice(), index.get(at)?)))
    }

    pub(super) fn put(&mut self, key: &[u8], revision: Revision) {
        match self.0.get_mut(key) {
            Some(index) => index.put(revision),
            None => self.0.entry(key.to_vec()).or_default().put(revision),
        }
    }

    /// Records a deletion. Returns whether the key existed.
    pub(super) fn tombstone(&mut self, key: &[u8], revision: Revision) -> bool {
        self.0
            .get_mut(key)
            .is_some_and(|index| index.tombstone(revision))
    }

    /// Adds a key-value pair that was read from the backend to the index. Must be called in revision order.
    pub(super) fn restore(&mut self, key: Vec<u8>, revision: Revision, created: i64, version: i64) {
        match self.0.entry(key) {
            Entry::Occupied(mut known) => known.get_mut().put(revision),
            Entry::Vacant(new) => {
                let created = Revision::main(created);
                new.insert(KeyIndex::restored(created, revision, version));
            }
        }
    }

    /// Indexes a stored tombstone. Returns false if the key was already deleted.
    pub(super) fn restore_tombstone(
        &mut self,
        key: Vec<u8>,
        revision: Revision,
        bugs: Bugs,
    ) -> bool {
        match self.0.entry(key) {
            Entry::Occupied(mut known) => known.get_mut().tombstone(revision),
            // Planted #19179: a tombstone whose key's creation was compacted is not indexed, so the next
            // compaction does not know that it must keep it. The correct code indexes it.
            Entry::Vacant(_) if bugs.has(Bug::TombstoneRestored) => true,
            Entry::Vacant(new) => {
                new.insert(KeyIndex::restored_tombstone(revision));
                true
            }
        }
    }

    /// Compacts the index at `at`. Returns the revisions up to `at` that are kept.
    pub(super) fn compact(&mut self, at: i64, bugs: Bugs) -> HashSet<Revision> {
        // #17780 also needs this: if the tombstone is kept, the revision does not decrease.
        let drop_tombstones = bugs.has(Bug::TombstoneCompacted) || bugs.has(Bug::RevisionFalls);
        let mut kept = HashSet::new();
        self.0.retain(|_, index| {
            index.compact(at, &mut kept);
            // Planted #22376: without this, the new value is treated as older than the deletion.
            if !bugs.has(Bug::RewriteCompacted) {
                index.keep_rewritten(at, &mut kept);
            }
            if drop_tombstones {
                // Planted #18089: also drops the tombstone at the compaction revision, although that
                // revision can still be watched. The correct code keeps it.
                index.drop_tombstone(&mut kept);
            }
            !index.is_empty()
        });
        kept
    }

    /// The revisions that HashKV includes from the history up to `at`: each key's latest, unless that is a tombstone.
    pub(super) fn keep(&self, at: i64) -> HashSet<Revision> {
        let mut kept = HashSet::new();
        for index in self.0.values() {
            index.keep(at, &mut kept);
        }
        kept
    }
}
