//! Shortens long runs of unused revisions, because the checker needs memory for every revision.

use std::collections::HashSet;

use checker::history::{ObservationRecord, Purpose, Record, Request, Response};
use checker::run::{Recorded, StoreDifferences};

use crate::revisions::{Role, visit};

/// Revisions are renumbered only if the number of unused revisions in a run may exceed this.
const UNUSED_MAX: i64 = 200_000;

/// Renumbers the revisions of a store that starts at a high revision or skips very many. Keeps their order, and enough
/// unused revisions between them for every change that the records may not show.
pub(crate) fn shorten_gaps(recorded: &mut Recorded, differences: StoreDifferences) {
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
    if highest <= UNUSED_MAX + used.len() as i64 {
        return;
    }
    let step_max = if differences.revision_gaps {
        2 + hidden_changes_max(recorded, differences)
    } else {
        i64::MAX
    };
    let mut numbers = vec![1];
    for pair in used.windows(2) {
        let step_max = if Some(pair[1]) <= initial {
            1
        } else {
            step_max
        };
        numbers.push(numbers[numbers.len() - 1] + step_max.min(pair[1] - pair[0]));
    }
    visit(recorded, &mut |revision, _| {
        if let Ok(index) = used.binary_search(revision) {
            *revision = numbers[index];
        }
    });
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
