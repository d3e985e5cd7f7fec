//! Checks the independent parts of a history, such as one per key: by cheap and exact methods first, and by a search last.

use super::budget::{Exhausted, is_raised};
use super::methods::{Decision, Refutation};
use super::replay::{merge, replay_parts};
use super::rounds::{PartResult, search_in_rounds};
use super::witness::Witness;
use super::{Model, Operation, Options, Verdict};

/// A verdict, with what only gauntlet's reports need.
#[non_exhaustive]
pub struct Checked<State, Op> {
    pub verdict: Verdict<State, Op>,
    /// Set if a violation was found without a search.
    pub refutation: Option<Refutation>,
    /// An operation of the first part that the search left open, and the limit that it reached.
    pub exhausted: Option<(usize, Exhausted)>,
    /// The operation of that part that no order had included when the search ended.
    pub stuck_at: Option<usize>,
}

impl<State, Op> From<Verdict<State, Op>> for Checked<State, Op> {
    fn from(verdict: Verdict<State, Op>) -> Self {
        Self {
            verdict,
            refutation: None,
            exhausted: None,
            stuck_at: None,
        }
    }
}

/// Checks a history, whose operations may come in any order.
pub fn check<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    options: &Options,
) -> Verdict<M::State, M::Op> {
    let mut checked = check_parts(model, history, &partition(model, history, options), options);
    if let (Verdict::Inconclusive { why, .. }, Some(index)) =
        (&mut checked.verdict, checked.stuck_at)
    {
        *why += &format!(", with the search stuck at operation {index}");
    }
    checked.verdict
}

pub(super) fn partition<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    options: &Options,
) -> Vec<Vec<usize>> {
    if options.partition {
        model.partition(history)
    } else {
        vec![(0..history.len()).collect()]
    }
}

/// Like [`check`], for parts that each start from the model's initial state.
pub fn check_parts<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    parts: &[Vec<usize>],
    options: &Options,
) -> Checked<M::State, M::Op> {
    let inconclusive = |reached, why| Checked::from(Verdict::Inconclusive { reached, why });
    match find_order(model, history, parts, options) {
        Ok(order) => Verdict::Holds { order }.into(),
        Err(NoOrder::Refuted { part, refutation }) => {
            let (witness, refutation) =
                Witness::of_refutation(model, history, part, refutation, options);
            Checked {
                refutation: Some(refutation),
                ..Verdict::Violated { witness }.into()
            }
        }
        Err(NoOrder::DeadEnd {
            part,
            operation,
            survivors,
            work,
        }) => {
            let witness =
                Witness::of_dead_end(model, history, part, operation, survivors, work, options);
            Verdict::Violated { witness }.into()
        }
        Err(NoOrder::Exhausted {
            part,
            reached,
            stuck_at,
            why,
        }) => Checked {
            stuck_at,
            exhausted: part.first().map(|index| (*index, why)),
            ..inconclusive(reached, why.why())
        },
        Err(NoOrder::Invalid(why)) => inconclusive(0, why),
    }
}

pub(super) enum NoOrder<'a, S> {
    Refuted {
        part: &'a [usize],
        refutation: Refutation,
    },
    DeadEnd {
        part: &'a [usize],
        operation: usize,
        survivors: Vec<(S, Vec<usize>)>,
        work: u64,
    },
    Exhausted {
        part: &'a [usize],
        reached: usize,
        stuck_at: Option<usize>,
        why: Exhausted,
    },
    Invalid(String),
}

pub(super) fn find_order<'a, M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    parts: &'a [Vec<usize>],
    options: &Options,
) -> Result<Vec<usize>, NoOrder<'a, M::State>> {
    validate(history).map_err(NoOrder::Invalid)?;

    // First the data type's exact method, and failing that, its pass that can only refute.
    let start = model.initial();
    let mut orders: Vec<Vec<usize>> = Vec::new();
    let mut open = Vec::new();
    for part in parts {
        if is_raised(options.stop) {
            let reached = orders.iter().map(Vec::len).sum();
            let why = Exhausted::Stopped;
            return Err(NoOrder::Exhausted {
                part,
                reached,
                stuck_at: None,
                why,
            });
        }
        match decide_or_refute(model, &start, part.iter().map(|index| &history[*index])) {
            Some(Decision::Order(order)) => {
                orders.push(order.into_iter().map(|at| part[at]).collect())
            }
            Some(Decision::Refuted(refutation)) => {
                let refutation = refutation.renumber(part);
                return Err(NoOrder::Refuted { part, refutation });
            }
            None => open.push(part.as_slice()),
        }
    }

    // Then the search, for the parts that are left.
    let mut exhausted = None;
    let mut partly_ordered = 0;
    for (&part, result) in open
        .iter()
        .zip(search_in_rounds(model, history, &open, options))
    {
        match result {
            PartResult::Order(order) => orders.push(order),
            PartResult::DeadEnd {
                operation,
                survivors,
                work,
            } => {
                return Err(NoOrder::DeadEnd {
                    part,
                    operation,
                    survivors,
                    work,
                });
            }
            PartResult::Exhausted {
                reached,
                stuck_at,
                why,
            } => {
                partly_ordered += reached;
                exhausted.get_or_insert((part, stuck_at, why));
            }
        }
    }
    if let Some((part, stuck_at, why)) = exhausted {
        let reached = partly_ordered + orders.iter().map(Vec::len).sum::<usize>();
        return Err(NoOrder::Exhausted {
            part,
            reached,
            stuck_at,
            why,
        });
    }

    // Last, the model replays the order, whichever method has found it.
    let order = merge(orders, |index| history[index].call);
    match replay_parts(model, history, parts, &order) {
        Ok(()) => Ok(order),
        Err(why) => Err(NoOrder::Invalid(format!(
            "the order found does not replay: {why}; check that no read-only operation changes the state"
        ))),
    }
}

pub(super) fn decide_or_refute<'a, M: Model<Op: 'a>>(
    model: &M,
    start: &M::State,
    operations: impl IntoIterator<Item = &'a Operation<M::Op>>,
) -> Option<Decision> {
    let operations: Vec<_> = operations.into_iter().collect();
    // The methods take the latest time for "never".
    let is_latest =
        |operation: &&Operation<M::Op>| operation.ret.unwrap_or(operation.call) == u64::MAX;
    if operations.iter().any(is_latest) {
        let ranked = replace_times_by_ranks(&operations);
        return decide_in_time(model, start, &ranked.iter().collect::<Vec<_>>());
    }
    decide_in_time(model, start, &operations)
}

fn decide_in_time<M: Model>(
    model: &M,
    start: &M::State,
    operations: &[&Operation<M::Op>],
) -> Option<Decision> {
    let refute = || model.refute(start, operations).map(Decision::Refuted);
    model.decide(start, operations).or_else(refute)
}

fn replace_times_by_ranks<Op: Clone>(operations: &[&Operation<Op>]) -> Vec<Operation<Op>> {
    let mut times: Vec<u64> = operations.iter().map(|operation| operation.call).collect();
    times.extend(operations.iter().filter_map(|operation| operation.ret));
    times.sort_unstable();
    let rank = |time: u64| times.partition_point(|other| *other < time) as u64;
    let ranked = operations.iter().map(|operation| Operation {
        op: operation.op.clone(),
        call: rank(operation.call),
        ret: operation.ret.map(rank),
    });
    ranked.collect()
}

fn validate<Op>(history: &[Operation<Op>]) -> Result<(), String> {
    let is_backwards =
        |operation: &Operation<Op>| operation.ret.is_some_and(|ret| ret < operation.call);
    if let Some(index) = history.iter().position(is_backwards) {
        return Err(format!("operation {index} returns before it is called"));
    }
    if u32::try_from(history.len()).is_err() {
        return Err("the history has more than 2^32 operations".to_owned());
    }
    Ok(())
}
