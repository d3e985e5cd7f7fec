//! Finds contradictions between responses that no request missing from the file could explain.

use std::collections::{HashMap, HashSet};

use checker::history::{Record, Request, Response, TxnOpResponse, TxnResponse};
use checker::model::is_serializable;

/// Whether two acknowledged writes created the same revision, or a response has a lower revision than one
/// that returned before its request was sent.
pub(super) fn is_violated(records: &[Record]) -> bool {
    let mut calls: HashMap<u64, (u64, &Request)> = HashMap::new();
    let mut created: HashSet<i64> = HashSet::new();
    let mut responses: Vec<(u64, u64, i64)> = Vec::new();
    for record in records {
        match record {
            Record::Invoke(invoke) => {
                calls.insert(invoke.id, (invoke.at, &invoke.request));
            }
            Record::Return(end) => {
                let Some((call, request)) = calls.remove(&end.id) else {
                    continue;
                };
                let Some((revision, wrote)) = end
                    .outcome
                    .response()
                    .and_then(|response| ordered(request, response))
                else {
                    continue;
                };
                if wrote && !created.insert(revision) {
                    return true;
                }
                responses.push((call, end.at, revision));
            }
            _ => {}
        }
    }
    let mut by_return = responses.clone();
    by_return.sort_unstable_by_key(|(_, ret, _)| *ret);
    responses.sort_unstable();
    let mut returned = by_return.into_iter().peekable();
    let mut highest = 0;
    responses.into_iter().any(|(call, _, revision)| {
        while let Some((.., before)) = returned.next_if(|(_, ret, _)| *ret < call) {
            highest = highest.max(before);
        }
        revision < highest
    })
}

/// The revision in the response to a linearizable key-value request, and whether the request was a write that created
/// that revision. `None` for other requests, whose revisions do not order them.
fn ordered(request: &Request, response: &Response) -> Option<(i64, bool)> {
    match (request, response) {
        (Request::Range(range), Response::Range(response)) if !range.serializable => {
            Some((response.header.revision, false))
        }
        (Request::Put(_), Response::Put(response)) => Some((response.header.revision, true)),
        (Request::Delete(_), Response::Delete(response)) => {
            Some((response.header.revision, response.deleted > 0))
        }
        (Request::Txn(txn), Response::Txn(response)) if !is_serializable(txn) => {
            Some((response.header.revision, wrote(response)))
        }
        _ => None,
    }
}

fn wrote(txn: &TxnResponse) -> bool {
    txn.responses.iter().any(|response| match response {
        TxnOpResponse::Range(_) => false,
        TxnOpResponse::Put(_) => true,
        TxnOpResponse::Delete(delete) => delete.deleted > 0,
        TxnOpResponse::Txn(inner) => wrote(inner),
    })
}
