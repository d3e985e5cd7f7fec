//! Prepares a run's records for the checker, if the store differs from etcd in ways that its plan declares, or has
//! other writers. Only the checker's input is changed, not the stored records.
#![forbid(unsafe_code)]

mod details;
mod other_writers;
mod revisions;
mod sparse;
#[cfg(test)]
mod tests;
pub mod wording;

use checker::run::{Recorded, StoreDifferences};
use scenarios::plan::Plan;
use scenarios::stores::{Feature, lacks};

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
    wording::normalise(&plan.store.errors, recorded);
    other_writers::hide(recorded);
    if lacks(plan, Feature::Details) {
        details::normalise(&mut recorded.history.list);
    }
    if lacks(plan, Feature::TxnPrevKv) {
        details::ignore_txn_prev_kv(&mut recorded.history.list);
    }
    sparse::shorten_gaps(recorded, differences(plan));
}
