//! The model's state, with an undo log.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::ops::Bound;
use std::rc::Rc;

use super::Answer;
use history::{Bytes, DeleteRequest, KeyValue, PutRequest, Request};

/// The reason why the model rejects a request. A rejected request has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// `ignore_value` or `ignore_lease` on a key that does not exist.
    KeyNotFound,
    /// A put or revocation names a lease that does not exist.
    LeaseNotFound,
    /// A grant names an existing lease ID, or ID 0, for which etcd would have chosen an ID itself.
    LeaseExists,
    /// The revision is below the compact revision or, for a compaction, not above it.
    Compacted,
    /// The requested revision is above the store's current revision.
    FutureRevision,
    /// The request is outside the key-value and lease APIs, or does not change the model (keep-alive, time-to-live,
    /// watch).
    NotModelled,
}

impl Refusal {
    pub fn words(self) -> &'static str {
        match self {
            Self::KeyNotFound => "the key does not exist",
            Self::LeaseNotFound => "the lease does not exist",
            Self::LeaseExists => "the lease already exists",
            Self::Compacted => "the revision is compacted",
            Self::FutureRevision => "the revision is in the future",
            Self::NotModelled => "not a request of the key-value or lease API",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Checkpoint(usize);

#[derive(Clone, Debug)]
enum Change {
    /// A put, with the new key-value and the previous one.
    Put(Rc<KeyValue>, Option<Rc<KeyValue>>),
    Deleted(Rc<KeyValue>),
    Granted(i64),
    Revoked(i64),
    Attached(i64, Bytes),
    Detached(i64, Bytes),
    Revision(i64),
    Compacted(i64),
}

/// Versions of one key, oldest first: the revision, and the key-value from then on.
type Versions = Vec<(i64, Option<Rc<KeyValue>>)>;

#[derive(Clone, Debug)]
pub struct Store {
    pub(crate) revision: i64,
    pub(crate) compacted: i64,
    pub(crate) live: BTreeMap<Bytes, Rc<KeyValue>>,
    leases: BTreeMap<i64, BTreeSet<Bytes>>,
    /// The hash of the leases, which is part of the state's fingerprint. It is updated incrementally, because a long
    /// run has thousands of leases.
    leases_fingerprint: u128,
    pub(crate) past: Option<BTreeMap<Bytes, Versions>>,
    /// Whether keys have changed since the revision was last incremented.
    pub(crate) dirty: bool,
    pub(crate) partial: bool,
    /// Whether a put may name a lease that the model does not have.
    accepts_any_lease: bool,
    log: Vec<Change>,
}

impl Default for Store {
    fn default() -> Self {
        Self::new()
    }
}

impl Store {
    /// An empty store at revision 1 that does not keep old versions: ranges at an older revision return
    /// [`Answer::Elsewhen`].
    pub fn new() -> Self {
        Self {
            revision: 1,
            compacted: -1,
            live: BTreeMap::new(),
            leases: BTreeMap::new(),
            leases_fingerprint: 0,
            past: None,
            dirty: false,
            partial: false,
            accepts_any_lease: false,
            log: Vec::new(),
        }
    }

    /// An empty store that keeps every version, and so serves ranges at any revision. It cannot be rolled back.
    pub fn with_past() -> Self {
        Self {
            past: Some(BTreeMap::new()),
            ..Self::new()
        }
    }

    /// A store with this revision, these keys and these leases.
    pub fn holding(
        revision: i64,
        keys: Vec<KeyValue>,
        leases: impl IntoIterator<Item = i64>,
    ) -> Self {
        let mut store = Self::new();
        store.revision = revision;
        for id in leases {
            // Duplicate IDs are ignored.
            let _ = store.grant(id);
        }
        for kv in keys {
            if let Some(keys) = store.leases.get_mut(&kv.lease) {
                keys.insert(kv.key.clone());
            }
            store.live.insert(kv.key.clone(), Rc::new(kv));
        }
        store.log.clear();
        store
    }

    /// Sets whether recorded key-values may lack fields. If so, a version or revision of 0 means unknown.
    pub(crate) fn told_in_part(mut self, partial: bool) -> Self {
        self.partial = partial;
        self
    }

    /// Whether recorded key-values may lack fields.
    pub fn is_partial(&self) -> bool {
        self.partial
    }

    /// Sets whether a put may name a lease that was never granted.
    pub(crate) fn accepting_any_lease(mut self, accepts: bool) -> Self {
        self.accepts_any_lease = accepts;
        self
    }

    /// Increments the revision without changing a key.
    pub(crate) fn skip_revision(&mut self) {
        self.dirty = true;
        self.settle();
    }

    /// Removes one expired key without creating a revision, for stores that expire keys one by one.
    pub(crate) fn expire_key(&mut self, key: &Bytes) {
        self.remove(key, self.revision);
        self.dirty = false;
    }

    pub(crate) fn key_values_in(
        &self,
        bounds: (Bound<&Bytes>, Bound<&Bytes>),
    ) -> impl Iterator<Item = &KeyValue> {
        self.live.range::<Bytes, _>(bounds).map(|(_, kv)| &**kv)
    }

    /// The revision: 1 plus the number of requests that changed keys.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The revision of the last compaction; -1 before the first compaction.
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    pub fn get(&self, key: &Bytes) -> Option<&Rc<KeyValue>> {
        self.live.get(key)
    }

    /// The keys attached to a lease; `None` if the lease does not exist.
    pub fn lease_keys(&self, lease: i64) -> Option<&BTreeSet<Bytes>> {
        self.leases.get(&lease)
    }

    pub fn leases(&self) -> impl Iterator<Item = (i64, &BTreeSet<Bytes>)> {
        self.leases.iter().map(|(id, keys)| (*id, keys))
    }

    pub fn leases_with_keys(&self) -> impl Iterator<Item = (i64, &BTreeSet<Bytes>)> {
        let ids: BTreeSet<i64> = self.live.values().map(|kv| kv.lease).collect();
        let keys = |id| Some((id, self.leases.get(&id)?));
        ids.into_iter().filter_map(keys)
    }

    pub fn key_values(&self) -> impl ExactSizeIterator<Item = &Rc<KeyValue>> {
        self.live.values()
    }

    /// Applies a request as etcd would. If etcd would reject it, returns the reason and changes nothing.
    pub fn apply(&mut self, request: &Request) -> Result<Answer, Refusal> {
        match request {
            Request::Range(range) => self.range(range),
            Request::Put(put) => {
                self.check_put(put)?;
                let previous = self.put(put);
                self.settle();
                Ok(Answer::Put {
                    previous: previous.filter(|_| put.prev_kv),
                })
            }
            Request::Delete(delete) => {
                let gone = self.delete(delete);
                self.settle();
                Ok(Answer::deleted(delete, gone))
            }
            Request::Txn(txn) => self.txn(txn),
            Request::Compact { revision, .. } => self.compact(*revision),
            Request::LeaseGrant { id, .. } => self.grant(*id),
            Request::LeaseRevoke { id } => self.revoke(*id),
            _ => Err(Refusal::NotModelled),
        }
    }

    fn compact(&mut self, revision: i64) -> Result<Answer, Refusal> {
        // A compaction at revision 0 removes nothing, and the model does not record it.
        if revision == 0 && self.compacted <= 0 {
            return Ok(Answer::Done);
        }
        if revision <= self.compacted {
            return Err(Refusal::Compacted);
        }
        if revision > self.revision {
            return Err(Refusal::FutureRevision);
        }
        self.log.push(Change::Compacted(self.compacted));
        self.compacted = revision;
        Ok(Answer::Done)
    }

    /// Grants a lease by id.
    /// Fails with [`Refusal::LeaseExists`].
    pub fn grant(&mut self, id: i64) -> Result<Answer, Refusal> {
        if id == 0 || self.leases.contains_key(&id) {
            return Err(Refusal::LeaseExists);
        }
        self.leases.insert(id, BTreeSet::new());
        self.leases_fingerprint ^= print(&id);
        self.log.push(Change::Granted(id));
        Ok(Answer::Done)
    }

    /// Revokes or expires a lease, deleting all of its keys at one revision. Fails with [`Refusal::LeaseNotFound`].
    pub fn revoke(&mut self, id: i64) -> Result<Answer, Refusal> {
        let keys = self.leases.get(&id).ok_or(Refusal::LeaseNotFound)?.clone();
        let at = self.revision + 1;
        for key in &keys {
            self.remove(key, at);
        }
        self.leases.remove(&id);
        self.leases_fingerprint ^= print(&id);
        self.log.push(Change::Revoked(id));
        self.settle();
        Ok(Answer::Done)
    }

    pub(crate) fn check_put(&self, put: &PutRequest) -> Result<(), Refusal> {
        if (put.ignore_value || put.ignore_lease) && !self.live.contains_key(&put.key) {
            return Err(Refusal::KeyNotFound);
        }
        if put.lease != 0 && !self.accepts_any_lease && !self.leases.contains_key(&put.lease) {
            return Err(Refusal::LeaseNotFound);
        }
        Ok(())
    }

    /// Writes at the next revision without incrementing the revision. Returns the previous key-value.
    pub(crate) fn put(&mut self, put: &PutRequest) -> Option<Rc<KeyValue>> {
        let at = self.revision + 1;
        let mut slot = self.live.get_mut(&put.key);
        let before = slot.as_deref();
        let lease = match before {
            Some(before) if put.ignore_lease => before.lease,
            _ => put.lease,
        };
        let value = match before {
            Some(before) if put.ignore_value => before.value.clone(),
            _ => put.value.clone(),
        };
        let new = Rc::new(KeyValue {
            key: put.key.clone(),
            create_revision: before.map_or(at, |before| before.create_revision),
            mod_revision: at,
            version: before.map_or(1, |before| before.version + 1),
            value,
            lease,
        });
        let old = match &mut slot {
            Some(slot) => Some(std::mem::replace(*slot, new.clone())),
            None => self.live.insert(put.key.clone(), new.clone()),
        };
        self.detach(&put.key, old.as_ref().map_or(0, |old| old.lease));
        if let Some(keys) = self.leases.get_mut(&lease) {
            keys.insert(put.key.clone());
            self.log.push(Change::Attached(lease, put.key.clone()));
        }
        self.keep(&put.key, at, Some(&new));
        self.log.push(Change::Put(new, old.clone()));
        self.dirty = true;
        old
    }

    /// Deletes at the next revision without incrementing the revision. Returns the deleted key-values.
    pub(crate) fn delete(&mut self, delete: &DeleteRequest) -> Vec<Rc<KeyValue>> {
        let at = self.revision + 1;
        let gone = self.select(&delete.key, &delete.range_end);
        for kv in &gone {
            self.remove(&kv.key, at);
        }
        gone
    }

    fn remove(&mut self, key: &Bytes, at: i64) {
        let Some(old) = self.live.remove(key) else {
            return;
        };
        self.detach(key, old.lease);
        self.keep(key, at, None);
        self.log.push(Change::Deleted(old));
        self.dirty = true;
    }

    fn detach(&mut self, key: &Bytes, lease: i64) {
        if let Some(keys) = self.leases.get_mut(&lease)
            && keys.remove(key)
        {
            self.log.push(Change::Detached(lease, key.clone()));
        }
    }

    fn keep(&mut self, key: &Bytes, at: i64, version: Option<&Rc<KeyValue>>) {
        if let Some(past) = &mut self.past {
            let versions = past.entry(key.clone()).or_default();
            versions.push((at, version.cloned()));
        }
    }

    /// Increments the revision if any key has changed.
    pub(crate) fn settle(&mut self) {
        if std::mem::take(&mut self.dirty) {
            self.log.push(Change::Revision(self.revision));
            self.revision += 1;
        }
    }

    pub fn checkpoint(&self) -> Checkpoint {
        Checkpoint(self.log.len())
    }

    pub fn changes(&self) -> usize {
        self.log.len()
    }

    /// A hash of the keys and leases. Equal states have equal fingerprints.
    pub fn fingerprint(&self) -> u128 {
        let key_values = self.live.values();
        key_values.fold(self.leases_fingerprint, |sum, kv| {
            let KeyValue {
                key,
                create_revision,
                mod_revision,
                version,
                value,
                lease,
            } = &**kv;
            sum ^ print(&(key, create_revision, mod_revision, version, value, lease))
        })
    }

    /// Keys changed since a checkpoint, in the order of change; a key may come up more than once.
    pub fn changed_since(&self, checkpoint: Checkpoint) -> impl Iterator<Item = &Bytes> {
        self.log[checkpoint.0..]
            .iter()
            .filter_map(|change| match change {
                Change::Put(kv, _) | Change::Deleted(kv) => Some(&kv.key),
                _ => None,
            })
    }

    /// Undoes everything since a checkpoint.
    ///
    /// # Panics
    ///
    /// If the store keeps old versions, or [`Store::forget_changes`] has discarded the checkpoint.
    pub fn roll_back(&mut self, checkpoint: Checkpoint) {
        assert!(
            self.past.is_none(),
            "a store that keeps the past cannot be rolled back"
        );
        assert!(
            checkpoint.0 <= self.log.len(),
            "the changes since that checkpoint are forgotten"
        );
        while self.log.len() > checkpoint.0 {
            match self.log.pop().expect("longer than the checkpoint") {
                Change::Put(new, None) => {
                    self.live.remove(&new.key);
                }
                Change::Put(_, Some(old)) | Change::Deleted(old) => {
                    self.live.insert(old.key.clone(), old);
                }
                Change::Granted(id) => {
                    self.leases.remove(&id);
                    self.leases_fingerprint ^= print(&id);
                }
                Change::Revoked(id) => {
                    self.leases.insert(id, BTreeSet::new());
                    self.leases_fingerprint ^= print(&id);
                }
                Change::Attached(id, key) => {
                    self.leases.entry(id).or_default().remove(&key);
                }
                Change::Detached(id, key) => {
                    self.leases.entry(id).or_default().insert(key);
                }
                Change::Revision(old) => self.revision = old,
                Change::Compacted(old) => self.compacted = old,
            }
        }
    }

    /// Clears the undo log, which invalidates older checkpoints. This bounds memory if nothing is rolled back.
    pub fn forget_changes(&mut self) {
        self.log.clear();
    }
}

/// The hash of one key-value or lease. XORing it into the state's fingerprint adds or removes that item.
fn print(item: &impl Hash) -> u128 {
    let hasher = BuildHasherDefault::<DefaultHasher>::default();
    let half = |seed: u8| u128::from(hasher.hash_one((seed, item)));
    half(1) << 64 | half(2)
}
