//! Preconditions about what happened during a defragmentation, or directly after it. A defragmentation at any other time
//! causes nothing.

use super::{Trigger, kills};
use crate::history::words::moment;
use crate::history::{MaintenanceRequest, ProcessEventKind, Request};
use crate::run::{Class, Op, Run};
use crate::verdict::{Finding, FindingKind};

/// How late a healthy member may commit its backend or apply an entry.
const DELAY_MAX_NS: u64 = 250_000_000;

fn defragmentations<'r, 'a>(run: &'r Run<'a>) -> impl Iterator<Item = &'r Op<'a>> {
    run.all_ops().filter(|op| {
        matches!(
            op.request,
            Request::Maintenance(MaintenanceRequest::Defragment)
        )
    })
}

/// The highest revision of these responses up to a time.
fn revision_at<'r>(ops: impl Iterator<Item = &'r Op<'r>>, at: u64) -> Option<i64> {
    ops.filter(|op| op.latest() <= at)
        .filter_map(Op::revision)
        .max()
}

/// Whether a member has certainly committed its backend between its last defragmentation and `at`. It has if it applied a
/// later write, and another one a batch interval after that.
pub(super) fn has_committed(run: &Run<'_>, member: &str, at: u64) -> bool {
    let own = || run.all_ops().filter(|op| op.member == member);
    let applied_write_after = |since: u64| {
        let writes = run
            .all_ops()
            .filter(|op| op.call > since && op.class == Class::Ok && op.request.writes());
        // A transaction or a delete may change nothing, but a revision beyond its own is a later change.
        let revision = writes.filter_map(Op::revision).min()?;
        let later = own().filter(|op| op.call > since && op.revision() > Some(revision));
        later.map(Op::latest).min()
    };
    let committed_at = || {
        let earlier = defragmentations(run).filter(|op| op.member == member && op.call <= at);
        let end = earlier.max_by_key(|op| op.call).map_or(0, Op::latest);
        let wait = u64::try_from(run.batch_interval(member).as_nanos())
            .ok()?
            .saturating_add(DELAY_MAX_NS);
        applied_write_after(applied_write_after(end)?.saturating_add(wait))
    };
    committed_at().is_some_and(|committed| committed <= at)
}

pub(super) fn killed_before_commit(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
) -> Option<Trigger> {
    // A member that repeats entries skips revisions. It uses one twice only if it has lost a write.
    if finding.finding_kind() == Some(FindingKind::DuplicateRevision) && finding.members.len() == 1
    {
        return None;
    }
    let (member, at) = kills(run, finding)
        .find(|(member, at)| *at >= since && !has_committed(run, member, *at))?;
    Some(Trigger::of_kill(member, at))
}

pub(super) fn defragmented_behind(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let is_behind = |op: &&Op<'_>| {
        let own = run.all_ops().filter(|other| other.member == op.member);
        revision_at(own, op.call) < revision_at(run.all_ops(), op.call.saturating_sub(DELAY_MAX_NS))
    };
    defragmentations(run)
        .filter(|op| {
            op.latest() >= since
                && super::concerned(finding)
                    .iter()
                    .any(|member| member == op.member)
        })
        .filter(is_behind)
        .find_map(|op| {
            let exit = run.all_processes().find(|event| {
                event.member == op.member
                    && event.event != ProcessEventKind::Started
                    && event.at >= op.call
            })?;
            let text = format!(
                "{} defragmented while it was behind ({}), and stopped at {}",
                op.member,
                op.id,
                moment(exit.at)
            );
            Some(Trigger { at: exit.at, text })
        })
}
