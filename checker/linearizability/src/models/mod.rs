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

use crate::Operation;

/// A register's content; `None` before the first write.
pub type Value = Option<i64>;

fn by_key<Op, K: Ord>(operations: &[Operation<Op>], key: impl Fn(&Op) -> K) -> Vec<Vec<usize>> {
    let mut parts: BTreeMap<K, Vec<usize>> = BTreeMap::new();
    for (i, operation) in operations.iter().enumerate() {
        parts.entry(key(&operation.op)).or_default().push(i);
    }
    parts.into_values().collect()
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
