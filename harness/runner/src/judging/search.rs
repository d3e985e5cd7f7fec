//! Limits the time of the checker's searches. The checker itself has no clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

/// The default time limit of a search. The help of `--timeout` repeats it.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// Sets a search's stop flag after a time, unless it is dropped first.
pub struct SearchTimer {
    pub stop: Arc<AtomicBool>,
    _cancel: Sender<()>,
}

impl SearchTimer {
    pub fn start(timeout: Duration) -> Self {
        Self::with_flag(timeout, Arc::default())
    }

    /// Like [`Self::start`], with a flag that something else may set too.
    pub fn with_flag(timeout: Duration, stop: Arc<AtomicBool>) -> Self {
        stop.fetch_or(timeout.is_zero(), Ordering::Relaxed);
        let (cancel, cancelled) = channel();
        let flag = stop.clone();
        thread::spawn(move || {
            if cancelled.recv_timeout(timeout) == Err(RecvTimeoutError::Timeout) {
                flag.store(true, Ordering::Relaxed);
            }
        });
        Self {
            stop,
            _cancel: cancel,
        }
    }
}
