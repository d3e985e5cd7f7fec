//! Loads a database into the checker's model of etcd. Long values are shortened to a prefix and a digest, so memory use
//! depends only on the number of keys.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::iter::Peekable;

use api::pb::mvccpb;
use checker::history::{Bytes, KeyValue};
use checker::model::Store;
use datadir::{Error, Member, Revision};

/// The maximum number of keys to load into the in-memory model of etcd. Each takes about 250 bytes.
pub(crate) const MODEL_KEYS_MAX: usize = 800_000;
/// The number of leading bytes that are kept when a long value is shortened to a prefix and a digest.
pub(super) const VALUE_PREFIX: usize = 24;

/// A fast 64-bit digest, made of two CRCs with different polynomials. It detects accidental changes only.
pub(crate) fn digest(bytes: &[u8]) -> u64 {
    u64::from(crc32c::crc32c(bytes)) << 32 | u64::from(crc32fast::hash(bytes))
}

/// Replaces the end of a long value with its digest. Equal values stay equal, and different ones different.
pub(crate) fn abbreviate(value: &[u8]) -> Vec<u8> {
    match value.get(..VALUE_PREFIX) {
        Some(prefix) => [prefix, &digest(value).to_be_bytes()].concat(),
        None => value.to_vec(),
    }
}

/// A digest that identifies a put by its key and its shortened value.
pub(super) fn put_digest(key: &[u8], value: &[u8]) -> u64 {
    digest(&[&key.len().to_be_bytes(), key, value].concat())
}

/// A digest of a key with its value and metadata. `kv` is `None` for a deleted key.
pub(crate) fn key_digest(key: &[u8], kv: Option<&KeyValue>) -> u64 {
    let Some(kv) = kv else { return digest(key) };
    let put = put_digest(key, kv.value.as_slice()).cast_signed();
    let fields = [
        put,
        kv.create_revision,
        kv.mod_revision,
        kv.version,
        kv.lease,
    ];
    digest(fields.map(i64::to_be_bytes).as_flattened())
}

/// A digest of all keys in the model of etcd, with their values and metadata.
pub(super) fn store_digest(store: &Store) -> u64 {
    let digests = store
        .key_values()
        .map(|kv| key_digest(kv.key.as_slice(), Some(kv)));
    digests.fold(0, u64::wrapping_add)
}

fn to_model(kv: mvccpb::KeyValue) -> KeyValue {
    KeyValue {
        key: kv.key.into(),
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        value: kv.value.into(),
        lease: kv.lease,
    }
}

/// The changes of one revision: each key with its new state, or `None` if it was deleted.
pub(super) struct StoredRevision {
    pub(super) revision: i64,
    pub(super) changes: BTreeMap<Bytes, Option<KeyValue>>,
}

impl StoredRevision {
    pub(super) fn put_digests(&self) -> Vec<u64> {
        let puts = self.changes.values().flatten();
        puts.map(|kv| put_digest(kv.key.as_slice(), kv.value.as_slice()))
            .collect()
    }
}

/// Streams a database's revisions, with long values shortened by `abbreviate`.
pub(super) fn stored_revisions(
    member: &Member,
) -> Result<impl Iterator<Item = Result<StoredRevision, Error>>, Error> {
    let mut rows = member.revisions()?.peekable();
    Ok(std::iter::from_fn(move || {
        let first = rows.next()?;
        Some(first.map(|first| read_revision(first, &mut rows)))
    }))
}

fn read_revision(
    first: Revision,
    rows: &mut Peekable<impl Iterator<Item = Result<Revision, Error>>>,
) -> StoredRevision {
    let revision = first.main;
    let is_same =
        |row: &Result<Revision, Error>| row.as_ref().is_ok_and(|row| row.main == revision);
    let rest = std::iter::from_fn(|| rows.next_if(is_same)?.ok());
    let changes = std::iter::once(first).chain(rest).filter_map(|row| {
        let mut kv = row.key_value().filter(|kv| !kv.key.is_empty())?;
        kv.value = abbreviate(&kv.value);
        let kv = to_model(kv);
        Some((kv.key.clone(), (!row.is_delete).then_some(kv)))
    });
    StoredRevision {
        revision,
        changes: changes.collect(),
    }
}

/// The database's keys at a revision that is not compacted, or `None` if there are too many.
pub(crate) fn load_store(member: &Member, revision: i64) -> Result<Option<Store>, Error> {
    let mut live = BTreeMap::new();
    for stored in stored_revisions(member)? {
        let stored = stored?;
        if stored.revision > revision {
            break;
        }
        for (key, kv) in stored.changes {
            match kv {
                Some(kv) => live.insert(key, kv),
                None => live.remove(&key),
            };
        }
        if live.len() > MODEL_KEYS_MAX {
            return Ok(None);
        }
    }
    let mut leases = BTreeSet::from_iter(member.leases()?);
    leases.extend(live.values().map(|kv| kv.lease));
    Ok(Some(Store::holding(
        revision,
        live.into_values().collect(),
        leases,
    )))
}

/// The [`store_digest`] of the database's keys at a revision that is not compacted.
pub(super) fn stored_digest(member: &Member, revision: i64) -> Result<u64, Error> {
    let mut live = HashMap::new();
    for stored in stored_revisions(member)? {
        let stored = stored?;
        if stored.revision > revision {
            break;
        }
        for (key, kv) in &stored.changes {
            let key = key.as_slice();
            match kv {
                Some(kv) => live.insert(digest(key), key_digest(key, Some(kv))),
                None => live.remove(&digest(key)),
            };
        }
    }
    Ok(live.into_values().fold(0, u64::wrapping_add))
}
