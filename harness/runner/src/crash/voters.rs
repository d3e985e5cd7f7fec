//! The sets of voters that may have been in force at each moment of a run.
//!
//! A member uses a new set once it has applied the change, so the old and the new set overlap in time. The new one is
//! possible from the request on. The old one stays possible until each voter that is in both has acknowledged a later
//! change, which proves that it has applied this one. After a change with an unknown outcome, any set is possible until
//! the next known one has replaced it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use checker::history::{ClusterRequest, ObservationRecord, Request, Response};
use checker::run::{Class, Run};

use super::acknowledged::Acknowledged;

struct Period {
    /// `None` if the voters are not known.
    voters: Option<BTreeSet<String>>,
    from: u64,
    until: u64,
}

pub(super) struct Voters {
    /// At any time, at least one period is in force.
    periods: Vec<Period>,
    /// When the removal of each member was first requested.
    removals: BTreeMap<String, u64>,
}

impl Voters {
    pub(super) fn initial(members: u32) -> Self {
        let first = Period {
            voters: Some((1..=members).map(|number| format!("m{number}")).collect()),
            from: 0,
            until: u64::MAX,
        };
        Self {
            periods: vec![first],
            removals: BTreeMap::new(),
        }
    }

    /// Adds the run's membership changes.
    pub(super) fn follow(&mut self, run: &Run<'_>, acknowledged: &[Acknowledged]) {
        let mut names = BTreeMap::new();
        for record in &run.recorded.observations.list {
            if let ObservationRecord::Membership { members, .. } = record {
                names.extend(
                    members
                        .iter()
                        .map(|member| (member.id, member.name.clone())),
                );
            }
        }
        let name_of = |id: u64| names.get(&id).cloned().unwrap_or_else(|| format!("{id:x}"));
        let mut ops: Vec<_> = run
            .ops
            .iter()
            .filter(|op| matches!(op.class, Class::Ok | Class::Unknown))
            .collect();
        ops.sort_by_key(|op| op.call);
        for op in ops {
            match op.request {
                Request::Cluster(ClusterRequest::Remove { id }) => {
                    self.removals.entry(name_of(*id)).or_insert(op.call);
                }
                Request::Cluster(
                    ClusterRequest::Add { learner: false, .. } | ClusterRequest::Promote { .. },
                ) => {}
                _ => continue,
            }
            let voters = match op.response() {
                Some(Response::Cluster { members, .. }) if !members.is_empty() => {
                    let voters = members.iter().filter(|member| !member.learner);
                    Some(voters.map(|member| name_of(member.id)).collect())
                }
                _ => None,
            };
            self.change(op.call..=op.latest(), voters, acknowledged);
        }
    }

    /// Adds a change that was in progress `during` this time.
    fn change(
        &mut self,
        during: RangeInclusive<u64>,
        voters: Option<BTreeSet<String>>,
        acknowledged: &[Acknowledged],
    ) {
        let later =
            &acknowledged[acknowledged.partition_point(|change| change.at < *during.end())..];
        let applied_by = |member: &String| {
            let proof = later
                .iter()
                .find(|change| change.member == *member && change.sent > *during.end());
            proof.map_or(u64::MAX, |change| change.at)
        };
        if let Some(new) = &voters {
            for period in self
                .periods
                .iter_mut()
                .filter(|period| period.until > *during.end())
            {
                let remaining = new.intersection(period.voters.as_ref().unwrap_or(new));
                period.until = period
                    .until
                    .min(remaining.map(applied_by).max().unwrap_or(u64::MAX));
            }
        }
        self.periods.push(Period {
            voters,
            from: *during.start(),
            until: u64::MAX,
        });
    }

    /// The sets that were possible at some time in this range. `None` stands for any set.
    pub(super) fn possible(
        &self,
        during: RangeInclusive<u64>,
    ) -> impl Iterator<Item = Option<&BTreeSet<String>>> {
        self.periods
            .iter()
            .filter(move |period| period.from <= *during.end() && *during.start() <= period.until)
            .map(|period| period.voters.as_ref())
    }

    /// Whether this member certainly was the only voter throughout this time.
    pub(super) fn is_only_voter(&self, member: &str, during: RangeInclusive<u64>) -> bool {
        self.possible(during)
            .all(|voters| voters.is_some_and(|voters| voters.iter().eq([member])))
    }

    pub(super) fn may_have_one_voter(&self, during: RangeInclusive<u64>) -> bool {
        self.possible(during)
            .any(|voters| voters.is_none_or(|voters| voters.len() == 1))
    }

    pub(super) fn may_be_removed(&self, member: &str, at: u64) -> bool {
        self.removals
            .get(member)
            .is_some_and(|requested| *requested <= at)
    }
}

#[cfg(test)]
mod tests {
    use super::super::acknowledged::tests::acknowledged;
    use super::*;

    fn set(names: &[&str]) -> Option<BTreeSet<String>> {
        Some(names.iter().map(ToString::to_string).collect())
    }

    fn sizes(voters: &Voters, at: u64) -> Vec<Option<usize>> {
        voters
            .possible(at..=at)
            .map(|voters| voters.map(BTreeSet::len))
            .collect()
    }

    #[test]
    fn the_old_voters_count_until_all_that_remain_have_applied_the_change() {
        let proofs = [
            acknowledged("m2", 15, 25),
            acknowledged("m1", 21, 30),
            acknowledged("m2", 35, 40),
        ];
        let mut voters = Voters::initial(3);
        voters.change(10..=20, set(&["m1", "m2"]), &proofs);
        assert_eq!(sizes(&voters, 9), [Some(3)]);
        assert_eq!(sizes(&voters, 10), [Some(3), Some(2)]);
        assert_eq!(sizes(&voters, 40), [Some(3), Some(2)]);
        assert_eq!(sizes(&voters, 41), [Some(2)]);
    }

    #[test]
    fn a_member_is_not_the_only_voter_once_another_may_have_joined() {
        let mut voters = Voters::initial(1);
        voters.change(10..=u64::MAX, None, &[]);
        voters.change(50..=60, set(&["m1"]), &[acknowledged("m1", 70, 80)]);
        assert!(voters.is_only_voter("m1", 0..=9));
        assert!(!voters.is_only_voter("m2", 0..=9));
        assert!(!voters.is_only_voter("m1", 0..=10));
        assert!(!voters.is_only_voter("m1", 80..=90));
        assert!(voters.is_only_voter("m1", 81..=90));
    }
}
