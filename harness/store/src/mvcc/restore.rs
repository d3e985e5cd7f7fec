use std::collections::BTreeMap;

use super::read::{State, decode, decode_key};
use super::revision::{BUCKET, Revision, is_tombstone};
use super::{FINISHED, Inner, SCHEDULED};
use crate::backend::Bucket;
use crate::bugs::Bug;

const CHUNK: usize = 10_000;

/// Loads the backend into `state` and attaches keys to their leases, like etcd's restore
/// (server/mvcc/kvstore.go). Returns the revision of an unfinished compaction, if there is one.
pub(super) fn restore(store: &Inner, state: &mut State) -> Option<i64> {
    *state = State {
        generation: store.backend.generation(),
        ..State::default()
    };
    let finished = marker(store, FINISHED);
    let scheduled = marker(store, SCHEDULED);
    state.compact_rev = finished.unwrap_or(state.compact_rev);

    let mut leases = BTreeMap::new();
    let mut next = Revision::main(1);
    loop {
        let pairs = store.backend.range(BUCKET, &next.to_key(), None, CHUNK);
        for (stored, value) in &pairs {
            let revision = decode_key(stored);
            let kv = decode(value);
            next = revision.next();
            state.rev = revision.main;
            if is_tombstone(stored) || kv.lease == 0 {
                leases.remove(&kv.key);
            } else {
                leases.insert(kv.key.clone(), kv.lease);
            }
            restore_pair(store, state, is_tombstone(stored), revision, kv);
        }
        if pairs.len() < CHUNK {
            break;
        }
    }

    // Compaction may have removed the last revisions.
    state.rev = state.rev.max(state.compact_rev);
    // Planted #17780: an interrupted compaction is ignored, although it may also have removed the last
    // revisions, so the revision decreases. The correct code takes it into account.
    if !store.options.bugs.has(Bug::RevisionFalls) {
        state.rev = state.rev.max(scheduled.unwrap_or_default());
    }
    for (key, lease) in leases {
        store.lessor.attach(lease, &key);
    }
    crate::info!("kvstore restored", "current-rev": state.rev);
    scheduled.filter(|scheduled| *scheduled > state.compact_rev)
}

fn restore_pair(
    store: &Inner,
    state: &mut State,
    tombstone: bool,
    revision: Revision,
    kv: api::pb::mvccpb::KeyValue,
) {
    let index = &mut state.index;
    if !tombstone {
        index.restore(kv.key, revision, kv.create_revision, kv.version);
    } else if !index.restore_tombstone(kv.key, revision, store.options.bugs) {
        crate::warning!("tombstone of a deleted key", "revision": revision.main);
    }
}

/// Reads the scheduled or finished compaction revision from the meta bucket.
pub(super) fn marker(store: &Inner, name: &[u8]) -> Option<i64> {
    let value = store.backend.get(Bucket::Meta, name)?;
    Some(decode_key(&value).main)
}
