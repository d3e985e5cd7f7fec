//! Sequential specifications of common objects, for the [generic engine](crate).

mod cas_register;
mod key_value;
mod multi_register;
mod mutex;
mod queue;
mod register;
mod set;
mod versioned_register;

pub use cas_register::{CasRegister, CasRegisterOp};
pub use key_value::{KeyValue, KeyValueOp};
pub use multi_register::{Access, MultiRegister};
pub use mutex::{Mutex, MutexOp};
pub use queue::{Queue, QueueOp};
pub use register::{Register, RegisterOp};
pub use set::{Set, SetOp};
pub use versioned_register::{VersionedOp, VersionedRegister};

use std::collections::BTreeMap;

use crate::methods::register::{Access as RegisterAccess, Effect};
use crate::{Model, Operation};

/// A register's content; `None` before the first write.
pub type Value = Option<i64>;

/// [`Model::step`] for a model that has its own `accepts` and `apply`.
fn step_by_apply<M: Model>(model: &M, state: &M::State, op: &M::Op) -> Option<M::State> {
    let mut next = model.accepts(state, op).then(|| state.clone())?;
    model.apply(&mut next, op).then_some(next)
}

/// The memory of a `BTreeMap` or `BTreeSet`. A node has room for eleven entries and a header, and holds at least five.
fn tree_bytes<Entry>(len: usize) -> usize {
    size_of::<BTreeMap<(), ()>>() + len.div_ceil(5) * (11 * size_of::<Entry>() + 48)
}

fn by_key<'a, T, K: Ord>(operations: &'a [T], key: impl Fn(&'a T) -> K) -> Vec<Vec<usize>> {
    let mut parts: BTreeMap<K, Vec<usize>> = BTreeMap::new();
    for (i, operation) in operations.iter().enumerate() {
        parts.entry(key(operation)).or_default().push(i);
    }
    parts.into_values().collect()
}

/// Views operations as those of a register. `None` if one has no such effect.
fn as_register<Op>(
    operations: &[&Operation<Op>],
    effect: impl Fn(&Op, bool) -> Option<Effect>,
) -> Option<Vec<RegisterAccess>> {
    let mut accesses = Vec::with_capacity(operations.len());
    for &&Operation { ref op, call, ret } in operations {
        let effect = effect(op, ret.is_some())?;
        accesses.push(RegisterAccess { effect, call, ret });
    }
    Some(accesses)
}

/// The indexes of the unknown-result operations that match a predicate.
fn unknown_where<Op>(operations: &[&Operation<Op>], accept: impl Fn(&Op) -> bool) -> Vec<usize> {
    let accepted = |(_, o): &(usize, &&Operation<Op>)| o.ret.is_none() && accept(&o.op);
    operations
        .iter()
        .enumerate()
        .filter(accepted)
        .map(|(i, _)| i)
        .collect()
}
