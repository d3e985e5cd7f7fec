//! The history as it was known at some time, which gives the order up to a violation.

use crate::parts::{find_order, partition};
use crate::{Model, Operation, Options};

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
    let prefix = Prefix::before(model, history, 0..history.len(), time);
    let order = prefix.order(model, options)?;
    Some(order.into_iter().map(|at| prefix.indexes[at]).collect())
}

pub(super) struct Prefix<Op> {
    pub(super) operations: Vec<Operation<Op>>,
    /// Each operation's index in the history.
    pub(super) indexes: Vec<usize>,
}

impl<Op: Clone> Prefix<Op> {
    pub(super) fn before<M: Model<Op = Op>>(
        model: &M,
        history: &[Operation<Op>],
        part: impl Iterator<Item = usize>,
        time: u64,
    ) -> Self {
        let indexes: Vec<_> = part.filter(|index| history[*index].call < time).collect();
        let as_known = |index: &usize| {
            let mut operation = history[*index].clone();
            if operation.ret.take_if(|ret| *ret >= time).is_some()
                && !model.is_read_only(&operation.op)
            {
                operation.op = model.forget(&operation.op);
            }
            operation
        };
        Self {
            operations: indexes.iter().map(as_known).collect(),
            indexes,
        }
    }

    pub(super) fn order<M: Model<Op = Op>>(
        &self,
        model: &M,
        options: &Options,
    ) -> Option<Vec<usize>> {
        let parts = partition(model, &self.operations, options);
        find_order(model, &self.operations, &parts, options).ok()
    }
}
