//! Decides whether a fault was missed because its location is stale, or because the plan did not get that far.

use std::time::Duration;

use checker::history::{FaultAction, FaultPhase};
use client::recorder::RecorderGone;
use scenarios::plan::Arm;

use super::delays::record_never_held;
use super::{ArmedFaults, Fault, Progress};
use crate::cluster::{StaleAnchor, absent_location, bind};
use crate::nemesis::context::stale::{MissedAnchors, tolerates_stale_anchors};
use crate::nemesis::progress::wait_caught_up;
use crate::workload::admin::Admin;

/// How long a member gets to show that it has applied everything. It has already had the time of a step's `within`.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(5);

impl Fault {
    /// Whether the plan requires a hit, there was none, and that has not been recorded.
    fn is_missed(&self) -> bool {
        self.needed && self.acted == 0 && !self.is_stale
    }

    fn unreached_anchor(&self, name: &str) -> Option<StaleAnchor> {
        let when = match &self.exited_member {
            Some(member) => format!("before {member} exited, which disarms a fault"),
            None => "by the steps, which all completed".to_owned(),
        };
        let why = format!("was not reached {when}, so the fault {name:?} was never hit");
        Some(StaleAnchor::new(self.location.clone()?, why))
    }
}

impl ArmedFaults {
    /// Notes where a fault is about to be armed. Returns that location if it is already known to be stale.
    pub(super) async fn locate(
        &self,
        admin: &Admin,
        missed_anchors: &MissedAnchors,
        arm: &Arm,
        targets: &[String],
    ) -> Option<StaleAnchor> {
        let cluster = admin.cluster();
        let store = &cluster.options().store;
        let binary = cluster.host().binary_of(targets.first()?).await;
        let location = bind(arm, store, &binary)
            .ok()
            .map(|binding| arm.describe_location(binding));
        let mut table = self.table.lock().await;
        let fault = table.get_mut(&arm.fault)?;
        fault.location = location;
        let find_absent = || absent_location(arm, store, &binary);
        let stale = missed_anchors
            .note_if_stale(fault.location.as_ref(), find_absent)
            .await?;
        fault.is_stale = true;
        Some(stale)
    }

    /// Records the location as stale, after a step has waited for a hit in vain and no operation is left that could reach it.
    /// Returns whether the run goes on without the fault.
    pub(in crate::nemesis) async fn record_if_passed_by(
        &self,
        admin: &Admin,
        missed_anchors: &MissedAnchors,
        name: &str,
    ) -> Result<bool, RecorderGone> {
        let members: Vec<_> = match self.table.lock().await.get(name) {
            Some(fault) => (fault.armed.iter())
                .filter_map(|watched| Some(watched.armed.get()?.member.clone()))
                .collect(),
            None => Vec::new(),
        };
        if members.is_empty() {
            return Ok(false);
        }
        for member in &members {
            if wait_caught_up(admin, member, CATCH_UP_LIMIT).await.is_err() {
                return Ok(false);
            }
        }
        // A later hit would find the steps elsewhere.
        if tolerates_stale_anchors(admin) && self.clear_armed(name).await.is_err() {
            return Ok(false);
        }
        let (step, stale) = {
            let mut table = self.table.lock().await;
            let Some(fault) = table.get_mut(name).filter(|fault| fault.is_missed()) else {
                return Ok(false);
            };
            let Some(stale) = fault.unreached_anchor(name) else {
                return Ok(false);
            };
            fault.is_stale = true;
            (fault.step, stale)
        };
        missed_anchors
            .record(admin, step, FaultAction::Arm.name(), stale)
            .await
    }

    /// Records the required faults that had no hit when the run ended, and the functions in which no thread was held.
    pub(in crate::nemesis) async fn record_unused(
        &self,
        admin: &Admin,
        missed_anchors: &MissedAnchors,
        progress: Progress,
    ) -> anyhow::Result<()> {
        for (name, fault) in &*self.table.lock().await {
            if fault.is_missed() && progress != Progress::GivenUp {
                record_never_hit(admin, missed_anchors, name, fault, progress).await?;
            }
            record_never_held(admin, fault).await?;
        }
        Ok(())
    }
}

/// Records a required fault that had no hit when the run ended.
async fn record_never_hit(
    admin: &Admin,
    missed_anchors: &MissedAnchors,
    name: &str,
    fault: &Fault,
    progress: Progress,
) -> Result<(), RecorderGone> {
    let action = FaultAction::Arm.name();
    if progress == Progress::Complete
        && let Some(stale) = fault.unreached_anchor(name)
    {
        return missed_anchors
            .record(admin, fault.step, action, stale)
            .await
            .map(drop);
    }
    let why = match &fault.location {
        Some(location) => {
            format!("{location} was not reached, so the fault {name:?} was never hit")
        }
        None => format!("the fault {name:?} was never hit, so the run did not test it"),
    };
    let recorder = admin.recorder();
    recorder
        .fault(fault.step, action, &[], FaultPhase::Skipped, why)
        .await
}
