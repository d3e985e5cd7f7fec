//! Recognises WAL entries after the consistent index whose effect the database already has.
//!
//! etcd 3.4 saves the index only with a change of keys, users or roles. Even after a clean stop, it is behind
//! any later lease, alarm or compaction request, and any delete or transaction that changed nothing.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use api::pb::etcdserverpb::alarm_request::AlarmAction;
use api::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::pb::etcdserverpb::request_op::Request;
use api::pb::etcdserverpb::{AlarmMember, Compare, DeleteRangeRequest, TxnRequest};
use api::pb::mvccpb::KeyValue;
use api::pb::storagepb::InternalRequest;
use prost::Message as _;

use crate::{Database, Meta};

type LiveKeys = BTreeMap<Vec<u8>, KeyValue>;

/// A lease or an alarm.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Item {
    Lease(i64),
    Alarm { member: u64, kind: i32 },
}

/// The number of leading `requests` that would not change the database. They are the writes after its consistent index.
pub(super) fn count_saved(database: &Database, meta: &Meta, requests: &[InternalRequest]) -> usize {
    // Since 3.5, every commit saves the index, together with the term.
    if meta.term != 0 {
        return 0;
    }
    let Some(stored) = stored_items(database) else {
        return 0;
    };
    // Whether each item exists after all requests, and which were removed on the way.
    let expected = BTreeMap::from_iter(requests.iter().filter_map(item_change));
    let changes = requests.iter().filter_map(item_change);
    let removed = BTreeSet::from_iter(changes.filter(|(_, exists)| !exists).map(|(item, _)| item));
    let loaded = OnceCell::new();
    let keys = || loaded.get_or_init(|| live_keys(database)).as_ref();
    let is_saved = |request: &&InternalRequest| {
        if let Some((item, _)) = item_change(request) {
            // A lease that was revoked and granted again cannot be told from the old one, which may have keys.
            let is_regranted =
                matches!(item, Item::Lease(_)) && expected[&item] && removed.contains(&item);
            !is_regranted && stored.contains(&item) == expected[&item]
        } else if let Some(compaction) = &request.compaction {
            compaction.revision <= meta.scheduled_compaction
        } else if let Some(delete) = &request.delete_range {
            keys().is_some_and(|keys| deletes_nothing(delete, keys))
        } else if let Some(txn) = &request.txn {
            keys().is_some_and(|keys| changes_nothing(txn, keys))
        } else {
            false
        }
    };
    requests.iter().take_while(is_saved).count()
}

/// The lease or alarm that a request changes, and whether it exists afterwards.
fn item_change(request: &InternalRequest) -> Option<(Item, bool)> {
    if let Some(grant) = &request.lease_grant {
        return Some((Item::Lease(grant.id), true));
    }
    if let Some(revoke) = &request.lease_revoke {
        return Some((Item::Lease(revoke.id), false));
    }
    let alarm = request.alarm.as_ref()?;
    let (member, kind) = (alarm.member_id, alarm.alarm);
    Some((
        Item::Alarm { member, kind },
        alarm.action() == AlarmAction::Activate,
    ))
}

/// `None` if a bucket is damaged.
fn stored_items(database: &Database) -> Option<BTreeSet<Item>> {
    let mut items = BTreeSet::new();
    for row in database.rows("lease").ok()? {
        let id = i64::from_be_bytes(row.ok()?.key().try_into().ok()?);
        items.insert(Item::Lease(id));
    }
    for row in database.rows("alarm").ok()? {
        let alarm = AlarmMember::decode(row.ok()?.key()).ok()?;
        let (member, kind) = (alarm.member_id, alarm.alarm);
        items.insert(Item::Alarm { member, kind });
    }
    Some(items)
}

/// The latest version of each key. `None` if the bucket is damaged.
fn live_keys(database: &Database) -> Option<LiveKeys> {
    let mut keys = LiveKeys::new();
    for row in database.rows("key").ok()? {
        let kv = KeyValue::decode(row.ok()?.value()).ok()?;
        // A tombstone has only a key.
        if kv.mod_revision == 0 {
            keys.remove(&kv.key[..]);
        } else {
            keys.insert(kv.key.to_vec(), kv);
        }
    }
    Some(keys)
}

fn in_range<'k>(
    keys: &'k LiveKeys,
    start: &'k [u8],
    end: &'k [u8],
) -> impl Iterator<Item = &'k KeyValue> {
    let is_inside = move |key: &[u8]| match end {
        [] => key == start,
        [0] => true,
        _ => key < end,
    };
    let candidates = keys.range(start.to_vec()..);
    candidates.map_while(move |(key, kv)| is_inside(key).then_some(kv))
}

fn deletes_nothing(delete: &DeleteRangeRequest, keys: &LiveKeys) -> bool {
    in_range(keys, &delete.key, &delete.range_end)
        .next()
        .is_none()
}

fn changes_nothing(txn: &TxnRequest, keys: &LiveKeys) -> bool {
    let branch = if txn.compare.iter().all(|compare| is_true(compare, keys)) {
        &txn.success
    } else {
        &txn.failure
    };
    branch.iter().all(|operation| match &operation.request {
        None | Some(Request::RequestRange(_)) => true,
        Some(Request::RequestPut(_)) => false,
        Some(Request::RequestDeleteRange(delete)) => deletes_nothing(delete, keys),
        Some(Request::RequestTxn(nested)) => changes_nothing(nested, keys),
    })
}

fn is_true(compare: &Compare, keys: &LiveKeys) -> bool {
    let holds_for = |kv: &KeyValue| {
        // An operand of another type than the target counts as zero or empty.
        let ordering = match (compare.target(), &compare.target_union) {
            (CompareTarget::Value, Some(TargetUnion::Value(value))) => kv.value[..].cmp(&value[..]),
            (CompareTarget::Value, _) => kv.value.len().cmp(&0),
            (CompareTarget::Version, Some(TargetUnion::Version(version))) => {
                kv.version.cmp(version)
            }
            (CompareTarget::Version, _) => kv.version.cmp(&0),
            (CompareTarget::Create, Some(TargetUnion::CreateRevision(revision))) => {
                kv.create_revision.cmp(revision)
            }
            (CompareTarget::Create, _) => kv.create_revision.cmp(&0),
            (CompareTarget::Mod, Some(TargetUnion::ModRevision(revision))) => {
                kv.mod_revision.cmp(revision)
            }
            (CompareTarget::Mod, _) => kv.mod_revision.cmp(&0),
            (CompareTarget::Lease, Some(TargetUnion::Lease(lease))) => kv.lease.cmp(lease),
            (CompareTarget::Lease, _) => kv.lease.cmp(&0),
        };
        match compare.result() {
            CompareResult::Equal => ordering.is_eq(),
            CompareResult::NotEqual => ordering.is_ne(),
            CompareResult::Greater => ordering.is_gt(),
            CompareResult::Less => ordering.is_lt(),
        }
    };
    let mut found = in_range(keys, &compare.key, &compare.range_end).peekable();
    if found.peek().is_none() {
        return compare.target() != CompareTarget::Value && holds_for(&KeyValue::default());
    }
    found.all(holds_for)
}
