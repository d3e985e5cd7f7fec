//! Shares the search's budget among the parts of a history, so that a hard part hides no violation in another.
//!
//! Every open part gets a budget in proportion to its size, which grows from round to round. Each round starts afresh,
//! so only the running searches hold memory, and the result does not depend on how threads are scheduled. The second
//! round makes another [`Guess`] at the order. From then on, each round first tries to [refute](refute_with_reuse) the part.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::budget::{Allowance, Exhausted};
use super::machine::SearchResult;
use super::plan::{BYTES_PER_OPERATION, Guess};
use super::replay::unfold;
use super::search::{refute_with_reuse, search};
use super::transitions::prepare;
use super::{Model, Operation, Options};

/// The first round's number of search states for each operation.
const FIRST_BUDGET: u64 = 64;
const GROWTH: u64 = 4;

/// Operations are numbered by their index in the history.
pub(super) enum PartResult<S> {
    Order(Vec<usize>),
    DeadEnd {
        operation: usize,
        survivors: Vec<(S, Vec<usize>)>,
        /// The number of search states that the proof took.
        work: u64,
    },
    Exhausted {
        reached: usize,
        stuck_at: Option<usize>,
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
        stuck_at: None,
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
        let is_last = (round > 1 && open.len() == 1) || wanted.saturating_mul(GROWTH) > left;
        let guess = if round == 1 && !is_last {
            Guess::End
        } else {
            Guess::Middle
        };
        let budget = if is_last { left } else { wanted };
        let workers = threads.clamp(1, open.len());
        let searched: Vec<_> = open.iter().map(|_| OnceLock::new()).collect();
        run_until_violated(open.len(), workers, &|position| {
            let part = parts[open[position]];
            let share = u128::from(budget) * part.len() as u128 / u128::from(size.max(1));
            let mut allowance = Allowance::new(options, share as u64);
            allowance.bytes_max /= workers;
            let result = search_part(
                model,
                history,
                part,
                guess,
                round > 0 || is_last,
                &mut allowance,
            );
            let is_violated = matches!(result, PartResult::DeadEnd { .. });
            searched[position].get_or_init(|| (result, share as u64 - allowance.left));
            is_violated
        });
        let before = open.len();
        for (at, searched) in std::mem::take(&mut open).into_iter().zip(searched) {
            let (result, spent) = searched.into_inner().expect("no earlier part is violated");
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

/// Calls `is_violated` with each number below `count`, on several threads. Numbers after a violated one may be skipped.
fn run_until_violated(count: usize, threads: usize, is_violated: &(dyn Fn(usize) -> bool + Sync)) {
    let next = AtomicUsize::new(0);
    let work = || {
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= count {
                break;
            }
            if is_violated(number) {
                next.store(count, Ordering::Relaxed);
            }
        }
    };
    std::thread::scope(|scope| {
        let others: Vec<_> = (1..threads).map(|_| scope.spawn(work)).collect();
        work();
        for other in others {
            other
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
    });
}

fn search_part<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    part: &[usize],
    guess: Guess,
    tries_reuse: bool,
    allowance: &mut Allowance,
) -> PartResult<M::State> {
    if part.len() * BYTES_PER_OPERATION > allowance.bytes_max {
        return PartResult::Exhausted {
            reached: 0,
            stuck_at: None,
            why: Exhausted::Bytes,
        };
    }
    let (mut plan, mut transitions) = prepare(model, model.initial(), history, part);
    plan.guess = guess;
    let index = |number: u32| plan.index[number as usize];
    let indexes = |numbers: Vec<u32>| numbers.into_iter().map(index).collect();
    let budget = allowance.left;
    if tries_reuse && let Some(dead_end) = refute_with_reuse(&plan, &mut transitions, allowance) {
        return PartResult::DeadEnd {
            operation: index(dead_end.number),
            work: budget - allowance.left,
            // Its states may be impossible.
            survivors: Vec::new(),
        };
    }
    match search(&plan, &mut transitions, allowance) {
        SearchResult::Order(path) => PartResult::Order(indexes(unfold(&plan, &transitions, &path))),
        SearchResult::DeadEnd(dead_end) => {
            let survivors = dead_end.survivors.into_iter();
            PartResult::DeadEnd {
                operation: index(dead_end.number),
                work: budget - allowance.left,
                survivors: survivors
                    .map(|(state, pending)| (transitions.state(state).clone(), indexes(pending)))
                    .collect(),
            }
        }
        SearchResult::Exhausted {
            reached,
            stuck_at,
            why,
        } => PartResult::Exhausted {
            reached,
            stuck_at: stuck_at.map(index),
            why,
        },
    }
}
