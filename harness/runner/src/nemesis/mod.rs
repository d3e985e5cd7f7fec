//! The nemesis: runs the plan's steps and records the outcome of each.

mod accounts;
mod act;
mod armed;
mod boundaries;
mod clients;
mod data;
mod disk;
mod events;
mod expectations;
mod ineffective;
mod inspect;
mod members;
mod network;
mod probes;
mod releases;
mod requested;
mod requests;
mod targets;
mod tokens;
mod unhelpful;
mod verify;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use checker::history::FaultPhase;
use client::recorder::RecorderGone;
use scenarios::plan::{Act, Action, Plan, Step, StepPhase, StoreKind};
use tokio::sync::{Mutex, watch};
use tokio::task::JoinSet;

pub use self::clients::{ClientActivity, ClientUsage};
pub use self::requested::FaultReceipt;
use crate::cluster::ShutdownHang;
use crate::run::segments::{Moment, Sealer};
use crate::workload::admin::Admin;
pub use crate::workload::setup::account;
use crate::workload::traffic::Gate;

/// How long a step may retry an administrative request.
const STEP_LIMIT: Duration = Duration::from_secs(20);

const RESTART_LIMIT: Duration = Duration::from_secs(20);

/// The rest of a round is skipped once its failed steps have taken this long in total, as they do if the store hangs.
const FAILED_STEPS_LIMIT: Duration = Duration::from_secs(19);

#[derive(Clone)]
pub struct Nemesis {
    admin: Admin,
    clients: Gate,
    store: StoreKind,
    bound: Arc<Mutex<HashMap<String, String>>>,
    in_flight: events::InFlight,
    faults: armed::Faults,
    disk_faults: disk::DiskFaults,
    deferred: verify::Deferred,
    /// The index of the last step that adds a member, or `usize::MAX` if one runs in the background.
    last_join: Option<usize>,
    /// Whether the plan has a single round. With many rounds, a failure to arm a fault is tolerated.
    one_round: bool,
    /// Whether the steps were composed at random, so that some are expected to have no effect.
    is_composed: bool,
    /// The members whose NOSPACE alarm a step has raised, and none has cleared.
    alarmed: Arc<Mutex<HashSet<String>>>,
    given_up: Arc<AtomicBool>,
    stopped: watch::Sender<bool>,
    client_faults: clients::ClientFaults,
    /// Set once a step has failed or an expectation was not met. Later expectations are not judged.
    off_course: Arc<AtomicBool>,
    spare_ports: probes::SparePorts,
    /// The number of clients that `unhelpful_clients` steps have added to the history.
    lock_clients: Arc<AtomicU32>,
    /// The TTL of simple auth tokens, if the plan sets it.
    token_ttl: Option<Duration>,
    sealer: Option<Arc<Sealer>>,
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
        self.rounds += other.rounds;
    }
}

impl Nemesis {
    /// Creates the nemesis for a plan. `clients` is the gate through which it can pause client requests.
    pub fn new(plan: &Plan, admin: Admin, clients: Gate) -> Self {
        let client_faults = clients::ClientFaults::default();
        if plan.steps.iter().any(|step| step.action.is_client_fault()) {
            client_faults.observe(admin.recorder());
        }
        Self {
            admin,
            clients,
            bound: Arc::default(),
            in_flight: events::InFlight::default(),
            faults: armed::Faults::default(),
            disk_faults: disk::DiskFaults::default(),
            deferred: verify::Deferred::default(),
            last_join: last_join(plan),
            store: plan.store.kind,
            one_round: plan.rounds.is_empty(),
            is_composed: plan.is_composed(),
            alarmed: Arc::default(),
            given_up: Arc::default(),
            stopped: watch::Sender::default(),
            client_faults,
            off_course: Arc::default(),
            spare_ports: probes::SparePorts::default(),
            lock_clients: Arc::default(),
            sealer: None,
            token_ttl: (plan.auth_token_ttl()).map(|seconds| Duration::from_secs(seconds.into())),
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

    /// Runs a phase's steps in rounds, until `end`. A failed step is recorded, and the run is still checked. If failed
    /// steps take too long, the rest of the round is skipped, and so are all later rounds if the cluster cannot be
    /// healed.
    pub async fn walk(
        &self,
        plan: &Plan,
        phase: StepPhase,
        end: Instant,
        on_step: impl Fn(&str),
    ) -> anyhow::Result<Tally> {
        let mut background = JoinSet::new();
        let mut tally = Tally::default();
        let mut time_failing = Duration::ZERO;
        let steps = plan.steps.iter().enumerate();
        for (index, step) in steps.filter(|(_, step)| step.phase == phase) {
            let next_round = plan.rounds.binary_search(&index).is_ok();
            if self.has_given_up() || next_round && Instant::now() >= end {
                break;
            }
            if next_round {
                time_failing = Duration::ZERO;
            } else if time_failing >= FAILED_STEPS_LIMIT {
                continue;
            }
            while let Some(done) = background.try_join_next() {
                count(&mut tally, done??);
            }
            let mut delay = Duration::from_micros(step.after_us);
            if background.is_empty() && step.when.is_none() {
                let moment = if next_round {
                    Moment::Calm
                } else {
                    Moment::BetweenSteps
                };
                self.seal_if_due(plan, moment).await?;
                self.idle_until(plan, Instant::now() + std::mem::take(&mut delay), false)
                    .await?;
            }
            tally.rounds += u64::from(next_round || tally.rounds == 0);
            on_step(step.action.name());
            let began = Instant::now();
            let mut stopped = self.stopped.subscribe();
            let due = tokio::select! {
                biased;
                _ = stopped.wait_for(|stopped| *stopped) => break,
                due = self.wait_until_due(step, delay) => due,
            };
            if let Err(why) = due {
                let failed = (FaultPhase::Failed, format!("{why:#}"));
                self.record(index, &step.action, &[], failed).await?;
                count(&mut tally, false);
                time_failing += began.elapsed();
                continue;
            }
            let this = self.clone();
            let owned = step.clone();
            if step.background {
                background.spawn(async move { this.step(index, &owned).await });
            } else {
                let began = Instant::now();
                let is_done = this.step(index, &owned).await?;
                count(&mut tally, is_done);
                if !is_done {
                    time_failing += began.elapsed();
                }
                if time_failing >= FAILED_STEPS_LIMIT && (next_round || self.one_round) {
                    self.given_up.store(true, Ordering::Relaxed);
                }
            }
        }
        while let Some(done) = background.join_next().await {
            count(&mut tally, done??);
        }
        Ok(tally)
    }

    /// Waits for a step's event, and then for its delay.
    async fn wait_until_due(&self, step: &Step, delay: Duration) -> anyhow::Result<()> {
        if let Some(when) = &step.when {
            self.wait(when).await?;
        }
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        Ok(())
    }

    async fn step(&self, index: usize, step: &Step) -> Result<bool, RecorderGone> {
        let action = &step.action;
        if action.is_client_fault() {
            return Ok(self.client_step(index, action).await?.is_ok());
        }
        let failed = |error: anyhow::Error| (FaultPhase::Failed, format!("{error:#}"));
        let targets = match self.targets(action).await {
            Ok(targets) => targets,
            Err(error) => {
                self.record(index, action, &[], failed(error)).await?;
                return Ok(false);
            }
        };
        if !self.is_composed
            && let Err(error) = self.ensure_effect(action, &targets).await
        {
            self.record(index, action, &[], failed(error)).await?;
            return Ok(false);
        }
        let begin = (FaultPhase::Begin, String::new());
        self.record(index, action, &targets, begin).await?;
        let done = self.act(index, action, &targets).await;
        let has_hung = done.as_ref().is_err_and(anyhow::Error::is::<ShutdownHang>);
        if has_hung || done.is_err() && self.one_round && is_required(action) {
            self.given_up.store(true, Ordering::Relaxed);
        }
        let is_done = done.is_ok();
        let outcome = done.map_or_else(failed, |detail| (FaultPhase::End, detail));
        self.record(index, action, &targets, outcome).await?;
        Ok(is_done)
    }

    async fn record(
        &self,
        index: usize,
        action: &Action,
        targets: &[String],
        (phase, detail): (FaultPhase, String),
    ) -> Result<(), RecorderGone> {
        let has_failed = phase == FaultPhase::Failed;
        self.off_course.fetch_or(has_failed, Ordering::Relaxed);
        let recorder = self.admin.recorder();
        recorder
            .fault(index, action.name(), targets, phase, detail)
            .await
    }
}

fn last_join(plan: &Plan) -> Option<usize> {
    let steps = plan.steps.iter().enumerate();
    let joins = steps.filter(|(_, step)| matches!(step.action, Action::MemberAdd { .. }));
    joins
        .map(|(index, step)| if step.background { usize::MAX } else { index })
        .max()
}

/// Whether the run is meaningless without this fault.
fn is_required(action: &Action) -> bool {
    matches!(action, Action::Arm(arm) if !arm.optional && arm.act != Act::Report)
}

fn count(tally: &mut Tally, done: bool) {
    if done {
        tally.done += 1;
    } else {
        tally.failed += 1;
    }
}
