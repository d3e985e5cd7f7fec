//! The phases of a run whose members have been started: setup, traffic with faults, and wind-down.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use checker::history::{FaultAction, FaultPhase, Phase};
use futures_util::future::{BoxFuture, try_join};
use scenarios::plan::{Action, Plan, StepPhase, about};
use scenarios::stores::{Feature, lacks};
use tokio::sync::watch;

use super::decided::EarlyEnd;
use super::failure::{retry_after_healing, unless_store_fails};
use super::progress::Progress;
use crate::nemesis::{Nemesis, Schedule, Tally};
use crate::sealer::Sealer;
use crate::system::usage::usage;
use crate::workload::admin::Admin;
use crate::workload::sampler::Sampler;
use crate::workload::traffic::{BudgetPace, Cleanup, ClientPool, Gate, Seen, Shared};
use crate::workload::{content, hangs, setup, status_poller, wind_down};

/// How much longer traffic may last if no client request has succeeded, which would make the run inconclusive.
const FIRST_RESPONSE_LIMIT: Duration = Duration::from_secs(10);

pub async fn phases(plan: &Plan, admin: &Admin, progress: &Progress) -> anyhow::Result<Tally> {
    let plan = &plan.rewound();
    let phases = boxed_phases(plan, admin, progress);
    Ok(unless_store_fails(admin, plan, phases)
        .await?
        .unwrap_or_default())
}

fn boxed_phases<'a>(
    plan: &'a Plan,
    admin: &'a Admin,
    progress: &'a Progress,
) -> BoxFuture<'a, anyhow::Result<Tally>> {
    Box::pin(run_phases(plan, admin, progress))
}

async fn run_phases(plan: &Plan, admin: &Admin, progress: &Progress) -> anyhow::Result<Tally> {
    content::track_stray_keys(admin, plan);
    let gate = Gate::default();
    let nemesis = Nemesis::new(plan, admin.clone(), gate.clone());
    let mut faults = set_up(plan, admin, progress, &nemesis).await?;
    let sampler = Sampler::start(admin, plan).await?;

    progress.now("traffic");
    wind_down::enter(admin, Phase::Traffic).await?;
    let traffic = Traffic::new(plan, admin, progress, gate);
    let clients = Arc::new(ClientPool::new(plan, admin, &traffic.shared));
    clients.start(&plan.traffic)?;
    clients.start_listers(plan.traffic.preload_listers);
    let sealer = Arc::new(Sealer::new(
        admin,
        &traffic.shared,
        sampler.logs(),
        progress.long_run(),
    )?);
    // A restore returns to an earlier part of the history, which must not have been sealed.
    let nemesis = if plan
        .steps
        .iter()
        .any(|step| matches!(step.action, Action::RestoreBackup { .. }))
    {
        nemesis
    } else {
        nemesis.with_sealer(sealer.clone(), Cleanup::new(traffic.shared.clone()))
    };
    let mut schedule = Schedule::new(plan, admin.cluster(), Some(clients.clone()));
    let mut early_end = None;
    let walked = tokio::select! {
        end = Box::pin(EarlyEnd::wait(admin, &nemesis, plan)) => {
            early_end = Some(end?);
            Ok(())
        }
        failed = sealer.wait_for_failure() => failed,
        walked = Box::pin(traffic.inject_faults(&nemesis, &mut schedule, &sampler, &sealer)) => walked,
    };
    traffic.stop.send_replace(true);
    progress.long_run().set_traffic_end(None);
    faults += schedule.tally;
    if early_end.is_none() && walked.is_ok() {
        early_end = Box::pin(EarlyEnd::find(admin, &nemesis, plan)).await?;
    }
    if sealer.has_failed().await? || early_end.is_some() {
        drop((clients, schedule));
        admin.cluster().end_traffic();
        // This only completes the members' files. An error must not hide the violation.
        let _ = nemesis.disarm_all().await;
        let _ = admin.cluster().heal_disks().await;
        if let Some(end) = early_end {
            Box::pin(end.record(admin, plan)).await?;
            wind_down::enter(admin, Phase::Stop).await?;
        }
        return Ok(faults);
    }
    nemesis.end_delays().await?;
    traffic.end(&clients).await?;
    walked?;
    schedule.note_progress()?;
    nemesis.disarm_all().await?;
    nemesis.finish_restore().await?;

    let leases = traffic.shared.leases.lock();
    let leases = leases.map(|leases| leases.clone()).unwrap_or_default();
    come_to_rest(plan, admin, progress, &leases).await?;
    sampler.finish().await?;
    Ok(faults)
}

/// Whether steps precede the members' start, which is then left to [`set_up`].
pub(super) fn has_start_phase(plan: &Plan) -> bool {
    plan.steps.iter().any(|step| step.phase == StepPhase::Start)
}

/// Prepares the store, and runs the setup's steps.
pub(crate) async fn set_up(
    plan: &Plan,
    admin: &Admin,
    progress: &Progress,
    nemesis: &Nemesis,
) -> anyhow::Result<Tally> {
    wind_down::enter(admin, Phase::Setup).await?;
    let mut early = Tally::default();
    if has_start_phase(plan) {
        early = Box::pin(
            nemesis.walk(plan, StepPhase::Start, Instant::now(), |step| {
                progress.now(step)
            }),
        )
        .await?;
        Box::pin(admin.cluster().start_members()).await?;
    }
    let steps = nemesis.walk(plan, StepPhase::Setup, Instant::now(), |step| {
        progress.now(step)
    });
    let on_progress = |text: &str| progress.now(text);
    let prepared = tokio::select! {
        prepared = try_join(Box::pin(steps), setup::set_up_with_progress(admin, plan, &on_progress)) => prepared,
        why = admin.cluster().wait_for_shortage() => return Err(usage(format!("the setup was stopped, since {why}"))),
    };
    let mut steps = plan.steps.iter();
    let has_fault =
        steps.any(|step| step.phase != StepPhase::Traffic && !step.action.about().quiet);
    match prepared {
        Ok((mut faults, ())) => {
            faults += Tally { rounds: 0, ..early };
            Ok(faults)
        }
        Err(error) if has_fault && error.is::<setup::Unresponsive>() => {
            Err(retry_after_healing(admin, nemesis).await)
        }
        Err(error) => Err(error),
    }
}

/// The traffic phase.
struct Traffic<'a> {
    plan: &'a Plan,
    admin: &'a Admin,
    progress: &'a Progress,
    shared: Shared,
    /// Stops the clients.
    stop: watch::Sender<bool>,
}

impl<'a> Traffic<'a> {
    fn new(plan: &'a Plan, admin: &'a Admin, progress: &'a Progress, gate: Gate) -> Self {
        let (stop, stopped) = watch::channel(false);
        let shared = Shared {
            stop: stopped,
            gate: gate.with_pace(BudgetPace::start(admin.cluster(), plan)),
            counters: progress.counters(),
            leases: Arc::default(),
            revoked: watch::Sender::default(),
            seen: Arc::new(
                Seen::after_preload(admin.preloaded().revision)
                    .with_writes(admin.recent_writes())
                    .with_restores(admin.cluster().restores().clone()),
            ),
            streams: Arc::new((!lacks(plan, Feature::RangeStream)).into()),
            confirms_in_order: plan.store.is_started_directly(),
            has_serializable: !lacks(plan, Feature::Serializable),
        };
        Self {
            plan,
            admin,
            progress,
            shared,
            stop,
        }
    }

    /// Runs the steps and observes the members, until the traffic's time has elapsed or it must stop early.
    async fn inject_faults(
        &self,
        nemesis: &Nemesis,
        schedule: &mut Schedule,
        sampler: &Sampler<'_>,
        sealer: &Sealer,
    ) -> anyhow::Result<()> {
        let (plan, admin, long_run) = (self.plan, self.admin, self.progress.long_run());
        let end = Instant::now() + Duration::from_millis(plan.traffic.time_ms);
        long_run.set_traffic_end(Some(end));
        let steps = nemesis.walk_traffic(schedule, end, |step| {
            self.progress.now(step);
            if about(step).is_some_and(|action| !action.effect.is_empty() && action.after.is_none())
            {
                long_run.add_fault();
            }
        });
        let steps = async {
            steps.await?;
            self.wait_for_first_response().await;
            anyhow::Ok(())
        };
        // Unoptimized builds copy a future several times on the stack.
        let steps = Box::pin(steps);
        // A step that has begun is not dropped, since its requests must be recorded.
        let stop_at_shortage = async {
            admin.cluster().wait_for_shortage().await;
            self.stop.send_replace(true);
            nemesis.stop().await;
            std::future::pending().await
        };
        tokio::select! {
            never = stop_at_shortage => never,
            walked = sampler.during(&self.shared.gate, steps) => walked?,
            hung = sealer.between_boundaries(hangs::wait_for_hang(admin, plan)) => hung,
            never = status_poller::watch(admin), if !plan.has_survey() => match never {},
        }
    }

    /// On a busy machine, short traffic can end before any client has a response.
    async fn wait_for_first_response(&self) {
        let began = Instant::now();
        while self.shared.counters.ok.load(Ordering::Relaxed) == 0
            && !self.plan.traffic.clients.is_empty()
            && self.shared.gate.is_open()
            && !*self.stop.borrow()
            && began.elapsed() < FIRST_RESPONSE_LIMIT
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn end(&self, clients: &ClientPool) -> anyhow::Result<()> {
        clients.join().await?;
        let (cluster, recorder) = (self.admin.cluster(), self.admin.recorder());
        cluster.end_traffic();
        if let Some(why) = cluster.shortage() {
            let why = format!("traffic was stopped early, since {why}");
            let step = self.plan.first_unplanned_step();
            recorder
                .fault(
                    step,
                    FaultAction::Traffic.name(),
                    &[],
                    FaultPhase::Skipped,
                    why,
                )
                .await?;
        }
        Ok(())
    }
}

/// Heals all faults, probes liveness and reads the members' final state.
pub(crate) async fn come_to_rest(
    plan: &Plan,
    admin: &Admin,
    progress: &Progress,
    leases: &[i64],
) -> anyhow::Result<()> {
    progress.now("healing");
    wind_down::enter(admin, Phase::Heal).await?;
    match wind_down::heal(admin).await {
        // The store is not to blame if it stays unavailable, so it is not probed.
        Err(error) if admin.cluster().is_remote() => {
            let (step, why) = (
                plan.first_unplanned_step(),
                format!("the faults were not healed: {error:#}"),
            );
            admin
                .recorder()
                .fault(
                    step,
                    FaultAction::Heal.name(),
                    &[],
                    FaultPhase::Skipped,
                    why,
                )
                .await?;
            return wind_down::enter(admin, Phase::Stop).await;
        }
        healed => healed?,
    }
    admin.take_back_alarms().await?;
    admin.take_back_rest().await?;
    progress.now("liveness");
    wind_down::enter(admin, Phase::Liveness).await?;
    wind_down::ask_liveness(admin, plan).await?;
    progress.now("reading final state");
    wind_down::enter(admin, Phase::Final).await?;
    wind_down::ask_auth(admin, plan).await?;
    wind_down::read_final_state(admin, plan, leases).await?;
    wind_down::enter(admin, Phase::Stop).await
}
