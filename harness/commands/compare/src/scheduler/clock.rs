//! Decides which runs can still finish within the time limit, and stops those that do not.
//!
//! Only a suite that does not fit may run longer, and only until there is a violation or a run hangs.

use std::time::{Duration, Instant};

use runner::system::deadline::Deadline;

/// The search ends at the time limit, and retests at this multiple of it.
const RETESTS_END: f64 = 1.1;
/// A suite that ends by this multiple of the time limit still fits.
const SUITE_END: f64 = 1.15;
/// A failure that is probably not a regression may be retested until `SUITE_END`, and for at least this long after the limit.
const OVERTIME_MIN: Duration = Duration::from_secs(15);
/// How long differences are still retested after a suite that overran.
const GRACE_PERIOD: Duration = Duration::from_secs(180);
/// The required trials should have started by this fraction of the time limit, and at the latest by `REQUIRED_BY`.
const REQUIRED_SHARE: f64 = 0.8;
const REQUIRED_BY: Duration = Duration::from_secs(300);
/// The fraction of the time limit after which enough runs have finished to estimate the machine's pace.
const PACE_SHARE: f64 = 0.3;
/// A run hangs if it takes this many times as long as expected, and at least `HANG_MIN`.
const HANG_FACTOR: f64 = 3.0;
const HANG_MIN: Duration = Duration::from_secs(25);

#[derive(Debug, Default)]
pub(super) struct Clock {
    /// The end of all runs, except for those of a suite that does not fit.
    end: Deadline,
    suite_end: Deadline,
    /// The end of the required runs that should fit, but start too late to be recognized as hanging by `end`.
    late_end: Deadline,
    is_suite_limited: bool,
    /// The end of the optional searches that are running.
    pub(super) searches_end: Deadline,
    /// The end of the retests that may close a late failure.
    pub(super) overtime_end: Deadline,
    limit: Option<Duration>,
    pub(super) elapsed: Duration,
    /// When the latest required trial finished.
    required_end: Duration,
    /// The total time that the finished runs took, and that their plans suggested.
    taken: Duration,
    planned: Duration,
}

impl Clock {
    pub(super) fn new(start: Instant, limit: Option<Duration>) -> Self {
        let clock = Self {
            limit,
            ..Self::default()
        };
        clock.end.set(start.checked_add(clock.retests_end()));
        clock.searches_end.set(clock.end.get());
        clock
            .overtime_end
            .set(start.checked_add(clock.limit_with_overtime()));
        clock
    }

    fn limit_with_overtime(&self) -> Duration {
        self.limit.map_or(Duration::MAX, |limit| {
            limit.saturating_add(limit.mul_f64(SUITE_END - 1.0).max(OVERTIME_MIN))
        })
    }

    pub(super) fn fits_in_overtime(&self, takes: Duration) -> bool {
        !self.has_overrun() && self.elapsed + takes < self.limit_with_overtime()
    }

    fn retests_end(&self) -> Duration {
        let seconds = self
            .limit
            .map_or(f64::INFINITY, |limit| RETESTS_END * limit.as_secs_f64());
        Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
    }

    pub(super) fn is_past_end(&self) -> bool {
        self.elapsed >= self.retests_end()
    }

    /// The time after which a run with this plan counts as hanging.
    pub(super) fn hang_time(&self, planned: Duration) -> Duration {
        planned.mul_f64(HANG_FACTOR * self.slowdown()).max(HANG_MIN)
    }

    /// The deadline of a run that starts now. A required run is stopped only if it hangs.
    pub(super) fn deadline(&self, planned: Duration, is_required: bool) -> Deadline {
        if self.has_overrun() {
            return self.suite_end.clone();
        }
        let lateness = (self.elapsed + self.hang_time(planned)).saturating_sub(self.retests_end());
        if !is_required || self.is_suite_limited || lateness.is_zero() {
            return self.end.clone();
        }
        if self.search_time_left().is_none_or(|left| left < planned) {
            return self.suite_end.clone();
        }
        let hangs_at = self.end.get().map(|end| end + lateness);
        self.late_end.set(hangs_at.max(self.late_end.get()));
        self.late_end.clone()
    }

    pub(super) fn set_suite_limited(&mut self, is_limited: bool) {
        if self.is_suite_limited || is_limited {
            let end = if is_limited { self.end.get() } else { None };
            self.suite_end.set(end);
            self.late_end.set(end);
        }
        self.is_suite_limited = is_limited;
    }

    pub(super) fn stop_searches(&mut self) {
        std::mem::take(&mut self.searches_end).set(Some(Instant::now()));
        self.searches_end.set(self.end.get());
    }

    pub(super) fn stop_runs(&mut self) {
        self.end.set(Some(Instant::now()));
        self.overtime_end.set(self.end.get());
        self.set_suite_limited(true);
        self.stop_searches();
    }

    fn slowdown(&self) -> f64 {
        self.taken
            .div_duration_f64(self.planned.max(Duration::from_secs(1)))
            .max(1.0)
    }

    pub(super) fn record_run(&mut self, planned: Duration, taken: Duration, is_required: bool) {
        self.planned += planned;
        self.taken += taken;
        if is_required {
            self.required_end = self.elapsed;
        }
    }

    pub(super) fn has_limit(&self) -> bool {
        self.limit.is_some()
    }

    pub(super) fn has_time(&self) -> bool {
        self.limit.is_some_and(|limit| self.elapsed < limit)
    }

    /// Whether the required trials needed more than the time limit.
    pub(super) fn has_overrun(&self) -> bool {
        self.limit
            .is_some_and(|limit| self.required_end.as_secs_f64() >= SUITE_END * limit.as_secs_f64())
    }

    /// The longest plan that would end in time at the machine's current speed. `None` if the time is up.
    pub(super) fn search_time_left(&self) -> Option<Duration> {
        self.has_time()
            .then(|| (self.limit.unwrap_or_default() - self.elapsed).div_f64(self.slowdown()))
    }

    /// The share of the required trials that should have started. Most start late, after more relevant ones.
    pub(super) fn required_share(&self) -> f64 {
        let horizon = self
            .limit
            .unwrap_or_default()
            .mul_f64(REQUIRED_SHARE)
            .min(REQUIRED_BY);
        self.elapsed.div_duration_f64(horizon).powi(3)
    }

    /// By how many seconds runs with this total planned time would end too late, at the pace so far.
    fn expected_overrun(&self, planned: Duration) -> f64 {
        let end = self.elapsed.as_secs_f64() * (1.0 + planned.div_duration_f64(self.planned));
        end - self.retests_end().as_secs_f64()
    }

    /// Whether runs with this total planned time need all remaining time.
    pub(super) fn needs_all_time(&self, planned: Duration) -> bool {
        let knows_pace = self
            .limit
            .is_some_and(|limit| self.elapsed >= limit.mul_f64(PACE_SHARE));
        knows_pace && self.expected_overrun(planned) > 0.0
    }

    /// Whether a retest that takes this long may start.
    pub(super) fn allows_retest(&self, takes: Duration) -> bool {
        if self.has_overrun() {
            self.elapsed < self.required_end + GRACE_PERIOD
        } else {
            self.elapsed + takes <= self.retests_end()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_machine_keeps_more_time_for_the_suite() {
        for (finished, is_urgent) in [(200, false), (50, true)] {
            let mut clock = Clock::new(Instant::now(), Some(Duration::from_secs(100)));
            clock.elapsed = Duration::from_secs(50);
            clock.record_run(Duration::from_secs(finished), clock.elapsed, false);
            assert_eq!(clock.needs_all_time(Duration::from_secs(100)), is_urgent);
        }
    }

    #[test]
    fn a_required_run_has_a_deadline_unless_it_does_not_fit() {
        let start = Instant::now();
        let mut clock = Clock::new(start, Some(Duration::from_secs(100)));
        let seconds = |deadline: &Deadline| deadline.get().map(|end| (end - start).as_secs());
        let deadlines = [0, 90, 98].map(|elapsed| {
            clock.elapsed = Duration::from_secs(elapsed);
            clock.deadline(Duration::from_secs(5), true)
        });
        clock.set_suite_limited(false);
        assert_eq!(
            deadlines.each_ref().map(seconds),
            [Some(110), Some(115), None]
        );
        clock.set_suite_limited(true);
        assert_eq!(deadlines.each_ref().map(seconds), [Some(110); 3]);
    }
}
