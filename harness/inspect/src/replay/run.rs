//! Applies WAL entries to the model, and compares each new revision with the database's.

use std::collections::{BTreeSet, HashSet};

use api::pb::storagepb::InternalRequest;
use checker::history::{Bytes, KeyValue};
use checker::model::Store;
use datadir::{Error, Member, Wal};
use store::lease::MAX_TTL;

use super::contents::{
    MODEL_KEYS_MAX, StoredRevision, key_digest, load_store, put_digest, store_digest,
    stored_digest, stored_revisions,
};
use super::requests::{Operations, abbreviated_request, apply};
use crate::rights::Applied;

/// The state from which a replay starts.
pub(super) struct ReplayStart {
    /// The index of the last WAL entry that is already applied to `store`.
    pub(super) index: u64,
    pub(super) store: Store,
    /// Leases for which it is unknown whether they exist at the start of the replay.
    pub(super) doubtful_leases: HashSet<i64>,
    /// Whether every member rejects a transaction that reads at a compacted or future revision, as in etcd 3.7 and
    /// later.
    pub(super) checks_reads: bool,
}

/// The result of replaying a WAL against one database.
pub(crate) struct Replay {
    pub(super) start_index: u64,
    pub(crate) start_revision: i64,
    /// The model's revision after each replayed entry.
    pub(super) revisions: Vec<i64>,
    /// The number of revisions that matched before the first mismatch.
    pub(super) matched: usize,
    /// The index of the first WAL entry whose effect the database lacks, or the consistent index if only the final
    /// states differ.
    pub(crate) mismatch: Option<u64>,
    /// The revision that the entry at `mismatch` wrote. `None` if only the final states differ.
    pub(super) mismatched_revision: Option<i64>,
    pub(super) rejected: BTreeSet<u64>,
    /// The model's revision and content digest after the last WAL entry.
    pub(super) final_revision: i64,
    pub(super) final_digest: u64,
    pub(crate) final_keys: usize,
}

impl Replay {
    /// The revision after an entry.
    pub(crate) fn revision_after(&self, index: u64) -> i64 {
        let position = index.checked_sub(self.start_index + 1);
        let revision = |position| {
            self.revisions
                .get(position as usize)
                .copied()
                .unwrap_or(self.final_revision)
        };
        position.map_or(self.start_revision, revision)
    }

    /// Whether etcd rejects the request of an entry, so that it has no effect.
    pub(crate) fn is_rejected(&self, index: u64) -> bool {
        self.rejected.contains(&index)
    }

    /// The revision after an entry, if the replay includes that entry.
    pub(crate) fn revision_at(&self, index: u64) -> Option<i64> {
        let position = index.checked_sub(self.start_index + 1)?;
        self.revisions.get(position as usize).copied()
    }

    /// An upper bound for the revision after an entry, which may precede the replay.
    pub(crate) fn highest_revision_at(&self, index: u64) -> Option<i64> {
        self.revision_at(index.max(self.start_index + 1))
    }

    /// The first entry after which the model has reached a revision.
    pub(super) fn entry_reaching(&self, revision: i64) -> u64 {
        self.start_index + 1 + self.revisions.partition_point(|after| *after < revision) as u64
    }

    /// The entry that wrote a revision, if the replay includes it.
    pub(crate) fn entry_of(&self, revision: i64) -> Option<u64> {
        (self.start_revision < revision && revision <= self.final_revision)
            .then(|| self.entry_reaching(revision))
    }
}

/// Replays the WAL to its end, and compares the entries up to index `trusted` with the database. If `admit` cannot tell
/// whether etcd executed a request, the database's rows at that revision decide. Returns `None` if those rows are
/// compacted, or if the model grows too large.
pub(super) fn run(
    member: &Member,
    wal: &Wal,
    trusted: u64,
    start: ReplayStart,
    admit: &mut dyn FnMut(u64, &InternalRequest, &Store) -> Applied,
) -> Result<Option<Replay>, Error> {
    let ReplayStart {
        index,
        mut store,
        mut doubtful_leases,
        checks_reads,
    } = start;
    let compacted = member.meta.compacted();
    let checked = trusted.min(member.meta.consistent_index);
    let mut replay = Replay {
        start_index: index,
        start_revision: store.revision(),
        revisions: Vec::new(),
        matched: 0,
        mismatch: None,
        mismatched_revision: None,
        rejected: BTreeSet::new(),
        final_revision: 0,
        final_digest: 0,
        final_keys: 0,
    };
    let mut cursor = stored_revisions(member)?;
    let mut stored: Option<StoredRevision> = cursor.next().transpose()?;
    // The puts of the last revision, if the entry that was credited with it may have been rejected instead.
    let mut doubtful_puts = Vec::new();
    for entry in wal.entries(index + 1..=wal.last()) {
        let entry = entry?;
        let next = store.revision() + 1;
        while stored.as_ref().is_some_and(|stored| stored.revision < next) {
            stored = cursor.next().transpose()?;
        }
        if let Some(request) = abbreviated_request(&entry) {
            if Operations::of(&request).orders_similar_values(&store) {
                return Ok(None);
            }
            let mut applied = admit(entry.index, &request, &store);
            if applied == Applied::Yes {
                applied = check_request(&request, &doubtful_leases, &doubtful_puts, checks_reads);
            }
            track_leases(&request, applied, &mut store, &mut doubtful_leases);
            let checkpoint = store.checkpoint();
            if applied != Applied::No {
                apply(&mut store, request);
            }
            if store.revision() == next {
                let expected = stored.as_ref().filter(|stored| stored.revision == next);
                let changed: BTreeSet<&Bytes> = store.changed_since(checkpoint).collect();
                let matches = expected.is_some_and(|stored| has_changes(stored, &store, changed));
                let is_comparable = entry.index <= checked && replay.mismatch.is_none();
                if applied == Applied::Unsure && next <= compacted {
                    return Ok(None);
                } else if applied == Applied::Unsure && is_comparable && !matches {
                    store.roll_back(checkpoint);
                    applied = Applied::No;
                } else if is_comparable && matches {
                    replay.matched += 1;
                    let doubtful = expected.filter(|_| applied == Applied::Unsure);
                    doubtful_puts = doubtful
                        .map(StoredRevision::put_digests)
                        .unwrap_or_default();
                } else if is_comparable && next > compacted {
                    replay.mismatch = Some(entry.index);
                    replay.mismatched_revision = Some(next);
                }
            }
            if applied == Applied::No {
                replay.rejected.insert(entry.index);
            }
            store.forget_changes();
        }
        replay.revisions.push(store.revision());
        if entry.index == checked
            && replay.mismatch.is_none()
            && !has_state(member, &store, checked)?
        {
            replay.mismatch = Some(checked);
        }
        if store.key_values().len() > MODEL_KEYS_MAX {
            return Ok(None);
        }
    }
    if checked == index
        && member.meta.consistent_index == index
        && member.revision()? != replay.start_revision
    {
        replay.mismatch = Some(index);
    }
    replay.final_revision = store.revision();
    replay.final_digest = store_digest(&store);
    replay.final_keys = store.key_values().len();
    Ok(Some(replay))
}

/// Decides whether etcd applied a request that passed its permission and alarm checks. Returns `Unsure` if the model
/// cannot tell.
fn check_request(
    request: &InternalRequest,
    doubtful_leases: &HashSet<i64>,
    doubtful_puts: &[u64],
    checks_reads: bool,
) -> Applied {
    let operations = Operations::of(request);
    let is_doubtful = operations.puts.iter().any(|put| {
        doubtful_leases.contains(&put.lease)
            || !doubtful_puts.is_empty()
                && doubtful_puts.contains(&put_digest(&put.key, &put.value))
    });
    let may_reject_read = checks_reads && operations.reads_at_revision();
    if request
        .lease_grant
        .as_ref()
        .is_some_and(|grant| grant.ttl > MAX_TTL)
    {
        Applied::No
    } else if is_doubtful || may_reject_read {
        Applied::Unsure
    } else {
        Applied::Yes
    }
}

/// Updates the set of leases whose existence is uncertain. If a put refers to such a lease, grants the lease in the
/// model so that the put can succeed.
fn track_leases(
    request: &InternalRequest,
    applied: Applied,
    store: &mut Store,
    doubtful: &mut HashSet<i64>,
) {
    let granted = request.lease_grant.as_ref().map(|grant| grant.id);
    if let Some(id) = granted.or(request.lease_revoke.as_ref().map(|revoke| revoke.id)) {
        match applied {
            Applied::Yes => _ = doubtful.remove(&id),
            Applied::Unsure => _ = doubtful.insert(id),
            Applied::No => {}
        }
    }
    if applied == Applied::Unsure {
        for put in Operations::of(request)
            .puts
            .iter()
            .filter(|put| doubtful.contains(&put.lease))
        {
            let _ = store.grant(put.lease);
        }
    }
}

fn has_changes(stored: &StoredRevision, store: &Store, changed: BTreeSet<&Bytes>) -> bool {
    let in_model = changed
        .into_iter()
        .map(|key| key_digest(key.as_slice(), store.get(key).map(AsRef::as_ref)));
    in_model.eq(stored
        .changes
        .iter()
        .map(|(key, kv)| key_digest(key.as_slice(), kv.as_ref())))
}

/// Whether the database has the revision and keys that the model has after the entry at `index`.
fn has_state(member: &Member, store: &Store, index: u64) -> Result<bool, Error> {
    let (revision, compacted) = (member.revision()?, member.meta.compacted());
    let is_ahead = index < member.meta.consistent_index;
    if revision < store.revision() || revision > store.revision() && !is_ahead {
        return Ok(false);
    }
    // Without a compaction, every revision has been compared already.
    if compacted <= 0 {
        return Ok(true);
    }
    if compacted > store.revision() {
        // Of that state, the compaction kept only the keys that have not changed since.
        let current = load_store(member, revision)?;
        let mut keys = current.iter().flat_map(Store::key_values);
        let digest = |kv: Option<&KeyValue>| key_digest(&[], kv);
        return Ok(keys.all(|kv| {
            let in_model = store.get(&kv.key).map(AsRef::as_ref);
            kv.mod_revision > store.revision() || digest(Some(kv.as_ref())) == digest(in_model)
        }));
    }
    Ok(stored_digest(member, store.revision())? == store_digest(store))
}
