//! The `delay_threads` step: an armed fault that outlasts restarts, and whose every hold is recorded.
//!
//! The delays begin within a second, and again after each restart of a target. They end with `disarm`, `heal` or
//! the traffic, before watchers wait for their last events. Before Go 1.20, threads are held after calls, and an offset
//! replaces the line number. A line takes one to three breakpoints, and the limit is 20,000. Beyond it, an optional step
//! gets a sample, and any other skips the scenario. So does one that names Go's standard library, in which breakpoints are not safe.

use std::sync::Arc;
use std::time::Duration;

use checker::history::{FaultAction, FaultPhase, HeldThread, ObservationRecord};
use failpoints::symbol::LineStart;
use futures_util::FutureExt as _;
use scenarios::plan::DelayThreads;
use tokio::sync::oneshot;

use super::{ArmedFaults, Fault, FaultWatcher, WatchedFault};
use crate::cluster::{Cluster, DelayedProcess, SITES_MAX};
use crate::nemesis::context::StepContext;
use crate::workload::admin::Admin;

/// How often a stopped member is checked for a new process.
const RESTART_POLL: Duration = Duration::from_millis(10);

impl ArmedFaults {
    pub(in crate::nemesis) async fn delay_threads(
        &self,
        context: &StepContext<'_>,
        delays: &DelayThreads,
        targets: &[String],
    ) -> anyhow::Result<String> {
        let step = context.step;
        self.reset_fault(step, &delays.fault, !delays.optional, true)
            .await?;
        let cluster = context.admin.cluster();
        for target in targets {
            let process = cluster.instruments().delay_threads(target, delays).await?;
            if process.as_ref().is_some_and(|process| process.is_sample) {
                let why = format!("a sample of {SITES_MAX} breakpoints was set");
                context
                    .admin
                    .recorder()
                    .note_left_out("delays at some lines", &why)
                    .await?;
            }
            let mut member = DelayedMember {
                watcher: self.fault_watcher(context.admin.recorder(), step, &delays.fault),
                cluster: cluster.clone(),
                name: target.clone(),
                delays: delays.clone(),
                was_held: false,
            };
            let (stop, stopped) = oneshot::channel();
            let watcher = tokio::spawn(async move {
                let result = member.follow(process, stopped).await;
                result.inspect_err(|error| member.watcher.recorder.fail(format!("{error:#}")))
            });
            self.add_watched(
                &delays.fault,
                WatchedFault {
                    armed: Arc::default(),
                    stop,
                    watcher,
                },
            )
            .await;
        }
        Ok(String::new())
    }
}

pub(super) async fn record_never_held(admin: &Admin, fault: &Fault) -> anyhow::Result<()> {
    let functions: Vec<_> = (fault.functions.iter())
        .filter(|(_, was_held)| !**was_held)
        .map(|(function, _)| function.clone())
        .collect();
    if !functions.is_empty() {
        let recorder = admin.recorder();
        let record = ObservationRecord::NeverHeld {
            at: recorder.clock().now(),
            step: fault.step,
            functions,
        };
        recorder.observe(record).await?;
    }
    Ok(())
}

struct DelayedMember {
    watcher: FaultWatcher,
    cluster: Cluster,
    name: String,
    delays: DelayThreads,
    was_held: bool,
}

impl DelayedMember {
    /// Records the holds in `current`, and in each later process of the member, until `stopped` is closed.
    async fn follow(
        &mut self,
        mut current: Option<DelayedProcess>,
        mut stopped: oneshot::Receiver<()>,
    ) -> anyhow::Result<()> {
        loop {
            let Some(process) = &mut current else {
                if tokio::time::timeout(RESTART_POLL, &mut stopped)
                    .await
                    .is_ok()
                {
                    return Ok(());
                }
                current = self
                    .cluster
                    .instruments()
                    .delay_threads(&self.name, &self.delays)
                    .await?;
                continue;
            };
            for function in std::mem::take(&mut process.functions) {
                self.note_function(function, false).await;
            }
            tokio::select! {
                hold = process.next_hold() => match hold? {
                    Some((site, held_ns)) => self.record(site, held_ns).await?,
                    None => current = None,
                },
                _ = &mut stopped => {
                    process.stop().await?;
                    while let Some(Ok(Some((site, held_ns)))) = process.next_hold().now_or_never() {
                        self.record(site, held_ns).await?;
                    }
                    return Ok(());
                }
            }
        }
    }

    /// The delays of a comparison or a combination are not noted, since their patterns include code that few runs reach.
    async fn note_function(&self, function: String, is_held: bool) {
        if self.delays.fault != DelayThreads::OF_COMPARISON
            && let Some(table) = self.watcher.table.upgrade()
            && let Some(fault) = table.lock().await.get_mut(&self.delays.fault)
        {
            *fault.functions.entry(function).or_default() |= is_held;
        }
    }

    async fn record(&mut self, site: LineStart, held_ns: u64) -> anyhow::Result<()> {
        self.note_function(site.function.clone(), true).await;
        let FaultWatcher {
            recorder,
            step,
            fault,
            ..
        } = &self.watcher;
        if !std::mem::replace(&mut self.was_held, true) {
            let members = [self.name.clone()];
            let detail = format!("{fault}: first hold at {}", site.line);
            recorder
                .fault(
                    *step,
                    FaultAction::Hit.name(),
                    &members,
                    FaultPhase::End,
                    detail,
                )
                .await?;
        }
        let mut held = HeldThread::default();
        held.until = recorder.clock().now();
        held.at = held.until.saturating_sub(held_ns);
        held.step = *step;
        held.member.clone_from(&self.name);
        held.function = site.function;
        held.line = site.line;
        recorder.observe(ObservationRecord::Held(held)).await?;
        self.watcher.count(1, None).await;
        Ok(())
    }
}
