//! Preconditions about what happened during a defragmentation, or directly after it.

use super::effects::of_kind;
use super::stops::{DELAY_MAX_NS, has_committed_after};
use super::{Trigger, crash_states, is_named};
use crate::history::words::moment;
use crate::history::{EffectKind, MaintenanceRequest, ProcessEventKind, Request};
use crate::run::{Op, Run};
use crate::verdict::Finding;

fn defragmentations<'r, 'a>(run: &'r Run<'a>) -> impl Iterator<Item = &'r Op<'a>> {
    run.all_ops().filter(|op| {
        matches!(
            op.request,
            Request::Maintenance(MaintenanceRequest::Defragment)
        )
    })
}

/// Whether a member has certainly committed its backend between its last defragmentation and `at`.
pub(super) fn has_committed(run: &Run<'_>, member: &str, at: u64) -> bool {
    let earlier = defragmentations(run).filter(|op| op.member == member && op.call <= at);
    let end = earlier.max_by_key(|op| op.call).map_or(0, Op::latest);
    has_committed_after(run, member, end, at)
}

pub(super) fn defragmented_behind(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let meets_snapshot = |op: &&Op<'_>| {
        let start = op.call.saturating_sub(DELAY_MAX_NS);
        of_kind(run, EffectKind::ReceivedSnapshot, start)
            .any(|effect| effect.member == op.member && effect.at <= op.latest())
    };
    let is_behind = |op: &&Op<'_>| {
        let until = |at: u64| run.all_ops().filter(move |other| other.latest() <= at);
        let own = until(op.call).filter(|other| other.member == op.member);
        let all = until(op.call.saturating_sub(DELAY_MAX_NS));
        own.filter_map(Op::revision).max() < all.filter_map(Op::revision).max()
    };
    let own = defragmentations(run)
        .filter(|op| op.latest() >= since)
        .filter(|op| is_behind(op) || meets_snapshot(op))
        .map(|op| (op.member, op.call));
    // When those of earlier segments ended is forgotten.
    let earlier = of_kind(run, EffectKind::Defragmented, 0)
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
