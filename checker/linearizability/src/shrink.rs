//! Shrinks a violation to a core: a few operations that are not linearizable by themselves.

use std::collections::HashSet;

use super::budget::{Allowance, is_raised};
use super::machine::SearchResult;
use super::methods::{Decision, Refutation};
use super::parts::decide_or_refute;
use super::plan::{Event, Plan};
use super::search::{cut_states, search};
use super::{Model, Operation, Options};

/// With at most this many results, a counterexample is not shrunk further by cutting off the start of the history. Doing so makes it
/// harder to read, because the possible start states must then be listed too.
pub const RESULTS_MAX: usize = 8;

/// A refutation with more results than this is not minimized, since each attempt reads the whole history.
const MINIMIZED_MAX: usize = 16;

/// The number of search states that may be spent on shrinking a refutation.
const REFUTATION_BUDGET: u64 = 50_000;

/// Shrinking stops once a counterexample that starts mid-history has this few results.
const CUT_CORE_TARGET: usize = 5;

/// The points in the history at which a shrunk counterexample may start, each given as a number of invocations before
/// the failing operation.
const CUTS: [usize; 4] = [0, 3, 12, 60];

/// A counterexample that starts mid-history is not useful if it has more possible start states than this.
const STARTS_MAX: usize = 8;

/// If a history has more operations than this, shrinking only tries counterexamples that start mid-history.
const UNCUT_HISTORY_MAX: usize = 2_500;

/// The budget of a shrinking attempt, as `(factor, base)`: it may create `factor` times as many search states as the
/// first attempt did, plus `base`.
const ATTEMPT: (u64, u64) = (4, 4_096);

pub(super) struct Core<S, Op> {
    pub(super) operations: Vec<CoreOperation<Op>>,
    pub(super) starts: Vec<Start<S>>,
    pub(super) is_minimal: bool,
}

impl<S, Op> Core<S, Op> {
    fn results(&self) -> usize {
        self.operations
            .iter()
            .filter(|core| core.operation.ret.is_some())
            .count()
    }
}

/// Finds a small set of operations that shows why `operation` cannot take effect.
pub(super) fn shrink<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    part: &[usize],
    operation: usize,
    refutation: Option<&Refutation>,
    options: &Options,
) -> Core<M::State, M::Op> {
    let mut shrinker = Shrinker {
        model,
        history,
        options,
        left: options.core_max,
        attempt: options.core_max,
        end: history[operation].ret.unwrap_or(u64::MAX),
        starts: vec![Start {
            state: model.initial(),
            done: Vec::new(),
        }],
        called: Vec::new(),
        kept: Vec::new(),
    };
    let called = |end: u64| {
        let mut called: Vec<_> = part.to_vec();
        called.retain(|&i| history[i].call <= end);
        called.sort_by_key(|&i| (history[i].call, i));
        called
    };
    let best = if let Some(refutation) = refutation {
        let kept: HashSet<_> = refutation.cited.iter().chain(&refutation.context).collect();
        shrinker.end = kept
            .iter()
            .filter_map(|index| history[**index].ret)
            .max()
            .unwrap_or(0);
        shrinker.called = called(shrinker.end);
        shrinker.kept = shrinker
            .called
            .iter()
            .map(|index| kept.contains(index))
            .collect();
        shrinker.left = options.core_max.min(REFUTATION_BUDGET);
        let is_minimal = kept.len() <= MINIMIZED_MAX && shrinker.minimise();
        shrinker.core(is_minimal)
    } else {
        shrinker.begin(called(shrinker.end));
        if shrinker.is_violated(&shrinker.kept.clone()) != Some(true) {
            // A model that uses hindsight may depend on later operations for the verdict.
            shrinker.end = u64::MAX;
            shrinker.begin(called(u64::MAX));
        }
        shrinker.attempt = attempt(options.core_max - shrinker.left);
        shrinker.whole()
    };
    if best.results() <= RESULTS_MAX {
        return best;
    }
    shrinker.cut(part, operation, best)
}

/// The number of search states that a shrinking attempt may create, given the number that the first attempt spent.
fn attempt(spent: u64) -> u64 {
    ATTEMPT.0 * spent + ATTEMPT.1
}

struct Shrinker<'a, M: Model> {
    model: &'a M,
    history: &'a [Operation<M::Op>],
    options: &'a Options<'a>,
    /// How many search states all remaining attempts may create together. `attempt` is the limit for one attempt.
    left: u64,
    attempt: u64,
    /// The return time of the failing operation, or `u64::MAX`.
    end: u64,
    starts: Vec<Start<M::State>>,
    /// The operations called up to `end`, in call order.
    called: Vec<usize>,
    /// For each operation in `called`, whether the counterexample still includes its result. Shrinking erases results.
    kept: Vec<bool>,
}

impl<M: Model> Shrinker<'_, M> {
    fn begin(&mut self, called: Vec<usize>) {
        self.kept = called.iter().map(|&i| self.has_returned(i)).collect();
        self.called = called;
    }

    fn has_returned(&self, i: usize) -> bool {
        self.history[i].ret.is_some_and(|ret| ret <= self.end)
    }

    /// Looks for a small counterexample that starts at the beginning of the history, using a quarter of the budget.
    fn whole(&mut self) -> Core<M::State, M::Op> {
        let reserve = self.left / 4 * 3;
        self.left -= reserve;
        let is_minimal = self.called.len() <= UNCUT_HISTORY_MAX && self.minimise();
        self.left += reserve;
        self.core(is_minimal)
    }

    /// Tries counterexamples that start shortly before the failing operation, and returns the smallest, which may be
    /// `best`.
    fn cut(
        &mut self,
        part: &[usize],
        operation: usize,
        mut best: Core<M::State, M::Op>,
    ) -> Core<M::State, M::Op> {
        let plan = Plan::new(self.model, self.model.initial(), self.history, part);
        let is_call =
            |event: &Event| matches!(event, Event::Call(n) if plan.index[*n as usize] == operation);
        let Some(failed) = plan.events.iter().position(is_call) else {
            return best;
        };
        let calls: Vec<usize> = (0..=failed)
            .rev()
            .filter(|&at| matches!(plan.events[at], Event::Call(_)))
            .take(CUTS[CUTS.len() - 1] + 1)
            .collect();
        let mut events: Vec<usize> = CUTS.iter().filter_map(|&k| calls.get(k).copied()).collect();
        events.reverse();
        let mut allowance = Allowance::new(self.options, self.left);
        let cut_states = cut_states(&plan, &events, STARTS_MAX, &mut allowance);
        self.left = allowance.left;
        for (&event, cut_state) in events.iter().zip(&cut_states).rev() {
            if cut_state.is_empty() {
                continue;
            }
            let start = |(state, done): &(M::State, Vec<u32>)| Start {
                state: state.clone(),
                done: done.iter().map(|&n| plan.index[n as usize]).collect(),
            };
            self.starts = cut_state.iter().map(start).collect();
            // Operations that returned before the cut are already part of every start state.
            let mut is_past = vec![false; plan.operations.len()];
            for event in &plan.events[..event] {
                if let Event::Return(number) = *event {
                    is_past[number as usize] = true;
                }
            }
            let left = (0..)
                .zip(&plan.operations)
                .filter(|(number, o)| !is_past[*number] && o.call <= self.end);
            let mut called: Vec<usize> = left.map(|(number, _)| plan.index[number]).collect();
            called.sort_by_key(|&i| (self.history[i].call, i));
            self.begin(called);
            self.attempt = self.left;
            let left = self.left;
            if self.is_violated(&self.kept.clone()) != Some(true) {
                continue;
            }
            self.attempt = attempt(left - self.left);
            let is_minimal = self.minimise();
            let core = self.core(is_minimal);
            if core.results() < best.results() {
                best = core;
            }
            if best.results() <= CUT_CORE_TARGET {
                break;
            }
        }
        best
    }

    fn weakened(&self, kept: &[bool]) -> Vec<CoreOperation<M::Op>> {
        let mut weakened = Vec::new();
        for (&index, &kept) in self.called.iter().zip(kept) {
            let operation = &self.history[index];
            if kept {
                let operation = operation.clone();
                weakened.push(CoreOperation { index, operation });
            } else if !self.model.is_read_only(&operation.op) {
                let op = if operation.ret.is_some() {
                    self.model.forget(&operation.op)
                } else {
                    operation.op.clone()
                };
                let operation = Operation {
                    op,
                    call: operation.call,
                    ret: None,
                };
                weakened.push(CoreOperation { index, operation });
            }
        }
        weakened
    }

    /// Whether the history is still not linearizable, from any start state, if only the results in `kept` are checked.
    /// `None` if the budget is exhausted.
    fn is_violated(&mut self, kept: &[bool]) -> Option<bool> {
        if is_raised(self.options.stop) {
            self.left = 0;
        }
        if self.left == 0 {
            return None;
        }
        if self.is_dead(kept) {
            return Some(true);
        }
        let core = self.weakened(kept);
        for start in &self.starts {
            let operations: Vec<_> = core
                .iter()
                .filter(|core| !start.done.contains(&core.index))
                .map(|core| core.operation.clone())
                .collect();
            match decide_or_refute(self.model, &start.state, &operations) {
                Some(Decision::Refuted(_)) => continue,
                Some(Decision::Order(_)) => return Some(false),
                None => {}
            }
            let part: Vec<_> = (0..operations.len()).collect();
            let limit = self.left.min(self.attempt);
            let mut allowance = Allowance::new(self.options, limit);
            let plan = Plan::new(self.model, start.state.clone(), &operations, &part);
            let found = search(&plan, 0, &mut allowance);
            self.left -= limit - allowance.left;
            match found {
                SearchResult::DeadEnd(_) => {}
                SearchResult::Order(_) => return Some(false),
                SearchResult::Exhausted { .. } => return None,
            }
        }
        Some(true)
    }

    /// Erases as many operation results as possible while the violation remains (delta debugging, Zeller & Hildebrandt
    /// 2002). This is sound, since erasing a result never creates a violation. Returns true if every remaining result
    /// is needed.
    fn minimise(&mut self) -> bool {
        let mut size = self.kept.iter().filter(|kept| **kept).count().div_ceil(2);
        loop {
            let (mut progress, mut is_minimal) = (false, true);
            let mut skip = 0;
            loop {
                let kept: Vec<_> = (0..self.kept.len()).filter(|&i| self.kept[i]).collect();
                let Some(chunk) = kept.get(skip..) else { break };
                let chunk = &chunk[..size.min(chunk.len())];
                if chunk.is_empty() {
                    break;
                }
                let mut fewer = self.kept.clone();
                chunk.iter().for_each(|&i| fewer[i] = false);
                match self.is_violated(&fewer) {
                    Some(true) => {
                        self.kept = fewer;
                        progress = true;
                        continue;
                    }
                    Some(false) => {}
                    None if size == 1 => is_minimal = false,
                    None => {}
                }
                skip += size;
            }
            if self.left == 0 {
                return false;
            }
            if size == 1 && !progress {
                return is_minimal;
            }
            size = if size == 1 { 1 } else { size.div_ceil(2) };
        }
    }

    /// Whether the violation is evident without a search: for each start state, the model rules out some result
    /// forever.
    fn is_dead(&self, kept: &[bool]) -> bool {
        self.starts.iter().all(|start| {
            let mut all = self.called.iter().zip(kept);
            all.any(|(index, kept)| {
                let op = &self.history[*index].op;
                *kept && !start.done.contains(index) && self.model.dead(&start.state, op)
            })
        })
    }

    /// Builds the final counterexample, dropping unknown-result operations that are unobserved or irrelevant.
    fn core(&self, is_minimal: bool) -> Core<M::State, M::Op> {
        let mut operations = self.weakened(&self.kept);
        if self.is_dead(&self.kept) {
            operations.retain(|core| core.operation.ret.is_some());
        }
        let all: Vec<_> = operations.iter().map(|core| &core.operation).collect();
        let mut stays = vec![true; operations.len()];
        for unobserved in self.model.unobserved(&all) {
            stays[unobserved] = all[unobserved].ret.is_some();
        }
        let mut stays = stays.into_iter();
        operations.retain(|_| stays.next().unwrap_or(true));
        Core {
            operations,
            starts: self.starts.clone(),
            is_minimal,
        }
    }
}

/// A state in which a counterexample that begins mid-history can start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Start<State> {
    pub state: State,
    /// The pending operations that had already taken effect in this start state, as indexes into the history. They are
    /// excluded from the counterexample.
    pub done: Vec<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoreOperation<Op> {
    /// The operation's index in the history.
    pub index: usize,
    /// The operation. It has no return if its result is not needed for the proof.
    pub operation: Operation<Op>,
}
