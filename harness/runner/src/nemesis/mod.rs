//! The nemesis: runs the plan's steps and records the outcome of each.
//!
//! # Exits that faults explain
//!
//! `crate::cluster` records how each process exits, and that decides `process-stays-up`, whichever step was running. A
//! pass quotes each member's first exit that a fault allowed.
//!
//! * SIGKILL explains only signal 9.
//! * SIGTERM or a removal explains any exit that is not a crash. etcd exits with signal 15 after SIGTERM, and with
//!   status 0 after its removal. A crash is a panic, status 2 or 101, a signal such as SIGSEGV or SIGABRT, or a fatal
//!   line. The exceptions are a fatal line whose whole message is "listener failed", and one whose whole message or
//!   error is "context canceled".
//! * Injected errors and corruption explain an error or a deliberate panic, but not a programming error.
//!
//! A fault explains an exit only while it lasts:
//!
//! * An injected error is over 3 s after the last failed call, unless the exit's log names the error. It is always over
//!   in the next process.
//! * `roll_back`, removed files, a damaged WAL or `.snap` file, `flip_bit` and any damage of the embedded store are
//!   over once the member serves as a voter, or installs a snapshot.
//! * A damaged database and `corrupt_value` are over once a snapshot from the leader replaces the database, or it is
//!   removed. A defragmentation suffices if no key or value had changed. After `repair_value`, a crash is inconclusive.
//! * A disk's `bit_flip` is over once it is healed and the member has installed a snapshot. For `*.wal` or `*.snap`, it
//!   suffices that it is healed and the member serves.
//! * A restore, or a `roll_back` to an intact copy, ends all damage. A snapshot or backup does not if its source may be
//!   damaged too. Snapshots and defragmentations are read from the member's log, so damage lasts if the log is silent.
//!
//! # The first start
//!
//! A member violates the guarantee if it panics or dies of a signal such as SIGSEGV, or logs a fatal line although
//! gauntlet chose its command and settings. That is a finding of `hunt`, the result of `test` even if a fixture starts
//! another cluster, and a regression in `ci --against` if the base serves. If neither build serves, the scenario is not
//! compared. A crash for `--version`, or at the start of `doctor`, has no report: the error quotes it, with exit code 1
//! (2 for a comparison's base).
//!
//! It is a usage error if the member rejects a flag or exits with 64, 126 or 127, or if a store file's `start` or
//! service fails. Any other exit is inconclusive, since the command may be wrong.
//!
//! # Exits that the machine explains
//!
//! The evidence is an unplanned SIGKILL, the signal of `ulimit -f` or `ulimit -t`, or less than 64 MB free at the exit.
//! So is a logged ENOSPC, EDQUOT or EFBIG, an address in use, or a lack of file descriptors, memory or threads.
//! Injected errors and programming errors do not count. A hunt then reports no finding, and `hunt --replay`
//! exits with 70.

mod accounts;
mod act;
mod armed;
mod boundaries;
mod clients;
mod clock;
mod custom_call;
mod data;
mod disk;
mod events;
mod execute;
mod expectations;
mod failures;
mod files;
mod force;
mod ineffective;
mod inspect;
mod members;
mod network;
mod overlap;
mod probes;
mod promotion;
mod rejections;
mod releases;
mod requested;
mod requests;
mod schedule;
mod stale;
mod targets;
mod tokens;
mod unhelpful;
mod verify;
mod walk;
mod written;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use scenarios::plan::{Action, Plan, StoreKind};
use tokio::sync::{Mutex, watch};

pub(crate) use self::clients::ClientControl;
pub use self::clients::{ClientActivity, ClientUsage};
pub(crate) use self::custom_call::check_calls;
pub use self::requested::FaultReceipt;
pub(crate) use self::schedule::Schedule;
use crate::cluster::StaleAnchor;
use crate::workload::admin::Admin;
#[doc(hidden)]
pub use crate::workload::admin::is_unavailable;
pub use crate::workload::setup::account;
use crate::workload::traffic::Gate;

/// How long a step may retry an administrative request.
const STEP_LIMIT: Duration = Duration::from_secs(20);

const RESTART_LIMIT: Duration = Duration::from_secs(20);

#[derive(Clone)]
pub struct Nemesis {
    admin: Admin,
    clients: ClientControl,
    store: StoreKind,
    bound: Arc<Mutex<HashMap<String, String>>>,
    /// The members that steps have chosen by role since the last `heal`.
    chosen: Arc<Mutex<HashSet<String>>>,
    background: overlap::BackgroundSteps,
    failures: failures::Failures,
    faults: armed::Faults,
    disk_faults: disk::DiskFaults,
    deferred: verify::Deferred,
    shifts: clock::Shifts,
    /// The index of the last step that adds a member, or `usize::MAX` if one runs in the background or more rounds
    /// are generated.
    last_join: Option<usize>,
    /// Whether the plan has a single round. With many rounds, a failure to arm a fault is tolerated.
    one_round: bool,
    /// Whether the steps were composed at random, so that some are expected to have no effect.
    is_composed: bool,
    reads_after_heal: Arc<[checker::history::Request]>,
    /// The members whose NOSPACE alarm a step has raised, and none has cleared.
    alarmed: Arc<Mutex<HashSet<String>>>,
    /// The old member IDs whose NOSPACE alarms a restore has brought back.
    restored_alarms: Arc<Mutex<Vec<u64>>>,
    given_up: Arc<AtomicBool>,
    stopped: watch::Sender<bool>,
    client_faults: clients::ClientFaults,
    /// Set once a step has failed or an expectation was not met. Later expectations are not judged.
    off_course: Arc<AtomicBool>,
    /// The stale anchors of faults and events. Later steps may rely on those, and so may not find what they expect.
    missed_anchors: Arc<Mutex<Vec<StaleAnchor>>>,
    /// The members that have not met a probe's expectation. Only their own later expectations are not judged.
    failed_probes: Arc<Mutex<HashSet<String>>>,
    spare_ports: probes::SparePorts,
    /// The number of clients that steps have added to the history for Lock and Election calls.
    lock_clients: Arc<AtomicU32>,
    boundaries: Option<Arc<boundaries::Boundaries>>,
    backup: Arc<Mutex<Option<data::Backup>>>,
    restore_options: Arc<Mutex<crate::cluster::RestoreOptions>>,
    /// The step index under which actions outside the plan are recorded.
    unplanned_step: usize,
    /// Belongs to the step that this clone of the nemesis executes.
    step_notes: execute::StepNotes,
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

impl Nemesis {
    /// Creates the nemesis for a plan. `clients` is the gate through which it can pause client requests.
    pub fn new(plan: &Plan, admin: Admin, clients: Gate) -> Self {
        Self::with_clients(plan, admin, ClientControl::Gated(clients))
    }

    pub(crate) fn with_clients(plan: &Plan, admin: Admin, clients: ClientControl) -> Self {
        let client_faults = clients::ClientFaults::default();
        // The user's clients may request any fault.
        if clients.is_external() || plan.steps.iter().any(|step| step.action.is_client_fault()) {
            client_faults.observe(admin.recorder());
        }
        Self {
            admin,
            clients,
            bound: Arc::default(),
            chosen: Arc::default(),
            background: overlap::BackgroundSteps::default(),
            failures: failures::Failures::default(),
            faults: armed::Faults::default(),
            disk_faults: disk::DiskFaults::default(),
            deferred: verify::Deferred::default(),
            shifts: clock::Shifts::default(),
            last_join: last_join(plan),
            store: plan.store.kind,
            one_round: plan.rounds.is_empty(),
            is_composed: plan.is_composed(),
            reads_after_heal: members::reads_after_heal(plan).into(),
            alarmed: Arc::default(),
            restored_alarms: Arc::default(),
            given_up: Arc::default(),
            stopped: watch::Sender::default(),
            client_faults,
            off_course: Arc::default(),
            missed_anchors: Arc::default(),
            failed_probes: Arc::default(),
            spare_ports: probes::SparePorts::default(),
            lock_clients: Arc::default(),
            boundaries: None,
            backup: Arc::default(),
            restore_options: Arc::default(),
            step_notes: execute::StepNotes::default(),
            unplanned_step: plan.first_unplanned_step(),
        }
    }

    /// Whether a fault that the plan requires could not be armed, or the store hangs. If so, the remaining steps are skipped and no
    /// guarantee can be reported as holding.
    pub fn has_given_up(&self) -> bool {
        self.given_up.load(Ordering::Relaxed)
    }

    /// Prevents further steps from starting, and ends the running client-facing faults early.
    pub async fn stop(&self) {
        self.stopped.send_replace(true);
        self.client_faults.interrupt().await;
    }

    fn is_off_course(&self) -> bool {
        self.off_course.load(Ordering::Relaxed)
    }

    fn is_stopped(&self) -> bool {
        *self.stopped.borrow()
    }
}

fn last_join(plan: &Plan) -> Option<usize> {
    let steps = plan.steps.iter().enumerate();
    let joins = steps.filter(|(_, step)| matches!(step.action, Action::MemberAdd { .. }));
    joins
        .map(|(index, step)| {
            if step.background || plan.more_rounds.is_some() {
                usize::MAX
            } else {
                index
            }
        })
        .max()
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
