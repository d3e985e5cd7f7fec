//! Extracts an order from a search, and verifies it by replay.

use super::plan::{Event, Kind, Plan};
use super::tables::{Number, TraceNode};
use super::transitions::ModelTransitions;
use super::{Model, Operation};

/// Reconstructs the full order from the writes and unknown-result operations that the search placed, by
/// inserting each read as soon as it is legal.
pub(super) fn unfold<M: Model>(
    plan: &Plan,
    transitions: &ModelTransitions<M>,
    path: &[TraceNode],
) -> Vec<Number> {
    let model = &transitions.model;
    let fits_as_read = |state: &M::State, number: Number| {
        let op = transitions.op(number);
        match plan.kinds[number as usize] {
            Kind::Read { .. } => model.accepts(state, op),
            _ => model.step(state, op).as_ref() == Some(state),
        }
    };
    let mut order = Vec::with_capacity(plan.index.len());
    let mut state = transitions.start.clone();
    let mut waiting: Vec<Number> = Vec::new();
    let mut is_in_path = vec![false; plan.index.len()];
    for placed in path {
        is_in_path[placed.number as usize] = true;
    }
    let mut path = path.iter().peekable();
    for (at, event) in (0..).zip(&plan.events) {
        match *event {
            Event::Call(number) if is_in_path[number as usize] || plan.is_unknown(number) => {}
            Event::Call(number) if fits_as_read(&state, number) => order.push(number),
            Event::Call(number) => waiting.push(number),
            Event::Return(_) => {
                while let Some(placed) = path.next_if(|placed| placed.event == at) {
                    order.push(placed.number);
                    model.apply(&mut state, transitions.op(placed.number));
                    waiting.retain(|&number| {
                        let accepted = fits_as_read(&state, number);
                        if accepted {
                            order.push(number);
                        }
                        !accepted
                    });
                }
            }
        }
    }
    order
}

/// Merges the linearizations of a history's independent parts (such as one per key) into one order. Each operation is
/// assigned the earliest time that is consistent with its own part's linearization. That time lies between the
/// operation's call and return, so sorting by it gives an order that respects real time.
pub(super) fn merge(orders: Vec<Vec<usize>>, call_of: impl Fn(usize) -> u64) -> Vec<usize> {
    if orders.len() == 1 {
        return orders.into_iter().flatten().collect();
    }
    let mut moments = Vec::new();
    for (part, order) in orders.into_iter().enumerate() {
        let mut moment = 0;
        for (position, i) in order.into_iter().enumerate() {
            moment = moment.max(call_of(i));
            moments.push((moment, part, position, i));
        }
    }
    moments.sort_unstable();
    moments.into_iter().map(|(.., i)| i).collect()
}

/// Verifies that an order proves a history linearizable: it contains every operation with a known result,
/// has no duplicates, is legal in the model, and respects real time.
pub fn replay<M: Model>(
    model: &M,
    operations: &[Operation<M::Op>],
    order: &[usize],
) -> Result<(), String> {
    replay_parts(model, operations, &model.partition(operations), order)
}

/// Like [`replay`], with each part starting from the initial state.
pub(super) fn replay_parts<M: Model>(
    model: &M,
    operations: &[Operation<M::Op>],
    parts: &[Vec<usize>],
    order: &[usize],
) -> Result<(), String> {
    let mut place = vec![None; operations.len()];
    let mut latest_call = 0;
    for (position, &i) in order.iter().enumerate() {
        let Some(operation) = operations.get(i) else {
            return Err(format!("there is no operation {i}"));
        };
        if place[i].replace(position).is_some() {
            return Err(format!("operation {i} takes effect twice"));
        }
        latest_call = latest_call.max(operation.call);
        if operation.ret.is_some_and(|ret| ret < latest_call) {
            return Err(format!(
                "operation {i} is ordered after an operation that was called after it returned"
            ));
        }
    }
    let known = |i: usize| operations[i].ret.is_some() && !is_unknown_read(model, &operations[i]);
    if let Some(missing) = (0..operations.len()).find(|&i| place[i].is_none() && known(i)) {
        return Err(format!("operation {missing} is missing"));
    }
    let is_whole = parts.len() == 1;
    for part in parts {
        let placed = if is_whole {
            order.to_vec()
        } else {
            let mut placed: Vec<_> = part
                .iter()
                .copied()
                .filter(|&i| place[i].is_some())
                .collect();
            placed.sort_unstable_by_key(|&i| place[i]);
            placed
        };
        let mut state = model.initial();
        for i in placed {
            let op = &operations[i].op;
            if !model.apply(&mut state, op) {
                return Err(format!("operation {i}: {}", model.refusal(&state, op)));
            }
        }
    }
    Ok(())
}

/// Whether this is a read without a result, which constrains nothing.
fn is_unknown_read<M: Model>(model: &M, operation: &Operation<M::Op>) -> bool {
    operation.ret.is_none() && model.is_read_only(&operation.op)
}
