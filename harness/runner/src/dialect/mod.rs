//! Prepares a run's records for the checker, if the store differs from etcd in ways that its plan declares, has other
//! writers, or was restored at a higher revision. Only the checker's input is changed, not the stored records.
//!
//! # Stores that expire keys one by one
//!
//! If a store lacks `atomic-expiry`, clients use leases only as Kubernetes does, even if it also lacks `lease`. A lease
//! ID may be granted several times, so a key's TTL starts at the last grant before the key was put. A key must expire
//! within 5 s after its TTL, and those 5 s start again whenever another key expires. A range's `count` may include
//! expired keys, and several expiries may share one revision.
//!
//! # kine 0.17.6
//!
//! kine is the main example of such a store. It lacks key versions, serializable reads, general transactions and most
//! lease calls. In a watch event, the previous value carries the key's new lease. These violations are kine's bugs, and
//! must not be normalised. The counts are of runs on SQLite, most of which also killed and restarted kine.
//!
//! * Recreating a key returns the store's latest revision (50 of 54 runs with deletes). `Create` in `pkg/logstructured`
//!   retries the write, and discards the revision of the retry.
//! * Creating a key that exists can return an outdated state (2 of 23 runs without deletes). `update` in `pkg/server`
//!   reads at one revision, but reports a later one.
//! * A streamed list that reaches its limit reports a later revision than it was read at (2 of 40 runs of
//!   `kubernetes`). `RangeStream` counts the keys afterwards, and returns the revision at which it counted.
//! * Progress notifications lag when two writes finish together (7 of 23 runs without deletes). `Append` in `sqllog`
//!   can record the older revision as the latest.
//! * A canceled watch gets empty responses (10 of 10 runs of `kubernetes`). `watch` treats each read from the closed
//!   channel of progress requests as a new request.
//! * Power loss loses acknowledged writes (5 of 5 runs, and 0 of 5 with `_synchronous=FULL`). Clients soon overwrite
//!   the lost keys, so the loss may appear as a revision that is used twice.
//!
//! On PostgreSQL 15, kine skips revisions after crashes and conflicting updates. The violations of 20 runs without
//! compaction were confirmed against the rows that kine had stored there.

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
pub(crate) fn normalise(plan: &Plan, recorded: &mut Recorded) {
    rewrite(plan, recorded, &mut Numbering::default());
}

/// Like [`normalise`], for one segment of a run. Prepends the records that `earlier` segments left open, and updates
/// their `numbering`.
pub(crate) fn normalise_segment(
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
