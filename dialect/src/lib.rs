//! Prepares a run's records for the checker, if the store differs from etcd in ways that its plan declares, or has
//! other writers. Only the checker's input is changed, not the stored records.
#![forbid(unsafe_code)]

mod details;
mod other_writers;
mod revisions;
mod sparse;
#[cfg(test)]
mod tests;

use checker::run::{Recorded, StoreDifferences};
use scenarios::plan::Plan;
use scenarios::stores::{Feature, lacks};

/// The declared differences that the checker itself must allow.
pub fn differences(plan: &Plan) -> StoreDifferences {
    StoreDifferences {
        revision_gaps: lacks(plan, Feature::ConsecutiveRevisions),
        expiry_by_key: lacks(plan, Feature::AtomicExpiry),
        initial_data: lacks(plan, Feature::EmptyStart),
    }
}

/// Rewrites the records to etcd's form, as far as that needs no search.
pub fn normalise(plan: &Plan, recorded: &mut Recorded) {
    other_writers::hide(recorded);
    if lacks(plan, Feature::Details) {
        details::normalise(&mut recorded.history.list);
    }
    if lacks(plan, Feature::TxnPrevKv) {
        details::ignore_txn_prev_kv(&mut recorded.history.list);
    }
    sparse::shorten_gaps(recorded, differences(plan));
}
