//! Checks that the members in a Raft snapshot are a function of its index.
//!
//! A snapshot carries Raft's own list of voters and learners, its *ConfState*. No request shows that list, but a member that
//! restarts from the snapshot, or receives it, counts its quorum by it. Two snapshots must have the same list unless the
//! log has a membership change between them.

use std::collections::{BTreeMap, BTreeSet};

use checker::history::CrashProblem;
use checker::history::words::and;
use checker::verdict::FindingKind;

use super::log::ClusterLog;
use super::restart::problem;
use super::timeline::{State, Timeline};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ConfState {
    pub voters: BTreeSet<u64>,
    pub learners: BTreeSet<u64>,
}

/// A snapshot that a member has recorded in its WAL.
pub(super) struct SavedSnapshot {
    /// A kill after the record was written.
    pub state: State,
    pub index: u64,
    pub members: ConfState,
}

/// The first snapshot whose members differ from those of most others since the last membership change.
pub(super) struct WrongSnapshot {
    pub state: State,
    pub problem: CrashProblem,
    /// The member of another snapshot, if as many members have each list.
    pub tied_with: Option<String>,
}

impl ConfState {
    fn describe(&self, log: &ClusterLog) -> String {
        let names = |ids: &BTreeSet<u64>| and(ids.iter().map(|id| log.name_of(*id)));
        let voters = if self.voters.is_empty() {
            "no voters".to_owned()
        } else {
            format!("the voters {}", names(&self.voters))
        };
        if self.learners.is_empty() {
            voters
        } else {
            format!("{voters}, with {} as a learner", names(&self.learners))
        }
    }
}

pub(super) fn find_wrong(timeline: &Timeline, log: &ClusterLog) -> Option<WrongSnapshot> {
    let mut periods: BTreeMap<usize, BTreeMap<&ConfState, Vec<&SavedSnapshot>>> = BTreeMap::new();
    for snapshot in &timeline.snapshots {
        // Without the log, the membership changes are unknown.
        if snapshot.index <= log.last() {
            let period = periods
                .entry(log.count_changes(snapshot.index))
                .or_default();
            period.entry(&snapshot.members).or_default().push(snapshot);
        }
    }
    let count_members = |snapshots: &Vec<&SavedSnapshot>| {
        let members = snapshots.iter().map(|it| timeline.member(it.state));
        members.collect::<BTreeSet<_>>().len()
    };
    let disputed = periods.into_values().find(|variants| variants.len() > 1)?;
    let mut variants: Vec<_> = disputed.into_values().collect();
    variants.sort_by_key(count_members);
    let is_tie = count_members(variants.first()?) == count_members(variants.last()?);
    let wrong = variants.first()?[0];
    let right = variants.last()?[0];
    let member = timeline.member(wrong.state);
    let other = timeline.member(right.state);
    let operation = timeline.describe(wrong.state.process, wrong.state.operation);
    let text = format!(
        "{} has {}. {other}'s at index {} has {}, and no membership change lies between them.",
        operation.with_caller(&format!(
            "The snapshot that {member} saved at index {}",
            wrong.index
        )),
        wrong.members.describe(log),
        right.index,
        right.members.describe(log),
    );
    let mut problem = problem(FindingKind::WrongSnapshot, "", text);
    problem.index = Some(wrong.index);
    Some(WrongSnapshot {
        state: wrong.state,
        problem,
        tied_with: (is_tie && other != member).then(|| other.to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use api::pb::storagepb::Entry;
    use failpoints::disk::Crash;

    use super::super::raft::Change;
    use super::super::timeline::tests::{state, timeline};
    use super::*;

    #[test]
    fn snapshots_may_differ_only_across_a_membership_change() {
        let entry = |index| {
            let entry = if index == 5 {
                Change::promotion(4).to_entry()
            } else {
                Entry::default()
            };
            Entry { index, ..entry }
        };
        let log = ClusterLog::new((1..=9).map(entry).collect(), BTreeMap::new());
        for (indexes, is_wrong) in [([4, 5], false), ([5, 9], true), ([9, 10], false)] {
            let mut timeline = timeline(1, &["write"; 2]);
            for (operation, index) in indexes.into_iter().enumerate() {
                timeline.snapshots.push(SavedSnapshot {
                    state: state(operation, Crash::Kill),
                    index,
                    members: ConfState {
                        voters: (1..=3 + operation as u64).collect(),
                        learners: BTreeSet::new(),
                    },
                });
            }
            assert_eq!(find_wrong(&timeline, &log).is_some(), is_wrong);
        }
    }
}
