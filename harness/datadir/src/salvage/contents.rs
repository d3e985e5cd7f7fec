//! The store that is being recovered. Values stay on disk: in the old database, or in an unnamed temporary file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Bound;
use std::os::unix::fs::FileExt as _;

use api::pb::authpb::User;
use api::pb::mvccpb::KeyValue;
use api::pb::storagepb::Lease;
use prost::Message as _;

use super::rows::{RevisionId, revision_key};
use crate::log::is_in_range;
use crate::schema::BUCKETS;
use crate::{Database, Writer};

/// The largest TTL, in seconds, to which etcd can raise a short lease TTL: 1.5 times the longest election timeout.
const RAISED_TTL_MAX: i64 = 75;

pub(super) type Bucket = BTreeMap<Vec<u8>, Vec<u8>>;

/// A row of the bucket `key`, and the position of its value.
#[derive(Clone, Copy, Debug)]
pub(super) struct RowLocation {
    pub(super) revision: RevisionId,
    pub(super) is_tombstone: bool,
    pub(super) offset: u64,
    pub(super) length: usize,
}

struct StoredRow {
    location: RowLocation,
    /// Whether the value is in the temporary file that holds rows from the WAL, rather than in the old database.
    is_new: bool,
    /// The revision of the key's next row. A compaction at or after it removes this row.
    superseded_at: i64,
}

/// The latest row of a key.
#[derive(Clone, Copy)]
pub(super) struct KeyState {
    row: usize,
    pub(super) create_revision: i64,
    pub(super) mod_revision: i64,
    /// The key's version, or 0 if the key is deleted.
    pub(super) version: i64,
    pub(super) lease: i64,
}

pub(super) struct Contents<'d> {
    database: Option<&'d Database>,
    new_values: File,
    new_values_length: u64,
    rows: Vec<StoredRow>,
    keys: BTreeMap<Vec<u8>, KeyState>,
    /// The contents of all buckets except `key`, which are small enough to keep in memory.
    pub(super) buckets: BTreeMap<String, Bucket>,
    pub(super) revision: i64,
    pub(super) compacted: i64,
    /// Whether rows that a compaction at `compacted` removes must be left out of the output.
    pub(super) needs_compaction: bool,
    /// The consistent index. `None` if it is lost.
    pub(super) applied_index: Option<u64>,
}

impl<'d> Contents<'d> {
    /// An empty store. `database` holds the values of the rows passed to [`Self::add_stored`].
    pub(super) fn new(database: Option<&'d Database>) -> io::Result<Self> {
        let buckets = BUCKETS.map(|name| (name.to_owned(), Bucket::new()));
        Ok(Self {
            database,
            new_values: tempfile::tempfile()?,
            new_values_length: 0,
            rows: Vec::new(),
            keys: BTreeMap::new(),
            buckets: buckets.into(),
            revision: 1,
            compacted: 0,
            needs_compaction: false,
            applied_index: None,
        })
    }

    pub(super) fn bucket(&self, name: &str) -> &Bucket {
        &self.buckets[name]
    }

    pub(super) fn bucket_mut(&mut self, name: &str) -> &mut Bucket {
        self.buckets.entry(name.to_owned()).or_default()
    }

    /// Appends a row of the old database.
    pub(super) fn add_stored(&mut self, location: RowLocation) -> io::Result<()> {
        let kv = KeyValue::decode(self.read(&location, false)?.as_slice())?;
        self.add(location, false, kv);
        Ok(())
    }

    /// Appends a new row. A key-value of version 0 is a tombstone.
    pub(super) fn add_new(&mut self, revision: RevisionId, kv: KeyValue) -> io::Result<()> {
        let (value, offset) = (kv.encode_to_vec(), self.new_values_length);
        self.new_values.write_all_at(&value, offset)?;
        self.new_values_length += value.len() as u64;
        let location = RowLocation {
            revision,
            is_tombstone: kv.version == 0,
            offset,
            length: value.len(),
        };
        self.add(location, true, kv);
        Ok(())
    }

    fn add(&mut self, location: RowLocation, is_new: bool, kv: KeyValue) {
        let main = location.revision.main;
        self.revision = self.revision.max(main);
        let state = KeyState {
            row: self.rows.len(),
            create_revision: kv.create_revision,
            mod_revision: main,
            version: if location.is_tombstone {
                0
            } else {
                kv.version.max(1)
            },
            lease: kv.lease,
        };
        self.rows.push(StoredRow {
            location,
            is_new,
            superseded_at: i64::MAX,
        });
        // `etcdutl snapshot restore --bump-revision` writes a row without a key.
        if kv.key.is_empty() {
            return;
        }
        if let Some(previous) = self.keys.insert(kv.key, state) {
            // If the key was created anew, a compacted tombstone ended the previous row.
            let was_deleted = previous.version > 0 && state.create_revision > previous.mod_revision;
            self.rows[previous.row].superseded_at = if was_deleted { 0 } else { main };
        }
    }

    fn read(&self, location: &RowLocation, is_new: bool) -> io::Result<Vec<u8>> {
        let file = match self.database {
            Some(database) if !is_new => database.file(),
            _ => &self.new_values,
        };
        let mut value = vec![0; location.length];
        file.read_exact_at(&mut value, location.offset)?;
        Ok(value)
    }

    fn read_row(&self, row: &StoredRow) -> io::Result<Vec<u8>> {
        self.read(&row.location, row.is_new)
    }

    /// The rows that have a key, oldest first.
    pub(super) fn key_values(
        &self,
    ) -> impl DoubleEndedIterator<Item = io::Result<(RowLocation, KeyValue)>> {
        let rows = self.rows.iter().filter(|row| row.location.length > 0);
        rows.map(|row| {
            Ok((
                row.location,
                KeyValue::decode(self.read_row(row)?.as_slice())?,
            ))
        })
    }

    pub(super) fn value(&self, state: &KeyState) -> io::Result<Vec<u8>> {
        let row = self.read_row(&self.rows[state.row])?;
        Ok(KeyValue::decode(row.as_slice())?.value)
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<KeyState> {
        let state = self.keys.get(key).copied();
        state.filter(|state| state.version > 0)
    }

    pub(super) fn live_keys(&self) -> impl Iterator<Item = (&Vec<u8>, &KeyState)> {
        self.keys.iter().filter(|(_, state)| state.version > 0)
    }

    /// The existing keys of a range in etcd's notation.
    pub(super) fn range<'c>(
        &'c self,
        start: &'c [u8],
        end: &'c [u8],
    ) -> impl Iterator<Item = (&'c Vec<u8>, &'c KeyState)> {
        self.keys
            .range::<[u8], _>((Bound::Included(start), Bound::Unbounded))
            .take_while(move |(key, _)| is_in_range(key, start, end))
            .filter(|(_, state)| state.version > 0)
    }

    /// Whether this store, built by a WAL replay, has about 90 % or more of the keys of the database `other`. If not,
    /// the database got its data from outside the WAL, such as a copied file.
    pub(super) fn has_written_most_keys_of(&self, other: &Contents) -> bool {
        let unknown = other
            .keys
            .keys()
            .filter(|key| !self.keys.contains_key(*key));
        unknown.count() <= other.keys.len() / 10 + 1
    }

    /// Describes the first difference between this store's data and `other`'s. Ignores what healthy members can differ
    /// in: compacted revisions, short or remaining lease TTLs, and password hashes.
    pub(super) fn first_difference(&self, other: &Contents) -> io::Result<Option<String>> {
        let compacted = self.compacted.max(other.compacted);
        let (mut ours, mut theirs) = (
            self.rows_to_compare(compacted),
            other.rows_to_compare(compacted),
        );
        loop {
            let revision = |row: &StoredRow| row.location.revision;
            let first = match (ours.next(), theirs.next()) {
                (None, None) => break,
                (Some(our), Some(their)) => {
                    let is_same = revision(our) == revision(their)
                        && self.read_row(our)? == other.read_row(their)?;
                    if is_same {
                        continue;
                    }
                    revision(our).min(revision(their))
                }
                (Some(row), None) | (None, Some(row)) => revision(row),
            };
            return Ok(Some(format!("revision {}", first.main)));
        }
        let users = |contents: &Contents| -> Vec<_> {
            let settings = |user: User| (user.name, user.roles, user.options.unwrap_or_default());
            let names = contents.bucket("authUsers").keys().cloned();
            names.zip(contents.users().map(settings)).collect()
        };
        let leases = |contents: &Contents| -> Vec<_> {
            let rows = contents.bucket("lease").iter();
            rows.map(|(key, row)| {
                let lease = Lease::decode(row.as_slice()).unwrap_or_default();
                (key.clone(), lease.id, lease.ttl.max(RAISED_TTL_MAX))
            })
            .collect()
        };
        let auth_enabled = |contents: &Contents| {
            let flag = contents.bucket("auth").get(&b"authEnabled"[..]);
            flag.is_some_and(|flag| flag == &[1])
        };
        let parts = [
            ("its revision", self.revision == other.revision),
            ("its leases", leases(self) == leases(other)),
            ("its alarms", self.bucket("alarm") == other.bucket("alarm")),
            ("its users", users(self) == users(other)),
            (
                "its roles",
                self.bucket("authRoles") == other.bucket("authRoles"),
            ),
            (
                "whether auth is enabled",
                auth_enabled(self) == auth_enabled(other),
            ),
        ];
        let differing = parts.into_iter().find(|(_, is_same)| !is_same);
        Ok(differing.map(|(part, _)| part.to_owned()))
    }

    pub(super) fn users(&self) -> impl Iterator<Item = User> {
        let rows = self.bucket("authUsers").values();
        rows.map(|row| User::decode(row.as_slice()).unwrap_or_default())
    }

    /// The users whose password hashes differ in `other`, which must have the same users.
    pub(super) fn users_with_other_hashes(&self, other: &Contents) -> Vec<String> {
        let pairs = self.users().zip(other.users());
        let differing = pairs.filter(|(ours, theirs)| ours.password != theirs.password);
        Vec::from_iter(differing.map(|(user, _)| String::from_utf8_lossy(&user.name).into_owned()))
    }

    fn rows_to_compare(&self, compacted: i64) -> impl Iterator<Item = &StoredRow> {
        self.rows.iter().filter(move |row| {
            let RowLocation {
                revision,
                is_tombstone,
                ..
            } = row.location;
            revision.main > compacted || (!is_tombstone && row.superseded_at > compacted)
        })
    }

    /// Copies from `other` the buckets that client requests do not change, such as the member list.
    pub(super) fn take_cluster_buckets(&mut self, other: &Contents) {
        for name in ["cluster", "members", "members_removed"] {
            other.bucket(name).clone_into(self.bucket_mut(name));
        }
        for name in ["confState", "storageVersion", "term"] {
            let row = other.bucket("meta").get_key_value(name.as_bytes());
            let row = row.map(|(key, value)| (key.clone(), value.clone()));
            self.bucket_mut("meta").extend(row);
        }
    }

    /// Writes the snapshot, and returns the number of key revisions in it.
    pub(super) fn write(mut self, mut writer: Writer) -> io::Result<u64> {
        if let Some(index) = self.applied_index {
            let meta = self.bucket_mut("meta");
            meta.insert(b"consistent_index".into(), index.to_be_bytes().into());
        }
        let compacted = Some(self.compacted).filter(|main| self.needs_compaction && *main > 0);
        if let Some(main) = compacted {
            for name in ["finishedCompactRev", "scheduledCompactRev"] {
                let revision = revision_key(RevisionId { main, sub: 0 }, false);
                self.bucket_mut("meta").insert(name.into(), revision);
            }
        }
        let is_removed = |row: &&StoredRow| {
            let RowLocation {
                revision,
                is_tombstone,
                ..
            } = row.location;
            // As in etcd, a tombstone at the compacted revision stays.
            compacted.is_some_and(|compacted| match revision.main.cmp(&compacted) {
                std::cmp::Ordering::Less => is_tombstone || row.superseded_at <= compacted,
                _ => false,
            })
        };
        let mut revisions = 0;
        for (name, bucket) in &self.buckets {
            writer.bucket(name)?;
            for (key, value) in bucket {
                writer.add(key, value)?;
            }
            if name == "key" {
                for row in self.rows.iter().filter(|row| !is_removed(row)) {
                    let key = revision_key(row.location.revision, row.location.is_tombstone);
                    writer.add(&key, &self.read_row(row)?)?;
                    revisions += 1;
                }
            }
        }
        writer.finish()?;
        Ok(revisions)
    }
}
