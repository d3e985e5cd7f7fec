//! Preconditions about the revision at which a compaction ran, and about members that stopped during one.

use std::collections::BTreeSet;
use std::ops::RangeBounds as _;

use super::{SECOND_NS, Trigger, kills, may_have_acted};
use crate::history::words::moment;
use crate::history::{ProcessEventKind, Request};
use crate::model::bounds;
use crate::run::{self, Class, Op, OperationId, Run, Write};
use crate::verdict::Finding;

pub(super) fn compacted_past(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let missed = finding.revisions.iter().min()?;
    let past = |op: &&Op<'_>| {
        let beyond = matches!(op.request, Request::Compact { revision, .. } if revision >= missed);
        op.call >= since && beyond && may_have_acted(op)
    };
    run.all_ops().find(past).map(|op| Trigger {
        at: op.call,
        text: format!("a compaction ({}) beyond revision {missed}", op.id),
    })
}

/// The keys that a transaction deleted and then put again.
pub(super) fn rewritten(op: &Op<'_>) -> BTreeSet<String> {
    let (mut deleted, mut keys) = (Vec::new(), BTreeSet::new());
    op.visit_writes(&mut |write, execution| match write {
        _ if !execution.is_taken || execution.is_empty => {}
        Write::Delete(delete) => deleted.extend(bounds(&delete.key, &delete.range_end)),
        Write::Put(put) if deleted.iter().any(|span| span.contains(&put.key)) => {
            _ = keys.insert(put.key.to_string())
        }
        Write::Put(_) => {}
    });
    keys
}

pub(super) fn compacted_rewrite(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let rewrites = run.all_ops().filter_map(|op| {
        let keys = rewritten(op);
        let concerns = finding.keys.is_empty() || finding.keys.iter().any(|key| keys.contains(key));
        (!keys.is_empty() && concerns).then_some((op.revision()?, op.id))
    });
    let rewrites: Vec<_> = rewrites.collect();
    run.all_ops().filter(|op| op.call >= since).find_map(|op| {
        let Request::Compact { revision, .. } = op.request else {
            return None;
        };
        let at_it = |(made, _): &&(i64, OperationId)| made == revision;
        let (_, rewrite) = rewrites.iter().find(at_it).filter(|_| may_have_acted(op))?;
        Some(Trigger {
            at: op.call,
            text: format!(
                "a compaction ({}) at revision {revision}, at which a transaction deleted and put a key ({rewrite})",
                op.id
            ),
        })
    })
}

/// The first compaction that was sent at most `within` before `at`.
pub(super) fn compaction_before<'r, 'a>(
    mut ops: impl Iterator<Item = &'r Op<'a>>,
    at: u64,
    within: u64,
) -> Option<&'r Op<'a>> {
    ops.find(|op| {
        matches!(op.request, Request::Compact { .. })
            && (op.call..=op.call.saturating_add(within)).contains(&at)
    })
}

pub(super) fn killed_in_compaction(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
) -> Option<Trigger> {
    let mut kills = kills(run, finding).filter(|(_, at)| *at >= since);
    kills.find_map(|(member, at)| {
        let compaction = compaction_before(run.all_ops(), at, SECOND_NS)?;
        let text = format!(
            "{member} was killed at {}, right after a compaction ({})",
            moment(at),
            compaction.id
        );
        Some(Trigger { at, text })
    })
}

/// A member that has lost revisions uses them again, but applies no write that was rejected.
pub(super) fn killed_compacting_delete(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
) -> Option<Trigger> {
    let is_rejected_write =
        |op: &Op<'_>| op.request.writes() && op.response().is_none() && op.class != Class::Unknown;
    if super::cited(run, finding).any(is_rejected_write) {
        return None;
    }
    killed_in_compaction(run, finding, since)
}

/// Finds a compaction that was interrupted on any member, faulty or not: one member's wrong hash raises an alarm that
/// stops all of them.
pub(super) fn interrupted_compaction(run: &Run<'_>, _: &Finding, since: u64) -> Option<Trigger> {
    let mut stops = run.all_processes().filter(|event| {
        event.planned && event.event != ProcessEventKind::Started && event.at >= since
    });
    stops.find_map(|stop| {
        let compaction = compaction_before(run.all_ops(), stop.at, 10 * SECOND_NS)?;
        let (member, at, id) = (&stop.member, stop.at, compaction.id);
        let text = format!(
            "{member} was stopped at {}, soon after a compaction ({id})",
            moment(at)
        );
        Some(Trigger { at, text })
    })
}

pub(super) fn deletes(request: &Request) -> bool {
    matches!(request, Request::LeaseRevoke { .. }) || run::deletes(request).next().is_some()
}

pub(super) fn compacted_delete(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    // The other revision of a skipped event is merely how far its watch went.
    let is_skipped = finding.facts.missing.is_some() && !finding.facts.watch.is_empty();
    let own = finding
        .revisions
        .iter()
        .take(if is_skipped { 1 } else { usize::MAX });
    let deleted = |revision: i64| {
        run.all_ops().find(|op| {
            deletes(op.request) && op.class == Class::Ok && op.revision() == Some(revision)
        })
    };
    run.all_ops().filter(|op| op.call >= since).find_map(|op| {
        let Request::Compact { revision, .. } = op.request else {
            return None;
        };
        if !may_have_acted(op) || own.clone().all(|own| own != revision) {
            return None;
        }
        let delete = deleted(*revision)?;
        Some(Trigger {
            at: op.call,
            text: format!(
                "a compaction ({}) at revision {revision}, that of a delete ({})",
                op.id, delete.id
            ),
        })
    })
}
