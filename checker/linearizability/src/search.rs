//! Chooses between breadth-first and best-first search for a part of a history.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::best_first;
use super::budget::{Allowance, Exhausted};
use super::frontier::{Walk, WalkResult};
use super::machine::{DeadEnd, Machine, SearchResult};
use super::plan::Plan;
use super::transitions::Transitions;

/// The maximum number of concurrently pending operations with known results.
pub(super) const SLOTS_MAX: usize = 4096;

/// If at most this many operations are pending at once, the search uses a two-word bit set for them, and otherwise the
/// largest one. There are only two sizes, because the whole search is compiled once for each.
pub(super) const NARROW: usize = 128;

/// The number of simultaneously possible search states above which the search goes best-first.
const NARROW_FRONTIER: usize = 16;

/// [`refute_with_reuse`] gets one in this many of the search states that are left.
const REUSE_DIVISOR: u64 = 4;

/// It gives up beyond this many simultaneous search states. Repeated writes lead some models, such as a counter, to ever new ones.
const REUSE_FRONTIER_MAX: usize = 1_024;

/// Searches for a linearization of one independent part of a history.
pub(super) fn search(
    plan: &Plan,
    transitions: &mut dyn Transitions,
    allowance: &mut Allowance,
) -> SearchResult {
    match plan.slots {
        0..=NARROW => search_in::<2>(plan, transitions, allowance),
        slots if slots <= SLOTS_MAX => search_in::<64>(plan, transitions, allowance),
        _ => SearchResult::Exhausted {
            reached: 0,
            stuck_at: None,
            why: Exhausted::Overlap,
        },
    }
}

/// Looks for a violation that remains if operations with unknown results may take effect repeatedly, with a part of the allowance.
///
/// Counting which of them each order has used is what makes a search among many timeouts hard. Without the counts, few search
/// states remain. An order that this finds proves nothing, and its states may be impossible, so the model may even panic.
pub(super) fn refute_with_reuse(
    plan: &Plan,
    transitions: &mut dyn Transitions,
    allowance: &mut Allowance,
) -> Option<DeadEnd> {
    if plan.classes.is_empty() || plan.slots > NARROW {
        return None;
    }
    let reserved = allowance.left - allowance.left / REUSE_DIVISOR;
    allowance.left -= reserved;
    let mut machine = Machine::<2>::new(plan, transitions);
    machine.reuses_unknown = true;
    let result = catch_unwind(AssertUnwindSafe(|| {
        Walk::new(&mut machine).until(
            plan.events.len(),
            REUSE_FRONTIER_MAX,
            &mut machine,
            allowance,
        )
    }));
    allowance.left += reserved;
    match result {
        Ok(WalkResult::DeadEnd(dead_end)) => Some(dead_end),
        _ => None,
    }
}

/// If many orders are legal, going best-first finds one quickly. Going breadth-first needs less memory to rule out all.
fn search_in<const W: usize>(
    plan: &Plan,
    transitions: &mut dyn Transitions,
    allowance: &mut Allowance,
) -> SearchResult {
    let widest = allowance.frontier_max;
    let narrow = widest.min(NARROW_FRONTIER);
    if widest != usize::MAX {
        match walk(Machine::<W>::new(plan, transitions), narrow, allowance) {
            SearchResult::Exhausted {
                why: Exhausted::Bytes,
                ..
            } if narrow < widest => {}
            result => return result,
        }
    }
    walk(Machine::<W>::new(plan, transitions), widest, allowance)
}

/// Searches breadth-first until more than `width` search states are possible at once, and best-first from there.
fn walk<const W: usize>(
    mut machine: Machine<W>,
    width: usize,
    allowance: &mut Allowance,
) -> SearchResult {
    let plan = machine.plan;
    let mut walk = Walk::new(&mut machine);
    let result = walk.until(plan.events.len(), width, &mut machine, allowance);
    let frontier = walk.into_frontier();
    match result {
        WalkResult::Reached => SearchResult::Order(machine.trace.path(frontier[0].trace)),
        WalkResult::DeadEnd(dead_end) => SearchResult::DeadEnd(dead_end),
        WalkResult::Exhausted(why) => machine.exhausted(why),
        WalkResult::TooWide => best_first::search_from(&mut machine, frontier, allowance),
    }
}
