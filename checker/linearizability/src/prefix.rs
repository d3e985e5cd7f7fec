//! The order that a report draws.

use crate::{Model, Operation, Options, Verdict, check};

/// A legal order of everything that returned before `time`, as indexes into the history. It may include operations that
/// were still pending, with their results [forgotten](Model::forget). `None` if no such order was found.
///
/// For the order up to a violation, pass the return time of [`Witness::operation`](crate::Witness::operation).
pub fn order_before<M: Model>(
    model: &M,
    history: &[Operation<M::Op>],
    time: u64,
    options: &Options,
) -> Option<Vec<usize>> {
    let mut indexes = Vec::new();
    let mut prefix = Vec::new();
    for (index, operation) in history.iter().enumerate() {
        if operation.call >= time {
            continue;
        }
        indexes.push(index);
        let mut operation = operation.clone();
        if operation.ret.take_if(|ret| *ret >= time).is_some() && !model.is_read_only(&operation.op)
        {
            operation.op = model.forget(&operation.op);
        }
        prefix.push(operation);
    }
    match check(model, &prefix, options) {
        Verdict::Holds { order } => Some(order.into_iter().map(|at| indexes[at]).collect()),
        Verdict::Violated { .. } | Verdict::Inconclusive { .. } => None,
    }
}
