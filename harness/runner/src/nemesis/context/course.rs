//! Tracks whether the steps still go as planned.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Mutex;

#[derive(Clone, Default)]
pub(in crate::nemesis) struct Course {
    given_up: Arc<AtomicBool>,
    /// Set once a step has failed or an expectation was not met. Later expectations are not judged.
    off_course: Arc<AtomicBool>,
    /// The members that have not met a probe's expectation. Only their own later expectations are not judged.
    failed_probes: Arc<Mutex<HashSet<String>>>,
}

impl Course {
    pub(in crate::nemesis) fn give_up(&self) {
        self.given_up.store(true, Ordering::Relaxed);
    }

    pub(in crate::nemesis) fn has_given_up(&self) -> bool {
        self.given_up.load(Ordering::Relaxed)
    }

    pub(in crate::nemesis) fn note_failure(&self) {
        self.off_course.store(true, Ordering::Relaxed);
    }

    pub(in crate::nemesis) fn is_off_course(&self) -> bool {
        self.off_course.load(Ordering::Relaxed)
    }

    pub(super) async fn note_failed_probe(&self, member: &str) {
        self.failed_probes.lock().await.insert(member.to_owned());
    }

    pub(super) async fn has_failed_probe(&self, member: &str) -> bool {
        self.failed_probes.lock().await.contains(member)
    }
}
