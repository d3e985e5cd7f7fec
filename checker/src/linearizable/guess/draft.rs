//! Makes the first assignment: from the hints where there are any, and otherwise in the order of time.

use super::assignment::Assignment;
use super::hints::Hint;
use super::problem::{FillerIndex, GapIndex};
use crate::linearizable::budget::Budget;

/// How many unused fillers are considered for one gap, in the order of time.
const CONSIDERED_MAX: usize = 256;

/// How many of the considered fillers that take effect are compared.
const COMPARED_MAX: usize = 16;

pub(super) fn fill(assignment: &mut Assignment, budget: Budget) {
    let gaps = 0..assignment.problem.gaps.len();
    // Hints come first, so that earlier gaps do not take their writes.
    for fill_gap in [fill_by_hint, fill_by_time] {
        for gap in gaps.clone() {
            if budget.exceeded(assignment.steps(), 0).is_some() {
                return;
            }
            if assignment.filler_at[gap].is_none() {
                fill_gap(assignment, gap);
            }
        }
    }
}

/// Fills a gap with the latest write that makes a hinted change.
fn fill_by_hint(assignment: &mut Assignment, gap: GapIndex) {
    let problem = assignment.problem;
    for hint in &problem.gaps[gap].hints {
        let (key, is_put) = match *hint {
            Hint::Put(key, Some(_)) => (key, true),
            Hint::Delete(key) => (key, false),
            Hint::Put(_, None) => continue,
        };
        let mut found = None;
        for &filler in problem.invoked_for_key(key, gap).iter().rev() {
            if !assignment.allows(filler, gap)
                || assignment.gap_of(filler).is_some()
                || !problem.fillers[filler].agrees_with(*hint)
            {
                continue;
            }
            if assignment.takes_effect(filler, gap) {
                found = Some(filler);
                break;
            }
            // Its comparisons may fail only because earlier gaps are still empty. The value is evidence enough.
            if is_put {
                found.get_or_insert(filler);
            }
        }
        if found.is_some() {
            assignment.apply(&vec![(gap, found)]);
            return;
        }
    }
}

/// Fills a gap with the likeliest write that takes effect and makes nothing worse, or else with the least harmful.
fn fill_by_time(assignment: &mut Assignment, gap: GapIndex) {
    let mut best: Option<(i64, FillerIndex)> = None;
    let mut compared = 0;
    for filler in by_likelihood(assignment, gap) {
        if !assignment.allows(filler, gap) || !assignment.takes_effect(filler, gap) {
            continue;
        }
        let difference = assignment.evaluate(&vec![(gap, Some(filler))]);
        if best.is_none_or(|(least, _)| difference < least) {
            best = Some((difference, filler));
        }
        compared += 1;
        if difference < 0 || compared == COMPARED_MAX {
            break;
        }
    }
    assignment.apply(&vec![(gap, best.map(|(_, filler)| filler))]);
}

/// The unused fillers for a gap. Those that agree with a hint come first. Next are the writes whose clients were still
/// waiting, in the order in which the clients gave up, and then the others, latest first.
fn by_likelihood(assignment: &Assignment, gap: GapIndex) -> Vec<FillerIndex> {
    let problem = assignment.problem;
    let unused = assignment.unused.range(..problem.invoked_by(gap)).rev();
    let gap = &problem.gaps[gap];
    let mut fillers: Vec<_> = unused.take(CONSIDERED_MAX).copied().collect();
    fillers.sort_by_cached_key(|filler| {
        let filler = &problem.fillers[*filler];
        let is_hinted = gap.hints.iter().any(|hint| filler.agrees_with(*hint));
        let is_abandoned = filler.gave_up < gap.started;
        (
            !is_hinted,
            is_abandoned,
            filler.gave_up.abs_diff(gap.started),
        )
    });
    fillers
}
