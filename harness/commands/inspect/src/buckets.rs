//! Compares the replicated buckets other than `key`. They have no history, so two members can be compared only if no
//! entry between their consistent indexes changes the bucket.

use std::collections::BTreeMap;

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
    is_changed_by: fn(&InternalRequest) -> bool,
    are_equal: fn(&[u8], &[u8]) -> bool,
}

const BUCKETS: [Bucket; 5] = [
    Bucket {
        name: "lease",
        content: "leases",
        is_changed_by: changes_leases,
        are_equal: are_equal_leases,
    },
    Bucket {
        name: "authUsers",
        content: "users",
        is_changed_by: changes_auth,
        are_equal: are_equal_users,
    },
    Bucket {
        name: "authRoles",
        content: "roles",
        is_changed_by: changes_auth,
        are_equal: <[u8]>::eq,
    },
    Bucket {
        name: "auth",
        content: "auth settings",
        is_changed_by: changes_auth,
        are_equal: <[u8]>::eq,
    },
    Bucket {
        name: "alarm",
        content: "alarms",
        is_changed_by: changes_alarms,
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
        let mut values = ours.values().zip(theirs.values());
        if ours.keys().eq(theirs.keys())
            && values.all(|(ours, theirs)| (bucket.are_equal)(ours, theirs))
        {
            continue;
        }
        if may_lag(bucket, left, right, all)? {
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

/// Whether lag may explain a difference in this bucket: an entry that only one of the two members has applied may have
/// changed it.
fn may_lag(
    bucket: &Bucket,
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
            .filter_map(|other| other.wal)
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
        if entry?
            .request()
            .is_some_and(|request| (bucket.is_changed_by)(&request))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the member lists differ, although both members have committed the same entries.
fn have_different_members(left: &Participant<'_>, right: &Participant<'_>) -> bool {
    let list = |participant: &Participant<'_>| {
        let peers = participant.member.membership.peers.values();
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

fn changes_leases(request: &InternalRequest) -> bool {
    request.lease_grant.is_some() || request.lease_revoke.is_some()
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
