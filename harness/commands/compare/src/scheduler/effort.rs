//! Measures where the time goes. At each moment, the runs in progress share the machine's processors equally.

use std::collections::BTreeMap;
use std::time::Duration;

use reports::suite::comparison::record::TimeUse;

#[derive(Debug, Default)]
pub(super) struct Effort {
    /// The processor seconds so far of each run in progress, by pair and build.
    running: BTreeMap<(u64, usize), f64>,
    /// The time up to which they are counted.
    counted_until: Duration,
    uses: BTreeMap<String, TimeUse>,
    processors: f64,
}

impl Effort {
    pub(super) fn new() -> Self {
        Self {
            processors: std::thread::available_parallelism().map_or(1, usize::from) as f64,
            ..Self::default()
        }
    }

    fn count_until(&mut self, now: Duration) {
        let seconds = now.saturating_sub(self.counted_until).as_secs_f64();
        let share = seconds * self.processors / self.running.len().max(1) as f64;
        self.running.values_mut().for_each(|total| *total += share);
        self.counted_until = now.max(self.counted_until);
    }

    pub(super) fn start(&mut self, run: (u64, usize), now: Duration) {
        self.count_until(now);
        self.running.insert(run, 0.0);
    }

    /// Returns the processor seconds of the run.
    pub(super) fn finish(&mut self, run: (u64, usize), now: Duration, activity: String) -> f64 {
        self.count_until(now);
        let seconds = self.running.remove(&run).unwrap_or(0.0);
        let total = self.uses.entry(activity.clone()).or_default();
        total.activity = activity;
        total.runs += 1;
        total.processor_seconds += seconds;
        seconds
    }

    /// The largest use comes first.
    pub(super) fn into_uses(self) -> Vec<TimeUse> {
        let mut uses: Vec<_> = self.uses.into_values().collect();
        uses.sort_by(|left, right| right.processor_seconds.total_cmp(&left.processor_seconds));
        uses
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_share_the_processors_while_they_overlap() {
        let mut effort = Effort {
            processors: 2.0,
            ..Effort::default()
        };
        effort.start((0, 0), Duration::ZERO);
        effort.start((1, 0), Duration::from_secs(1));
        let short = effort.finish((1, 0), Duration::from_secs(4), "short".into());
        let long = effort.finish((0, 0), Duration::from_secs(5), "long".into());
        assert_eq!([short, long], [3.0, 7.0]);
        assert_eq!(effort.into_uses()[0].activity, "long");
    }
}
