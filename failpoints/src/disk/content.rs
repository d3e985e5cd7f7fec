//! Tracks which parts of a file's content are durable.
//!
//! The backing file always holds the data that readers see. For unsynced changes, memory holds the durable bytes that
//! they overwrote (`saved`) and the changes themselves, in order (`records`). A power loss restores the saved bytes
//! and replays the changes that survive.

use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use nix::fcntl::FallocateFlags;

use super::holes::{allocate, copy, zero};
use super::image::{Image, Piece, Ranges};
use super::journal::Metadata;

/// A write, truncation or allocation that has not been synced yet.
#[derive(Clone, Debug)]
pub(super) struct Record {
    pub(super) seq: u64,
    pub(super) action: Action,
}

#[derive(Clone, Debug)]
pub(super) enum Action {
    Write { at: u64, data: Vec<u8> },
    Resize { to: u64 },
    Zero { at: u64, len: u64 },
}

impl Action {
    /// The byte range that the action changes in a file of `size` bytes. Excludes bytes added by extending the file.
    fn touches(&self, size: u64) -> Range<u64> {
        match *self {
            Self::Write { at, ref data } => at..at + data.len() as u64,
            Self::Resize { to } => to.min(size)..size,
            Self::Zero { at, len } => at..at + len,
        }
    }

    fn held(&self) -> u64 {
        match self {
            Self::Write { data, .. } => data.len() as u64,
            _ => 0,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    Lost,
    Survived,
    /// Only these byte ranges of a write survive.
    Torn(Vec<Range<u64>>),
}

#[derive(Clone, Debug, Default)]
pub(super) struct ContentLoss {
    pub(super) lost: Ranges,
    pub(super) survived: Ranges,
    pub(super) counts: [u64; 3],
}

#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    size: u64,
    durable: u64,
    saved: Image,
    records: VecDeque<Record>,
    /// The sequence numbers of the records that are durable although an earlier one is not. Never the first record's.
    synced: BTreeSet<u64>,
    held: u64,
}

impl Content {
    pub(super) fn durable(size: u64) -> Self {
        Self {
            size,
            durable: size,
            ..Self::default()
        }
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    pub(super) fn durable_size(&self) -> u64 {
        self.records()
            .filter(|record| self.synced.contains(&record.seq))
            .fold(self.durable, |size, record| {
                size_after(size, &record.action)
            })
    }

    pub(super) fn unsynced_changes(&self) -> impl Iterator<Item = u64> {
        let changes = self.records().map(|record| record.seq);
        changes.filter(|seq| !self.synced.contains(seq))
    }

    pub(super) fn count_unsynced(&self) -> usize {
        if self.synced.is_empty() {
            return self.records.len();
        }
        // An allocation can have two records with one sequence number.
        self.unsynced_changes().count()
    }

    pub(super) fn is_durable(&self) -> bool {
        self.records.is_empty()
    }

    pub(super) fn records(&self) -> impl ExactSizeIterator<Item = &Record> {
        self.records.iter()
    }

    pub(super) fn held(&self) -> u64 {
        self.held + self.saved.held()
    }

    pub(super) fn dirty(&self) -> Ranges {
        let mut dirty = Ranges::default();
        let mut size = self.durable;
        for record in &self.records {
            dirty.add(record.action.touches(size));
            size = size_after(size, &record.action);
            if let Action::Resize { to } = record.action
                && to > self.durable
            {
                dirty.add(self.durable..to);
            }
        }
        dirty.remove(self.size.max(self.durable)..u64::MAX);
        dirty
    }

    pub(super) fn write(&mut self, file: &File, seq: u64, at: u64, data: &[u8]) -> io::Result<()> {
        let end = at + data.len() as u64;
        self.save(file, at..end)?;
        let written = file.write_all_at(data, at);
        if written.is_err() {
            // Remove any bytes that the failed write appended.
            let _ = file.set_len(self.size);
        }
        written?;
        self.push(
            seq,
            Action::Write {
                at,
                data: data.to_vec(),
            },
        );
        Ok(())
    }

    pub(super) fn resize(&mut self, file: &File, seq: u64, to: u64) -> io::Result<()> {
        self.save(file, to..self.size.max(to))?;
        file.set_len(to)?;
        if to != self.size {
            self.push(seq, Action::Resize { to });
        }
        Ok(())
    }

    /// Performs fallocate(2) and records it as an unsynced change. Supports the modes that do not shift data.
    pub(super) fn allocate(
        &mut self,
        file: &File,
        seq: u64,
        mode: FallocateFlags,
        range: Range<u64>,
    ) -> io::Result<()> {
        let zeroes = mode.intersects(
            FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_ZERO_RANGE,
        );
        let inside = range.start.min(self.size)..range.end.min(self.size);
        if zeroes {
            self.save(file, inside.clone())?;
        }
        allocate(file, mode, &range)?;
        if zeroes && !inside.is_empty() {
            let len = inside.end - inside.start;
            self.push(
                seq,
                Action::Zero {
                    at: inside.start,
                    len,
                },
            );
        }
        if !mode.contains(FallocateFlags::FALLOC_FL_KEEP_SIZE) && range.end > self.size {
            self.push(seq, Action::Resize { to: range.end });
        }
        Ok(())
    }

    /// Makes the last write durable, with all truncations and allocations. Returns whether the durable size changed.
    pub(super) fn sync_last_write(&mut self) -> bool {
        let before = self.durable_size();
        let is_metadata = |record: &&Record| !matches!(record.action, Action::Write { .. });
        let covered = self
            .records
            .iter()
            .filter(is_metadata)
            .chain(self.records.back());
        self.synced.extend(covered.map(|record| record.seq));
        // Drops the records that no unsynced write precedes.
        self.make_durable(0);
        self.durable_size() != before
    }

    /// Makes the file's unsynced changes up to sequence number `seq` durable. Returns whether the durable size changed.
    pub(super) fn make_durable(&mut self, seq: u64) -> bool {
        let before = self.durable_size();
        let is_durable = |record: &&Record| record.seq <= seq || self.synced.contains(&record.seq);
        let count = self.records().take_while(is_durable).count();
        if count == 0 {
            return false;
        }
        if count == self.records.len() {
            *self = Self::durable(self.size);
            return self.durable != before;
        }
        for record in self.records.drain(..count) {
            self.synced.remove(&record.seq);
            self.held -= record.action.held();
            replay(&mut self.saved, &mut self.durable, &record.action, None);
        }
        let mut touched = Ranges::default();
        let mut size = self.durable;
        for record in &self.records {
            touched.add(record.action.touches(size.max(self.durable)));
            size = size_after(size, &record.action);
        }
        self.saved.retain(&touched);
        self.durable_size() != before
    }

    /// Discards the unsynced changes that `outcome` does not keep, and makes the rest durable.
    ///
    /// `outcome` is called in record order. If ext4 loses a truncation or a hole punch, it loses all later changes too,
    /// because the journal must commit the freeing of blocks before they can be written again.
    pub(super) fn lose(
        &mut self,
        file: &File,
        metadata: Metadata,
        mut outcome: impl FnMut(&Record) -> WriteOutcome,
    ) -> io::Result<ContentLoss> {
        let mut loss = ContentLoss::default();
        let mut blocked = false;
        let mut saved = std::mem::take(&mut self.saved);
        let (mut size, mut seen) = (self.durable, self.durable);
        for record in std::mem::take(&mut self.records) {
            let range = record.action.touches(seen);
            seen = size_after(seen, &record.action);
            let barrier = metadata == Metadata::Ordered && shrinks(&record.action, &range);
            let range = match record.action {
                Action::Resize { .. } => 0..0,
                _ => range,
            };
            let outcome = match outcome(&record) {
                _ if self.synced.contains(&record.seq) => WriteOutcome::Survived,
                _ if blocked => WriteOutcome::Lost,
                outcome => outcome,
            };
            loss.counts[match &outcome {
                WriteOutcome::Lost => 0,
                WriteOutcome::Survived => 1,
                WriteOutcome::Torn(_) => 2,
            }] += 1;
            loss.lost.add(range.clone());
            loss.survived.remove(range.clone());
            match &outcome {
                WriteOutcome::Lost => blocked |= barrier,
                WriteOutcome::Survived => {
                    loss.lost.remove(range.clone());
                    loss.survived.add(range);
                    replay(&mut saved, &mut size, &record.action, None);
                }
                WriteOutcome::Torn(parts) => {
                    for part in parts {
                        loss.lost.remove(part.clone());
                        loss.survived.add(part.clone());
                    }
                    replay(&mut saved, &mut size, &record.action, Some(parts));
                }
            }
        }
        file.set_len(size)?;
        for (at, piece) in saved.iter() {
            match piece {
                Piece::Bytes(bytes) => file.write_all_at(bytes, at)?,
                Piece::Zeros(len) => zero(file, at..at + len)?,
            }
        }
        *self = Self::durable(size);
        Ok(loss)
    }

    fn push(&mut self, seq: u64, action: Action) {
        self.size = size_after(self.size, &action);
        self.held += action.held();
        self.records.push_back(Record { seq, action });
    }

    /// Saves the durable bytes of a range that is about to be overwritten, so that a power loss can restore them.
    fn save(&mut self, file: &File, range: Range<u64>) -> io::Result<()> {
        let known = range.start.min(self.durable)..range.end.min(self.durable);
        for gap in self.saved.gaps(known) {
            copy(file, gap, &mut self.saved)?;
        }
        Ok(())
    }
}

fn shrinks(action: &Action, range: &Range<u64>) -> bool {
    !matches!(action, Action::Write { .. }) && !range.is_empty()
}

fn size_after(size: u64, action: &Action) -> u64 {
    match *action {
        Action::Write { at, ref data } => size.max(at + data.len() as u64),
        Action::Resize { to } => to,
        Action::Zero { .. } => size,
    }
}

/// Applies an action to the in-memory image of a file; for a torn write, only its `parts`.
fn replay(image: &mut Image, size: &mut u64, action: &Action, parts: Option<&[Range<u64>]>) {
    match *action {
        Action::Write { at, ref data } => {
            let whole = at..at + data.len() as u64;
            let whole = std::array::from_ref(&whole);
            for part in parts.unwrap_or(whole) {
                if part.start > *size {
                    image.put(*size, Piece::Zeros(part.start - *size));
                }
                let bytes = &data[(part.start - at) as usize..(part.end - at) as usize];
                image.put(part.start, Piece::Bytes(bytes.to_vec()));
                *size = part.end.max(*size);
            }
        }
        Action::Resize { to } => {
            if to > *size {
                image.put(*size, Piece::Zeros(to - *size));
            }
            image.forget(to..u64::MAX);
            *size = to;
        }
        Action::Zero { at, len } => {
            let end = (at + len).min(*size);
            if at < end {
                image.put(at, Piece::Zeros(end - at));
            }
        }
    }
}
