//! A request with its response.

use super::Class;
use crate::history::{OperationId, Outcome, Purpose, Request, Response};

/// A request with its response.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Op<'a> {
    /// The record it comes from.
    pub id: OperationId,
    /// The client that sent it; `None` for the harness.
    pub client: Option<u32>,
    /// The purpose, if the harness sent it.
    pub purpose: Option<Purpose>,
    pub member: &'a str,
    /// The user whose token was sent with it.
    pub user: Option<&'a str>,
    /// When it was sent, in nanoseconds since the run's start.
    pub call: u64,
    /// When the response arrived or the client gave up; `None` if neither is recorded.
    pub ret: Option<u64>,
    pub request: &'a Request,
    /// The response, if any.
    pub outcome: Option<&'a Outcome>,
    /// Whether the request took effect, as far as the outcome shows.
    pub class: Class,
}

impl<'a> Op<'a> {
    /// The response, if the request succeeded.
    pub fn response(&self) -> Option<&'a Response> {
        self.outcome?.response()
    }

    /// The revision in the response's header.
    pub fn revision(&self) -> Option<i64> {
        Some(self.response()?.header()?.revision)
    }

    pub fn name(&self) -> String {
        let whose = match self.client {
            Some(_) => "",
            None => " of the harness",
        };
        format!("{}{whose} ({})", self.request.kind(), self.id)
    }

    /// The latest time at which it can have taken effect: the response time if it succeeded, otherwise `u64::MAX`.
    pub fn latest(&self) -> u64 {
        match (self.class, self.ret) {
            (Class::Ok, Some(ret)) => ret,
            _ => u64::MAX,
        }
    }
}
