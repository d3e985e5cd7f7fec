//! The write-ahead log. Its segments, `member/wal/<number>-<first index>.wal`, are named as in etcd
//! (server/storage/wal). Each is a sequence of frames.
//!
//! A frame is a single write: a magic number, a length, a CRC-32 and records. It is synced before the next
//! frame is written, so a crash can only tear the last frame. An invalid frame followed by a valid one is
//! corruption, and is rejected. Only segments that a snapshot covers are purged.

mod frame;
mod read;

use std::fs::{self, File, OpenOptions};
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context as _, ensure};
use raft::eraftpb::{Entry, HardState};

use super::Identity;
pub(super) use frame::SnapshotMeta;
use frame::{Frame, Record};
pub(super) use read::{WalContents, read};

/// The size after which a new segment is started, as in etcd.
const SEGMENT_BYTES: u64 = 64 * 1024 * 1024;

/// The first frame of a segment other than the first holds no entries, and is smaller than this.
const HEAD_BYTES_MAX: u64 = 64 * 1024;

pub(super) struct Wal {
    dir: PathBuf,
    file: File,
    size: u64,
    number: u64,
    segment_bytes: u64,
    identity: Identity,
    hard_state: HardState,
    meta: Option<SnapshotMeta>,
    /// The index after the last entry, used in the next segment's name.
    next: u64,
}

#[derive(Default)]
pub(super) struct Batch<'a> {
    pub(super) entries: &'a [Entry],
    pub(super) hard_state: Option<&'a HardState>,
    pub(super) meta: Option<&'a SnapshotMeta>,
}

impl Wal {
    /// Creates a WAL with its first entries and hard state. No WAL may exist yet.
    pub(super) fn create(
        dir: &Path,
        identity: Identity,
        entries: &[Entry],
        hard_state: &HardState,
    ) -> anyhow::Result<Self> {
        fs::create_dir_all(dir)?;
        if let Some(parent) = dir.parent() {
            sync_dir(parent)?;
        }
        let mut frame = Frame::default();
        frame.identity(&identity);
        for entry in entries {
            frame.entry(entry)?;
        }
        frame.hard_state(hard_state)?;
        let (file, size) = begin_segment(dir, 0, 0, frame)?;
        Ok(Self {
            dir: dir.to_owned(),
            file,
            size,
            number: 0,
            segment_bytes: SEGMENT_BYTES,
            identity,
            hard_state: hard_state.clone(),
            meta: None,
            next: entries.last().map_or(1, |entry| entry.index + 1),
        })
    }

    /// Opens a WAL for appending after [`read`], truncating a torn tail.
    pub(super) fn open(dir: &Path, found: &WalContents) -> anyhow::Result<Self> {
        let path = &found.last.path;
        let file = OpenOptions::new()
            .append(true)
            .open(path)
            .with_context(|| path.display().to_string())?;
        if file.metadata()?.len() != found.last.size {
            crate::warning!("truncated a torn record at the end of the WAL",
                "path": path.display().to_string(), "size": found.last.size);
            file.set_len(found.last.size)?;
        }
        file.sync_all()?;
        Ok(Self {
            dir: dir.to_owned(),
            file,
            size: found.last.size,
            number: found.last.number,
            segment_bytes: SEGMENT_BYTES,
            identity: found.identity.clone(),
            hard_state: found.hard_state.clone(),
            meta: found.snapshots.last().cloned(),
            next: found.entries.last().map_or_else(
                || found.snapshots.last().map_or(1, |meta| meta.index + 1),
                |entry| entry.index + 1,
            ),
        })
    }

    /// Appends a batch in a single write, and syncs it.
    pub(super) fn append(&mut self, batch: &Batch<'_>) -> std::io::Result<()> {
        if self.size >= self.segment_bytes {
            self.rotate()?;
        }
        if let Some(hard_state) = batch.hard_state {
            self.hard_state = hard_state.clone();
        }
        if let Some(meta) = batch.meta {
            self.meta = Some(meta.clone());
            self.next = self.next.max(meta.index + 1);
        }
        if let Some(last) = batch.entries.last() {
            self.next = last.index + 1;
        }
        let mut frame = Frame::default();
        // The entries follow the snapshot, and would be read as a gap before it.
        if let Some(meta) = batch.meta {
            frame.meta(meta)?;
        }
        for entry in batch.entries {
            frame.entry(entry)?;
        }
        if let Some(hard_state) = batch.hard_state {
            frame.hard_state(hard_state)?;
        }
        let bytes = frame.finish();
        self.file.write_all(&bytes)?;
        self.size += bytes.len() as u64;
        let begin = Instant::now();
        self.file.sync_data()?;
        let took = begin.elapsed();
        if took.as_secs() >= 1 {
            crate::warning!("slow fdatasync", "took": format!("{took:?}"), "expected-duration": "1s");
        }
        Ok(())
    }

    fn rotate(&mut self) -> std::io::Result<()> {
        let mut frame = Frame::default();
        frame.identity(&self.identity);
        frame.hard_state(&self.hard_state)?;
        if let Some(meta) = &self.meta {
            frame.meta(meta)?;
        }
        self.number += 1;
        (self.file, self.size) = begin_segment(&self.dir, self.number, self.next, frame)?;
        crate::info!("created a new WAL segment",
            "path": segment(&self.dir, self.number, self.next).display().to_string());
        Ok(())
    }
}

/// Removes the segments that a snapshot covered when the last segment was started, but leaves at least `keep`.
pub(super) fn purge(dir: &Path, keep: usize) -> anyhow::Result<()> {
    let all = segments(dir)?;
    let [_, .., (_, _, last)] = &all[..] else {
        return Ok(());
    };
    let mut head = Vec::new();
    File::open(last)?
        .take(HEAD_BYTES_MAX)
        .read_to_end(&mut head)?;
    let (head, _) = frame::split(&head).context("the segment's first record is corrupt")?;
    let covered = frame::records(head)?
        .into_iter()
        .find_map(|record| match record {
            Record::SnapshotMeta(meta) => Some(meta.index),
            _ => None,
        });
    let excess = all.windows(2).take(all.len().saturating_sub(keep));
    for pair in excess.take_while(|pair| Some(pair[1].1) <= covered) {
        fs::remove_file(&pair[0].2)?;
        sync_dir(dir)?;
    }
    Ok(())
}

fn segment(dir: &Path, number: u64, index: u64) -> PathBuf {
    dir.join(format!("{number:016x}-{index:016x}.wal"))
}

/// Creates a segment atomically, so that it never exists without its first frame.
fn begin_segment(dir: &Path, number: u64, index: u64, head: Frame) -> std::io::Result<(File, u64)> {
    let temporary = dir.join(format!("{number}.tmp"));
    let bytes = head.finish();
    let _ = match fs::remove_file(&temporary) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(e),
        done => done,
    };
    let mut file = OpenOptions::new()
        .append(true)
        .create(true)
        .open(&temporary)?;
    file.write_all(&bytes)?;
    file.sync_all()?;
    fs::rename(&temporary, segment(dir, number, index))?;
    sync_dir(dir)?;
    Ok((file, bytes.len() as u64))
}

pub(super) fn sync_dir(dir: &Path) -> std::io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Lists the segments in order, as (number, first index, path).
fn segments(dir: &Path) -> anyhow::Result<Vec<(u64, u64, PathBuf)>> {
    let mut all = Vec::new();
    let listing = match fs::read_dir(dir) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(all),
        listing => listing.with_context(|| dir.display().to_string())?,
    };
    for file in listing {
        let path = file?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let Some(stem) = name.strip_suffix(".wal") else {
            continue;
        };
        let parsed = stem.split_once('-').and_then(|(number, index)| {
            let hex = |text| u64::from_str_radix(text, 16).ok();
            Some((hex(number)?, hex(index)?))
        });
        let (number, index) = parsed.with_context(|| format!("invalid WAL file name: {name}"))?;
        all.push((number, index, path));
    }
    all.sort();
    for (at, (number, _, path)) in all.iter().enumerate() {
        ensure!(
            *number - all[0].0 == at as u64,
            "a WAL segment is missing before {}",
            path.display()
        );
    }
    Ok(all)
}

#[cfg(test)]
mod tests;
