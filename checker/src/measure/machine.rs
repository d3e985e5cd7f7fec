//! Estimates how much the test machine delayed the members, so that its load is not held against the store.
//!
//! Once per second, or four times with limits, the harness records how long members' threads waited for a CPU or the
//! real disk, and how late it was itself. Measurements are reported as observed. A broken limit on traffic is
//! inconclusive if it would be met without that waiting, or if a thread was stalled for half an election timeout during
//! or just before the measured period. Limits that are met, and limits at rest, are unaffected.

use crate::history::{ObservationRecord, SchedulerSample};
use crate::run::Run;

use crate::measure::windows::Interval;

/// A member counts as stalled while one of its threads waits for the machine for at least this fraction of the time.
const STALLED: f64 = 0.75;

/// The scheduler samples of a run, in order.
pub(crate) struct MachineDelays(Vec<SchedulerSample>);

fn interval_of(sample: &SchedulerSample) -> Interval {
    Interval::new(sample.since, sample.at)
}

fn is_stalled(sample: &SchedulerSample) -> bool {
    sample.stalled as f64 >= STALLED * interval_of(sample).length() as f64
}

impl MachineDelays {
    pub(crate) fn of(run: &Run<'_>) -> Self {
        let records = run.recorded.observations.list.iter();
        let samples = records.filter_map(|record| match record {
            ObservationRecord::Scheduler(sample) => Some(sample.clone()),
            _ => None,
        });
        let mut samples: Vec<_> = samples.collect();
        samples.sort_by_key(|sample| sample.at);
        // The kernel reports a wait when it ends, so a long one also covers earlier samples.
        let (mut waited, mut stalled) = (0_u64, 0_u64);
        for sample in samples.iter_mut().rev() {
            let length = interval_of(sample).length();
            sample.waited = sample.waited.max(waited);
            sample.stalled = sample.stalled.max(stalled);
            stalled = sample.stalled.saturating_sub(length);
            waited = stalled;
        }
        Self(samples)
    }

    fn overlapping(&self, interval: Interval) -> impl Iterator<Item = &SchedulerSample> {
        let first = self.0.partition_point(|sample| sample.at <= interval.from);
        let later = self.0[first..].iter();
        later.take_while(move |sample| sample.since < interval.until)
    }

    /// The interval's length, minus the delay that the test machine's load may have caused.
    pub(crate) fn undelayed(&self, interval: Interval) -> u64 {
        let delays = self.overlapping(interval).map(|sample| {
            let overlap = interval_of(sample).intersect(interval);
            sample.waited.min(overlap.length())
        });
        let delay = delays.fold(0, u64::saturating_add);
        interval.length().saturating_sub(delay)
    }

    /// Whether a member stalled for a good part of an election timeout in or shortly before an interval, which can
    /// cause an election.
    pub(crate) fn may_explain(&self, interval: Interval, election_ms: u64) -> bool {
        let election = election_ms.saturating_mul(1_000_000);
        let lead_up = Interval::new(interval.from.saturating_sub(election), interval.until);
        self.has_stall(lead_up, election / 2)
    }

    /// Whether a member was stalled for at least `length` nanoseconds in a row during an interval.
    fn has_stall(&self, interval: Interval, length: u64) -> bool {
        let mut stall = 0_u64;
        self.overlapping(interval).any(|sample| {
            stall = if is_stalled(sample) {
                stall.saturating_add(sample.stalled.min(interval_of(sample).length()))
            } else {
                0
            };
            stall >= length.max(1)
        })
    }

    /// Adds to the number of samples with a stall, and of all samples.
    pub(crate) fn count_stalls(&self, earlier: (usize, usize)) -> (usize, usize) {
        let stalled = self.0.iter().filter(|sample| is_stalled(sample));
        (
            earlier.0.saturating_add(stalled.count()),
            earlier.1.saturating_add(self.0.len()),
        )
    }

    /// The CPU time of all members during traffic; `None` if it was not sampled.
    pub(crate) fn cpu_time(&self) -> Option<u64> {
        let times = self.0.iter().map(|sample| sample.cpu);
        Some(times.fold(0, u64::saturating_add)).filter(|time| *time > 0)
    }
}
