//! A member's own list of its revisions, which shows where writes without a response took effect.

use serde::{Deserialize, Serialize};

/// The revisions in a stopped member's database. A faulty member's list may be wrong, so the search for an order takes it only as a hint.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StoredRevisions {
    /// The revision of the first digest. In an empty list, it is 0 unless the database was compacted.
    pub first: i64,
    /// For each of consecutive revisions, the [digest](Self::digest) of its first change.
    pub digests: Vec<u32>,
    /// For each of those revisions, a checksum of all its changes, with their leases and versions. Empty unless a member was removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checksums: Vec<u32>,
}

impl StoredRevisions {
    /// The CRC-32 of the key, followed for a put by a zero byte and the value. `value` is `None` for a delete.
    pub fn digest(key: &[u8], value: Option<&[u8]>) -> u32 {
        let mut crc = flate2::Crc::new();
        crc.update(key);
        if let Some(value) = value {
            crc.update(&[0]);
            crc.update(value);
        }
        crc.sum()
    }

    /// The digest of a revision, if the list has it.
    pub fn at(&self, revision: i64) -> Option<u32> {
        self.digests.get(self.index_of(revision)?).copied()
    }

    /// The checksum of a revision, if the list has it.
    pub fn checksum_at(&self, revision: i64) -> Option<u32> {
        self.checksums.get(self.index_of(revision)?).copied()
    }

    fn index_of(&self, revision: i64) -> Option<usize> {
        usize::try_from(revision.checked_sub(self.first)?).ok()
    }
}
