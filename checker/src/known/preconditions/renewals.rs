//! The precondition of races between a lease's renewal and its expiry.

use super::{Trigger, cited};
use crate::history::words::moment;
use crate::history::{Request, Response};
use crate::run::{Op, Run};
use crate::state::leases::{KeptLeases, SECOND, granted_seconds};
use crate::verdict::Finding;

/// The finding cites a successful renewal that was sent before its lease's deadline, and returned after it.
pub(super) fn renewed_at_deadline(run: &Run<'_>, finding: &Finding, _: u64) -> Option<Trigger> {
    let (renewal, lease) = cited(run, finding).find_map(|op| match op.request {
        Request::LeaseKeepAlive { .. } => Some((op, refreshed_lease(op)?)),
        _ => None,
    })?;
    let kept = KeptLeases::before(run).requests(|id| id == lease);
    let earlier = run.restore(&kept);
    let previous = (earlier.iter().chain(&run.ops))
        .filter(|op| refreshed_lease(op) == Some(lease) && op.latest() < renewal.call)
        .max_by_key(|op| op.call)?;
    let ttl = granted_seconds(previous)?.saturating_mul(SECOND);
    let spans_deadline = renewal.call <= previous.latest().saturating_add(ttl)
        && previous.call.saturating_add(ttl) <= renewal.latest();
    spans_deadline.then(|| Trigger {
        at: renewal.call,
        text: format!(
            "a renewal at {} that was in flight at the lease's deadline",
            moment(renewal.call)
        ),
    })
}

/// The lease whose TTL a request has started.
fn refreshed_lease(op: &Op<'_>) -> Option<i64> {
    match op.response()? {
        Response::LeaseGrant { id, .. } | Response::LeaseKeepAlive { id, ttl: 1.., .. } => {
            Some(*id)
        }
        _ => None,
    }
}
