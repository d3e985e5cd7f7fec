//! Selects the responses that bound the members' counters in the next segment of a long run.

use std::collections::BTreeMap;

use crate::history::{MaintenanceRequest, Request, Response};
use crate::run::{Class, Run};
use crate::run::{REMEMBERED, Selection};
use crate::state::counters::{RaftLog, Reading};

/// The `serializable` check also relies on the first.
const COUNTERS: [fn(&Reading<'_>) -> Option<u64>; 5] = [
    |reading| {
        reading
            .header
            .revision
            .try_into()
            .ok()
            .filter(|_| reading.is_of_keys())
    },
    |reading| {
        reading
            .revision()?
            .try_into()
            .ok()
            .filter(|_| !reading.is_of_keys())
    },
    |reading| reading.last_term(),
    |reading| Some(reading.status()?.raft_index),
    |reading| Some(reading.status()?.raft_applied_index),
];

pub(crate) fn select_counters(run: &Run<'_>, selection: &mut Selection<'_>) {
    let (epochs, _) = RaftLog::all(run);
    let processes = epochs.last().into_iter().flat_map(|epoch| &epoch.processes);
    let newest = BTreeMap::from_iter(
        processes.filter_map(|process| Some((process.readings.first()?.op.member, process))),
    );
    for process in run
        .roster()
        .members()
        .iter()
        .filter_map(|member| newest.get(member))
    {
        let responses = Vec::from_iter(process.readings.iter().filter(|reading| {
            reading.op.revision().is_some() && !run.left_out.doubts(reading.op.id)
        }));
        for counter in COUNTERS {
            let highest = responses.iter().max_by_key(|reading| counter(reading));
            selection.keep(highest.map(|reading| reading.op.id));
        }
    }
    let compactions =
        BTreeMap::from_iter(
            selection
                .ops
                .iter()
                .rev()
                .filter_map(|op| match op.request {
                    Request::Compact { revision, .. } if op.class != Class::Definite => {
                        Some((*revision, op.id))
                    }
                    _ => None,
                }),
        );
    selection.keep(compactions.into_values().rev().take(REMEMBERED));
    selection.keep_last(1, |op| matches!(op.response(), Some(Response::HashKv(_))));
    for class in [Class::Ok, Class::Refused, Class::Unknown] {
        use MaintenanceRequest::{DowngradeCancel, DowngradeEnable};
        selection.keep_examples(|op| {
            op.class == class && matches!(op.request, Request::Maintenance(DowngradeEnable { .. }))
        });
        selection.keep_last(1, |op| {
            op.class == class && matches!(op.request, Request::Maintenance(DowngradeCancel))
        });
    }
}
