//! Prepares a run's records for the checker, if the store differs from etcd in ways that its plan declares, has other
//! writers, or was restored at a higher revision. Only the checker's input is changed, not the stored records.
#![forbid(unsafe_code)]

mod bumps;
mod details;
mod numbering;
mod other_writers;
mod revisions;
mod sparse;
#[cfg(test)]
mod tests;
pub mod wording;

use checker::history::{Invoke, ObservationRecord, Record, Request};
use checker::run::{Recorded, StoreDifferences};
use checker::segments::Carryover;
use scenarios::plan::Plan;
use scenarios::stores::{Feature, lacks};

pub use self::numbering::Numbering;

/// The store's declared differences from etcd that the checker must allow, because rewriting records cannot hide them.
pub fn differences(plan: &Plan) -> StoreDifferences {
    StoreDifferences {
        revision_gaps: lacks(plan, Feature::ConsecutiveRevisions),
        expiry_by_key: lacks(plan, Feature::AtomicExpiry),
        initial_data: lacks(plan, Feature::EmptyStart),
    }
}

/// Rewrites a run's records as etcd would have produced them, for those differences that can be undone without
/// searching for an order of the operations.
pub fn normalise(plan: &Plan, recorded: &mut Recorded) {
    rewrite(plan, recorded, &mut Numbering::default());
}

/// Like [`normalise`], for one segment of a run. Prepends the records that `earlier` segments left open, and updates
/// their `numbering`.
pub fn normalise_segment(
    plan: &Plan,
    recorded: &mut Recorded,
    earlier: Option<&Carryover>,
    numbering: &mut Numbering,
) {
    let watches = std::mem::take(&mut numbering.future_watches);
    let count = watches.len();
    recorded
        .history
        .list
        .splice(0..0, watches.into_iter().map(Record::Invoke));
    numbering.future_watches = future_watches(recorded);
    rewrite(plan, recorded, numbering);
    let watches = Vec::from_iter(recorded.history.list.drain(..count));
    let own = recorded.history.list.len();
    if let Some(earlier) = earlier {
        earlier.prepend_to(recorded);
    }
    for carried in recorded.history.list.iter_mut().rev().skip(own) {
        let is_same = |watch: &&Record| matches!((watch, &*carried), (Record::Invoke(new), Record::Invoke(old)) if new.id == old.id);
        if let Some(renumbered) = watches.iter().find(is_same) {
            *carried = renumbered.clone();
        }
    }
}

/// The watches that are open at the segment's boundary, and start after it.
fn future_watches(recorded: &Recorded) -> Vec<Invoke> {
    let Some(ObservationRecord::Boundary(boundary)) = recorded.observations.list.last() else {
        return Vec::new();
    };
    let mut open = Vec::new();
    for record in &recorded.history.list {
        match record {
            Record::Invoke(
                invoke @ Invoke {
                    request: Request::Watch(watch),
                    ..
                },
            ) if Some(watch.start_revision) > boundary.revision => open.push(invoke.clone()),
            Record::Return(end) => open.retain(|invoke| invoke.id != end.id),
            _ => {}
        }
    }
    open
}

fn rewrite(plan: &Plan, recorded: &mut Recorded, numbering: &mut Numbering) {
    wording::normalise(&plan.store.errors, recorded);
    bumps::follow(recorded, &mut numbering.bumps);
    other_writers::hide(recorded, &mut numbering.own);
    if lacks(plan, Feature::Details) {
        details::normalise(&mut recorded.history.list);
    }
    if lacks(plan, Feature::TxnPrevKv) {
        details::ignore_txn_prev_kv(&mut recorded.history.list);
    }
    sparse::shorten_gaps(recorded, differences(plan), numbering);
}
