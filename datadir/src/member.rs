//! Locates and reads a member's files.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};

use api::pb::mvccpb::KeyValue;
use api::pb::storagepb::Lease;
use prost::Message as _;

use crate::{Database, Error, Log, Row};

/// Where a database lies below what people name: a data directory, what is in it, or the place of one that others
/// start etcd with.
const DATABASES: &[&str] = &[
    "member/snap/db",
    "snap/db",
    "db",
    "data/member/snap/db",
    "etcd/member/snap/db",
    "server/db/etcd/member/snap/db",
    "default.etcd/member/snap/db",
];

/// What somebody has of a member.
#[derive(Debug)]
pub struct Member {
    /// As it is called: by its path, without what all paths have.
    pub name: String,
    pub database: Database,
    /// None of a snapshot or a bare database.
    pub log: Option<Log>,
    pub meta: Meta,
}

/// What a database says of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Meta {
    /// The last entry of the log that it notes as applied.
    pub consistent_index: u64,
    pub term: u64,
    /// The revision that a compaction was begun at last, and the one that was finished.
    pub scheduled_compaction: i64,
    pub finished_compaction: i64,
    /// Since 3.6.
    pub storage_version: String,
    /// The oldest release that its cluster's members ran.
    pub cluster_version: String,
    pub auth: bool,
}

/// A row of the bucket `key`.
#[derive(Clone, Debug)]
pub struct Revision {
    pub main: i64,
    /// The place within a transaction.
    pub sub: i64,
    pub is_delete: bool,
    row: Row,
}

impl Revision {
    fn of(row: Row) -> Option<Self> {
        let number = |bytes: &[u8]| Some(i64::from_be_bytes(bytes.try_into().ok()?));
        let key = row.key();
        let main = number(key.get(..8)?)?;
        let sub = number(key.get(9..17)?)?;
        let is_delete = key.get(17) == Some(&b't');
        Some(Self {
            main,
            sub,
            is_delete,
            row,
        })
    }

    /// The key with its value and numbers.
    pub fn key_value(&self) -> Option<KeyValue> {
        KeyValue::decode(self.row.value()).ok()
    }

    /// Everything that was written, to compare it.
    pub fn bytes(&self) -> &[u8] {
        self.row.value()
    }
}

impl Member {
    /// Opens what is at a path: a data directory, its `member`, a database, or a snapshot.
    /// Fails when there is no database, or it cannot be read at all.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let database = find(path)?;
        let database = Database::open(&database)?;
        let log = log_beside(database.path()).map(|dir| Log::open(&dir));
        let meta = Meta::read(&database)?;
        Ok(Self {
            name: path.display().to_string(),
            meta,
            database,
            log: log.transpose()?,
        })
    }

    /// Every revision that it holds, in order.
    pub fn revisions(&self) -> Result<impl Iterator<Item = Result<Revision, Error>>, Error> {
        let rows = self.database.rows("key")?;
        let path = self.database.path().to_owned();
        Ok(rows.map(move |row| {
            Revision::of(row?).ok_or_else(|| Error::Damaged {
                path: path.clone(),
                at: 0,
                why: "a key of the bucket \"key\" is no revision".into(),
            })
        }))
    }

    /// What the member answers to HashKV at its newest revision: the CRC-32C of what its next compaction would keep, and
    /// of all revisions since the last. None while a compaction is under way. Source: etcd's `mvcc/hash.go`.
    pub fn hash(&self) -> Result<Option<u32>, Error> {
        let compacted = self.meta.finished_compaction;
        if self.meta.scheduled_compaction > compacted {
            return Ok(None);
        }
        // Keys that were written since, and how many live there are.
        let hasher = RandomState::new();
        let (mut later, mut live) = (HashSet::new(), HashSet::new());
        if compacted > 0 {
            for row in self.revisions()? {
                let row = row?;
                let key = row.key_value().map(|kv| hasher.hash_one(kv.key));
                match row.is_delete {
                    true => key.map(|key| live.remove(&key)),
                    false => key.map(|key| live.insert(key)),
                };
                later.extend(key.filter(|_| row.main > compacted));
            }
        }
        let mut hash = crc32c::crc32c(b"key");
        for row in self.database.rows("key")? {
            let row = row?;
            let is_left_out = |one: Revision| {
                let superseded = || {
                    let key = one.key_value().map(|kv| hasher.hash_one(kv.key));
                    !live.is_empty() && key.is_some_and(|key| later.contains(&key))
                };
                one.main <= compacted && (one.is_delete || superseded())
            };
            if compacted == 0 || !Revision::of(row.clone()).is_some_and(is_left_out) {
                hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, row.key()), row.value());
            }
        }
        Ok(Some(hash))
    }

    /// How many voters its cluster has, as it knows.
    pub fn voters(&self) -> Result<usize, Error> {
        let removed: Result<Vec<_>, Error> = self
            .database
            .rows("members_removed")?
            .map(|row| Ok(row?.key().to_vec()))
            .collect();
        let removed = removed?;
        let mut voters = 0;
        for row in self.database.rows("members")? {
            let row = row?;
            let learner = br#""isLearner":true"#;
            let is_learner = row
                .value()
                .windows(learner.len())
                .any(|part| part == learner);
            voters += usize::from(!is_learner && !removed.iter().any(|id| id == row.key()));
        }
        Ok(voters)
    }

    /// The ids of its leases.
    pub fn leases(&self) -> Result<Vec<i64>, Error> {
        let rows = self.database.rows("lease")?;
        let leases = rows.map(|row| Ok(Lease::decode(row?.value()).map_or(0, |lease| lease.id)));
        leases.collect()
    }
}

/// Whether a directory is a member's, by the places where those have their database.
pub fn is_member(dir: &Path) -> bool {
    DATABASES.iter().any(|place| dir.join(place).is_file())
}

impl Database {
    /// Opens only the database of what [`Member::open`] takes, whatever state its WAL and its buckets are in.
    pub fn find(path: &Path) -> Result<Self, Error> {
        Self::open(&find(path)?)
    }
}

fn find(path: &Path) -> Result<PathBuf, Error> {
    if path.is_file() {
        return Ok(path.to_owned());
    }
    let not = |why: &str| Error::NotEtcd {
        path: path.to_owned(),
        why: why.to_owned(),
    };
    if !path.exists() {
        return Err(not("there is no such file or directory"));
    }
    let mut places = DATABASES.iter().map(|place| path.join(place));
    places.find(|place| place.is_file()).ok_or_else(|| {
        not(match path.join("state.db").exists() || path.join("db/state.db").exists() {
            true => "this is SQLite's, as k3s has it with one server; it is no store of etcd's",
            false => "there is no database of etcd's in it: give a data directory, which has member/snap/db",
        })
    })
}

/// The log of the member whose database this is.
pub(crate) fn log_beside(database: &Path) -> Option<PathBuf> {
    let snap = database.parent().filter(|dir| dir.ends_with("snap"))?;
    Some(snap.parent()?.join("wal")).filter(|dir| dir.is_dir())
}

impl Meta {
    pub(crate) fn read(database: &Database) -> Result<Self, Error> {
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
