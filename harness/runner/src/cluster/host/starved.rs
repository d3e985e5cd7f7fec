//! Detects members that are starved of CPU time, whose slowness therefore proves nothing.

use std::time::{Duration, Instant};

use failpoints::process::{Handle, Stopwatch};

use super::Host;
use crate::cluster::usage;

/// A member is starved if its threads, in total, wait for a CPU for more than this fraction of the time. With ten
/// runnable threads per core, the fraction is 0.35 to 0.6 for an idle etcd and above 0.9 for a busy one.
const STARVED: f64 = 0.75;

/// A member that runs for this fraction of the time is not starved, however long it also waits. A wedged member that
/// spins waits for a CPU on any busy machine.
const SUFFICIENT: f64 = 0.125;

/// How often [`Waits::with_delay`] looks for a stalled disk or harness.
const TICK: Duration = Duration::from_millis(50);

/// A snapshot of each member's total time spent running and waiting for a CPU.
pub struct Waits {
    stopwatch: Stopwatch,
    members: Vec<(String, Handle, CpuTimes)>,
}

#[derive(Clone, Copy)]
struct CpuTimes {
    running: Duration,
    waiting: Duration,
}

impl CpuTimes {
    fn of(process: &Handle) -> Self {
        let mut threads = usage::threads(process.pid());
        // If the process has exited, its pid may have been reused.
        threads.retain(|_, _| process.is_running());
        Self {
            running: Duration::from_nanos(threads.values().map(|times| times.running).sum()),
            waiting: Duration::from_nanos(threads.values().map(|times| times.waiting).sum()),
        }
    }

    fn is_starved_since(self, before: Self, elapsed: Duration) -> bool {
        self.waiting.saturating_sub(before.waiting) > elapsed.mul_f64(STARVED)
            && self.running.saturating_sub(before.running) < elapsed.mul_f64(SUFFICIENT)
    }
}

impl Host {
    pub async fn waits(&self) -> Waits {
        let mut members = Vec::new();
        for name in self.roster.names().await {
            if let Some(process) = self.process(&name).await {
                let times = CpuTimes::of(&process);
                members.push((name, process, times));
            }
        }
        Waits {
            stopwatch: Stopwatch::start(),
            members,
        }
    }
}

impl Waits {
    /// The members whose slowness since this snapshot proves nothing. After a suspension, that is all of them.
    pub fn starved(&self) -> Vec<String> {
        let elapsed = self.stopwatch.running();
        let was_suspended = self.was_suspended();
        let starved = self.members.iter().filter(|(_, process, before)| {
            was_suspended || CpuTimes::of(process).is_starved_since(*before, elapsed)
        });
        starved.map(|(name, ..)| name.clone()).collect()
    }

    pub(crate) fn was_suspended(&self) -> bool {
        self.stopwatch.was_suspended()
    }

    pub(crate) fn is_starved(&self, member: &str) -> bool {
        self.starved().iter().any(|starved| starved == member)
    }

    /// Runs `future`, and estimates from above how long the machine has delayed it: the time in which a member waited for
    /// a CPU or its disk, or the harness itself was late.
    pub(crate) async fn with_delay<T>(&self, future: impl Future<Output = T>) -> (T, Duration) {
        let (mut future, mut delay) = (std::pin::pin!(future), Duration::ZERO);
        let output = loop {
            let start = Instant::now();
            let output = tokio::time::timeout(TICK, &mut future).await;
            delay += start.elapsed().saturating_sub(TICK);
            match output {
                Ok(output) => break output,
                Err(_) if self.waits_for_io() => delay += TICK,
                Err(_) => {}
            }
        };
        let members = self.members.iter();
        let waited = members.map(|(_, process, before)| {
            CpuTimes::of(process).waiting.saturating_sub(before.waiting)
        });
        (output, delay + waited.max().unwrap_or_default())
    }

    fn waits_for_io(&self) -> bool {
        let mut members = self.members.iter();
        members.any(|(_, process, _)| process.waits_for_io())
    }

    /// Whether the machine can explain a lack of progress: since this snapshot, gauntlet was suspended or a member was
    /// starved, or a member is waiting for its disk now.
    pub(crate) fn blames_machine(&self) -> bool {
        self.was_suspended() || self.waits_for_io() || !self.starved().is_empty()
    }
}

pub(in crate::cluster) fn processor_time(process: &Handle) -> Duration {
    CpuTimes::of(process).running
}

/// Whether all threads of a process are seen asleep several times within a second. If so, the process is not waiting
/// for a CPU or a disk, even if its scheduler statistics make it look starved.
pub(in crate::cluster) async fn is_idle(process: &Handle) -> bool {
    const LOOKS: u32 = 50;
    const ASLEEP_MIN: u32 = 3;
    let mut asleep = 0;
    for _ in 0..LOOKS {
        asleep += u32::from(usage::is_asleep(process.pid()));
        if asleep == ASLEEP_MIN {
            return true;
        }
        tokio::time::sleep(Duration::from_secs(1) / LOOKS).await;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_spins_is_not_starved() {
        let times = |running, waiting| CpuTimes {
            running: Duration::from_secs(running),
            waiting: Duration::from_secs(waiting),
        };
        let is_starved =
            |now: CpuTimes| now.is_starved_since(times(10, 100), Duration::from_secs(32));
        assert!(is_starved(times(11, 130)));
        assert!(!is_starved(times(18, 130)), "it had a quarter of a CPU");
        assert!(!is_starved(times(10, 105)), "it was idle");
    }
}
