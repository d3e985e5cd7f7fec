//! Leaves damaged members out of a run's records, as if they had not responded while they were damaged.
//!
//! Their requests stay, since the other members may have applied them. Each has an unknown outcome, and is not made to fail by
//! a read: before 3.7, only the member that responds executes the reads of a transaction.

use std::collections::{HashMap, HashSet};

use super::{Damage, Op, OperationId, Recorded, Roster, Run};
use crate::history::{
    ErrorOrigin, ObservationRecord, Outcome, Record, Request, Return, TxnOp, TxnRequest,
};

impl<'a> Run<'a> {
    /// The records without any response that may depend on this damage.
    pub(crate) fn records_without(&self, damage: &[Damage]) -> Recorded {
        // Only the leader has the deadlines of leases, so other members forward these requests.
        let is_forwarded = |op: &Op<'_>| {
            matches!(
                op.request,
                Request::LeaseKeepAlive { .. } | Request::LeaseTimeToLive { .. }
            )
        };
        let leaders: HashSet<_> = damage
            .iter()
            .filter(|damage| self.led_during(damage).is_some())
            .map(|damage| damage.member.as_str())
            .collect();
        // For each affected request, the time from which its messages are dropped.
        let mut dropped = HashMap::new();
        for op in self.ops.iter().filter(|op| !was_never_sent(op)) {
            let affecting = damage.iter().filter(|damage| {
                let member = damage.member.as_str();
                (member == op.member || is_forwarded(op) && leaders.contains(member))
                    && damage.overlaps(op.call, op.ret.unwrap_or(u64::MAX))
            });
            if let Some(since) = affecting.map(|damage| damage.since).min() {
                dropped.insert(op.id, since.max(op.call));
            }
        }

        let mut records = self.recorded.clone();
        records.history.list.retain_mut(|record| match record {
            Record::Return(Return { id, at, outcome }) => {
                let id = OperationId::History(*id);
                if let Some(since) = dropped.get(&id) {
                    *outcome = no_response();
                    // A watch that stayed open would miss its events.
                    if self
                        .op(id)
                        .is_some_and(|op| matches!(op.request, Request::Watch(_)))
                    {
                        *at = *since;
                    }
                }
                true
            }
            Record::Invoke(invoke) => {
                if dropped.contains_key(&OperationId::History(invoke.id)) {
                    remove_reads(&mut invoke.request);
                }
                true
            }
            Record::Watch(delivery) => {
                let since = dropped.get(&OperationId::History(delivery.id));
                since.is_none_or(|since| delivery.at < *since)
            }
            _ => true,
        });
        for watch in self.watches.iter().filter(|watch| watch.op.ret.is_none()) {
            if let Some(since) = dropped.get(&watch.op.id) {
                records.history.list.push(Record::Return(Return {
                    id: watch.op.id.number(),
                    at: *since,
                    outcome: no_response(),
                }));
            }
        }
        for record in &mut records.observations.list {
            if let ObservationRecord::Asked(asked) = record
                && dropped.contains_key(&OperationId::Observation(asked.id))
            {
                asked.outcome = no_response();
                remove_reads(&mut asked.request);
            }
        }
        records
    }

    /// When a member first reported itself as the leader while it was damaged.
    pub(crate) fn led_during(&self, damage: &Damage) -> Option<u64> {
        let own = self.leaders().filter(|op| op.member == damage.member);
        own.map(|op| op.call)
            .filter(|at| damage.lasts_at(*at))
            .min()
    }

    /// The final members whose state is judged.
    pub(crate) fn judged_roster(&self) -> Roster<'a> {
        let mut roster = self.roster();
        for member in &self.unjudged_members {
            roster.voters.remove(member.as_str());
            roster.learners.remove(member.as_str());
        }
        roster
    }
}

fn was_never_sent(op: &Op<'_>) -> bool {
    matches!(
        op.outcome,
        Some(Outcome::Error {
            origin: ErrorOrigin::NotSent,
            ..
        })
    )
}

fn remove_reads(request: &mut Request) {
    fn remove_from(txn: &mut TxnRequest) {
        for branch in [&mut txn.success, &mut txn.failure] {
            branch.retain(|op| !matches!(op, TxnOp::Range(_)));
            for op in branch {
                if let TxnOp::Txn(nested) = op {
                    remove_from(nested);
                }
            }
        }
    }
    if let Request::Txn(txn) = request {
        remove_from(txn);
    }
}

fn no_response() -> Outcome {
    Outcome::Error {
        code: api::errors::code::UNAVAILABLE,
        message: "the response of a damaged member is left out".to_owned(),
        origin: ErrorOrigin::Client,
    }
}
