//! Finds the steps that may have undone acknowledged changes of accounts or leases.
//!
//! A restored cluster has exactly the state of its snapshot, and the checks see only the requests that belong to it. So a
//! restore undoes nothing, unless a request completed while the snapshot was taken. A forced new cluster keeps the state of
//! one member, which may lack any earlier change.

use std::ops::RangeInclusive;

use api::errors::is_lease_not_found;
use serde::{Deserialize, Serialize};

use super::{Class, Op, Run};
use crate::history::{FaultAction, ProcessEventKind, Request};

/// For each part of the state, the start of the first step that may have undone a change of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rollbacks {
    pub(crate) accounts: Option<u64>,
    pub(crate) leases: Option<u64>,
}

impl Run<'_> {
    /// The rollbacks of this segment and the earlier ones.
    pub(crate) fn rollbacks(&self) -> Rollbacks {
        let mut rollbacks = self.earlier.rollbacks;
        let mut backup = 0..=u64::MAX;
        for (action, step) in self.own_steps() {
            let began = *step.start();
            let ended = *step.end();
            let in_doubt = match action {
                FaultAction::Backup => {
                    backup = step;
                    continue;
                }
                FaultAction::RestoreBackup => backup.clone(),
                FaultAction::Restore => began..=self.first_start_after(began).min(ended),
                FaultAction::ForceNewCluster => 0..=ended,
                _ => continue,
            };
            // The requests of earlier segments are no longer known.
            let is_unknown = *in_doubt.start() < self.segment_start();
            let may_undo = |is_of_part: fn(&Op<'_>) -> bool| {
                let mut ops = self.ops.iter().filter(|op| overlaps(op, &in_doubt));
                is_unknown || ops.any(is_of_part)
            };
            if rollbacks.accounts.is_none() && may_undo(changes_accounts) {
                rollbacks.accounts = Some(began);
            }
            if rollbacks.leases.is_none() && may_undo(concerns_leases) {
                rollbacks.leases = Some(began);
            }
        }
        rollbacks
    }

    /// The steps that began in this segment, each with its time span. A step that has not ended lasts forever.
    fn own_steps(&self) -> impl Iterator<Item = (FaultAction, RangeInclusive<u64>)> {
        self.steps().iter().filter_map(|step| {
            let action = step.kind()?;
            let began = step.began?;
            let is_relevant = action.replaces_cluster() || action == FaultAction::Backup;
            (is_relevant && began >= self.segment_start())
                .then(|| (action, began..=step.ended.unwrap_or(u64::MAX)))
        })
    }

    fn first_start_after(&self, since: u64) -> u64 {
        let starts = self
            .processes()
            .filter(|event| event.event == ProcessEventKind::Started && event.at >= since);
        starts.map(|event| event.at).min().unwrap_or(u64::MAX)
    }
}

/// Whether a request has a known outcome, and was in progress during the period.
fn overlaps(op: &Op<'_>, period: &RangeInclusive<u64>) -> bool {
    op.class != Class::Unknown && op.call <= *period.end() && op.ret >= Some(*period.start())
}

fn changes_accounts(op: &Op<'_>) -> bool {
    matches!(op.request, Request::Auth(_)) && op.class == Class::Ok
}

/// Whether a request changes leases, or can show that one has expired.
pub(crate) fn concerns_leases(op: &Op<'_>) -> bool {
    op.request.kind().starts_with("lease") || op.failed_with(is_lease_not_found)
}
