//! The proof that a history is not linearizable.

use super::methods::{Decision, Refutation};
use super::parts::decide_or_refute;
use super::prefix::Prefix;
use super::shrink::{Core, CoreOperation, Start, shrink_dead_end, shrink_refutation};
use super::{Model, Operation, Options, StartingAt};

#[derive(Clone, Debug, PartialEq)]
pub struct Witness<State, Op> {
    /// The history index of the operation that no order can include. Its result is part of the
    /// [counterexample](Self::core). Everything that returned before it can be ordered, unless that depends on its result
    /// or on how many operations with unknown results there are.
    pub operation: usize,
    /// The first few states that are reachable just before that operation. Empty if the violation was found without a
    /// full search, and a short one finds no order up to it.
    pub survivors: Vec<Survivor<State>>,
    /// A small counterexample: operations that are not linearizable on their own, in call order. A few keep their
    /// results; the other writes have theirs erased, and the other reads are dropped. This preserves every legal order,
    /// so the counterexample proves the violation, and [`check`](super::check) rejects it by itself.
    pub core: Vec<CoreOperation<Op>>,
    /// The states in which the counterexample can start; never empty. This is the initial state or, if that gives a
    /// smaller counterexample, all states reachable at some point in the history. It is violated from each of them.
    pub starts: Vec<Start<State>>,
    /// Whether every result in the counterexample is needed. False if the shrinking budget was exhausted.
    pub is_minimal: bool,
}

/// A state that was reachable just before the failing operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survivor<State> {
    pub state: State,
    /// The pending operations, each with the reason why it cannot come next. The failing operation is first.
    pub pending: Vec<Refused>,
}

/// A pending operation, and why it does not lead to a legal order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    pub operation: usize,
    /// The model's explanation, or `None` if the operation was legal but led to a dead end.
    pub refusal: Option<String>,
}

const PENDING_MAX: usize = 32;

/// The number of search states that may be spent on a state before a violation that is already proven.
const SURVIVOR_BUDGET: u64 = 100_000;

impl Refutation {
    /// Keeps the operations that have results, each once and in call order. Returns the one that is impossible.
    fn normalize<Op>(&mut self, history: &[Operation<Op>]) -> usize {
        for list in [&mut self.cited, &mut self.context] {
            list.retain(|index| history[*index].ret.is_some());
            list.sort_by_key(|index| (history[*index].call, *index));
            list.dedup();
        }
        self.context.retain(|index| !self.cited.contains(index));
        let last = self.cited.iter().max_by_key(|index| history[**index].ret);
        self.culprit
            .or(last.copied())
            .expect("a refutation cites a result")
    }

    /// Bisects for the first violation that needs no search, and returns it with its impossible operation.
    fn earliest<M: Model>(
        mut self,
        model: &M,
        history: &[Operation<M::Op>],
        part: &[usize],
    ) -> (Self, usize) {
        let mut returns: Vec<_> = part
            .iter()
            .filter_map(|index| history[*index].ret)
            .collect();
        returns.sort_unstable();
        returns.dedup();
        let position =
            |index: usize| returns.partition_point(|ret| Some(*ret) < history[index].ret);
        let mut culprit = self.normalize(history);
        // No violation is known before the return at this position.
        let mut clean = 0;
        // Most histories have only one violation.
        let mut probe = position(culprit);
        while clean < probe {
            let prefix = Prefix::before(model, history, part.iter().copied(), returns[probe]);
            if let Some(Decision::Refuted(earlier)) =
                decide_or_refute(model, &model.initial(), &prefix.operations)
            {
                self = earlier.renumber(&prefix.indexes);
                let is_known = |index: &usize| history[*index].ret < Some(returns[probe]);
                self.cited.retain(is_known);
                self.context.retain(is_known);
                culprit = self.normalize(history);
            } else {
                clean = probe;
            }
            probe = (clean + position(culprit)).div_ceil(2);
        }
        (self, culprit)
    }
}

impl<State, Op> Witness<State, Op> {
    /// The operations of the counterexample that may still take effect, or never. Those that every start has applied are past.
    #[doc(hidden)]
    pub fn optional_operations(&self) -> Vec<&CoreOperation<Op>> {
        let is_past = |index| self.starts.iter().all(|start| start.done.contains(index));
        let core = self.core.iter();
        core.filter(|core| core.operation.ret.is_none() && !is_past(&core.index))
            .collect()
    }
}

impl<State: Clone, Op: Clone> Witness<State, Op> {
    fn new<M: Model<State = State, Op = Op>>(
        model: &M,
        history: &[Operation<Op>],
        part: &[usize],
        operation: usize,
        survivors: Vec<(State, Vec<usize>)>,
        core: Core<State, Op>,
    ) -> Self {
        let studied: Vec<_> = part.iter().map(|&i| &history[i]).collect();
        let studied = model.study(&model.initial(), &studied);
        let survivors = survivors
            .into_iter()
            .map(|(state, mut pending)| {
                pending.sort_by_key(|&i| i != operation);
                pending.truncate(PENDING_MAX);
                let refused = |&i: &usize| Refused {
                    operation: i,
                    refusal: (!studied.accepts(&state, &history[i].op))
                        .then(|| studied.refusal(&state, &history[i].op)),
                };
                let pending = pending.iter().map(refused).collect();
                Survivor { state, pending }
            })
            .collect();
        Self {
            operation,
            survivors,
            core: core.operations,
            starts: core.starts,
            is_minimal: core.is_minimal,
        }
    }

    /// `work` is the number of search states that it took to reach the dead end at `operation`.
    pub(super) fn of_dead_end<M: Model<State = State, Op = Op>>(
        model: &M,
        history: &[Operation<Op>],
        part: &[usize],
        mut operation: usize,
        mut survivors: Vec<(State, Vec<usize>)>,
        work: u64,
        options: &Options,
    ) -> Self {
        let core = shrink_dead_end(model, history, part, operation, work, options);
        if !core.has_result_of(operation) {
            // The search was stuck because of a result that only came later, and shrinking has kept that one.
            operation = core.last_result().unwrap_or(operation);
            survivors.clear();
        }
        if survivors.is_empty() {
            survivors = find_survivor(model, history, part, operation, options);
        }
        Self::new(model, history, part, operation, survivors, core)
    }

    pub(super) fn of_refutation<M: Model<State = State, Op = Op>>(
        model: &M,
        history: &[Operation<Op>],
        part: &[usize],
        refutation: Refutation,
        options: &Options,
    ) -> (Self, Refutation) {
        let (refutation, operation) = refutation.earliest(model, history, part);
        let survivors = find_survivor(model, history, part, operation, options);
        let core = shrink_refutation(model, history, part, operation, &refutation, options);
        let witness = Self::new(model, history, part, operation, survivors, core);
        (witness, refutation)
    }

    /// The counterexample as standalone histories, one per start state. None of them is linearizable.
    pub fn core_histories<M: Model<State = State, Op = Op>>(
        &self,
        model: &M,
    ) -> Vec<(StartingAt<M>, Vec<Operation<Op>>)> {
        let history = |start: &Start<State>| {
            let model = StartingAt {
                model: model.clone(),
                state: start.state.clone(),
            };
            let core = self.core.iter().filter(|c| !start.done.contains(&c.index));
            (model, core.map(|c| c.operation.clone()).collect())
        };
        self.starts.iter().map(history).collect()
    }
}

/// A state just before an operation returns, if a short search finds an order up to there.
fn find_survivor<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    part: &[usize],
    operation: usize,
    options: &Options,
) -> Vec<(M::State, Vec<usize>)> {
    let time = history[operation].ret.unwrap_or(u64::MAX);
    let prefix = Prefix::before(model, history, part.iter().copied(), time);
    let brief = Options {
        configurations_max: options.core_max.min(SURVIVOR_BUDGET),
        ..*options
    };
    let survivor = prefix.order(model, &brief).map(|order| {
        let mut state = model.initial();
        for at in order {
            model.apply(&mut state, &prefix.operations[at].op);
        }
        (state, vec![operation])
    });
    survivor.into_iter().collect()
}
