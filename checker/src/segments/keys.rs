//! Carries the keys, and the requests that can still change or read them, into the next segment.

use hashbrown::HashSet;
use serde::{Deserialize, Serialize};

use super::Carryover;
use crate::checks::unseen_rejected_writes;
use crate::history::{
    Asked, ObservationRecord, OperationId, Purpose, RangeRequest, RangeResponse, Record, Request,
    Response, StartState,
};
use crate::linearizable::{BoundaryState, carry, payload};
use crate::run::{Op, Paired, Run};

/// The maximum number of rejected writes whose values later segments look for, and the maximum size of those values.
const REJECTED_MAX: usize = 512;
const REJECTED_BYTES_MAX: usize = 1 << 20;

/// The records of some unary requests.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Requests {
    history: Vec<Record>,
    observations: Vec<ObservationRecord>,
}

impl Requests {
    pub(crate) fn ops(&self) -> Vec<Op<'_>> {
        Paired::of(&self.history, &self.observations).ops
    }

    /// Adds the records of the requests in `ids`.
    fn copy(
        &mut self,
        history: &[Record],
        observations: &[ObservationRecord],
        ids: &HashSet<OperationId>,
    ) {
        let history = history.iter().filter(|record| match record {
            Record::Invoke(invoke) => ids.contains(&OperationId::History(invoke.id)),
            Record::Return(end) => ids.contains(&OperationId::History(end.id)),
            _ => false,
        });
        self.history.extend(history.cloned());
        let observations = observations.iter().filter(|record| match record {
            ObservationRecord::Asked(asked) => ids.contains(&OperationId::Observation(asked.id)),
            _ => false,
        });
        self.observations.extend(observations.cloned());
    }
}

impl Carryover {
    /// Completes the start state. `None` if the boundary's read of the keys is missing or was found wrong.
    pub(super) fn carry_keys(&mut self, run: &Run<'_>) -> Option<()> {
        let reads = run.boundary_reads(Purpose::Boundary);
        for &(asked, range, response) in &reads {
            if run.left_out.contains(OperationId::Observation(asked.id)) {
                return None;
            }
            self.start.keys.extend_from_slice(&response.kvs);
            self.start.ranges.push(range.clone());
        }
        self.start.keys.sort_by(|a, b| a.key.cmp(&b.key));
        self.start.keys.dedup_by(|a, b| a.key == b.key);
        let read_at = reads.first()?.0.at;
        let boundary = BoundaryState {
            read_at,
            leases: listed_leases(run, read_at),
        };
        let writes = carry(run, &boundary, &mut self.start);
        let in_flight = run.traffic().iter().filter(|op| {
            op.ret.is_none() && !matches!(op.request, Request::Watch(_) | Request::Lock(_))
        });
        let ids = in_flight.map(|op| op.id).chain(writes).collect();
        let mut open = Requests::default();
        open.copy(
            &run.recorded.history.list,
            &run.recorded.observations.list,
            &ids,
        );
        self.history.extend(open.history);
        self.observations.extend(open.observations);
        self.rejected = recently_rejected(run);
        Some(())
    }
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

fn recently_rejected(run: &Run<'_>) -> Requests {
    let mut bytes = 0;
    let newest = unseen_rejected_writes(run)
        .into_iter()
        .rev()
        .take(REJECTED_MAX);
    let kept = newest.take_while(|op| {
        bytes += payload(op.request);
        bytes <= REJECTED_BYTES_MAX
    });
    let ids = kept.map(|op| op.id).collect();
    let mut rejected = Requests::default();
    if let Some(earlier) = run.carryover() {
        rejected.copy(
            &earlier.rejected.history,
            &earlier.rejected.observations,
            &ids,
        );
    }
    rejected.copy(
        &run.recorded.history.list,
        &run.recorded.observations.list,
        &ids,
    );
    rejected
}

impl<'a> Run<'a> {
    /// The state that the previous segment left, or else an empty store.
    pub(crate) fn start_state(&self) -> &'a StartState {
        StartState::of(&self.recorded.observations.list)
    }

    /// The successful reads for one purpose at the revision of this segment's boundary.
    pub(crate) fn boundary_reads(
        &self,
        purpose: Purpose,
    ) -> Vec<(&'a Asked, &'a RangeRequest, &'a RangeResponse)> {
        let mut reads = Vec::new();
        let Some(boundary) = self.boundary() else {
            return reads;
        };
        for asked in self
            .asked_for(purpose)
            .filter(|asked| asked.at >= boundary.since)
        {
            let (Request::Range(range), Some(Response::Range(response))) =
                (&asked.request, asked.outcome.response())
            else {
                continue;
            };
            let is_pinned = range.revision > 0;
            if purpose == Purpose::Boundary && !is_pinned {
                // A new attempt begins.
                reads.clear();
            }
            let revision = if is_pinned {
                range.revision
            } else {
                response.header.revision
            };
            if Some(revision) == boundary.revision && !response.more {
                reads.push((asked, range, response));
            }
        }
        reads
    }

    /// The clients' requests that count towards this segment: those that ended in it, and at the end of the run those
    /// that are still open.
    pub(crate) fn counted_traffic(&self) -> impl Iterator<Item = &Op<'a>> {
        let is_last = self.boundary().is_none();
        self.traffic()
            .iter()
            .filter(move |op| (is_last || op.ret.is_some()) && !self.was_judged(op))
    }
}
