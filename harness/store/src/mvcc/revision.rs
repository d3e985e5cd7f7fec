use crate::backend::Bucket;

/// Identifies a change by its main revision and its position within that revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct Revision {
    pub(super) main: i64,
    pub(super) sub: i64,
}

pub(super) const BUCKET: Bucket = Bucket::Key;

const LENGTH: usize = 8 + 1 + 8;
const TOMBSTONE: u8 = b't';

impl Revision {
    pub(super) fn main(main: i64) -> Self {
        Self { main, sub: 0 }
    }

    /// The next sub-revision. No stored key, not even a tombstone, sorts between the two.
    pub(super) fn next(self) -> Self {
        Self {
            main: self.main,
            sub: self.sub + 1,
        }
    }

    /// Encodes the revision as a backend key, as etcd's server/mvcc/revision.go does: the main and sub revisions in
    /// big-endian form around an underscore, so that keys sort in revision order.
    pub(super) fn to_key(self) -> [u8; LENGTH] {
        let mut key = [b'_'; LENGTH];
        key[..8].copy_from_slice(&self.main.to_be_bytes());
        key[9..].copy_from_slice(&self.sub.to_be_bytes());
        key
    }

    /// The stored key of a deletion: the revision key with a tombstone suffix.
    pub(super) fn to_tombstone_key(self) -> [u8; LENGTH + 1] {
        let mut key = [TOMBSTONE; LENGTH + 1];
        key[..LENGTH].copy_from_slice(&self.to_key());
        key
    }

    /// Parses a key of the backend's key bucket. Returns `None` if it is not a revision key.
    pub(super) fn from_key(key: &[u8]) -> Option<Self> {
        let (main, rest) = key.split_first_chunk()?;
        let (_, rest) = rest.split_first()?;
        Some(Self {
            main: i64::from_be_bytes(*main),
            sub: i64::from_be_bytes(*rest.first_chunk()?),
        })
    }
}

pub(super) fn is_tombstone(key: &[u8]) -> bool {
    key.len() == LENGTH + 1 && key[LENGTH] == TOMBSTONE
}
