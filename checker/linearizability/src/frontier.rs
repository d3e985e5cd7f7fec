//! Breadth-first search: steps through the history's events, and keeps only the states possible at the current one.

use super::budget::{Allowance, Exhausted};
use super::configuration::{Antichain, Configuration};
use super::machine::{DeadEnd, Machine};
use super::plan::Event;
use super::tables::Number;

pub(super) enum WalkResult {
    /// The breadth-first search reached the point just before the history event at which it was asked to stop.
    Reached,
    DeadEnd(DeadEnd),
    /// More search states are possible at once than the budget allows.
    TooWide,
    Exhausted(Exhausted),
}

/// The progress of the breadth-first search: all search states that are possible just before the current event.
pub(super) struct Walk<const W: usize> {
    pub(super) frontier: Vec<Configuration<W>>,
    expansion: Expansion<W>,
    sweeper: Sweeper,
}

impl<const W: usize> Walk<W> {
    pub(super) fn new(machine: &mut Machine<W>) -> Self {
        Self {
            frontier: vec![machine.initial()],
            expansion: Expansion::new(),
            sweeper: Sweeper::default(),
        }
    }

    /// From now on, no model state is freed or renumbered.
    pub(super) fn keep_states(&mut self) {
        self.sweeper.states = usize::MAX;
    }

    /// Frees the walk's other memory.
    pub(super) fn into_frontier(self) -> Vec<Configuration<W>> {
        self.frontier
    }

    pub(super) fn until(
        &mut self,
        end: usize,
        width: usize,
        machine: &mut Machine<W>,
        allowance: &mut Allowance,
    ) -> WalkResult {
        let Self {
            frontier,
            expansion,
            sweeper,
        } = self;
        while machine.at < end {
            let number = match machine.plan.events[machine.at] {
                Event::Call(number) => {
                    machine.forward();
                    if !machine.plan.is_unknown(number) {
                        for configuration in &mut *frontier {
                            machine.settle_one(configuration, number);
                        }
                        if frontier.iter().all(|c| machine.is_dead(c, number)) {
                            return WalkResult::DeadEnd(machine.dead_end(number, frontier));
                        }
                        frontier.retain(|c| !machine.is_dead(c, number));
                    }
                    continue;
                }
                Event::Return(number) => number,
            };
            let slot = machine.plan.slot(number);
            if frontier.iter().any(|c| machine.may_take_effect(c, number)) {
                match expansion.expand(machine, frontier, number, width, allowance) {
                    Ok(true) => {}
                    Ok(false) => return WalkResult::TooWide,
                    Err(why) => return WalkResult::Exhausted(why),
                }
                if expansion.with.len() == 0 {
                    return WalkResult::DeadEnd(machine.dead_end(number, frontier));
                }
                frontier.clear();
                frontier.extend(expansion.with.configurations());
            }
            for configuration in &mut *frontier {
                configuration.release(slot);
            }
            machine.forward();
            sweeper.sweep(machine, frontier);
        }
        WalkResult::Reached
    }
}

/// The search states possible when an operation returns, split by whether that operation has taken effect in them.
struct Expansion<const W: usize> {
    without: Antichain<W>,
    with: Antichain<W>,
}

impl<const W: usize> Expansion<W> {
    fn new() -> Self {
        Self {
            without: Antichain::new(),
            with: Antichain::new(),
        }
    }

    /// Finds all search states in which the returning operation has taken effect. Returns false if there are more than
    /// `width`.
    fn expand(
        &mut self,
        machine: &mut Machine<W>,
        frontier: &[Configuration<W>],
        number: Number,
        width: usize,
        allowance: &mut Allowance,
    ) -> Result<bool, Exhausted> {
        let slot = machine.plan.slot(number);
        let Self { without, with } = self;
        without.clear();
        with.clear();
        for &configuration in frontier {
            if configuration.done.has(slot) {
                with.insert(configuration, &machine.used);
            }
            if machine.may_take_effect(&configuration, number) {
                without.insert(configuration, &machine.used);
            }
        }
        let behind = size_of_val(frontier);
        let mut position = 0;
        while position < without.len() {
            if without.len() + with.len() > width {
                return Ok(false);
            }
            if let Some(from) = without.get(position) {
                machine.follow(from, |machine, by, mut next| {
                    // The next frontier will be a copy of `with`.
                    let copy = with.len() * size_of::<Configuration<W>>();
                    allowance
                        .charge(machine.bytes() + without.bytes() + with.bytes() + copy + behind)?;
                    if !machine.settle(&mut next) {
                        return Ok(());
                    }
                    next.trace = machine.place(from.trace, by);
                    let mut is_kept = false;
                    let is_placed_now = next.applied.has(slot) || !from.done.has(slot);
                    if next.done.has(slot) && is_placed_now {
                        is_kept |= with.insert(next, &machine.used);
                        allowance.charge_comparisons(with.comparisons);
                    }
                    if machine.may_take_effect(&next, number) {
                        is_kept |= without.insert(next, &machine.used);
                        allowance.charge_comparisons(without.comparisons);
                    }
                    if !is_kept {
                        machine.trace.pop();
                    }
                    Ok(())
                })?;
            }
            position += 1;
        }
        Ok(true)
    }
}

/// Garbage-collects the model states and operation orders that no search state refers to any more.
struct Sweeper {
    states: usize,
    trace: usize,
}

impl Default for Sweeper {
    fn default() -> Self {
        Self {
            states: 1 << 10,
            trace: 1 << 14,
        }
    }
}

impl Sweeper {
    fn sweep<const W: usize>(
        &mut self,
        machine: &mut Machine<W>,
        frontier: &mut [Configuration<W>],
    ) {
        if machine.transitions.len_and_capacity().0 > self.states {
            let mut states: Vec<_> = frontier.iter().map(|c| c.state).collect();
            machine.transitions.retain(&mut states);
            for (configuration, state) in frontier.iter_mut().zip(states) {
                configuration.state = state;
            }
            // Clearing a table takes time proportional to its capacity.
            let (len, capacity) = machine.transitions.len_and_capacity();
            let often = (2 * len).max(capacity / 4);
            self.states = self.states.max(often);
        }
        if machine.trace.len() > self.trace {
            machine
                .trace
                .retain(frontier.iter_mut().map(|c| &mut c.trace));
            self.trace = self.trace.max(2 * machine.trace.len());
        }
    }
}
