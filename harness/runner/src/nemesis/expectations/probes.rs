//! The `request` action: sends requests that must succeed, must be rejected, or must not succeed for a time.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, bail, ensure};
use api::errors;
use checker::history::{
    ClusterRequest, ErrorOrigin, ExpectationOutcome, Outcome, Purpose, Request, StepOutcome,
};
use checker::run::{Class, class_of, error_text};
use client::calls::Call;
use failpoints::process::Stopwatch;
use scenarios::plan::{CustomCall, RequestStep, Rpc};

use super::named::SparePorts;
use super::overlapping::{Next, first_success, overlap};
use super::rejections::{ErrorKind, RejectionStreak, Steadiness, judge_rejection, kind_of_error};
use crate::cluster::StaleAnchor;
use crate::nemesis::context::StepContext;
use crate::nemesis::context::claims::{Claim, Observed, Reading, ensure_observed_throughout};
use crate::nemesis::faults::Faults;
use crate::nemesis::faults::membership::explain_failed_addition;
use crate::nemesis::requests::promotion::{LeaderRejection, VoterLogs, follow_voter_logs};
use crate::nemesis::requests::unhelpful::LockClients;
use crate::workload::admin::{ASK_LIMIT, Admin, Delivery, Sender, failure_of};

/// The delay between membership changes, because Raft drops one that follows another too closely.
const MEMBERSHIP_PAUSE: Duration = Duration::from_millis(30);

/// The delay between attempts of a request that must not succeed.
const REPEAT_PAUSE: Duration = Duration::from_millis(100);

/// The most attempts that start, in the time of `no_success` or `within`, while earlier ones wait for a response.
const WAITING_ATTEMPTS_MAX: u32 = 8;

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
        let mut was_sent = false;
        let mut success = None;
        let mut last_error = None;
        overlap(send, patience, end - REPEAT_PAUSE, |attempt| {
            let observed = observe(&attempt.outcome);
            let Outcome::Error { origin, .. } = attempt.outcome else {
                success.get_or_insert((Instant::now(), observed));
                return Next::Stop;
            };
            was_sent |= !attempt.has_failed_login
                && matches!(origin, ErrorOrigin::Server | ErrorOrigin::Deadline);
            last_error = Some(observed);
            Next::RepeatAfter(REPEAT_PAUSE)
        })
        .await?;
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

fn observe(outcome: &Outcome) -> Observed {
    match outcome {
        Outcome::Ok { .. } => Observed::new(ExpectationOutcome::Success, "success".into()),
        Outcome::Error { code, .. } => {
            Observed::new(ExpectationOutcome::Code(*code), error_text(outcome))
        }
    }
}
