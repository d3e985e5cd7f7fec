//! Selects the open records of a sealed segment, whose outcome or effect the next segment judges.

use hashbrown::HashSet;

use super::Carryover;
use crate::history::{LockRequest, ObservationRecord, Purpose, Request};
use crate::linearizable::add_dropped_write;
use crate::run::{Class, KeptOp, Op, OperationId, Requests, Run, keep_last, time_of};

/// How many Lock and Election calls with an unknown outcome are kept whose key does not exist.
const PENDING_MAX: usize = 512;

/// Adds the open records to `next`, which must have its start state and leases. `writes` can still take effect.
pub(super) fn carry(run: &Run<'_>, writes: &[OperationId], next: &mut Carryover) {
    let in_flight = run.traffic().iter().filter(|op| op.ret.is_none());
    let (watches, unary): (Vec<&Op<'_>>, Vec<_>) = in_flight
        .filter(|op| op.lock_request().is_none())
        .partition(|op| matches!(op.request, Request::Watch(_)));
    let ids = unary.iter().map(|op| op.id).chain(writes.iter().copied());
    let mut open = Requests::default();
    open.copy(
        &run.recorded.history.list,
        &run.recorded.observations.list,
        &ids.collect(),
    );
    (next.history, next.observations) = (open.history, open.observations);
    carry_open_calls(run, next);
    next.history.extend(
        watches
            .into_iter()
            .flat_map(|op| KeptOp::of(op).into_records()),
    );
    next.history.sort_by_key(time_of);
    next.observations.extend(open_observations(run));
    next.observations
        .extend(run.preload().cloned().map(ObservationRecord::Preload));
}

/// The current members, their last process events, fatal lines without an exit, and the changes of their files.
fn open_observations(run: &Run<'_>) -> Vec<ObservationRecord> {
    let members = run.roster().members();
    let last = |member: &&str| {
        run.processes()
            .filter(|event| event.member == *member)
            .last()
    };
    let mut events = Vec::from_iter(members.iter().filter_map(last).cloned());
    events.sort_by_key(|event| event.at);
    let mut records = Vec::from_iter(events.into_iter().map(ObservationRecord::Process));
    if let Some((at, members)) = run.rosters().last() {
        let members = members.to_vec();
        records.push(ObservationRecord::Membership { at, members });
    }
    let lines = run.fatal_lines().filter(|line| run.awaits_exit(line));
    records.extend(lines.cloned().map(ObservationRecord::FatalLog));
    records.extend(run.file_events().into_iter().map(ObservationRecord::Files));
    records
}

/// Passes on the Lock and Election calls that are in flight, and those with an unknown outcome that can still change their key.
fn carry_open_calls(run: &Run<'_>, next: &mut Carryover) {
    // The start state also has the leases that expired after its keys were read.
    let may_exist = |id| {
        next.leases.kept.may_exist(id)
            || next
                .start
                .leases
                .binary_search_by_key(&id, |lease| lease.id)
                .is_ok()
    };
    let (mut open, mut pending) = (Vec::new(), Vec::new());
    for op in run.traffic().iter().filter(|op| op.class == Class::Unknown) {
        let Some(call) = op.lock_request() else {
            continue;
        };
        if op.ret.is_none() || call.key().is_some_and(|key| next.start.get(&key).is_some()) {
            open.push(op);
        } else if lease_of(call).is_some_and(may_exist) {
            pending.push(op);
        }
    }
    let dropped: HashSet<_> = keep_last(&mut pending, PENDING_MAX)
        .iter()
        .map(|op| op.id.number())
        .collect();
    for implied in run.asked_for(Purpose::Implied) {
        if implied.request.writes() && dropped.contains(&u64::from(implied.round)) {
            add_dropped_write(&mut next.start.dropped, &implied.request);
        }
    }
    let calls = open.into_iter().chain(pending).map(KeptOp::of);
    next.history.extend(calls.flat_map(KeptOp::into_records));
}

/// The lease of the key that a call writes.
fn lease_of(call: &LockRequest) -> Option<i64> {
    let LockRequest::Unlock { key } = call else {
        return call.lease();
    };
    let suffix = key.as_slice().rsplit(|byte| *byte == b'/').next()?;
    i64::from_str_radix(std::str::from_utf8(suffix).ok()?, 16).ok()
}
