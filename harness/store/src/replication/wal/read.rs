//! Reads the write-ahead log.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use raft::eraftpb::{Entry, HardState};

use super::super::Identity;
use super::frame::{self, Record, SnapshotMeta};
use super::segments;

/// The last segment, and the length of its valid prefix.
#[derive(Debug)]
pub(super) struct LastSegment {
    pub(super) path: PathBuf,
    pub(super) number: u64,
    pub(super) size: u64,
}

#[derive(Debug)]
pub(in super::super) struct WalContents {
    pub(in super::super) identity: Identity,
    pub(in super::super) hard_state: HardState,
    pub(in super::super) snapshots: Vec<SnapshotMeta>,
    /// The contiguous entries after the last snapshot, without overwritten entries.
    pub(in super::super) entries: Vec<Entry>,
    pub(super) last: LastSegment,
}

/// Reads the WAL, or returns `None` if there is none. As in etcd, entries up to the last snapshot are
/// dropped, so a restarted member sends a snapshot to any peer that is behind that point.
pub(in super::super) fn read(dir: &Path) -> anyhow::Result<Option<WalContents>> {
    let all = segments(dir)?;
    let Some((number, _, path)) = all.last() else {
        return Ok(None);
    };
    let (first_number, first_index, first_path) = &all[0];
    let mut state = Replay {
        purged_before: (*first_number > 0).then_some(*first_index),
        ..Replay::default()
    };
    let mut size = 0;
    for (at, (_, _, path)) in all.iter().enumerate() {
        let last = at + 1 == all.len();
        size = (|| state.segment(&fs::read(path)?, last))()
            .with_context(|| path.display().to_string())?;
    }
    ensure!(
        state.purged_before.is_none(),
        "a WAL segment is missing before {}",
        first_path.display()
    );
    Ok(Some(WalContents {
        identity: state.identity.context("the WAL has no member ID")?,
        hard_state: state.hard_state,
        snapshots: state.snapshots,
        entries: state.entries,
        last: LastSegment {
            path: path.clone(),
            number: *number,
            size,
        },
    }))
}

#[derive(Default)]
struct Replay {
    /// The first index after the purged segments, until a snapshot is read that covers them.
    purged_before: Option<u64>,
    identity: Option<Identity>,
    hard_state: HardState,
    snapshots: Vec<SnapshotMeta>,
    entries: Vec<Entry>,
}

impl Replay {
    /// Reads the records of one WAL segment. Returns the length in bytes of the segment's valid prefix.
    fn segment(&mut self, bytes: &[u8], last: bool) -> anyhow::Result<u64> {
        let mut rest = bytes;
        while !rest.is_empty() {
            let at = bytes.len() - rest.len();
            let Some((body, next)) = frame::split(rest) else {
                ensure!(last, "corrupt record at byte {at}, before the last segment");
                ensure!(
                    !frame::good_frame_in(&rest[1..]),
                    "corrupt record at byte {at}, followed by valid records"
                );
                ensure!(at > 0, "the segment's first record is corrupt");
                return Ok(at as u64);
            };
            for record in frame::records(body).with_context(|| format!("at byte {at}"))? {
                self.record(record)
                    .with_context(|| format!("at byte {at}"))?;
            }
            rest = next;
        }
        Ok(bytes.len() as u64)
    }

    fn record(&mut self, record: Record) -> anyhow::Result<()> {
        match record {
            Record::Identity(identity) => match &self.identity {
                Some(known) if *known != identity => {
                    bail!("the segments belong to different members")
                }
                _ => self.identity = Some(identity),
            },
            Record::HardState(state) => self.hard_state = state,
            Record::SnapshotMeta(meta) => {
                let newest = self.snapshots.last().map_or(0, |last| last.index);
                if meta.index > newest {
                    // A peer's snapshot that conflicts with the log replaces all of it.
                    let conflicts =
                        |entry: &Entry| entry.index == meta.index && entry.term != meta.term;
                    if self.entries.iter().any(conflicts) {
                        self.entries.clear();
                    }
                    self.entries.retain(|entry| entry.index > meta.index);
                    self.purged_before.take_if(|first| *first <= meta.index);
                    self.snapshots.push(meta);
                }
            }
            Record::Entry(entry)
                if self.purged_before.is_some()
                    && self
                        .entries
                        .first()
                        .is_none_or(|first| entry.index < first.index) =>
            {
                self.entries = vec![entry];
            }
            Record::Entry(entry) => {
                if let Some(first) = self.entries.first() {
                    let at = entry.index.checked_sub(first.index);
                    let at = at.context("an entry precedes the first entry")? as usize;
                    ensure!(
                        at <= self.entries.len(),
                        "a gap before entry {}",
                        entry.index
                    );
                    self.entries.truncate(at);
                } else {
                    let before = self.snapshots.last().map_or(0, |meta| meta.index);
                    ensure!(
                        entry.index <= before + 1,
                        "a gap before entry {}",
                        entry.index
                    );
                }
                self.entries.push(entry);
            }
        }
        Ok(())
    }
}
