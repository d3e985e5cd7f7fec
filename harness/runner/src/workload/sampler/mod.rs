//! Records the observations from which the `measure` crate computes a run's measurements: resources before traffic
//! and at rest, and health and scheduling during traffic.

mod health;
mod resources;
mod scheduler;

use std::time::{Duration, Instant};

use checker::history::{ObservationRecord, ResourceSample};
use measure::limits::are_met_at_rest;
use scenarios::plan::Plan;

pub(crate) use self::resources::record_held_resources;
use self::scheduler::SchedulerSampler;
use crate::run::measurements::limit_settings;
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
}

impl<'a> Sampler<'a> {
    /// Records each member's resources before traffic.
    pub async fn start(admin: &'a Admin, plan: &'a Plan) -> anyhow::Result<Self> {
        let at_start = resources::sample_members(admin, plan, false).await?;
        for sample in &at_start {
            let record = ObservationRecord::Resources(sample.clone());
            admin.recorder().observe(record).await?;
        }
        Ok(Self {
            admin,
            plan,
            at_start,
        })
    }

    /// Runs `traffic`, and samples health and scheduling meanwhile. Health is not probed while `clients` blocks
    /// requests.
    pub async fn during<T>(
        &self,
        clients: &Gate,
        traffic: impl Future<Output = T>,
    ) -> anyhow::Result<T> {
        let mut scheduler = SchedulerSampler::start(self.admin, self.plan).await?;
        let result = tokio::select! {
            result = traffic => result,
            Err(error) = scheduler.poll() => return Err(error),
            Err(error) = health::poll(self.admin, self.plan, &self.at_start, clients) => return Err(error),
        };
        scheduler.sample().await?;
        Ok(result)
    }

    /// Records each member's resource usage after traffic has ended, and the log lines that the scenario's limits refer
    /// to. If a limit is not met yet, first waits briefly, since members free resources in the background.
    pub async fn finish(&self) -> anyhow::Result<()> {
        let (admin, settings) = (self.admin, limit_settings(self.plan));
        let start = Instant::now();
        let (at_rest, logs) = loop {
            let is_late = start.elapsed() > SETTLE_LIMIT;
            let is_last = start.elapsed() > LIMITS_SETTLE_LIMIT || admin.has_failed_liveness();
            let at_rest = resources::sample_members(admin, self.plan, true).await?;
            let logs = resources::search_logs(admin, &settings).await?;
            let samples = Vec::from_iter(self.at_start.iter().chain(&at_rest));
            let is_settled = is_late || at_rest.iter().all(measure::is_settled);
            if is_last || is_settled && are_met_at_rest(&settings, &samples, &Vec::from_iter(&logs))
            {
                break (at_rest, logs);
            }
            tokio::time::sleep(SETTLE_POLL).await;
        };
        let samples = at_rest.into_iter().map(ObservationRecord::Resources);
        for record in samples.chain(logs.into_iter().map(ObservationRecord::LogMatches)) {
            admin.recorder().observe(record).await?;
        }
        Ok(())
    }
}

/// The interval between samples: `shortest`, or longer if the plan's traffic would need more than `count_max` samples.
fn interval(plan: &Plan, shortest: Duration, count_max: u32) -> Duration {
    shortest.max(Duration::from_millis(plan.traffic.time_ms) / count_max)
}
