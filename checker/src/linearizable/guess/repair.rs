//! Improves an assignment by local search, always working on the violated requirement with the lowest revision.
//!
//! A move is made if it does not increase the weighted cost. While a requirement stays violated, its weight grows,
//! until satisfying it is worth violating others, which are then repaired in turn. This is the breakout method.

use super::assignment::{Assignment, Move};
use super::moves::{Causes, Proposer, Random};
use crate::linearizable::budget::Budget;
use crate::linearizable::position;

/// The number of proposals from which one move is chosen.
const PROPOSALS: usize = 64;

/// The search gives up on a requirement after this many rounds of proposals, times the effort, that do not get past it.
const ROUNDS: u64 = 500;

/// The search ends once it has given up on this many requirements.
const FAILURES_MAX: usize = 4;

/// The memory for one move that may have to be undone.
const MOVE_BYTES: usize = 128;

/// Returns whether every requirement is satisfied.
pub(super) fn repair(assignment: &mut Assignment, budget: Budget, effort: u64) -> bool {
    let rounds = effort.saturating_mul(ROUNDS);
    let mut random = Random::new(effort);
    let mut failures = 0;
    let mut is_complete = true;
    while let Some(requirement) = assignment.first_violated() {
        if !Causes::of(assignment, requirement).is_empty() {
            if get_past(assignment, requirement, rounds, &mut random, budget) {
                continue;
            }
            failures += 1;
        }
        if failures == FAILURES_MAX {
            return false;
        }
        // The requirement may be a wrong response, past which the exhaustive search continues.
        assignment.give_up_on(requirement);
        is_complete = false;
    }
    is_complete
}

/// Tries to satisfy all requirements up to and including `target`. If that fails, restores the assignment.
fn get_past(
    assignment: &mut Assignment,
    target: usize,
    rounds: u64,
    random: &mut Random,
    budget: Budget,
) -> bool {
    let last = assignment.problem.last_revision();
    let mut undo = Vec::new();
    let mut is_past = false;
    for _ in 0..rounds {
        let Some(requirement) = assignment.first_violated().filter(|first| *first <= target) else {
            is_past = true;
            break;
        };
        position::publish(assignment.requirements[target].revision, last);
        if budget
            .exceeded(assignment.steps(), undo.len() * MOVE_BYTES)
            .is_some()
        {
            break;
        }
        let best = best_move(assignment, requirement, random);
        if best.as_ref().is_none_or(|(difference, _)| *difference >= 0) {
            assignment.requirements[requirement].weight += 1;
        }
        if let Some((_, change)) = best.filter(|(difference, _)| *difference <= 0) {
            undo.push(assignment.apply(&change));
        }
    }
    if !is_past {
        for change in undo.iter().rev() {
            assignment.apply(change);
        }
    }
    is_past
}

/// The first proposed move that lowers the cost, or else the one that raises it least, with its change of the cost.
fn best_move(
    assignment: &mut Assignment,
    requirement: usize,
    random: &mut Random,
) -> Option<(i64, Move)> {
    let causes = Causes::of(assignment, requirement);
    let mut proposer = Proposer { assignment, random };
    let mut best: Option<(i64, Move)> = None;
    for _ in 0..PROPOSALS {
        let Some(change) = proposer.propose(&causes) else {
            continue;
        };
        let difference = proposer.assignment.evaluate(&change);
        if best.as_ref().is_none_or(|(least, _)| difference < *least) {
            best = Some((difference, change));
        }
        if difference < 0 {
            break;
        }
    }
    best
}
