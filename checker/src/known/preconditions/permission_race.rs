//! The precondition of a read whose permission check races with a change of permissions.

use std::collections::BTreeSet;

use api::errors::is_permission_denied;

use super::{Trigger, cited, is_concerned, may_have_acted};
use crate::history::words::moment;
use crate::history::{AuthRequest, Bytes, Request};
use crate::known::defects::last_load;
use crate::known::members::every_member;
use crate::model::in_range;
use crate::run::{Op, Run};
use crate::state::accounts::ROOT;
use crate::verdict::Finding;

/// Finds a user's read through a faulty member that was in flight during a change of permissions. Writes cannot race
/// with the change, since a member checks them in the order of its log.
pub(super) fn read_during_permission_change(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
) -> Option<Trigger> {
    let last_call = cited(run, finding).map(|op| op.call).max();
    let end = finding.at.or(last_call).unwrap_or(u64::MAX);
    let mut suspects = every_member(run);
    suspects.retain(|member| is_concerned(finding, member) && !contradicts_itself(run, member));
    let reads: Vec<_> = run
        .all_ops()
        .filter(|op| is_checked_read(op) && suspects.contains(op.member))
        .collect();
    let changes = run
        .all_ops()
        .filter(|op| changes_permissions(op) && (since..=end).contains(&op.call));
    let races = changes.filter_map(|change| {
        let read = reads.iter().find(|read| {
            read.call <= change.latest().min(end)
                && read.ret.is_none_or(|ret| ret >= change.call)
                && !has_reloaded(run, read.member, change.call, end)
        })?;
        Some(Trigger {
            at: change.call,
            text: format!(
                "a read through {} ({}) during a change of permissions at {}",
                read.member,
                read.id,
                moment(change.call)
            ),
        })
    });
    races.max_by_key(|race| race.at)
}

fn is_checked_read(op: &Op<'_>) -> bool {
    let is_read = matches!(op.request, Request::Range(_) | Request::Txn(_)) && !op.request.writes();
    is_read && op.user.is_some_and(|user| user != ROOT)
}

fn changes_permissions(op: &Op<'_>) -> bool {
    use AuthRequest::{
        RoleDelete, RoleGrantPermission, RoleRevokePermission, UserGrantRole, UserRevokeRole,
    };
    may_have_acted(op)
        && matches!(
            op.request,
            Request::Auth(
                RoleDelete { .. }
                    | RoleGrantPermission { .. }
                    | RoleRevokePermission { .. }
                    | UserGrantRole { .. }
                    | UserRevokeRole { .. }
            )
        )
}

/// After a restart or a snapshot, a member's permissions no longer come from applying the change.
fn has_reloaded(run: &Run<'_>, member: &str, from: u64, until: u64) -> bool {
    last_load(run, member, until) >= from
}

/// Whether a member both accepted and denied a user's writes to keys whose permission had been revoked, before the next change.
/// No cache explains that, however stale it is.
fn contradicts_itself(run: &Run<'_>, member: &str) -> bool {
    let mut changes: Vec<_> = run.all_ops().filter(|op| changes_permissions(op)).collect();
    changes.sort_by_key(|change| change.call);
    let mut writes: Vec<_> = run.ops.iter().filter(|op| op.member == member).collect();
    writes.sort_by_key(|write| write.call);
    changes.iter().enumerate().any(|(index, change)| {
        let Request::Auth(AuthRequest::RoleRevokePermission { key, range_end, .. }) =
            change.request
        else {
            return false;
        };
        let next_change = changes.get(index + 1).map_or(u64::MAX, |next| next.call);
        let later = &writes[writes.partition_point(|write| write.call <= change.latest())..];
        let mut accepted = BTreeSet::new();
        let mut denied = BTreeSet::new();
        let mut last_return = 0;
        for write in later.iter().take_while(|write| write.call < next_change) {
            let is_covered = written_key(write).is_some_and(|own| in_range(own, key, range_end));
            let Some(ret) = write.ret.filter(|ret| is_covered && *ret < next_change) else {
                continue;
            };
            last_return = last_return.max(ret);
            if write.response().is_some() {
                accepted.insert(write.user);
            } else if write.failed_with(is_permission_denied) {
                denied.insert(write.user);
            }
        }
        !accepted.is_disjoint(&denied) && !has_reloaded(run, member, change.call, last_return)
    })
}

/// The key of a write that concerns only that key.
fn written_key<'a>(op: &Op<'a>) -> Option<&'a Bytes> {
    match op.request {
        Request::Put(put) if put.lease == 0 => Some(&put.key),
        Request::Delete(delete) if delete.range_end.is_empty() => Some(&delete.key),
        _ => None,
    }
}
