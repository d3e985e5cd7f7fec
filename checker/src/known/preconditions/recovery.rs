//! Finds out whether a kill did no harm. A bug in recovery shifts the member's revision at its restart, so it does not
//! explain a member that had the right revision then, and diverged later.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::{SECOND_NS, may_have_acted};
use crate::history::{ProcessEventKind, Request, Response};
use crate::known::members;
use crate::run::{Op, Run, Selection};
use crate::verdict::{Finding, FindingKind};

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
    // An equal shift of all members cannot make their later responses contradict each other.
    let is_later_contradiction = run.start_of_proof(finding) > at
        && finding.cited().next().is_some()
        && matches!(
            finding.finding_kind(),
            Some(FindingKind::DuplicateRevision | FindingKind::Revision)
        );
    let involved = members::involved(run, finding);
    if is_later_contradiction && (involved.len() == 1 || !involved.contains(member)) {
        return true;
    }
    let period = at..finding.at.unwrap_or(u64::MAX);
    // Diverged members can become level again, so a proof counts only for what follows it.
    let is_like_peers = peers.is_empty()
        || finding.at.is_some() && is_level_with_peers(run, member, &period, shift)
        || agrees_with_peers(run, member, period);
    is_like_peers
        && (is_later_contradiction
            || peers.iter().any(has_survived)
            || has_continued(run, at, shift))
}

/// Whether the order of responses in a period proves that a member was not shifted against any peer that served then.
pub(super) fn is_level_with_peers(
    run: &Run<'_>,
    member: &str,
    period: &Range<u64>,
    shift: Shift,
) -> bool {
    let ops: Vec<_> = run
        .all_ops()
        .filter(|op| period.contains(&op.call) && period.contains(&op.latest()))
        .collect();
    let mut peers = serving_members(&ops);
    peers.remove(member);
    let is_level = |peer: &&str| match shift {
        Shift::Back => prove_not_behind(&ops, member, peer).is_some(),
        Shift::Ahead => prove_not_behind(&ops, peer, member).is_some(),
    };
    !peers.is_empty() && peers.iter().all(is_level)
}

fn serving_members<'a>(ops: &[&Op<'a>]) -> BTreeSet<&'a str> {
    let ordered = ops.iter().filter(|op| revision_before(op).is_some());
    ordered.map(|op| op.member).collect()
}

/// The last proof that a member's revisions are not behind a peer's: a response of the member, and a later linearizable
/// request that found the peer at no higher revision.
fn prove_not_behind<'r, 'a>(
    ops: &[&'r Op<'a>],
    member: &str,
    peer: &str,
) -> Option<[&'r Op<'a>; 2]> {
    let mut own: Vec<_> = ops
        .iter()
        .filter(|op| op.member == member && revision_before(op).is_some())
        .collect();
    own.sort_by_key(|op| op.latest());
    let of_peer = ops.iter().filter(|op| op.member == peer);
    let proofs = of_peer.filter_map(|later| {
        let earlier = own[..own.partition_point(|op| op.latest() < later.call)].last()?;
        (earlier.revision()? >= revision_before(later)?).then_some([**earlier, *later])
    });
    proofs.max_by_key(|[earlier, _]| earlier.call)
}

/// Keeps the last such proof for each two members, since a later segment may have none before its finding.
pub(super) fn select_proofs(run: &Run<'_>, selection: &mut Selection<'_>) {
    let roster = run.roster();
    for member in &roster.voters {
        for peer in roster.voters.iter().filter(|peer| *peer != member) {
            let proof = prove_not_behind(&selection.ops, member, peer);
            selection.keep(proof.into_iter().flatten().map(|op| op.id));
        }
    }
}

/// The lowest revision at which a request from after `at` found the store. No earlier write has a higher one.
pub(super) fn revision_after(run: &Run<'_>, at: u64) -> Option<i64> {
    let later = run.all_ops().filter(|op| op.call > at);
    later.filter_map(revision_before).min()
}

/// The revision at which a put or a linearizable read found the store.
fn revision_before(op: &Op<'_>) -> Option<i64> {
    match op.request {
        Request::Put(_) => Some(op.revision()? - 1),
        Request::Range(range) if !range.serializable => op.revision(),
        _ => None,
    }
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
    // The segment in which the cluster served again would have shown a shift.
    let mut precedents = run.earlier.ops.iter();
    if precedents.any(|op| op.call > at && revision_before(op).is_some()) {
        return true;
    }
    let earlier = run.ops.iter().filter(|op| op.latest() <= at);
    let lowest = revision_after(run, at);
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
