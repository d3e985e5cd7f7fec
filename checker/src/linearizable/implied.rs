//! Bounds the revisions of the writes that Lock and Election calls imply.
//!
//! These writes have unknown outcomes, and a history may consist of little else. The headers of the calls leave the
//! search few choices.

use std::ops::RangeInclusive;

use hashbrown::HashMap;

use crate::history::{
    Asked, CompareResult, LockRequest, ObservationRecord, OperationId, Purpose, Record, Request,
};
use crate::run::{Op, Paired};

/// The revisions that each implied write can have produced.
#[derive(Default)]
pub(super) struct ImpliedRevisions(HashMap<OperationId, RangeInclusive<i64>>);

impl ImpliedRevisions {
    pub(super) fn of(history: &[Record], observations: &[ObservationRecord]) -> Self {
        let implied = Vec::from_iter(observations.iter().filter_map(|record| match record {
            ObservationRecord::Asked(asked) if asked.purpose == Purpose::Implied => Some(asked),
            _ => None,
        }));
        if implied.is_empty() {
            return Self::default();
        }
        let mut ops = Paired::of(history, &[]).ops;
        ops.retain(|op| op.lock_request().is_some() && op.revision().is_some());
        ops.sort_by_key(Op::latest);
        let highest = Vec::from_iter(ops.iter().scan(0, |highest: &mut i64, op| {
            *highest = op.revision()?.max(*highest);
            Some(*highest)
        }));
        let calls: HashMap<_, _> = ops.iter().map(|op| (op.id.number(), op)).collect();
        let bounds = implied.into_iter().map(|asked| {
            let returned = ops.partition_point(|op| op.latest() < asked.at);
            let first = highest[..returned].last().unwrap_or(&0).saturating_add(1);
            let call = calls.get(&u64::from(asked.round));
            let revisions = call.and_then(|call| by_header(asked, call, first));
            (
                OperationId::Observation(asked.id),
                revisions.unwrap_or(first..=i64::MAX),
            )
        });
        Self(bounds.collect())
    }

    pub(super) fn allows(&self, write: OperationId, revision: i64) -> bool {
        self.0
            .get(&write)
            .is_none_or(|bounds| bounds.contains(&revision))
    }

    /// The last revision that a write can have produced; `i64::MAX` if there is no bound.
    pub(super) fn last(&self, write: OperationId) -> i64 {
        self.0.get(&write).map_or(i64::MAX, |bounds| *bounds.end())
    }
}

/// The revisions that a successful call's header leaves for one of its writes, which cannot precede `first`.
fn by_header(write: &Asked, call: &Op<'_>, first: i64) -> Option<RangeInclusive<i64>> {
    let revision = call.revision()?;
    let needs_key = matches!(&write.request, Request::Txn(txn) if txn.compare.iter().any(|compare| compare.result == CompareResult::Greater));
    Some(match call.lock_request()? {
        // The header is from the end of the wait.
        LockRequest::Lock { .. } => first..=revision,
        // The header is from the transaction that found the key.
        LockRequest::Campaign { .. } if needs_key => revision.saturating_add(1)..=i64::MAX,
        _ => revision..=revision,
    })
}
