//! The signature precondition `emptied`: a request deleted all remaining keys. It is found by replaying the
//! acknowledged writes.

use std::collections::BTreeMap;

use super::{SECOND_NS, Trigger, deletes};
use crate::history::{
    Bytes, DeleteRequest, PutRequest, Request, Response, TxnOp, TxnOpResponse, TxnRequest,
    TxnResponse,
};
use crate::model::bounds;
use crate::run::{Op, Run};
use crate::verdict::Finding;

pub(super) fn emptied(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let until = finding.at.unwrap_or(u64::MAX);
    let mut done = Vec::from_iter(run.ops.iter().filter(|op| op.latest() < until));
    done.sort_by_key(|op| op.revision());
    let mut keys = Keys::at_start(run);
    let mut last = None;
    if run.earlier.end.is_some() {
        let mut precedents = run.earlier.ops.iter().filter(|_| keys.0.is_empty());
        last = precedents.rfind(|op| op.response().is_some() && deletes(op.request));
    }
    for op in done {
        let had_keys = !keys.0.is_empty();
        if !keys.apply(op) {
            continue;
        }
        if keys.0.is_empty() {
            last = had_keys.then_some(op).or(last);
        } else if op.call.saturating_add(SECOND_NS) < until {
            // A member that was killed meanwhile may lack the writes of the last second, and no earlier ones.
            last = None;
        }
    }
    let last = last.filter(|op| op.call >= since)?;
    Some(Trigger {
        at: last.call,
        text: format!("a delete of all remaining keys ({})", last.id),
    })
}

/// The first write after which all keys are gone, or go when their leases expire.
pub(super) fn first_emptying<'r, 'a>(run: &'r Run<'a>) -> Option<&'r Op<'a>> {
    let mut done: Vec<_> = run
        .ops
        .iter()
        .filter(|op| op.response().is_some())
        .collect();
    done.sort_by_key(|op| op.revision());
    let mut keys = Keys::at_start(run);
    done.into_iter().find(|op| {
        let had_keys = !keys.0.is_empty();
        keys.apply(op) && had_keys && keys.0.values().all(|lease| *lease != 0)
    })
}

/// The keys that exist after the acknowledged writes so far, each with its lease.
struct Keys(BTreeMap<Bytes, i64>);

impl Keys {
    fn at_start(run: &Run<'_>) -> Self {
        let keys = run.earlier.end.into_iter().flat_map(|end| &end.keys);
        Self(keys.map(|kv| (kv.key.clone(), kv.lease)).collect())
    }

    /// Returns whether the request can have changed a key.
    fn apply(&mut self, op: &Op<'_>) -> bool {
        match (op.request, op.response()) {
            (Request::Put(put), Some(_)) => self.put(put),
            (Request::Delete(delete), Some(Response::Delete(response))) if response.deleted > 0 => {
                self.delete(delete);
            }
            (Request::Txn(txn), Some(Response::Txn(response))) => self.txn(txn, response),
            (Request::LeaseRevoke { id }, Some(_)) => self.0.retain(|_, lease| lease != id),
            _ => return false,
        }
        true
    }

    fn put(&mut self, put: &PutRequest) {
        let lease = self.0.entry(put.key.clone()).or_default();
        if !put.ignore_lease {
            *lease = put.lease;
        }
    }

    fn delete(&mut self, delete: &DeleteRequest) {
        let span = bounds(&delete.key, &delete.range_end).into_iter();
        let gone = span.flat_map(|span| self.0.range::<Bytes, _>(span));
        for key in Vec::from_iter(gone.map(|(key, _)| key.clone())) {
            self.0.remove(&key);
        }
    }

    fn txn(&mut self, txn: &TxnRequest, response: &TxnResponse) {
        for step in txn.taken(response).iter().zip(&response.responses) {
            match step {
                (TxnOp::Put(put), _) => self.put(put),
                (TxnOp::Delete(delete), TxnOpResponse::Delete(response))
                    if response.deleted > 0 =>
                {
                    self.delete(delete);
                }
                (TxnOp::Txn(txn), TxnOpResponse::Txn(response)) => self.txn(txn, response),
                _ => {}
            }
        }
    }
}
