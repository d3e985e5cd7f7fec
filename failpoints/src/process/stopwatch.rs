//! Tells the time in which this process was running from the time in which it was suspended.
//!
//! Ctrl-Z, SIGSTOP, a frozen cgroup and a sleeping machine all look the same from within: one thread reads the clock
//! often, and finds that much more time has passed than it slept. It reads `CLOCK_BOOTTIME`, which, unlike the clock
//! of `Instant`, goes on while the machine sleeps.

use std::sync::{LazyLock, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};

const TICK: Duration = Duration::from_millis(50);

/// The shortest gap between two readings that is a suspension. A busy machine wakes a sleeping thread much sooner.
const SUSPENSION_MIN: Duration = Duration::from_millis(500);

/// The latest reading of any thread.
static LATEST: Mutex<Option<Reading>> = Mutex::new(None);

/// Whether the thread that reads the clock could be started. Without it, a gap proves nothing.
static IS_TICKING: LazyLock<bool> = LazyLock::new(|| {
    let ticker = thread::Builder::new().name("stopwatch".into()).spawn(|| {
        loop {
            thread::sleep(TICK);
            Reading::now();
        }
    });
    ticker.is_ok()
});

#[derive(Clone, Copy, Debug)]
struct Reading {
    since_boot: Duration,
    /// The total length of all suspensions before this reading.
    suspended: Duration,
}

impl Reading {
    /// Whichever thread wakes first after a suspension accounts for it, so none can act on an expired timer unaware.
    fn now() -> Self {
        let is_ticking = *IS_TICKING;
        let mut latest = LATEST.lock().unwrap_or_else(PoisonError::into_inner);
        let since_boot = clock_gettime(ClockId::CLOCK_BOOTTIME);
        let since_boot = since_boot.expect("Linux has CLOCK_BOOTTIME").into();
        let reading = match *latest {
            Some(previous) if is_ticking => previous.advance_to(since_boot),
            _ => Self {
                since_boot,
                suspended: Duration::ZERO,
            },
        };
        *latest.insert(reading)
    }

    fn advance_to(self, since_boot: Duration) -> Self {
        let gap = since_boot.saturating_sub(self.since_boot);
        let mut suspended = self.suspended;
        if gap >= SUSPENSION_MIN {
            suspended += gap;
        }
        Self {
            since_boot,
            suspended,
        }
    }
}

/// Measures how long this process has been running, and how long suspended, since a moment.
#[derive(Clone, Copy, Debug)]
pub struct Stopwatch(Reading);

impl Stopwatch {
    pub fn start() -> Self {
        Self(Reading::now())
    }

    /// The elapsed time without suspensions. Timeouts count this.
    pub fn running(&self) -> Duration {
        let now = Reading::now();
        (now.since_boot - self.0.since_boot) - (now.suspended - self.0.suspended)
    }

    pub fn suspended(&self) -> Duration {
        Reading::now().suspended - self.0.suspended
    }

    pub fn was_suspended(&self) -> bool {
        !self.suspended().is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_gaps_are_suspensions() {
        let start = Reading {
            since_boot: Duration::ZERO,
            suspended: Duration::ZERO,
        };
        let times = [50, 400, 25_400, 25_450, 26_450].map(Duration::from_millis);
        let end = times.into_iter().fold(start, Reading::advance_to);
        assert_eq!(end.suspended, Duration::from_secs(26));
    }
}
