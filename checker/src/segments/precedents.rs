//! The records of earlier segments that still determine the state of accounts, members, alarms and counters.
//!
//! Each model selects the few requests that it cannot do without, and reads them before the next segment's own. Unlike
//! prepended records, precedents are only evidence: no check judges or counts them, and no report shows them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Carryover;
use crate::history::{
    Effect, FaultRecord, MemberInfo, ObservationRecord, Outcome, ProcessEvent, Record, Response,
};
use crate::known;
use crate::run::pair_steps;
use crate::run::{
    Earlier, Judged, KeptOp, LocalWindows, MemberRelease, Op, OperationId, REMEMBERED, Rollbacks,
    Run, Selection, State, first_and_last,
};
use crate::state::accounts::CarriedAccounts;
use crate::state::alarms::Alarms;
use crate::state::counters::select_counters;
use crate::state::epochs::Epoch;
use crate::state::members::CarriedMembers;
use crate::verdict::Judgement;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Precedents {
    requests: Vec<KeptOp>,
    faults: Vec<FaultRecord>,
    processes: Vec<ProcessEvent>,
    rosters: Vec<(u64, Vec<MemberInfo>)>,
    releases: Vec<MemberRelease>,
    effects: Vec<Effect>,
    /// The start of the current [`Epoch`]; `None` if the records no longer account for all changes.
    epoch_start: Option<u64>,
    /// The start and, unless it failed, the end of the last step that replaced the cluster.
    replacement: Vec<u64>,
    /// `None` before run directory 1.12.
    rollbacks: Option<Rollbacks>,
    accounts: CarriedAccounts,
    members: Option<CarriedMembers>,
}

impl Precedents {
    pub(super) fn after(run: &Run<'_>, judgement: &Judgement) -> Self {
        let rosters = first_and_last(run.rosters().map(|roster| ((), roster)), REMEMBERED);
        let listed = rosters.iter().flat_map(|(_, members)| *members);
        let mut names = BTreeSet::from_iter(listed.map(|member| member.name.as_str()));
        names.extend(run.roster().members());

        let mut selection = Selection::new(run, names);
        let epoch = Epoch::all(run)
            .pop()
            .filter(|epoch| epoch.is_open() && CarriedMembers::can_keep(&selection));
        let accounts = CarriedAccounts::after(run, judgement, &mut selection);
        let mut members = None;
        if let Some(epoch) = &epoch {
            members = CarriedMembers::after(run, epoch, &mut selection);
            Alarms::of(run, epoch).select_precedents(&mut selection);
        }
        LocalWindows::select_precedents(run, &mut selection);
        select_counters(run, &mut selection);
        known::select_preconditions(run, &mut selection);

        let replacements = run.replacements();
        let rosters = rosters.iter().map(|(at, members)| (*at, members.to_vec()));
        Self {
            requests: selection.requests().map(without_keys).collect(),
            faults: selection.faults(run),
            processes: selection.processes(run),
            rosters: rosters.collect(),
            releases: selection.releases(run),
            effects: known::select_effects(run, &selection),
            epoch_start: epoch.as_ref().map(Epoch::start),
            replacement: replacements.chunks(2).last().unwrap_or_default().to_vec(),
            rollbacks: Some(run.rollbacks()),
            accounts,
            members,
        }
    }

    fn rollbacks(&self) -> Rollbacks {
        let replaced = self.replacement.first().copied();
        self.rollbacks.unwrap_or(Rollbacks {
            accounts: replaced,
            leases: replaced,
        })
    }
}

/// Omits the keys that a range returned, which may be all of the store's.
fn without_keys(op: &Op<'_>) -> KeptOp {
    let mut kept = KeptOp::of(op);
    if let Some(Outcome::Ok {
        response: Response::Range(range),
    }) = &mut kept.outcome
    {
        range.kvs = Vec::new();
    }
    kept
}

impl Carryover {
    /// The values that [`Run::carried`] returns. The pattern names every field, so that a new one cannot be forgotten.
    #[deny(unused_variables)]
    fn states(&self) -> Vec<&dyn State> {
        let Self {
            sealed: _,
            start: _,
            history: _,
            faults: _,
            observations: _,
            totals: _,
            rejected,
            precedents,
            watches,
            leases,
            locks,
            plan,
        } = self;
        let of_stateless_checks = &();
        vec![
            self,
            of_stateless_checks,
            watches,
            leases,
            &leases.kept,
            locks,
            rejected,
            plan,
            &precedents.accounts,
            &precedents.members,
        ]
    }

    /// The view of this state for `run`, the next segment.
    pub(super) fn view(&self, run: &Run<'_>) -> Earlier<'_> {
        let precedents = &self.precedents;
        let ops = precedents.requests.iter().map(KeptOp::op);
        let ops = Vec::from_iter(ops.filter(|op| run.op(op.id).is_none()));
        let returned = self.history.iter().filter_map(|record| match record {
            Record::Return(end) => Some(OperationId::History(end.id)),
            _ => None,
        });
        let asked = self.observations.iter().filter_map(|record| match record {
            ObservationRecord::Asked(asked) => Some(OperationId::Observation(asked.id)),
            _ => None,
        });
        let ids = ops.iter().map(|op| op.id).chain(returned).chain(asked);
        let faults: Vec<_> = precedents
            .faults
            .iter()
            .filter(|record| !self.faults.contains(record))
            .collect();
        Earlier {
            end: Some(&self.start),
            totals: self.totals.as_ref(),
            judged: Judged {
                ids: hashbrown::HashSet::from_iter(ids.chain(self.watches.closed_ids())).into(),
                until: Some(self.start.at),
            },
            ops,
            steps: pair_steps(faults.iter().copied(), &[]),
            faults,
            processes: &precedents.processes,
            rosters: &precedents.rosters,
            releases: &precedents.releases,
            effects: &precedents.effects,
            open_faults: self.faults.len(),
            epoch_start: precedents.epoch_start,
            replacement: &precedents.replacement,
            rollbacks: precedents.rollbacks(),
            states: self.states(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::{About, Recorded};

    fn in_later_segment(act: impl FnOnce(&Run<'_>)) {
        let recorded = Recorded::default();
        let carryover = Carryover::default();
        let mut run = Run::of(&recorded, About::default());
        run.continue_from(&carryover);
        act(&run);
    }

    #[test]
    fn every_check_finds_its_state() {
        in_later_segment(|run| drop(crate::checks::all(run)));
    }

    #[test]
    #[should_panic = "must list exactly one u8"]
    fn a_state_that_is_not_carried_does_not_restart_from_its_default() {
        in_later_segment(|run| assert_eq!(run.carried::<u8>(), None));
    }
}
