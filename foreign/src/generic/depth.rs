//! Depth-first search with memoisation: for histories with so many orders that keeping all
//! of them in step is too much, while finding one is not (Wing & Gong 1993, with Lowe's memory).
//!
//! It works on the same configurations as the walk, whose sets are as wide as operations overlap
//! and not as the history is long.

use std::collections::HashMap;

use super::Model;
use super::budget::{Exhausted, Purse, table_bytes, vec_bytes};
use super::configuration::{Configuration, Slots};
use super::machine::{Found, Machine, Nowhere};
use super::plan::{Event, Kind};
use super::replay::unfold;
use super::tables::{Fast, NONE};

/// Configurations kept of those that got furthest.
const FURTHEST_MAX: usize = 64;

struct Depth<'m, 'a, M: Model, const W: usize> {
    machine: &'m mut Machine<'a, M, W>,
    seen: Seen<W>,
    stack: Vec<(usize, Configuration<W>)>,
    furthest: usize,
    nowhere: Option<Nowhere<M::State>>,
    at_furthest: Vec<Configuration<W>>,
}

/// Looks for an order from a frontier on.
pub(super) fn descend<M: Model, const W: usize>(
    machine: &mut Machine<M, W>,
    frontier: Vec<Configuration<W>>,
    purse: &mut Purse,
) -> Found<M::State> {
    let start = machine.at;
    let mut depth = Depth {
        machine,
        seen: Seen::default(),
        stack: frontier.into_iter().map(|c| (start, c)).collect(),
        furthest: start,
        nowhere: None,
        at_furthest: Vec::new(),
    };
    match depth.run(purse) {
        Ok(Some(end)) => {
            let machine = depth.machine;
            Found::Order(unfold(machine.plan, &machine.trace.path(end.trace)))
        }
        Ok(None) => Found::Nowhere(depth.nowhere.expect("every way ended somewhere")),
        Err(why) => {
            let furthest = depth.furthest;
            depth.machine.seek(furthest);
            depth.machine.exhausted(why)
        }
    }
}

impl<M: Model, const W: usize> Depth<'_, '_, M, W> {
    fn run(&mut self, purse: &mut Purse) -> Result<Option<Configuration<W>>, Exhausted> {
        while let Some((event, configuration)) = self.stack.pop() {
            self.machine.seek(event);
            let Some(configuration) = self.advance(configuration) else {
                continue;
            };
            if self.machine.at == self.machine.plan.events.len() {
                return Ok(Some(configuration));
            }
            self.branch(configuration, purse)?;
        }
        Ok(None)
    }

    /// Goes on until an operation returns that has not taken effect.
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
                            self.note(configuration, number);
                            return None;
                        }
                    }
                }
                Event::Return(number) => {
                    let slot = self.machine.plan.slot(number);
                    if !configuration.done.has(slot) {
                        self.note(configuration, number);
                        return Some(configuration);
                    }
                    configuration.done.remove(slot);
                    self.machine.forward();
                }
            }
        }
        Some(configuration)
    }

    /// Remembers how far it got, and what was left there.
    fn note(&mut self, configuration: Configuration<W>, number: u32) {
        let at = self.machine.at;
        if at > self.furthest || self.nowhere.is_none() {
            self.furthest = at;
            self.at_furthest.clear();
        } else if at < self.furthest || self.at_furthest.len() == FURTHEST_MAX {
            return;
        }
        self.at_furthest.push(configuration);
        self.nowhere = Some(self.machine.nowhere(number, &self.at_furthest));
    }

    fn branch(
        &mut self,
        configuration: Configuration<W>,
        purse: &mut Purse,
    ) -> Result<(), Exhausted> {
        let event = self.machine.at;
        if !self.seen.insert(event, &configuration, self.machine) {
            return Ok(());
        }
        let used = configuration.used;
        let Event::Return(due) = self.machine.plan.events[event] else {
            unreachable!("the way goes on until a return");
        };
        let slot = self.machine.plan.slot(due);
        let first = self.stack.len();
        let (stack, seen) = (&mut self.stack, &self.seen);
        self.machine
            .follow(configuration, |machine, by, mut next| {
                purse.pay(machine.bytes() + seen.bytes() + vec_bytes(stack))?;
                if machine.settle(&mut next) {
                    next.trace = machine.place(configuration.trace, by);
                    stack.push((event, next));
                }
                Ok(())
            })?;
        // The last is taken first: one after which the operation has its place, and rather by one
        // of unknown result, as the others are needed anyway. Where it still has none, those of
        // unknown result are saved: a later read may need them.
        self.stack[first..].reverse();
        self.stack[first..].sort_by_key(|(_, next)| {
            let (is_placed, by_unknown) = (next.done.has(slot), next.used != used);
            (is_placed, is_placed == by_unknown)
        });
        Ok(())
    }
}

/// Configurations from which everything was tried.
struct Seen<const W: usize> {
    all: Vec<(Slots<W>, u32, u32)>,
    /// By event, state and mutators done, the one noted last.
    heads: HashMap<(u32, u32, Slots<W>), u32, Fast>,
}

impl<const W: usize> Default for Seen<W> {
    fn default() -> Self {
        Self {
            all: Vec::new(),
            heads: HashMap::default(),
        }
    }
}

impl<const W: usize> Seen<W> {
    /// Notes a configuration, unless one was noted that makes it superfluous.
    fn insert<M: Model>(
        &mut self,
        event: usize,
        new: &Configuration<W>,
        machine: &Machine<M, W>,
    ) -> bool {
        let key = (event as u32, new.state, new.done.within(&machine.writes));
        let head = self.heads.entry(key).or_insert(NONE);
        let mut at = *head;
        while at != NONE {
            let (done, used, next) = self.all[at as usize];
            if new.done.is_subset(&done) && machine.used.is_within(used, new.used) {
                return false;
            }
            at = next;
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
