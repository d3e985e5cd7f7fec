//! Works on members' bbolt databases: corrupts a value, and verifies a snapshot's checksum.

use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use api::pb::mvccpb::KeyValue;
use checker::history::{EffectKind, FileChange, How};
use datadir::{Database, Member};
use prost::Message as _;
use tempfile::NamedTempFile;

use super::Storage;
use super::damage::{DATABASE, Damage, Recovery};
use crate::cluster::{find, record_effect};

/// The largest database in which a value is corrupted, since it is searched in memory.
const SEARCHED_BYTES_MAX: u64 = 256 << 20;

/// The bit that marks a value as corrupt. The harness writes only ASCII values.
const CORRUPT_BIT: u8 = 0x80;

fn database_in(data_dir: &Path) -> PathBuf {
    data_dir.join(DATABASE)
}

impl Storage {
    /// Corrupts or repairs a key's value in a member's database. A running member sees the change at once, through
    /// its memory map.
    pub(crate) async fn set_corrupt(
        &self,
        name: &str,
        key: &str,
        corrupt: bool,
    ) -> anyhow::Result<()> {
        let (database, process) = {
            let member = &*self.roster.member(name).await?;
            let process = member.running.as_ref().map(|running| &running.injected);
            (database_in(&member.data_dir()), process.cloned())
        };
        let damages = &self.damages;
        if corrupt {
            damages.add(name, Damage::Value(key.to_owned()));
            if let Some(process) = process {
                process.record(How::Damaged, "corrupt_value");
            }
        } else {
            let recovery = Recovery::ValueRepaired(key);
            damages.recover(name, recovery, process.as_deref()).await?;
        }
        let key = key.to_owned();
        if corrupt {
            record_effect(&self.recorder, name, EffectKind::CorruptedValue).await?;
        }
        tokio::task::spawn_blocking(move || set_corrupt_bit(&database, &key, corrupt)).await?
    }

    /// The first bucket of leases or accounts in which a stopped member's database differs from a snapshot.
    pub(crate) async fn find_changed_bucket(
        &self,
        name: &str,
        snapshot: &Path,
    ) -> anyhow::Result<Option<&'static str>> {
        let restored = database_in(&self.roster.member(name).await?.data_dir());
        let snapshot = snapshot.to_owned();
        tokio::task::spawn_blocking(move || {
            let restored = Database::open(&restored)?;
            let snapshot = Database::open(&snapshot)?;
            for bucket in ["lease", "authUsers", "authRoles", "auth"] {
                if hash_bucket(&restored, bucket)? != hash_bucket(&snapshot, bucket)? {
                    return Ok(Some(bucket));
                }
            }
            Ok(None)
        })
        .await?
    }

    /// Records if a restored member, which must be stopped, has a higher revision than its snapshot.
    pub(crate) async fn note_bumped_revision(
        &self,
        name: &str,
        snapshot: &Path,
    ) -> anyhow::Result<()> {
        let restored = database_in(&self.roster.member(name).await?.data_dir());
        let revision = |path: &Path| Member::from_database(Database::open(path)?)?.revision();
        let from = revision(snapshot)?;
        let to = revision(&restored)?;
        if to > from {
            self.record_files(name, FileChange::BumpedRevision { from, to })
                .await?;
        }
        Ok(())
    }

    pub(crate) async fn new_snapshot_file(&self, name: &str) -> anyhow::Result<NamedTempFile> {
        self.damages.note_backup(name);
        let members = self.roster.lock().await;
        Ok(NamedTempFile::new_in(&find(&members, name)?.dir)?)
    }
}

/// A hash of each of etcd's buckets. `None` if the directory has no readable database.
pub(in crate::cluster) fn hash_content(data_dir: &Path) -> Option<Vec<u64>> {
    let database = Database::open(&database_in(data_dir)).ok()?;
    let hashes = datadir::BUCKETS.map(|bucket| hash_bucket(&database, bucket).ok());
    hashes.into_iter().collect()
}

fn hash_bucket(database: &Database, bucket: &str) -> anyhow::Result<u64> {
    let mut hasher = DefaultHasher::new();
    for row in database.rows(bucket)? {
        let row = row?;
        (row.key(), row.value()).hash(&mut hasher);
    }
    Ok(hasher.finish())
}

fn set_corrupt_bit(path: &Path, key: &str, corrupt: bool) -> anyhow::Result<()> {
    let database = Database::open(path)?;
    ensure!(
        database.size() <= SEARCHED_BYTES_MAX,
        "{} is too large to search for a value",
        path.display()
    );
    let bytes = read_used_part(path)?;
    let file = fs::OpenOptions::new().write(true).open(path)?;
    let mut found = false;
    for row in database.rows("key")? {
        let row = row?;
        let mut pair = KeyValue::decode(row.value())?;
        let Some(last) = pair.value.last().filter(|_| pair.key == key.as_bytes()) else {
            continue;
        };
        let byte = last & !CORRUPT_BIT | if corrupt { CORRUPT_BIT } else { 0 };
        // Only the lease is encoded after the value.
        pair.lease = 0;
        let offset = pair.encoded_len() - 1;
        // Free pages may hold further copies of the row. Changing them does no harm.
        let windows = bytes.windows(row.value().len()).enumerate();
        for (start, _) in windows.filter(|(_, window)| *window == row.value()) {
            file.write_all_at(&[byte], (start + offset) as u64)?;
            found = true;
        }
    }
    ensure!(found, "{} has no value of {key:?}", path.display());
    Ok(())
}

/// Reads a database without the zeros at its end. bbolt grows its file by megabytes at a time.
fn read_used_part(path: &Path) -> anyhow::Result<Vec<u8>> {
    const ZEROS: &[u8] = &[0; 4096];
    let mut bytes = fs::read(path)?;
    let last_used = bytes.chunks(ZEROS.len()).rposition(|chunk| chunk != ZEROS);
    // A row may end with zeros, so one more chunk is kept.
    bytes.truncate(last_used.map_or(0, |index| (index + 2) * ZEROS.len()));
    Ok(bytes)
}

/// Checks that a snapshot is a database followed by its SHA-256. The error describes the defect.
pub(crate) fn has_valid_checksum(snapshot: &Path) -> Result<(), String> {
    match Database::open(snapshot).map(|database| database.checksum) {
        Ok(Some(true)) => Ok(()),
        Ok(Some(false)) => Err("a wrong checksum".into()),
        Ok(None) => Err("no checksum".into()),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use datadir::{Peer, Writer};

    use super::*;

    /// Writes a snapshot with two keys, a member and a consistent index.
    fn write_snapshot(path: &Path) {
        let mut writer = Writer::create(path).unwrap();
        writer.bucket("key").unwrap();
        for (revision, key) in [(2, "a"), (3, "b")] {
            let pair = KeyValue {
                key: key.into(),
                value: "same".into(),
                lease: 9,
                ..Default::default()
            };
            writer.add(&[revision], &pair.encode_to_vec()).unwrap();
        }
        writer.bucket("members").unwrap();
        writer.add(b"1", b"old").unwrap();
        writer.bucket("meta").unwrap();
        writer.add(b"consistent_index", &[7; 8]).unwrap();
        writer.bucket("unknown").unwrap();
        writer.add(b"k", b"kept").unwrap();
        writer.finish().unwrap();
    }

    fn rows(path: &Path, bucket: &str) -> Vec<Vec<u8>> {
        let database = Database::open(path).unwrap();
        let rows = database.rows(bucket).unwrap();
        rows.map(|row| row.unwrap().value().to_vec()).collect()
    }

    #[test]
    fn only_the_named_value_is_corrupted_and_a_repair_undoes_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("db");
        write_snapshot(&path);
        set_corrupt_bit(&path, "b", true).unwrap();
        let decode = |row: &Vec<u8>| KeyValue::decode(row.as_slice()).unwrap().value.to_vec();
        let values: Vec<_> = rows(&path, "key").iter().map(decode).collect();
        assert_eq!(values, [b"same", b"sam\xe5"]);
        assert_eq!(has_valid_checksum(&path), Err("a wrong checksum".into()));
        set_corrupt_bit(&path, "b", false).unwrap();
        assert_eq!(has_valid_checksum(&path), Ok(()));
        assert!(set_corrupt_bit(&path, "c", true).is_err());
    }

    #[test]
    fn a_restore_keeps_the_keys_and_replaces_the_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let (snapshot, member) = (dir.path().join("snapshot"), dir.path().join("member"));
        write_snapshot(&snapshot);
        let voters = [7, 8].map(|id| Peer {
            id,
            name: format!("m{id}"),
            ..Peer::default()
        });
        datadir::restore(&snapshot, &member, (7, 9), &voters).unwrap();
        let restored = database_in(dir.path());
        assert_eq!(rows(&restored, "key"), rows(&snapshot, "key"));
        assert_eq!(rows(&restored, "meta"), [2_u64.to_be_bytes()]);
        assert_eq!(rows(&restored, "unknown"), [b"kept"]);
        let wal = datadir::Wal::open(&member.join("wal")).unwrap();
        assert!(wal.is_restored() && (wal.member_id, wal.commit) == (7, 2));
        let wal_bytes = wal.files[0].path.metadata().unwrap().len();
        assert_eq!(wal_bytes, datadir::WAL_FILE_BYTES);
        let snap = datadir::SnapFile::open(&datadir::snap_files(&member.join("snap"))[0]).unwrap();
        assert!(snap.membership.peers.keys().eq(&[7, 8]));
    }
}
