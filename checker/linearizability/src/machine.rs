//! What the breadth-first and best-first searches share: the pending operations, and the successors of a search state.

use super::budget::Exhausted;
use super::configuration::{Configuration, Slots};
use super::plan::{Event, Kind, Plan};
use super::tables::{NONE, Number, Trace, TraceNode, UsedCounts};
use super::transitions::Transitions;

pub(super) enum SearchResult {
    /// The writes of a legal order; [`unfold`](super::replay::unfold) adds the reads.
    Order(Vec<TraceNode>),
    DeadEnd(DeadEnd),
    Exhausted {
        reached: usize,
        /// The operation that no order had included when the search ended.
        stuck_at: Option<Number>,
        why: Exhausted,
    },
}

/// An operation that could not take effect in any search state.
pub(super) struct DeadEnd {
    pub(super) number: Number,
    /// A sample of the states reachable just before the operation, each with its pending operations.
    pub(super) survivors: Vec<(u32, Vec<Number>)>,
}

const SURVIVORS_MAX: usize = 8;

pub(super) struct Machine<'a, const W: usize> {
    pub(super) plan: &'a Plan,
    pub(super) transitions: &'a mut dyn Transitions,
    pub(super) used: UsedCounts,
    pub(super) trace: Trace,
    pub(super) at: usize,
    pub(super) pending: Vec<Number>,
    reads: Slots<W>,
    writes: Slots<W>,
    /// Identical operations with unknown results form a class. For each class, how many have been invoked so far.
    called: Vec<u32>,
    /// The groups of identical operations with unknown results that have been invoked so far, in order of first
    /// invocation.
    pub(super) classes: Vec<u32>,
    /// Whether an operation with an unknown result may take effect any number of times. That allows more orders.
    pub(super) reuses_unknown: bool,
}

impl<'a, const W: usize> Machine<'a, W> {
    pub(super) fn new(plan: &'a Plan, transitions: &'a mut dyn Transitions) -> Self {
        Self {
            plan,
            transitions,
            used: UsedCounts::new(),
            trace: Trace::new(),
            at: 0,
            pending: vec![NONE; plan.slots],
            reads: Slots::EMPTY,
            writes: Slots::EMPTY,
            called: vec![0; plan.classes.len()],
            classes: Vec::new(),
            reuses_unknown: false,
        }
    }

    pub(super) fn initial(&mut self) -> Configuration<W> {
        Configuration {
            state: self.transitions.restart(),
            used: 0,
            trace: NONE,
            done: Slots::EMPTY,
            applied: Slots::EMPTY,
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

    /// Whether an operation with a known result is legal in `state`, and is known to leave it unchanged.
    fn fits_as_read(&self, state: u32, number: Number) -> bool {
        match self.plan.kinds[number as usize] {
            Kind::Read { .. } => self.transitions.accepts(state, number),
            _ => self.plan.detects_reads && self.transitions.preserves(state, number),
        }
    }

    /// Applies a newly invoked operation to a search state if it is a read that is legal there. The other pending reads
    /// need not be tried, since that was done when the state was reached.
    pub(super) fn settle_one(&self, configuration: &mut Configuration<W>, number: Number) {
        if self.fits_as_read(configuration.state, number) {
            configuration.done.insert(self.plan.slot(number));
        }
    }

    /// Whether a newly called operation has not taken effect and never can.
    pub(super) fn is_dead(&self, configuration: &Configuration<W>, number: Number) -> bool {
        let slot = self.plan.slot(number);
        !configuration.done.has(slot) && self.transitions.is_dead(configuration.state, number)
    }

    /// Applies every legal pending read. Returns false if some pending operation can never take effect.
    pub(super) fn settle(&self, configuration: &mut Configuration<W>) -> bool {
        let state = configuration.state;
        for number in self.undone(configuration) {
            if self.fits_as_read(state, number) {
                configuration.done.insert(self.plan.slot(number));
            } else if self.transitions.is_dead(state, number) {
                return false;
            }
        }
        true
    }

    /// The pending operations with known results that have no place in the order yet.
    fn undone(
        &self,
        configuration: &Configuration<W>,
    ) -> impl Iterator<Item = Number> + use<'_, 'a, W> {
        let reads = self.reads.without(&configuration.done).iter();
        let writes = self.writes.without(&configuration.done).iter();
        reads.chain(writes).map(|slot| self.pending[slot as usize])
    }

    pub(super) fn pending_writes(&self) -> impl Iterator<Item = Number> {
        self.writes.iter().map(|slot| self.pending[slot as usize])
    }

    /// Whether the search must still try to place a pending operation after a search state.
    pub(super) fn may_take_effect(&self, configuration: &Configuration<W>, number: Number) -> bool {
        match self.plan.kinds[number as usize] {
            Kind::Read { slot } => !configuration.done.has(slot),
            Kind::Write { slot } => !configuration.applied.has(slot),
            Kind::Unknown { .. } => false,
        }
    }

    /// The search state after a pending write, unless that is illegal or redundant. The new state has no pending reads
    /// applied yet, and still refers to the operation order of `from`.
    pub(super) fn apply_write(
        &mut self,
        from: Configuration<W>,
        number: Number,
    ) -> Option<(Number, Configuration<W>)> {
        let plan = self.plan;
        let slot = plan.slot(number);
        if from.applied.has(slot) {
            return None;
        }
        let state = self.transitions.step(from.state, number)?;
        if plan.detects_reads && state == from.state {
            return None;
        }
        // Of equal writes, the one that returns first can always go first.
        let goes_first = |other_slot: u32| {
            let other = self.pending[other_slot as usize];
            plan.twins[other as usize] == plan.twins[number as usize]
                && from.done.has(other_slot) == from.done.has(slot)
                && plan.deadline(other) < plan.deadline(number)
        };
        if plan.has_twins && self.writes.without(&from.applied).iter().any(goes_first) {
            return None;
        }
        let mut next = Configuration { state, ..from };
        next.done.insert(slot);
        next.applied.insert(slot);
        Some((number, next))
    }

    /// Like [`Self::apply_write`], for the next unused operation of the class at this position of `classes`.
    pub(super) fn apply_unknown(
        &mut self,
        from: Configuration<W>,
        position: usize,
    ) -> Option<(Number, Configuration<W>)> {
        let class = self.classes[position];
        let count = self.used.count(from.used, class);
        if count == self.called[class as usize] {
            return None;
        }
        let number = self.plan.classes[class as usize][count as usize];
        let state = self.transitions.step(from.state, number)?;
        if state == from.state {
            return None;
        }
        let used = if self.reuses_unknown {
            from.used
        } else {
            self.used.plus_one(from.used, class)
        };
        Some((
            number,
            Configuration {
                state,
                used,
                ..from
            },
        ))
    }

    /// Yields every search state that is reached from `from` by applying one pending write or unknown-result operation.
    pub(super) fn follow(
        &mut self,
        from: Configuration<W>,
        mut emit: impl FnMut(&mut Self, Number, Configuration<W>) -> Result<(), Exhausted>,
    ) -> Result<(), Exhausted> {
        for slot in self.writes.without(&from.applied).iter() {
            if let Some((by, next)) = self.apply_write(from, self.pending[slot as usize]) {
                emit(self, by, next)?;
            }
        }
        for position in 0..self.classes.len() {
            if let Some((by, next)) = self.apply_unknown(from, position) {
                emit(self, by, next)?;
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
        let (states, _) = self.transitions.len_and_capacity();
        let sweep = 4 * states.max(self.trace.len());
        self.plan.bytes + self.transitions.bytes() + self.used.bytes() + self.trace.bytes() + sweep
    }

    /// The number of operations that returned before the current event.
    pub(super) fn reached(&self) -> usize {
        let past = &self.plan.events[..self.at];
        past.iter()
            .filter(|e| matches!(e, Event::Return(_)))
            .count()
    }

    pub(super) fn exhausted(&self, why: Exhausted) -> SearchResult {
        let stuck_at = self.plan.events.get(self.at).map(|event| match *event {
            Event::Call(number) | Event::Return(number) => number,
        });
        SearchResult::Exhausted {
            reached: self.reached(),
            stuck_at,
            why,
        }
    }

    /// Describes the search states that remained when an operation could not take effect.
    pub(super) fn dead_end(&self, number: Number, configurations: &[Configuration<W>]) -> DeadEnd {
        let mut survivors: Vec<(u32, Vec<Number>)> = Vec::new();
        for configuration in configurations {
            let state = configuration.state;
            if survivors.len() == SURVIVORS_MAX || survivors.iter().any(|(s, _)| *s == state) {
                continue;
            }
            let known = self.undone(configuration);
            let unknown = self.classes.iter().filter_map(|&class| {
                let count = self.used.count(configuration.used, class);
                let left = count < self.called[class as usize];
                left.then(|| self.plan.classes[class as usize][count as usize])
            });
            survivors.push((state, known.chain(unknown).collect()));
        }
        DeadEnd { number, survivors }
    }
}
