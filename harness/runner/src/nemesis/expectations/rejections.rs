//! Decides whether an error is a member's response to a step's request, or says nothing about the store.
//!
//! An error that etcd returns for the request itself, such as "permission denied", is the response at once. Other
//! errors must be steady. "not leader" counts only for the target `"follower"`. Older releases reject a new member
//! while voters are down, even if the others would be a quorum after the addition (known bug `PR 21641`).

use std::time::{Duration, Instant};

use api::errors::{self, code, messages};
use checker::history::{ClusterRequest, ErrorOrigin, Outcome, Purpose, RangeRequest, Request};
use checker::run::{Class, class_of, is_last_word};
use checker::verdict::constant_words;
use scenarios::plan::{RequestStep, Target};

use super::named::KEY;
use crate::nemesis::STEP_LIMIT;
use crate::nemesis::faults::Faults;
use crate::nemesis::faults::membership::{DESPITE_QUORUM, dispensable_voters};
use crate::nemesis::progress::{wait_caught_up, wait_for_commit};
use crate::nemesis::requests::promotion::is_auth_decision;
use crate::workload::admin::{Admin, is_unavailable};

/// For how long a member must repeat a rejection. etcd rejects some requests until it has been connected for 5 s.
const STEADY_TIME: Duration = Duration::from_secs(10);

/// A longer pause between two attempts counts only this much, since the machine may have stalled.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// What an error says about the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorKind {
    /// The store's decision about the request, which waiting cannot change.
    Decision,
    /// A rejection that may be temporary. It is the member's response once it is [steady](RejectionStreak).
    Rejection,
    /// A timeout, a lost leader or a broken connection.
    NoResponse,
}

/// Classifies the error of a step's request. `is_learner` tells whether the plan has made the member a learner.
pub(super) fn kind_of_error(
    step: &RequestStep,
    request: &Request,
    outcome: &Outcome,
    is_learner: bool,
) -> ErrorKind {
    let Outcome::Error {
        origin: ErrorOrigin::Server,
        code,
        message,
    } = outcome
    else {
        return ErrorKind::NoResponse;
    };
    let code = *code;
    let is_decision = is_last_word(request, outcome)
        || code == code::NOT_FOUND
        || is_auth_decision(code, message)
        || is_learner && errors::is_learner(code, message)
        || matches!(request, Request::Lock(_)) && class_of(request, outcome) == Class::Definite
        // A learner that is to be promoted may still catch up.
        || errors::is_learner_not_ready(code, message) && !step.expects_success()
        || errors::is_member_not_learner(code, message)
        // The error table treats this as transient, since it is for a version that a cluster is about to reach.
        || messages::is_bad_downgrade_target(message);
    // Any member but a chosen follower may have been the leader until an election.
    let may_have_lost_leadership =
        errors::is_not_leader(code, message) && !matches!(step.target, Target::Follower(_));
    if is_decision {
        ErrorKind::Decision
    } else if errors::is_too_many_requests(code, message) {
        ErrorKind::Rejection
    } else if may_have_lost_leadership
        || matches!(code, code::CANCELLED | code::DEADLINE_EXCEEDED)
        || is_unavailable(message)
    {
        ErrorKind::NoResponse
    } else {
        ErrorKind::Rejection
    }
}

/// Consecutive attempts that a member rejected in the same way.
pub(super) struct RejectionStreak {
    /// The error without its numbers.
    words: String,
    /// The voters that have been down throughout.
    down: Vec<String>,
    last_attempt: Instant,
    lasted: Duration,
    /// Whether all members have caught up since the streak became long enough.
    is_confirmed: bool,
    waits: crate::cluster::Waits,
}

impl RejectionStreak {
    /// Counts another attempt, and returns whether the streak is long enough.
    fn extend(&mut self, now: Instant) -> bool {
        self.lasted += (now - self.last_attempt).min(PAUSE_MAX);
        self.last_attempt = now;
        self.lasted >= STEADY_TIME
    }
}

/// Whether a [`ErrorKind::Rejection`] is the member's response.
pub(super) enum Steadiness {
    /// It is, and this describes it.
    Steady(String),
    /// It is not, for this reason.
    Unproven(&'static str),
}

/// Adds a rejection to the streak. It is steady if it has lasted without a fault or starvation, and still comes
/// after all members have applied a new entry. For the addition of a member, [dispensable
/// voters](dispensable_voters) may be down. A member that claims to be overloaded must instead have served a
/// linearizable read, which proves that it has no backlog; a new entry could end its error.
pub(super) async fn judge_rejection(
    admin: &Admin,
    faults: &Faults,
    streak: &mut Option<RejectionStreak>,
    member: &str,
    request: &Request,
    error: &str,
    is_overloaded: bool,
) -> anyhow::Result<Steadiness> {
    const TOO_SHORT: Steadiness = Steadiness::Unproven("not steadily");
    let cluster = admin.cluster();
    let down = match request {
        Request::Cluster(ClusterRequest::Add { .. }) => dispensable_voters(admin).await,
        _ => Vec::new(),
    };
    if faults.has_fault_besides(admin, &down).await?
        || faults.deferred.has_set_failpoint().await
        || cluster.host().may_exit(member).await
    {
        *streak = None;
        return Ok(Steadiness::Unproven("during a fault"));
    }
    let words = constant_words(error);
    let Some(current) = streak
        .as_mut()
        .filter(|streak| streak.words == words && streak.down == down)
    else {
        *streak = Some(RejectionStreak {
            words,
            down,
            last_attempt: Instant::now(),
            lasted: Duration::ZERO,
            is_confirmed: false,
            waits: cluster.host().waits().await,
        });
        return Ok(TOO_SHORT);
    };
    if current.is_confirmed {
        return Ok(Steadiness::Steady(if down.is_empty() {
            error.to_owned()
        } else {
            format!("{error} {DESPITE_QUORUM}")
        }));
    }
    if !current.extend(Instant::now()) {
        return Ok(TOO_SHORT);
    }
    if !current.waits.starved().is_empty() {
        return Ok(Steadiness::Unproven(
            "while the machine starved members of CPU",
        ));
    }
    if is_overloaded {
        let read = Request::Range(RangeRequest {
            key: KEY.into(),
            ..RangeRequest::default()
        });
        let outcome = admin.ask(Purpose::Watchdog, 0, member, read).await?;
        current.is_confirmed = outcome.response().is_some();
        return Ok(TOO_SHORT);
    }
    wait_for_commit(admin).await?;
    // The rejection may be about another member, such as a learner that still receives a snapshot.
    for name in cluster.roster().names().await {
        if !down.contains(&name) {
            wait_caught_up(admin, &name, STEP_LIMIT).await?;
        }
    }
    current.is_confirmed = true;
    Ok(TOO_SHORT)
}

#[cfg(test)]
mod tests {
    use checker::history::LockRequest;
    use scenarios::bugs;
    use scenarios::plan::Action;

    use super::ErrorKind::{Decision, NoResponse, Rejection};
    use super::*;

    fn step(fields: &str) -> RequestStep {
        let text = format!(
            "name = 's'\ntitle = 'S'\nstep = [{{ do = 'request', send = ['get'], {fields} }}]"
        );
        let scenario = scenarios::Scenario::parse("s.toml", &text).unwrap();
        let mut plan = scenarios::plan(&scenario, 1, &Default::default()).unwrap();
        match plan.steps.remove(0).action {
            Action::Request(step) => step,
            other => panic!("{other:?}"),
        }
    }

    fn error(origin: ErrorOrigin, code: i32, message: &str) -> Outcome {
        Outcome::Error {
            code,
            message: message.to_owned(),
            origin,
        }
    }

    const REMOVE: Request = Request::Cluster(ClusterRequest::Remove { id: 7 });

    #[test]
    fn any_error_but_a_timeout_or_a_lost_leader_can_contradict_an_expectation() {
        let step = step("target = 'leader'");
        for (code, message, kind) in [
            (5, "etcdserver: member not found", Decision),
            (7, "etcdserver: permission denied", Decision),
            (14, "etcdserver: unhealthy cluster", Rejection),
            (16, "etcdserver: invalid auth token", Rejection),
            (2, "bcrypt: password length exceeds 72 bytes", Rejection),
            (13, "a message that no table has", Rejection),
            (14, "etcdserver: request timed out", NoResponse),
            (14, "etcdserver: no leader", NoResponse),
            (14, "etcdserver: leader changed", NoResponse),
            (9, "etcdserver: not leader", NoResponse),
            (2, "etcdserver: too many requests", Rejection),
            (2, "raft proposal dropped", NoResponse),
            (2, "context deadline exceeded", NoResponse),
            (4, "a message that no table has", NoResponse),
        ] {
            let outcome = error(ErrorOrigin::Server, code, message);
            let found = kind_of_error(&step, &REMOVE, &outcome, false);
            assert_eq!(found, kind, "{message}");
        }
        let own = error(ErrorOrigin::Client, 7, "etcdserver: permission denied");
        assert_eq!(kind_of_error(&step, &REMOVE, &own, false), NoResponse);
    }

    #[test]
    fn a_known_bug_has_the_text_of_a_rejection_despite_a_quorum() {
        let outcome = error(ErrorOrigin::Server, 14, "etcdserver: unhealthy cluster");
        let text = format!("{} {DESPITE_QUORUM}", checker::run::error_text(&outcome));
        assert_eq!(bugs::find("PR 21641").unwrap().shows[0].says, text);
    }

    #[test]
    fn the_kind_of_an_error_depends_on_what_the_plan_knows() {
        let kind = |fields, request: &Request, code, message, is_learner| {
            let outcome = error(ErrorOrigin::Server, code, message);
            kind_of_error(&step(fields), request, &outcome, is_learner)
        };
        let any = "target = 'm1'";
        let learner = "etcdserver: rpc not supported for learner";
        assert_eq!(kind(any, &REMOVE, 14, learner, true), Decision);
        assert_eq!(kind(any, &REMOVE, 14, learner, false), Rejection);

        let follower = "target = 'follower'";
        let not_leader = "etcdserver: not leader";
        assert_eq!(kind(follower, &REMOVE, 9, not_leader, false), Rejection);

        let rejected = "target = 'm1', rejected = 'denied'";
        let lags = "etcdserver: can only promote a learner member which is in sync with leader";
        assert_eq!(kind(any, &REMOVE, 9, lags, false), Rejection);
        assert_eq!(kind(rejected, &REMOVE, 9, lags, false), Decision);

        let leader = Request::Lock(LockRequest::Leader { name: "e".into() });
        let nobody = "election: no leader";
        assert_eq!(kind(any, &leader, 2, nobody, false), Decision);
    }
}
