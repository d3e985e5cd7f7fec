//! Which lease a key is attached to at any time.
//!
//! Source: `storeTxnWrite.put` and `delete` in etcd's `mvcc/kvstore_txn.go`.

use std::collections::BTreeMap;

use super::{Change, Register};
use crate::checks::in_range;
use crate::history::{
    Bytes, DeleteRequest, PutRequest, Request, Response, TxnOp, TxnOpResponse, TxnRequest,
    TxnResponse,
};
use crate::run::{Class, Op, Run, deletes};

/// For each of `keys`, the lease that writes have attached it to, or 0. Revocations and expiries are not included.
pub(crate) fn attachments<'a>(
    run: &Run<'a>,
    keys: impl Iterator<Item = &'a Bytes>,
) -> BTreeMap<&'a Bytes, Register<i64>> {
    let mut changes = BTreeMap::from_iter(keys.map(|key| (key, vec![Change::initial(0)])));
    if changes.is_empty() {
        return BTreeMap::new();
    }
    if let Some(start) = run.carryover().map(|earlier| &earlier.start) {
        for kv in &start.keys {
            if let Some(changes) = changes.get_mut(&kv.key) {
                changes[0] = Change::possible(kv.lease, start.at, start.at);
            }
        }
    }
    for op in run.ops.iter().filter(|op| op.class != Class::Definite) {
        visit_writes(op, &mut |write| match write {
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

pub(crate) enum Write<'a> {
    Put(&'a PutRequest),
    Delete(&'a DeleteRequest),
}

/// Visits the writes that a request executed, in order. Without a response, visits those of all branches.
pub(crate) fn visit_writes<'a>(op: &Op<'a>, visit: &mut impl FnMut(Write<'a>)) {
    if let (Request::Txn(txn), Some(Response::Txn(response))) = (op.request, op.response()) {
        return visit_branch(txn, response, visit);
    }
    op.request
        .puts()
        .map(Write::Put)
        .chain(deletes(op.request).map(Write::Delete))
        .for_each(visit);
}

fn visit_branch<'a>(
    txn: &'a TxnRequest,
    response: &TxnResponse,
    visit: &mut impl FnMut(Write<'a>),
) {
    for step in txn.taken(response).iter().zip(&response.responses) {
        match step {
            (TxnOp::Put(put), _) => visit(Write::Put(put)),
            (TxnOp::Delete(delete), _) => visit(Write::Delete(delete)),
            (TxnOp::Txn(inner), TxnOpResponse::Txn(response)) => {
                visit_branch(inner, response, visit)
            }
            _ => {}
        }
    }
}
