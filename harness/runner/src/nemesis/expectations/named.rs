//! Builds the requests that a `request` step names.
//!
//! The arguments of named requests are chosen so that a request does little harm if a store wrongly accepts it.
//!
//! Requests about keys use [`KEY`], and those about users and roles [`ACCOUNT`]. `member_add` and `learner_add` name a
//! reserved loopback port, whose member never starts. The `_duplicate` membership requests use the target's peer URL,
//! alarm requests name its NOSPACE alarm, and `compact` and `downgrade_validate` have an invalid revision or version.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Context as _;
use checker::history::{
    Access, AccountsRequest, AuthRequest, Bytes, ClusterRequest, DeleteRequest, MaintenanceRequest,
    Member, PutRequest, RangeRequest, Request, TxnOp, TxnRequest,
};
use client::rpc::Credentials;
use failpoints::ports::{self, PortLease};
use scenarios::plan::{RequestStep, Rpc};

use super::probes::Prober;
use crate::nemesis::progress::member_list;
use crate::workload::admin::Admin;
use crate::workload::setup::grant;

pub(super) const KEY: &str = "gauntlet/request";

/// The name of the user and of the role that auth requests refer to.
const ACCOUNT: &str = "gauntlet-request";

const UNKNOWN_MEMBER: u64 = 0x6761_756e_746c_6574;

const LARGE_BYTES: usize = 64 << 10;

/// The number of operations of `txn_large`: one more than etcd's default limit.
const LARGE_TXN_OPS: usize = 129;

/// The TTL of `lease_grant`, in seconds. Longer than a run.
const LEASE_TTL_S: i64 = 86_400;

const SPARE_PORTS_MAX: usize = 64;

/// Reserved loopback ports on which nothing listens, for the peer URLs of members that never start.
#[derive(Clone, Default)]
pub(in crate::nemesis) struct SparePorts {
    /// The latest ports of named requests, each of which gets a new one.
    recent: Arc<Mutex<VecDeque<PortLease>>>,
    by_placeholder: Arc<Mutex<HashMap<&'static str, PortLease>>>,
}

impl SparePorts {
    fn new_url(&self) -> anyhow::Result<String> {
        let lease = ports::lease()?;
        let url = format!("http://127.0.0.1:{}", lease.port());
        let mut leases = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        if leases.len() == SPARE_PORTS_MAX {
            leases.pop_front();
        }
        leases.push_back(lease);
        Ok(url)
    }

    /// The port that a placeholder stands for throughout the run.
    pub(super) fn port_of(&self, placeholder: &'static str) -> anyhow::Result<u16> {
        let leases = self.by_placeholder.lock();
        let mut leases = leases.unwrap_or_else(PoisonError::into_inner);
        if !leases.contains_key(placeholder) {
            leases.insert(placeholder, ports::lease()?);
        }
        Ok(leases[placeholder].port())
    }
}

impl Prober<'_> {
    pub(super) async fn build_request(
        &self,
        step: &RequestStep,
        rpc: Rpc,
        member: &str,
    ) -> anyhow::Result<Request> {
        use Request::{Accounts, Auth, Cluster, Maintenance};
        let now = self.context.admin.recorder().clock().now();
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
                peer_urls: listed_member(self.context.admin, member).await?.peer_urls,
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
                peer_urls: listed_member(self.context.admin, member).await?.peer_urls,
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
                member: self.context.admin.member_id(member).await?,
                corrupt: false,
            }),
            Rpc::AlarmClear => Maintenance(MaintenanceRequest::AlarmClear {
                member: self.context.admin.member_id(member).await?,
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
            let name = self.context.resolve_one(target).await?;
            Some(listed_member(self.context.admin, &name).await?)
        } else {
            let mut members = member_list(self.context.admin).await?.into_iter();
            members.find(|member| member.learner)
        };
        Ok(match member {
            Some(member) => (member.id, member.peer_urls),
            None => (UNKNOWN_MEMBER, vec![self.spare_ports.new_url()?]),
        })
    }
}

async fn listed_member(admin: &Admin, name: &str) -> anyhow::Result<Member> {
    let id = admin.cluster().roster().id(name).await;
    let mut members = member_list(admin).await?.into_iter();
    let member = members.find(|member| member.id == id);
    member.with_context(|| format!("{name} is not in the member list"))
}
