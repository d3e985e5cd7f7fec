//! Proves that a transaction took the wrong branch, with its comparisons and the last known state of their keys.

use checker::history::words::compare;
use checker::history::{
    Bytes, Compare, CompareTarget, KeyValue, Request, Response, TxnOp, TxnOpResponse,
};
use checker::run::Op;
use checker::verdict::Finding;

use super::Proof;
use super::proof::{self, REQUESTS_MAX};
use super::requests::{Focus, SHORT, sender};
use crate::recorded::Recorded;

pub(super) fn prove(recorded: &Recorded<'_>, finding: &Finding) -> Option<Proof> {
    let op = recorded.run.op(finding.cited().last()?)?;
    let (Request::Txn(txn), Some(Response::Txn(response))) = (op.request, op.response()) else {
        return None;
    };
    // The wrong branch may be that of a nested transaction.
    let has_nested = txn
        .taken(response)
        .iter()
        .any(|op| matches!(op, TxnOp::Txn(_)));
    if has_nested || txn.compare.is_empty() {
        return None;
    }
    let shown = &txn.compare[..txn.compare.len().min(REQUESTS_MAX - 1)];
    let mut requests = Vec::new();
    for state in shown
        .iter()
        .filter_map(|comparison| last_state(recorded, op, comparison))
    {
        if !requests.contains(&state) {
            requests.push(state);
        }
    }
    let mut condition: Vec<_> = shown
        .iter()
        .map(|comparison| compare(comparison, SHORT))
        .collect();
    if shown.len() < txn.compare.len() {
        condition.push("…".into());
    }
    let mut wrong = proof::of_op(op, Focus::default()).wrong();
    wrong.text = format!(
        "{} tests {}: {}, store at revision {}",
        sender(op, Focus::default()),
        condition.join(" and "),
        response.succeeded,
        response.header.revision
    );
    requests.push(wrong);
    let lead = format!(
        "After the writes before this transaction, its condition was {}.",
        !response.succeeded
    );
    Some(Proof::new(lead, requests))
}

/// The last acknowledged write of a compared key before the transaction `txn`.
fn last_state(
    recorded: &Recorded<'_>,
    txn: &Op<'_>,
    comparison: &Compare,
) -> Option<proof::Request> {
    if !comparison.range_end.is_empty() {
        return None;
    }
    let write = recorded
        .run
        .ops
        .iter()
        .filter(|op| {
            op.id != txn.id && op.revision() <= txn.revision() && writes(op, &comparison.key)
        })
        .max_by_key(|op| op.revision())?;
    let key = comparison.key.to_string();
    let focus = Focus {
        key: Some(&key),
        revision: true,
        lease: matches!(comparison.target, CompareTarget::Lease(_)),
        ..Focus::default()
    };
    let mut request = proof::of_op(write, focus);
    // A write's response has neither of these fields.
    if matches!(
        comparison.target,
        CompareTarget::Version(_) | CompareTarget::Create(_)
    ) && let Some(kv) = find_read(recorded, &comparison.key, write.revision()?)
    {
        request.text += &format!(
            " (version {}, created at {})",
            kv.version, kv.create_revision
        );
    }
    Some(request)
}

/// Whether a request is known to have put the key, or to have deleted keys in a range that has it.
fn writes(op: &Op<'_>, key: &Bytes) -> bool {
    let covers = |start: &Bytes, end: &Bytes| {
        key == start || key > start && (key < end || end.as_slice() == [0])
    };
    match (op.request, op.response()) {
        (Request::Put(put), Some(_)) => put.key == *key,
        (Request::Delete(delete), Some(Response::Delete(response))) => {
            response.deleted > 0 && covers(&delete.key, &delete.range_end)
        }
        (Request::Txn(txn), Some(Response::Txn(response))) => txn
            .taken(response)
            .iter()
            .zip(&response.responses)
            .any(|executed| match executed {
                (TxnOp::Put(put), _) => put.key == *key,
                (TxnOp::Delete(delete), TxnOpResponse::Delete(response)) => {
                    response.deleted > 0 && covers(&delete.key, &delete.range_end)
                }
                _ => false,
            }),
        _ => false,
    }
}

fn find_read<'a>(recorded: &Recorded<'a>, key: &Bytes, mod_revision: i64) -> Option<&'a KeyValue> {
    recorded.run.ops.iter().find_map(|op| match op.response()? {
        Response::Range(range) => range
            .kvs
            .iter()
            .find(|kv| kv.mod_revision == mod_revision && kv.key == *key && kv.create_revision > 0),
        _ => None,
    })
}
