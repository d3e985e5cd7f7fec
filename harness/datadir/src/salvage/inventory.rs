//! Lists the writes that a store holds, to decide whether one store contains another.
//!
//! Two stores may share their history, or only some of their data: members that were restored from different backups
//! have the same write at different revisions. If nothing shows which of two states of a key is the later one, each
//! store has something that the other lacks.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::io;

use super::contents::Contents;
use super::rows::RevisionId;

const EXAMPLES_MAX: usize = 3;

pub(super) fn digest(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

/// The last put or deletion of a key.
#[derive(Clone, Copy, PartialEq, Eq)]
struct LastWrite {
    revision: i64,
    digest: u64,
    is_deletion: bool,
}

/// Digests of a store's writes. It has the keys, but no values.
pub struct Inventory {
    revision: i64,
    compacted: i64,
    applied_index: u64,
    /// Whether no rows are lost, so that an absent key was never written or was deleted.
    is_intact: bool,
    keys: BTreeMap<Vec<u8>, LastWrite>,
    rows: Vec<(RevisionId, u64)>,
    writes: HashSet<u64>,
    /// A digest of each user and role, and of the flag that enables auth.
    accounts: BTreeSet<u64>,
    /// A digest of the lease IDs and the auth revision, which change without a new revision.
    unversioned: u64,
}

/// What one store has, and another lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExclusiveData {
    /// The number of keys whose last put or deletion the other store neither has nor has overwritten.
    pub keys: usize,
    /// How many of these keys have a value of the same revision in the other store, as after damage on disk.
    pub altered_values: usize,
    /// How many of these keys this store has deleted, or may have.
    pub deletions: usize,
    /// The first few of these keys.
    pub examples: Vec<Vec<u8>>,
    /// Whether the other store lacks a change to users, roles or leases.
    pub has_other_changes: bool,
}

impl ExclusiveData {
    pub fn is_empty(&self) -> bool {
        self.keys == 0 && !self.has_other_changes
    }
}

impl Inventory {
    pub(super) fn of(contents: &Contents, is_intact: bool) -> io::Result<Self> {
        let (mut keys, mut rows) = (BTreeMap::new(), Vec::new());
        for row in contents.key_values() {
            let (location, kv) = row?;
            let write = LastWrite {
                revision: location.revision.main,
                digest: digest((&kv.key, &kv.value, location.is_tombstone)),
                is_deletion: location.is_tombstone,
            };
            rows.push((location.revision, write.digest));
            keys.insert(kv.key, write);
        }
        let auth = |name: &str| contents.bucket("auth").get(name.as_bytes());
        let users = contents.users().map(|user| digest((user.name, user.roles)));
        let roles = contents.bucket("authRoles").values().map(digest);
        let enabled = auth("authEnabled").filter(|flag| **flag == [1]);
        let accounts = BTreeSet::from_iter(users.chain(roles).chain(enabled.map(digest)));
        let leases = Vec::from_iter(contents.bucket("lease").keys());
        Ok(Self {
            revision: contents.revision,
            compacted: contents.compacted,
            applied_index: contents.applied_index.unwrap_or(0),
            is_intact,
            keys,
            writes: rows.iter().map(|(_, digest)| *digest).collect(),
            rows,
            unversioned: digest((
                leases,
                auth("authRevision").filter(|_| !accounts.is_empty()),
            )),
            accounts,
        })
    }

    /// What would be lost if this store were replaced with `other`. `shares_log` means that both are of one cluster,
    /// so that their Raft indexes can be compared.
    pub fn exclusive_data(&self, other: &Self, shares_log: bool) -> ExclusiveData {
        self.exclusive_data_except(other, shares_log, &BTreeSet::new())
    }

    /// Like [`Self::exclusive_data`], without the `ignored` keys.
    pub fn exclusive_data_except(
        &self,
        other: &Self,
        shares_log: bool,
        ignored: &BTreeSet<Vec<u8>>,
    ) -> ExclusiveData {
        let order = if self.continues(other, shares_log) {
            Some(Ordering::Greater)
        } else {
            other.continues(self, shares_log).then_some(Ordering::Less)
        };
        let mut exclusive = ExclusiveData::default();
        let only_theirs = other
            .keys
            .keys()
            .filter(|key| !self.keys.contains_key(*key));
        for key in self.keys.keys().chain(only_theirs) {
            let (ours, theirs) = (self.keys.get(key), other.keys.get(key));
            let is_exclusive = match order {
                Some(Ordering::Greater) if self.has_changed_since(other, key) => true,
                Some(Ordering::Less) if other.has_changed_since(self, key) => false,
                _ => !other.has_overwritten(theirs, self, ours),
            };
            if !is_exclusive || ignored.contains(key) {
                continue;
            }
            exclusive.keys += 1;
            exclusive.deletions += usize::from(ours.is_none_or(|write| write.is_deletion));
            let revision = |write: &LastWrite| write.revision;
            exclusive.altered_values += usize::from(ours.map(revision) == theirs.map(revision));
            if exclusive.examples.len() < EXAMPLES_MAX {
                exclusive.examples.push(key.clone());
            }
        }
        exclusive.has_other_changes = match order {
            Some(Ordering::Less) if other.is_intact => false,
            Some(Ordering::Greater) => {
                (&self.accounts, self.unversioned) != (&other.accounts, other.unversioned)
            }
            _ if self.revision < other.revision => !self.accounts.is_subset(&other.accounts),
            _ => self.accounts != other.accounts,
        };
        exclusive
    }

    /// Whether both stores have the same users and roles, and agree on whether auth is enabled.
    pub fn has_same_accounts(&self, other: &Self) -> bool {
        self.accounts == other.accounts
    }

    /// Whether this store is `earlier` after more entries.
    fn continues(&self, earlier: &Self, shares_log: bool) -> bool {
        let Ok(revisions) = u64::try_from(self.revision - earlier.revision) else {
            return false;
        };
        // An entry adds at most one revision. A restore with `--bump-revision` adds many, and marks them as compacted.
        let entries = self.applied_index.saturating_sub(earlier.applied_index);
        let is_later_in_log = shares_log && entries >= revisions.max(1);
        let has_later_rows = revisions > 0 && self.compacted < earlier.revision;
        let agrees_on_row = |(revision, digest): &(RevisionId, u64)| {
            let found = earlier.rows.binary_search_by_key(revision, |row| row.0);
            found.map_or(true, |position| earlier.rows[position].1 == *digest)
        };
        let agrees_on_key = |(key, write): (&Vec<u8>, &LastWrite)| {
            write.is_deletion
                || write.revision > earlier.revision
                || earlier.keys.get(key) == Some(write)
        };
        // A compaction keeps the rows that are current at its revision.
        let is_kept = |write: &LastWrite| {
            let row = self
                .rows
                .binary_search_by_key(&write.revision, |row| row.0.main);
            row.is_ok() || write.is_deletion || self.compacted > earlier.revision
        };
        let agrees_on_keys =
            || self.keys.iter().all(agrees_on_key) && earlier.keys.values().all(is_kept);
        (is_later_in_log || has_later_rows)
            && self.rows.iter().all(agrees_on_row)
            && (!self.is_intact || !earlier.is_intact || agrees_on_keys())
    }

    /// Whether a key was written or deleted after the last revision of `earlier`, which this store continues.
    fn has_changed_since(&self, earlier: &Self, key: &[u8]) -> bool {
        match self.keys.get(key) {
            Some(write) => write.revision > earlier.revision,
            None => {
                let existed = earlier
                    .keys
                    .get(key)
                    .is_some_and(|write| !write.is_deletion);
                existed && self.is_intact && self.compacted > earlier.revision
            }
        }
    }

    /// Whether `ours`, a key's state in this store, equals or follows its state in `other`, judging by values.
    fn has_overwritten(
        &self,
        ours: Option<&LastWrite>,
        other: &Self,
        theirs: Option<&LastWrite>,
    ) -> bool {
        match (ours, theirs) {
            (None, theirs) => theirs.is_none_or(|write| write.is_deletion),
            // A store with as many revisions may have deleted the key, and compacted the deletion.
            (Some(ours), None) => {
                ours.is_deletion
                    || !other.is_intact
                    || other.compacted <= ours.revision
                    || other.revision < self.revision
            }
            (Some(ours), Some(theirs)) => {
                ours.digest == theirs.digest
                    || self.writes.contains(&theirs.digest) && !other.writes.contains(&ours.digest)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use api::pb::mvccpb::KeyValue;

    use super::*;

    /// A store after writes such as `a=1`, and deletions such as `a=`. Entry N has made revision N.
    fn store(writes: &str, compacted: i64) -> Inventory {
        let writes = Vec::from_iter(writes.split(' ').flat_map(|write| write.split_once('=')));
        let mut contents = Contents::new(None).unwrap();
        for (main, (key, value)) in (2..).zip(&writes) {
            let mut later = (2..=compacted).zip(&writes).skip(main as usize - 1);
            if later.any(|(_, write)| write.0 == *key) || value.is_empty() && main <= compacted {
                continue;
            }
            let kv = KeyValue {
                key: (*key).into(),
                value: (*value).into(),
                version: i64::from(!value.is_empty()),
                ..KeyValue::default()
            };
            contents.add_new(RevisionId { main, sub: 0 }, kv).unwrap();
        }
        contents.compacted = compacted;
        contents.revision = contents.revision.max(compacted);
        contents.applied_index = Some(writes.len() as u64 + 1);
        Inventory::of(&contents, true).unwrap()
    }

    #[test]
    fn each_store_is_credited_with_the_writes_that_the_other_lacks() {
        for (case, left, right, compacted, expected) in [
            ("equal", "a=1 b=1", "a=1 b=1", 0, ["", ""]),
            ("lag", "a=1 b=1", "a=1 b=1 a=2 b= c=1", 0, ["", "abc"]),
            ("compacted", "a=1 b=1", "a=1 b=1 a=2 b= c=1", 6, ["", "acb"]),
            ("a value returns", "a=1 a=2", "a=1 a=2 a=1", 0, ["", "a"]),
            ("mixed restore", "a=1 n=1", "a=1 a=2 b=1 n=1", 0, ["", "ab"]),
            ("fork", "a=1 a=2", "a=1 a=3 a=4", 0, ["a", "a"]),
            ("missed deletion", "a=1 b=1", "a=1 a= b=1", 0, ["", "a"]),
            (
                "the same, compacted",
                "a=1 b=1",
                "a=1 a= b=1 c=1",
                3,
                ["a", "ca"],
            ),
            ("bumped restore", "a=1 b=1", "a=1", 1000, ["b", "b"]),
        ] {
            let (left, right) = (store(left, 0), store(right, compacted));
            let exclusive = [(&left, &right), (&right, &left)]
                .map(|(ours, theirs)| ours.exclusive_data(theirs, true).examples.concat());
            assert_eq!(exclusive, expected.map(str::as_bytes), "{case}");
        }
    }
}
