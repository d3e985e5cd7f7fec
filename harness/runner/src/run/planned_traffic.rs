//! The workload of `run`: gauntlet's own clients, which send the plan's traffic.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use checker::history::{FaultAction, FaultPhase};
use futures_util::future::BoxFuture;
use scenarios::plan::{Action, GeneratedRequests, Plan};
use tokio::sync::watch;

use super::decided::EarlyEnd;
use super::failure::unless_store_fails;
use super::phases::{LiveRun, TrafficEnd, Workload, conduct};
use super::progress::Progress;
use crate::crash::Focus;
use crate::nemesis::{ClientControl, Nemesis, Schedule, Tally};
use crate::run::requests::cover;
use crate::sealer::Sealer;
use crate::workload::admin::Admin;
use crate::workload::traffic::{BudgetPace, Cleanup, ClientPool, Gate, Shared};
use crate::workload::{content, hangs, status_poller};

/// How much longer traffic may last if no client request has succeeded, which would make the run inconclusive.
const FIRST_RESPONSE_LIMIT: Duration = Duration::from_secs(10);

/// Takes a run through its phases, with the plan's traffic.
pub async fn phases(
    plan: &Plan,
    admin: &Admin,
    focus: Option<&Focus>,
    progress: &Progress,
) -> anyhow::Result<Tally> {
    let plan = &plan.rewound();
    if let Some(GeneratedRequests::Cover) = plan.traffic.requests {
        return cover::run(plan, admin, progress).await;
    }
    let phases = conduct_planned(plan, admin, focus, progress);
    Ok(unless_store_fails(admin, plan, phases)
        .await?
        .unwrap_or_default())
}

fn conduct_planned<'a>(
    plan: &'a Plan,
    admin: &'a Admin,
    focus: Option<&'a Focus>,
    progress: &'a Progress,
) -> BoxFuture<'a, anyhow::Result<Tally>> {
    Box::pin(async move {
        content::track_stray_keys(admin, plan);
        let mut traffic = PlannedTraffic {
            focus,
            ..PlannedTraffic::default()
        };
        let mut tally = conduct(plan, admin, progress, &mut traffic).await?;
        tally += traffic.tally;
        Ok(tally)
    })
}

#[derive(Default)]
struct PlannedTraffic<'a> {
    focus: Option<&'a Focus>,
    gate: Gate,
    tally: Tally,
    /// Set once the traffic is complete, with the result of its steps. Their error waits until the clients are drained.
    finished: Option<(Clients, anyhow::Result<()>)>,
}

impl Workload for PlannedTraffic<'_> {
    fn control(&self) -> ClientControl {
        ClientControl::Gated(self.gate.clone())
    }

    async fn run(&mut self, live: &LiveRun<'_>) -> anyhow::Result<TrafficEnd> {
        let LiveRun {
            plan,
            admin,
            progress,
            ..
        } = *live;
        let clients = Clients::start(live, self.gate.clone())?;
        let sealer = Arc::new(Sealer::new(
            admin,
            &clients.shared,
            live.sampler.logs(),
            progress.long_run(),
        )?);
        let mut nemesis = live.nemesis.clone();
        // A restore returns to an earlier part of the history, which must not have been sealed.
        let mut steps = plan.steps.iter();
        if !steps.any(|step| matches!(step.action, Action::RestoreBackup { .. })) {
            nemesis = nemesis.with_sealer(sealer.clone(), Cleanup::new(clients.shared.clone()));
        }
        let mut schedule = Schedule::new(plan, admin.cluster(), Some(clients.pool.clone()));
        let mut early_end = None;
        let walked = tokio::select! {
            end = Box::pin(EarlyEnd::wait(admin, &nemesis, plan, self.focus)) => {
                early_end = Some(end?);
                Ok(())
            }
            failed = sealer.wait_for_failure() => failed,
            walked = Box::pin(clients.inject_faults(live, &nemesis, &mut schedule, &sealer)) => walked,
        };
        clients.stop.send_replace(true);
        progress.long_run().set_traffic_end(None);
        self.tally = schedule.tally;
        if early_end.is_none() && walked.is_ok() {
            early_end = Box::pin(EarlyEnd::find(admin, &nemesis, plan, self.focus)).await?;
        }
        let has_failed_segment = sealer.has_failed().await?;
        if let Some(end) = early_end {
            return Ok(TrafficEnd::Decided(end));
        }
        if has_failed_segment {
            return Ok(TrafficEnd::SegmentFailed);
        }
        self.finished = Some((clients, walked.and_then(|()| schedule.note_progress())));
        Ok(TrafficEnd::Complete)
    }

    async fn drain(&mut self, live: &LiveRun<'_>) -> anyhow::Result<Vec<i64>> {
        let (clients, walked) = self
            .finished
            .take()
            .context("the traffic is not complete")?;
        clients.end(live).await?;
        walked?;
        let leases = clients.shared.leases.lock();
        Ok(leases.map(|leases| leases.clone()).unwrap_or_default())
    }
}

struct Clients {
    pool: Arc<ClientPool>,
    shared: Shared,
    stop: watch::Sender<bool>,
}

impl Clients {
    fn start(live: &LiveRun<'_>, gate: Gate) -> anyhow::Result<Self> {
        let LiveRun {
            plan,
            admin,
            progress,
            ..
        } = *live;
        let (stop, stopped) = watch::channel(false);
        let gate = gate.with_pace(BudgetPace::start(admin.cluster(), plan));
        let shared = Shared::new(plan, admin, stopped, gate, progress.counters());
        let pool = Arc::new(ClientPool::new(plan, admin, &shared));
        pool.start(&plan.traffic)?;
        pool.start_listers(plan.traffic.preload_listers);
        Ok(Self { pool, shared, stop })
    }

    /// Runs the steps and observes the members, until the traffic's time has elapsed or it must stop early.
    async fn inject_faults(
        &self,
        live: &LiveRun<'_>,
        nemesis: &Nemesis,
        schedule: &mut Schedule,
        sealer: &Sealer,
    ) -> anyhow::Result<()> {
        let LiveRun {
            plan,
            admin,
            progress,
            ..
        } = *live;
        let long_run = progress.long_run();
        let end = Instant::now() + Duration::from_millis(plan.traffic.time_ms);
        long_run.set_traffic_end(Some(end));
        let steps = nemesis.walk_traffic(schedule, end, |step| {
            progress.now(step);
            if FaultAction::from_name(step).is_some_and(|action| action.traits().is_fault()) {
                long_run.add_fault();
            }
        });
        let steps = async {
            steps.await?;
            self.wait_for_first_response(plan).await;
            anyhow::Ok(())
        };
        // Unoptimized builds copy a future several times on the stack.
        let steps = Box::pin(steps);
        // A step that has begun is not dropped, since its requests must be recorded.
        let stop_at_shortage = async {
            admin.cluster().host().wait_for_shortage().await;
            self.stop.send_replace(true);
            nemesis.stop().await;
            std::future::pending().await
        };
        tokio::select! {
            never = stop_at_shortage => never,
            walked = live.sampler.during(&self.shared.gate, steps) => walked?,
            hung = sealer.between_boundaries(hangs::wait_for_hang(admin, plan)) => hung,
            never = status_poller::watch(admin), if !plan.has_survey() => match never {},
        }
    }

    /// On a busy machine, short traffic can end before any client has a response.
    async fn wait_for_first_response(&self, plan: &Plan) {
        let began = Instant::now();
        while self.shared.counters.ok.load(Ordering::Relaxed) == 0
            && !plan.traffic.clients.is_empty()
            && self.shared.gate.is_open()
            && !*self.stop.borrow()
            && began.elapsed() < FIRST_RESPONSE_LIMIT
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    async fn end(&self, live: &LiveRun<'_>) -> anyhow::Result<()> {
        self.pool.join().await?;
        let (cluster, recorder) = (live.admin.cluster(), live.admin.recorder());
        cluster.host().end_traffic();
        if let Some(why) = cluster.host().shortage() {
            let why = format!("traffic was stopped early, since {why}");
            let step = live.plan.first_unplanned_step();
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
