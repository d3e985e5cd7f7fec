//! What it means for steps to overlap. "Overlapping steps" in `docs/steps.md` states the rules for users.
//!
//! Steps begin in the order of the plan, and only their ends are unordered. So the next step waits until a background step
//! is under way, and a step waits for a target that another step is starting. A fault does not wait for an operation,
//! since it is meant to interrupt it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use anyhow::ensure;
use checker::history::action_traits::{Delivery, Role, Selects, TargetState, Touches};
use scenarios::plan::{Action, Step, Target};
use tokio::time::sleep;

use super::Nemesis;
use super::execute::Origin;
use crate::nemesis::{RESTART_LIMIT, STEP_LIMIT};
use crate::workload::admin::{Admin, StepRequests};

const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A step, from the time at which the plan reaches it.
pub(super) struct RunningStep {
    pub(super) index: usize,
    pub(super) action: Action,
    pub(super) via: Option<Target>,
    pub(super) origin: Origin,
    pub(super) requests: StepRequests,
    targets: OnceLock<Vec<String>>,
    began_at: OnceLock<u64>,
    has_ended: AtomicBool,
}

impl RunningStep {
    pub(super) fn unplanned(index: usize, action: Action) -> Self {
        Self {
            index,
            action,
            via: None,
            origin: Origin::Unplanned,
            requests: StepRequests::default(),
            targets: OnceLock::new(),
            began_at: OnceLock::new(),
            has_ended: AtomicBool::new(false),
        }
    }

    pub(super) fn planned(index: usize, step: &Step) -> Self {
        let origin = if step.background {
            Origin::Background
        } else {
            Origin::Plan
        };
        Self {
            via: step.via.clone(),
            origin,
            ..Self::unplanned(index, step.action.clone())
        }
    }

    /// Empty until the targets have been bound.
    pub(super) fn targets(&self) -> &[String] {
        self.targets.get().map_or(&[], Vec::as_slice)
    }

    pub(super) fn end(&self) {
        self.has_ended.store(true, Ordering::SeqCst);
    }

    fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::SeqCst)
    }

    fn has_begun(&self) -> bool {
        self.began_at.get().is_some()
    }

    fn has_reached(&self, member: &String) -> bool {
        let receivers = self.requests.receivers();
        let is_target = self.targets().contains(member);
        match self.action.traits().delivery {
            // Raft takes the request to every member.
            Delivery::AnyVoter => !receivers.is_empty(),
            Delivery::EachTarget => receivers.contains(member),
            Delivery::Leader => receivers.contains(member) || is_target && !receivers.is_empty(),
            Delivery::Instant | Delivery::Procedure | Delivery::FollowsClients => {
                self.has_begun() && (is_target || self.targets().is_empty())
            }
        }
    }
}

/// The background steps that are running, and the latest one of each action.
#[derive(Clone, Default)]
pub(super) struct BackgroundSteps(Arc<Mutex<Vec<Arc<RunningStep>>>>);

impl BackgroundSteps {
    fn list(&self) -> MutexGuard<'_, Vec<Arc<RunningStep>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, step: Arc<RunningStep>) {
        let mut list = self.list();
        list.retain(|other| !other.has_ended() || other.action.name() != step.action.name());
        list.push(step);
    }

    /// Whether a step with this action has sent its request to a member. That stays true after the response, so that
    /// a quick operation is not missed.
    pub(super) fn has_reached(&self, action: &str, member: &String) -> bool {
        let list = self.list();
        list.iter()
            .any(|step| step.action.name() == action && step.has_reached(member))
    }

    /// Whether a step other than this one has begun and not ended.
    pub(super) fn has_operation_besides(&self, step: &RunningStep) -> bool {
        let running = self.running();
        running
            .iter()
            .any(|other| other.index != step.index && other.has_begun())
    }

    fn running(&self) -> Vec<Arc<RunningStep>> {
        let mut running = self.list().clone();
        running.retain(|step| !step.has_ended());
        running
    }
}

impl Nemesis {
    /// Resolves a step's targets, unless that has been done, and so binds its name.
    pub(super) async fn bind_targets<'a>(
        &self,
        step: &'a RunningStep,
    ) -> anyhow::Result<&'a [String]> {
        if let Some(targets) = step.targets.get() {
            return Ok(targets);
        }
        let traits = step.action.traits();
        let is_request_to_each = traits.delivery == Delivery::EachTarget
            || traits.role == Role::Expectation && traits.target == TargetState::Serving;
        let targets = match (&step.action, step.action.target()) {
            (_, Some(target)) if is_request_to_each && step.origin != Origin::Background => {
                prefer_running(
                    &self.admin,
                    &self.targets.resolve(&self.admin, target).await?,
                )
                .await
            }
            (_, Some(target)) => self.targets.resolve(&self.admin, target).await?,
            (Action::MemberAdd { name, .. }, None) => vec![name.clone()],
            (_, None) => Vec::new(),
        };
        Ok(step.targets.get_or_init(|| targets))
    }

    /// Waits until the next step can follow a background step that waits for no event.
    pub(super) async fn wait_until_under_way(&self, step: &RunningStep) {
        while !step.has_ended() && !self.is_under_way(step).await {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn is_under_way(&self, step: &RunningStep) -> bool {
        let cluster = self.admin.cluster();
        if !step.has_begun() {
            // The next step may heal the fault that keeps this step's target from starting.
            return self.find_busy_target(step).await.is_some();
        }
        match &step.action {
            Action::MemberAdd { name, .. } => cluster.roster().names().await.contains(name),
            Action::Restart { .. } => {
                let mut have_processes = true;
                for member in step.targets() {
                    have_processes &= cluster.roster().is_running(member).await;
                }
                have_processes
            }
            action => action.traits().delivery != Delivery::Instant,
        }
    }

    /// Waits until the targets that other steps are starting or stopping are ready for a step.
    pub(super) async fn wait_for_targets(&self, step: &RunningStep) -> anyhow::Result<()> {
        let cluster = self.admin.cluster();
        let limit = STEP_LIMIT + RESTART_LIMIT + cluster.storage().time_allowance();
        let began = Instant::now();
        while let Some(member) = self.find_busy_target(step).await {
            ensure!(
                began.elapsed() < limit,
                "an earlier step was still starting or stopping {member} after {} s",
                limit.as_secs()
            );
            sleep(POLL_INTERVAL).await;
        }
        for member in step.targets() {
            if matches!(step.action, Action::Terminate { .. } | Action::Pause { .. }) {
                self.admin.retry_failed_join(member).await?;
            }
            cluster.roster().wait_for_launch(member).await;
        }
        Ok(())
    }

    async fn find_busy_target(&self, step: &RunningStep) -> Option<String> {
        let cluster = self.admin.cluster();
        let needs_serving = needs_serving_target(&step.action);
        let mut busy = cluster.roster().being_added().await;
        for other in self.background.running() {
            let must_wait = match &other.action {
                _ if other.index >= step.index => false,
                Action::MemberAdd { .. } if !other.has_begun() => {
                    !step.action.traits().selects(Selects::Joining)
                }
                Action::MemberAdd { name, .. } => {
                    needs_serving || !cluster.host().has_started(name).await
                }
                _ if !other.has_begun() => false,
                Action::Restart { .. } => needs_serving,
                Action::MemberRemove { .. } => matches!(step.action, Action::ReuseAddress { .. }),
                action => {
                    action.traits().stops_target() && matches!(step.action, Action::Restart { .. })
                }
            };
            if must_wait {
                busy.extend_from_slice(other.targets());
            }
        }
        busy.into_iter()
            .find(|member| step.targets().contains(member))
    }

    pub(super) fn note_begin(&self, step: &RunningStep) {
        let now = self.admin.recorder().clock().now();
        if step.action.traits().interrupts_requests() {
            self.admin.cluster().roster().disruptions().note(now);
        }
        if step.origin == Origin::Background {
            step.requests.begin_in_background(now);
        }
        step.began_at.get_or_init(|| now);
    }

    fn is_interrupted(&self, step: &RunningStep) -> bool {
        let disruptions = self.admin.cluster().roster().disruptions();
        let began_at = step.began_at.get();
        began_at.is_some_and(|at| disruptions.has_any_after(*at))
    }

    /// Whether the error of a step only means that the plan's own fault left the outcome of its operation unknown.
    /// Operations on which later steps rely, such as changes of membership or auth, are retried instead.
    pub(super) fn has_unknown_outcome(&self, step: &RunningStep) -> bool {
        let traits = step.action.traits();
        let is_retried =
            traits.touches_any(&[Touches::Membership, Touches::Accounts, Touches::Alarms]);
        let may_stay_unknown = traits.is_request() && !is_retried;
        may_stay_unknown && self.is_interrupted(step) && !step.requests.is_rejected()
    }

    /// Whether the only running steps are interrupted ones, which wait for a fault that none of them will heal.
    pub(super) async fn is_held_up(&self) -> anyhow::Result<bool> {
        let running = self.background.running();
        let mut is_held_up = !running.is_empty();
        for step in &running {
            let waits_for_store = step.action.takes_via()
                || needs_serving_target(&step.action)
                || matches!(step.action, Action::Restart { .. });
            is_held_up &= waits_for_store && self.is_interrupted(step)
                || !step.has_begun() && self.find_busy_target(step).await.is_some();
        }
        Ok(is_held_up && self.admin.cluster().network().has_outage().await?)
    }
}

/// Whether a process that does not serve yet is not enough for an action.
fn needs_serving_target(action: &Action) -> bool {
    let traits = action.traits();
    match traits.target {
        TargetState::Serving => true,
        // The target may be down. But if it is starting, its start must not see the change.
        TargetState::Any => traits.touches(Touches::Membership) && traits.is_request(),
        TargetState::NoTarget | TargetState::Stopped | TargetState::Running => false,
    }
}

/// Filters the targets of a kill to those that are running. Returns all targets if none is running.
pub(super) async fn prefer_running(admin: &Admin, targets: &[String]) -> Vec<String> {
    let mut running = Vec::new();
    for target in targets {
        if admin.cluster().roster().is_running(target).await {
            running.push(target.clone());
        }
    }
    if running.is_empty() {
        targets.to_vec()
    } else {
        running
    }
}
