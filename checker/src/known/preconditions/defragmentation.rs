//! Preconditions about what happened during a defragmentation, or directly after it. A defragmentation at any other time
//! causes nothing.

use super::effects::of_kind;
use super::recovery::{Shift, has_recovered, may_diverge_later};
use super::{Trigger, crash_states, is_named, kills};
use crate::history::words::moment;
use crate::history::{EffectKind, MaintenanceRequest, ProcessEventKind, Request};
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
pub(super) fn revision_at<'r>(ops: impl Iterator<Item = &'r Op<'r>>, at: u64) -> Option<i64> {
    ops.filter(|op| op.latest() <= at)
        .filter_map(Op::revision)
        .max()
}

/// How long after applying an entry a healthy member has committed it to its backend.
pub(super) fn commit_delay(run: &Run<'_>, member: &str) -> u64 {
    let interval = u64::try_from(run.batch_interval(member).as_nanos());
    interval.unwrap_or(u64::MAX).saturating_add(DELAY_MAX_NS)
}

/// Whether a member has certainly committed its backend between its last defragmentation and `at`.
pub(super) fn has_committed(run: &Run<'_>, member: &str, at: u64) -> bool {
    let earlier = defragmentations(run).filter(|op| op.member == member && op.call <= at);
    let end = earlier.max_by_key(|op| op.call).map_or(0, Op::latest);
    has_committed_after(run, member, end, at)
}

/// Whether a member has certainly committed a write from after `start` by `at`. It has if it applied such a write, and another
/// one a batch interval after that.
pub(super) fn has_committed_after(run: &Run<'_>, member: &str, start: u64, at: u64) -> bool {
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
        applied_write_after(applied_write_after(start)?.saturating_add(commit_delay(run, member)))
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
    let was_harmless = |member: &str, at: u64| {
        // The entries since the commit before the defragmentation are repeated.
        let uncommitted_since = since.saturating_sub(commit_delay(run, member));
        has_recovered(run, finding, member, at, Shift::Ahead)
            && !may_diverge_later(run, uncommitted_since, at, Shift::Ahead)
    };
    let (member, at) = kills(run, finding).find(|(member, at)| {
        *at >= since && !has_committed(run, member, *at) && !was_harmless(member, *at)
    })?;
    Some(Trigger::of_kill(member, at))
}

/// The defragmentations of members that lagged behind the others when they began.
pub(super) fn defragmentations_behind<'r, 'a>(
    run: &'r Run<'a>,
) -> impl Iterator<Item = &'r Op<'a>> {
    defragmentations(run).filter(|op| {
        let own = run.all_ops().filter(|other| other.member == op.member);
        revision_at(own, op.call) < revision_at(run.all_ops(), op.call.saturating_sub(DELAY_MAX_NS))
    })
}

pub(super) fn defragmented_behind(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let meets_snapshot = |op: &&Op<'_>| {
        let start = op.call.saturating_sub(DELAY_MAX_NS);
        of_kind(run, EffectKind::ReceivedSnapshot, start)
            .any(|effect| effect.member == op.member && effect.at <= op.latest())
    };
    let own = defragmentations_behind(run)
        .chain(defragmentations(run).filter(meets_snapshot))
        .filter(|op| op.latest() >= since)
        .map(|op| (op.member, op.call));
    // When those of earlier segments ended is forgotten.
    let earlier = of_kind(run, EffectKind::DefragmentedBehind, 0)
        .filter(|effect| effect.at < run.segment_start())
        .map(|effect| (effect.member.as_str(), effect.at));
    own.chain(earlier)
        .filter(|(member, _)| is_named(finding, member))
        .find_map(|(member, began)| {
            let exits = run
                .all_processes()
                .filter(|event| event.member == member && event.event != ProcessEventKind::Started);
            let crash = crash_states::window(run, finding).map(|window| window.at());
            let stops = exits.map(|exit| exit.at).chain(crash);
            let at = stops.filter(|at| *at >= began.max(since)).min()?;
            let text = format!(
                "{member} defragmented while it was behind at {}, and stopped at {}",
                moment(began),
                moment(at)
            );
            Some(Trigger { at, text })
        })
}
