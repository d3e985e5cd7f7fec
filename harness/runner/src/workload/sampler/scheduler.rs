//! Samples how long members run and wait for a CPU or a stalled disk.

use std::collections::BTreeMap;
use std::time::Duration;

use checker::history::{ObservationRecord, SchedulerSample};
use scenarios::plan::{Action, Plan};

use crate::cluster::usage::{self, ThreadId, ThreadTimes};
use crate::workload::admin::Admin;

const INTERVAL: Duration = Duration::from_secs(1);

/// The sampling interval if the scenario has `[[limit]]`s, whose check must know when the machine was busy.
const LIMIT_INTERVAL: Duration = Duration::from_millis(250);

type Threads = BTreeMap<ThreadId, ThreadTimes>;

pub(super) struct SchedulerSampler<'a> {
    admin: &'a Admin,
    interval: Duration,
    /// Whether a thread that is stuck in I/O is blamed on the machine. False if the plan has disk faults, which look
    /// the same.
    counts_io: bool,
    /// The time and the threads of the previous sample.
    since: u64,
    previous: Threads,
}

impl<'a> SchedulerSampler<'a> {
    pub(super) async fn start(admin: &'a Admin, plan: &Plan) -> anyhow::Result<Self> {
        let interval = if plan.limits.is_empty() {
            INTERVAL
        } else {
            LIMIT_INTERVAL
        };
        let mut steps = plan.steps.iter();
        let mut sampler = Self {
            admin,
            interval,
            counts_io: !steps.any(|step| matches!(step.action, Action::DiskFault(_))),
            since: admin.recorder().clock().now(),
            previous: Threads::new(),
        };
        sampler.advance().await?;
        Ok(sampler)
    }

    pub(super) async fn poll(&mut self) -> anyhow::Result<()> {
        loop {
            tokio::time::sleep(self.interval).await;
            self.sample().await?;
        }
    }

    /// Records how long members ran and waited since the previous sample.
    pub(super) async fn sample(&mut self) -> anyhow::Result<()> {
        let record = ObservationRecord::Scheduler(self.advance().await?);
        Ok(self.admin.recorder().observe(record).await?)
    }

    async fn advance(&mut self) -> anyhow::Result<SchedulerSample> {
        let cluster = self.admin.cluster();
        let mut pids = Vec::new();
        for member in cluster.roster().names().await {
            pids.extend(cluster.host().pid(&member).await);
        }
        let (since, previous, counts_io) = (self.since, self.previous.clone(), self.counts_io);
        let clock = self.admin.recorder().clock();
        let read = move || {
            let at = clock.now();
            let mut sample = SchedulerSample {
                since,
                at,
                ..SchedulerSample::default()
            };
            let mut current = Threads::new();
            for mut threads in pids.into_iter().map(usage::threads) {
                add_member(&mut sample, &previous, &threads, counts_io);
                current.append(&mut threads);
            }
            (sample, current)
        };
        let (mut sample, current) = tokio::task::spawn_blocking(read).await?;
        let elapsed = Duration::from_nanos(sample.at.saturating_sub(since));
        let lateness = elapsed.saturating_sub(self.interval).as_nanos() as u64;
        sample.waited = sample.waited.max(lateness);
        sample.stalled = sample.stalled.max(lateness);
        (self.since, self.previous) = (sample.at, current);
        Ok(sample)
    }
}

fn add_member(
    sample: &mut SchedulerSample,
    previous: &Threads,
    threads: &Threads,
    counts_io: bool,
) {
    let mut total_wait = 0;
    for (thread, times) in threads {
        let before = previous.get(thread).copied().unwrap_or_default();
        let wait = if counts_io && *times == before && thread.waits_for_io() {
            sample.at.saturating_sub(sample.since)
        } else {
            times.waiting.saturating_sub(before.waiting)
        };
        sample.cpu += times.running.saturating_sub(before.running);
        sample.stalled = sample.stalled.max(wait);
        total_wait += wait;
    }
    sample.waited = sample.waited.max(total_wait);
}
