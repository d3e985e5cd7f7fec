//! Decides whether a fault was missed because its location is stale, or because the plan did not get that far.

use std::time::Duration;

use checker::history::{FaultAction, FaultPhase};
use client::recorder::RecorderGone;
use scenarios::plan::Arm;

use super::Fault;
use crate::cluster::{StaleAnchor, absent_location, bind};
use crate::nemesis::Nemesis;
use crate::nemesis::overlap::RunningStep;

/// How long a member gets to show that it has applied everything. It has already had the time of a step's `within`.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(5);

impl Fault {
    /// Whether the plan requires a hit, there was none, and that has not been recorded.
    pub(super) fn is_missed(&self) -> bool {
        self.needed && self.acted == 0 && !self.is_stale
    }

    fn unreached_anchor(&self, name: &str) -> Option<StaleAnchor> {
        let why = format!(
            "was not reached by the steps, which all completed, so the fault {name:?} was never hit"
        );
        Some(StaleAnchor::new(self.location.clone()?, why))
    }
}

impl Nemesis {
    /// Notes where a fault is about to be armed. Returns that location if it is already known to be stale.
    pub(super) async fn locate(&self, arm: &Arm, targets: &[String]) -> Option<StaleAnchor> {
        let cluster = self.admin.cluster();
        let store = &cluster.options().store;
        let binary = cluster.binary_of(targets.first()?).await;
        let location = bind(arm, store, &binary)
            .ok()
            .map(|binding| arm.describe_location(binding));
        let mut table = self.faults.table.lock().await;
        let fault = table.get_mut(&arm.fault)?;
        fault.location = location;
        let mut missed = self.missed_anchors.lock().await;
        let earlier = missed
            .iter()
            .find(|stale| Some(&stale.anchor) == fault.location.as_ref())
            .cloned();
        let stale = earlier.or_else(|| absent_location(arm, store, &binary))?;
        fault.is_stale = true;
        if !missed.contains(&stale) {
            missed.push(stale.clone());
        }
        Some(stale)
    }

    /// After `waiter` has waited for a hit in vain: records the location as stale if no operation is left that could reach it.
    /// Returns whether the run goes on without the fault.
    pub(in crate::nemesis) async fn record_if_passed_by(
        &self,
        name: &str,
        waiter: &RunningStep,
    ) -> Result<bool, RecorderGone> {
        let members: Vec<_> = match self.faults.table.lock().await.get(name) {
            Some(fault) => (fault.armed.iter())
                .filter_map(|watched| Some(watched.armed.get()?.member.clone()))
                .collect(),
            None => Vec::new(),
        };
        if members.is_empty() || self.background.has_operation_besides(waiter) {
            return Ok(false);
        }
        for member in &members {
            if self.wait_caught_up(member, CATCH_UP_LIMIT).await.is_err() {
                return Ok(false);
            }
        }
        // A later hit would find the steps elsewhere.
        if self.tolerates_stale_anchors() && self.clear_armed(name).await.is_err() {
            return Ok(false);
        }
        let (step, stale) = {
            let mut table = self.faults.table.lock().await;
            let Some(fault) = table.get_mut(name).filter(|fault| fault.is_missed()) else {
                return Ok(false);
            };
            let Some(stale) = fault.unreached_anchor(name) else {
                return Ok(false);
            };
            fault.is_stale = true;
            (fault.step, stale)
        };
        self.record_missed(step, FaultAction::Arm.name(), stale)
            .await
    }

    /// Records a required fault that had no hit when the run ended.
    pub(super) async fn record_never_hit(
        &self,
        name: &str,
        fault: &Fault,
        is_complete: bool,
    ) -> Result<(), RecorderGone> {
        let action = FaultAction::Arm.name();
        if is_complete
            && !self.is_off_course()
            && let Some(stale) = fault.unreached_anchor(name)
        {
            return self
                .record_missed(fault.step, action, stale)
                .await
                .map(drop);
        }
        let why = match &fault.location {
            Some(location) => {
                format!("{location} was not reached, so the fault {name:?} was never hit")
            }
            None => format!("the fault {name:?} was never hit, so the run did not test it"),
        };
        let recorder = self.admin.recorder();
        recorder
            .fault(fault.step, action, &[], FaultPhase::Skipped, why)
            .await
    }
}
