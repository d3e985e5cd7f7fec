use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender, TryRecvError};
use std::thread::JoinHandle;

use fail::fail_point;
use tokio::sync::oneshot;

use super::hash::{Hasher, RevisionHash};
use super::read::decode_key;
use super::revision::{BUCKET, Revision};
use super::{FINISHED, Inner};
use crate::backend::Bucket;

/// The capacity of the compaction queue. Scheduling blocks while it is full.
const QUEUE_CAPACITY: usize = 64;

pub(super) struct CompactionJob {
    pub(super) rev: i64,
    pub(super) previous: i64,
    /// Whether the previous compaction had finished when this one was scheduled. As in etcd, this compaction's hash is
    /// stored only if it had.
    pub(super) previous_finished: bool,
    /// How many times the database had been replaced by a snapshot when this compaction was scheduled. The compaction
    /// is abandoned if that count changes.
    pub(super) generation: u64,
    pub(super) done: oneshot::Sender<()>,
}

enum Work {
    Compact(CompactionJob),
    /// A barrier in the compaction queue: signals the sender once all earlier compactions are done.
    Wait(oneshot::Sender<()>),
}

/// The compaction thread. Dropping this stops the thread, even in the middle of a compaction.
pub(super) struct Compactor {
    running: Option<(SyncSender<Work>, SyncSender<()>, JoinHandle<()>)>,
}

impl Compactor {
    pub(super) fn start(store: Arc<Inner>) -> Self {
        let (schedule, jobs) = mpsc::sync_channel::<Work>(QUEUE_CAPACITY);
        let (stop, stopped) = mpsc::sync_channel(0);
        let thread = std::thread::spawn(move || {
            for work in jobs {
                if stopped.try_recv() == Err(TryRecvError::Disconnected) {
                    return;
                }
                let job = match work {
                    Work::Compact(job) => job,
                    Work::Wait(done) => {
                        let _ = done.send(());
                        continue;
                    }
                };
                let Some(hashed) = compact(&store, &job, &stopped) else {
                    continue;
                };
                if job.previous_finished {
                    store.hashes().add(hashed);
                }
                // The caller need not wait for it.
                let _ = job.done.send(());
            }
        });
        Self {
            running: Some((schedule, stop, thread)),
        }
    }

    pub(super) fn schedule(&self, job: CompactionJob) {
        self.send(Work::Compact(job));
    }

    /// Returns a receiver that is signalled when all scheduled compactions have ended.
    pub(super) fn idle(&self) -> oneshot::Receiver<()> {
        let (done, receiver) = oneshot::channel();
        self.send(Work::Wait(done));
        receiver
    }

    fn send(&self, work: Work) {
        let (schedule, ..) = self.running.as_ref().expect("not dropped");
        schedule
            .send(work)
            .expect("the compaction thread is running");
    }
}

impl Drop for Compactor {
    fn drop(&mut self) {
        if let Some((schedule, stop, thread)) = self.running.take() {
            drop((stop, schedule));
            // A panic in the thread has already been reported.
            let _ = thread.join();
        }
    }
}

/// Deletes compacted revisions in batches, like etcd's scheduleCompaction (server/mvcc/kvstore_compaction.go). Returns
/// `None` if interrupted.
fn compact(store: &Inner, job: &CompactionJob, stopped: &Receiver<()>) -> Option<RevisionHash> {
    let keep = {
        let mut state = store.state_mut();
        if state.generation != job.generation {
            return None;
        }
        state.index.compact(job.rev, store.options.bugs)
    };
    let end = Revision::main(job.rev + 1).to_key();
    let limit = store.options.compaction_batch_limit.max(1);
    let mut hasher = Hasher::new(job.previous, job.rev, &keep, store.hash_skips());
    let mut next = Revision::default();
    loop {
        let mut batch = store.backend.batch();
        if batch.generation() != job.generation {
            return None;
        }
        let pairs = batch.range(BUCKET, &next.to_key(), Some(&end), limit);
        for (key, value) in &pairs {
            let revision = decode_key(key);
            if !keep.contains(&revision) {
                batch.delete(BUCKET, key);
            }
            hasher.write(key, value, revision);
            next = revision.next();
        }
        if pairs.len() < limit {
            fail_point!("compactBeforeSetFinishedCompact");
            batch.put(Bucket::Meta, FINISHED, &Revision::main(job.rev).to_key());
            drop(batch);
            fail_point!("compactAfterSetFinishedCompact");
            crate::info!("finished scheduled compaction", "compact-revision": job.rev);
            return Some(hasher.finish());
        }
        drop(batch);
        fail_point!("compactBeforeCommitBatch");
        store.backend.force_commit();
        fail_point!("compactAfterCommitBatch");
        match stopped.recv_timeout(store.options.compaction_sleep) {
            Err(RecvTimeoutError::Timeout) => {}
            Ok(()) | Err(RecvTimeoutError::Disconnected) => return None,
        }
    }
}
