//! Checks a long run in segments, with the same checks as a whole run.
//!
//! A segment is judged like a run that starts from a known state. [`Carryover`] holds that state: its size depends on
//! what is alive at the boundary, not on the length of the run.

mod evidence;
mod keys;
mod precedents;
mod totals;

use serde::{Deserialize, Serialize};

pub(crate) use self::evidence::{KeptOp, keep_last};
pub(crate) use self::precedents::{Earlier, RECENT, REMEMBERED, Selection, first_and_last};
pub use self::totals::{conclude, ends_run};
use crate::checks::{CarriedLeases, CarriedLocks, CarriedWatches};
use crate::history::{Boundary, FaultRecord, ObservationRecord, Record, StartState};
use crate::judge::planned::{self, PlanProgress};
use crate::run::{Recorded, Run, time_of};
use crate::verdict::Judgement;

/// Everything from earlier segments that the checks need.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Carryover {
    /// The number of sealed segments.
    pub sealed: u32,
    pub start: StartState,

    /// Earlier records that are still open, such as writes with an unknown outcome.
    pub(crate) history: Vec<Record>,
    pub(crate) faults: Vec<FaultRecord>,
    pub(crate) observations: Vec<ObservationRecord>,
    /// Recently rejected writes, whose values must never appear.
    #[serde(default)]
    pub(crate) rejected: keys::Requests,
    #[serde(default)]
    precedents: precedents::Precedents,
    /// The combined judgement of the sealed segments.
    #[serde(default)]
    totals: Option<Judgement>,
    #[serde(default)]
    pub(crate) watches: CarriedWatches,
    #[serde(default)]
    pub(crate) leases: CarriedLeases,
    #[serde(default)]
    pub(crate) locks: CarriedLocks,
    #[serde(default)]
    pub(crate) plan: PlanProgress,
}

impl Carryover {
    /// What the next segment needs from `run`, given the result of [`judge`](crate::judge::judge) for it. `None` if it
    /// does not end at a boundary with a known state.
    pub fn after(run: &Run<'_>, judgement: &Judgement) -> Option<Self> {
        let boundary = run.boundary().filter(|_| run.recorded.is_whole())?;
        let mut next = Self {
            sealed: run.carryover().map_or(0, |earlier| earlier.sealed) + 1,
            ..Self::default()
        };
        next.start.at = boundary.at;
        next.start.revision = boundary.revision?;
        next.carry_keys(run)?;

        next.leases = CarriedLeases::after(run, &next.start);
        CarriedLocks::carry(run, &mut next);
        CarriedWatches::carry(run, &mut next);
        next.history.sort_by_key(time_of);

        next.observations.extend(precedents::open_observations(run));
        next.precedents = precedents::Precedents::after(run, judgement);
        next.totals = Some(totals::after(run, judgement));

        (next.plan, next.faults) = planned::carry(run);

        let preload = run.preload().cloned().map(ObservationRecord::Preload);
        next.observations.extend(preload);
        Some(next)
    }

    /// Puts the start state and the open records before a segment's own.
    pub fn prepend_to(&self, recorded: &mut Recorded) {
        let start = ObservationRecord::Start(Box::new(self.start.clone()));
        let observations = std::iter::once(start).chain(self.observations.iter().cloned());
        recorded.observations.list.splice(0..0, observations);
        let (history, faults) = (self.history.iter(), self.faults.iter());
        recorded.history.list.splice(0..0, history.cloned());
        recorded.faults.list.splice(0..0, faults.cloned());
        self.watches.prepend_closed(&mut recorded.history.list);
        recorded.add_implied_requests();
    }
}

impl<'a> Run<'a> {
    /// The end of this segment, if it is sealed.
    pub fn boundary(&self) -> Option<&'a Boundary> {
        let mut observations = self.recorded.observations.list.iter().rev();
        observations.find_map(|record| match record {
            ObservationRecord::Boundary(boundary) => Some(boundary),
            _ => None,
        })
    }
}
