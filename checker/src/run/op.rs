//! A request with its response.

use api::errors::Stage;

use super::{Class, rule_of};
use crate::history::{
    DeleteRequest, ErrorOrigin, LockRequest, OperationId, Outcome, Purpose, Request, Response,
    TxnOp, TxnRequest,
};

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Op<'a> {
    pub id: OperationId,
    /// The client that sent the request; `None` for the harness.
    pub client: Option<u32>,
    /// Why the harness sent the request; `None` for a client's request.
    pub purpose: Option<Purpose>,
    pub member: &'a str,
    /// The user whose token was sent with the request.
    pub user: Option<&'a str>,
    /// When the request was sent, in nanoseconds since the run's start.
    pub call: u64,
    /// When the response arrived or the client gave up; `None` if neither is recorded.
    pub ret: Option<u64>,
    pub request: &'a Request,
    pub outcome: Option<&'a Outcome>,
    /// Whether the request took effect, as far as the outcome shows.
    pub class: Class,
}

impl<'a> Op<'a> {
    pub fn response(&self) -> Option<&'a Response> {
        self.outcome?.response()
    }

    pub fn revision(&self) -> Option<i64> {
        Some(self.response()?.header()?.revision)
    }

    /// The Raft term in the response's header.
    pub fn term(&self) -> Option<u64> {
        Some(self.response()?.header()?.raft_term)
    }

    /// Whether the request was committed, and its member rejected it while applying it.
    pub(crate) fn is_rejected_at_apply(&self) -> bool {
        let rule = || rule_of(self.request, self.outcome?);
        rule().is_some_and(|rule| rule.stage == Stage::AtApply)
    }

    pub(crate) fn lock_request(&self) -> Option<&'a LockRequest> {
        match self.request {
            Request::Lock(call) => Some(call),
            _ => None,
        }
    }

    /// Whether this request was not recorded, but derived from a Lock or Election call.
    pub(crate) fn is_implied(&self) -> bool {
        self.purpose == Some(Purpose::Implied)
    }

    /// The code and message of the error with which a member responded.
    pub(crate) fn server_error(&self) -> Option<(i32, &'a str)> {
        match self.outcome? {
            Outcome::Error {
                code,
                message,
                origin: ErrorOrigin::Server,
            } => Some((*code, message)),
            _ => None,
        }
    }

    /// Whether the request failed with an error that `is_error`, a function of `api::errors`, recognises.
    pub(crate) fn failed_with(&self, is_error: fn(i32, &str) -> bool) -> bool {
        matches!(self.outcome, Some(Outcome::Error { code, message, .. }) if is_error(*code, message))
    }

    pub fn name(&self) -> String {
        let whose = match self.client {
            Some(_) => "",
            None if self.is_implied() => " of a Lock or Election call",
            None => " of the harness",
        };
        format!("{}{whose} ({})", self.request.kind(), self.id)
    }

    /// The latest time at which the request can have taken effect: its response time if it succeeded, otherwise
    /// `u64::MAX`.
    pub fn latest(&self) -> u64 {
        match (self.class, self.ret) {
            (Class::Ok, Some(ret)) => ret,
            _ => u64::MAX,
        }
    }
}

/// The deletes of a request, including those in both branches of transactions.
pub(crate) fn deletes(request: &Request) -> impl Iterator<Item = &DeleteRequest> {
    let (own, txn) = match request {
        Request::Delete(delete) => (Some(delete), None),
        Request::Txn(txn) => (None, Some(txn)),
        _ => (None, None),
    };
    let inner = txn.into_iter().flat_map(TxnRequest::ops);
    own.into_iter().chain(inner.filter_map(|op| match op {
        TxnOp::Delete(delete) => Some(delete),
        _ => None,
    }))
}
