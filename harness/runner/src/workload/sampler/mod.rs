//! Records the observations from which `checker::measure` computes a run's measurements: resources before traffic
//! and at rest, and health and scheduling during traffic.

mod health;
mod leases;
mod logs;
mod resources;
mod scheduler;

use std::time::{Duration, Instant};

use checker::history::{FaultPhase, ObservationRecord, ResourceSample};
use checker::measure::limits::{Limit, are_met_at_rest};
use deploy::secrets::MayBeMasked;
use scenarios::plan::Plan;

pub(crate) use self::logs::LogSearch;
pub(crate) use self::resources::record_held_resources;
use self::scheduler::SchedulerSampler;
use crate::cluster::StaleAnchor;
use crate::judging::measurements::limit_settings;
use crate::workload::admin::Admin;
use crate::workload::traffic::Gate;

/// After traffic has ended, how long members get to notice that their watch clients have disconnected.
const SETTLE_LIMIT: Duration = Duration::from_secs(2);

/// After traffic has ended, how long members get to meet a scenario's resource limits. They free resources in the
/// background.
const LIMITS_SETTLE_LIMIT: Duration = Duration::from_secs(10);

const SETTLE_POLL: Duration = Duration::from_millis(200);

/// The sampler of one run. Its methods fail only if the recorder has stopped.
pub struct Sampler<'a> {
    admin: &'a Admin,
    plan: &'a Plan,
    at_start: Vec<ResourceSample>,
    logs: LogSearch,
}

impl<'a> Sampler<'a> {
    /// Records each member's resources before traffic.
    pub async fn start(admin: &'a Admin, plan: &'a Plan) -> anyhow::Result<Self> {
        // A hunt's sessions are short, and have no sample at rest to compare with.
        let at_start = if plan.is_hunt() {
            Vec::new()
        } else {
            resources::sample_members(admin, plan, false).await?
        };
        for sample in &at_start {
            let record = ObservationRecord::Resources(sample.clone());
            admin.recorder().observe(record).await?;
        }
        Ok(Self {
            admin,
            plan,
            at_start,
            logs: LogSearch::new(&limit_settings(plan)),
        })
    }

    pub(crate) fn logs(&self) -> LogSearch {
        self.logs.clone()
    }

    /// Runs `traffic`, and samples health and scheduling meanwhile. Health is not probed while `clients` blocks
    /// requests.
    pub async fn during<T>(
        &self,
        clients: &Gate,
        traffic: impl Future<Output = T>,
    ) -> anyhow::Result<T> {
        let mut scheduler = SchedulerSampler::start(self.admin, self.plan).await?;
        let pending = health::PendingProbes::default();
        let traffic = async {
            let result = traffic.await;
            pending.finish().await;
            result
        };
        let result = tokio::select! {
            result = traffic => result,
            never = leases::poll(self.admin, self.plan, clients) => match never {},
            Err(error) = scheduler.poll() => return Err(error),
            Err(error) = health::poll(self.admin, self.plan, &self.at_start, clients, &pending) => return Err(error),
        };
        scheduler.sample().await?;
        Ok(result)
    }

    /// Records each member's resource usage after traffic has ended, and the log lines that the scenario's limits refer
    /// to. If a limit is not met yet, first waits briefly, since members free resources in the background.
    pub async fn finish(&self) -> anyhow::Result<()> {
        let (admin, settings) = (self.admin, limit_settings(self.plan));
        let start = Instant::now();
        let at_rest = loop {
            let is_late = start.elapsed() > SETTLE_LIMIT;
            let is_last = start.elapsed() > LIMITS_SETTLE_LIMIT || admin.has_failed_liveness();
            let at_rest = resources::sample_members(admin, self.plan, true).await?;
            let logs = self.logs.advance(admin).await?;
            let samples = Vec::from_iter(self.at_start.iter().chain(&at_rest));
            let is_settled = is_late || at_rest.iter().all(checker::measure::is_settled);
            if is_last || is_settled && are_met_at_rest(&settings, &samples, &Vec::from_iter(&logs))
            {
                break at_rest;
            }
            tokio::time::sleep(SETTLE_POLL).await;
        };
        self.record_stale_metrics(&at_rest).await?;
        self.record_uncounted_messages().await?;
        for record in at_rest.into_iter().map(ObservationRecord::Resources) {
            admin.recorder().observe(record).await?;
        }
        self.logs.record(admin).await
    }

    /// Records the log messages that limits count, and that the build lacks or a mask may hide.
    async fn record_uncounted_messages(&self) -> anyhow::Result<()> {
        let cluster = self.admin.cluster();
        let mut reasons = Vec::new();
        for text in self.logs.take_stale(self.admin).await {
            let stale = StaleAnchor::absent_message(text);
            if cluster.instruments().tolerates_stale_anchors() {
                cluster.instruments().record_stale(&stale).await?;
            } else {
                reasons.push(stale.to_string());
            }
        }
        let masked = self.logs.take_masked(self.admin).await;
        reasons.extend(masked.iter().map(|_| MayBeMasked.to_string()));
        for reason in reasons {
            let step = self.plan.first_unplanned_step();
            self.admin
                .recorder()
                .fault(step, "limit", &[], FaultPhase::Skipped, reason)
                .await?;
        }
        Ok(())
    }

    /// Records the metrics that limits need, and that a member does not have among its others.
    async fn record_stale_metrics(&self, samples: &[ResourceSample]) -> anyhow::Result<()> {
        let cluster = self.admin.cluster();
        if !cluster.instruments().tolerates_stale_anchors() {
            return Ok(());
        }
        for family in limit_settings(self.plan)
            .applicable()
            .filter_map(Limit::metric)
        {
            let lacks = |sample: &ResourceSample| {
                !sample.metrics.is_empty() && !sample.metrics.contains_key(family)
            };
            if samples.iter().any(lacks) {
                cluster
                    .instruments()
                    .record_stale(&StaleAnchor::metric(family))
                    .await?;
            }
        }
        Ok(())
    }
}

/// At the end of a segment, records the members' memory and the new log lines that limits refer to.
pub(crate) async fn record_boundary(admin: &Admin, logs: &LogSearch) -> anyhow::Result<()> {
    resources::record_memory(admin).await?;
    logs.advance(admin).await?;
    logs.record(admin).await
}
