//! The `request` action: sends requests that must succeed, must be rejected, or must not succeed for a time.
//!
//! The arguments of named requests are chosen so that a request does little harm if a store wrongly accepts it.
//!
//! Requests about keys use [`KEY`], and those about users and roles [`ACCOUNT`]. `member_add` and `learner_add` name a
//! reserved loopback port, whose member never starts. The `_duplicate` membership requests use the target's peer URL,
//! alarm requests name its NOSPACE alarm, and `compact` and `downgrade_validate` have an invalid revision or version.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, bail, ensure};
use api::errors;
use checker::history::{
    Access, AccountsRequest, AuthRequest, Bytes, ClusterRequest, DeleteRequest, ErrorOrigin,
    ExpectationOutcome, MaintenanceRequest, Member, Outcome, Purpose, PutRequest, RangeRequest,
    Request, StepOutcome, TxnOp, TxnRequest,
};
use checker::run::{Class, class_of, error_text};
use client::calls::Call;
use client::rpc::Credentials;
use failpoints::ports::{self, PortLease};
use failpoints::process::Stopwatch;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use scenarios::plan::{CustomCall, RequestStep, Rpc};

use super::overlapping::first_success;
use super::rejections::{ErrorKind, RejectionStreak, Steadiness, judge_rejection, kind_of_error};
use crate::cluster::StaleAnchor;
use crate::nemesis::context::StepContext;
use crate::nemesis::context::claims::{Claim, Observed, Reading, ensure_observed_throughout};
use crate::nemesis::faults::Faults;
use crate::nemesis::faults::membership::explain_failed_addition;
use crate::nemesis::progress::member_list;
use crate::nemesis::requests::promotion::{LeaderRejection, VoterLogs, follow_voter_logs};
use crate::nemesis::requests::unhelpful::LockClients;
use crate::workload::admin::{ASK_LIMIT, Admin, Delivery, Sender, failure_of};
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

/// The delay between membership changes, because Raft drops one that follows another too closely.
const MEMBERSHIP_PAUSE: Duration = Duration::from_millis(30);

/// The delay between attempts of a request that must not succeed.
const REPEAT_PAUSE: Duration = Duration::from_millis(100);

/// The most attempts that start, in the time of `no_success` or `within`, while earlier ones wait for a response.
const WAITING_ATTEMPTS_MAX: u32 = 8;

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

    /// Whether an attempt may start beside an earlier one. Another write could have a different result if both are applied.
    fn may_overlap(self, step: &RequestStep) -> bool {
        matches!(self, Self::Named(Rpc::Put)) && step.rejected.is_none()
    }
}

/// The result of sending a request once.
struct Attempt {
    request: Request,
    outcome: Outcome,
    has_failed_login: bool,
    /// The fields in which the response differs from the expected one.
    mismatch: Option<String>,
    /// Why the leader rejected a promotion that timed out at a follower.
    leader_rejection: Option<LeaderRejection>,
}

/// A member whose removal a request asks for.
struct Removal {
    member: String,
    /// Whether an earlier request may still remove it.
    was_leaving: bool,
}

/// What the earlier attempts of a request have shown.
#[derive(Default)]
struct EarlierAttempts {
    /// Whether one has an unknown outcome, and so may have taken effect.
    may_have_applied: bool,
    /// Whether one of those was not even rejected.
    had_no_response: bool,
    /// The longest wait for a write that got no response, and that no other attempt overlapped.
    lost_time: Duration,
    streak: Option<RejectionStreak>,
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

/// Sends the requests of a `request` step.
pub(in crate::nemesis) struct Prober<'a> {
    pub(in crate::nemesis) context: &'a StepContext<'a>,
    /// A rejection during a fault says nothing about the store.
    pub(in crate::nemesis) faults: &'a Faults,
    pub(in crate::nemesis) spare_ports: &'a SparePorts,
    pub(in crate::nemesis) lock_clients: &'a LockClients,
}

impl Prober<'_> {
    pub(in crate::nemesis) async fn request(
        &self,
        step: &RequestStep,
        member: &str,
    ) -> anyhow::Result<String> {
        if let Some(reason) = self
            .context
            .skip_if_inapplicable(member, &step.since)
            .await?
        {
            return Ok(reason);
        }
        let mut details = Vec::new();
        let named = step.send.iter().copied().map(Probe::Named);
        for probe in named
            .chain(step.call.as_ref().map(Probe::Custom))
            .collect::<Vec<_>>()
        {
            let claim = Claim {
                member,
                subject: match step.user.as_deref() {
                    None => probe.name().to_owned(),
                    Some("") => format!("{} without a login", probe.name()),
                    Some(user) => format!("{} as {user}", probe.name()),
                },
                expected: describe_expectation(step),
                is_probe: step.call.as_ref().is_some_and(|call| call.probe),
            };
            details.push(if let Some(millis) = step.no_success_ms {
                Box::pin(self.verify_no_success(claim, step, probe, Duration::from_millis(millis)))
                    .await?
            } else {
                let earlier = tokio::sync::Mutex::new(EarlierAttempts::default());
                let within = Duration::from_millis(step.within_ms);
                let read = || Box::pin(self.read_probe(step, probe, member, &earlier));
                if probe.may_overlap(step) {
                    let patience = REPEAT_PAUSE.max(within / WAITING_ATTEMPTS_MAX);
                    // A success soon after `within` does not prove that the store is late.
                    let end = Instant::now() + 2 * within;
                    let read = || Box::pin(first_success(read, patience, end));
                    self.context.verify_claim(claim, within, read).await?
                } else {
                    self.context.verify_claim(claim, within, read).await?
                }
            });
        }
        details.extend(report_borrowed_token(self.context.admin, step, member).await?);
        if step
            .call
            .as_ref()
            .is_some_and(|custom| custom.method == Call::MemberAdd.name())
        {
            // etcd derives a member's ID from its URLs and the current second, and a later step may use the same URLs.
            let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
            tokio::time::sleep(Duration::from_secs(now.as_secs() + 1) - now).await;
        }
        Ok(details.join("; "))
    }

    /// Repeats a request for `time`. The step fails unless an attempt can have reached the member.
    ///
    /// An attempt can wait for the whole time, for example for a leader that is gone, so further ones start beside it.
    async fn verify_no_success(
        &self,
        claim: Claim<'_>,
        step: &RequestStep,
        probe: Probe<'_>,
        time: Duration,
    ) -> anyhow::Result<String> {
        let stopwatch = Stopwatch::start();
        let end = Instant::now() + time;
        let member = claim.member;
        let send = || {
            let time_left = end.saturating_duration_since(Instant::now());
            self.send_probe(step, probe, member, Some(time_left))
        };
        let patience = REPEAT_PAUSE.max(time / WAITING_ATTEMPTS_MAX);
        let mut attempts = FuturesUnordered::from_iter([send()]);
        let mut next_start = Instant::now() + patience;
        let mut was_sent = false;
        let mut success = None;
        let mut last_error = None;
        // Every attempt is awaited, because it is recorded only when it ends.
        loop {
            let has_next = success.is_none() && next_start + REPEAT_PAUSE < end;
            tokio::select! {
                Some(attempt) = attempts.next() => {
                    let attempt = attempt?;
                    let observed = observe(&attempt.outcome);
                    if let Outcome::Error { origin, .. } = attempt.outcome {
                        was_sent |= !attempt.has_failed_login
                            && matches!(origin, ErrorOrigin::Server | ErrorOrigin::Deadline);
                        last_error = Some(observed);
                        next_start = next_start.min(Instant::now() + REPEAT_PAUSE);
                    } else {
                        success.get_or_insert((Instant::now(), observed));
                    }
                }
                () = tokio::time::sleep_until(next_start.into()), if has_next => {
                    attempts.push(send());
                    next_start = Instant::now() + patience;
                }
                else => break,
            }
        }
        if let Some((at, observed)) = success {
            ensure!(
                at <= end,
                "{} succeeded, but only after {time:?}",
                claim.subject
            );
            return self.context.record_claim(claim, observed, false).await;
        }
        let last = last_error.context("the request was never attempted")?;
        ensure!(
            was_sent,
            "{} never reached {member}, because connecting or logging in failed: {last}",
            claim.subject
        );
        ensure_observed_throughout(&stopwatch)?;
        self.context.record_claim(claim, last, true).await
    }

    /// Sends a request once, and judges it.
    async fn read_probe(
        &self,
        step: &RequestStep,
        probe: Probe<'_>,
        member: &str,
        earlier: &tokio::sync::Mutex<EarlierAttempts>,
    ) -> anyhow::Result<Reading> {
        let start = Instant::now();
        let attempt = self.send_probe(step, probe, member, None).await?;
        let took = start.elapsed();
        let mut earlier = earlier.lock().await;
        let (mut reading, may_depend_on_retry) = match &attempt.outcome {
            Outcome::Ok { .. } => match attempt.mismatch {
                Some(mismatch) => (
                    Reading::Unmet(Observed::mismatch(mismatch)),
                    attempt.request.writes() && earlier.may_have_applied,
                ),
                None => (
                    Reading::of(step.rejected.is_none(), observe(&attempt.outcome)),
                    false,
                ),
            },
            Outcome::Error { .. } => {
                self.read_error(step, member, &attempt, &mut earlier)
                    .await?
            }
        };
        if may_depend_on_retry && let Reading::Unmet(observed) = &reading {
            let name = probe.name();
            bail!(
                "{name} returned {observed} on a retry, so the first attempt may have taken effect"
            );
        }
        match &mut reading {
            Reading::Met(observed) => observed.lost_time = earlier.lost_time,
            Reading::Unknown(_)
                if attempt.request.writes()
                    && failure_of(&attempt.outcome) == Some(StepOutcome::TimedOut)
                    && !probe.may_overlap(step) =>
            {
                earlier.lost_time = earlier.lost_time.max(took);
            }
            _ => {}
        }
        Ok(reading)
    }

    /// Judges a failed attempt. Also returns whether an earlier attempt may have caused the error.
    async fn read_error(
        &self,
        step: &RequestStep,
        member: &str,
        attempt: &Attempt,
        earlier: &mut EarlierAttempts,
    ) -> anyhow::Result<(Reading, bool)> {
        let Attempt {
            request, outcome, ..
        } = attempt;
        let Outcome::Error {
            code,
            message,
            origin,
        } = outcome
        else {
            bail!("the request did not fail");
        };
        let is_expected = |text: &str| *origin == ErrorOrigin::Server && message.contains(text);
        if step.rejected.as_deref().is_some_and(is_expected) {
            return Ok((Reading::Met(observe(outcome)), false));
        }
        let mut error = error_text(outcome);
        let is_learner = !self
            .context
            .admin
            .cluster()
            .roster()
            .voters()
            .await
            .contains(&member.into());
        let mut kind = kind_of_error(step, request, outcome, is_learner);
        if attempt.has_failed_login {
            error = format!("a failed login: {error}");
            // Another client could still send the request: with a voter's token, without one, or with the right password.
            let user = step.user.as_deref().unwrap_or("root");
            if errors::is_learner(*code, message)
                || errors::is_auth_not_enabled(*code, message)
                || !self.context.admin.knows_password(user)
            {
                kind = ErrorKind::NoResponse;
            }
        }
        if let Some(expected) = &step.rejected
            && kind != ErrorKind::NoResponse
            && self
                .context
                .admin
                .cluster()
                .instruments()
                .lacks_text(member, expected)
                .await
        {
            let observed = observe(outcome).unless(Some(StaleAnchor::absent_error(expected)));
            return Ok((Reading::Missing(observed), false));
        }
        if let Some(rejection) = &attempt.leader_rejection {
            if rejection.is_decision() {
                return Ok((
                    Reading::Unmet(Observed::other(rejection.to_string())),
                    false,
                ));
            }
            error = rejection.to_string();
        }
        let unmet = |error| Reading::Unmet(Observed::new(ExpectationOutcome::Code(*code), error));
        let is_unknown = !attempt.has_failed_login && class_of(request, outcome) == Class::Unknown;
        Ok(match kind {
            ErrorKind::Decision => (unmet(error), earlier.may_have_applied),
            ErrorKind::Rejection => {
                earlier.may_have_applied |= is_unknown;
                let is_overloaded = errors::is_too_many_requests(*code, message);
                let steadiness = judge_rejection(
                    self.context.admin,
                    self.faults,
                    &mut earlier.streak,
                    member,
                    request,
                    &error,
                    is_overloaded,
                );
                match steadiness.await? {
                    Steadiness::Steady(error) => (unmet(error), earlier.had_no_response),
                    Steadiness::Unproven(why) => {
                        if matches!(request, Request::Cluster(ClusterRequest::Add { .. })) {
                            error =
                                explain_failed_addition(self.context.admin, self.faults, &error)
                                    .await?;
                        }
                        (Reading::Unknown(format!("{error}, but {why}")), false)
                    }
                }
            }
            ErrorKind::NoResponse => {
                earlier.may_have_applied |= is_unknown;
                earlier.had_no_response |= is_unknown;
                earlier.streak = None;
                (Reading::Unknown(error), false)
            }
        })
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
            None => self.context.admin.auth_is_on().then_some("root"),
            Some(user) => Some(user).filter(|user| !user.is_empty()),
        };
        let mut delivery = Delivery {
            limit,
            encoded: custom
                .as_ref()
                .map(|custom| (custom.call, custom.message.clone())),
            // The checker derives the writes of these calls only from the clients' history.
            client: matches!(request, Request::Lock(_)).then(|| self.lock_clients.new_id()),
            expected_error: step.rejected.clone(),
            ..Delivery::default()
        };
        if step.rejected.is_some() {
            // The expected error may be etcd's own timeout, which is 5 s and two election timeouts.
            let election =
                Duration::from_millis(self.context.admin.cluster().options().plan.election_ms);
            delivery.limit =
                Some(self.context.admin.time_limit(&request) + ASK_LIMIT + 2 * election);
        }
        let sender = Sender {
            purpose: Purpose::Nemesis,
            round: 0,
            member,
            user,
        };
        let promoted = match request {
            Request::Cluster(ClusterRequest::Promote { id }) => Some(id),
            _ => None,
        };
        let mut logs = match promoted {
            Some(_) => follow_voter_logs(self.context.admin, member).await,
            None => VoterLogs::default(),
        };
        let removal = expect_removal(self.context.admin, &request).await?;
        let outcome = self
            .context
            .admin
            .deliver(sender, request.clone(), &mut delivery)
            .await?;
        if let Some(removal) = removal {
            let class = if delivery.has_failed_login {
                Class::Definite
            } else {
                class_of(&request, &outcome)
            };
            conclude_removal(self.context.admin, &removal, class).await?;
        }
        if matches!(request, Request::Cluster(_)) {
            tokio::time::sleep(MEMBERSHIP_PAUSE).await;
        }
        let cluster = self.context.admin.cluster();
        if let (Some(id), Some(_)) = (promoted, outcome.response())
            && let Some(learner) = cluster.roster().name_of(id).await
        {
            cluster.roster().promoted(&learner).await?;
        }
        let has_timed_out = matches!(&outcome, Outcome::Error { origin, message, .. }
            if *origin == ErrorOrigin::Deadline || errors::messages::is_timeout(message));
        let mut leader_rejection = None;
        if has_timed_out {
            leader_rejection = logs.find_rejection(user.is_some());
        }
        let mut mismatch = None;
        if let Some(custom) = custom
            && outcome.response().is_some()
        {
            // Concatenated protobuf messages decode as their merger.
            mismatch = custom.expected.mismatch(&delivery.responses.concat());
            if let Some((user, password)) = custom.new_password {
                self.context.admin.set_password(&user, password);
            }
        }
        Ok(Attempt {
            request,
            outcome,
            has_failed_login: delivery.has_failed_login,
            mismatch,
            leader_rejection,
        })
    }

    async fn build_request(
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

/// A client of only this member could not have sent the step's requests, if their token came from another.
async fn report_borrowed_token(
    admin: &Admin,
    step: &RequestStep,
    member: &str,
) -> anyhow::Result<Option<String>> {
    let root = admin.auth_is_on().then_some("root");
    let user = step.user.as_deref().or(root);
    let Some(issuer) = user.and_then(|user| admin.token_issuer(member, user)) else {
        return Ok(None);
    };
    let why = format!("it rejected the login, so the token came from {issuer}");
    let what = format!("a login at {member}");
    admin.recorder().note_left_out(&what, &why).await?;
    Ok(Some(format!("{member}: {why}")))
}

/// Prepares for the exit of the member that a request would remove. The store may accept it, whatever the step expects.
async fn expect_removal(admin: &Admin, request: &Request) -> anyhow::Result<Option<Removal>> {
    let cluster = admin.cluster();
    let Request::Cluster(ClusterRequest::Remove { id }) = request else {
        return Ok(None);
    };
    let Some(member) = cluster.roster().name_of(*id).await else {
        return Ok(None);
    };
    let was_leaving = cluster.roster().may_have_left(&member).await;
    if !was_leaving {
        cluster.roster().set_leaving(&member, true).await?;
        cluster.host().expect_end(&member).await?;
    }
    Ok(Some(Removal {
        member,
        was_leaving,
    }))
}

async fn conclude_removal(admin: &Admin, removal: &Removal, class: Class) -> anyhow::Result<()> {
    let cluster = admin.cluster();
    match class {
        Class::Ok => cluster.follow_removal(&removal.member).await,
        Class::Definite if !removal.was_leaving => {
            cluster.host().cancel_removal(&removal.member).await
        }
        // The member list decides, once the faults are healed.
        _ => Ok(()),
    }
}

async fn listed_member(admin: &Admin, name: &str) -> anyhow::Result<Member> {
    let id = admin.cluster().roster().id(name).await;
    let mut members = member_list(admin).await?.into_iter();
    let member = members.find(|member| member.id == id);
    member.with_context(|| format!("{name} is not in the member list"))
}

fn observe(outcome: &Outcome) -> Observed {
    match outcome {
        Outcome::Ok { .. } => Observed::new(ExpectationOutcome::Success, "success".into()),
        Outcome::Error { code, .. } => {
            Observed::new(ExpectationOutcome::Code(*code), error_text(outcome))
        }
    }
}
