//! A segment's view of the segments before it, and of its own end. [`crate::segments`] explains the terms.

use std::any::{Any, type_name};
use std::fmt::Debug;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use hashbrown::HashSet;

use super::RecordedStep;
use super::{MemberRelease, Op, OperationId, Rollbacks, Run};
use crate::history::FaultAction;
use crate::history::{
    Asked, Boundary, Effect, FaultRecord, MemberInfo, ObservationRecord, ProcessEvent, Purpose,
    RangeRequest, RangeResponse, Request, Response, StartState,
};
use crate::verdict::Judgement;

/// State of a higher layer, which [`Run`] holds without knowing its type.
pub(crate) trait State: Any + Debug + Send + Sync + UnwindSafe + RefUnwindSafe {}

impl<T: Any + Debug + Send + Sync + UnwindSafe + RefUnwindSafe> State for T {}

/// What earlier segments left for this one. It is empty in the first segment, and in a run that has only one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Earlier<'a> {
    pub(crate) end: Option<&'a StartState>,
    /// The combined judgement of the earlier segments.
    pub(crate) totals: Option<&'a Judgement>,
    pub(crate) judged: Judged,
    /// The precedents that are not also among the open records.
    pub(crate) ops: Vec<Op<'a>>,
    pub(crate) faults: Vec<&'a FaultRecord>,
    /// The steps of `faults`.
    pub(crate) steps: Vec<RecordedStep<'a>>,
    /// Also has the open events, to keep them in order.
    pub(crate) processes: &'a [ProcessEvent],
    pub(crate) rosters: &'a [(u64, Vec<MemberInfo>)],
    pub(crate) releases: &'a [MemberRelease],
    pub(crate) effects: &'a [Effect],
    /// The number of open fault records, which precede this segment's own.
    pub(crate) open_faults: usize,
    /// Since when the records account for all changes of members and alarms, if they still do.
    pub(crate) epoch_start: Option<u64>,
    /// The start and, unless it failed, the end of the last step that replaced the cluster.
    pub(crate) replacement: &'a [u64],
    pub(crate) rollbacks: Rollbacks,
    /// One value of each type that [`Run::carried`] is called with.
    pub(crate) states: Vec<&'a dyn State>,
}

/// The requests whose outcome an earlier segment has judged.
#[derive(Clone, Debug, Default)]
pub(crate) struct Judged {
    pub(crate) ids: Arc<HashSet<OperationId>>,
    pub(crate) until: Option<u64>,
}

impl Judged {
    pub(crate) fn contains(&self, op: &Op<'_>) -> bool {
        self.until.is_some_and(|until| {
            op.ret.is_some_and(|ret| ret <= until) || self.ids.contains(&op.id)
        })
    }
}

impl<'a> Run<'a> {
    /// The state of this type that the previous segment carried over; `None` only if there is no such segment.
    ///
    /// Panics unless exactly one is carried. A check must neither restart from its default nor get another's state.
    pub(crate) fn carried<T: State>(&self) -> Option<&'a T> {
        self.earlier.end?;
        let states = self.earlier.states.iter();
        let mut of_type = states.filter_map(|state| (*state as &dyn Any).downcast_ref());
        let state = of_type.next();
        assert!(
            state.is_some() && of_type.next().is_none(),
            "`Carryover::states` must list exactly one {}",
            type_name::<T>()
        );
        state
    }

    /// The start and the end of each step that replaced the cluster, alternating. Of earlier segments, only the last.
    pub(crate) fn replacements(&self) -> Vec<u64> {
        let mut bounds = self.earlier.replacement.to_vec();
        for step in self.steps() {
            if !step.kind().is_some_and(FaultAction::replaces_cluster) {
                continue;
            }
            let is_own = |at: &u64| *at >= self.segment_start();
            if bounds.len().is_multiple_of(2) {
                bounds.extend(step.began.filter(is_own));
            }
            // After a failed step, it is unknown which cluster a member belongs to.
            if !bounds.len().is_multiple_of(2) && !step.outcome.is_failure() {
                bounds.extend(step.ended.filter(is_own));
            }
        }
        bounds
    }

    /// When the previous segment ended; 0 if there is none.
    pub(crate) fn segment_start(&self) -> u64 {
        self.earlier.end.map_or(0, |end| end.at)
    }

    pub(crate) fn is_segment(&self) -> bool {
        self.earlier.end.is_some() || self.boundary().is_some()
    }

    /// Whether this segment was sealed while faults were active, and so without probes of liveness and auth.
    pub(crate) fn ends_unhealed(&self) -> bool {
        self.boundary().is_some_and(|boundary| !boundary.healed)
    }

    /// The precedents, followed by [`Self::ops`].
    pub(crate) fn all_ops(&self) -> impl DoubleEndedIterator<Item = &Op<'a>> {
        self.earlier.ops.iter().chain(&self.ops)
    }

    /// The requests whose outcome no earlier segment has judged.
    pub(crate) fn unjudged_ops(&self) -> impl Iterator<Item = &Op<'a>> {
        self.ops.iter().filter(|op| !self.was_judged(op))
    }

    pub(crate) fn was_judged(&self, op: &Op<'_>) -> bool {
        self.earlier.judged.contains(op)
    }

    pub(crate) fn op_or_precedent(&self, id: OperationId) -> Option<&Op<'a>> {
        self.op(id)
            .or_else(|| self.earlier.ops.iter().find(|op| op.id == id))
    }

    /// The fault records that are remembered from earlier segments, followed by this segment's. The step numbers of the
    /// former refer to earlier plans.
    pub(crate) fn all_faults(&self) -> impl DoubleEndedIterator<Item = &'a FaultRecord> {
        self.earlier
            .faults
            .iter()
            .copied()
            .chain(&self.recorded.faults.list)
    }

    /// The process events that are not from earlier segments.
    pub fn new_processes(&self) -> impl Iterator<Item = &'a ProcessEvent> + use<'a> {
        let earlier = self.earlier.processes;
        self.processes()
            .filter(move |event| !earlier.contains(event))
    }

    pub(crate) fn all_processes(&self) -> impl Iterator<Item = &'a ProcessEvent> + use<'a> {
        self.earlier.processes.iter().chain(self.new_processes())
    }

    /// The releases that members ran in earlier segments.
    pub fn earlier_releases(&self) -> &'a [MemberRelease] {
        self.earlier.releases
    }

    /// The harness's member lists with their times, including those remembered from earlier segments.
    pub(crate) fn rosters(&self) -> impl Iterator<Item = (u64, &'a [MemberInfo])> + use<'a> {
        // The last one is prepended.
        let earlier = self.earlier.rosters.split_last();
        let earlier = earlier.into_iter().flat_map(|(_, rosters)| rosters);
        let own = self
            .recorded
            .observations
            .list
            .iter()
            .filter_map(|record| match record {
                ObservationRecord::Membership { at, members } => Some((*at, members.as_slice())),
                _ => None,
            });
        earlier
            .map(|(at, members)| (*at, members.as_slice()))
            .chain(own)
    }

    /// The end of this segment, if it is sealed.
    pub fn boundary(&self) -> Option<&'a Boundary> {
        let mut observations = self.recorded.observations.list.iter().rev();
        observations.find_map(|record| match record {
            ObservationRecord::Boundary(boundary) => Some(boundary),
            _ => None,
        })
    }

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
                // An unpinned read starts another attempt to read all keys.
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
