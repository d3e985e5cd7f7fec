use std::sync::MutexGuard;

use fail::fail_point;

use super::commit::commit;
use super::pending::Pending;
use super::{BackendState, Bucket, Pair};

#[derive(Default)]
pub(super) struct Writer {
    /// Writes since the last commit.
    pub(super) pending: usize,
    pub(super) closed: bool,
}

/// The locked batch transaction. It blocks other writers and commits until it is dropped.
/// Dropping it makes its writes visible to readers, and commits if the batch is full.
pub struct Batch<'a> {
    shared: &'a BackendState,
    writer: MutexGuard<'a, Writer>,
    own: Pending,
    written: usize,
}

impl BackendState {
    pub(super) fn lock_writer(&self) -> MutexGuard<'_, Writer> {
        self.writer.lock().expect("lock poisoned")
    }
}

impl<'a> Batch<'a> {
    pub(super) fn lock(shared: &'a BackendState) -> Self {
        Self {
            shared,
            writer: shared.lock_writer(),
            own: Pending::default(),
            written: 0,
        }
    }
}

impl Batch<'_> {
    pub fn put(&mut self, bucket: Bucket, key: &[u8], value: &[u8]) {
        self.own.write(bucket, key, Some(value.to_vec()));
        self.written += 1;
    }

    pub fn delete(&mut self, bucket: Bucket, key: &[u8]) {
        self.own.write(bucket, key, None);
        self.written += 1;
    }

    /// Reads a value, including pending writes.
    pub fn get(&self, bucket: Bucket, key: &[u8]) -> Option<Vec<u8>> {
        self.own
            .get(bucket, key)
            .unwrap_or_else(|| self.shared.view().get(bucket, key))
    }

    /// Reads up to `limit` pairs (0: no limit) with `start <= key < end` in key order, including pending
    /// writes. Without `end` the range is open-ended.
    pub fn range(
        &self,
        bucket: Bucket,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Vec<Pair> {
        // Each write of this batch hides at most one underlying pair.
        let below = match limit {
            0 => 0,
            limit => limit.saturating_add(self.written),
        };
        let below = self.shared.view().range(bucket, start, end, below);
        let below = below.into_iter().map(Ok::<_, std::convert::Infallible>);
        match self.own.overlay(bucket, start, end, limit, below) {
            Ok(pairs) => pairs,
            Err(never) => match never {},
        }
    }

    /// Makes the writes so far visible to readers, without releasing the lock.
    pub fn write_back(&mut self) {
        if self.written == 0 {
            return;
        }
        let mut view = self.shared.view_mut();
        fail_point!("beforeWritebackBuf");
        view.pending.absorb(&mut self.own);
        fail_point!("afterWritebackBuf");
        self.writer.pending += std::mem::take(&mut self.written);
    }

    pub fn generation(&self) -> u64 {
        self.shared.view().generation
    }

    pub(super) fn commit(&mut self) {
        let hook = self.shared.hook.lock().expect("lock poisoned").clone();
        if let Some(hook) = hook.filter(|_| !self.writer.closed) {
            fail_point!("commitBeforePreCommitHook");
            hook(self);
            fail_point!("commitAfterPreCommitHook");
        }
        self.commit_without_hook();
    }

    pub(super) fn commit_without_hook(&mut self) {
        self.write_back();
        if self.writer.pending != 0 && !self.writer.closed {
            commit(self.shared);
            self.writer.pending = 0;
        }
    }

    pub(super) fn has_pending(&self) -> bool {
        self.writer.pending != 0
    }

    pub(super) fn close(&mut self) {
        self.writer.closed = true;
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        self.write_back();
        if self.writer.pending >= self.shared.options.batch_limit {
            self.commit();
        }
    }
}
