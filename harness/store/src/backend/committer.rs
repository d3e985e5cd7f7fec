//! The thread that commits pending writes at intervals.

use std::sync::mpsc::{RecvTimeoutError, SyncSender};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::JoinHandle;

use super::BackendState;
use super::batch::Batch;

pub(super) struct Committer {
    running: Mutex<Option<(SyncSender<()>, JoinHandle<()>)>>,
}

impl Committer {
    pub(super) fn start(shared: Arc<BackendState>) -> Self {
        let (stop, stopped) = mpsc::sync_channel(0);
        let thread = std::thread::spawn(move || {
            while stopped.recv_timeout(shared.options.batch_interval)
                == Err(RecvTimeoutError::Timeout)
            {
                let mut batch = Batch::lock(&shared);
                if batch.has_pending() {
                    batch.commit();
                }
            }
        });
        Self {
            running: Mutex::new(Some((stop, thread))),
        }
    }

    /// Stops the commit thread. Ignores a panic in that thread, which has already been reported and has poisoned the
    /// write lock.
    pub(super) fn stop(&self) {
        let running = self.running.lock().expect("lock poisoned").take();
        if let Some((stop, thread)) = running {
            drop(stop);
            let _ = thread.join();
        }
    }
}

impl Drop for Committer {
    fn drop(&mut self) {
        self.stop();
    }
}
