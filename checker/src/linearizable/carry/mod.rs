//! Derives the next segment's start state from a sealed segment. It holds only what is true in every linearization.

mod leases;
mod past;
mod writes;

use hashbrown::HashSet;

use super::OrderStep;
use super::calls::{Calls, NEVER};
use super::facts::Facts;
use super::operation::{Operation, OperationId, Operations, Role};
use super::revisions::Revisions;
use crate::history::{Purpose, Request, Response, StartState};
use crate::run::Run;
pub(crate) use writes::payload;

/// What the harness read at a boundary, besides the keys.
struct BoundaryState {
    /// When the read of the keys began.
    read_at: u64,
    /// The leases that the same member listed afterwards, and its revision at that time.
    leases: Option<(HashSet<i64>, i64)>,
}

/// A sealed segment's operations, with their indexes.
struct Sealed<'a, 's> {
    run: &'s Run<'a>,
    order: &'s [OrderStep],
    calls: Calls<'a>,
    operations: Operations<'a>,
    revisions: Revisions,
    facts: Facts<'a>,
}

/// The state at the end of a sealed segment, and the writes that can still take effect. `None` if the boundary's read of
/// the keys is missing or was found wrong. `order` is the segment's linearization, if it has one.
pub(crate) fn end_of_segment(
    run: &Run<'_>,
    order: &[OrderStep],
) -> Option<(StartState, Vec<OperationId>)> {
    let boundary = run.boundary().filter(|_| run.recorded.is_whole())?;
    let mut end = StartState::default();
    (end.at, end.revision) = (boundary.at, boundary.revision?);
    let reads = run.boundary_reads(Purpose::Boundary);
    for &(asked, range, response) in &reads {
        if run.left_out.contains(OperationId::Observation(asked.id)) {
            return None;
        }
        end.keys.extend_from_slice(&response.kvs);
        end.ranges.push(range.clone());
    }
    end.keys.sort_by(|a, b| a.key.cmp(&b.key));
    end.keys.dedup_by(|a, b| a.key == b.key);
    let read_at = reads.first()?.0.at;
    let leases = listed_leases(run, read_at);
    let writes = complete(run, order, &BoundaryState { read_at, leases }, &mut end);
    Some((end, writes))
}

fn listed_leases(run: &Run<'_>, since: u64) -> Option<(HashSet<i64>, i64)> {
    let mut requests = run
        .asked_for(Purpose::Boundary)
        .filter(|asked| asked.at >= since);
    requests.find_map(|asked| match asked.outcome.response()? {
        Response::Leases { header, leases } => {
            let ids = leases
                .iter()
                .map(|id| u64::from_str_radix(id, 16).ok().map(u64::cast_signed));
            Some((ids.collect::<Option<_>>()?, header.revision))
        }
        _ => None,
    })
}

/// Completes `next`, which has its time, revision and keys. Returns the writes that can still take effect.
fn complete(
    run: &Run<'_>,
    order: &[OrderStep],
    boundary: &BoundaryState,
    next: &mut StartState,
) -> Vec<OperationId> {
    let calls = Calls::of(&run.recorded.history.list, &run.recorded.observations.list);
    let operations = Operations::read(&calls);
    let revisions = Revisions::of(&operations);
    let facts = Facts::of(&operations, |revision| revisions.is_gap(revision));
    let sealed = Sealed {
        run,
        order,
        calls,
        operations,
        revisions,
        facts,
    };
    sealed.carry_compactions(boundary, next);
    next.returned = sealed.returned_revisions(next);
    let puts = sealed.applied_puts(next);
    let mut applied = puts.keys().copied().collect();
    next.replaced = sealed
        .recent_versions(next.revision, &puts, &mut applied)
        .unwrap_or_default();
    if !run.about.differences.expiry_by_key {
        next.leases = sealed.leases(boundary, next);
        applied.extend(sealed.applied_grants(next));
    }
    sealed.unresolved_writes(&applied, next)
}

impl<'a> Sealed<'a, '_> {
    /// The operations whose responses were not found wrong.
    fn trusted(&self) -> impl Iterator<Item = &Operation<'a>> {
        self.operations
            .all
            .iter()
            .filter(|op| !self.run.left_out.contains(op.id))
    }

    fn maybe_writes(&self) -> impl Iterator<Item = &Operation<'a>> {
        self.operations
            .all
            .iter()
            .filter(|op| op.role == Role::MaybeWrite)
    }

    fn carry_compactions(&self, boundary: &BoundaryState, next: &mut StartState) {
        let start = self.operations.start;
        let before_run = if start.is_inherited() || !self.run.about.differences.initial_data {
            0
        } else {
            self.run.initial_data().revision
        };
        (next.compacted, next.maybe_compacted) =
            (start.compacted, start.maybe_compacted.max(before_run));
        for op in &self.operations.all {
            let revision = match (op.role, op.request) {
                (
                    Role::Compaction(_) | Role::BareCompaction(_),
                    Request::Compact { revision, .. },
                ) => *revision,
                (Role::SawCompacted(revision), _)
                    if !self.run.about.foreign_compactions && revision > before_run =>
                {
                    revision
                }
                _ => continue,
            };
            next.maybe_compacted = next.maybe_compacted.max(revision);
            if op.ret < boundary.read_at && !self.run.left_out.contains(op.id) {
                next.compacted = next.compacted.max(revision);
            }
        }
    }

    /// The highest revision returned before each read in flight was invoked, and before the segment's end.
    fn returned_revisions(&self, next: &StartState) -> Vec<(u64, i64)> {
        let in_flight = self
            .trusted()
            .filter(|op| op.role == Role::Nothing && op.ret == NEVER && op.call < next.at);
        let start = self.operations.start;
        let mut returned = Vec::from_iter(in_flight.map(|op| (op.call, start.floor(op.call))));
        returned.sort_unstable();
        returned.push((next.at, next.revision));
        for op in self.trusted() {
            let later = returned.partition_point(|(at, _)| *at <= op.ret);
            if let (Some(revision), Some((_, highest))) =
                (op.order_revision(), returned.get_mut(later))
            {
                *highest = revision.max(*highest);
            }
        }
        for index in 1..returned.len() {
            returned[index].1 = returned[index].1.max(returned[index - 1].1);
        }
        returned
    }
}
