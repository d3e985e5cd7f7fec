//! Records the time in which an `arm` or `gofail` step holds threads of a process. The checks' time limits pause for that time.

use std::time::Duration;

use checker::history::{HeldThread, ObservationRecord};
use client::recorder::Recorder;
use tokio::time::sleep;

/// A long hold is recorded in parts of this length, since a segment may end during it.
const PART: Duration = Duration::from_millis(250);

pub(super) struct HeldTime {
    recorder: Recorder,
    step: usize,
    member: String,
    /// The number of threads that the tracer holds.
    threads: usize,
    /// When the last sleep at a failpoint ends.
    sleeps_until: u64,
    /// The start of the held time that is not recorded yet, if there is any.
    since: Option<u64>,
}

impl HeldTime {
    pub(super) fn new(recorder: Recorder, step: usize, member: &str) -> Self {
        Self {
            recorder,
            step,
            member: member.to_owned(),
            threads: 0,
            sleeps_until: 0,
            since: None,
        }
    }

    fn now(&self) -> u64 {
        self.recorder.clock().now()
    }

    pub(super) fn add_thread(&mut self) {
        self.threads += 1;
        self.since = self.since.or(Some(self.now()));
    }

    pub(super) fn add_sleep(&mut self, length: Duration) {
        let now = self.now();
        self.sleeps_until = now.saturating_add(nanoseconds(length));
        self.since = self.since.or(Some(now));
    }

    /// Lets further sleeps of this total length follow the current one, if there is one. Returns the time until they end.
    pub(super) fn add_queued_sleeps(&mut self, length: Duration) -> Option<Duration> {
        let now = self.now();
        if self.sleeps_until <= now {
            return None;
        }
        self.sleeps_until = self.sleeps_until.saturating_add(nanoseconds(length));
        Some(Duration::from_nanos(self.sleeps_until - now))
    }

    pub(super) async fn release_thread(&mut self, length: Duration) {
        self.threads = self.threads.saturating_sub(1);
        // The hit and the release may be noticed together.
        if length < PART {
            let began = self.now().saturating_sub(nanoseconds(length));
            self.since = Some(self.since.map_or(began, |since| since.min(began)));
        }
        self.record_until(self.now()).await;
    }

    /// Waits until a part should be recorded.
    pub(super) async fn wait_until_due(&self) {
        let Some(since) = self.since else {
            return std::future::pending().await;
        };
        let mut due = since + nanoseconds(PART);
        if self.threads == 0 {
            due = due.min(self.sleeps_until);
        }
        sleep(Duration::from_nanos(due.saturating_sub(self.now()))).await;
    }

    pub(super) async fn record(&mut self) {
        self.record_until(self.now()).await;
    }

    /// Records the rest, once the fault is disarmed or the process has exited.
    pub(super) async fn finish(mut self, is_running: bool) {
        let sleeps_until = if is_running { self.sleeps_until } else { 0 };
        self.record_until(self.now().max(sleeps_until)).await;
    }

    async fn record_until(&mut self, until: u64) {
        let Some(since) = self.since else { return };
        self.since = (self.threads > 0 || self.sleeps_until > until).then_some(until);
        let mut held = HeldThread {
            at: since,
            until,
            step: self.step,
            ..HeldThread::default()
        };
        held.member.clone_from(&self.member);
        // The run fails elsewhere if the recorder is gone.
        let _ = self.recorder.observe(ObservationRecord::Held(held)).await;
    }
}

fn nanoseconds(length: Duration) -> u64 {
    u64::try_from(length.as_nanos()).unwrap_or(u64::MAX)
}
