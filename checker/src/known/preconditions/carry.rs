//! Selects the requests that may satisfy a precondition for a finding in a later segment of a long run.

use std::collections::{BTreeMap, BTreeSet};

use api::errors;

use super::{
    CARRIED, deletes, has_rejected_read, is_negative_grant, is_negative_watch, may_have_acted,
    rewritten,
};
use crate::history::Request;
use crate::run::{Class, Op, Run};
use crate::run::{Selection, first_and_last};
use crate::state::accounts::Accounts;

/// How many deletes are kept at whose revision the store was compacted, and how many at which it still may be.
const DELETES_MAX: usize = 64;

/// The requests that a precondition needs from earlier segments.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Carried {
    /// Only what every segment passes on: effects, exits, and the starts of steps, but not their ends.
    Common,
    RejectedReads,
    NegativeGrants,
    NegativeWatches,
    SpaceRejections,
    CorruptRejections,
    CompactedDeletes,
    CompactedRewrites,
}

pub(crate) fn select_preconditions<'a>(run: &Run<'a>, selection: &mut Selection<'a>) {
    let distinct: BTreeSet<_> = CARRIED.iter().collect();
    for carried in distinct {
        match carried {
            Carried::Common => {}
            Carried::RejectedReads => {
                let accounts = Accounts::of(run);
                selection.keep_examples(|op| has_rejected_read(&accounts, op));
            }
            Carried::NegativeGrants => selection.keep_examples(is_negative_grant),
            Carried::NegativeWatches => selection.keep_examples(is_negative_watch),
            Carried::SpaceRejections => {
                selection.keep_examples(|op| op.failed_with(errors::is_no_space))
            }
            Carried::CorruptRejections => {
                selection.keep_examples(|op| op.failed_with(errors::is_corrupt))
            }
            Carried::CompactedDeletes => select_compacted(run, selection, |op| {
                op.class == Class::Ok && deletes(op.request)
            }),
            Carried::CompactedRewrites => {
                select_compacted(run, selection, |op| !rewritten(op).is_empty())
            }
        }
    }
}

/// Keeps the writes that pass `test` if the store was compacted at their revision, or may be soon.
fn select_compacted(run: &Run<'_>, selection: &mut Selection<'_>, test: fn(&Op<'_>) -> bool) {
    let compactions = BTreeMap::from_iter(selection.ops.iter().filter_map(|op| match op.request {
        Request::Compact { revision, .. } if may_have_acted(op) => Some((*revision, op.id)),
        _ => None,
    }));
    let writes = selection.ops.iter().filter(|op| test(op));
    let pairs = writes.filter_map(|op| Some(((), [op.id, *compactions.get(&op.revision()?)?])));
    let pairs = first_and_last(pairs, DELETES_MAX);
    selection.keep(pairs.concat());
    selection.keep_last(DELETES_MAX, test);
    // The harness compacts at the revision of the previous boundary.
    let start = run.earlier.end.map(|end| end.revision);
    selection.keep_last(1, |op| op.revision() == start && test(op));
}
