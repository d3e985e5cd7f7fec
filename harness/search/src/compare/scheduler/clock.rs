//! Decides which runs may still start, and stops those whose result no longer matters.
//!
//! The time limit ends the search, and decides nothing. A search on the new build alone that is still running soon after it is
//! stopped, and counts for nothing. Every other run finishes, unless a pass is ruled out already.

use std::time::{Duration, Instant};

use runner::system::deadline::Deadline;

/// Trials start until the time limit, and should end with their retests by this multiple of it.
const RETESTS_END: f64 = 1.1;
/// A suite that ends by this multiple of the time limit still fits.
const SUITE_END: f64 = 1.15;
/// For how long retests that decide the result may start after the time limit, or after a suite that overran.
const GRACE_PERIOD: Duration = Duration::from_secs(180);
/// The required trials should have started by this fraction of the time limit, and at the latest by `REQUIRED_BY`.
const REQUIRED_SHARE: f64 = 0.8;
const REQUIRED_BY: Duration = Duration::from_secs(300);
/// The fraction of the time limit after which enough runs have finished to estimate the machine's pace.
const PACE_SHARE: f64 = 0.3;
/// A trial needs time for its own run, for that of the base build, and for a retest.
const RUNS_IN_SEQUENCE: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct Clock {
    /// The instant of [`Self::retests_end`], or that at which all runs were stopped.
    end: Option<Instant>,
    /// The deadline of the optional searches that are running.
    pub(super) searches_end: Deadline,
    /// The deadline of all other runs.
    pub(super) runs_end: Deadline,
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
        let mut clock = Self {
            limit,
            ..Self::default()
        };
        clock.end = start.checked_add(clock.retests_end());
        clock.searches_end.set(clock.end);
        clock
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

    pub(super) fn set_pass_ruled_out(&self, is_ruled_out: bool) {
        self.runs_end
            .set(if is_ruled_out { self.end } else { None });
    }

    pub(super) fn stop_searches(&mut self) {
        std::mem::take(&mut self.searches_end).set(Some(Instant::now()));
        self.searches_end.set(self.end);
    }

    pub(super) fn stop_runs(&mut self) {
        self.end = Some(Instant::now());
        self.set_pass_ruled_out(true);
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

    /// The longest plan for which there is time at the machine's current speed. `None` if the time is up.
    pub(super) fn search_time_left(&self) -> Option<Duration> {
        if !self.has_time() {
            return None;
        }
        let per_run = self.retests_end().saturating_sub(self.elapsed) / RUNS_IN_SEQUENCE;
        let left = self.limit?.saturating_sub(self.elapsed).min(per_run);
        Some(left.div_f64(self.slowdown()))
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
        self.elapsed + takes <= self.retests_end() || self.has_overrun() && self.allows_overtime()
    }

    /// Whether a retest on which the result depends may start.
    pub(super) fn allows_overtime(&self) -> bool {
        self.elapsed
            < self
                .retests_end()
                .max(self.required_end)
                .saturating_add(GRACE_PERIOD)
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
    fn a_trial_leaves_time_for_the_base_build_and_a_retest() {
        let mut clock = Clock::new(Instant::now(), Some(Duration::from_secs(100)));
        clock.record_run(Duration::from_secs(5), Duration::from_secs(10), false);
        for (elapsed, longest) in [(50, Some(10)), (90, Some(3)), (100, None)] {
            clock.elapsed = Duration::from_secs(elapsed);
            assert_eq!(clock.search_time_left().map(|left| left.as_secs()), longest);
        }
    }
}
