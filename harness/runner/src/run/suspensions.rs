//! Records when gauntlet was suspended during a run.

use std::time::Duration;

use checker::history::{Effect, EffectKind, ObservationRecord};
use client::recorder::{Recorder, RecorderGone};
use failpoints::process::Stopwatch;

const INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct SuspensionLog {
    stopwatch: Stopwatch,
    /// The total length of the suspensions that have been recorded.
    recorded: Duration,
    /// A time of the run's clock that precedes any suspension that has not been recorded.
    checked_at: u64,
}

impl SuspensionLog {
    pub(super) fn start() -> Self {
        Self {
            stopwatch: Stopwatch::start(),
            recorded: Duration::ZERO,
            checked_at: 0,
        }
    }

    /// Records each suspension as soon as it is over, so that it is in the right segment of a long run.
    pub(super) async fn follow(&mut self, recorder: &Recorder) -> RecorderGone {
        loop {
            tokio::time::sleep(INTERVAL).await;
            if let Err(gone) = self.catch_up(recorder).await {
                return gone;
            }
        }
    }

    pub(super) async fn catch_up(&mut self, recorder: &Recorder) -> Result<(), RecorderGone> {
        let checked_at = recorder.clock().now();
        let suspended = self.stopwatch.suspended();
        if suspended > self.recorded {
            let suspension = EffectKind::Suspended {
                since: self.checked_at,
                length_ms: (suspended - self.recorded).as_millis() as u64,
            };
            let effect = Effect::new(recorder.clock().now(), "", suspension);
            recorder.observe(ObservationRecord::Effect(effect)).await?;
        }
        self.recorded = suspended;
        self.checked_at = checked_at;
        Ok(())
    }
}
