//! Compares the replicated buckets other than `key`. They have no history, so two members' rows can be compared only
//! if no entry between their consistent indexes changes these rows.

use std::collections::{BTreeMap, BTreeSet};

use api::pb::authpb::User;
use api::pb::storagepb::{InternalRequest, Lease};
use datadir::{Error, Member};
use prost::Message as _;

use crate::compare::Participant;
use crate::replay::{changes_alarms, changes_auth};

/// The length of a bcrypt hash's algorithm, cost and salt.
const BCRYPT_SALT_END: usize = 29;

struct Bucket {
    name: &'static str,
    /// A description of the bucket's content, for messages.
    content: &'static str,
    /// The rows that a request may change.
    changed_by: fn(&InternalRequest) -> Option<ChangedRows>,
    are_equal: fn(&[u8], &[u8]) -> bool,
}

enum ChangedRows {
    Key(Vec<u8>),
    Any,
}

const BUCKETS: [Bucket; 5] = [
    Bucket {
        name: "lease",
        content: "leases",
        changed_by: changed_lease,
        are_equal: are_equal_leases,
    },
    Bucket {
        name: "authUsers",
        content: "users",
        changed_by: changed_users,
        are_equal: are_equal_users,
    },
    Bucket {
        name: "authRoles",
        content: "roles",
        changed_by: changed_role,
        are_equal: <[u8]>::eq,
    },
    Bucket {
        name: "auth",
        content: "auth settings",
        changed_by: |request| changes_auth(request).then_some(ChangedRows::Any),
        are_equal: <[u8]>::eq,
    },
    Bucket {
        name: "alarm",
        content: "alarms",
        changed_by: |request| changes_alarms(request).then_some(ChangedRows::Any),
        are_equal: <[u8]>::eq,
    },
];

#[derive(Default)]
pub(crate) struct BucketComparison {
    /// The content of the first bucket that differs between the members, such as leases. `skipped` lists the buckets
    /// that differ, but possibly only because one member lags.
    pub(crate) differing: Option<&'static str>,
    pub(crate) skipped: Vec<&'static str>,
}

pub(crate) fn compare(
    left: &Participant<'_>,
    right: &Participant<'_>,
    all: &[Participant<'_>],
) -> Result<BucketComparison, Error> {
    let mut comparison = BucketComparison::default();
    for bucket in &BUCKETS {
        let (ours, theirs) = (read(left.store, bucket)?, read(right.store, bucket)?);
        let differs = |key: &&Vec<u8>| {
            let values = ours.get(*key).zip(theirs.get(*key));
            values.is_none_or(|(ours, theirs)| !(bucket.are_equal)(ours, theirs))
        };
        let differing: BTreeSet<_> = ours.keys().chain(theirs.keys()).filter(differs).collect();
        if differing.is_empty() {
            continue;
        }
        if may_lag(bucket, differing, left, right, all)? {
            comparison.skipped.push(bucket.content);
        } else {
            comparison.differing.get_or_insert(bucket.content);
        }
    }
    if left.member.wal.is_some()
        && right.member.wal.is_some()
        && have_different_members(left, right)
    {
        comparison.differing.get_or_insert("member lists");
    }
    Ok(comparison)
}

fn read(member: &Member, bucket: &Bucket) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, Error> {
    let rows = member.database.rows(bucket.name)?;
    rows.map(|row| row.map(|row| (row.key().to_vec(), row.value().to_vec())))
        .collect()
}

/// Whether lag may explain the `differing` rows of a bucket: entries that only one of the two members has applied may
/// have changed each of them.
fn may_lag(
    bucket: &Bucket,
    mut differing: BTreeSet<&Vec<u8>>,
    left: &Participant<'_>,
    right: &Participant<'_>,
    all: &[Participant<'_>],
) -> Result<bool, Error> {
    let from = left.applied().min(right.applied());
    // etcd 3.4, which stores no term, saves the consistent index only when keys, users or roles change.
    let applied_at_most = |participant: &Participant<'_>| match &participant.member.wal {
        _ if participant.store.meta.term != 0 => participant.applied(),
        Some(wal) if wal.last() >= participant.applied() => all
            .iter()
            .filter_map(Participant::wal)
            .map(datadir::Wal::last)
            .fold(wal.last(), u64::max),
        _ => u64::MAX,
    };
    let to = applied_at_most(left).max(applied_at_most(right));
    if from == to {
        return Ok(false);
    }
    let mut wals = all
        .iter()
        .filter_map(|participant| participant.member.wal.as_ref());
    let Some(wal) = wals.find(|wal| wal.covers(from, to)) else {
        return Ok(true);
    };
    for entry in wal.entries(from + 1..=to) {
        match entry?.request().as_ref().and_then(bucket.changed_by) {
            Some(ChangedRows::Key(key)) => _ = differing.remove(&key),
            Some(ChangedRows::Any) => differing.clear(),
            None => {}
        }
        if differing.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the member lists differ, although both members have committed the same entries.
fn have_different_members(left: &Participant<'_>, right: &Participant<'_>) -> bool {
    let list = |participant: &Participant<'_>| {
        let peers = participant.member.configuration.list().peers.values();
        peers
            .map(|peer| (peer.id, peer.is_learner, peer.peer_urls.clone()))
            .collect::<Vec<_>>()
    };
    let is_settled = |participant: &Participant<'_>| {
        !participant.member.is_faulty() && participant.applied() <= participant.member.committed()
    };
    left.member.committed() == right.member.committed()
        && is_settled(left)
        && is_settled(right)
        && list(left) != list(right)
}

fn changed_lease(request: &InternalRequest) -> Option<ChangedRows> {
    let granted = request.lease_grant.as_ref().map(|grant| grant.id);
    let id = granted.or(request.lease_revoke.as_ref().map(|revoke| revoke.id))?;
    Some(ChangedRows::Key(id.to_be_bytes().into()))
}

fn changed_users(request: &InternalRequest) -> Option<ChangedRows> {
    if request.auth_role_delete.is_some() {
        return Some(ChangedRows::Any);
    }
    first_named(&[
        request.auth_user_add.as_ref().map(|add| &add.name),
        request.auth_user_delete.as_ref().map(|delete| &delete.name),
        request
            .auth_user_change_password
            .as_ref()
            .map(|change| &change.name),
        request
            .auth_user_grant_role
            .as_ref()
            .map(|grant| &grant.user),
        request
            .auth_user_revoke_role
            .as_ref()
            .map(|revoke| &revoke.name),
    ])
}

fn changed_role(request: &InternalRequest) -> Option<ChangedRows> {
    first_named(&[
        request.auth_role_add.as_ref().map(|add| &add.name),
        request.auth_role_delete.as_ref().map(|delete| &delete.role),
        request
            .auth_role_grant_permission
            .as_ref()
            .map(|grant| &grant.name),
        request
            .auth_role_revoke_permission
            .as_ref()
            .map(|revoke| &revoke.role),
    ])
}

fn first_named(names: &[Option<&String>]) -> Option<ChangedRows> {
    let name = names.iter().flatten().next()?;
    Some(ChangedRows::Key(name.as_bytes().into()))
}

/// Compares two lease rows by granted TTL. The remaining TTL is ignored, since saving it depends on a member's flags.
fn are_equal_leases(left: &[u8], right: &[u8]) -> bool {
    let ttl = |bytes| Lease::decode(bytes).ok().map(|lease| lease.ttl);
    ttl(left) == ttl(right)
}

/// Compares two user rows. Password hashes with different salts are ignored: before 3.5, each member chose its own.
fn are_equal_users(left: &[u8], right: &[u8]) -> bool {
    let [left, right] = [left, right].map(|bytes| User::decode(bytes).unwrap_or_default());
    let have_same_salt =
        left.password.get(..BCRYPT_SALT_END) == right.password.get(..BCRYPT_SALT_END);
    left.roles == right.roles
        && left.options == right.options
        && (!have_same_salt || left.password == right.password)
}
