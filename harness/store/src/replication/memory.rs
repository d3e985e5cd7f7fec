//! The in-memory tail of the raft log.

use std::collections::VecDeque;

use raft::eraftpb::{Entry, HardState, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Result, Storage, StorageError};

use super::wal::SnapshotMeta;

pub(super) struct MemoryStorage {
    hard_state: HardState,
    /// The metadata of the last raft snapshot. Its index is 0 if there is no snapshot.
    meta: SnapshotMeta,
    /// The index and term of the entry just before the oldest entry in memory.
    before: (u64, u64),
    entries: VecDeque<Entry>,
}

impl MemoryStorage {
    /// Creates the in-memory log. `entries` must begin right after the snapshot, without a gap.
    pub(super) fn new(hard_state: HardState, meta: SnapshotMeta, entries: Vec<Entry>) -> Self {
        debug_assert!(
            entries
                .first()
                .is_none_or(|first| first.index == meta.index + 1)
        );
        Self {
            hard_state,
            before: (meta.index, meta.term),
            meta,
            entries: VecDeque::from(entries),
        }
    }

    pub(super) fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    pub(super) fn set_hard_state(&mut self, state: HardState) {
        self.hard_state = state;
    }

    pub(super) fn set_commit(&mut self, commit: u64) {
        self.hard_state.commit = commit;
    }

    pub(super) fn hard_state(&self) -> &HardState {
        &self.hard_state
    }

    /// Appends entries, replacing any existing entries from the first new entry's index on.
    pub(super) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        let keep = first.index.saturating_sub(self.before.0 + 1);
        self.entries.truncate(keep as usize);
        self.entries.extend(entries.iter().cloned());
    }

    /// Replaces the whole log with a peer's snapshot.
    pub(super) fn restore(&mut self, meta: SnapshotMeta) {
        self.before = (meta.index, meta.term);
        self.hard_state.commit = self.hard_state.commit.max(meta.index);
        self.entries.clear();
        self.meta = meta;
    }

    /// Records a local snapshot and discards the entries up to `upto`.
    pub(super) fn compact(&mut self, meta: SnapshotMeta, upto: u64) {
        while let Some(first) = self.entries.front()
            && first.index <= upto
        {
            self.before = (first.index, first.term);
            self.entries.pop_front();
        }
        self.meta = meta;
    }

    fn end(&self) -> u64 {
        self.before.0 + self.entries.len() as u64
    }
}

impl Storage for MemoryStorage {
    fn initial_state(&self) -> Result<RaftState> {
        Ok(RaftState::new(
            self.hard_state.clone(),
            self.meta.conf.clone(),
        ))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if low <= self.before.0 {
            return Err(Error::Store(StorageError::Compacted));
        }
        if high > self.end() + 1 {
            return Err(Error::Store(StorageError::Unavailable));
        }
        let range = (low - self.before.0 - 1) as usize..(high - self.before.0 - 1) as usize;
        let (max, mut size) = (max_size.into(), 0);
        Ok(self
            .entries
            .range(range)
            .take_while(|entry| {
                use protobuf::Message as _;
                let first = size == 0;
                size += u64::from(entry.compute_size()).max(1);
                first || max.is_none_or(|max| size <= max)
            })
            .cloned()
            .collect())
    }

    fn term(&self, index: u64) -> Result<u64> {
        if index == self.before.0 {
            return Ok(self.before.1);
        }
        if index == self.meta.index {
            return Ok(self.meta.term);
        }
        let at = index
            .checked_sub(self.before.0 + 1)
            .ok_or(Error::Store(StorageError::Compacted))?;
        self.entries
            .get(at as usize)
            .map(|entry| entry.term)
            .ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.before.0 + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.end())
    }

    /// Returns only the last snapshot's metadata. The database is copied later, when the snapshot message is sent.
    fn snapshot(&self, request_index: u64, _to: u64) -> Result<Snapshot> {
        if self.meta.index == 0 || self.meta.index < request_index {
            return Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = self.meta.index;
        metadata.term = self.meta.term;
        metadata.set_conf_state(self.meta.conf.clone());
        Ok(snapshot)
    }
}
