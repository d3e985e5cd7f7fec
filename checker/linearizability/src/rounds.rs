//! Shares the search's budget among the parts of a history, so that a hard part hides no violation in another.
//!
//! Every open part gets a budget in proportion to its size, which grows from round to round. Each round starts afresh,
//! so only the running searches hold memory, and the result does not depend on how threads are scheduled.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::budget::{Allowance, Exhausted};
use super::machine::SearchResult;
use super::plan::{BYTES_PER_OPERATION, Plan};
use super::search::search;
use super::{Model, Operation, Options};

/// The first round's number of search states for each operation.
const FIRST_BUDGET: u64 = 128;
const GROWTH: u64 = 4;

/// Operations are numbered by their index in the history.
pub(super) enum PartResult<S> {
    Order(Vec<usize>),
    DeadEnd {
        operation: usize,
        survivors: Vec<(S, Vec<usize>)>,
    },
    Exhausted {
        reached: usize,
        why: Exhausted,
    },
}

/// Returns each part's result. Once one is violated, the others may stay open.
pub(super) fn search_in_rounds<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    parts: &[&[usize]],
    options: &Options,
) -> Vec<PartResult<M::State>> {
    let unsearched = |_| PartResult::Exhausted {
        reached: 0,
        why: Exhausted::Configurations,
    };
    let mut results: Vec<_> = parts.iter().map(unsearched).collect();
    let mut open: Vec<_> = (0..parts.len()).collect();
    let mut threads = options.threads;
    let mut left = options.configurations_max;
    let mut round = 0;
    while !open.is_empty() {
        let size: u64 = open.iter().map(|at| parts[*at].len() as u64).sum();
        let wanted = GROWTH
            .saturating_pow(round)
            .saturating_mul(FIRST_BUDGET * size);
        let is_last = wanted.saturating_mul(GROWTH) > left;
        let budget = if is_last { left } else { wanted };
        let workers = threads.clamp(1, open.len());
        let searched = run_until_violated(&open, workers, |at| {
            let share = u128::from(budget) * parts[at].len() as u128 / u128::from(size.max(1));
            let mut allowance = Allowance::new(options, share as u64);
            allowance.bytes_max /= workers;
            let result = search_part(model, history, parts[at], round, &mut allowance);
            (result, share as u64 - allowance.left)
        });
        let before = std::mem::take(&mut open).len();
        for (at, result, spent) in searched {
            left -= spent;
            results[at] = result;
            match results[at] {
                PartResult::DeadEnd { .. } => return results,
                PartResult::Exhausted {
                    why: Exhausted::Configurations,
                    ..
                } => open.push(at),
                // The part is searched again with all of the memory.
                PartResult::Exhausted {
                    why: Exhausted::Bytes,
                    ..
                } if workers > 1 => {
                    threads = 1;
                    open.push(at);
                }
                PartResult::Order(_) | PartResult::Exhausted { .. } => {}
            }
        }
        // What decided parts have left over may be enough for the others.
        if is_last && open.len() == before {
            break;
        }
        round += 1;
    }
    results
}

/// Searches parts on several threads. Returns, in order, the results and costs of at least all up to the first violated one.
fn run_until_violated<S: Send>(
    parts: &[usize],
    threads: usize,
    search: impl Fn(usize) -> (PartResult<S>, u64) + Sync,
) -> Vec<(usize, PartResult<S>, u64)> {
    let next = AtomicUsize::new(0);
    let work = || {
        let mut results = Vec::new();
        while let Some(&at) = parts.get(next.fetch_add(1, Ordering::Relaxed)) {
            let (result, spent) = search(at);
            if let PartResult::DeadEnd { .. } = result {
                next.store(parts.len(), Ordering::Relaxed);
            }
            results.push((at, result, spent));
        }
        results
    };
    let mut results = std::thread::scope(|scope| {
        let others: Vec<_> = (1..threads).map(|_| scope.spawn(work)).collect();
        let mut results = work();
        for other in others {
            results.extend(
                other
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            );
        }
        results
    });
    results.sort_by_key(|(at, ..)| *at);
    results
}

fn search_part<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    part: &[usize],
    round: u32,
    allowance: &mut Allowance,
) -> PartResult<M::State> {
    if part.len() * BYTES_PER_OPERATION > allowance.bytes_max {
        return PartResult::Exhausted {
            reached: 0,
            why: Exhausted::Bytes,
        };
    }
    let plan = Plan::new(model, model.initial(), history, part);
    let index = |number: u32| plan.index[number as usize];
    let indexes = |numbers: Vec<u32>| numbers.into_iter().map(index).collect();
    match search(&plan, round, allowance) {
        SearchResult::Order(order) => PartResult::Order(indexes(order)),
        SearchResult::DeadEnd(dead_end) => {
            let survivors = dead_end.survivors.into_iter();
            PartResult::DeadEnd {
                operation: index(dead_end.number),
                survivors: survivors
                    .map(|(state, pending)| (state, indexes(pending)))
                    .collect(),
            }
        }
        SearchResult::Exhausted { reached, why } => PartResult::Exhausted { reached, why },
    }
}
