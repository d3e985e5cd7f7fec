use api::pb::mvccpb::event::EventType;
use api::pb::mvccpb::{Event, KeyValue};
use prost::Message as _;

use super::index::Keys;
use super::read::ReadError;
use super::revision::{BUCKET, Revision};
use super::{Inner, RangeOptions, RangeResult};
use crate::Error;
use crate::backend::Batch;

/// A write transaction. All of its changes share the next revision. It blocks other writers until it
/// is dropped.
pub struct WriteTxn<'a> {
    store: &'a Inner,
    batch: Batch<'a>,
    begin: i64,
    events: Vec<Event>,
}

impl<'a> WriteTxn<'a> {
    pub(super) fn begin(store: &'a Inner) -> Self {
        let batch = store.backend.batch();
        Self {
            store,
            batch,
            begin: store.state().rev,
            events: Vec::new(),
        }
    }

    pub fn batch(&mut self) -> &mut Batch<'a> {
        &mut self.batch
    }
}

impl WriteTxn<'_> {
    /// Reads a range, including this transaction's own changes.
    /// Fails with [`Error::Compacted`], [`Error::FutureRev`].
    pub fn range(
        &self,
        key: &[u8],
        end: &[u8],
        options: RangeOptions,
    ) -> Result<RangeResult, Error> {
        let state = self.store.state();
        let fetch = |keys: &[[u8; 17]]| {
            let values = keys.iter().map(|key| self.batch.get(BUCKET, key));
            values.collect()
        };
        match state.read(Keys { key, end }, options, self.rev(), fetch) {
            Ok(result) => Ok(result),
            Err(ReadError::Rejected(error)) => Err(error),
            Err(ReadError::Missing(revision)) => super::missing(revision),
        }
    }

    /// Writes a pair and attaches the key to `lease` (0: none). Returns the transaction's revision.
    pub fn put(&mut self, key: &[u8], value: &[u8], lease: i64) -> i64 {
        let revision = self.next();
        let mut state = self.store.state_mut();
        let known = state.index.get(key, revision.main);
        let kv = KeyValue {
            key: key.to_vec(),
            value: value.to_vec(),
            create_revision: known.map_or(revision.main, |known| known.created.main),
            mod_revision: revision.main,
            version: known.map_or(0, |known| known.version) + 1,
            lease,
        };
        self.batch
            .put(BUCKET, &revision.to_key(), &kv.encode_to_vec());
        state.index.put(key, revision);
        drop(state);
        if known.is_some() {
            self.detach(key);
        }
        if lease != 0 {
            self.store.lessor.attach(lease, key);
        }
        self.push_event(EventType::Put, kv);
        revision.main
    }

    /// Deletes a range. Returns the number of deleted keys and the resulting revision.
    pub fn delete_range(&mut self, key: &[u8], end: &[u8]) -> (i64, i64) {
        let keys: Vec<_> = {
            let state = self.store.state();
            let keys = state.index.range(Keys { key, end }, self.rev());
            keys.map(|(key, _)| key.to_vec()).collect()
        };
        let deleted = i64::try_from(keys.len()).unwrap_or(i64::MAX);
        for key in keys {
            self.delete(key);
        }
        (deleted, self.rev())
    }

    fn delete(&mut self, key: Vec<u8>) {
        let revision = self.next();
        let stored = KeyValue {
            key: key.clone(),
            ..KeyValue::default()
        };
        self.batch.put(
            BUCKET,
            &revision.to_tombstone_key(),
            &stored.encode_to_vec(),
        );
        let existed = self.store.state_mut().index.tombstone(&key, revision);
        assert!(existed, "a key disappeared from the index");
        self.detach(&key);
        let kv = KeyValue {
            key,
            mod_revision: revision.main,
            ..KeyValue::default()
        };
        self.push_event(EventType::Delete, kv);
    }

    fn detach(&self, key: &[u8]) {
        let lease = self.store.lessor.lease_of(key);
        if lease != 0 {
            self.store.lessor.detach(lease, key);
        }
    }

    fn push_event(&mut self, kind: EventType, kv: KeyValue) {
        self.events.push(Event {
            r#type: kind.into(),
            kv: Some(kv),
            prev_kv: None,
        });
    }

    fn next(&self) -> Revision {
        Revision {
            main: self.begin + 1,
            sub: i64::try_from(self.events.len()).unwrap_or(i64::MAX),
        }
    }

    /// The store's revision as this transaction sees it, which is one higher once the transaction has changed anything.
    pub fn rev(&self) -> i64 {
        self.begin + i64::from(!self.events.is_empty())
    }

    /// Ends the transaction, which advances the store's revision and notifies the observer.
    pub fn end(self) {}
}

impl Drop for WriteTxn<'_> {
    /// Makes the written pairs visible, then advances the store's revision, then notifies the observer. This order
    /// ensures that a watcher that catches up from the store meanwhile never sees a partial revision.
    fn drop(&mut self) {
        if self.events.is_empty() || std::thread::panicking() {
            return;
        }
        self.batch.write_back();
        let rev = self.rev();
        self.store.state_mut().rev = rev;
        if let Some(observer) = self.store.observer.get() {
            observer.changed(rev, &self.events);
        }
    }
}
