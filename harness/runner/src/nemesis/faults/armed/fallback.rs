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

use super::ArmedFaults;
use crate::cluster::LogTail;
use crate::nemesis::faults::processes::kill;
use crate::workload::admin::Admin;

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

impl ArmedFaults {
    /// Returns true if the fault is a kill at a stage that cannot be armed in this member. It then waits for its operation.
    pub(super) async fn defer_kill(
        &self,
        admin: &Admin,
        step: usize,
        arm: &Arm,
        member: &str,
    ) -> anyhow::Result<bool> {
        let Some(stage) = arm.kill_stage() else {
            return Ok(false);
        };
        let cluster = admin.cluster();
        let is_adding = !cluster.roster().being_added().await.is_empty()
            || !cluster.roster().joining().await.is_empty();
        let is_deferred = !cluster.instruments().can_arm_stage(member, arm).await?;
        let mut table = self.table.lock().await;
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
        admin: &Admin,
        action: &Action,
        targets: &[String],
        operation: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let mut due = Vec::new();
        for (name, fault) in &mut *self.table.lock().await {
            // A member that lags also gets a snapshot, and so reaches some stages of an addition.
            if matches!(action, Action::MemberAdd { .. })
                && std::mem::take(&mut fault.awaits_addition)
                && fault.needed
                && fault.acted_since > 0
            {
                let why = format!("the fault {name:?} was hit before the addition began");
                let recorder = admin.recorder();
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
            let mut log = victims_log(admin, kill).await;
            if let Some(log) = &mut log {
                // Skip the lines of earlier operations.
                log.each_line(|_| {})?;
            }
            kills.push(self.kill_in_flight(admin, kill, targets, log, &is_over));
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

    async fn kill_in_flight(
        &self,
        admin: &Admin,
        pending: &PendingKill,
        targets: &[String],
        mut log: Option<LogTail>,
        is_over: &AtomicBool,
    ) -> anyhow::Result<()> {
        let cluster = admin.cluster();
        let mut is_due = false;
        while !is_due && !is_over.load(Ordering::Relaxed) {
            tokio::time::sleep(POLL).await;
            if log.is_none() {
                log = victims_log(admin, pending).await;
            }
            is_due = match (&mut log, pending.stage.logged) {
                (Some(log), Some(text)) => log.finds(text)?,
                // An addition is under way once the new member has a process.
                _ => cluster.roster().is_running(&targets[0]).await,
            };
        }
        if !cluster.roster().is_running(&pending.victim).await {
            return Ok(());
        }
        let record = |phase, detail: String| {
            let victims = std::slice::from_ref(&pending.victim);
            let recorder = admin.recorder();
            recorder.fault(
                pending.step,
                FaultAction::Kill.name(),
                victims,
                phase,
                detail,
            )
        };
        record(FaultPhase::Begin, String::new()).await?;
        match kill(admin, &pending.victim).await {
            Ok(detail) => {
                record(FaultPhase::End, detail).await?;
                self.fault_watcher(admin.recorder(), pending.step, &pending.fault)
                    .count(1, None)
                    .await;
            }
            Err(error) => record(FaultPhase::Failed, format!("{error:#}")).await?,
        }
        Ok(())
    }
}

async fn victims_log(admin: &Admin, kill: &PendingKill) -> Option<LogTail> {
    let cluster = admin.cluster();
    if !cluster.host().runs_local_etcd() || !cluster.roster().is_running(&kill.victim).await {
        return None;
    }
    cluster.host().log_tail(&kill.victim).await.ok()
}
