//! Locates and reads a member's files.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;

use api::pb::mvccpb::KeyValue;
use api::pb::storagepb::Lease;
use prost::Message as _;

use crate::schema::parse_revision;
use crate::{Database, Error, Layout, Membership, Row};

/// One member's database and its metadata.
#[derive(Debug)]
pub struct Member {
    /// The display name: its path, without the part that all members' paths share.
    pub name: String,
    pub database: Database,
    pub meta: Meta,
}

/// The metadata stored in a database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Meta {
    /// The index of the last raft entry applied to the database.
    pub consistent_index: u64,
    pub term: u64,
    /// The revisions of the last compaction that was started, and of the last that finished.
    pub scheduled_compaction: i64,
    pub finished_compaction: i64,
    /// The storage version. Only etcd 3.6 and later record it.
    pub storage_version: String,
    /// The cluster version, which is that of the oldest release among the cluster's members.
    pub cluster_version: String,
    pub auth: bool,
}

/// A row of the bucket `key`.
#[derive(Clone, Debug)]
pub struct Revision {
    pub main: i64,
    /// The sub revision: the position within a transaction.
    pub sub: i64,
    pub is_delete: bool,
    row: Row,
}

impl Revision {
    fn of(row: Row) -> Option<Self> {
        let (main, sub, is_delete) = parse_revision(row.key())?;
        Some(Self {
            main,
            sub,
            is_delete,
            row,
        })
    }

    /// Decodes the row's key-value.
    pub fn key_value(&self) -> Option<KeyValue> {
        KeyValue::decode(self.row.value()).ok()
    }

    /// The encoded key-value, for comparison.
    pub fn bytes(&self) -> &[u8] {
        self.row.value()
    }
}

impl Member {
    /// Reads a member's metadata from its database. Use [`Wal`](crate::Wal) to stream the WAL.
    pub fn from_database(database: Database) -> Result<Self, Error> {
        Ok(Self {
            name: database.path().display().to_string(),
            meta: Meta::read(&database)?,
            database,
        })
    }

    /// The member's current revision. The database may have no row for it, if it was a deletion that has been
    /// compacted.
    pub fn revision(&self) -> Result<i64, Error> {
        let last = self.database.last_row("key")?.and_then(Revision::of);
        Ok(last.map_or(1, |row| row.main).max(self.meta.compacted()))
    }

    /// Iterates over the stored revisions, in order.
    pub fn revisions(&self) -> Result<impl Iterator<Item = Result<Revision, Error>>, Error> {
        let rows = self.database.rows("key")?;
        let path = self.database.path().to_owned();
        Ok(rows.map(move |row| {
            Revision::of(row?).ok_or_else(|| Error::Damaged {
                path: path.clone(),
                at: 0,
                why: "a key of the bucket \"key\" is not a revision".into(),
            })
        }))
    }

    /// Computes the member's HashKV at its latest revision: the CRC-32C of all rows after the compacted revision, and
    /// of the older rows that are still current. `None` during a compaction. Source: etcd's `mvcc/hash.go`.
    pub fn hash(&self) -> Result<Option<u32>, Error> {
        let compacted = self.meta.finished_compaction;
        if self.meta.scheduled_compaction > compacted {
            return Ok(None);
        }
        // Hashes of the keys written since the compaction, and of the keys that still exist.
        let hasher = RandomState::new();
        let (mut later, mut live) = (HashSet::new(), HashSet::new());
        if compacted > 0 {
            for row in self.revisions()? {
                let row = row?;
                let key = row.key_value().map(|kv| hasher.hash_one(kv.key));
                match key {
                    Some(key) if row.is_delete => _ = live.remove(&key),
                    Some(key) => _ = live.insert(key),
                    None => {}
                }
                later.extend(key.filter(|_| row.main > compacted));
            }
        }
        let mut hash = crc32c::crc32c(b"key");
        for row in self.database.rows("key")? {
            let row = row?;
            let is_left_out = |revision: Revision| {
                let superseded = || {
                    let key = revision.key_value().map(|kv| hasher.hash_one(kv.key));
                    !live.is_empty() && key.is_some_and(|key| later.contains(&key))
                };
                revision.main <= compacted && (revision.is_delete || superseded())
            };
            if compacted == 0 || !Revision::of(row.clone()).is_some_and(is_left_out) {
                hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, row.key()), row.value());
            }
        }
        Ok(Some(hash))
    }

    /// The number of voting members, according to this member's database.
    pub fn voters(&self) -> Result<usize, Error> {
        Ok(Membership::read(&self.database)?.voters().count())
    }

    /// The IDs of the leases in the member's database.
    pub fn leases(&self) -> Result<Vec<i64>, Error> {
        let rows = self.database.rows("lease")?;
        let leases = rows.map(|row| Ok(Lease::decode(row?.value()).map_or(0, |lease| lease.id)));
        leases.collect()
    }
}

impl Database {
    /// Opens the database of a data directory or its `member` subdirectory, or a database or snapshot file. Works even if the
    /// WAL or the buckets are damaged.
    pub fn find(path: &Path) -> Result<Self, Error> {
        Self::open(&Layout::find(path)?.database)
    }
}

impl Meta {
    /// The revision up to which a compaction may have removed rows.
    pub fn compacted(&self) -> i64 {
        self.scheduled_compaction.max(self.finished_compaction)
    }

    pub fn read(database: &Database) -> Result<Self, Error> {
        let mut meta = Self::default();
        let number = |bytes: &[u8]| bytes.try_into().map_or(0, u64::from_be_bytes);
        let revision = |bytes: &[u8]| bytes.get(..8).map_or(0, number).cast_signed();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        for row in database.rows("meta")? {
            let row = row?;
            match row.key() {
                b"consistent_index" => meta.consistent_index = number(row.value()),
                b"term" => meta.term = number(row.value()),
                b"scheduledCompactRev" => meta.scheduled_compaction = revision(row.value()),
                b"finishedCompactRev" => meta.finished_compaction = revision(row.value()),
                b"storageVersion" => meta.storage_version = text(row.value()),
                _ => {}
            }
        }
        for row in database.rows("cluster")? {
            let row = row?;
            if row.key() == b"clusterVersion" {
                meta.cluster_version = text(row.value());
            }
        }
        for row in database.rows("auth")? {
            let row = row?;
            if row.key() == b"authEnabled" {
                meta.auth = row.value() == [1];
            }
        }
        Ok(meta)
    }
}
