use std::collections::HashSet;

use super::revision::Revision;

/// The revisions of one key, as in etcd's server/mvcc/key_index.go at v3.5.16. Every generation but the
/// last ends with a tombstone. The last generation is empty if the key is deleted.
#[derive(Debug, Default)]
pub(super) struct KeyIndex {
    modified: Revision,
    generations: Vec<Generation>,
}

#[derive(Debug, Default)]
struct Generation {
    created: Revision,
    version: i64,
    revisions: Vec<Revision>,
}

/// A key's metadata at some revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyVersion {
    pub(super) modified: Revision,
    pub(super) created: Revision,
    pub(super) version: i64,
}

impl KeyIndex {
    /// Creates the index of a key from its oldest stored revision.
    pub(super) fn restored(created: Revision, modified: Revision, version: i64) -> Self {
        Self {
            modified,
            generations: vec![Generation {
                created,
                version,
                revisions: vec![modified],
            }],
        }
    }

    /// Creates the index of a key whose oldest stored revision is a tombstone.
    pub(super) fn restored_tombstone(deleted: Revision) -> Self {
        let mut index = Self::restored(Revision::default(), deleted, 1);
        index.generations.push(Generation::default());
        index
    }

    pub(super) fn put(&mut self, revision: Revision) {
        assert!(
            revision > self.modified,
            "a put at {revision:?} follows a put at {:?}",
            self.modified
        );
        if self.generations.is_empty() {
            self.generations.push(Generation::default());
        }
        let generation = self.generations.last_mut().expect("not empty");
        if generation.revisions.is_empty() {
            generation.created = revision;
        }
        generation.revisions.push(revision);
        generation.version += 1;
        self.modified = revision;
    }

    /// Records a deletion. Returns whether the key existed.
    pub(super) fn tombstone(&mut self, revision: Revision) -> bool {
        let alive = self
            .generations
            .last()
            .is_some_and(|generation| !generation.revisions.is_empty());
        if alive {
            self.put(revision);
            self.generations.push(Generation::default());
        }
        alive
    }

    /// The key's metadata at revision `at`; `None` if it did not exist then.
    pub(super) fn get(&self, at: i64) -> Option<KeyVersion> {
        let (last, ended) = self.generations.split_last()?;
        let generation = std::iter::once(last)
            .chain(ended.iter().rev())
            .find(|generation| {
                let first = generation.revisions.first();
                first.is_some_and(|first| first.main <= at)
            })?;
        let deleted = !std::ptr::eq(generation, last)
            && generation
                .revisions
                .last()
                .is_some_and(|tombstone| tombstone.main <= at);
        if deleted {
            return None;
        }
        let position = generation
            .revisions
            .iter()
            .rposition(|revision| revision.main <= at)?;
        let later = generation.revisions.len() - position - 1;
        Some(KeyVersion {
            modified: generation.revisions[position],
            created: generation.created,
            version: generation.version - i64::try_from(later).unwrap_or(i64::MAX),
        })
    }

    /// Compacts at `at`, and adds the surviving revision to `kept`: the latest revision up to `at`, even
    /// if it is a tombstone.
    pub(super) fn compact(&mut self, at: i64, kept: &mut HashSet<Revision>) {
        let (generation, position) = self.first_kept(at);
        self.generations.drain(..generation);
        if let Some(position) = position {
            let revisions = &mut self.generations[0].revisions;
            kept.insert(revisions[position]);
            revisions.drain(..position);
        }
    }

    /// Handles a transaction at revision `at` that deleted the key and then put it again: adds the revisions of those
    /// puts to `kept`, so that the compaction keeps them. Call this after [`compact`](Self::compact).
    pub(super) fn keep_rewritten(&self, at: i64, kept: &mut HashSet<Revision>) {
        let generations = self.generations.iter().skip(1);
        let revisions = generations.flat_map(|generation| &generation.revisions);
        kept.extend(revisions.take_while(|revision| revision.main <= at));
    }

    /// Drops the first generation if [`compact`](Self::compact) left only its tombstone.
    pub(super) fn drop_tombstone(&mut self, kept: &mut HashSet<Revision>) {
        if let [ended, _, ..] = self.generations.as_slice()
            && let [tombstone] = ended.revisions[..]
        {
            kept.remove(&tombstone);
            self.generations.remove(0);
        }
    }

    /// Adds to `kept` the revision that a hash at `at` includes: the latest up to `at`, unless it is a
    /// tombstone. This differs from [`compact`](Self::compact) because releases before 3.5.16 removed
    /// such tombstones, and hashes must match across releases.
    pub(super) fn keep(&self, at: i64, kept: &mut HashSet<Revision>) {
        let (generation, position) = self.first_kept(at);
        let Some(position) = position else {
            return;
        };
        let revisions = &self.generations[generation].revisions;
        let ended = generation + 1 != self.generations.len();
        if !(ended && position + 1 == revisions.len()) {
            kept.insert(revisions[position]);
        }
    }

    /// Returns the first generation that a compaction at `at` keeps, and the position in it of the latest
    /// revision up to `at`.
    fn first_kept(&self, at: i64) -> (usize, Option<usize>) {
        let last = self.generations.len() - 1;
        let generation = self.generations[..last]
            .iter()
            .position(|generation| {
                let tombstone = generation.revisions.last();
                tombstone.is_some_and(|tombstone| tombstone.main >= at)
            })
            .unwrap_or(last);
        let position = self.generations[generation]
            .revisions
            .iter()
            .rposition(|revision| revision.main <= at);
        (generation, position)
    }

    pub(super) fn is_empty(&self) -> bool {
        matches!(&self.generations[..], [only] if only.revisions.is_empty())
    }
}
