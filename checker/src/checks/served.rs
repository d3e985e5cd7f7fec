//! Counts the seconds in which the store served requests. Only these count towards the checks' time limits, such as
//! those for lease expiry and for the delivery of watch events.
//!
//! The measured time for which `arm` or `delay_threads` held a thread of the member, or of a leader, is subtracted. For
//! failed system calls, that is the time from the first to the last recorded hit.

use serde::{Deserialize, Serialize};

use super::allowed;
use crate::run::keep_last;
use crate::run::{Class, Excuse, Op, Run};

const SECOND: u64 = 1_000_000_000;

/// How many of the seconds in which the store served requests are passed on to the next segment.
pub(super) const KEPT_SECONDS: usize = 600;

/// The seconds of the run in which the store served at least one request, in ascending order. Time
/// limits count only these seconds, so they pause while the store has no quorum or no CPU time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ServedSeconds(Vec<u64>);

impl ServedSeconds {
    /// Adds the seconds in which one of `ops` succeeded. The event being timed may depend on a thread that was held, so
    /// a second is left out whenever the holds in these seconds add up to one. So is a second that is mostly holds: work
    /// then queues up faster than it is done, and may time out.
    pub(super) fn with<'a>(
        mut self,
        held: &HeldTime,
        ops: impl Iterator<Item = &'a Op<'a>>,
    ) -> Self {
        let succeeded = ops.filter(|op| op.class == Class::Ok);
        self.0.extend(succeeded.map(|op| op.latest() / SECOND));
        self.0.sort_unstable();
        self.0.dedup();
        let mut sum = 0;
        self.0.retain(|second| {
            let start = second * SECOND;
            let own = held.between(start, start.saturating_add(SECOND));
            sum += own;
            let counts = sum < SECOND && own <= SECOND / 2;
            sum %= SECOND;
            counts
        });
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

/// The time in which at least one thread was held.
pub(super) struct HeldTime {
    /// The start and end of each span, and the length of all earlier ones. Ascending, and without overlap.
    spans: Vec<(u64, u64, u64)>,
}

impl HeldTime {
    /// The time of the holds whose excuse applies.
    pub(super) fn of(run: &Run<'_>, applies: impl Fn(&Excuse<usize>) -> bool) -> Self {
        let mut holds = allowed::of_holds(run);
        holds.retain(applies);
        holds.sort_by_key(|hold| hold.since);
        let mut spans = Vec::new();
        let mut end = 0;
        let mut total = 0;
        for hold in holds {
            let start = hold.since.max(end);
            end = hold.until.unwrap_or(u64::MAX).max(start);
            spans.push((start, end, total));
            total += end - start;
        }
        Self { spans }
    }

    pub(super) fn between(&self, from: u64, until: u64) -> u64 {
        self.before(until).saturating_sub(self.before(from))
    }

    fn before(&self, at: u64) -> u64 {
        let started = self.spans.partition_point(|(start, ..)| *start < at);
        self.spans[..started]
            .last()
            .map_or(0, |(start, end, earlier)| earlier + (at.min(*end) - start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_that_is_mostly_holds_does_not_count() {
        for (percent, expected) in [(0, 10), (20, 8), (60, 0)] {
            let length = SECOND * percent / 100;
            let spans = (0..10).map(|n| (n * SECOND, n * SECOND + length, n * length));
            let held = HeldTime {
                spans: spans.collect(),
            };
            let served = ServedSeconds((0..10).collect()).with(&held, std::iter::empty());
            assert_eq!(served.between(0, 10 * SECOND), expected, "{percent} %");
        }
    }
}
