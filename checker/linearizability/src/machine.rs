//! What the breadth-first and depth-first searches share: the pending operations, and the successors of a search state.

use super::Model;
use super::budget::Exhausted;
use super::configuration::{Configuration, Slots};
use super::plan::{Event, Kind, Plan};
use super::tables::{NONE, Number, States, Trace, TraceNode, UsedCounts};

pub(super) enum SearchResult<S> {
    Order(Vec<Number>),
    DeadEnd(DeadEnd<S>),
    Exhausted { reached: usize, why: Exhausted },
}

/// An operation that could not take effect in any search state.
pub(super) struct DeadEnd<S> {
    pub(super) number: Number,
    /// A sample of the states reachable just before the operation, each with its pending operations.
    pub(super) survivors: Vec<(S, Vec<Number>)>,
}

const SURVIVORS_MAX: usize = 8;

pub(super) struct Machine<'a, M: Model, const W: usize> {
    pub(super) plan: &'a Plan<'a, M>,
    pub(super) states: States<M::State>,
    pub(super) used: UsedCounts,
    pub(super) trace: Trace,
    pub(super) at: usize,
    pub(super) pending: Vec<Number>,
    reads: Slots<W>,
    pub(super) writes: Slots<W>,
    /// Identical operations with unknown results form a class. For each class, how many have been invoked so far.
    called: Vec<u32>,
    /// The groups of identical operations with unknown results that have been invoked so far, in order of first
    /// invocation.
    classes: Vec<u32>,
    /// Whether an operation with an unknown result may take effect any number of times. That only adds orders.
    pub(super) reuses_unknown: bool,
    /// A buffer for [`Self::follow`].
    candidates: Vec<Number>,
}

impl<'a, M: Model, const W: usize> Machine<'a, M, W> {
    pub(super) fn new(plan: &'a Plan<'a, M>) -> Self {
        Self {
            plan,
            states: States::new(),
            used: UsedCounts::new(),
            trace: Trace::new(),
            at: 0,
            pending: vec![NONE; plan.slots],
            reads: Slots::EMPTY,
            writes: Slots::EMPTY,
            called: vec![0; plan.classes.len()],
            classes: Vec::new(),
            reuses_unknown: false,
            candidates: Vec::new(),
        }
    }

    pub(super) fn initial(&mut self) -> Configuration<W> {
        let model = &self.plan.model;
        Configuration {
            state: self
                .states
                .intern(self.plan.start.clone(), |s| model.bytes(s)),
            used: 0,
            trace: NONE,
            done: Slots::EMPTY,
        }
    }

    pub(super) fn forward(&mut self) {
        match self.plan.events[self.at] {
            Event::Call(number) => match self.plan.kinds[number as usize] {
                Kind::Unknown { class } => {
                    self.called[class as usize] += 1;
                    if self.called[class as usize] == 1 {
                        self.classes.push(class);
                    }
                }
                _ => self.open(number),
            },
            Event::Return(number) => self.close(number),
        }
        self.at += 1;
    }

    pub(super) fn back(&mut self) {
        self.at -= 1;
        match self.plan.events[self.at] {
            Event::Call(number) => match self.plan.kinds[number as usize] {
                Kind::Unknown { class } => {
                    self.called[class as usize] -= 1;
                    if self.called[class as usize] == 0 {
                        self.classes.pop();
                    }
                }
                _ => self.close(number),
            },
            Event::Return(number) => self.open(number),
        }
    }

    pub(super) fn seek(&mut self, event: usize) {
        while self.at > event {
            self.back();
        }
        while self.at < event {
            self.forward();
        }
    }

    fn open(&mut self, number: Number) {
        match self.plan.kinds[number as usize] {
            Kind::Read { slot } => self.reads.insert(slot),
            Kind::Write { slot } => self.writes.insert(slot),
            Kind::Unknown { .. } => return,
        }
        self.pending[self.plan.slot(number) as usize] = number;
    }

    fn close(&mut self, number: Number) {
        self.reads.remove(self.plan.slot(number));
        self.writes.remove(self.plan.slot(number));
    }

    /// Applies a newly invoked operation to a search state if it is a read that is legal there. The other pending reads
    /// need not be tried, since that was done when the state was reached.
    pub(super) fn settle_one(&self, configuration: &mut Configuration<W>, number: Number) {
        if let Kind::Read { slot } = self.plan.kinds[number as usize] {
            let state = self.states.get(configuration.state);
            if self.plan.model.accepts(state, self.plan.op(number)) {
                configuration.done.insert(slot);
            }
        }
    }

    /// Whether a newly called operation has not taken effect and never can.
    pub(super) fn is_dead(&self, configuration: &Configuration<W>, number: Number) -> bool {
        let state = self.states.get(configuration.state);
        let op = self.plan.op(number);
        let slot = self.plan.slot(number);
        !configuration.done.has(slot) && self.plan.model.dead(state, op)
    }

    /// Applies every legal pending read. Returns false if some pending operation can never take effect.
    pub(super) fn settle(&self, configuration: &mut Configuration<W>) -> bool {
        let state = self.states.get(configuration.state);
        let model = &self.plan.model;
        for slot in self.reads.without(&configuration.done).iter() {
            let op = self.plan.op(self.pending[slot as usize]);
            if model.accepts(state, op) {
                configuration.done.insert(slot);
            } else if model.dead(state, op) {
                return false;
            }
        }
        let mut writes = self.writes.without(&configuration.done).iter();
        !writes.any(|slot| model.dead(state, self.plan.op(self.pending[slot as usize])))
    }

    /// Yields every search state that is reached from `from` by applying one pending write or unknown-result operation,
    /// writes first. The new states have no pending reads applied yet, and still refer to the operation order of
    /// `from`.
    pub(super) fn follow(
        &mut self,
        from: Configuration<W>,
        mut emit: impl FnMut(&mut Self, Number, Configuration<W>) -> Result<(), Exhausted>,
    ) -> Result<(), Exhausted> {
        let plan = self.plan;
        let mut candidates = std::mem::take(&mut self.candidates);
        candidates.clear();
        let open = self.writes.without(&from.done).iter();
        candidates.extend(open.map(|slot| self.pending[slot as usize]));
        // Of equal writes, the one that returns first can always go first.
        candidates
            .sort_unstable_by_key(|number| (plan.twins[*number as usize], plan.deadline(*number)));
        candidates.dedup_by_key(|number| plan.twins[*number as usize]);
        candidates.sort_unstable_by_key(|number| plan.deadline(*number));
        for &number in &candidates {
            let slot = plan.slot(number);
            if let Some(state) = self.step(from.state, number) {
                let mut next = Configuration { state, ..from };
                next.done.insert(slot);
                emit(self, number, next)?;
            }
        }
        self.candidates = candidates;
        for position in 0..self.classes.len() {
            let class = self.classes[position];
            let count = self.used.count(from.used, class);
            if count == self.called[class as usize] {
                continue;
            }
            let number = self.plan.classes[class as usize][count as usize];
            match self.step(from.state, number) {
                Some(state) if state != from.state => {
                    let used = if self.reuses_unknown {
                        from.used
                    } else {
                        self.used.plus_one(from.used, class)
                    };
                    emit(
                        self,
                        number,
                        Configuration {
                            state,
                            used,
                            ..from
                        },
                    )?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The operations with unknown results that have taken effect in a search state.
    pub(super) fn used_operations(&self, configuration: &Configuration<W>) -> Vec<Number> {
        let used = |class: &u32| {
            let count = self.used.count(configuration.used, *class);
            &self.plan.classes[*class as usize][..count as usize]
        };
        self.classes.iter().flat_map(used).copied().collect()
    }

    fn step(&mut self, state: u32, number: Number) -> Option<u32> {
        let model = &self.plan.model;
        let next = model.step(self.states.get(state), self.plan.op(number))?;
        Some(self.states.intern(next, |s| model.bytes(s)))
    }

    /// Appends an operation to the order being built, as taking effect at the next event of the history.
    pub(super) fn place(&mut self, before: u32, number: Number) -> u32 {
        self.trace.push(TraceNode {
            before,
            number,
            event: self.at as u32,
        })
    }

    pub(super) fn bytes(&self) -> usize {
        // Garbage collection needs a `u32` per state or trace node.
        let sweep = 4 * self.states.len().max(self.trace.len());
        self.plan.bytes + self.states.bytes() + self.used.bytes() + self.trace.bytes() + sweep
    }

    /// The number of operations that returned before the current event.
    pub(super) fn reached(&self) -> usize {
        let past = &self.plan.events[..self.at];
        past.iter()
            .filter(|e| matches!(e, Event::Return(_)))
            .count()
    }

    pub(super) fn exhausted(&self, why: Exhausted) -> SearchResult<M::State> {
        let reached = self.reached();
        SearchResult::Exhausted { reached, why }
    }

    /// Describes the search states that remained when an operation could not take effect.
    pub(super) fn dead_end(
        &self,
        number: Number,
        configurations: &[Configuration<W>],
    ) -> DeadEnd<M::State> {
        let mut survivors: Vec<(M::State, Vec<Number>)> = Vec::new();
        for configuration in configurations {
            let state = self.states.get(configuration.state);
            if survivors.len() == SURVIVORS_MAX || survivors.iter().any(|(s, _)| s == state) {
                continue;
            }
            let open = self.reads.iter().chain(self.writes.iter());
            let known = open
                .filter(|&slot| !configuration.done.has(slot))
                .map(|slot| self.pending[slot as usize]);
            let unknown = self.classes.iter().filter_map(|&class| {
                let count = self.used.count(configuration.used, class);
                let left = count < self.called[class as usize];
                left.then(|| self.plan.classes[class as usize][count as usize])
            });
            survivors.push((state.clone(), known.chain(unknown).collect()));
        }
        DeadEnd { number, survivors }
    }
}
