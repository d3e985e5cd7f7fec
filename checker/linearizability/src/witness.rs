//! The proof that a history is not linearizable.

use super::shrink::{CoreOperation, Start, shrink};
use super::{Model, Operation, Options, StartingAt};

#[derive(Clone, Debug, PartialEq)]
pub struct Witness<State, Op> {
    /// The history index of the operation that no order can include; everything that returned before it can
    /// be ordered. After a depth-first search, this is the operation that ends the longest order.
    pub operation: usize,
    /// The first few states that are reachable just before that operation.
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

impl<State: Clone, Op: Clone> Witness<State, Op> {
    pub(super) fn new<M: Model<State = State, Op = Op>>(
        model: &M,
        history: &[Operation<Op>],
        part: &[usize],
        operation: usize,
        survivors: Vec<(State, Vec<usize>)>,
        options: &Options,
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
        let core = shrink(model, history, part, operation, options);
        Self {
            operation,
            survivors,
            core: core.operations,
            starts: core.starts,
            is_minimal: core.is_minimal,
        }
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
