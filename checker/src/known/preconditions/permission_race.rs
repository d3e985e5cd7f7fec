//! The precondition of a read whose permission check races with a change of permissions.

use super::effects::of_kind;
use super::{Trigger, cited, is_concerned, may_have_acted};
use crate::history::words::moment;
use crate::history::{AuthRequest, EffectKind, ProcessEventKind, Request};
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
    let reads: Vec<_> = run
        .all_ops()
        .filter(|op| is_checked_read(op) && is_concerned(finding, op.member))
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
    let starts = run
        .all_processes()
        .filter(|event| event.event == ProcessEventKind::Started)
        .map(|event| (event.at, &event.member));
    let snapshots = of_kind(run, EffectKind::ReceivedSnapshot, from);
    starts
        .chain(snapshots.map(|effect| (effect.at, &effect.member)))
        .any(|(at, name)| (from..=until).contains(&at) && name == member)
}
