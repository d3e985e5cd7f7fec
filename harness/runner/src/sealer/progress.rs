//! The progress of a long run.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use checker::history::words::count;

/// The figures that are shown once a run has lasted a few seconds.
#[derive(Default)]
pub(crate) struct LongRun {
    checked: AtomicU64,
    faults: AtomicU64,
    traffic_end: Mutex<Option<Instant>>,
}

impl LongRun {
    pub(crate) fn add_checked(&self, requests: u64) {
        self.checked.fetch_add(requests, Ordering::Relaxed);
    }

    pub(crate) fn add_fault(&self) {
        self.faults.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn set_traffic_end(&self, end: Option<Instant>) {
        *self
            .traffic_end
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = end;
    }

    /// For example `, 51200 checked, 48 faults, 7:58:10 left`. Empty outside the traffic phase.
    pub(crate) fn text(&self) -> String {
        let Some(end) = *self
            .traffic_end
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
        else {
            return String::new();
        };
        let left = end.saturating_duration_since(Instant::now()).as_secs();
        let mut text = format!(
            ", {} checked, {}",
            self.checked.load(Ordering::Relaxed),
            count(self.faults.load(Ordering::Relaxed) as usize, "fault")
        );
        // Steps may outlast the planned traffic by an unknown time.
        if left > 0 {
            text += &format!(
                ", {}:{:02}:{:02} left",
                left / 3600,
                left / 60 % 60,
                left % 60
            );
        }
        text
    }
}
