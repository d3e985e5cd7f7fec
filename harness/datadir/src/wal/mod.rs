//! Reads the write-ahead log as etcd does, without holding its entries in memory.
//!
//! Source: `ReadAll` and `ValidSnapshotEntries` in etcd's `wal/wal.go`.

mod cursor;
mod dropped;
mod frames;
mod gaps;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use api::pb::storagepb::{self, Record};
use prost::Message as _;

pub use self::cursor::{WalCursor, WalRecord};
use self::dropped::DroppedTail;
use self::frames::{FrameError, FrameReader};
use self::gaps::BeforeGaps;
pub use self::writer::{WAL_FILE_BYTES, WalWriter};
use crate::{Entry, Error};

/// WAL record types.
pub(crate) const METADATA: i64 = 1;
pub(crate) const ENTRY: i64 = 2;
pub(crate) const STATE: i64 = 3;
pub(crate) const CRC: i64 = 4;
pub(crate) const SNAPSHOT: i64 = 5;

/// The number of bytes after which a new [`EntryRun`] starts. It bounds the cost of reading a single entry.
const RUN_BYTES: u64 = 1 << 20;

/// The number of final entries that are compared to detect whether two WALs diverge. Only then are all compared.
const CONFLICT_PROBE_ENTRIES: u64 = 1000;

/// A file that etcd recognises as part of its WAL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WalFile {
    /// The sequence number and the first Raft index, both from the file name.
    pub sequence: u64,
    pub index: u64,
    pub path: PathBuf,
}

/// Lists the WAL files of a directory in order. Like etcd, ignores other names.
pub fn wal_files(dir: &Path) -> Result<Vec<WalFile>, Error> {
    let parse = |path: PathBuf| {
        let name = path.file_name()?.to_str()?.strip_suffix(".wal")?;
        let (sequence, index) = name.split_once('-')?;
        Some(WalFile {
            sequence: u64::from_str_radix(sequence, 16).ok()?,
            index: u64::from_str_radix(index, 16).ok()?,
            path,
        })
    };
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).map_err(Error::io(dir))? {
        files.extend(parse(entry.map_err(Error::io(dir))?.path()));
    }
    files.sort();
    Ok(files)
}

/// A WAL record that notes the index and term of a Raft snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotRecord {
    pub index: u64,
    pub term: u64,
}

/// How the readable part of a WAL ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WalEnd {
    /// Only preallocated zeros follow the last record.
    #[default]
    Clean,
    /// The last record is incomplete, as after a power loss. etcd discards it.
    Torn,
    /// The last file has no preallocated space: it was truncated, or the next file is missing.
    Truncated,
    /// The last file has no records.
    EmptyFile,
    /// Zeros are followed by more data, which begins at this offset. etcd discards that data.
    Hole { data_offset: u64 },
    /// One bit of a record's length is flipped. etcd may discard the rest as a torn write.
    FlippedLength,
    /// A record is invalid, and etcd does not start.
    Corrupt,
}

/// A sequence of entries that have consecutive indexes and the same term, and are stored together in one WAL file.
#[derive(Clone, Debug)]
struct EntryRun {
    first: u64,
    last: u64,
    term: u64,
    file: usize,
    offset: u64,
}

/// A verified WAL. Entries are read from its files on demand.
#[derive(Debug, Default)]
pub struct Wal {
    pub files: Vec<WalFile>,
    pub member_id: u64,
    pub cluster_id: u64,
    /// The term and commit index of the last hard state. The commit index is saved lazily, so it is a lower bound.
    pub term: u64,
    pub commit: u64,
    /// The ID of the member that got this member's vote in that term, or 0.
    pub vote: u64,
    /// The member that this one voted for in each term, as far as the WAL files go back.
    pub votes: BTreeMap<u64, u64>,
    /// The records of committed snapshots, oldest first.
    pub snapshots: Vec<SnapshotRecord>,
    /// The membership changes among the entries.
    pub changes: Vec<Entry>,
    /// The size of the largest record in bytes.
    pub largest_record: u64,
    /// The size that the first invalid record states in its header, or 0 if there is no such record.
    pub invalid_record_bytes: u64,
    /// Whether that size exceeds the rest of the file. As in etcd's decoder, the rest includes the header.
    pub is_invalid_record_cut_off: bool,
    pub end: WalEnd,
    /// Where the readable part of the WAL ends, and what is wrong there. `None` for [`WalEnd::Clean`].
    pub end_error: Option<Error>,
    /// The highest commit index recorded beyond the readable part of the WAL. If it exceeds [`Wal::last`], committed
    /// entries are unreadable.
    pub commit_after_end: u64,
    runs: Vec<EntryRun>,
    /// Entries before this index were superseded by a snapshot from the leader.
    first_valid: u64,
    dropped: Vec<DroppedTail>,
    before_gaps: BeforeGaps,
    /// Entries that are read in place of those with their indexes. Only [`Wal::with_entries`] sets any.
    substitutes: BTreeMap<u64, Entry>,
}

impl Wal {
    /// Reads and verifies the WAL files in a directory. Fails if there are none, or one cannot be read.
    /// Damage is reported in [`Wal::end`] instead.
    pub fn open(dir: &Path) -> Result<Self, Error> {
        let files = wal_files(dir)?;
        if files.is_empty() {
            return Err(Error::NotEtcd {
                path: dir.to_owned(),
                why: "there is no WAL file (*.wal)".into(),
            });
        }
        Self::scan(files, false)
    }

    /// If the WAL has a gap and its first file is not purged, returns the WAL as it was before the first gap.
    pub fn before_first_gap(&self) -> Result<Option<Self>, Error> {
        let has_start = self.files.first().is_some_and(|file| file.index == 0);
        if self.first() == 1 || !has_start {
            return Ok(None);
        }
        let wal = Self::scan(self.files.clone(), true)?;
        Ok((wal.first() == 1 && wal.last() > 0).then_some(wal))
    }

    fn scan(files: Vec<WalFile>, stops_at_gap: bool) -> Result<Self, Error> {
        let mut wal = Self {
            files,
            ..Self::default()
        };
        let mut crc = 0;
        for number in 0..wal.files.len() {
            let path = wal.files[number].path.clone();
            wal.scan_file(number, &mut crc, stops_at_gap)
                .map_err(Error::io(&path))?;
            if wal.end != WalEnd::Clean {
                break;
            }
        }
        wal.snapshots
            .retain(|snapshot| snapshot.index <= wal.commit);
        let snapshots = wal.snapshots.iter();
        let from_leader = snapshots.filter(|record| wal.term_at(record.index) != Some(record.term));
        let superseded = from_leader.map(|record| record.index).max();
        wal.first_valid = superseded.unwrap_or(0).saturating_add(1);
        Ok(wal)
    }

    /// The index of the first entry after the last gap in the WAL. Gaps arise when a member receives a snapshot from
    /// the leader. Greater than [`Wal::last`] if there are no entries.
    pub fn first(&self) -> u64 {
        let first = self.runs.first().map_or(0, |run| run.first);
        first.max(self.first_valid)
    }

    /// The index of the last entry, or of the last snapshot if that is higher.
    pub fn last(&self) -> u64 {
        let last = self.runs.last().map_or(0, |run| run.last);
        last.max(self.first_valid.saturating_sub(1))
    }

    /// The term of the entry or snapshot at [`Wal::last`].
    pub fn last_term(&self) -> u64 {
        let snapshot = self.snapshots.last().map_or(0, |record| record.term);
        self.term_at(self.last()).unwrap_or(0).max(snapshot)
    }

    /// Whether the WAL has every entry after index `from`, up to and including `to`.
    pub fn covers(&self, from: u64, to: u64) -> bool {
        from >= to || (self.first() <= from + 1 && to <= self.last())
    }

    /// Whether the cluster was restored from a backup, so that its database has data that no entry wrote.
    pub fn is_restored(&self) -> bool {
        // Unlike a restored snapshot, one taken by a running member is preceded by requests.
        self.snapshots.iter().any(|snapshot| {
            let changes = self.changes.iter();
            let before = changes.filter(|change| change.index <= snapshot.index);
            snapshot.index > 0 && before.count() as u64 == snapshot.index
        })
    }

    /// Whether a start with `--force-new-cluster` removed members. It may have overwritten entries that the database
    /// had already applied.
    pub fn is_forced(&self) -> bool {
        self.changes
            .iter()
            .any(|change| change.forced_removal().is_some())
    }

    /// Streams the entries that the WAL has in a range, without those that a later term overwrote.
    pub fn entries(
        &self,
        range: RangeInclusive<u64>,
    ) -> impl Iterator<Item = Result<Entry, Error>> + '_ {
        let (from, to) = (self.first().max(*range.start()), *range.end());
        let runs = &self.runs[self.runs.partition_point(|run| run.last < from)..];
        let runs = runs.iter().take_while(move |run| run.first <= to);
        runs.flat_map(move |run| self.read_run(run, run.last.min(to)))
            .filter(move |entry| !entry.as_ref().is_ok_and(|entry| entry.index < from))
            .map(|entry| {
                entry.map(|entry| self.substitutes.get(&entry.index).cloned().unwrap_or(entry))
            })
    }

    pub fn entry(&self, index: u64) -> Result<Option<Entry>, Error> {
        self.entries(index..=index).next().transpose()
    }

    /// The index of the first entry up to `last` that differs between two WALs.
    pub fn first_conflict(&self, other: &Self, last: u64) -> Result<Option<u64>, Error> {
        let search = |from: u64| {
            for (ours, theirs) in self.entries(from..=last).zip(other.entries(from..=last)) {
                let ours = ours?;
                if ours != theirs? {
                    return Ok(Some(ours.index));
                }
            }
            Ok(None)
        };
        let first = self.first().max(other.first());
        match search(first.max(last.saturating_sub(CONFLICT_PROBE_ENTRIES)))? {
            Some(_) => search(first),
            None => Ok(None),
        }
    }

    /// Whether two WALs can be parts of one Raft log.
    pub(crate) fn shares_log_with(&self, other: &Self) -> bool {
        // A leader of a later term has every committed entry.
        let has_forgotten = |later: &Self, earlier: &Self| {
            later.last_term() > earlier.last_term()
                && later.last() < earlier.commit.min(earlier.last())
        };
        let committed = self.commit.min(other.commit);
        self.cluster_id == other.cluster_id
            && !has_forgotten(self, other)
            && !has_forgotten(other, self)
            && matches!(self.first_conflict(other, committed), Ok(None))
    }

    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        let position = self.runs.partition_point(|run| run.last < index);
        let run = self.runs.get(position)?;
        (run.first <= index).then_some(run.term)
    }

    fn read_run(&self, run: &EntryRun, last: u64) -> impl Iterator<Item = Result<Entry, Error>> {
        let (path, offset) = (&self.files[run.file].path, run.offset);
        let mut reader = FrameReader::open(path, offset).ok();
        (run.first..=last).map(move |index| {
            let entry = reader.as_mut().and_then(next_entry);
            entry.filter(|entry| entry.index == index).ok_or_else(|| {
                let why = "the file changed while it was read: stop the member, or inspect a copy";
                Error::io(path)(std::io::Error::other(why))
            })
        })
    }

    fn scan_file(
        &mut self,
        number: usize,
        crc: &mut u32,
        stops_at_gap: bool,
    ) -> std::io::Result<()> {
        let path = self.files[number].path.clone();
        let is_last = number + 1 == self.files.len();
        let mut reader = FrameReader::open(&path, 0)?;
        let error = loop {
            let offset = reader.offset;
            match reader.next(Some(crc)) {
                Ok(Some(record)) if stops_at_gap && self.is_after_gap(&record) => {
                    self.end = WalEnd::Truncated;
                    return Ok(());
                }
                Ok(Some(record)) => {
                    self.largest_record = self.largest_record.max(reader.offset - offset - 8);
                    if self.add_record(&record, number, offset).is_none() {
                        reader.offset = offset;
                        break Some(FrameError::Undecodable);
                    }
                }
                Ok(None) => break None,
                Err(error) => break Some(error),
            }
        };
        let (end, why) = match error {
            Some(FrameError::Io(error)) => return Err(error),
            // If records are missing here, the checksum at the start of the next file does not match.
            None if !is_last => return Ok(()),
            Some(FrameError::Checksum) if reader.offset == 0 && number > 0 => (
                WalEnd::Corrupt,
                "the checksum does not continue from the previous file, which is incomplete or missing",
            ),
            Some(FrameError::Checksum) => (WalEnd::Corrupt, "the checksum of a record is wrong"),
            Some(FrameError::Undecodable) => (WalEnd::Corrupt, "a record cannot be decoded"),
            Some(_) if !is_last => (WalEnd::Corrupt, "a record is incomplete"),
            Some(_) if reader.has_flipped_length(*crc) => {
                (WalEnd::FlippedLength, "the length of a record is wrong")
            }
            Some(FrameError::Truncated) => (
                WalEnd::Truncated,
                "a record extends past the end of the file",
            ),
            Some(FrameError::ZeroSector) => (WalEnd::Torn, "a sector of a record is all zeros"),
            None => match reader.find_data()? {
                Some(data_offset) => (
                    WalEnd::Hole { data_offset },
                    "a record is zeroed, and more data follows it",
                ),
                None if reader.offset == 0 => (WalEnd::EmptyFile, "the file has no records"),
                None if reader.offset == reader.length => (
                    WalEnd::Truncated,
                    "the file has no preallocated space: it was truncated, or the next file is missing",
                ),
                None => return Ok(()),
            },
        };
        self.end = end;
        self.invalid_record_bytes = reader.stated_size();
        self.is_invalid_record_cut_off =
            self.invalid_record_bytes > reader.length.saturating_sub(reader.offset);
        self.commit_after_end = reader.find_later_commit()?;
        self.end_error = Some(Error::Damaged {
            path,
            at: reader.offset,
            why: why.into(),
        });
        Ok(())
    }

    /// Whether a record refers to entries that the records before it do not contain.
    fn is_after_gap(&self, record: &Record) -> bool {
        let data = record.data.as_slice();
        match record.r#type {
            ENTRY => decode_entry(data).is_some_and(|entry| entry.index > self.last() + 1),
            STATE => {
                storagepb::HardState::decode(data).is_ok_and(|state| self.lacks_commit(&state))
            }
            SNAPSHOT => {
                storagepb::SnapshotMark::decode(data).is_ok_and(|mark| self.lacks_snapshot(&mark))
            }
            _ => false,
        }
    }

    fn lacks_commit(&self, state: &storagepb::HardState) -> bool {
        state.commit > self.last()
    }

    fn lacks_snapshot(&self, mark: &storagepb::SnapshotMark) -> bool {
        mark.index > 0 && self.term_at(mark.index) != Some(mark.term)
    }

    /// Updates the WAL's state with one record. Returns `None` if the record cannot be decoded.
    fn add_record(&mut self, record: &Record, file: usize, offset: u64) -> Option<()> {
        let data = record.data.as_slice();
        match record.r#type {
            CRC => {}
            METADATA => {
                let metadata = storagepb::Metadata::decode(data).ok()?;
                let ids = (metadata.node_id, metadata.cluster_id);
                if self.member_id != 0 && ids != (self.member_id, self.cluster_id) {
                    return None;
                }
                (self.member_id, self.cluster_id) = ids;
            }
            ENTRY => self.add_entry(decode_entry(data)?, file, offset),
            STATE => {
                let state = storagepb::HardState::decode(data).ok()?;
                if self.lacks_commit(&state) {
                    self.note_gap(state.commit);
                }
                (self.term, self.vote, self.commit) = (state.term, state.vote, state.commit);
                if state.vote != 0 {
                    self.votes.insert(state.term, state.vote);
                }
            }
            SNAPSHOT => {
                let mark = storagepb::SnapshotMark::decode(data).ok()?;
                let storagepb::SnapshotMark { index, term } = mark;
                if self.lacks_snapshot(&mark) {
                    self.note_gap(index);
                }
                self.snapshots.push(SnapshotRecord { index, term });
            }
            _ => return None,
        }
        Some(())
    }

    fn add_entry(&mut self, entry: Entry, file: usize, offset: u64) {
        let index = entry.index;
        let continues = |run: &EntryRun| {
            (run.last + 1, run.term, run.file) == (index, entry.term, file)
                && offset - run.offset < RUN_BYTES
        };
        if let Some(run) = self.runs.last_mut().filter(|run| continues(run)) {
            run.last = index;
        } else {
            self.note_dropped_tail(&entry);
            // A new leader overwrites uncommitted entries.
            self.runs
                .truncate(self.runs.partition_point(|run| run.first < index));
            let kept = self.changes.partition_point(|change| change.index < index);
            self.changes.truncate(kept);
            match self.runs.last_mut() {
                Some(run) if run.last + 1 >= index => run.last = index - 1,
                _ => self.runs.clear(),
            }
            self.runs.push(EntryRun {
                first: index,
                last: index,
                term: entry.term,
                file,
                offset,
            });
        }
        if entry.is_change {
            self.changes.push(entry);
        }
    }
}

fn decode_entry(data: &[u8]) -> Option<Entry> {
    let entry = storagepb::Entry::decode(data).ok()?;
    (1..u64::MAX).contains(&entry.index).then_some(Entry {
        term: entry.term,
        index: entry.index,
        is_change: entry.r#type != 0,
        data: entry.data,
    })
}

fn next_entry(reader: &mut FrameReader) -> Option<Entry> {
    loop {
        let record = reader.next(None).ok()??;
        if record.r#type == ENTRY {
            return decode_entry(&record.data);
        }
    }
}
