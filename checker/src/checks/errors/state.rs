//! Compares errors about keys and revisions with the acknowledged writes and compactions.

use std::cell::LazyCell;

use super::calls::{Claim, Rejection, highest_revision, needs_key};
use super::{CAUSE, Findings, rejected};
use crate::history::Request;
use crate::model::is_serializable;
use crate::run::{Op, OptionalRule, Run, deletes};
use crate::state::Window;
use crate::state::keys::{Compactions, KeyPresence};
use crate::verdict::Assumption;

/// Returns the number of errors that contradict the recorded changes, but may follow from changes that are not recorded.
pub(super) fn check(run: &Run<'_>, rejections: &[Rejection<'_>], findings: &mut Findings) -> usize {
    let of_keys = rejections
        .iter()
        .filter(|rejection| rejection.claim == Claim::KeyNotFound);
    let puts = of_keys.flat_map(|rejection| rejection.op.request.puts());
    let presence = LazyCell::new(|| KeyPresence::of(run, puts.map(|put| &put.key)));
    let compactions = LazyCell::new(|| Compactions::of(run));
    let is_known = LazyCell::new(|| is_state_known(run));
    let mut unjudged = 0;
    for rejection in rejections {
        let op = rejection.op;
        let objection = match rejection.claim {
            Claim::KeyNotFound if !may_lack_key(&presence, op) => "its key existed",
            Claim::FutureRevision if had_reached_revision(run, op) => {
                "the member had already reported that revision"
            }
            Claim::Compacted
                if streams_current_revision(op.request)
                    && !compactions.may_overlap(window(run, op)) =>
            {
                "it read the current revision, and no compaction was in progress"
            }
            _ => continue,
        };
        // The compaction may be in an earlier segment.
        let is_stale =
            rejection.claim == Claim::Compacted && window(run, op).from < run.segment_start();
        if !is_stale && *is_known {
            rejected(
                findings,
                CAUSE.assuming(Assumption::IntactData),
                rejection,
                objection,
            );
        } else {
            unjudged += 1;
        }
    }
    unjudged
}

fn is_state_known(run: &Run<'_>) -> bool {
    let is_replaced = run.replacements().last() >= Some(&run.segment_start());
    !is_replaced && run.applies(OptionalRule::KeyErrors)
}

/// A transaction may itself delete the key that it then needs.
fn may_lack_key(presence: &KeyPresence<'_>, op: &Op<'_>) -> bool {
    let mut puts = op.request.puts().filter(|put| needs_key(put));
    deletes(op.request).next().is_some()
        || puts.any(|put| presence.may_lack(&put.key, Window::linearizable(op)))
}

/// Whether a serializable read names only revisions that the same process had reported before.
fn had_reached_revision(run: &Run<'_>, op: &Op<'_>) -> bool {
    let reported = window(run, op)
        .applied
        .and_then(|id| run.op_or_precedent(id)?.revision());
    reported.is_some_and(|revision| revision >= highest_revision(op.request))
}

/// A compaction can overtake such a request between two parts: `rangeStream` in `etcdserver/v3_server.go`, since 3.7.
fn streams_current_revision(request: &Request) -> bool {
    matches!(request, Request::Range(range) if range.stream && range.revision <= 0)
}

fn window(run: &Run<'_>, op: &Op<'_>) -> Window {
    match op.request {
        Request::Range(range) if range.serializable => run.local_windows().window(op),
        Request::Txn(txn) if is_serializable(txn) => run.local_windows().window(op),
        _ => Window::linearizable(op),
    }
}
