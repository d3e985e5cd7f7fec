//! The precondition of races between a lease's renewal and its expiry.

use super::{Trigger, cited};
use crate::history::words::moment;
use crate::history::{FaultAction, Request, Response};
use crate::run::{Class, Op, Run};
use crate::state::leases::{KeptLeases, SECOND, granted_seconds};
use crate::verdict::Finding;

/// The finding cites a successful renewal, and a renewal of that lease was in flight at its deadline. That may be an earlier one,
/// even one that timed out: once it has revived the lease, the leader accepts others until the revocation is applied.
pub(super) fn renewed_at_deadline(run: &Run<'_>, finding: &Finding, _: u64) -> Option<Trigger> {
    let (last, lease) = cited(run, finding).find_map(|op| match op.request {
        Request::LeaseKeepAlive { .. } => Some((op, refreshed_lease(op)?)),
        _ => None,
    })?;
    let kept = KeptLeases::before(run).requests(|id| id == lease);
    let earlier = run.restore(&kept);
    let ops = || earlier.iter().chain(&run.ops);
    let refresh_before = |renewal: &Op<'_>| {
        let refreshes = ops().filter(|op| refreshed_lease(op) == Some(lease));
        let done = refreshes.filter(|op| op.latest() < renewal.call);
        done.max_by_key(|op| op.call)
    };
    let spans_deadline = |renewal: &Op<'_>, refresh: &Op<'_>| {
        let ttl = granted_seconds(refresh)
            .unwrap_or_default()
            .saturating_mul(SECOND);
        (refresh.call..=refresh.latest().saturating_add(ttl)).contains(&renewal.call)
            && is_in_flight(run, renewal, refresh.call.saturating_add(ttl))
    };
    let previous = refresh_before(last)?;
    let mut renewals = ops().filter(|op| {
        matches!(op.request, Request::LeaseKeepAlive { id } if *id == lease)
            && op.call <= last.call
            && matches!(op.class, Class::Ok | Class::Unknown)
    });
    let late = renewals.find(|renewal| {
        if renewal.id == previous.id {
            refresh_before(renewal).is_some_and(|refresh| spans_deadline(renewal, refresh))
        } else {
            spans_deadline(renewal, previous)
        }
    })?;
    Some(Trigger {
        at: late.call,
        text: format!(
            "a renewal at {} that was in flight at the lease's deadline",
            moment(late.call)
        ),
    })
}

/// Whether a renewal can still have been under way at `deadline`. After its timeout, only a stall of its member or of the leader
/// can hold it.
fn is_in_flight(run: &Run<'_>, renewal: &Op<'_>, deadline: u64) -> bool {
    let is_stalled = |member| {
        let spans = stalls(run, member);
        let nearby = deadline..=deadline.saturating_add(SECOND);
        spans
            .iter()
            .any(|(start, end)| start <= nearby.end() && end >= nearby.start())
    };
    let mut members = [renewal.member].into_iter().chain(run.leader_at(deadline));
    renewal.ret.is_none_or(|ret| ret >= deadline)
        || renewal.class == Class::Unknown && members.any(is_stalled)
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

/// The start and the end of each fault that can have stalled a member.
fn stalls(run: &Run<'_>, member: &str) -> Vec<(u64, u64)> {
    let holds = run.all_holds().filter(|held| held.member == member);
    let mut spans: Vec<_> = holds.map(|held| (held.at, held.until)).collect();
    let own_steps = || run.all_steps().filter(|step| step.has_target(member));
    for step in own_steps() {
        let start = step.first_at();
        let end_action = match step.kind() {
            Some(FaultAction::Pause) => "resume",
            Some(FaultAction::Hit) if !run.about.undelaying.contains(&step.index) => {
                spans.push((start, start));
                continue;
            }
            _ if step.action == "disk_fault" => "disk_heal",
            _ => continue,
        };
        let end = own_steps().find(|end| end.action == end_action && end.first_at() >= start);
        spans.push((start, end.map_or(u64::MAX, |end| end.last_at())));
    }
    spans
}
