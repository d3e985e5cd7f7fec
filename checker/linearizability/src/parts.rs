//! Checks the independent parts of a history (such as one per key) on a bounded number of threads, and merges the
//! verdicts.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::budget::{Allowance, Budget, Exhausted};
use super::machine::{DeadEnd, SearchResult};
use super::plan::{BYTES_PER_OPERATION, Plan};
use super::replay::replay;
use super::search::{SLOTS_MAX, search};
use super::witness::Witness;
use super::{Model, Operation, Options, Verdict};

enum PartResult<S> {
    Order(Vec<usize>),
    DeadEnd {
        operation: usize,
        survivors: Vec<(S, Vec<usize>)>,
    },
    Inconclusive {
        reached: usize,
        why: String,
    },
}

/// Checks a history, whose operations may come in any order.
pub fn check<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    options: &Options,
) -> Verdict<M::State, M::Op> {
    let backwards = |o: &Operation<M::Op>| o.ret.is_some_and(|ret| ret < o.call);
    if let Some(i) = history.iter().position(backwards) {
        return inconclusive(0, format!("operation {i} returns before it is called"));
    }
    if u32::try_from(history.len()).is_err() {
        return inconclusive(0, "the history has more than 2^32 operations".to_owned());
    }
    let mut parts = if options.partition {
        model.partition(history)
    } else {
        vec![(0..history.len()).collect()]
    };
    parts.sort_by_key(|part| std::cmp::Reverse(part.len()));

    let threads = options.threads.clamp(1, parts.len().max(1));
    let budget = Budget::new(options, options.configurations_max, threads);
    let results = check_parts(model, history, &parts, &budget, threads);
    conclude(model, history, &parts, results, options)
}

fn inconclusive<S, O>(reached: usize, why: String) -> Verdict<S, O> {
    Verdict::Inconclusive { reached, why }
}

fn check_parts<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    parts: &[Vec<usize>],
    budget: &Budget,
    threads: usize,
) -> Vec<Option<PartResult<M::State>>> {
    let next = AtomicUsize::new(0);
    let results = Mutex::new(Vec::new());
    results
        .lock()
        .expect("lock poisoned")
        .resize_with(parts.len(), || None);
    let work = || {
        loop {
            let position = next.fetch_add(1, Ordering::Relaxed);
            let Some(part) = parts.get(position) else {
                break;
            };
            let result = check_part(model, history, part, budget);
            if matches!(result, Some(PartResult::DeadEnd { .. })) {
                budget.moot.store(true, Ordering::Relaxed);
            }
            results.lock().expect("lock poisoned")[position] = result;
        }
    };
    if threads == 1 {
        work();
    } else {
        std::thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(work);
            }
        });
    }
    results.into_inner().expect("lock poisoned")
}

fn check_part<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    part: &[usize],
    budget: &Budget,
) -> Option<PartResult<M::State>> {
    if part.len() * BYTES_PER_OPERATION > budget.bytes_per_part {
        let why = Exhausted::Bytes.why().to_owned();
        return Some(PartResult::Inconclusive { reached: 0, why });
    }
    let plan = Plan::new(model, model.initial(), history, part);
    let at = |number: u32| plan.index[number as usize];
    let Some(found) = search(&plan, &mut Allowance::new(budget)) else {
        let why = format!("more than {SLOTS_MAX} operations are pending at the same time");
        return Some(PartResult::Inconclusive { reached: 0, why });
    };
    Some(match found {
        SearchResult::Order(order) => PartResult::Order(order.into_iter().map(at).collect()),
        SearchResult::DeadEnd(DeadEnd { number, survivors }) => PartResult::DeadEnd {
            operation: at(number),
            survivors: survivors
                .into_iter()
                .map(|(state, pending)| (state, pending.into_iter().map(at).collect()))
                .collect(),
        },
        SearchResult::Exhausted {
            why: Exhausted::Moot,
            ..
        } => return None,
        SearchResult::Exhausted { reached, why } => PartResult::Inconclusive {
            reached,
            why: why.why().to_owned(),
        },
    })
}

fn conclude<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    parts: &[Vec<usize>],
    results: Vec<Option<PartResult<M::State>>>,
    options: &Options,
) -> Verdict<M::State, M::Op> {
    let mut orders = Vec::new();
    let mut open: Option<(usize, String)> = None;
    for (part, result) in parts.iter().zip(results) {
        match result {
            Some(PartResult::Order(order)) => orders.push(order),
            Some(PartResult::DeadEnd {
                operation,
                survivors,
            }) => {
                let witness = Witness::new(model, history, part, operation, survivors, options);
                return Verdict::Violated { witness };
            }
            Some(PartResult::Inconclusive { reached, why }) => {
                let before = open.take().map_or(0, |(reached, _)| reached);
                open = Some((before + reached, why));
            }
            None => {}
        }
    }
    if let Some((reached, why)) = open {
        let settled: usize = orders.iter().map(Vec::len).sum();
        return inconclusive(settled + reached, why);
    }
    let order = merge(history, orders);
    match replay(model, history, &order) {
        Ok(()) => Verdict::Holds { order },
        Err(why) => inconclusive(
            order.len(),
            format!("the order found does not replay: {why}"),
        ),
    }
}

/// Merges the linearizations of a history's independent parts (such as one per key) into one order. Each operation is
/// assigned the earliest time that is consistent with its own part's linearization. That time lies between the
/// operation's call and return, so sorting by it gives an order that respects real time.
fn merge<Op>(history: &[Operation<Op>], orders: Vec<Vec<usize>>) -> Vec<usize> {
    if orders.len() == 1 {
        return orders.into_iter().flatten().collect();
    }
    let mut moments = Vec::new();
    for (part, order) in orders.into_iter().enumerate() {
        let mut moment = 0;
        for (position, i) in order.into_iter().enumerate() {
            moment = moment.max(history[i].call);
            moments.push((moment, part, position, i));
        }
    }
    moments.sort_unstable();
    moments.into_iter().map(|(.., i)| i).collect()
}
