//! Breadth-first search: steps through the history's events, and keeps only the states possible at the current one.

use super::Model;
use super::budget::{Allowance, Exhausted};
use super::configuration::{Antichain, Configuration};
use super::machine::{DeadEnd, Machine};
use super::plan::{Event, Kind};
use super::tables::Number;

pub(super) enum WalkResult<S> {
    /// The breadth-first search reached the point just before the history event at which it was asked to stop.
    Reached,
    DeadEnd(DeadEnd<S>),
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
    pub(super) fn new<M: Model>(machine: &mut Machine<M, W>) -> Self {
        Self {
            frontier: vec![machine.initial()],
            expansion: Expansion::new(),
            sweeper: Sweeper::default(),
        }
    }

    /// Frees the walk's other memory.
    pub(super) fn into_frontier(self) -> Vec<Configuration<W>> {
        self.frontier
    }

    pub(super) fn until<M: Model>(
        &mut self,
        end: usize,
        width: usize,
        machine: &mut Machine<M, W>,
        allowance: &mut Allowance,
    ) -> WalkResult<M::State> {
        let Self {
            frontier,
            expansion,
            sweeper,
        } = self;
        while machine.at < end {
            let number = match machine.plan.events[machine.at] {
                Event::Call(number) => {
                    machine.forward();
                    if !matches!(machine.plan.kinds[number as usize], Kind::Unknown { .. }) {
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
            if !frontier.iter().all(|c| c.done.has(slot)) {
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
                configuration.done.remove(slot);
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
    fn expand<M: Model>(
        &mut self,
        machine: &mut Machine<M, W>,
        frontier: &[Configuration<W>],
        number: Number,
        width: usize,
        allowance: &mut Allowance,
    ) -> Result<bool, Exhausted> {
        let slot = machine.plan.slot(number);
        let Self { without, with } = self;
        without.clear(machine.writes);
        with.clear(machine.writes);
        for &configuration in frontier {
            if configuration.done.has(slot) {
                with.insert(configuration, &machine.used);
            } else {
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
                    let set = if next.done.has(slot) {
                        &mut *with
                    } else {
                        &mut *without
                    };
                    if set.insert(next, &machine.used) {
                        set.last_mut().trace = machine.place(from.trace, by);
                    }
                    allowance.charge_comparisons(set.comparisons);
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
    fn sweep<M: Model, const W: usize>(
        &mut self,
        machine: &mut Machine<M, W>,
        frontier: &mut [Configuration<W>],
    ) {
        if machine.states.len() > self.states {
            let named = frontier.iter_mut().map(|c| &mut c.state);
            machine.states.retain(named, &machine.plan.model);
            // Clearing a table takes time proportional to its capacity.
            let often = (2 * machine.states.len()).max(machine.states.capacity() / 4);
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
