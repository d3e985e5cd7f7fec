//! Completed requests that one check keeps as evidence for later segments. They are not judged again.

use serde::{Deserialize, Serialize};

use crate::history::{Invoke, Outcome, Purpose, Record, Request, Return};
use crate::run::{Class, Op, OperationId, Run, class_of};

/// An [`Op`] that owns its data.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct KeptOp {
    pub id: u64,
    pub client: Option<u32>,
    pub purpose: Option<Purpose>,
    pub member: String,
    pub user: Option<String>,
    pub call: u64,
    pub ret: Option<u64>,
    pub request: Request,
    pub outcome: Option<Outcome>,
}

impl KeptOp {
    pub(crate) fn of(op: &Op<'_>) -> Self {
        Self {
            id: op.id.number(),
            client: op.client,
            purpose: op.purpose,
            member: op.member.to_owned(),
            user: op.user.map(str::to_owned),
            call: op.call,
            ret: op.ret,
            request: op.request.clone(),
            outcome: op.outcome.cloned(),
        }
    }

    pub(crate) fn op(&self) -> Op<'_> {
        let outcome = self.outcome.as_ref();
        Op {
            id: match self.client {
                Some(_) => OperationId::History(self.id),
                None => OperationId::Observation(self.id),
            },
            client: self.client,
            purpose: self.purpose,
            member: &self.member,
            user: self.user.as_deref(),
            call: self.call,
            ret: self.ret,
            request: &self.request,
            outcome,
            class: outcome.map_or(Class::Unknown, |outcome| class_of(&self.request, outcome)),
        }
    }

    /// The history's records of a client's request.
    pub(crate) fn into_records(self) -> impl Iterator<Item = Record> {
        let id = self.id;
        let invoke = Record::Invoke(Invoke {
            id,
            at: self.call,
            client: self.client.unwrap_or_default(),
            member: self.member,
            user: self.user,
            request: self.request,
        });
        let end = self.ret.zip(self.outcome);
        std::iter::once(invoke)
            .chain(end.map(|(at, outcome)| Record::Return(Return { id, at, outcome })))
    }
}

impl Run<'_> {
    /// The kept requests that are not among this segment's records.
    pub(crate) fn restore<'k>(&self, kept: impl IntoIterator<Item = &'k KeptOp>) -> Vec<Op<'k>> {
        // The IDs of implied requests are unique only within a segment.
        let is_absent = |kept: &Op<'_>| self.op(kept.id).is_none_or(|op| op.call != kept.call);
        kept.into_iter().map(KeptOp::op).filter(is_absent).collect()
    }

    /// Whether a request returned before this segment began.
    pub(crate) fn returned_earlier(&self, op: &Op<'_>) -> bool {
        self.carryover()
            .zip(op.ret)
            .is_some_and(|(earlier, ret)| ret <= earlier.start.at)
    }
}

/// Removes all but the last `count` elements, and returns the removed ones.
pub(crate) fn keep_last<T>(list: &mut Vec<T>, count: usize) -> Vec<T> {
    list.drain(..list.len().saturating_sub(count)).collect()
}
