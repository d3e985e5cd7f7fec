//! Depth-first search with memoisation (Wing & Gong 1993, with Lowe's cache), for histories that have
//! too many legal orders to track them all, although finding one is easy.
//!
//! It uses the same configurations as the breadth-first search. Their size depends on the number of
//! overlapping operations, not on the history's length.

use std::collections::HashMap;

use super::Model;
use super::budget::{Allowance, Exhausted, table_bytes, vec_bytes};
use super::configuration::{Configuration, Slots};
use super::machine::{Machine, SearchResult};
use super::plan::{Event, Kind};
use super::replay::unfold;
use super::tables::{BuildFastHasher, NONE};

/// How many of the search states that got furthest into the history are kept to explain a violation.
const FURTHEST_MAX: usize = 64;

struct DepthSearch<'m, 'a, M: Model, const W: usize> {
    machine: &'m mut Machine<'a, M, W>,
    visited: VisitedSet<W>,
    stack: Vec<(usize, Configuration<W>)>,
    round: u32,
    furthest: usize,
    /// The operation at which the search states that got furthest were stuck.
    stuck_at: u32,
    at_furthest: Vec<Configuration<W>>,
}

/// Searches depth-first for a legal order, starting from the states that the breadth-first search has reached.
pub(super) fn descend<M: Model, const W: usize>(
    machine: &mut Machine<M, W>,
    frontier: Vec<Configuration<W>>,
    round: u32,
    allowance: &mut Allowance,
) -> SearchResult<M::State> {
    let start = machine.at;
    let mut depth = DepthSearch {
        machine,
        visited: VisitedSet::default(),
        stack: frontier.into_iter().map(|c| (start, c)).collect(),
        round,
        furthest: start,
        stuck_at: NONE,
        at_furthest: Vec::new(),
    };
    match depth.run(allowance) {
        Ok(Some(end)) => {
            let machine = depth.machine;
            SearchResult::Order(unfold(machine.plan, &machine.trace.path(end.trace)))
        }
        Ok(None) => {
            depth.machine.seek(depth.furthest);
            SearchResult::DeadEnd(depth.machine.dead_end(depth.stuck_at, &depth.at_furthest))
        }
        Err(why) => {
            let furthest = depth.furthest;
            depth.machine.seek(furthest);
            depth.machine.exhausted(why)
        }
    }
}

impl<M: Model, const W: usize> DepthSearch<'_, '_, M, W> {
    fn run(&mut self, allowance: &mut Allowance) -> Result<Option<Configuration<W>>, Exhausted> {
        while let Some((event, configuration)) = self.stack.pop() {
            self.machine.seek(event);
            let Some(configuration) = self.advance(configuration) else {
                continue;
            };
            if self.machine.at == self.machine.plan.events.len() {
                return Ok(Some(configuration));
            }
            self.branch(configuration, allowance)?;
        }
        Ok(None)
    }

    /// Advances a search state through the history's events, up to the first return of an operation that has not taken
    /// effect in it.
    fn advance(&mut self, mut configuration: Configuration<W>) -> Option<Configuration<W>> {
        while let Some(&event) = self.machine.plan.events.get(self.machine.at) {
            match event {
                Event::Call(number) => {
                    self.machine.forward();
                    if !matches!(
                        self.machine.plan.kinds[number as usize],
                        Kind::Unknown { .. }
                    ) {
                        self.machine.settle_one(&mut configuration, number);
                        if self.machine.is_dead(&configuration, number) {
                            self.record_progress(configuration, number);
                            return None;
                        }
                    }
                }
                Event::Return(number) => {
                    let slot = self.machine.plan.slot(number);
                    if !configuration.done.has(slot) {
                        self.record_progress(configuration, number);
                        return Some(configuration);
                    }
                    configuration.done.remove(slot);
                    self.machine.forward();
                }
            }
        }
        Some(configuration)
    }

    /// Records the furthest event of the history that the search has reached, and the search states at that event.
    fn record_progress(&mut self, configuration: Configuration<W>, number: u32) {
        let at = self.machine.at;
        if at > self.furthest || self.at_furthest.is_empty() {
            self.furthest = at;
            self.at_furthest.clear();
        } else if at < self.furthest || self.at_furthest.len() == FURTHEST_MAX {
            return;
        }
        self.at_furthest.push(configuration);
        self.stuck_at = number;
    }

    fn branch(
        &mut self,
        configuration: Configuration<W>,
        allowance: &mut Allowance,
    ) -> Result<(), Exhausted> {
        let event = self.machine.at;
        if !self
            .visited
            .insert(event, &configuration, self.machine, allowance)
        {
            return Ok(());
        }
        let used = configuration.used;
        let Event::Return(due) = self.machine.plan.events[event] else {
            unreachable!("`advance` stops at a return");
        };
        let slot = self.machine.plan.slot(due);
        let first = self.stack.len();
        let (stack, visited) = (&mut self.stack, &self.visited);
        self.machine
            .follow(configuration, |machine, by, mut next| {
                allowance.charge(machine.bytes() + visited.bytes() + vec_bytes(stack))?;
                if machine.settle(&mut next) {
                    next.trace = machine.place(configuration.trace, by);
                    stack.push((event, next));
                }
                Ok(())
            })?;
        // The stack pops the last entry first. Prefer successors in which the returning operation has
        // taken effect, and among them those that use an unknown-result operation, since known ones must
        // run anyway. Among the rest, prefer those that save unknown-result operations for later reads.
        // Every other round always saves them, since one order of successors can get stuck where another does not.
        self.stack[first..].reverse();
        self.stack[first..].sort_by_key(|(_, next)| {
            let (is_placed, by_unknown) = (next.done.has(slot), next.used != used);
            (
                is_placed,
                if self.round.is_multiple_of(2) {
                    is_placed == by_unknown
                } else {
                    !by_unknown
                },
            )
        });
        Ok(())
    }
}

struct VisitedSet<const W: usize> {
    all: Vec<(Slots<W>, u32, u32)>,
    /// A hash index over the visited search states. For each combination of history event, model state and applied
    /// writes, it has the most recent entry.
    heads: HashMap<(u32, u32, Slots<W>), u32, BuildFastHasher>,
}

impl<const W: usize> Default for VisitedSet<W> {
    fn default() -> Self {
        Self {
            all: Vec::new(),
            heads: HashMap::default(),
        }
    }
}

impl<const W: usize> VisitedSet<W> {
    /// Marks a search state as visited. Returns false if a state visited earlier makes it redundant.
    fn insert<M: Model>(
        &mut self,
        event: usize,
        new: &Configuration<W>,
        machine: &Machine<M, W>,
        allowance: &mut Allowance,
    ) -> bool {
        let key = (event as u32, new.state, new.done.within(&machine.writes));
        let head = self.heads.entry(key).or_insert(NONE);
        let mut at = *head;
        let mut comparisons = 0;
        while at != NONE {
            let (done, used, next) = self.all[at as usize];
            if new.done.is_subset(&done) && machine.used.is_within(used, new.used) {
                break;
            }
            comparisons += 1;
            at = next;
        }
        allowance.charge_comparisons(comparisons);
        if at != NONE {
            return false;
        }
        self.all.push((new.done, new.used, *head));
        *head = self.all.len() as u32 - 1;
        true
    }

    fn bytes(&self) -> usize {
        let (len, capacity) = (self.heads.len(), self.heads.capacity());
        vec_bytes(&self.all) + table_bytes::<((u32, u32, Slots<W>), u32)>(len, capacity)
    }
}
