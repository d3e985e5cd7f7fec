//! Decides when each step runs, dispatches its action, and records its outcome.

mod act;
mod boundaries;
mod events;
mod execute;
mod failures;
mod healing;
mod ineffective;
mod overlap;
pub(super) mod requested;
pub(super) mod schedule;
mod walk;

use std::sync::Arc;

use scenarios::plan::{Plan, StoreKind};
use tokio::sync::watch;

use self::boundaries::Boundaries;
use self::failures::Failures;
use self::healing::reads_after_heal;
use self::overlap::BackgroundSteps;
use super::context::course::Course;
use super::context::stale::MissedAnchors;
use super::context::targets::Targets;
use super::expectations::named::SparePorts;
use super::faults::Faults;
use super::faults::clients::ClientControl;
use super::requests::unhelpful::LockClients;
use crate::workload::admin::Admin;
use crate::workload::traffic::Gate;

#[derive(Clone)]
pub struct Nemesis {
    admin: Admin,
    clients: ClientControl,
    store: StoreKind,
    targets: Targets,
    background: BackgroundSteps,
    failures: Failures,
    faults: Faults,
    /// Whether the plan has a single round. With many rounds, a failure to arm a fault is tolerated.
    one_round: bool,
    /// Whether the steps were composed at random, so that some are expected to have no effect.
    is_composed: bool,
    reads_after_heal: Arc<[checker::history::Request]>,
    course: Course,
    stopped: watch::Sender<bool>,
    missed_anchors: MissedAnchors,
    spare_ports: SparePorts,
    lock_clients: LockClients,
    boundaries: Option<Arc<Boundaries>>,
    /// The step index under which actions outside the plan are recorded.
    unplanned_step: usize,
}

impl Nemesis {
    /// Creates the nemesis for a plan. `clients` is the gate through which it can pause client requests.
    pub fn new(plan: &Plan, admin: Admin, clients: Gate) -> Self {
        Self::with_clients(plan, admin, ClientControl::Gated(clients))
    }

    pub(crate) fn with_clients(plan: &Plan, admin: Admin, clients: ClientControl) -> Self {
        let faults = Faults::new(plan);
        // The user's clients may request any fault.
        if clients.is_external() || plan.steps.iter().any(|step| step.action.is_client_fault()) {
            faults.clients.observe(admin.recorder());
        }
        Self {
            admin,
            clients,
            targets: Targets::default(),
            background: BackgroundSteps::default(),
            failures: Failures::default(),
            faults,
            store: plan.store.kind,
            one_round: plan.rounds.is_empty(),
            is_composed: plan.is_composed(),
            reads_after_heal: reads_after_heal(plan).into(),
            course: Course::default(),
            stopped: watch::Sender::default(),
            missed_anchors: MissedAnchors::default(),
            spare_ports: SparePorts::default(),
            lock_clients: LockClients::default(),
            boundaries: None,
            unplanned_step: plan.first_unplanned_step(),
        }
    }

    /// Whether a fault that the plan requires could not be armed, or the store hangs. If so, the remaining steps are skipped and no
    /// guarantee can be reported as holding.
    pub fn has_given_up(&self) -> bool {
        self.course.has_given_up()
    }

    /// Prevents further steps from starting, and ends the running client-facing faults early.
    pub async fn stop(&self) {
        self.stopped.send_replace(true);
        self.faults.clients.interrupt().await;
    }

    fn is_stopped(&self) -> bool {
        *self.stopped.borrow()
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub done: u64,
    pub failed: u64,
    pub rounds: u64,
}

impl std::ops::AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.done += other.done;
        self.failed += other.failed;
        // The steps of the earlier phases belong to the first round.
        self.rounds = self.rounds.max(other.rounds);
    }
}

#[cfg(test)]
mod tests {
    use super::Tally;

    #[test]
    fn steps_in_two_phases_are_one_round() {
        let phase = Tally {
            done: 2,
            failed: 0,
            rounds: 1,
        };
        let mut run = phase;
        run += phase;
        assert_eq!(run, Tally { done: 4, ..phase });
    }
}
