//! The clock that all records of a run share.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use checker::history::ClockPair;

/// Monotonic nanoseconds since the run's start, with the wall time of that start.
#[derive(Clone, Copy, Debug)]
pub struct RunClock {
    start: Instant,
    wall_unix_ns: u64,
}

impl RunClock {
    pub fn start() -> Self {
        let wall = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        Self {
            start: Instant::now(),
            wall_unix_ns: u64::try_from(wall.as_nanos()).unwrap_or(u64::MAX),
        }
    }

    pub fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Nanoseconds from the run's start to `moment`, or 0 if `moment` is earlier.
    pub fn at(&self, moment: Instant) -> u64 {
        let since = moment.saturating_duration_since(self.start);
        u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
    }

    /// The wall time of the run's start, in nanoseconds since the Unix epoch.
    pub fn wall_start(&self) -> u64 {
        self.wall_unix_ns
    }

    /// Reads the monotonic clock and the wall clock together.
    pub fn pair(&self) -> ClockPair {
        let wall = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        ClockPair {
            at: self.now(),
            wall_unix_ns: u64::try_from(wall.as_nanos()).unwrap_or(u64::MAX),
        }
    }
}
