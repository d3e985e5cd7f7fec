//! With checkpoints on, a new leader does not reset a lease to its full TTL.
//!
//! While a lease has more than five minutes left, the leader logs its remaining TTL every five minutes, and later leaders
//! continue from there. Source: `scheduleCheckpointIfNeeded` and `Promote` in etcd's `lease/lessor.go`. A renewal clears
//! the checkpoint and can end the schedule, so only the time after the grant or an election counts.

use std::collections::BTreeMap;

use api::release::Release;
use serde::{Deserialize, Serialize};

use super::expiry::Deadlines;
use super::{CarriedLeases, WrongResponse, response_time};
use crate::history::Response;
use crate::history::words::timestamp;
use crate::run::{Class, Op, OptionalRule, Run};
use crate::state::leases::{Lease, Leases, SECOND, granted_seconds};

/// `defaultLeaseCheckpointInterval`, in seconds.
const INTERVAL: u64 = 300;

/// The first releases that can write checkpoints to the database, and always schedule them after an election.
const PERSISTS: [Release; 2] = [Release::new(3, 4, 20), Release::new(3, 5, 2)];

/// A lease had at most `left` seconds in its last checkpoint from `since` on, unless it was renewed.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// When the leader scheduled it. Renewals before this time do not matter.
    scheduled: u64,
    since: u64,
    left: u64,
}

/// The last checkpoint of each lease.
pub(super) type Checkpoints = BTreeMap<i64, Checkpoint>;

/// Adds the TimeToLive responses that exceed a checkpoint to `wrong`, and the checkpoints at the end of the run to `next`.
pub(super) fn judge<'a>(
    run: &Run<'_>,
    (earlier, next): (&CarriedLeases, &mut CarriedLeases),
    leases: &Leases<'a>,
    deadlines: &Deadlines,
    wrong: &mut Vec<WrongResponse<'a>>,
) {
    if !run.flags().checkpoints_leases() || !run.applies(OptionalRule::Checkpoints) {
        return;
    }
    let quiet_since = earlier.quiet_since.unwrap_or(run.segment_start());
    let ends = run.ops.iter().filter(is_timeout).filter_map(|op| op.ret);
    next.quiet_since = ends.chain([quiet_since]).max();
    let oldest = run.releases().into_iter().flatten().min();
    let is_since = |firsts: &[Release]| oldest.is_some_and(|oldest| oldest.is_since(firsts));
    let is_persisted = is_since(&[Release::new(3, 6, 0)])
        || run.flag_sets().all(|flags| flags.persists_checkpoints()) && is_since(&PERSISTS);
    let field = if is_persisted {
        "checkpoint"
    } else {
        "unpersisted_checkpoint"
    };
    for (&id, lease) in leases {
        let last = earlier.checkpoints.get(&id);
        let checkpoints = derive(run, lease, last, quiet_since, deadlines);
        for op in &lease.asked {
            if let Some(Response::LeaseTimeToLive { ttl, granted_ttl, .. }) = op.response()
                && let Some(last) = checkpoints.iter().rfind(|last| last.since < op.call)
                && *ttl > (last.left + deadlines.extension_max()) as i64
                // A TTL beyond the granted one is reported as `untrue-time-left`.
                && *ttl <= granted_ttl.saturating_add_unsigned(deadlines.extension_max())
                && !may_be_renewed(lease, last.scheduled, response_time(op))
            {
                let (left, since) = (last.left, timestamp(last.since));
                let what = format!(
                    "reported {ttl} s left of lease {id:x}, although a checkpoint had left it at most {left} s by {since}"
                );
                wrong.push(WrongResponse::in_field(op, id, field, what));
            }
        }
        let last = checkpoints
            .last()
            .filter(|last| !may_be_renewed(lease, last.scheduled, u64::MAX));
        next.checkpoints.extend(last.map(|last| (id, *last)));
    }
}

fn is_timeout(op: &&Op<'_>) -> bool {
    op.class == Class::Unknown && op.request.writes()
}

fn may_be_renewed(lease: &Lease<'_>, from: u64, until: u64) -> bool {
    let mut renewals = lease
        .renewed
        .iter()
        .copied()
        .chain(lease.doubtful(|_| true));
    renewals.any(|op| op.call <= until && from <= op.latest())
}

/// The checkpoints that were certainly committed, in order: one leader stayed in office, and no request timed out.
fn derive(
    run: &Run<'_>,
    lease: &Lease<'_>,
    earlier: Option<&Checkpoint>,
    quiet_since: u64,
    deadlines: &Deadlines,
) -> Vec<Checkpoint> {
    let mut checkpoints = Vec::from_iter(earlier.copied());
    let Some((grant, ttl)) = lease
        .only_grant()
        .and_then(|grant| Some((grant, granted_seconds(grant)?)))
    else {
        return Vec::new();
    };
    for period in deadlines
        .periods()
        .iter()
        .filter(|period| grant.latest() < period.end)
    {
        let scheduled = period.start.max(grant.latest());
        let mut left = match checkpoints.last() {
            Some(last)
                if last.scheduled < scheduled
                    && !may_be_renewed(lease, last.scheduled, scheduled) =>
            {
                last.left
            }
            _ => ttl,
        };
        let mut extension = if period.start < grant.call {
            0
        } else {
            deadlines.extension_max()
        };
        let mut due = scheduled;
        while left > INTERVAL {
            let earliest = due + (INTERVAL - 2) * SECOND;
            // The leader looks for due checkpoints twice a second.
            due += (INTERVAL + 1) * SECOND;
            let Some(since) = deadlines.committed_by(due, period.end) else {
                break;
            };
            let mut failures = run.ops.iter().filter(is_timeout);
            if failures.any(|op| op.call <= since && earliest <= response_time(op)) {
                break;
            }
            left = (left + std::mem::take(&mut extension))
                .saturating_sub(INTERVAL)
                .max(INTERVAL);
            let is_known = checkpoints
                .last()
                .is_some_and(|last| last.scheduled == scheduled && last.left <= left);
            if earliest >= quiet_since && !is_known {
                checkpoints.push(Checkpoint {
                    scheduled,
                    since,
                    left,
                });
            }
        }
    }
    checkpoints
}
