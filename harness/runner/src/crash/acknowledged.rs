//! The changes that clients saw succeed, and their entries in etcd's log.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use api::pb::storagepb::{Entry, InternalRequest};
use checker::history::{
    AuthRequest, ClusterRequest, MaintenanceRequest, Purpose, Request, Response, TxnOpResponse,
    TxnResponse,
};
use checker::run::{Op, Run};
use client::rpc::recorded;
use scenarios::plan::Plan;
use scenarios::stores::{Feature, lacks};

use super::log::{ClusterLog, request_of};
use super::raft;

pub(super) struct Acknowledged {
    /// The member that responded.
    pub member: String,
    /// The kind and the ID of the request.
    pub name: String,
    pub sent: u64,
    /// When the response arrived.
    pub at: u64,
    /// The revision that the change created, or 0.
    pub revision: u64,
    /// The lowest index that its entry can have in etcd's log.
    pub index: Option<u64>,
    fingerprint: Fingerprint,
}

/// Equal for a request and its entry: its kind, and a hash of its puts.
type Fingerprint = (&'static str, u64);

/// The acknowledged changes of a run, in the order of their responses.
pub(super) fn list(run: &Run<'_>, plan: &Plan) -> Vec<Acknowledged> {
    // A large preload is recorded as a digest.
    let is_digested = run.preload().is_some();
    let ops = run
        .ops
        .iter()
        .filter(|op| !(is_digested && op.purpose == Some(Purpose::Setup)));
    let describe = |op: &Op<'_>| Acknowledged {
        member: op.member.to_owned(),
        name: format!("{}, {}", op.request.kind(), op.id),
        sent: op.call,
        at: op.latest(),
        revision: match op.revision() {
            Some(revision) if op.request.writes() => revision.try_into().unwrap_or(0),
            _ => 0,
        },
        index: None,
        fingerprint: fingerprint(op.request),
    };
    let mut all: Vec<_> = ops
        .filter(|op| has_changed_state(op, plan))
        .map(describe)
        .collect();
    all.sort_by_key(|change| change.at);
    all
}

/// Whether a response proves that the store had something to write.
fn has_changed_state(op: &Op<'_>, plan: &Plan) -> bool {
    use AuthRequest::{Disable, Enable, RoleGrantPermission, UserGrantRole};
    use MaintenanceRequest::{AlarmClear, AlarmRaise};
    let Some(response) = op.response() else {
        return false;
    };
    match (op.request, response) {
        (_, Response::Delete(delete)) => delete.deleted > 0,
        (_, Response::Txn(txn)) => has_written(txn),
        (Request::LeaseGrant { .. } | Request::LeaseRevoke { .. }, _) => {
            !lacks(plan, Feature::AtomicExpiry)
        }
        // etcd logs these even if they change nothing. Another store need not.
        (
            Request::Compact { .. }
            | Request::Auth(Enable | Disable | UserGrantRole { .. } | RoleGrantPermission { .. })
            | Request::Cluster(ClusterRequest::Update { .. })
            | Request::Maintenance(AlarmRaise { .. } | AlarmClear { .. }),
            _,
        ) => plan.store.is_started_directly(),
        (Request::Cluster(ClusterRequest::List { .. }), _) => false,
        (Request::Put(_) | Request::Auth(_) | Request::Cluster(_), _) => true,
        _ => false,
    }
}

fn has_written(txn: &TxnResponse) -> bool {
    txn.responses.iter().any(|response| match response {
        TxnOpResponse::Range(_) => false,
        TxnOpResponse::Put(_) => true,
        TxnOpResponse::Delete(delete) => delete.deleted > 0,
        TxnOpResponse::Txn(inner) => has_written(inner),
    })
}

fn fingerprint(request: &Request) -> Fingerprint {
    let hashes = request.puts().map(|put| {
        let mut hasher = DefaultHasher::new();
        (put.key.as_slice(), put.value.as_slice()).hash(&mut hasher);
        hasher.finish()
    });
    (request.kind(), hashes.fold(0, u64::wrapping_add))
}

fn fingerprint_of_entry(entry: &Entry) -> Option<Fingerprint> {
    // Apart from puts, any request of the same kind stands for the entry.
    if entry.r#type == raft::CHANGE {
        return Some(fingerprint(&Request::Cluster(ClusterRequest::Remove {
            id: 0,
        })));
    }
    let request = match request_of(entry)? {
        InternalRequest { put: Some(put), .. } => Request::Put(recorded::put(put)),
        InternalRequest { txn: Some(txn), .. } => Request::Txn(recorded::txn(txn)?),
        other if other.delete_range.is_some() => Request::Delete(Default::default()),
        other if other.compaction.is_some() => Request::Compact {
            revision: 0,
            physical: false,
        },
        other if other.lease_grant.is_some() => Request::LeaseGrant { id: 0, ttl: 0 },
        other if other.lease_revoke.is_some() => Request::LeaseRevoke { id: 0 },
        other if other.alarm.is_some() => Request::Maintenance(MaintenanceRequest::AlarmList),
        _ => Request::Auth(AuthRequest::Enable),
    };
    Some(fingerprint(&request))
}

/// Sets the index of each change to that of the first such entry that was written after its request was sent.
pub(super) fn find_entries(changes: &mut [Acknowledged], log: &ClusterLog) {
    let mut entries: HashMap<Fingerprint, Vec<(u64, u64)>> = HashMap::new();
    for (entry, written) in log.entries.iter().zip(&log.written) {
        if let Some(fingerprint) = fingerprint_of_entry(entry) {
            entries
                .entry(fingerprint)
                .or_default()
                .push((*written, entry.index));
        }
    }
    for change in changes {
        change.index = entries.get(&change.fingerprint).and_then(|alike| {
            let earlier = alike.partition_point(|(written, _)| *written < change.sent);
            alike.get(earlier).map(|(_, index)| *index)
        });
    }
}

#[cfg(test)]
pub(super) mod tests {
    use api::pb::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
    use prost::Message as _;

    use super::*;

    /// The revocation of a lease.
    pub(in super::super) fn acknowledged(member: &str, sent: u64, at: u64) -> Acknowledged {
        Acknowledged {
            member: member.into(),
            name: "lease_revoke".into(),
            sent,
            at,
            revision: 0,
            index: None,
            fingerprint: fingerprint(&Request::LeaseRevoke { id: 7 }),
        }
    }

    #[test]
    fn an_entry_has_the_kind_of_its_request_and_is_not_older() {
        let entry = |(is_grant, index): (bool, u64)| {
            let request = InternalRequest {
                header: Some(Default::default()),
                lease_grant: is_grant.then(LeaseGrantRequest::default),
                lease_revoke: (!is_grant).then(LeaseRevokeRequest::default),
                ..InternalRequest::default()
            };
            Entry {
                index,
                data: request.encode_to_vec(),
                ..Entry::default()
            }
        };
        let entries = [false, true, false, false].into_iter().zip(1..).map(entry);
        let mut log = ClusterLog::new(entries.collect(), Default::default());
        log.written = vec![10, 20, 30, 40];
        let mut changes = [5, 15, 45].map(|sent| acknowledged("m1", sent, 50));
        find_entries(&mut changes, &log);
        assert_eq!(changes.map(|change| change.index), [Some(1), Some(3), None]);
    }
}
