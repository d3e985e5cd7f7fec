//! An assignment of fillers to gaps, with the requirements that it violates. A move updates only what it affects.

use std::collections::BTreeSet;

use super::condition::{Condition, Key};
use super::problem::{FillerIndex, GapIndex, Problem};
use super::timeline::Timeline;
use crate::linearizable::budget::Budget;

/// Skipping this many unaffected requirements, or looking up this many keys, counts as one step of the search budget.
const LOOKUPS_PER_STEP: u64 = 16;

/// The new filler of each of a few gaps.
pub(super) type Move = Vec<(GapIndex, Option<FillerIndex>)>;

pub(super) enum Need<'a> {
    Response(Condition<'a>),
    /// The gap has a filler, whose conditions are met and which changes a key.
    Filled(GapIndex),
}

pub(super) struct Requirement<'a> {
    /// The revision whose state the requirement is about. For a gap, that is the revision before it.
    pub revision: i64,
    pub need: Need<'a>,
    cost: u64,
    /// The factor of `cost` in the total; 0 if the search has given up on this requirement.
    pub weight: u64,
}

pub(super) struct Assignment<'a, 's> {
    pub problem: &'s Problem<'a, 's>,
    pub timelines: Vec<Timeline<'a>>,
    /// Sorted by revision.
    pub requirements: Vec<Requirement<'a>>,
    /// The indexes of the requirements that have a cost and a weight.
    violated: BTreeSet<usize>,
    /// The index of each gap's own requirement.
    requirement_of: Vec<usize>,
    pub filler_at: Vec<Option<FillerIndex>>,
    /// The gap that each step fills, by the step's first filler.
    gap_of: Vec<Option<GapIndex>>,
    /// The fillers of the steps that fill no gap.
    pub unused: BTreeSet<FillerIndex>,
    lookups: u64,
}

impl<'a, 's> Assignment<'a, 's> {
    /// `None` if evaluating every condition once would exceed the budget.
    pub(super) fn empty(
        problem: &'s Problem<'a, 's>,
        timelines: Vec<Timeline<'a>>,
        conditions: Vec<(i64, Condition<'a>)>,
        budget: Budget,
    ) -> Option<Self> {
        let lookups = conditions
            .iter()
            .map(|(_, condition)| condition.size() as u64);
        if budget
            .exceeded(lookups.sum::<u64>() / LOOKUPS_PER_STEP, 0)
            .is_some()
        {
            return None;
        }
        let responses = conditions.into_iter();
        let responses =
            responses.map(|(revision, condition)| (revision, Need::Response(condition)));
        let gaps = problem.gaps.iter().enumerate();
        let gaps = gaps.map(|(index, gap)| (gap.revision - 1, Need::Filled(index)));
        let mut requirements: Vec<_> = responses
            .chain(gaps)
            .map(|(revision, need)| Requirement {
                revision,
                need,
                cost: 0,
                weight: 1,
            })
            .collect();
        requirements.sort_by_key(|requirement| requirement.revision);
        let is_of_gap = |index: &usize| matches!(requirements[*index].need, Need::Filled(_));
        let mut this = Self {
            problem,
            timelines,
            requirement_of: (0..requirements.len()).filter(is_of_gap).collect(),
            requirements,
            violated: BTreeSet::new(),
            filler_at: vec![None; problem.gaps.len()],
            gap_of: vec![None; problem.fillers.len()],
            unused: (0..problem.fillers.len()).collect(),
            lookups: 0,
        };
        (0..this.requirements.len()).for_each(|index| this.update(index));
        Some(this)
    }

    /// The work done so far, in steps of the search budget.
    pub(super) fn steps(&self) -> u64 {
        self.lookups / LOOKUPS_PER_STEP
    }

    pub(super) fn first_violated(&self) -> Option<usize> {
        self.violated.first().copied()
    }

    pub(super) fn give_up_on(&mut self, requirement: usize) {
        self.requirements[requirement].weight = 0;
        self.violated.remove(&requirement);
    }

    /// The gap that this filler, or another of the same step, fills.
    pub(super) fn gap_of(&self, filler: FillerIndex) -> Option<GapIndex> {
        self.gap_of[self.problem.fillers[filler].first]
    }

    pub(super) fn allows(&mut self, filler: FillerIndex, gap: GapIndex) -> bool {
        self.lookups += 1;
        self.problem.allows(filler, gap, &self.timelines)
    }

    /// Whether a filler would produce a gap's revision in the current state.
    pub(super) fn takes_effect(&mut self, filler: FillerIndex, gap: GapIndex) -> bool {
        let revision = self.problem.gaps[gap].revision;
        let effect = &self.problem.fillers[filler].effect;
        self.lookups += effect.needs.iter().map(Condition::size).sum::<usize>() as u64;
        let is_met = |need: &Condition| need.cost(&self.timelines, revision - 1) == 0;
        effect.needs.iter().all(is_met)
            && effect.changes.iter().any(|(key, change)| {
                self.lookups += 1;
                let before = self.timelines[*key].state_at(revision - 1);
                !self.problem.keys.is_lease(*key) && change.apply(before, revision) != before
            })
    }

    /// By how much a move would change the weighted cost of all requirements.
    pub(super) fn evaluate(&mut self, change: &Move) -> i64 {
        let (inverse, affected) = self.set(change, true);
        let mut difference = 0;
        for index in affected {
            let cost = self.cost(index) as i64;
            let requirement = &self.requirements[index];
            difference += (cost - requirement.cost as i64) * requirement.weight as i64;
        }
        self.set(&inverse, false);
        difference
    }

    /// Makes a move, and returns the move that undoes it.
    pub(super) fn apply(&mut self, change: &Move) -> Move {
        let (inverse, affected) = self.set(change, true);
        affected.into_iter().for_each(|index| self.update(index));
        for (_, filler) in inverse.iter().chain(change) {
            let Some(filler) = *filler else { continue };
            let fillers = &self.problem.fillers;
            let first = fillers[filler].first;
            for index in (first..fillers.len()).take_while(|index| fillers[*index].first == first) {
                if self.gap_of[first].is_some() {
                    self.unused.remove(&index);
                } else {
                    self.unused.insert(index);
                }
            }
        }
        inverse
    }

    /// Changes the fillers and the timelines, but not the costs. Returns the inverse move and, if `lists_affected`,
    /// the requirements whose cost may have changed.
    fn set(&mut self, change: &Move, lists_affected: bool) -> (Move, Vec<usize>) {
        let problem = self.problem;
        let inverse: Move = change
            .iter()
            .map(|(gap, _)| (*gap, self.filler_at[*gap].take()))
            .collect();
        let mut affected = Vec::new();
        for (is_added, fillers) in [(false, &inverse), (true, change)] {
            for (gap, filler) in fillers {
                affected.push(self.requirement_of[*gap]);
                let Some(index) = *filler else { continue };
                let filler = &problem.fillers[index];
                self.filler_at[*gap] = is_added.then_some(index);
                self.gap_of[filler.first] = is_added.then_some(*gap);
                for (key, change) in &filler.effect.changes {
                    self.lookups += LOOKUPS_PER_STEP / 4;
                    let revision = problem.gaps[*gap].revision;
                    let last = self.timelines[*key].set(revision, is_added.then_some(*change));
                    if lists_affected {
                        self.list_affected(*key, *gap, last, &mut affected);
                    }
                }
            }
        }
        affected.sort_unstable();
        affected.dedup();
        (inverse, affected)
    }

    /// Lists the requirements on a key from a gap through revision `last`.
    fn list_affected(&mut self, key: Key, gap: GapIndex, last: i64, affected: &mut Vec<usize>) {
        let mut index = self.requirement_of[gap] + 1;
        while index < self.requirements.len() && self.requirements[index].revision <= last {
            let depends = match &self.requirements[index].need {
                Need::Response(condition) => condition.depends_on(key),
                Need::Filled(gap) => match self.filler_at[*gap] {
                    Some(filler) => self.problem.fillers[filler].effect.depends_on(key),
                    None => false,
                },
            };
            if depends {
                affected.push(index);
            }
            self.lookups += 1;
            index += 1;
        }
    }

    fn cost(&mut self, index: usize) -> u64 {
        let requirement = &self.requirements[index];
        match requirement.need {
            Need::Response(ref condition) => {
                self.lookups += condition.size() as u64;
                condition.cost(&self.timelines, requirement.revision)
            }
            Need::Filled(gap) => {
                let filler = self.filler_at[gap];
                u64::from(!filler.is_some_and(|filler| self.takes_effect(filler, gap)))
            }
        }
    }

    fn update(&mut self, index: usize) {
        let cost = self.cost(index);
        let requirement = &mut self.requirements[index];
        requirement.cost = cost;
        if cost > 0 && requirement.weight > 0 {
            self.violated.insert(index);
        } else {
            self.violated.remove(&index);
        }
    }
}
