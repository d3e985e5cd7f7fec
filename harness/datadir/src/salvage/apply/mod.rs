//! Applies WAL entries to the store that is being recovered, writing the rows that etcd would write.
//!
//! Sources: etcd's `etcdserver/apply`, `etcdserver/txn`, `lease/lessor.go` and `auth/store.go`.

mod auth;
mod keys;

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use api::pb::etcdserverpb::alarm_request::AlarmAction;
use api::pb::etcdserverpb::request_op::Request;
use api::pb::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, LeaseGrantRequest, RequestOp, TxnRequest,
};
use api::pb::storagepb::{InternalRequest, Lease, RequestHeader};
use prost::Message as _;

use super::contents::Contents;
use crate::Entry;

const LEASE_TTL_MAX: i64 = 9_000_000_000;
/// The minimum lease TTL in seconds, with etcd's default election timeout.
const LEASE_TTL_MIN: i64 = 2;

/// The result of applying an entry.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// The request was rejected, or had nothing to change.
    Unchanged,
    Changed,
    /// Members or releases differ in whether they apply the entry, or its effect is unknown. The text explains why, and
    /// completes a sentence that starts with "WAL entry N".
    Ambiguous(&'static str),
}

impl Effect {
    fn changed_if(is_changed: bool) -> Self {
        if is_changed {
            Self::Changed
        } else {
            Self::Unchanged
        }
    }
}

pub(super) struct Applier<'c, 'd> {
    contents: &'c mut Contents<'d>,
    /// The keys attached to each lease.
    lease_keys: BTreeMap<i64, BTreeSet<Vec<u8>>>,
    /// Whether the database may already contain lease and alarm requests after its consistent index. That is possible
    /// in etcd 3.4, which saves the index only when keys, users or roles change.
    may_be_ahead: bool,
    first_revision: i64,
    /// The leases that were already in the database and whose grant has not been replayed, each with whether a replayed
    /// put has used it.
    stored_leases: BTreeMap<i64, bool>,
}

impl<'c, 'd> Applier<'c, 'd> {
    pub(super) fn new(contents: &'c mut Contents<'d>) -> Self {
        let mut lease_keys = BTreeMap::<_, BTreeSet<_>>::new();
        for (key, state) in contents.live_keys().filter(|(_, state)| state.lease != 0) {
            lease_keys
                .entry(state.lease)
                .or_default()
                .insert(key.clone());
        }
        // etcd sets this revision at its first start.
        let auth = contents.bucket_mut("auth").entry(b"authRevision".into());
        auth.or_insert(1_u64.to_be_bytes().into());
        let has_term = contents.bucket("meta").contains_key(&b"term"[..]);
        let ids = contents
            .bucket("lease")
            .keys()
            .flat_map(|id| <[u8; 8]>::try_from(id.as_slice()));
        Self {
            may_be_ahead: contents.applied_index.is_some() && !has_term,
            first_revision: contents.revision,
            stored_leases: ids.map(|id| (i64::from_be_bytes(id), false)).collect(),
            lease_keys,
            contents,
        }
    }

    pub(super) fn apply(&mut self, entry: &Entry) -> io::Result<Effect> {
        self.contents.applied_index = Some(entry.index);
        if let Some(term) = self.contents.bucket_mut("meta").get_mut(&b"term"[..]) {
            *term = entry.term.to_be_bytes().into();
        }
        match entry.request() {
            Some(_) if entry.is_unmodelled() => Ok(Effect::Ambiguous(
                "is a request whose effect gauntlet does not model; it is left out",
            )),
            Some(request) => self.apply_request(request),
            None => Ok(Effect::Unchanged),
        }
    }

    fn apply_request(&mut self, mut request: InternalRequest) -> io::Result<Effect> {
        let sender = request.header.take().unwrap_or_default();
        let is_corrupt = self.has_alarm(AlarmType::Corrupt);
        let single = request.put.take().map(Request::RequestPut);
        let single = single.or(request.delete_range.take().map(Request::RequestDeleteRange));
        let is_single = single.is_some();
        let txn = request.txn.take().or(single.map(|operation| TxnRequest {
            success: vec![RequestOp {
                request: Some(operation),
            }],
            ..TxnRequest::default()
        }));
        Ok(if let Some(txn) = txn {
            if is_corrupt {
                Effect::Unchanged
            } else {
                self.txn(&sender, &txn, is_single)?
            }
        } else if let Some(compaction) = request.compaction {
            let contents = &mut *self.contents;
            let valid = contents.compacted + 1..=contents.revision;
            let is_applied = !is_corrupt && valid.contains(&compaction.revision);
            if is_applied {
                (contents.compacted, contents.needs_compaction) = (compaction.revision, true);
            }
            Effect::changed_if(is_applied)
        } else if let Some(grant) = request.lease_grant {
            self.grant(&grant)
        } else if let Some(revoke) = request.lease_revoke {
            self.revoke(&sender, revoke.id)?
        } else if let Some(alarm) = request.alarm {
            self.alarm(&alarm)
        } else {
            self.change_auth(&sender, request)?
        })
    }

    fn has_alarm(&self, kind: AlarmType) -> bool {
        let rows = self.contents.bucket("alarm").keys();
        let mut alarms = rows.flat_map(|row| AlarmMember::decode(row.as_slice()));
        alarms.any(|alarm| alarm.alarm() == kind)
    }

    fn has_lease(&self, id: i64) -> bool {
        self.contents
            .bucket("lease")
            .contains_key(&id.to_be_bytes()[..])
    }

    /// The result of a request whose effect the database already has.
    fn already_applied(&self) -> Effect {
        if self.may_be_ahead && self.contents.revision > self.first_revision {
            Effect::Ambiguous(
                "may already be in the database, and then the writes before it may have been rejected; they are included",
            )
        } else {
            Effect::Unchanged
        }
    }

    fn grant(&mut self, grant: &LeaseGrantRequest) -> Effect {
        if self.stored_leases.remove(&grant.id) == Some(true) && self.has_lease(grant.id) {
            return self.already_applied();
        }
        let is_blocked = self.has_alarm(AlarmType::Corrupt) || self.has_alarm(AlarmType::Nospace);
        if is_blocked || self.has_lease(grant.id) || grant.id == 0 || grant.ttl > LEASE_TTL_MAX {
            return Effect::Unchanged;
        }
        let lease = Lease {
            id: grant.id,
            ttl: grant.ttl.max(LEASE_TTL_MIN),
            remaining_ttl: 0,
        };
        let leases = self.contents.bucket_mut("lease");
        leases.insert(lease.id.to_be_bytes().into(), lease.encode_to_vec());
        Effect::Changed
    }

    fn revoke(&mut self, sender: &RequestHeader, id: i64) -> io::Result<Effect> {
        if !self.has_lease(id)
            || self.has_alarm(AlarmType::Corrupt)
            || !self.may_use_lease(sender, id)
        {
            return Ok(Effect::Unchanged);
        }
        let mut revision = self.next_revision();
        for key in self.lease_keys.remove(&id).unwrap_or_default() {
            self.delete_key(&mut revision, key)?;
        }
        self.contents
            .bucket_mut("lease")
            .remove(&id.to_be_bytes()[..]);
        Ok(Effect::Changed)
    }

    fn alarm(&mut self, request: &AlarmRequest) -> Effect {
        let row = AlarmMember {
            member_id: request.member_id,
            alarm: request.alarm,
        };
        let (row, alarms) = (row.encode_to_vec(), self.contents.bucket_mut("alarm"));
        match request.action() {
            AlarmAction::Activate if request.alarm() != AlarmType::None => {
                Effect::changed_if(alarms.insert(row, Vec::new()).is_none())
            }
            AlarmAction::Deactivate if alarms.remove(&row).is_some() => Effect::Changed,
            AlarmAction::Deactivate => self.already_applied(),
            _ => Effect::Unchanged,
        }
    }
}
