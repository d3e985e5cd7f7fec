//! Checks a long run in segments, with the same checks as a whole run.
//!
//! A segment is judged like a run that starts from a known state. [`Carryover`] holds all that it inherits. Its size
//! depends on what is alive at the boundary, not on the length of the run, and it has three kinds of content:
//!
//! | term | what it is | how the next segment uses it |
//! | --- | --- | --- |
//! | *open* record | a request in flight, a write with an unknown outcome, an open watch, an unfinished round | It is [prepended](Carryover::prepend_to) to the segment's own records, and judged with them. |
//! | *precedent* | a completed request or event that still determines the accounts, members, alarms or counters | The models read it as evidence. No check judges it again, and no report shows it. |
//! | *carried* state | the keys at the boundary, the verdicts so far, and what each check returned, such as the position of each watch | It is the check's starting point. |
//!
//! Two more words appear in names. A *kept* request owns its data, so that it can be stored as any of the three.
//! *Earlier* is a segment's view of its carryover, in types that the lowest layers know.
//!
//! # What is forgotten
//!
//! * Of writes and lock calls that timed out, 512 each and 8 MiB are kept. A violation that a forgotten request could
//!   explain is inconclusive.
//! * Of old versions of keys, 2,048 and 1 MiB are kept, and none for a store with declared differences. Reads of
//!   forgotten versions are not judged.
//! * Of watch events, 4,096 (32,768 if a watch lags) and 1 MiB are kept. Older events are checked only for their order.
//! * Of rejected writes, 512 and 1 MiB are kept. A forgotten write that takes effect violates `linearizable` or
//!   `durable` instead of `refused-has-no-effect`.
//! * Of compactions, 1,024 are kept. A watch's cancellation because of a forgotten one is not checked.
//! * Of expired or revoked leases, 1,024 are kept. A member may return a forgotten lease if it could lag so far that
//!   some forgotten lease still existed in its state.
//! * Of leases that may or may not exist, 16,384 are kept. Unknown leases are not judged.
//! * Of membership changes that timed out, 1,000 are kept. If there are more, later member lists are not judged.
//! * Former users, roles and permissions are kept for one segment. Responses that depend on older ones are not judged.
//!
//! # Checks that are weaker than in a short run
//!
//! * A timed-out write that is applied twice, in two segments, is missed if no response in the earlier one showed it.
//! * A member that cannot be read at a boundary is not compared there, and the header revisions of its last watch
//!   messages cannot be shown to be too high.
//! * Of the hashes from earlier segments, only the last is remembered.
//! * The permission for a lease's keys is checked only for keys that were attached in the same segment.
//! * After the first segment, an isolation anomaly of the profile `lists` violates `linearizable`, but is not named.
//! * A known bug that is recognised by a write just before a kill or `--force-new-cluster` needs that write in the
//!   failing segment.
//!
//! # Checks that wait for the end of the run
//!
//! More than half of the rounds must have completed, and each armed fault must have been triggered. If watches asked
//! for progress notifications, one must have arrived. The members must agree on their current and compacted revisions.

mod open;
mod precedents;
mod totals;

use std::any::Any;

use serde::{Deserialize, Serialize};

pub use self::totals::{conclude, ends_run};
use crate::checks::{Carried, CarriedLeases, CarriedLocks, CarriedWatches};
use crate::history::{FaultRecord, ObservationRecord, Record, StartState};
use crate::judge::planned::{self, PlanProgress};
use crate::judge::{Left, run_checks};
use crate::run::{Recorded, Requests, Run};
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
    pub(crate) rejected: Requests,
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
    #[deny(unused_variables)]
    pub fn after(run: &Run<'_>, judgement: &Judgement) -> Option<Self> {
        let Some(left) = run.left.as_deref() else {
            let mut judged = run.part(run.recorded);
            run_checks(&mut judged, &[]);
            return Self::after(&judged, judgement);
        };
        let Left {
            open_writes,
            checks,
        } = (left as &dyn Any).downcast_ref()?;
        let start = run.end.clone()?;
        let (plan, faults) = planned::carry(run);
        // Neither struct has `..`, so a state that is not passed on does not compile.
        let Carried {
            watches,
            leases,
            rejected,
            locks,
        } = checks.clone();
        let mut next = Self {
            sealed: run.carryover().map_or(0, |earlier| earlier.sealed) + 1,
            start,
            faults,
            rejected,
            precedents: precedents::Precedents::after(run, judgement),
            totals: Some(totals::after(run, judgement)),
            watches,
            leases,
            locks,
            plan,
            history: Vec::new(),
            observations: Vec::new(),
        };
        open::carry(run, open_writes, &mut next);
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
    /// Makes this a later segment of a long run. Its records must have been [extended](Carryover::prepend_to).
    pub fn continue_from(&mut self, carryover: &'a Carryover) {
        self.earlier = carryover.view(self);
    }

    /// What earlier segments left for this one; `None` if there are none.
    pub fn carryover(&self) -> Option<&'a Carryover> {
        self.carried()
    }
}

impl Recorded {
    /// Joins the pages of reads, and restores the preloaded keys that the checks need. [`Recorded::read`] does this,
    /// except for a later segment of a long run, which needs its `carryover` and adds keys to it.
    pub fn expand_large_data(&mut self, carryover: Option<&mut Carryover>) {
        self.expand_after(
            carryover.map(|earlier| (&mut earlier.observations[..], &mut earlier.start)),
        );
    }
}
