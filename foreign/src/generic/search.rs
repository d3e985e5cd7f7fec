//! Chooses between breadth-first and depth-first search for a part of a history.

use super::Model;
use super::budget::Purse;
use super::frontier::{Walk, Walked};
use super::machine::{Found, Machine};
use super::plan::Plan;
use super::replay::unfold;
use super::tables::Number;

/// Operations with known result that may be pending at the same time.
pub(super) const SLOTS_MAX: usize = 4096;

/// Up to so many, sets of them are two words long. Each width is another copy of the whole search
/// for each model, so there are only two.
const NARROW: usize = 128;

/// Configurations after one event beyond which one order is looked for before all are kept in step,
/// and what that may cost for each event that is left.
const FEW: usize = 64;

const TRY: u64 = 64;

/// Looks for an order of one part.
pub(super) fn search<M: Model>(plan: &Plan<M>, purse: &mut Purse) -> Option<Found<M::State>> {
    match plan.slots {
        0..=NARROW => Some(search_in::<M, 2>(plan, purse)),
        slots if slots <= SLOTS_MAX => Some(search_in::<M, 64>(plan, purse)),
        _ => None,
    }
}

fn search_in<M: Model, const W: usize>(plan: &Plan<M>, purse: &mut Purse) -> Found<M::State> {
    let mut machine = Machine::<M, W>::new(plan);
    let mut walk = Walk::new(&mut machine);
    let (end, widest) = (plan.events.len(), purse.budget.frontier_max);
    let mut width = match widest {
        usize::MAX => widest,
        _ => widest.min(FEW),
    };
    loop {
        match walk.until(end, width, &mut machine, purse) {
            Walked::There => {
                let end = walk.frontier.first().expect("nowhere otherwise");
                return Found::Order(unfold(plan, &machine.trace.path(end.trace)));
            }
            Walked::Nowhere(nowhere) => return Found::Nowhere(nowhere),
            Walked::Exhausted(why) => return machine.exhausted(why),
            Walked::TooWide if width == widest => {
                return super::depth::descend(&mut machine, walk.frontier, purse);
            }
            Walked::TooWide => {
                let at = machine.at;
                let frontier = walk.frontier.clone();
                let may = TRY * (end - at) as u64;
                let found = purse.lend(may, |purse| {
                    super::depth::descend(&mut machine, frontier, purse)
                });
                if !matches!(found, Found::Exhausted { .. }) {
                    return found;
                }
                machine.seek(at);
                width = widest;
            }
        }
    }
}

/// A state, and the pending operations that have taken effect in it.
pub(super) type Middle<S> = (S, Vec<Number>);

/// For each of some events in order, where the order can be just before: as far as the walk comes,
/// and empty where that is more than a few.
pub(super) fn middles<M: Model>(
    plan: &Plan<M>,
    events: &[usize],
    few: usize,
    purse: &mut Purse,
) -> Vec<Vec<Middle<M::State>>> {
    match plan.slots {
        0..=NARROW => middles_in::<M, 2>(plan, events, few, purse),
        _ => middles_in::<M, 64>(plan, events, few, purse),
    }
}

fn middles_in<M: Model, const W: usize>(
    plan: &Plan<M>,
    events: &[usize],
    few: usize,
    purse: &mut Purse,
) -> Vec<Vec<Middle<M::State>>> {
    let mut machine = Machine::<M, W>::new(plan);
    let mut walk = Walk::new(&mut machine);
    let mut middles = Vec::new();
    for &event in events {
        let widest = purse.budget.frontier_max;
        let Walked::There = walk.until(event, widest, &mut machine, purse) else {
            break;
        };
        let mut here: Vec<Middle<M::State>> = Vec::new();
        for configuration in walk.frontier.iter().take(8 * few) {
            let done = configuration.done.iter();
            let done = done.map(|slot| machine.pending[slot as usize]).collect();
            let middle = (machine.states.get(configuration.state).clone(), done);
            if !here.contains(&middle) {
                here.push(middle);
            }
        }
        if here.len() > few || walk.frontier.len() > 8 * few {
            here.clear();
        }
        middles.push(here);
    }
    middles
}
