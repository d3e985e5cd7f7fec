//! Finds the moments among the steps at which a segment can end.

use std::sync::Arc;
use std::time::{Duration, Instant};

use checker::history::Phase;
use scenarios::plan::{Action, Step};
use tokio::sync::Mutex;
use tokio::time::{sleep, sleep_until};

use super::Nemesis;
use super::walk::Walk;
use crate::sealer::{Moment, Sealer};
use crate::workload::traffic::Cleanup;
use crate::workload::wind_down;

/// How often the open segment's size is checked while no step runs. No segment ends this shortly before a step.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Boundaries {
    sealer: Arc<Sealer>,
    cleanup: Mutex<Cleanup>,
}

impl Walk<'_> {
    /// Ends the open segment if it is due, and this step can wait.
    pub(super) async fn seal_before(&mut self, step: &Step) -> anyhow::Result<()> {
        // The step might miss its event.
        if step.when.is_some() {
            return Ok(());
        }
        if !self.schedule.starts_round() || step.action != Action::Heal {
            self.seal_if_due(Moment::BetweenSteps).await?;
        } else if self.seal_if_due(Moment::Calm).await? {
            self.nemesis
                .faults
                .deferred
                .stop_watching_failpoints()
                .await?;
            self.schedule.forget_rounds().await?;
        }
        Ok(())
    }

    /// Waits until `end` or until the nemesis is stopped, and ends segments meanwhile.
    pub(super) async fn idle_until(
        &mut self,
        end: Instant,
        are_steps_done: bool,
    ) -> anyhow::Result<()> {
        let nemesis = self.nemesis;
        while nemesis.boundaries.is_some()
            && Instant::now() + 2 * POLL_INTERVAL < end
            && nemesis.unless_stopped(sleep(POLL_INTERVAL)).await.is_some()
        {
            let moment = if are_steps_done
                && !nemesis
                    .faults
                    .has_fault_besides(&nemesis.admin, &[])
                    .await?
            {
                Moment::Calm
            } else if self
                .schedule
                .plan
                .limits
                .iter()
                .any(|limit| limit.during.is_some())
            {
                // The previous step is still being measured.
                Moment::BetweenSteps
            } else {
                Moment::Waiting
            };
            self.seal_if_due(moment).await?;
        }
        nemesis.unless_stopped(sleep_until(end.into())).await;
        Ok(())
    }

    /// Ends the open segment if it is due, and returns whether it did. At a calm moment, first heals all faults.
    async fn seal_if_due(&mut self, moment: Moment) -> anyhow::Result<bool> {
        let (nemesis, is_busy) = (self.nemesis, self.poll_background()?);
        let Some(boundaries) = &nemesis.boundaries else {
            return Ok(false);
        };
        if !boundaries.sealer.is_due(moment).await {
            return Ok(false);
        }
        let healed = moment == Moment::Calm;
        if healed {
            Box::pin(self.end_round()).await?;
        } else if is_busy || !nemesis.can_serve().await {
            return Ok(false);
        }
        self.schedule.note_progress()?;
        let (admin, plan) = (&nemesis.admin, &self.schedule.plan);
        let is_sealed = Box::pin(boundaries.sealer.seal(plan, healed)).await?;
        if is_sealed {
            admin.cluster().discard_old_files(plan, healed).await?;
            Box::pin(boundaries.cleanup.lock().await.run(admin, plan)).await?;
        }
        Ok(is_sealed)
    }

    /// Lets the round's steps and removals finish, and heals its faults.
    async fn end_round(&mut self) -> anyhow::Result<()> {
        let nemesis = self.nemesis;
        if self.poll_background()? {
            // A step may be waiting for a member that a fault blocks.
            nemesis.undo_faults(&nemesis.admin).await?;
            self.join_background().await?;
        }
        nemesis.admin.cluster().wait_for_removals().await?;
        nemesis
            .faults
            .deferred
            .verify_routes(&nemesis.admin)
            .await?;
        wind_down::enter(&nemesis.admin, Phase::Heal).await?;
        // The boundary clears the alarms.
        nemesis.faults.alarms.forget_all().await;
        nemesis.undo_faults(&nemesis.admin).await
    }
}

impl Nemesis {
    pub(crate) fn with_sealer(mut self, sealer: Arc<Sealer>, cleanup: Cleanup) -> Self {
        let cleanup = Mutex::new(cleanup);
        self.boundaries = Some(Arc::new(Boundaries { sealer, cleanup }));
        self
    }

    async fn can_serve(&self) -> bool {
        let cluster = self.admin.cluster();
        2 * cluster.roster().serving().await.len() > cluster.roster().voters().await.len()
            && !self.clients.is_paused()
    }
}
