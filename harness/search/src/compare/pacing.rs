//! Keeps `--jobs auto` from mistaking a starting cluster for an idle one.
//!
//! A cluster waits for its first election, and further runs would start meanwhile. Their steps then take longer while their
//! traffic continues, so each costs up to twice the processor time.

use std::time::{Duration, Instant};

use runner::campaign::Jobs;

/// The time after which a cluster's load shows.
const WARM_UP: Duration = Duration::from_millis(2_500);

pub(crate) struct Pacing {
    /// The number of runs that may always start.
    unpaced: usize,
    running: usize,
    /// When the latest cluster has warmed up.
    warm_at: Option<Instant>,
}

impl Pacing {
    pub(crate) fn new(jobs: Jobs, processors: usize) -> Self {
        Self {
            unpaced: match jobs {
                Jobs::These(jobs) => jobs,
                Jobs::AsFit => processors,
            },
            running: 0,
            warm_at: None,
        }
    }

    pub(crate) fn has_room(&self, now: Instant) -> bool {
        self.running < self.unpaced || self.warm_at <= Some(now)
    }

    pub(crate) fn start(&mut self, is_busy_cluster: bool, now: Instant) {
        self.running += 1;
        if is_busy_cluster {
            self.warm_at = Some(now + WARM_UP);
        }
    }

    pub(crate) fn finish(&mut self) {
        self.running -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_automatic_extra_run_waits_for_a_starting_cluster() {
        let now = Instant::now();
        for (jobs, is_cluster, has_room) in [
            (Jobs::AsFit, true, false),
            (Jobs::AsFit, false, true),
            (Jobs::These(2), true, true),
        ] {
            let mut pacing = Pacing::new(jobs, 1);
            pacing.start(is_cluster, now);
            assert_eq!(pacing.has_room(now), has_room);
            assert!(pacing.has_room(now + WARM_UP));
            pacing.finish();
            assert!(pacing.has_room(now));
        }
    }
}
