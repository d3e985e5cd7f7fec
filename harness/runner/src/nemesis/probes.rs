//! The `request` action: sends requests that must succeed, must be rejected, or must not succeed for a time.
//!
//! The arguments of named requests are chosen so that a request does little harm if a store wrongly accepts it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use api::errors::{self, code};
use checker::history::{
    Access, AccountsRequest, AuthRequest, Bytes, ClusterRequest, DeleteRequest, ErrorOrigin,
    ExpectationOutcome, MaintenanceRequest, Member, Outcome, Purpose, PutRequest, RangeRequest,
    Request, Response, TxnOp, TxnRequest,
};
use checker::run::{Class, class_of, error_text, is_last_word};
use client::rpc::Credentials;
use failpoints::ports::{self, PortLease};
use scenarios::plan::{CustomCall, RequestStep, Rpc};

use super::expectations::{Claim, Observed, Reading};
use super::{Nemesis, STEP_LIMIT};
use crate::workload::admin::{ASK_LIMIT, Delivery, Sender};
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

/// The delay between attempts of a request that must not succeed.
const REPEAT_PAUSE: Duration = Duration::from_millis(100);

const SPARE_PORTS_MAX: usize = 64;

/// Reserved loopback ports on which nothing listens, for the peer URLs of members that never start.
#[derive(Clone, Default)]
pub(super) struct SparePorts(Arc<Mutex<VecDeque<PortLease>>>);

impl SparePorts {
    fn new_url(&self) -> anyhow::Result<String> {
        Ok(format!("http://127.0.0.1:{}", self.reserve()?))
    }

    pub(super) fn reserve(&self) -> anyhow::Result<u16> {
        let lease = ports::lease()?;
        let port = lease.port();
        let mut leases = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if leases.len() == SPARE_PORTS_MAX {
            leases.pop_front();
        }
        leases.push_back(lease);
        Ok(port)
    }
}

/// One of a step's requests.
#[derive(Clone, Copy)]
enum Probe<'a> {
    Named(Rpc),
    Custom(&'a CustomCall),
}

impl<'a> Probe<'a> {
    fn name(self) -> &'a str {
        match self {
            Self::Named(rpc) => rpc.name(),
            Self::Custom(custom) => &custom.method,
        }
    }
}

/// The result of sending a request once.
struct Attempt {
    request: Request,
    outcome: Outcome,
    has_failed_login: bool,
    /// The response as JSON, if it lacks the expected fields.
    wrong_response: Option<String>,
}

fn describe_expectation(step: &RequestStep) -> String {
    match (&step.rejected, step.no_success_ms, &step.call) {
        (Some(text), ..) => format!("an error with {text:?}"),
        (_, Some(millis), _) => format!("no success for {:?}", Duration::from_millis(millis)),
        (.., Some(custom)) if !custom.response.is_empty() => {
            format!("a response with {}", serde_json::json!(custom.response))
        }
        _ => "success".into(),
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
        let named = step.send.iter().copied().map(Probe::Named);
        for probe in named
            .chain(step.call.as_ref().map(Probe::Custom))
            .collect::<Vec<_>>()
        {
            let claim = Claim {
                step: index,
                member,
                subject: match step.user.as_deref() {
                    None => probe.name().to_owned(),
                    Some("") => format!("{} without a login", probe.name()),
                    Some(user) => format!("{} as {user}", probe.name()),
                },
                expected: describe_expectation(step),
            };
            details.push(if let Some(millis) = step.no_success_ms {
                Box::pin(self.verify_no_success(claim, step, probe, Duration::from_millis(millis)))
                    .await?
            } else {
                let may_have_applied = AtomicBool::new(false);
                let within = Duration::from_millis(step.within_ms);
                let read = || self.read_probe(step, probe, member, &may_have_applied);
                self.verify_claim(claim, within, read).await?
            });
        }
        Ok(details.join("; "))
    }

    /// Repeats a request for `time`. The step fails unless an attempt can have reached the member.
    async fn verify_no_success(
        &self,
        claim: Claim<'_>,
        step: &RequestStep,
        probe: Probe<'_>,
        time: Duration,
    ) -> anyhow::Result<String> {
        let end = Instant::now() + time;
        let mut was_sent = false;
        let last = loop {
            let time_left = end.saturating_duration_since(Instant::now());
            let attempt = self
                .send_probe(step, probe, claim.member, Some(time_left))
                .await?;
            let Outcome::Error { origin, .. } = attempt.outcome else {
                ensure!(
                    Instant::now() <= end,
                    "{} succeeded, but only after {time:?}",
                    claim.subject
                );
                return self
                    .record_claim(claim, observe(&attempt.outcome), false)
                    .await;
            };
            was_sent |= !attempt.has_failed_login
                && matches!(origin, ErrorOrigin::Server | ErrorOrigin::Deadline);
            if Instant::now() + 2 * REPEAT_PAUSE >= end {
                break observe(&attempt.outcome);
            }
            tokio::time::sleep(REPEAT_PAUSE).await;
        };
        ensure!(
            was_sent,
            "{} never reached {}, because connecting or logging in failed: {last}",
            claim.subject,
            claim.member
        );
        self.record_claim(claim, last, true).await
    }

    /// Sends a request once, and judges it. `may_have_applied` tells whether an earlier attempt has an unknown outcome.
    async fn read_probe(
        &self,
        step: &RequestStep,
        probe: Probe<'_>,
        member: &str,
        may_have_applied: &AtomicBool,
    ) -> anyhow::Result<Reading> {
        let Attempt {
            request,
            outcome,
            wrong_response,
            ..
        } = self.send_probe(step, probe, member, None).await?;
        let may_depend_on_retry =
            outcome.response().is_none() || wrong_response.is_some() && request.writes();
        let reading = match wrong_response {
            Some(response) => Reading::Unmet(Observed::new(ExpectationOutcome::Success, response)),
            None => classify(&request, &outcome, step.rejected.as_deref()),
        };
        match &reading {
            Reading::Unknown(_) if class_of(&request, &outcome) == Class::Unknown => {
                may_have_applied.store(true, Ordering::Relaxed);
            }
            Reading::Unmet(observed)
                if may_depend_on_retry && may_have_applied.load(Ordering::Relaxed) =>
            {
                let name = probe.name();
                bail!(
                    "{name} returned {observed} on a retry, so the first attempt may have taken effect"
                );
            }
            _ => {}
        }
        Ok(reading)
    }

    async fn send_probe(
        &self,
        step: &RequestStep,
        probe: Probe<'_>,
        member: &str,
        limit: Option<Duration>,
    ) -> anyhow::Result<Attempt> {
        let (request, custom) = match probe {
            Probe::Named(rpc) => (self.build_request(step, rpc, member).await?, None),
            Probe::Custom(custom) => {
                let custom = self.prepare_call(custom).await?;
                (custom.request.clone(), Some(custom))
            }
        };
        let user = match step.user.as_deref() {
            _ if matches!(request, Request::Authenticate { .. }) => None,
            None => self.admin.auth_is_on().then_some("root"),
            Some(user) => Some(user).filter(|user| !user.is_empty()),
        };
        let mut delivery = Delivery {
            limit,
            encoded: custom
                .as_ref()
                .map(|custom| (custom.call, custom.message.clone())),
            // The checker derives the writes of these calls only from the clients' history.
            client: matches!(request, Request::Lock(_)).then(|| self.new_lock_client()),
            ..Delivery::default()
        };
        if step.rejected.is_some() {
            // The expected error may be etcd's own timeout, which is 5 s and two election timeouts.
            let election = Duration::from_millis(self.admin.cluster().options().plan.election_ms);
            delivery.limit = Some(self.admin.time_limit(&request) + ASK_LIMIT + 2 * election);
        }
        let sender = Sender {
            purpose: Purpose::Nemesis,
            round: 0,
            member,
            user,
        };
        let outcome = self
            .admin
            .deliver(sender, request.clone(), &mut delivery)
            .await?;
        if matches!(request, Request::Cluster(_)) {
            tokio::time::sleep(MEMBERSHIP_PAUSE).await;
        }
        let mut wrong_response = None;
        if let Some(custom) = custom
            && outcome.response().is_some()
        {
            // Concatenated protobuf messages decode as their merger.
            let response = delivery.responses.concat();
            if !custom.expected.matches(&response) {
                wrong_response = Some(format!(
                    "{:.400}",
                    custom.call.decode(&response).to_string()
                ));
            }
            if let Some((user, password)) = custom.new_password {
                self.admin.set_password(&user, password);
            }
        }
        Ok(Attempt {
            request,
            outcome,
            has_failed_login: delivery.has_failed_login,
            wrong_response,
        })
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

    pub(super) async fn member_list(&self) -> anyhow::Result<Vec<Member>> {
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

fn observe(outcome: &Outcome) -> Observed {
    match outcome {
        Outcome::Ok { .. } => Observed::new(ExpectationOutcome::Success, "success".into()),
        Outcome::Error { code, .. } => {
            Observed::new(ExpectationOutcome::Code(*code), error_text(outcome))
        }
    }
}

/// Compares an outcome with the expected error text, or with success if there is none.
fn classify(request: &Request, outcome: &Outcome, rejected: Option<&str>) -> Reading {
    let observed = observe(outcome);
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
