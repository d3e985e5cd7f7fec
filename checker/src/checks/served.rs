//! Counts the seconds in which the store served requests. Only these count towards the checks' time limits, such as
//! those for lease expiry and for the delivery of watch events.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::history::{FaultAction, FaultRecord};
use crate::run::keep_last;
use crate::run::{Class, Op, Run};

const SECOND: u64 = 1_000_000_000;

/// How many of the seconds in which the store served requests are passed on to the next segment.
pub(super) const KEPT_SECONDS: usize = 600;

/// The seconds of the run in which the store served at least one request, in ascending order. Time
/// limits count only these seconds, so they pause while the store has no quorum or no CPU time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ServedSeconds(Vec<u64>);

impl ServedSeconds {
    /// Adds the seconds in which one of `ops` succeeded. Seconds in which an injected fault blocked a thread of
    /// `member` (or of any member, if `None`) do not count, since the event being timed may depend on that thread.
    pub(super) fn with<'a>(
        mut self,
        run: &Run<'_>,
        member: Option<&str>,
        ops: impl Iterator<Item = &'a Op<'a>>,
    ) -> Self {
        let succeeded = ops.filter(|op| op.class == Class::Ok);
        self.0.extend(succeeded.map(|op| op.latest() / SECOND));
        self.0.sort_unstable();
        self.0.dedup();
        // A thread may still be blocked if the segment ends while faults are active.
        let is_unhealed = run.ends_unhealed();
        for (first, last) in hits(run, member) {
            let last = if is_unhealed { u64::MAX } else { last };
            self.remove(first, last);
        }
        self
    }

    /// Removes the seconds that overlap with a time span.
    pub(super) fn remove(&mut self, from: u64, until: u64) {
        self.0
            .retain(|second| !(from / SECOND..=until / SECOND).contains(second));
    }

    /// The seconds to pass on to the next segment.
    pub(super) fn recent(&self) -> Self {
        let mut seconds = self.0.clone();
        keep_last(&mut seconds, KEPT_SECONDS);
        Self(seconds)
    }

    /// The time by which `count` whole seconds after `from` have a successful response.
    pub(super) fn after(&self, from: u64, count: u64) -> Option<u64> {
        let first = self
            .0
            .partition_point(|second| *second < from.div_ceil(SECOND));
        Some((self.0.get(first + count as usize - 1)? + 1) * SECOND)
    }

    /// The number of whole seconds between two times that have a successful response.
    pub(super) fn between(&self, from: u64, until: u64) -> u64 {
        let before = |end: u64| self.0.partition_point(|second| *second < end) as u64;
        before(until / SECOND).saturating_sub(before(from.div_ceil(SECOND)))
    }
}

/// Whether an injected fault may have blocked a thread of the member at some time.
pub(super) fn was_held(run: &Run<'_>, member: &str) -> bool {
    hits(run, Some(member)).next().is_some()
}

/// For each injected fault that can block a thread, the time at which it first triggered, and the time at which it last
/// triggered or was released.
fn hits(run: &Run<'_>, member: Option<&str>) -> impl Iterator<Item = (u64, u64)> + use<> {
    let mut spans = BTreeMap::new();
    for record in &run.recorded.faults.list {
        if let FaultRecord::Fault {
            step,
            at,
            action,
            targets,
            ..
        } = record
            && action == FaultAction::Hit.name()
            && !run.about.undelaying.contains(step)
            && member.is_none_or(|member| targets.iter().any(|target| target == member))
        {
            spans.entry(*step).or_insert((*at, *at)).1 = *at;
        }
    }
    for held in run
        .holds()
        .filter(|held| member.is_none_or(|member| held.member == member))
    {
        let (first, last) = spans.entry(held.step).or_insert((held.at, held.until));
        *first = held.at.min(*first);
        *last = held.until.max(*last);
    }
    spans.into_values()
}
