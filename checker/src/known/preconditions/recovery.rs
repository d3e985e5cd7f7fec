//! Finds out whether a kill did no harm. A bug in recovery shifts the member's revision at its restart, so it does not
//! explain a member that had the right revision then, and diverged later.

use std::collections::BTreeMap;
use std::ops::Range;

use super::{SECOND_NS, may_have_acted};
use crate::history::{ProcessEventKind, Request, Response};
use crate::known::members;
use crate::run::{Op, Run};
use crate::verdict::Finding;

/// The direction in which a bug shifts the revision.
#[derive(Clone, Copy)]
pub(super) enum Shift {
    Back,
    Ahead,
}

/// Whether a member had shown, before the finding, that its revision was not shifted when it was killed at `at`.
pub(super) fn has_recovered(
    run: &Run<'_>,
    finding: &Finding,
    member: &str,
    at: u64,
    shift: Shift,
) -> bool {
    let mut peers = members::every_member(run);
    peers.remove(member);
    // Members that stopped together may all be shifted alike.
    let has_survived = |peer: &String| {
        !run.all_processes().any(|event| {
            event.member == *peer
                && event.event != ProcessEventKind::Started
                && event.at.abs_diff(at) <= SECOND_NS
        })
    };
    (peers.is_empty() || agrees_with_peers(run, member, at..finding.at.unwrap_or(u64::MAX)))
        && (peers.iter().any(has_survived) || has_continued(run, at, shift))
}

/// Whether an entry that creates no revision was under way between two times: an account's change or, if entries are lost,
/// a lease's too. The member's revision then differs only later.
pub(super) fn may_diverge_later(run: &Run<'_>, since: u64, until: u64, shift: Shift) -> bool {
    let has_late_effect = |request: &Request| match request {
        Request::Auth(_) => true,
        Request::LeaseGrant { .. } | Request::LeaseRevoke { .. } => matches!(shift, Shift::Back),
        _ => false,
    };
    run.all_ops().any(|op| {
        has_late_effect(op.request)
            && may_have_acted(op)
            && op.call <= until
            && op.ret.is_none_or(|ret| ret >= since)
    })
}

/// Whether the cluster went on from the revision that it had at `at`.
fn has_continued(run: &Run<'_>, at: u64, shift: Shift) -> bool {
    let revision_before = |op: &Op<'_>| match op.request {
        Request::Put(_) => Some(op.revision()? - 1),
        Request::Range(range) if !range.serializable => op.revision(),
        _ => None,
    };
    let later = run.ops.iter().filter(|op| op.call > at);
    let earlier = run.ops.iter().filter(|op| op.latest() <= at);
    let lowest = later.filter_map(revision_before).min();
    let highest = earlier.filter_map(Op::revision).max();
    lowest
        .zip(highest)
        .is_some_and(|(lowest, highest)| match shift {
            Shift::Back => lowest >= highest,
            Shift::Ahead => lowest <= highest,
        })
}

/// Whether a member reported the revision of its peers, the first times in the period that they had the same applied index.
fn agrees_with_peers(run: &Run<'_>, member: &str, period: Range<u64>) -> bool {
    /// Status does not read its revision and its index atomically, so a few comparisons are needed.
    const COMPARISONS: usize = 5;

    let mut own = Vec::new();
    let mut of_peers: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for op in run.ops.iter().filter(|op| period.contains(&op.call)) {
        let Some(Response::Status(status)) = op.response() else {
            continue;
        };
        let revision = status.header.revision;
        if op.member == member {
            own.push((status.raft_applied_index, revision));
        } else {
            of_peers
                .entry(status.raft_applied_index)
                .or_default()
                .push(revision);
        }
    }
    let agreements = own
        .into_iter()
        .filter_map(|(index, revision)| {
            Some(of_peers.get(&index)?.iter().all(|peer| *peer == revision))
        })
        .take(COMPARISONS)
        .filter(|agrees| *agrees);
    agreements.count() > COMPARISONS / 2
}
