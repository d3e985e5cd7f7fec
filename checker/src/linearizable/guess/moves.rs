//! Proposes random moves that may satisfy a violated requirement.

use std::ops::Range;

use super::assignment::{Assignment, Move, Need};
use super::condition::{Condition, Key};
use super::problem::{FillerIndex, GapIndex};

/// How rarely an unused write is proposed for a gap at which it would not take effect.
const INEFFECTIVE_ONE_IN: usize = 16;

/// A xorshift generator. It is seeded, so that a history always gets the same verdict.
pub(super) struct Random(u64);

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x2545_f491_4f6c_dd1d) | 1)
    }

    /// A number in `0..end`, or 0 if that range is empty.
    pub(super) fn below(&mut self, end: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 32) as usize % end.max(1)
    }

    /// Like [`Self::below`], but each order of magnitude is equally likely.
    fn distance(&mut self, end: usize) -> usize {
        let bits = self.below(end.max(1).ilog2() as usize + 1) + 1;
        self.below(end.min(2 << bits))
    }

    /// An index below `end`, most often just below it.
    fn before(&mut self, end: usize) -> Option<usize> {
        end.checked_sub(1 + self.distance(end))
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        items.get(self.below(items.len())).cloned()
    }
}

/// The parts of an assignment that decide a requirement.
pub(super) struct Causes {
    /// The gap whose own requirement it is.
    gap: Option<GapIndex>,
    /// The keys that the requirement depends on, each with the gaps since the key was last observed.
    keys: Vec<(Key, Range<GapIndex>)>,
}

impl Causes {
    pub(super) fn of(assignment: &Assignment, requirement: usize) -> Self {
        let problem = assignment.problem;
        let requirement = &assignment.requirements[requirement];
        let revision = requirement.revision;
        let (gap, keys) = match &requirement.need {
            Need::Response(condition) => (None, condition.keys()),
            Need::Filled(gap) => {
                let effect = assignment.filler_at[*gap].map(|index| &problem.fillers[index].effect);
                let needs = effect.iter().flat_map(|effect| &effect.needs);
                let changes = effect.iter().flat_map(|effect| &effect.changes);
                let keys = needs.flat_map(Condition::keys);
                (
                    Some(*gap),
                    keys.chain(changes.map(|(key, _)| *key)).collect(),
                )
            }
        };
        // An observation at this very revision settles the key, unless it is the requirement itself.
        let is_observation = matches!(requirement.need, Need::Response(Condition::Observed(_)));
        let open_gaps = |key: Key| {
            let timeline = &assignment.timelines[key];
            let observed = timeline.observed_before(revision + i64::from(!is_observation));
            let gaps = problem.gaps_through(observed)..problem.gaps_through(revision);
            (!gaps.is_empty() && !problem.by_key[key].is_empty()).then_some((key, gaps))
        };
        Self {
            gap,
            keys: keys.into_iter().filter_map(open_gaps).collect(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.gap.is_none() && self.keys.is_empty()
    }
}

pub(super) struct Proposer<'r, 'a, 's> {
    pub assignment: &'r mut Assignment<'a, 's>,
    pub random: &'r mut Random,
}

impl Proposer<'_, '_, '_> {
    /// `None` if the random choices led to no valid move.
    pub(super) fn propose(&mut self, causes: &Causes) -> Option<Move> {
        match causes.gap {
            Some(gap) if causes.keys.is_empty() || self.random.below(2) == 0 => self.refill(gap),
            _ => {
                let (key, gaps) = self.random.pick(&causes.keys)?;
                let gap = gaps.start + self.random.before(gaps.len())?;
                if self.random.below(2) == 0 {
                    self.add_write(key, gap)
                } else {
                    self.remove_write(key, gaps.start..gap + 1)
                }
            }
        }
    }

    /// Fills a gap with another write.
    fn refill(&mut self, gap: GapIndex) -> Option<Move> {
        let problem = self.assignment.problem;
        let recent = self.random.before(problem.invoked_by(gap))?;
        match self.random.below(4) {
            0 => self.place(recent, gap, None),
            1 => {
                let other = self.nearby(gap)?;
                self.place(self.assignment.filler_at[other]?, gap, None)
            }
            2 => self.place(self.unused_near(recent)?, gap, None),
            _ => {
                // An unused write may fit only elsewhere, and free the write that is there.
                let unused = self.unused_near(recent)?;
                let first = problem.first_gap_of(unused);
                let other = first + self.random.distance(problem.gaps.len() - first);
                self.place(unused, other, Some(gap))
            }
        }
    }

    /// Fills a gap with a write to this key.
    fn add_write(&mut self, key: Key, gap: GapIndex) -> Option<Move> {
        let fillers = self.assignment.problem.invoked_for_key(key, gap);
        let filler = fillers[self.random.before(fillers.len())?];
        let spare = if self.random.below(2) == 0 {
            self.nearby(gap)
        } else {
            None
        };
        self.place(filler, gap, spare)
    }

    /// Replaces the last write to this key in these gaps, or moves it to another gap.
    fn remove_write(&mut self, key: Key, gaps: Range<GapIndex>) -> Option<Move> {
        let assignment = &*self.assignment;
        let gap = gaps.rev().find(|gap| {
            let filler = assignment.filler_at[*gap];
            filler.is_some_and(|filler| {
                assignment.problem.by_key[key]
                    .binary_search(&filler)
                    .is_ok()
            })
        })?;
        self.refill(gap)
    }

    fn unused_near(&self, filler: FillerIndex) -> Option<FillerIndex> {
        self.assignment.unused.range(..=filler).next_back().copied()
    }

    fn nearby(&mut self, gap: GapIndex) -> Option<GapIndex> {
        if self.random.below(2) == 0 {
            return self.random.before(gap);
        }
        let gaps = self.assignment.problem.gaps.len();
        let later = gap + 1 + self.random.distance(gaps - gap - 1);
        (later < gaps).then_some(later)
    }

    /// Puts a filler into a gap. If it may, the gap's previous filler takes the place that the new one leaves, or else
    /// the gap `spare`.
    fn place(
        &mut self,
        filler: FillerIndex,
        gap: GapIndex,
        spare: Option<GapIndex>,
    ) -> Option<Move> {
        let assignment = &mut *self.assignment;
        let displaced = assignment.filler_at[gap];
        if displaced == Some(filler) || !assignment.allows(filler, gap) {
            return None;
        }
        let vacated = assignment.gap_of(filler);
        // Most unused writes can never take effect. A few are tried anyway, since a later move may help them.
        if vacated.is_none()
            && !assignment.takes_effect(filler, gap)
            && self.random.below(INEFFECTIVE_ONE_IN) != 0
        {
            return None;
        }
        let mut change = vec![(gap, Some(filler))];
        if let Some(other) = vacated.or(spare).filter(|other| *other != gap)
            && vacated != Some(gap)
        {
            let displaced = displaced.filter(|displaced| assignment.allows(*displaced, other));
            if displaced.is_some() || vacated.is_some() {
                change.push((other, displaced));
            }
        }
        Some(change)
    }
}
