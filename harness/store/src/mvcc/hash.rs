use std::collections::HashSet;

use super::KvHash;
use super::revision::{BUCKET, Revision, is_tombstone};

const MAX_HASHES: usize = 10;

/// Hashes the store at a revision, as etcd's server/mvcc/hash.go does at v3.5.16: a CRC-32C of the
/// bucket name, followed by the keys and values as stored in the database.
pub(super) struct Hasher<'a> {
    crc: u32,
    compact_rev: i64,
    rev: i64,
    keep: &'a HashSet<Revision>,
    skip: bool,
}

impl<'a> Hasher<'a> {
    /// Creates a hasher for the revisions up to `rev`. At or below `compact_rev`, only the revisions in `keep` are
    /// included. `skip` omits the first key-value pair, for the planted bug `hash-skips`.
    pub(super) fn new(compact_rev: i64, rev: i64, keep: &'a HashSet<Revision>, skip: bool) -> Self {
        Self {
            crc: crc32c::crc32c(BUCKET.name().as_bytes()),
            compact_rev,
            rev,
            keep,
            skip,
        }
    }

    pub(super) fn write(&mut self, key: &[u8], value: &[u8], revision: Revision) {
        if revision.main > self.rev {
            return;
        }
        let compacted = revision.main <= self.compact_rev
            && !self.keep.is_empty()
            && !self.keep.contains(&revision);
        // Excluded because releases before 3.5.16 did not keep this tombstone.
        let tombstone = revision.main == self.compact_rev && is_tombstone(key);
        if compacted || tombstone || std::mem::take(&mut self.skip) {
            return;
        }
        self.crc = crc32c::crc32c_append(self.crc, key);
        self.crc = crc32c::crc32c_append(self.crc, value);
    }

    pub(super) fn finish(self) -> RevisionHash {
        RevisionHash {
            hash: self.crc,
            compact_rev: self.compact_rev,
            rev: self.rev,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct RevisionHash {
    hash: u32,
    compact_rev: i64,
    rev: i64,
}

impl RevisionHash {
    pub(super) fn to_kv_hash(self, current: i64) -> KvHash {
        KvHash {
            hash: self.hash,
            rev: current,
            compact_rev: self.compact_rev,
        }
    }
}

/// The hashes computed by the latest compactions, by revision. They include the data that the
/// compactions removed, so members can be compared even if they have compacted to different revisions.
#[derive(Default)]
pub(super) struct CompactionHashes(Vec<RevisionHash>);

impl CompactionHashes {
    pub(super) fn get(&self, rev: i64) -> Option<RevisionHash> {
        self.0.iter().find(|hashed| hashed.rev == rev).copied()
    }

    pub(super) fn add(&mut self, hashed: RevisionHash) {
        self.0.push(hashed);
        self.0.sort_by_key(|hashed| hashed.rev);
        let surplus = self.0.len().saturating_sub(MAX_HASHES);
        self.0.drain(..surplus);
    }
}
