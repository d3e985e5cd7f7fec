//! Tracks the requests of one step, for the steps and events that overlap it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use checker::history::{MaintenanceRequest, Outcome, Purpose, Request};
use checker::run::is_last_word;

use super::Admin;

/// How long a background step waits for later steps to heal the fault that interrupted it.
const OUTAGE_LIMIT: Duration = Duration::from_secs(300);

#[derive(Clone, Default)]
pub(crate) struct StepRequests(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    receivers: BTreeSet<String>,
    /// Whether the latest request got an error that a retry would not change.
    is_rejected: bool,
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
            && self.cluster.disruptions().has_any_after(since)
            && timer.began.elapsed() < OUTAGE_LIMIT
            && self.cluster.has_outage().await?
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
