//! Preconditions about the revision at which a compaction ran.

use std::collections::BTreeSet;
use std::ops::RangeBounds as _;

use super::{Trigger, may_have_acted};
use crate::history::Request;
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
