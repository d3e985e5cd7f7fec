//! Chooses between breadth-first and depth-first search for a part of a history.

use super::Model;
use super::budget::Allowance;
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

/// The number of simultaneously possible search states above which a bounded depth-first search is tried.
const PROBE_WIDTH: usize = 64;

/// The budget of the bounded depth-first search, in search states per remaining event.
const PROBE_BUDGET: u64 = 64;

/// Searches for a linearization of one independent part of a history. Returns `None` if too many operations overlap.
pub(super) fn search<M: Model>(
    plan: &Plan<M>,
    allowance: &mut Allowance,
) -> Option<SearchResult<M::State>> {
    match plan.slots {
        0..=NARROW => Some(search_in::<M, 2>(plan, allowance)),
        slots if slots <= SLOTS_MAX => Some(search_in::<M, 64>(plan, allowance)),
        _ => None,
    }
}

fn search_in<M: Model, const W: usize>(
    plan: &Plan<M>,
    allowance: &mut Allowance,
) -> SearchResult<M::State> {
    let mut machine = Machine::<M, W>::new(plan);
    let mut walk = Walk::new(&mut machine);
    let (end, widest) = (plan.events.len(), allowance.budget.frontier_max);
    let mut width = match widest {
        usize::MAX => widest,
        _ => widest.min(PROBE_WIDTH),
    };
    loop {
        match walk.until(end, width, &mut machine, allowance) {
            WalkResult::Reached => {
                let end = walk
                    .frontier
                    .first()
                    .expect("an empty frontier is a dead end");
                return SearchResult::Order(unfold(plan, &machine.trace.path(end.trace)));
            }
            WalkResult::DeadEnd(dead_end) => return SearchResult::DeadEnd(dead_end),
            WalkResult::Exhausted(why) => return machine.exhausted(why),
            WalkResult::TooWide if width == widest => {
                return super::depth::descend(&mut machine, walk.frontier, allowance);
            }
            WalkResult::TooWide => {
                let at = machine.at;
                let frontier = walk.frontier.clone();
                let limit = PROBE_BUDGET * (end - at) as u64;
                let found = allowance.with_limit(limit, |allowance| {
                    super::depth::descend(&mut machine, frontier, allowance)
                });
                if !matches!(found, SearchResult::Exhausted { .. }) {
                    return found;
                }
                machine.seek(at);
                width = widest;
            }
        }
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
        _ => cut_states_in::<M, 64>(plan, events, few, allowance),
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
        let widest = allowance.budget.frontier_max;
        let WalkResult::Reached = walk.until(event, widest, &mut machine, allowance) else {
            break;
        };
        let mut here: Vec<CutState<M::State>> = Vec::new();
        for configuration in walk.frontier.iter().take(8 * few) {
            let done = configuration
                .done
                .iter()
                .map(|slot| machine.pending[slot as usize])
                .collect();
            let cut_state = (machine.states.get(configuration.state).clone(), done);
            if !here.contains(&cut_state) {
                here.push(cut_state);
            }
        }
        if here.len() > few || walk.frontier.len() > 8 * few {
            here.clear();
        }
        cut_states.push(here);
    }
    cut_states
}
