//! Measures the processor time of one of several concurrent runs.
//!
//! A thread that works for a run [enters](ProcessorMeter::enter) its meter. The meter then gets that thread's time, and that of
//! every process from a [`Spawner`](super::Spawner) that the thread creates.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use nix::time::ClockId;

thread_local! {
    /// The thread's meter, and the thread's processor time when it entered.
    static ENTERED: RefCell<Option<(ProcessorMeter, Duration)>> = const { RefCell::new(None) };
}

/// Clones share their total.
#[derive(Clone, Debug, Default)]
pub struct ProcessorMeter {
    nanos: Arc<AtomicU64>,
}

impl ProcessorMeter {
    /// The meter of this thread, or else a new one.
    pub fn current() -> Self {
        let entered = ENTERED.with_borrow(Clone::clone);
        entered.map(|(meter, _)| meter).unwrap_or_default()
    }

    pub fn enter(&self) {
        ENTERED.set(Some((self.clone(), thread_time())));
    }

    /// Adds this thread's time to the meter that it has entered.
    pub fn leave() {
        if let Some((meter, start)) = ENTERED.take() {
            meter.add(thread_time().saturating_sub(start));
        }
    }

    /// Calls `work` between [`enter`](Self::enter) and [`leave`](Self::leave).
    pub fn measure<T>(&self, work: impl FnOnce() -> T) -> T {
        self.enter();
        let result = work();
        Self::leave();
        result
    }

    /// The time of the threads that have left, and of the processes that have exited.
    pub fn total(&self) -> Duration {
        Duration::from_nanos(self.nanos.load(Ordering::Relaxed))
    }

    /// Adds the time of a process that has exited, but has not been reaped.
    pub(super) fn add_process(&self, pid: i32) {
        if let Ok(stat) = procfs::process::Process::new(pid).and_then(|process| process.stat()) {
            let ticks = stat.utime + stat.stime + (stat.cutime + stat.cstime).unsigned_abs();
            self.add(Duration::from_millis(
                1_000 * ticks / procfs::ticks_per_second(),
            ));
        }
    }

    fn add(&self, time: Duration) {
        self.nanos
            .fetch_add(time.as_nanos() as u64, Ordering::Relaxed);
    }
}

fn thread_time() -> Duration {
    let time = ClockId::CLOCK_THREAD_CPUTIME_ID.now();
    time.map_or(Duration::ZERO, Duration::from)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::super::Process;
    use super::*;

    #[test]
    fn a_busy_process_counts_and_waiting_does_not() {
        let measure = |script: &str| {
            let meter = ProcessorMeter::default();
            meter.measure(|| {
                let child = Command::new("sh").args(["-c", script]).spawn().unwrap();
                let process = Process::adopt(child, None).unwrap();
                while process.is_running() {
                    std::thread::sleep(Duration::from_millis(20));
                }
            });
            meter.total()
        };
        // The kernel kills this process after one second of processor time.
        assert!(measure("ulimit -t 1; while :; do :; done") > Duration::from_millis(500));
        assert!(measure("sleep 1") < Duration::from_millis(500));
    }
}
