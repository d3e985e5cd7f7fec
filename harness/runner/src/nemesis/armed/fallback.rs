//! Kills a member while an operation is in flight, if the stage that the plan names cannot be armed.
//!
//! The `arm` step only notes the victim, and the next such operation runs beside the kill. A defragmentation can be over
//! in milliseconds, so no fixed delay suits every machine. On etcd, the kill therefore follows a line of the victim's log.
//! The member runs on meanwhile, so the stage at which it dies is unknown.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use checker::history::{FaultAction, FaultPhase};
use futures_util::future::try_join_all;
use scenarios::plan::{Action, Arm, Stage, StagedOperation};

use crate::cluster::LogTail;
use crate::nemesis::Nemesis;

/// Also the time that a request gets to reach a member whose log is not followed.
const POLL: Duration = Duration::from_millis(1);

/// A kill that waits for its operation.
pub(super) struct PendingKill {
    step: usize,
    fault: String,
    victim: String,
    stage: &'static Stage,
}

impl PendingKill {
    fn waits_for(&self, action: &Action, targets: &[String]) -> bool {
        let operation = self.stage.operation;
        // Every member takes part in an addition.
        operation.action() == Some(action.name())
            && (operation == StagedOperation::MemberAdd || targets.contains(&self.victim))
    }
}

impl Nemesis {
    /// Returns true if the fault is a kill at a stage that cannot be armed in this member. It then waits for its operation.
    pub(super) async fn defer_kill(
        &self,
        step: usize,
        arm: &Arm,
        member: &str,
    ) -> anyhow::Result<bool> {
        let Some(stage) = arm.kill_stage() else {
            return Ok(false);
        };
        let cluster = self.admin.cluster();
        let is_adding =
            !cluster.being_added().await.is_empty() || !cluster.joining().await.is_empty();
        let is_deferred = !cluster.can_arm_stage(member, arm).await?;
        let mut table = self.faults.table.lock().await;
        let Some(fault) = table.get_mut(&arm.fault) else {
            return Ok(is_deferred);
        };
        fault.awaits_addition = stage.operation == StagedOperation::MemberAdd && !is_adding;
        if is_deferred {
            fault.pending_kills.push(PendingKill {
                step,
                fault: arm.fault.clone(),
                victim: member.to_owned(),
                stage,
            });
        }
        Ok(is_deferred)
    }

    /// Runs `operation`, which performs `action`, beside the kills that wait for it.
    pub(in crate::nemesis) async fn with_pending_kills<T>(
        &self,
        action: &Action,
        targets: &[String],
        operation: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let mut due = Vec::new();
        for (name, fault) in &mut *self.faults.table.lock().await {
            // A member that lags also gets a snapshot, and so reaches some stages of an addition.
            if matches!(action, Action::MemberAdd { .. })
                && std::mem::take(&mut fault.awaits_addition)
                && fault.needed
                && fault.acted_since > 0
            {
                let why = format!("the fault {name:?} was hit before the addition began");
                let recorder = self.admin.recorder();
                recorder
                    .fault(fault.step, "arm", &[], FaultPhase::Skipped, why)
                    .await?;
            }
            let pending = &mut fault.pending_kills;
            due.extend(pending.extract_if(.., |kill| kill.waits_for(action, targets)));
        }
        let is_over = AtomicBool::new(false);
        let mut kills = Vec::new();
        for kill in &due {
            let mut log = self.victims_log(kill).await;
            if let Some(log) = &mut log {
                // Skip the lines of earlier operations.
                log.each_line(|_| {})?;
            }
            kills.push(self.kill_in_flight(kill, targets, log, &is_over));
        }
        let operation = async {
            let result = operation.await;
            is_over.store(true, Ordering::Relaxed);
            result
        };
        let (result, killed) = tokio::join!(operation, try_join_all(kills));
        let output = result?;
        killed.map(|_| output)
    }

    async fn victims_log(&self, kill: &PendingKill) -> Option<LogTail> {
        let cluster = self.admin.cluster();
        if !cluster.runs_local_etcd() || !cluster.is_running(&kill.victim).await {
            return None;
        }
        cluster.log_tail(&kill.victim).await.ok()
    }

    async fn kill_in_flight(
        &self,
        kill: &PendingKill,
        targets: &[String],
        mut log: Option<LogTail>,
        is_over: &AtomicBool,
    ) -> anyhow::Result<()> {
        let cluster = self.admin.cluster();
        let mut is_due = false;
        while !is_due && !is_over.load(Ordering::Relaxed) {
            tokio::time::sleep(POLL).await;
            if log.is_none() {
                log = self.victims_log(kill).await;
            }
            is_due = match (&mut log, kill.stage.logged) {
                (Some(log), Some(text)) => log.finds(text)?,
                // An addition is under way once the new member has a process.
                _ => cluster.is_running(&targets[0]).await,
            };
        }
        if !cluster.is_running(&kill.victim).await {
            return Ok(());
        }
        let record = |phase, detail: String| {
            let victims = std::slice::from_ref(&kill.victim);
            let recorder = self.admin.recorder();
            recorder.fault(kill.step, FaultAction::Kill.name(), victims, phase, detail)
        };
        record(FaultPhase::Begin, String::new()).await?;
        match self.kill(&kill.victim).await {
            Ok(detail) => {
                record(FaultPhase::End, detail).await?;
                self.fault_watcher(kill.step, &kill.fault)
                    .count(1, None)
                    .await;
            }
            Err(error) => record(FaultPhase::Failed, format!("{error:#}")).await?,
        }
        Ok(())
    }
}
