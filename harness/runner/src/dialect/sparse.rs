//! Shortens long runs of unused revisions, because the checker needs memory for every revision.
//!
//! Violations are reported with the new numbers, and `history.jsonl` keeps the real ones. If the shortened gaps still
//! total over about 2 million revisions, the run is inconclusive.

use std::collections::HashSet;

use checker::history::{ObservationRecord, Purpose, Record, Request, Response};
use checker::run::{Recorded, StoreDifferences};

use crate::dialect::numbering::{Entry, Numbering};
use crate::dialect::revisions::{Role, for_each_outcome, visit};

/// Revisions are renumbered only if the number of unused revisions in a run may exceed this.
const UNUSED_MAX: i64 = 200_000;

/// The room between two revisions for writes that timed out in earlier segments.
const LATE_WRITES_MAX: i64 = 16;

/// Renumbers the revisions of a store that starts at a high revision or skips very many. Keeps their order, and enough
/// unused revisions between them for every change that the records may not show.
pub(crate) fn shorten_gaps(
    recorded: &mut Recorded,
    differences: StoreDifferences,
    numbering: &mut Numbering,
) {
    if !differences.revision_gaps && !differences.initial_data {
        return;
    }
    let initial = initial_revision(recorded).filter(|_| differences.initial_data);
    let (mut used, mut highest) = (vec![1], initial.unwrap_or(1));
    visit(recorded, &mut |revision, role| {
        used.extend((*revision > 1).then_some(*revision));
        if role == Role::Change && differences.revision_gaps {
            highest = highest.max(*revision);
        }
    });
    used.sort_unstable();
    used.dedup();
    let table = &mut numbering.used;
    let earlier = table.last().revision - 1;
    let is_sparse = highest - earlier > UNUSED_MAX + used.len() as i64;
    let step_max = if is_sparse && differences.revision_gaps {
        let carried = if earlier > 0 {
            numbering.leased_keys + LATE_WRITES_MAX
        } else {
            0
        };
        2 + carried + hidden_changes_max(recorded, differences)
    } else {
        i64::MAX
    };
    for revision in used {
        let is_initial = is_sparse && Some(revision) <= initial;
        table.add(revision, if is_initial { 1 } else { step_max });
    }
    for_each_outcome(recorded, &mut |outcome| {
        let header = outcome.response().and_then(Response::header);
        highest = highest.max(header.map_or(0, |header| header.revision));
    });
    visit(recorded, &mut |revision, _| {
        *revision = match table.look_up(*revision) {
            Ok(number) => number,
            Err((below, Some(above))) if *revision > 1 => interpolate(*revision, below, above),
            Err(_) => *revision,
        };
    });
    table.forget(highest);
    numbering.leased_keys = if differences.expiry_by_key {
        0
    } else {
        leased_keys(recorded)
    };
}

/// Numbers a revision that falls between two of an earlier segment. Exact unless that gap was shortened.
fn interpolate(revision: i64, below: Entry, above: Entry) -> i64 {
    let from_below = below.number + (revision - below.revision);
    let from_above = above.number - (above.revision - revision);
    below
        .number
        .midpoint(above.number)
        .max(from_above)
        .min(from_below)
}

/// The number of keys with a lease at the segment's boundary.
fn leased_keys(recorded: &Recorded) -> i64 {
    let reads = recorded
        .observations
        .list
        .iter()
        .filter_map(|record| match record {
            ObservationRecord::Asked(asked) if asked.purpose == Purpose::Boundary => {
                asked.outcome.response()
            }
            _ => None,
        });
    let keys = reads.flat_map(|response| match response {
        Response::Range(range) => &range.kvs[..],
        _ => &[],
    });
    keys.filter(|kv| kv.lease != 0).count() as i64
}

/// The revision of the harness's first read of the store's keys.
fn initial_revision(recorded: &Recorded) -> Option<i64> {
    let mut observations = recorded.observations.list.iter();
    observations.find_map(|record| match record {
        ObservationRecord::Asked(asked) if asked.purpose == Purpose::Setup => {
            match asked.outcome.response()? {
                Response::Range(range) => Some(range.header.revision),
                _ => None,
            }
        }
        _ => None,
    })
}

/// An upper bound on the revisions that writes without a response and the expiry of whole leases can have made.
fn hidden_changes_max(recorded: &Recorded, differences: StoreDifferences) -> i64 {
    let may_change = |request: &Request, has_response: bool| match request {
        Request::LeaseGrant { .. } => !differences.expiry_by_key,
        request => request.writes() && !has_response,
    };
    let history = &recorded.history.list;
    let succeeded: HashSet<_> = history
        .iter()
        .filter_map(|record| match record {
            Record::Return(end) => end.outcome.response().and(Some(end.id)),
            _ => None,
        })
        .collect();
    let of_clients = history.iter().filter(|record| {
        matches!(record, Record::Invoke(invoke) if may_change(&invoke.request, succeeded.contains(&invoke.id)))
    });
    let of_harness = recorded.observations.list.iter().filter(|record| {
        matches!(record, ObservationRecord::Asked(asked) if may_change(&asked.request, asked.outcome.response().is_some()))
    });
    (of_clients.count() + of_harness.count()) as i64
}
