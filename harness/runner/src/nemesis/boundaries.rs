//! Finds the moments among the steps at which a segment can end.

use std::sync::Arc;
use std::time::{Duration, Instant};

use checker::history::Phase;
use scenarios::plan::Plan;

use super::Nemesis;
use crate::run::segments::{Moment, Sealer};
use crate::workload::wind_down;

/// How often the open segment's size is checked while no step runs. No segment ends this shortly before a step.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Nemesis {
    pub(crate) fn with_sealer(mut self, sealer: Arc<Sealer>) -> Self {
        self.sealer = Some(sealer);
        self
    }

    /// Ends the open segment if it is due, and returns whether it did. At a calm moment, first heals all faults.
    pub(super) async fn seal_if_due(&self, plan: &Plan, moment: Moment) -> anyhow::Result<bool> {
        let Some(sealer) = &self.sealer else {
            return Ok(false);
        };
        if !sealer.is_due(moment).await {
            return Ok(false);
        }
        let cluster = self.admin.cluster();
        if moment == Moment::Calm {
            wind_down::enter(&self.admin, Phase::Heal).await?;
            self.client_faults.interrupt().await;
            self.clear_all_faults().await?;
            wind_down::heal(&self.admin).await?;
        } else if 2 * cluster.serving().await.len() <= cluster.voters().await.len()
            || !self.clients.is_open()
        {
            return Ok(false);
        }
        Box::pin(sealer.seal(plan, moment == Moment::Calm)).await
    }

    /// Waits until `end`, and ends segments meanwhile. No step may be running.
    pub(crate) async fn idle_until(
        &self,
        plan: &Plan,
        end: Instant,
        are_steps_done: bool,
    ) -> anyhow::Result<()> {
        let mut stopped = self.stopped.subscribe();
        loop {
            let next = end.min(Instant::now() + POLL_INTERVAL);
            let stop = stopped.wait_for(|stopped| *stopped);
            if tokio::time::timeout_at(next.into(), stop).await.is_ok() || next == end {
                return Ok(());
            }
            if Instant::now() + POLL_INTERVAL < end {
                let moment = if are_steps_done && !self.has_active_fault().await? {
                    Moment::Calm
                } else if plan.limits.iter().any(|limit| limit.during.is_some()) {
                    // The previous step is still being measured.
                    Moment::BetweenSteps
                } else {
                    Moment::Waiting
                };
                self.seal_if_due(plan, moment).await?;
            }
        }
    }

    async fn has_active_fault(&self) -> anyhow::Result<bool> {
        let cluster = self.admin.cluster();
        let mut is_active = cluster.has_unreachable_member().await?
            || self.is_any_armed().await
            || !self.alarmed.lock().await.is_empty();
        for member in cluster.names().await {
            is_active |= !cluster.is_running(&member).await || self.has_faulty_disk(&member).await;
        }
        Ok(is_active)
    }
}
