//! Applies committed raft entries to the store (server/etcdserver/{server,apply}.go).

use std::path::Path;
use std::sync::Arc;

use api::pb::etcdserverpb as pb;
use prost::Message as _;

use super::cluster::Context;
use super::quota::Cost;
use super::reply::{Outcome, Reply};
use super::{Ending, Server, kv, txn};
use crate::Error;
use crate::auth::AuthInfo;
use crate::backend::{Batch, Bucket};
use crate::bugs::{Bug, Bugs};
use crate::harm;
use crate::mvcc::WriteTxn;
use crate::replication::{Applied, Committed, ConfChange, Machine};
use crate::request::{AuthListOf, Body, Request};

/// Holds the index of the last configuration change in the database.
const LAST_CHANGE_KEY: &[u8] = b"last_change";

pub(super) struct Applier {
    server: Arc<Server>,
    /// Whether a snapshot may have changed the membership since the transport was last updated.
    peers_outdated: bool,
}

impl Applier {
    pub(super) fn new(server: Arc<Server>) -> Self {
        server.compare_state();
        Self {
            server,
            peers_outdated: false,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct EntryId {
    pub(super) index: u64,
    pub(super) term: u64,
}

impl Machine for Applier {
    fn consistent_index(&self) -> u64 {
        self.server.position.index()
    }

    fn apply(&mut self, committed: Committed) -> Applied {
        let server = &*self.server;
        let (term, applied) = match committed {
            Committed::Entry { index, term, data } => {
                harm::compare(format_args!("the term of entry {index}"), term);
                if index > server.position.index() {
                    server.apply_entry(EntryId { index, term }, &data);
                    server.compare_state();
                }
                (term, Applied::Done)
            }
            Committed::ConfChange {
                index,
                term,
                change,
            } => {
                fail::fail_point!("beforeApplyOneConfChange");
                (term, server.apply_change(EntryId { index, term }, &change))
            }
            Committed::Snapshot { index, term, db } => {
                server.apply_snapshot(EntryId { index, term }, &db);
                self.peers_outdated = true;
                (term, Applied::Done)
            }
        };
        // A snapshot received before a crash is applied before the raft node exists.
        if self.peers_outdated
            && let Some(node) = server.node.get()
        {
            node.update_peers(server.members.peers());
            self.peers_outdated = false;
        }
        server.leadership.applied(term);
        applied
    }

    fn commit(&mut self) {
        self.server.backend.force_commit();
    }

    fn copy_to(&mut self, path: &Path) -> std::io::Result<()> {
        let copied = self.server.backend.copy_to(path);
        copied.map_err(std::io::Error::other)
    }
}

impl Server {
    /// Records as harm if the state differs from what any process had at the same consistent index.
    fn compare_state(&self) {
        if !harm::is_recorded() {
            return;
        }
        let index = self.position.index();
        harm::compare(
            format_args!("the revision at entry {index}"),
            self.store.rev(),
        );
        harm::compare(
            format_args!("the auth revision at entry {index}"),
            self.auth.revision(),
        );
        for learner in self.members.all().iter().filter(|member| member.learner) {
            let promoted = harm::noted::<u64>(format_args!("promoted {:x}", learner.id));
            if promoted.is_some_and(|promoted| promoted <= index) {
                harm::record(format_args!("{:x} is a learner again", learner.id));
            }
        }
    }

    fn apply_entry(&self, at: EntryId, data: &[u8]) {
        // Planted #13766: the correct code sets the consistent index while holding the batch that has
        // the entry's data (in `begin_write` and `batch`), so that no commit can come between them.
        if self.bugs().has(Bug::IndexBeforeData) {
            self.position.set(at.index, at.term);
            fail::fail_point!("applyBeforeData");
        }
        if !data.is_empty() {
            match Request::decode(data) {
                Ok(Request {
                    header,
                    body: Some(body),
                }) => {
                    let who = AuthInfo {
                        user: header.user,
                        revision: header.auth_revision,
                    };
                    self.apply_request(at, header.id, &who, body);
                }
                broken => crate::fatal!("unreadable entry",
                    "index": at.index, "error": format!("{broken:?}")),
            }
        }
        // Entries that changed nothing also advance the consistent index.
        if self.position.index() < at.index {
            drop(self.batch(at));
        }
    }

    fn apply_request(&self, at: EntryId, id: u64, who: &AuthInfo, mut body: Body) {
        let waited_for = self.waiters.is_waiting(id);
        if !waited_for {
            if has_no_effect(&body) {
                return;
            }
            // Planted #18667: the correct code applies the same request on every member, with or without a waiter.
            if let Body::Txn(txn) = &mut body
                && self.bugs().has(Bug::TxnReadsStripped)
            {
                txn::strip_reads(txn);
            }
        }
        let outcome = self.outcome(at, who, &body);
        let full = matches!(outcome, Err(Error::NoSpace));
        if full && !self.alarms.is_raised(pb::AlarmType::Nospace) {
            crate::warning!("message exceeded backend quota; raising alarm",
                "quota-size-bytes": self.config.quota_backend_bytes);
            // If the queue is full, earlier requests are already raising the alarm.
            if self.over_quota.try_send((id, outcome)).is_ok() {
                return;
            }
            self.waiters.wake(id, Err(Error::NoSpace));
        } else {
            self.waiters.wake(id, outcome);
        }
    }

    /// Checks alarms and permissions, then executes the request. A request that exceeds the quota is
    /// executed, but still returns an error.
    fn outcome(&self, at: EntryId, who: &AuthInfo, body: &Body) -> Outcome {
        let cost = match body {
            Body::Put(put) => Some(Cost::of_put(put)),
            Body::Txn(txn) => Some(Cost::of_txn(txn, self.bugs())).filter(|cost| !cost.is_zero()),
            Body::LeaseGrant(_) => Some(Cost::LEASE_GRANT),
            _ => None,
        };
        let is_data = matches!(
            body,
            Body::Put(_)
                | Body::DeleteRange(_)
                | Body::Txn(_)
                | Body::Compaction(_)
                | Body::LeaseGrant(_)
                | Body::LeaseRevoke(_)
        );
        if is_data && self.alarms.is_raised(pb::AlarmType::Corrupt) {
            return Err(Error::Corrupt);
        }
        if cost.is_some() && self.alarms.is_raised(pb::AlarmType::Nospace) {
            return Err(Error::NoSpace);
        }
        self.authorize(who, body)?;
        let has_room = cost.is_none_or(|cost| self.has_room(cost));
        let reply = self.perform(at, body)?;
        if let Body::Txn(txn) = body
            && cost.is_none()
            && !Cost::of_txn(txn, Bugs::default()).is_zero()
            && self.alarms.is_raised(pb::AlarmType::Nospace)
        {
            harm::record("a put is accepted despite the NOSPACE alarm");
        }
        if has_room {
            Ok(reply)
        } else {
            Err(Error::NoSpace)
        }
    }

    fn perform(&self, at: EntryId, body: &Body) -> Outcome {
        match body {
            Body::Put(put) => {
                kv::check_lease(&self.lessor, put)?;
                self.write(at, |txn| kv::put(txn, put))
            }
            Body::DeleteRange(delete) => self.write(at, |txn| kv::delete_range(txn, delete)),
            Body::Txn(request) => {
                let compact_rev = self.store.compact_rev();
                self.write(at, |txn| {
                    txn::apply(txn, &self.lessor, compact_rev, request)
                })
            }
            Body::Compaction(compaction) => {
                let done = self.store.compact(compaction.revision)?;
                if compaction.physical {
                    self.compactions.keep(compaction.revision, done);
                }
                // The header is filled in when the waiting caller receives the response.
                Ok(pb::CompactionResponse { header: None }.into())
            }
            Body::LeaseGrant(grant) => {
                let ttl = self
                    .lessor
                    .grant(&mut self.batch(at), grant.id, grant.ttl)?;
                let header = self.revision_header();
                Ok(pb::LeaseGrantResponse {
                    header,
                    id: grant.id,
                    ttl,
                    error: String::new(),
                }
                .into())
            }
            Body::LeaseRevoke(revoke) => {
                let keys = self.lessor.keys(revoke.id)?;
                let mut txn = self.begin_write(at);
                for key in &keys {
                    txn.delete_range(key, &[]);
                }
                self.lessor.remove(txn.batch(), revoke.id);
                txn.end();
                let header = self.revision_header();
                Ok(pb::LeaseRevokeResponse { header }.into())
            }
            Body::Alarm(alarm) => Ok(self.alarm(at, alarm).into()),
            Body::Authenticate(login) => {
                let token = self
                    .auth
                    .assign_token(&login.name, &login.simple_token, at.index)?;
                let header = self.revision_header();
                Ok(pb::AuthenticateResponse { header, token }.into())
            }
            Body::Publish(message) => {
                self.members.publish(&mut self.batch(at), message);
                Ok(Reply::Published)
            }
            Body::AuthList(_) | Body::UserGet(_) | Body::RoleGet(_) => self.read_auth(body),
            body => self.change_auth(at, body),
        }
    }

    fn alarm(&self, at: EntryId, request: &pb::AlarmRequest) -> pb::AlarmResponse {
        use pb::alarm_request::AlarmAction;

        let kind = request.alarm();
        let alarm = pb::AlarmMember {
            member_id: request.member_id,
            alarm: request.alarm,
        };
        let was_raised = self.alarms.is_raised(kind);
        let alarms = match request.action() {
            AlarmAction::Get => self.alarms.of(kind),
            AlarmAction::Activate if kind == pb::AlarmType::None => Vec::new(),
            AlarmAction::Activate => {
                self.alarms.raise(&mut self.batch(at), alarm);
                vec![alarm]
            }
            AlarmAction::Deactivate => {
                let raised = self.alarms.disarm(&mut self.batch(at), alarm);
                raised.then_some(alarm).into_iter().collect()
            }
        };
        let is_raised = self.alarms.is_raised(kind);
        if was_raised != is_raised {
            let text = if is_raised {
                "alarm raised"
            } else {
                "alarm disarmed"
            };
            crate::warning!(text,
                "alarm": kind.as_str_name(), "from": format!("{:x}", request.member_id));
        }
        pb::AlarmResponse {
            header: None,
            alarms,
        }
    }

    fn apply_change(&self, at: EntryId, change: &ConfChange) -> Applied {
        let removes_self = matches!(change, ConfChange::Remove { id, .. } if *id == self.id);
        // The membership may be ahead of the consistent index (#14685). A change that it already contains keeps the
        // outcome that it had against the membership at its own index.
        let last_change = self.backend.get(Bucket::Cluster, LAST_CHANGE_KEY);
        let last_change = last_change.and_then(|bytes| bytes.try_into().ok());
        if at.index <= last_change.map_or(0, u64::from_be_bytes) {
            drop(self.batch(at));
        }
        let (result, context) = if at.index > self.position.index() {
            self.members.discard_assumed();
            let result = self.members.check(change);
            if matches!(change, ConfChange::Add { .. }) {
                fail::fail_point!("applyBeforeAddMember");
            }
            let mut batch = self.batch(at);
            batch.put(Bucket::Cluster, LAST_CHANGE_KEY, &at.index.to_be_bytes());
            match result {
                Ok(()) => match change {
                    // Planted promotion-lost: the correct code persists a promotion like any other change.
                    ConfChange::Promote { id, .. } if self.bugs().has(Bug::PromotionLost) => {
                        self.members.promote_in_memory(*id);
                        harm::note(format_args!("promoted {id:x}"), at.index);
                    }
                    change => self.members.change(&mut batch, change),
                },
                Err(_) => batch.put(Bucket::Cluster, &rejection_key(at.index), &[]),
            }
            drop(batch);
            let (ConfChange::Add { context, .. }
            | ConfChange::Promote { context, .. }
            | ConfChange::Remove { context, .. }
            | ConfChange::Update { context, .. }) = change;
            (result, Context::decode(context.as_slice()).ok())
        } else if self
            .backend
            .get(Bucket::Cluster, &rejection_key(at.index))
            .is_some()
        {
            return Applied::Refused;
        } else {
            (Ok(()), None)
        };
        if let Err(error) = result {
            crate::log::line(
                "error",
                "Validation on configuration change failed",
                &crate::log::json!({ "error": error.to_string() }),
            );
        }
        if let Some(context) = context {
            self.changes.wake(context.id, result);
        }
        if result.is_err() {
            return Applied::Refused;
        }
        if removes_self {
            self.end(Ending::Removed);
        }
        Applied::Done
    }

    fn apply_snapshot(&self, at: EntryId, db: &Path) {
        fail::fail_point!("applyBeforeOpenSnapshot");
        // Commit pending writes with their own consistent index, so that no later commit overwrites the
        // new database's index. Planted #20271: this commit would wait for a defragmentation, so it is
        // skipped, and pending writes are dropped with the old database.
        if !self.bugs().has(Bug::DefragSnapshot) {
            self.backend.force_commit();
        }
        self.position.freeze();
        if let Err(error) = self.backend.replace(db) {
            crate::fatal!("failed to open snapshot backend", "error": error.to_string());
        }
        self.position.reload(&self.backend);
        if self.position.index() < at.index {
            crate::fatal!("snapshot's database is older than the snapshot",
                "consistent-index": self.position.index(), "snapshot-index": at.index);
        }
        fail::fail_point!("applyAfterOpenSnapshot");
        crate::info!("restoring lease store");
        self.lessor.restore(&self.backend);
        crate::info!("restored lease store");
        crate::info!("restoring mvcc store");
        self.store.restore();
        crate::info!("restored mvcc store", "consistent-index": self.position.index());
        crate::info!("restoring alarm store");
        self.alarms.reload(&self.backend);
        crate::info!("restored alarm store");
        crate::info!("restoring auth store");
        fail::fail_point!("applyBeforeRecoverAuth");
        self.auth.restore(&self.backend);
        crate::info!("restored auth store");
        crate::info!("restoring cluster configuration");
        self.members.reload(&self.backend);
        crate::info!("restored cluster configuration");
        if self.members.is_removed(self.id) {
            self.end(Ending::Removed);
        }
    }

    /// Begins a write transaction, and advances the consistent index to the raft entry `at`.
    fn begin_write(&self, at: EntryId) -> WriteTxn<'_> {
        let txn = self.store.write();
        self.advance_index(at);
        txn
    }

    /// Locks the backend's batch and advances the consistent index to the raft entry `at`. Used instead of
    /// [`Self::begin_write`] for data outside the key space.
    pub(super) fn batch(&self, at: EntryId) -> Batch<'_> {
        let batch = self.backend.batch();
        self.advance_index(at);
        batch
    }

    fn advance_index(&self, at: EntryId) {
        if self.position.index() < at.index {
            self.position.set(at.index, at.term);
            fail::fail_point!("applyBeforeData");
        }
    }

    fn write<R: Into<Reply>>(
        &self,
        at: EntryId,
        change: impl FnOnce(&mut WriteTxn<'_>) -> Result<R, Error>,
    ) -> Outcome {
        let mut txn = self.begin_write(at);
        let reply = change(&mut txn);
        txn.end();
        reply.map(Into::into)
    }

    pub(super) fn revision_header(&self) -> Option<pb::ResponseHeader> {
        kv::header_at(self.store.rev())
    }
}

fn rejection_key(index: u64) -> Vec<u8> {
    format!("refused/{index:016x}").into_bytes()
}

/// Whether a request is read-only, so that only the member whose client waits for the response needs to apply it.
fn has_no_effect(body: &Body) -> bool {
    match body {
        Body::UserGet(_) | Body::RoleGet(_) => true,
        Body::AuthList(list) => list.of() == AuthListOf::Status,
        _ => false,
    }
}
