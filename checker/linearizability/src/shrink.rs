//! Shrinks a violation to a core: a few operations that are not linearizable by themselves.
//!
//! Erasing a result turns a write into one that may take effect at any later time, so a weakened history can be far harder
//! to check than the original. Shrinking therefore cuts off the history's start first, and its budget follows the work
//! that the verdict took.

use std::cmp::Reverse;
use std::collections::HashSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::budget::{Allowance, is_raised};
use super::cuts::{Cut, find_cuts};
use super::machine::SearchResult;
use super::methods::{Decision, Refutation};
use super::parts::decide_or_refute;
use super::plan::Event;
use super::search::{refute_with_reuse, search};
use super::transitions::prepare;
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

/// The number of search states that shrinking may create even if the verdict took no work.
const BASE_BUDGET: u64 = 20_000;

/// The number of search states for a counterexample from the initial state, if there is already one that starts later.
const ALTERNATIVE_BUDGET: u64 = 5_000;

/// A counterexample that starts mid-history starts at most this many invocations before the failing operation.
const CUT_CALLS_MAX: usize = 256;

/// A counterexample from the initial state is preferred if it has at most this many operations, with or without results.
pub(super) const OPERATIONS_MAX: usize = 24;

/// How many of the last results are tried by themselves.
const RECENT_RESULTS: [usize; 3] = [4, 16, 64];

/// Minimizing takes at least about this many attempts.
const ATTEMPTS_MIN: u64 = 32;

/// The budget of a shrinking attempt, as `(factor, base)`: it may create `factor` times as many search states as the
/// first attempt did, plus `base`.
const ATTEMPT: (u64, u64) = (4, 1_024);

pub(super) struct Core<S, Op> {
    pub(super) operations: Vec<CoreOperation<Op>>,
    pub(super) starts: Vec<Start<S>>,
    pub(super) is_minimal: bool,
}

impl<S, Op> Core<S, Op> {
    fn with_results(&self) -> impl Iterator<Item = &CoreOperation<Op>> {
        let operations = self.operations.iter();
        operations.filter(|core| core.operation.ret.is_some())
    }

    fn results(&self) -> usize {
        self.with_results().count()
    }

    pub(super) fn has_result_of(&self, index: usize) -> bool {
        self.with_results().any(|core| core.index == index)
    }

    /// The operation whose result came last.
    pub(super) fn last_result(&self) -> Option<usize> {
        let last = self.with_results().max_by_key(|core| core.operation.ret);
        last.map(|core| core.index)
    }
}

/// Finds a small set of operations that shows why `operation` cannot take effect. The search took `work` states to find that.
pub(super) fn shrink_dead_end<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    part: &[usize],
    operation: usize,
    work: u64,
    options: &Options,
) -> Core<M::State, M::Op> {
    let budget = options.core_max.min(work.saturating_add(BASE_BUDGET));
    // Confirming the start of the history repeats the verdict's search, in another order.
    let repetition = options.core_max.min(budget.saturating_mul(2));
    let mut shrinker = Shrinker::new(model, history, operation, options);
    let earlier = part
        .iter()
        .filter(|&&i| history[i].call <= shrinker.end)
        .count();
    let cut = if earlier > RESULTS_MAX {
        shrinker.cut(part, repetition, budget)
    } else {
        None
    };
    if earlier > RESULTS_MAX
        && cut.as_ref().is_none_or(|cut| cut.results() > RESULTS_MAX)
        && let Some(recent) = shrinker.recent(part, budget.min(BASE_BUDGET))
        && recent.results() <= RESULTS_MAX
    {
        return recent;
    }
    // A long history cannot be minimized within the budget, since each attempt reads all of it.
    let is_long = earlier as u64 * ATTEMPTS_MIN > BASE_BUDGET;
    match cut {
        Some(cut) if is_long => cut,
        Some(cut) => {
            let brief = budget.min(ALTERNATIVE_BUDGET);
            let whole = shrinker.whole(part, brief, brief);
            let is_short =
                whole.results() <= RESULTS_MAX && whole.operations.len() <= OPERATIONS_MAX;
            if is_short || whole.operations.len() <= cut.operations.len() {
                whole
            } else {
                cut
            }
        }
        None => shrinker.whole(part, repetition, budget),
    }
}

/// Shrinks the results that a refutation cites. The result of `operation`, which it calls impossible, always stays.
pub(super) fn shrink_refutation<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    part: &[usize],
    operation: usize,
    refutation: &Refutation,
    options: &Options,
) -> Core<M::State, M::Op> {
    let budget = options.core_max.min(REFUTATION_BUDGET);
    let mut shrinker = Shrinker::new(model, history, operation, options);
    let kept: HashSet<_> = refutation.cited.iter().chain(&refutation.context).collect();
    let returns = kept.iter().filter_map(|index| history[**index].ret);
    shrinker.begin(part, returns.max().unwrap_or(0));
    let cited: Vec<_> = shrinker.called.iter().map(|i| kept.contains(i)).collect();
    shrinker.kept.clone_from(&cited);
    shrinker.left = budget.saturating_add(shrinker.called.len() as u64 * ATTEMPTS_MIN);
    shrinker.attempt = budget;
    let is_minimal = kept.len() <= MINIMIZED_MAX && options.core_max > 0 && shrinker.minimise();
    let mut best = shrinker.core(is_minimal);
    if !best.has_result_of(operation) {
        // The other results contradict each other too, but that is not the anomaly which the refutation describes.
        shrinker.kept = cited;
        best = shrinker.core(false);
    }
    if best.results() <= RESULTS_MAX {
        return best;
    }
    let cut = shrinker.cut(part, budget, budget);
    cut.filter(|cut| cut.has_result_of(operation) && cut.results() < best.results())
        .unwrap_or(best)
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
    /// The search states that remain for refuting the attempts that exceed their limit.
    reuse_budget: u64,
    /// The operation that could not take effect.
    failed: usize,
    /// The time at which the counterexample ends.
    end: u64,
    starts: Vec<Start<M::State>>,
    /// The operations called up to `end`, in call order.
    called: Vec<usize>,
    /// For each operation in `called`, whether the counterexample still includes its result. Shrinking erases results.
    kept: Vec<bool>,
}

impl<'a, M: Model> Shrinker<'a, M> {
    fn new(
        model: &'a M,
        history: &'a [Operation<M::Op>],
        failed: usize,
        options: &'a Options<'a>,
    ) -> Self {
        Self {
            model,
            history,
            options,
            left: 0,
            attempt: 0,
            reuse_budget: options.core_max,
            failed,
            end: history[failed].ret.unwrap_or(u64::MAX),
            starts: vec![Start::initial(model)],
            called: Vec::new(),
            kept: Vec::new(),
        }
    }

    /// Starts a counterexample with all that is known about these operations at the time `end`.
    fn begin(&mut self, operations: &[usize], end: u64) {
        let history = self.history;
        self.end = end;
        self.called = operations.to_vec();
        self.called.retain(|&i| history[i].call <= end);
        self.called.sort_by_key(|&i| (history[i].call, i));
        let has_returned = |&i: &usize| history[i].ret.is_some_and(|ret| ret <= end);
        self.kept = self.called.iter().map(has_returned).collect();
    }

    /// Starts a counterexample that ends as early as possible. The violation may depend on the results of operations that
    /// were pending when the failing one returned, or, if the model uses hindsight, on any later ones. Returns false if
    /// the violation was not confirmed; the counterexample then has all operations.
    fn begin_violated(&mut self, operations: &[usize]) -> bool {
        let failed_at = self.history[self.failed].ret.unwrap_or(u64::MAX);
        let all = operations.iter().map(|&i| &self.history[i]);
        let pending = all.filter(|operation| operation.call <= failed_at);
        let settled_at = pending.filter_map(|operation| operation.ret).max();
        let mut ends = vec![failed_at, settled_at.unwrap_or(failed_at), u64::MAX];
        ends.dedup();
        ends.into_iter().any(|end| {
            self.begin(operations, end);
            let left = self.left;
            self.attempt = left;
            let is_violated = self.is_violated(&self.kept.clone()) == Some(true);
            self.attempt = attempt(left - self.left);
            is_violated
        })
    }

    /// Looks for a counterexample that starts at the beginning of the history. The budgets are for confirming its end, and
    /// for minimizing it.
    fn whole(
        &mut self,
        part: &[usize],
        to_confirm: u64,
        to_minimise: u64,
    ) -> Core<M::State, M::Op> {
        self.starts = vec![Start::initial(self.model)];
        self.left = to_confirm;
        self.begin_violated(part);
        self.left = to_minimise;
        let is_minimal = self.minimise();
        self.core(is_minimal)
    }

    /// Looks for a counterexample from the initial state that has only the last few results.
    fn recent(&mut self, part: &[usize], budget: u64) -> Option<Core<M::State, M::Op>> {
        let history = self.history;
        self.starts = vec![Start::initial(self.model)];
        self.begin(part, history[self.failed].ret?);
        let mut latest: Vec<_> = (0..self.kept.len()).filter(|&i| self.kept[i]).collect();
        latest.sort_by_key(|&i| Reverse(history[self.called[i]].ret));
        let mut kept = vec![false; self.kept.len()];
        // Each attempt reads the whole history.
        self.left = budget.saturating_add(self.called.len() as u64 * ATTEMPTS_MIN);
        for count in RECENT_RESULTS {
            latest.iter().take(count).for_each(|&i| kept[i] = true);
            let left = self.left;
            self.attempt = budget / RECENT_RESULTS.len() as u64;
            if self.is_violated(&kept) == Some(true) {
                self.attempt = attempt(left - self.left);
                self.left = self.left.max(
                    self.attempt
                        .saturating_mul(ATTEMPTS_MIN)
                        .min(self.options.core_max),
                );
                self.kept = kept;
                let is_minimal = self.minimise();
                return Some(self.core(is_minimal));
            }
        }
        None
    }

    /// Tries counterexamples that start shortly before the failing operation, and returns the smallest. The budgets are for
    /// finding their start states, and for the rest.
    fn cut(
        &mut self,
        part: &[usize],
        to_walk: u64,
        to_minimise: u64,
    ) -> Option<Core<M::State, M::Op>> {
        let (plan, mut transitions) = prepare(self.model, self.model.initial(), self.history, part);
        let is_failed = |event: &Event| matches!(event, Event::Call(n) if plan.index[*n as usize] == self.failed);
        let failed = plan.events.iter().position(is_failed)?;
        let mut events: Vec<usize> = (0..=failed)
            .rev()
            .filter(|&at| matches!(plan.events[at], Event::Call(_)))
            .take(CUT_CALLS_MAX)
            .collect();
        events.reverse();
        let mut allowance = Allowance::new(self.options, to_walk);
        let cuts = find_cuts(&plan, &mut transitions, &events, &mut allowance);
        self.left = to_minimise;
        let mut best: Option<Core<M::State, M::Op>> = None;
        let mut distance_min = 0;
        for Cut { event, starts } in cuts.into_iter().rev() {
            if failed - event < distance_min {
                continue;
            }
            distance_min = 4 * (failed - event + 1);
            let start = |(state, done): &(u32, Vec<u32>)| Start {
                state: transitions.state(*state).clone(),
                done: done.iter().map(|&n| plan.index[n as usize]).collect(),
            };
            self.starts = starts.iter().map(start).collect();
            // Operations that returned before the cut are already part of every start state.
            let mut is_past = vec![false; plan.index.len()];
            for event in &plan.events[..event] {
                if let Event::Return(number) = *event {
                    is_past[number as usize] = true;
                }
            }
            let rest = plan
                .index
                .iter()
                .zip(is_past)
                .filter(|(_, is_past)| !is_past);
            let rest: Vec<_> = rest.map(|(index, _)| *index).collect();
            if !self.begin_violated(&rest) {
                continue;
            }
            let is_minimal = self.minimise();
            let core = self.core(is_minimal);
            if core.results() <= CUT_CORE_TARGET {
                return Some(core);
            }
            if best
                .as_ref()
                .is_none_or(|best| core.results() < best.results())
            {
                best = Some(core);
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
    /// `None` if the budget is exhausted, or the model panics.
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
        for start in self.needed_starts(&core) {
            // Preparing an operation costs about half as much as a search state.
            self.left = self.left.saturating_sub(core.len() as u64 / 2);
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
            let (plan, mut transitions) =
                prepare(self.model, start.state.clone(), &operations, &part);
            // Without some writes, an order can reach states that the history cannot, and the model may not expect them.
            let attempt = AssertUnwindSafe(|| search(&plan, &mut transitions, &mut allowance));
            let found = catch_unwind(attempt);
            self.left -= limit - allowance.left;
            if let Ok(SearchResult::Exhausted { .. }) = found {
                let mut allowance = Allowance::new(self.options, self.reuse_budget);
                let is_refuted =
                    refute_with_reuse(&plan, &mut transitions, &mut allowance).is_some();
                self.reuse_budget = allowance.left;
                if is_refuted {
                    continue;
                }
            }
            match found.ok()? {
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
                if self.left == 0 {
                    return false;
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
            if size <= 1 && !progress {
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
            starts: self.needed_starts(&operations),
            operations,
            is_minimal,
        }
    }

    /// The starts that matter for these operations. A start is redundant if another has the same state, and differs only in
    /// that operations without results are still to come, since those need not take effect.
    fn needed_starts(&self, operations: &[CoreOperation<M::Op>]) -> Vec<Start<M::State>> {
        let find = |index: &usize| operations.iter().find(|core| core.index == *index);
        let is_optional =
            |index: &usize| find(index).is_none_or(|core| core.operation.ret.is_none());
        let covers = |wider: &Start<M::State>, other: &Start<M::State>| {
            wider.state == other.state
                && wider.done.iter().all(|index| other.done.contains(index))
                && other
                    .done
                    .iter()
                    .all(|index| wider.done.contains(index) || is_optional(index))
        };
        let mut needed: Vec<Start<M::State>> = Vec::new();
        for start in &self.starts {
            let mut start = start.clone();
            start.done.retain(|index| find(index).is_some());
            if !needed.iter().any(|other| covers(other, &start)) {
                needed.retain(|other| !covers(&start, other));
                needed.push(start);
            }
        }
        needed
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

impl<State> Start<State> {
    fn initial(model: &impl Model<State = State>) -> Self {
        Self {
            state: model.initial(),
            done: Vec::new(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoreOperation<Op> {
    /// The operation's index in the history.
    pub index: usize,
    /// The operation. It has no return if its result is not needed for the proof.
    pub operation: Operation<Op>,
}
