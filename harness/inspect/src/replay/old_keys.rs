//! Checks current keys against a purged WAL without a replay, which cannot reach revisions before the last compaction.

use std::collections::{BTreeMap, HashSet};

use api::pb::etcdserverpb::PutRequest;
use api::pb::etcdserverpb::compare::{CompareResult, TargetUnion};
use api::pb::etcdserverpb::request_op::Request as Op;
use api::pb::storagepb::InternalRequest;
use checker::history::{Bytes, KeyValue};
use checker::model::bounds;
use datadir::{Error, Member, Wal};
use reports::inspection::Wrong;

use super::admission::StoredAdmission;
use super::contents::{load_store, put_digest, stored_revisions};
use super::requests::{Operations, abbreviated_request};
use super::{Divergence, PutIndex};
use crate::rights::Applied;

/// A put that is the last request in the WAL to name its key, and whose outcome can be checked against the database.
struct LastPut {
    index: u64,
    digest: u64,
    /// The modification revision on which the put is conditional, as in Kubernetes' updates.
    condition: Option<i64>,
}

pub(super) fn check(
    member: &Member,
    wal: &Wal,
    from: u64,
    admission: &StoredAdmission,
    puts: &PutIndex,
) -> Result<Option<Divergence>, Error> {
    let mut last_puts: BTreeMap<Bytes, LastPut> = BTreeMap::new();
    let mut keeps_value = HashSet::new();
    for entry in wal.entries(from..=member.meta.consistent_index) {
        let entry = entry?;
        let Some(request) = abbreviated_request(&entry) else {
            continue;
        };
        let operations = Operations::of(&request);
        for put in &operations.puts {
            let key = Bytes::from(put.key.as_slice());
            last_puts.remove(&key);
            keeps_value.extend(put.ignore_value.then_some(key));
        }
        for delete in &operations.deletes {
            let (key, end) = (
                delete.key.as_slice().into(),
                delete.range_end.as_slice().into(),
            );
            let deleted = bounds(&key, &end)
                .into_iter()
                .flat_map(|range| last_puts.range::<Bytes, _>(range));
            for key in deleted.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
                last_puts.remove(&key);
            }
        }
        let is_admitted = admission.admit(entry.index, &request) == Applied::Yes
            && !operations.reads_at_revision();
        if let Some((put, condition)) = single_put(&request).filter(|_| is_admitted) {
            let digest = put_digest(&put.key, &put.value);
            last_puts.insert(
                put.key.as_slice().into(),
                LastPut {
                    index: entry.index,
                    digest,
                    condition,
                },
            );
        }
    }
    let Some(store) = load_store(member, member.revision()?)? else {
        return Ok(None);
    };
    let digest_of = |kv: &KeyValue| put_digest(kv.key.as_slice(), kv.value.as_slice());
    let (mut lost, mut unconditional, mut conditional) = (Vec::new(), Vec::new(), Vec::new());
    for (key, put) in &last_puts {
        let kv = store.get(key);
        let written = kv
            .filter(|kv| digest_of(kv) == put.digest)
            .map(|kv| kv.mod_revision);
        match put.condition {
            None if written.is_none() => lost.push(put.index),
            None => unconditional.extend(written),
            Some(condition) if kv.is_some_and(|kv| kv.mod_revision == condition) => {
                lost.push(put.index)
            }
            Some(_) => conditional.extend(written),
        }
    }
    if let Some(entry) = lost.into_iter().min() {
        return Ok(Some(Divergence::lost(entry, member)));
    }
    // Every revision since one that the WAL wrote must be in the WAL too. A conditional put may be the failed retry
    // of one just before the WAL, so the oldest two are not relied on.
    conditional.sort_unstable();
    let Some(covered) = unconditional.iter().chain(conditional.get(2)).min() else {
        return Ok(None);
    };
    let foreign = store.key_values().find(|kv| {
        kv.mod_revision >= *covered
            && puts.entries_with(digest_of(kv)).len() == 0
            && !keeps_value.contains(&kv.key)
    });
    Ok(foreign.map(|kv| Divergence {
        entry: member.meta.consistent_index,
        first_revision: None,
        wrong: Wrong::Otherwise { instead: None },
        text: format!(
            "its revision {} has a key or value that no WAL entry wrote",
            kv.mod_revision
        ),
    }))
}

/// Finds a write that the database has although its entry is after the consistent index. Only conditional puts count,
/// because clients often repeat an unconditional one.
pub(super) fn find_unindexed_write(
    member: &Member,
    wal: &Wal,
    puts: &PutIndex,
) -> Result<Option<Divergence>, Error> {
    let applied = member.meta.consistent_index;
    let mut candidates = BTreeMap::new();
    for entry in wal.entries(applied.saturating_add(1)..=wal.last()) {
        let entry = entry?;
        let request = abbreviated_request(&entry).unwrap_or_default();
        if let Some((put, Some(condition))) = single_put(&request) {
            let digest = put_digest(&put.key, &put.value);
            if puts.entries_with(digest).len() == 1 {
                candidates.insert(digest, (entry.index, condition));
            }
        }
    }
    if candidates.is_empty() {
        return Ok(None);
    }
    for stored in stored_revisions(member)? {
        let stored = stored?;
        let mut matches = stored
            .put_digests()
            .into_iter()
            .filter_map(|digest| candidates.get(&digest));
        if let Some((entry, _)) = matches.find(|(_, condition)| *condition < stored.revision) {
            return Ok(Some(Divergence {
                entry: *entry,
                first_revision: None,
                wrong: Wrong::Otherwise { instead: None },
                text: format!(
                    "its database has the write of WAL entry {entry}, but its consistent index is {applied}. At startup it applies entries a second time"
                ),
            }));
        }
    }
    Ok(None)
}

/// Extracts the put from a request that is a single put without a lease, either plain or conditional on the key's mod
/// revision. Also returns that revision.
fn single_put(request: &InternalRequest) -> Option<(&PutRequest, Option<i64>)> {
    let is_plain = |put: &&PutRequest| put.lease == 0 && !put.ignore_lease && !put.ignore_value;
    let Some(txn) = &request.txn else {
        return Some((request.put.as_ref().filter(is_plain)?, None));
    };
    let ([compare], [op]) = (txn.compare.as_slice(), txn.success.as_slice()) else {
        return None;
    };
    let (Some(TargetUnion::ModRevision(revision @ 1..)), Some(Op::RequestPut(put))) =
        (&compare.target_union, &op.request)
    else {
        return None;
    };
    let is_update = compare.result() == CompareResult::Equal
        && compare.key == put.key
        && compare.range_end.is_empty();
    (is_update && is_plain(&put)).then_some((put, Some(*revision)))
}
