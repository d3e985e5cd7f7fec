//! The puts and deletes that a request executed.

use super::Op;
use crate::history::{
    DeleteRequest, PutRequest, Request, Response, TxnOp, TxnOpResponse, TxnRequest, TxnResponse,
};

pub(crate) enum Write<'a> {
    Put(&'a PutRequest),
    Delete(&'a DeleteRequest),
}

/// What a request's response says about one of its writes.
#[derive(Clone, Copy)]
pub(crate) struct Execution {
    /// Whether the request executed it, if it took effect at all. False if the branch is unknown.
    pub(crate) is_taken: bool,
    /// Whether it is a delete in a transaction that found no key.
    pub(crate) is_empty: bool,
    pub(crate) is_nested: bool,
}

impl<'a> Op<'a> {
    /// Visits the writes in order. If the response does not say which branch a transaction took, visits both.
    pub(crate) fn visit_writes(&self, visit: &mut impl FnMut(Write<'a>, Execution)) {
        let plain = Execution {
            is_taken: true,
            is_empty: false,
            is_nested: false,
        };
        match (self.request, self.response()) {
            (Request::Put(put), _) => visit(Write::Put(put), plain),
            (Request::Delete(delete), _) => visit(Write::Delete(delete), plain),
            (Request::Txn(txn), Some(Response::Txn(response))) => {
                visit_txn(txn, Some(response), false, visit)
            }
            (Request::Txn(txn), _) => visit_txn(txn, None, false, visit),
            _ => {}
        }
    }
}

fn visit_txn<'a>(
    txn: &'a TxnRequest,
    response: Option<&TxnResponse>,
    is_nested: bool,
    visit: &mut impl FnMut(Write<'a>, Execution),
) {
    let branches: [&[TxnOp]; 2] = match response {
        Some(response) => [txn.taken(response), &[]],
        None => [&txn.success, &txn.failure],
    };
    for (index, op) in branches.into_iter().flatten().enumerate() {
        let result = response.and_then(|response| response.responses.get(index));
        let is_empty = matches!(result, Some(TxnOpResponse::Delete(delete)) if delete.deleted == 0);
        let execution = Execution {
            is_taken: response.is_some(),
            is_empty,
            is_nested,
        };
        match (op, result) {
            (TxnOp::Put(put), _) => visit(Write::Put(put), execution),
            (TxnOp::Delete(delete), _) => visit(Write::Delete(delete), execution),
            (TxnOp::Txn(inner), Some(TxnOpResponse::Txn(response))) => {
                visit_txn(inner, Some(response), true, visit)
            }
            (TxnOp::Txn(inner), _) => visit_txn(inner, None, true, visit),
            (TxnOp::Range(_), _) => {}
        }
    }
}
