//! The states that are possible in the middle of a history, from which a counterexample can start.

use super::budget::Allowance;
use super::configuration::Configuration;
use super::frontier::{Walk, WalkResult};
use super::machine::Machine;
use super::plan::Plan;
use super::search::{NARROW, SLOTS_MAX};
use super::tables::Number;
use super::transitions::Transitions;

/// A counterexample that starts mid-history is not useful if it has more possible start states than this.
const STARTS_MAX: usize = 8;

pub(super) struct Cut {
    /// The first event after the cut.
    pub(super) event: usize,
    /// Each possible model state, with the pending operations that have taken effect in it.
    pub(super) starts: Vec<(u32, Vec<Number>)>,
}

/// Cuts before each of the sorted `events` that a breadth-first search reaches, unless too many states are possible there.
pub(super) fn find_cuts(
    plan: &Plan,
    transitions: &mut dyn Transitions,
    events: &[usize],
    allowance: &mut Allowance,
) -> Vec<Cut> {
    match plan.slots {
        0..=NARROW => find_cuts_in(Machine::<2>::new(plan, transitions), events, allowance),
        slots if slots <= SLOTS_MAX => {
            find_cuts_in(Machine::<64>::new(plan, transitions), events, allowance)
        }
        _ => Vec::new(),
    }
}

fn find_cuts_in<const W: usize>(
    mut machine: Machine<W>,
    events: &[usize],
    allowance: &mut Allowance,
) -> Vec<Cut> {
    let mut walk = Walk::new(&mut machine);
    let mut cuts = Vec::new();
    for &event in events {
        let widest = allowance.frontier_max;
        let WalkResult::Reached = walk.until(event, widest, &mut machine, allowance) else {
            break;
        };
        // The cuts refer to states by their numbers.
        walk.keep_states();
        // Forgetting which unknown operations have been used gives fewer states, but may lose the violation.
        let starts = distinct_starts(&machine, &walk.frontier, true)
            .or_else(|| distinct_starts(&machine, &walk.frontier, false));
        cuts.extend(starts.map(|starts| Cut { event, starts }));
    }
    cuts
}

fn distinct_starts<const W: usize>(
    machine: &Machine<W>,
    frontier: &[Configuration<W>],
    with_unknown: bool,
) -> Option<Vec<(u32, Vec<Number>)>> {
    let mut starts = Vec::new();
    for configuration in frontier {
        for mut done in completed_sets(machine, configuration)? {
            if with_unknown {
                done.extend(machine.used_operations(configuration));
            }
            let start = (configuration.state, done);
            if !starts.contains(&start) {
                starts.push(start);
            }
        }
        if starts.len() > STARTS_MAX {
            return None;
        }
    }
    Some(starts)
}

/// The sets of pending operations that may be over in a search state, or `None` if there are too many. A write that has
/// only fitted as a read may be over, or may still take effect.
fn completed_sets<const W: usize>(
    machine: &Machine<W>,
    configuration: &Configuration<W>,
) -> Option<Vec<Vec<Number>>> {
    let mut sets = vec![Vec::new()];
    for slot in configuration.done.iter() {
        let number = machine.pending[slot as usize];
        let count = sets.len();
        if machine.may_take_effect(configuration, number) {
            sets.extend_from_within(..);
        }
        sets[..count].iter_mut().for_each(|set| set.push(number));
        if sets.len() > STARTS_MAX {
            return None;
        }
    }
    Some(sets)
}
