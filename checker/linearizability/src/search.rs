//! Chooses between breadth-first and depth-first search for a part of a history.

use super::Model;
use super::budget::{Allowance, Exhausted};
use super::depth::descend;
use super::frontier::{Walk, WalkResult};
use super::machine::{Machine, SearchResult};
use super::plan::Plan;
use super::replay::unfold;
use super::tables::Number;

/// The maximum number of concurrently pending operations with known results.
pub(super) const SLOTS_MAX: usize = 4096;

/// If at most this many operations are pending at once, the search uses a two-word bit set for them, and otherwise the
/// largest one. There are only two sizes, because the whole search is compiled once for each.
const NARROW: usize = 128;

/// The number of simultaneously possible search states above which the search goes depth-first.
const NARROW_FRONTIER: usize = 64;

/// Searches for a linearization of one independent part of a history. Each round tries other orders first.
pub(super) fn search<M: Model>(
    plan: &Plan<M>,
    round: u32,
    allowance: &mut Allowance,
) -> SearchResult<M::State> {
    match plan.slots {
        0..=NARROW => search_in::<M, 2>(plan, round, allowance),
        slots if slots <= SLOTS_MAX => search_in::<M, 64>(plan, round, allowance),
        _ => SearchResult::Exhausted {
            reached: 0,
            why: Exhausted::Overlap,
        },
    }
}

/// If many orders are legal, going depth-first finds one quickly. Going breadth-first needs less to rule out all.
fn search_in<M: Model, const W: usize>(
    plan: &Plan<M>,
    round: u32,
    allowance: &mut Allowance,
) -> SearchResult<M::State> {
    let widest = allowance.frontier_max;
    if widest == usize::MAX {
        return walk(Machine::<M, W>::new(plan), widest, round, allowance);
    }
    let narrow = widest.min(NARROW_FRONTIER);
    let in_depth = allowance.with_share(2, |allowance| {
        walk(Machine::<M, W>::new(plan), narrow, round, allowance)
    });
    let SearchResult::Exhausted { reached, why } = in_depth else {
        return in_depth;
    };
    if !plan.classes.is_empty() {
        // Counting the unknown operations that each order has used is what makes the search hard. This can only refute.
        let mut machine = Machine::<M, W>::new(plan);
        machine.reuses_unknown = true;
        let relaxed = allowance.with_share(2, |allowance| walk(machine, narrow, 0, allowance));
        if let SearchResult::DeadEnd(_) = relaxed {
            return relaxed;
        }
    }
    match walk(Machine::<M, W>::new(plan), widest, round, allowance) {
        SearchResult::Exhausted {
            reached: in_breadth,
            why: last,
        } => SearchResult::Exhausted {
            reached: reached.max(in_breadth),
            // Another round can help unless both ran out of memory.
            why: if last == Exhausted::Bytes { why } else { last },
        },
        decided => decided,
    }
}

/// Searches breadth-first until more than `width` search states are possible at once, and depth-first from there.
fn walk<M: Model, const W: usize>(
    mut machine: Machine<M, W>,
    width: usize,
    round: u32,
    allowance: &mut Allowance,
) -> SearchResult<M::State> {
    let plan = machine.plan;
    let mut walk = Walk::new(&mut machine);
    let result = walk.until(plan.events.len(), width, &mut machine, allowance);
    let frontier = walk.into_frontier();
    match result {
        WalkResult::Reached => {
            SearchResult::Order(unfold(plan, &machine.trace.path(frontier[0].trace)))
        }
        WalkResult::DeadEnd(dead_end) => SearchResult::DeadEnd(dead_end),
        WalkResult::Exhausted(why) => machine.exhausted(why),
        WalkResult::TooWide => descend(&mut machine, frontier, round, allowance),
    }
}

/// A model state in the middle of a history, and the pending operations that have taken effect in it.
pub(super) type CutState<S> = (S, Vec<Number>);

/// For each of the sorted `events` that the search reaches, returns the states that are possible just before it. The
/// list for an event is empty if there are more than `few` states.
pub(super) fn cut_states<M: Model>(
    plan: &Plan<M>,
    events: &[usize],
    few: usize,
    allowance: &mut Allowance,
) -> Vec<Vec<CutState<M::State>>> {
    match plan.slots {
        0..=NARROW => cut_states_in::<M, 2>(plan, events, few, allowance),
        slots if slots <= SLOTS_MAX => cut_states_in::<M, 64>(plan, events, few, allowance),
        _ => Vec::new(),
    }
}

fn cut_states_in<M: Model, const W: usize>(
    plan: &Plan<M>,
    events: &[usize],
    few: usize,
    allowance: &mut Allowance,
) -> Vec<Vec<CutState<M::State>>> {
    let mut machine = Machine::<M, W>::new(plan);
    let mut walk = Walk::new(&mut machine);
    let mut cut_states = Vec::new();
    for &event in events {
        let widest = allowance.frontier_max;
        let WalkResult::Reached = walk.until(event, widest, &mut machine, allowance) else {
            break;
        };
        let distinct = |with_unknown: bool| {
            let mut states: Vec<CutState<M::State>> = Vec::new();
            for configuration in &walk.frontier {
                let slots = configuration.done.iter();
                let mut done: Vec<_> = slots.map(|slot| machine.pending[slot as usize]).collect();
                if with_unknown {
                    done.extend(machine.used_operations(configuration));
                }
                let cut_state = (machine.states.get(configuration.state).clone(), done);
                if !states.contains(&cut_state) {
                    states.push(cut_state);
                }
                if states.len() > few {
                    return None;
                }
            }
            Some(states)
        };
        // Forgetting which unknown operations have been used gives fewer states, but may lose the violation.
        cut_states.push(
            distinct(true)
                .or_else(|| distinct(false))
                .unwrap_or_default(),
        );
    }
    cut_states
}
