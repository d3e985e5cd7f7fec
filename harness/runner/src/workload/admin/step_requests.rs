//! Tracks the requests of one step, for the steps and events that overlap it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use api::errors::messages::is_timeout;
use checker::history::{ErrorOrigin, StepOutcome};
use checker::history::{MaintenanceRequest, Outcome, Purpose, Request};
use checker::run::is_last_word;

use super::Admin;

/// Parts of the errors of a member that is overloaded, stopping, or unable to reach a leader or a backend.
const UNAVAILABLE: [&str; 15] = [
    "timed out",
    "timeout",
    "deadline exceeded",
    "context canceled",
    "request cancelled",
    "no leader",
    "leader changed",
    "no primary lessor",
    "not a primary lessor",
    "proposal dropped",
    "too many requests",
    "stopped",
    "connection",
    "transport",
    "EOF",
];

/// How long a background step waits for later steps to heal the fault that interrupted it.
const OUTAGE_LIMIT: Duration = Duration::from_secs(300);

#[derive(Clone, Default)]
pub(crate) struct StepRequests(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    receivers: BTreeSet<String>,
    /// Whether the latest request got an error that a retry would not change.
    is_rejected: bool,
    /// How the latest request for the step's own operation failed, if it did.
    failure: Option<StepOutcome>,
    /// When the step began, if it runs in the background.
    background_since: Option<u64>,
}

impl StepRequests {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn begin_in_background(&self, at: u64) {
        self.state().background_since = Some(at);
    }

    /// The members to which the step has sent its operation. Logins and Status only prepare it.
    pub(crate) fn receivers(&self) -> BTreeSet<String> {
        self.state().receivers.clone()
    }

    pub(crate) fn is_rejected(&self) -> bool {
        self.state().is_rejected
    }

    /// Whether the step's latest request was rejected or timed out.
    pub(crate) fn failure(&self) -> Option<StepOutcome> {
        self.state().failure
    }

    pub(super) fn note_failure(&self, purpose: Purpose, outcome: &Outcome) {
        if purpose == Purpose::Nemesis {
            self.state().failure = failure_of(outcome);
        }
    }

    pub(super) fn note_request(&self, purpose: Purpose, member: &str, request: &Request) {
        let is_status = matches!(request, Request::Maintenance(MaintenanceRequest::Status));
        if purpose == Purpose::Nemesis && !is_status {
            self.state().receivers.insert(member.to_owned());
        }
    }

    pub(super) fn note_outcome(&self, request: &Request, outcome: &Outcome) {
        self.state().is_rejected = outcome.response().is_none() && is_last_word(request, outcome);
    }
}

pub fn is_unavailable(message: &str) -> bool {
    UNAVAILABLE.iter().any(|part| message.contains(part))
}

/// `None` for a response, and for an error that is neither a rejection nor a timeout.
pub(crate) fn failure_of(outcome: &Outcome) -> Option<StepOutcome> {
    let Outcome::Error {
        origin, message, ..
    } = outcome
    else {
        return None;
    };
    if *origin == ErrorOrigin::Deadline || is_timeout(message) {
        Some(StepOutcome::TimedOut)
    } else if *origin == ErrorOrigin::Server && !is_unavailable(message) {
        Some(StepOutcome::Rejected)
    } else {
        None
    }
}

impl Admin {
    /// Returns a clone whose requests belong to a step.
    pub(crate) fn for_step(&self, requests: &StepRequests) -> Self {
        Self {
            step: Some(requests.clone()),
            ..self.clone()
        }
    }

    /// Whether a wait has used up its time. While a fault holds up a background step, the time starts again.
    pub(super) async fn is_overdue(&self, timer: &mut RetryTimer) -> anyhow::Result<bool> {
        let step = self.step.as_ref();
        if let Some(since) = step.and_then(|step| step.state().background_since)
            && self.cluster.roster().disruptions().has_any_after(since)
            && timer.began.elapsed() < OUTAGE_LIMIT
            && self.cluster.network().has_outage().await?
        {
            timer.restarted = Instant::now();
        }
        Ok(timer.restarted.elapsed() > timer.limit)
    }
}

/// The time limit of a loop that retries a request.
pub(super) struct RetryTimer {
    limit: Duration,
    began: Instant,
    restarted: Instant,
}

impl RetryTimer {
    pub(super) fn start(limit: Duration) -> Self {
        let now = Instant::now();
        Self {
            limit,
            began: now,
            restarted: now,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_decision_of_the_store_is_a_rejection() {
        for (origin, message, expected) in [
            (
                ErrorOrigin::Server,
                "etcdserver: request is too large",
                Some(StepOutcome::Rejected),
            ),
            (
                ErrorOrigin::Server,
                "etcdserver: request timed out",
                Some(StepOutcome::TimedOut),
            ),
            (ErrorOrigin::NotSent, "no route", None),
        ] {
            let outcome = Outcome::Error {
                origin,
                code: 2,
                message: message.into(),
            };
            assert_eq!(failure_of(&outcome), expected, "{message}");
        }
    }
}
