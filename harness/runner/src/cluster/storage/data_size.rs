//! Tracks the size of the cluster's data, with which time limits grow.

use std::sync::atomic::Ordering;
use std::time::Duration;

use checker::history::time_allowance;

use super::Storage;

impl Storage {
    pub(crate) fn note_data_bytes(&self, bytes: u64) {
        self.data_bytes.fetch_max(bytes, Ordering::Relaxed);
    }

    /// The size of the preload, or of the largest database that a member has reported if that is larger.
    pub(crate) fn data_bytes(&self) -> u64 {
        self.data_bytes.load(Ordering::Relaxed)
    }

    /// The extra time for work that processes a whole database, or may have to wait for such work.
    pub(crate) fn time_allowance(&self) -> Duration {
        time_allowance(self.data_bytes())
    }
}
