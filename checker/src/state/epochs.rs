//! The periods of a run in which recorded requests account for every change to members and alarms.

use std::ops::Range;

use crate::history::{FaultAction, Phase, Request};
use crate::run::{Op, OptionalRule, Run};

/// The first minor version of the run directory in which hunts and `gauntlet test` record Cluster and Alarm calls.
const RECORDED_SINCE: u32 = 9;

/// A period without unrecorded changes. Restoring a backup or forcing a new cluster begins a new epoch.
#[derive(Clone, Debug)]
pub(crate) struct Epoch(pub(super) Range<u64>);

impl Epoch {
    pub(crate) fn all(run: &Run<'_>) -> Vec<Self> {
        let mut horizon = recorded_until(run);
        let mut start = run.earlier.end.map_or(Some(0), |_| run.earlier.epoch_start);
        if start.is_none() {
            return Vec::new();
        }
        let mut periods = Vec::new();
        let mut last_start = 0;
        for step in run.steps() {
            let Some(action) = step.kind() else {
                continue;
            };
            let replaces = action.replaces_cluster();
            if !replaces && !action.changes_membership() {
                continue;
            }
            let is_own = |at: &u64| *at >= run.segment_start();
            let began = step.began.filter(is_own);
            if let Some(began) = began {
                last_start = began;
                periods.extend(start.take_if(|_| replaces).map(|start| start..began));
            }
            let Some(ended) = step.ended.filter(is_own) else {
                continue;
            };
            if step.outcome.is_failure() {
                horizon = horizon.min(last_start);
            } else if action == FaultAction::RestoreBackup && step.outcome.is_as_planned() {
                // The members get new IDs, which are known once the harness has listed them.
                start = run
                    .rosters()
                    .map(|(listed, _)| listed)
                    .find(|listed| *listed > ended);
            } else if replaces {
                start = start.or(Some(ended));
            }
        }
        periods.extend(start.map(|start| start..u64::MAX));
        periods.retain(|period| period.start < horizon.min(period.end));
        Vec::from_iter(
            periods
                .iter()
                .map(|period| Self(period.start..period.end.min(horizon))),
        )
    }

    pub(crate) fn start(&self) -> u64 {
        self.0.start
    }

    /// Whether the epoch lasts beyond the records.
    pub(crate) fn is_open(&self) -> bool {
        self.0.end == u64::MAX
    }

    /// Whether a request was sent and completed in this epoch.
    pub(crate) fn contains(&self, op: &Op<'_>) -> bool {
        self.0.start <= op.call && op.ret.is_some_and(|ret| ret <= self.0.end)
    }
}

/// The time from which Cluster and Alarm calls may be missing from the records.
fn recorded_until(run: &Run<'_>) -> u64 {
    if !run.applies(OptionalRule::MemberChanges) {
        return 0;
    }
    let traffic = run.phase_at(Phase::Traffic).unwrap_or(0);
    let may_be_hunt = run.phase_at(Phase::Liveness).is_none() && !run.is_segment();
    let is_old = run
        .format_minor()
        .is_some_and(|minor| minor < RECORDED_SINCE);
    if is_old && (may_be_hunt || run.has_external_clients()) {
        return traffic;
    }
    if !may_be_hunt {
        return u64::MAX;
    }
    // A hunt stops recording its clients at the first write that the history cannot represent.
    let mut unary = run
        .traffic()
        .iter()
        .filter(|op| !matches!(op.request, Request::Watch(_)));
    unary
        .next_back()
        .map_or(traffic, |op| op.ret.unwrap_or(op.call))
}
