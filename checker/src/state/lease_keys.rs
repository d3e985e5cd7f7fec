//! Which lease a key is attached to at any time.
//!
//! Source: `storeTxnWrite.put` and `delete` in etcd's `mvcc/kvstore_txn.go`.

use std::collections::BTreeMap;

use super::{Change, Register};
use crate::history::Bytes;
use crate::model::in_range;
use crate::run::{Class, Run, Write};

/// For each of `keys`, the lease that writes have attached it to, or 0. Revocations and expiries are not included.
pub(crate) fn attachments<'a>(
    run: &Run<'a>,
    keys: impl Iterator<Item = &'a Bytes>,
) -> BTreeMap<&'a Bytes, Register<i64>> {
    let mut changes = BTreeMap::from_iter(keys.map(|key| (key, vec![Change::initial(0)])));
    if changes.is_empty() {
        return BTreeMap::new();
    }
    if let Some(start) = run.earlier.end {
        for kv in &start.keys {
            if let Some(changes) = changes.get_mut(&kv.key) {
                changes[0] = Change::possible(kv.lease, start.at, start.at);
            }
        }
    }
    for op in run.ops.iter().filter(|op| op.class != Class::Definite) {
        op.visit_writes(&mut |write, _| match write {
            Write::Put(put) => {
                if let Some(changes) = changes.get_mut(&put.key).filter(|_| !put.ignore_lease) {
                    changes.push(Change::by(op, put.lease));
                }
            }
            Write::Delete(delete) => changes
                .range_mut::<Bytes, _>(&delete.key..)
                .take_while(|(key, _)| in_range(key, &delete.key, &delete.range_end))
                .for_each(|(_, changes)| changes.push(Change::by(op, 0))),
        });
    }
    changes
        .into_iter()
        .map(|(key, changes)| (key, Register::from_iter(changes)))
        .collect()
}
