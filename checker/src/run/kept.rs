//! Requests that own their data, so that they can be stored for a later segment.

use hashbrown::HashSet;
use serde::{Deserialize, Serialize};

use super::{Class, Op, OperationId, Paired, Run, class_of};
use crate::history::{Invoke, ObservationRecord, Outcome, Purpose, Record, Request, Return};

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
}

/// The records of some unary requests.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Requests {
    pub(crate) history: Vec<Record>,
    pub(crate) observations: Vec<ObservationRecord>,
}

impl Requests {
    pub(crate) fn ops(&self) -> Vec<Op<'_>> {
        Paired::of(&self.history, &self.observations).ops
    }

    /// Adds the records of the requests in `ids`.
    pub(crate) fn copy(
        &mut self,
        history: &[Record],
        observations: &[ObservationRecord],
        ids: &HashSet<OperationId>,
    ) {
        let history = history.iter().filter(|record| match record {
            Record::Invoke(invoke) => ids.contains(&OperationId::History(invoke.id)),
            Record::Return(end) => ids.contains(&OperationId::History(end.id)),
            _ => false,
        });
        self.history.extend(history.cloned());
        let observations = observations.iter().filter(|record| match record {
            ObservationRecord::Asked(asked) => ids.contains(&OperationId::Observation(asked.id)),
            _ => false,
        });
        self.observations.extend(observations.cloned());
    }
}
