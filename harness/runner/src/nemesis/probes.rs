//! The `request` action: sends requests that must succeed, or must be rejected.
//!
//! The arguments are chosen so that a request does little harm if a store wrongly accepts it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, bail};
use api::errors::{self, code};
use checker::history::{
    Access, AccountsRequest, AuthRequest, Bytes, ClusterRequest, DeleteRequest, ErrorOrigin,
    ExpectationOutcome, MaintenanceRequest, Member, Outcome, Purpose, PutRequest, RangeRequest,
    Request, Response, TxnOp, TxnRequest,
};
use checker::run::{Class, class_of, error_text, is_last_word};
use client::rpc::Credentials;
use failpoints::ports::{self, PortLease};
use scenarios::plan::{RequestStep, Rpc};

use super::expectations::{Claim, Observed, Reading};
use super::{Nemesis, STEP_LIMIT};
use crate::workload::setup::grant;

const KEY: &str = "gauntlet/request";

/// The name of the user and of the role that auth requests refer to.
const ACCOUNT: &str = "gauntlet-request";

const UNKNOWN_MEMBER: u64 = 0x6761_756e_746c_6574;

const LARGE_BYTES: usize = 64 << 10;

/// The number of operations of `txn_large`: one more than etcd's default limit.
const LARGE_TXN_OPS: usize = 129;

/// The TTL of `lease_grant`, in seconds. Longer than a run.
const LEASE_TTL_S: i64 = 86_400;

/// The delay between membership changes, because Raft drops one that follows another too closely.
const MEMBERSHIP_PAUSE: Duration = Duration::from_millis(30);

const SPARE_PORTS_MAX: usize = 64;

/// Reserved loopback ports on which nothing listens, for the peer URLs of members that never start.
#[derive(Clone, Default)]
pub(super) struct SparePorts(Arc<Mutex<VecDeque<PortLease>>>);

impl SparePorts {
    fn new_url(&self) -> anyhow::Result<String> {
        let lease = ports::lease()?;
        let url = lease.url();
        let mut leases = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if leases.len() == SPARE_PORTS_MAX {
            leases.pop_front();
        }
        leases.push_back(lease);
        Ok(url)
    }
}

impl Nemesis {
    pub(super) async fn request(
        &self,
        index: usize,
        step: &RequestStep,
        member: &str,
    ) -> anyhow::Result<String> {
        if let Some(reason) = self.skip_if_inapplicable(index, &step.since).await? {
            return Ok(reason);
        }
        let mut details = Vec::new();
        for rpc in &step.send {
            let claim = Claim {
                step: index,
                member,
                subject: match step.user.as_deref() {
                    None => rpc.name().to_owned(),
                    Some("") => format!("{} without a login", rpc.name()),
                    Some(user) => format!("{} as {user}", rpc.name()),
                },
                expected: match &step.rejected {
                    Some(text) => format!("an error with {text:?}"),
                    None => "success".into(),
                },
            };
            let may_have_applied = AtomicBool::new(false);
            let within = Duration::from_millis(step.within_ms);
            let send = || self.send_rpc(step, *rpc, member, &may_have_applied);
            details.push(self.verify_claim(claim, within, send).await?);
        }
        Ok(details.join("; "))
    }

    /// Sends a request once. `may_have_applied` tells whether an earlier attempt has an unknown outcome.
    async fn send_rpc(
        &self,
        step: &RequestStep,
        rpc: Rpc,
        member: &str,
        may_have_applied: &AtomicBool,
    ) -> anyhow::Result<Reading> {
        let request = self.build_request(step, rpc, member).await?;
        let user = match step.user.as_deref() {
            None => self.admin.auth_is_on().then_some("root"),
            Some(user) => Some(user).filter(|user| !user.is_empty()),
        };
        let sent = self
            .admin
            .ask_as(Purpose::Nemesis, 0, member, user, request.clone());
        let outcome = sent.await?;
        if matches!(request, Request::Cluster(_)) {
            tokio::time::sleep(MEMBERSHIP_PAUSE).await;
        }
        let reading = classify(&request, &outcome, step.rejected.as_deref());
        match &reading {
            Reading::Unknown(_) if class_of(&request, &outcome) == Class::Unknown => {
                may_have_applied.store(true, Ordering::Relaxed);
            }
            Reading::Unmet(error)
                if outcome.response().is_none() && may_have_applied.load(Ordering::Relaxed) =>
            {
                let name = rpc.name();
                bail!(
                    "{name} returned {error} on a retry, so the first attempt may have taken effect"
                );
            }
            _ => {}
        }
        Ok(reading)
    }

    async fn build_request(
        &self,
        step: &RequestStep,
        rpc: Rpc,
        member: &str,
    ) -> anyhow::Result<Request> {
        use Request::{Accounts, Auth, Cluster, Maintenance};
        let now = self.admin.recorder().clock().now();
        let put = |padding: usize| PutRequest {
            key: Bytes::from(KEY),
            value: Bytes::from(format!("r{now}{}", "x".repeat(padding))),
            ..Default::default()
        };
        let get = |revision| RangeRequest {
            key: Bytes::from(KEY),
            revision,
            ..Default::default()
        };
        let txn = |success| {
            Request::Txn(TxnRequest {
                success,
                ..Default::default()
            })
        };
        let (user, role) = (ACCOUNT.to_owned(), ACCOUNT.to_owned());
        let password = Credentials::of(ACCOUNT).password_name();
        Ok(match rpc {
            Rpc::Get => Request::Range(get(0)),
            Rpc::GetFirstRevision => Request::Range(get(1)),
            Rpc::Put => Request::Put(put(0)),
            Rpc::PutLarge => Request::Put(put(LARGE_BYTES)),
            Rpc::Delete => Request::Delete(DeleteRequest {
                key: Bytes::from(KEY),
                ..Default::default()
            }),
            Rpc::TxnPut => txn(vec![TxnOp::Put(put(0))]),
            Rpc::TxnLarge => txn(vec![TxnOp::Range(get(0)); LARGE_TXN_OPS]),
            Rpc::TxnDuplicate => txn(vec![TxnOp::Put(put(0)), TxnOp::Put(put(1))]),
            Rpc::Compact => Request::Compact {
                revision: i64::MAX,
                physical: false,
            },
            Rpc::LeaseGrant => Request::LeaseGrant {
                id: 0,
                ttl: LEASE_TTL_S,
            },
            Rpc::MemberList => Cluster(ClusterRequest::List { linearizable: true }),
            Rpc::MemberAdd | Rpc::LearnerAdd => Cluster(ClusterRequest::Add {
                peer_urls: vec![self.spare_ports.new_url()?],
                learner: rpc == Rpc::LearnerAdd,
            }),
            Rpc::MemberAddDuplicate => Cluster(ClusterRequest::Add {
                peer_urls: self.listed_member(member).await?.peer_urls,
                learner: false,
            }),
            Rpc::MemberPromote => Cluster(ClusterRequest::Promote {
                id: self.member_argument(step).await?.0,
            }),
            Rpc::MemberRemove => Cluster(ClusterRequest::Remove {
                id: self.member_argument(step).await?.0,
            }),
            Rpc::MemberUpdate => {
                let (id, peer_urls) = self.member_argument(step).await?;
                Cluster(ClusterRequest::Update { id, peer_urls })
            }
            Rpc::MemberUpdateDuplicate => Cluster(ClusterRequest::Update {
                id: self.member_argument(step).await?.0,
                peer_urls: self.listed_member(member).await?.peer_urls,
            }),
            Rpc::MoveLeader => Maintenance(MaintenanceRequest::MoveLeader {
                target: self.member_argument(step).await?.0,
            }),
            Rpc::Status => Maintenance(MaintenanceRequest::Status),
            Rpc::Defragment => Maintenance(MaintenanceRequest::Defragment),
            Rpc::Hash => Maintenance(MaintenanceRequest::Hash),
            Rpc::HashKv => Maintenance(MaintenanceRequest::HashKv { revision: 0 }),
            Rpc::Snapshot => Maintenance(MaintenanceRequest::Snapshot),
            Rpc::AlarmList => Maintenance(MaintenanceRequest::AlarmList),
            Rpc::AlarmRaise => Maintenance(MaintenanceRequest::AlarmRaise {
                member: self.admin.member_id(member).await?,
                corrupt: false,
            }),
            Rpc::AlarmClear => Maintenance(MaintenanceRequest::AlarmClear {
                member: self.admin.member_id(member).await?,
                corrupt: false,
            }),
            // No release can be downgraded to this version.
            Rpc::DowngradeValidate => Maintenance(MaintenanceRequest::DowngradeValidate {
                version: "3.0".into(),
            }),
            Rpc::AuthEnable => Auth(AuthRequest::Enable),
            Rpc::AuthDisable => Auth(AuthRequest::Disable),
            Rpc::UserAdd => Auth(AuthRequest::UserAdd { user, password }),
            Rpc::UserGet => Accounts(AccountsRequest::User { user }),
            Rpc::UserList => Accounts(AccountsRequest::Users),
            Rpc::UserChangePassword => Auth(AuthRequest::UserChangePassword { user, password }),
            Rpc::UserGrantRole => Auth(AuthRequest::UserGrantRole { user, role }),
            Rpc::UserRevokeRole => Auth(AuthRequest::UserRevokeRole { user, role }),
            Rpc::UserDelete => Auth(AuthRequest::UserDelete { user }),
            Rpc::RoleAdd => Auth(AuthRequest::RoleAdd { role }),
            Rpc::RoleGet => Accounts(AccountsRequest::Role { role }),
            Rpc::RoleList => Accounts(AccountsRequest::Roles),
            Rpc::RoleGrantPermission => Auth(grant(&role, KEY, Access::Read)),
            Rpc::RoleRevokePermission => Auth(AuthRequest::RoleRevokePermission {
                role,
                key: Bytes::from(KEY),
                range_end: Bytes::from(KEY).prefix_end(),
            }),
            Rpc::RoleDelete => Auth(AuthRequest::RoleDelete { role }),
        })
    }

    /// The member ID and peer URLs to put in a membership request. They are those of the member that the step's `of`
    /// field names or, without that field, those of a learner. If there is no learner, they are made up.
    async fn member_argument(&self, step: &RequestStep) -> anyhow::Result<(u64, Vec<String>)> {
        let member = if let Some(target) = &step.of {
            let name = self.resolve_one(target).await?;
            Some(self.listed_member(&name).await?)
        } else {
            let mut members = self.member_list().await?.into_iter();
            members.find(|member| member.learner)
        };
        Ok(match member {
            Some(member) => (member.id, member.peer_urls),
            None => (UNKNOWN_MEMBER, vec![self.spare_ports.new_url()?]),
        })
    }

    async fn listed_member(&self, name: &str) -> anyhow::Result<Member> {
        let id = self.admin.cluster().id(name).await;
        let mut members = self.member_list().await?.into_iter();
        let member = members.find(|member| member.id == id);
        member.with_context(|| format!("{name} is not in the member list"))
    }

    async fn member_list(&self) -> anyhow::Result<Vec<Member>> {
        // etcd 3.4 lists members from local state, which is current only after a commit through the same member.
        self.wait_for_commit().await?;
        let list = Request::Cluster(ClusterRequest::List { linearizable: true });
        let response = self.admin.insist(Purpose::Watchdog, list, STEP_LIMIT);
        match response.await? {
            Response::Cluster { members, .. } => Ok(members),
            other => bail!("MemberList returned {other:?}"),
        }
    }
}

/// Compares an outcome with the expected error text, or with success if there is none.
fn classify(request: &Request, outcome: &Outcome, rejected: Option<&str>) -> Reading {
    let observed = match outcome {
        Outcome::Ok { .. } => Observed::new(ExpectationOutcome::Success, "success".into()),
        Outcome::Error { code, .. } => {
            Observed::new(ExpectationOutcome::Code(*code), error_text(outcome))
        }
    };
    match outcome {
        Outcome::Ok { .. } => Reading::of(rejected.is_none(), observed),
        Outcome::Error {
            origin: ErrorOrigin::Server,
            message,
            ..
        } if rejected.is_some_and(|text| message.contains(text)) => Reading::Met(observed),
        _ if is_decision(request, outcome) => Reading::Unmet(observed),
        _ => Reading::Unknown(error_text(outcome)),
    }
}

/// Whether an error is the store's decision about the request, rather than a result of load or an election.
fn is_decision(request: &Request, outcome: &Outcome) -> bool {
    let Outcome::Error {
        origin: ErrorOrigin::Server,
        code,
        message,
    } = outcome
    else {
        return false;
    };
    is_last_word(request, outcome)
        || *code == code::NOT_FOUND
        || errors::is_permission_denied(*code, message)
        || errors::is_user_empty(*code, message)
        || errors::is_learner_not_ready(*code, message)
        || errors::is_member_not_learner(*code, message)
        // The error table treats this as transient, since it is for a version that a cluster is about to reach.
        || errors::messages::is_bad_downgrade_target(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_decision_of_the_store_can_contradict_an_expectation() {
        let request = Request::Cluster(ClusterRequest::Remove { id: 7 });
        let read = |origin, code, message: &str| {
            let message = message.to_owned();
            let outcome = Outcome::Error {
                code,
                message,
                origin,
            };
            classify(&request, &outcome, Some("permission denied"))
        };
        let (server, denied) = (ErrorOrigin::Server, "etcdserver: permission denied");
        assert!(matches!(read(server, 7, denied), Reading::Met(_)));
        let not_found = read(server, 5, "etcdserver: member not found");
        assert!(matches!(not_found, Reading::Unmet(_)));
        for (origin, code, message) in [
            (ErrorOrigin::Client, 7, denied),
            (server, 14, "etcdserver: request timed out"),
            (server, 14, "etcdserver: no leader"),
            (server, 9, "etcdserver: not leader"),
            (server, 16, "etcdserver: invalid auth token"),
        ] {
            let reading = read(origin, code, message);
            assert!(matches!(reading, Reading::Unknown(_)), "{message}");
        }
    }
}
