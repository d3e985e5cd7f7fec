//! The `delay_threads` step: an armed fault that outlasts restarts, and whose every hold is recorded.

use std::sync::Arc;
use std::time::Duration;

use checker::history::{FaultAction, FaultPhase, HeldThread, ObservationRecord};
use failpoints::symbol::LineStart;
use futures_util::FutureExt as _;
use scenarios::plan::DelayThreads;
use tokio::sync::oneshot;

use super::{FaultWatcher, WatchedFault};
use crate::cluster::{Cluster, DelayedProcess};
use crate::nemesis::Nemesis;

/// How often a stopped member is checked for a new process.
const RESTART_POLL: Duration = Duration::from_millis(10);

impl Nemesis {
    pub(in crate::nemesis) async fn delay_threads(
        &self,
        step: usize,
        delays: &DelayThreads,
        targets: &[String],
    ) -> anyhow::Result<String> {
        self.reset_fault(step, &delays.fault, !delays.optional)
            .await?;
        let cluster = self.admin.cluster();
        for target in targets {
            let process = cluster.delay_threads(target, delays).await?;
            let mut member = DelayedMember {
                watcher: self.fault_watcher(step, &delays.fault),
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
                current = self.cluster.delay_threads(&self.name, &self.delays).await?;
                continue;
            };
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

    async fn record(&mut self, site: LineStart, held_ns: u64) -> anyhow::Result<()> {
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
