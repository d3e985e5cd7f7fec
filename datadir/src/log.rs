//! Reads the write-ahead log: raft entries in frames with a running checksum.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use api::pb::storagepb::{self, InternalRequest};
use prost::Message as _;

use crate::Error;

/// WAL record types.
const METADATA: i64 = 1;
pub(crate) const ENTRY: i64 = 2;
pub(crate) const STATE: i64 = 3;
const CRC: i64 = 4;
const SNAPSHOT: i64 = 5;

/// A longer record must be corrupt: etcd limits requests to 1.5 MiB by default, though that can be raised.
const RECORD_MAX: u64 = 512 << 20;

/// A raft entry in the WAL.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    pub term: u64,
    pub index: u64,
    /// Whether the entry is a membership change rather than a request.
    pub is_change: bool,
    pub(crate) data: Vec<u8>,
}

impl Entry {
    /// Decodes a v3 request: keys, leases, alarms or auth. Returns `None` for other entries, such as the v2 requests
    /// of releases before 3.6, which have no header.
    pub fn request(&self) -> Option<InternalRequest> {
        let request = InternalRequest::decode(self.data.as_slice()).ok()?;
        (!self.is_change && request.header.is_some()).then_some(request)
    }
}

/// The content of a WAL.
#[derive(Debug, Default)]
pub struct Log {
    /// The entries by index, without those that a later term overwrote.
    pub entries: BTreeMap<u64, Entry>,
    /// The commit index.
    pub commit: u64,
    pub term: u64,
    /// The index of the latest snapshot record.
    pub snapshot: u64,
    /// The cluster was restored from a snapshot, so the database has data that no entry wrote.
    pub restored: bool,
    pub member_id: u64,
    pub cluster_id: u64,
    /// The first damaged record. As in etcd, nothing after it is read.
    pub damage: Option<Error>,
    /// The last record is incomplete, as after a crash. etcd repairs this on startup.
    pub torn: bool,
}

impl Log {
    /// Reads the WAL files in a directory, in order.
    /// Fails if there are none, or one cannot be opened. Damage is reported in [`Log::damage`] instead.
    pub fn open(dir: &Path) -> Result<Self, Error> {
        Ok(Self::read(dir, false)?.0)
    }

    /// With `verify_end`, also returns why the end of the WAL may not be its real end.
    pub(crate) fn read(dir: &Path, verify_end: bool) -> Result<(Self, Option<Error>), Error> {
        let files = std::fs::read_dir(dir).map_err(Error::io(dir))?;
        let files = files.filter_map(|file| Some(file.ok()?.path()));
        let mut files: Vec<PathBuf> = files
            .filter(|path| path.extension().is_some_and(|end| end == "wal"))
            .collect();
        files.sort();
        if files.is_empty() {
            return Err(Error::NotEtcd {
                path: dir.to_owned(),
                why: "there is no WAL file (*.wal)".into(),
            });
        }
        let mut log = Self::default();
        let mut crc = 0;
        let last = files.len() - 1;
        for (number, path) in files.iter().enumerate() {
            let file = File::open(path).map_err(Error::io(path))?;
            let length = file.metadata().map_err(Error::io(path))?.len();
            let mut reader = FrameReader {
                path,
                file: BufReader::with_capacity(1 << 20, file),
                at: 0,
                length,
            };
            loop {
                match log.take(&mut reader, &mut crc) {
                    Ok(true) => {}
                    Ok(false) if number == last && verify_end => {
                        return Ok((log, reader.verify_end().err()));
                    }
                    Ok(false) => break,
                    // Nothing follows a torn write. After a flipped length bit, etcd would drop valid records.
                    Err(RecordError::Torn) if number == last && !reader.is_flipped(crc) => {
                        log.torn = true;
                        return Ok((
                            log,
                            Some(reader.damaged_by("the last record is incomplete")),
                        ));
                    }
                    Err(problem) => {
                        log.damage = Some(reader.damaged(problem));
                        return Ok((log, None));
                    }
                }
            }
        }
        Ok((log, None))
    }

    /// The index of the last entry, or 0.
    pub fn last(&self) -> u64 {
        self.entries.keys().next_back().copied().unwrap_or(0)
    }

    pub fn first(&self) -> u64 {
        self.entries.keys().next().copied().unwrap_or(0)
    }

    /// Reads and applies the next record. Returns false at the end of the file.
    fn take(&mut self, frames: &mut FrameReader<'_>, crc: &mut u32) -> Result<bool, RecordError> {
        let Some(record) = frames.next()? else {
            return Ok(false);
        };
        if record.r#type == CRC {
            // Each file begins with the checksum so far.
            if *crc != 0 && record.crc != *crc {
                return Err(RecordError::Checksum);
            }
            *crc = record.crc;
            return Ok(true);
        }
        *crc = crc32c::crc32c_append(*crc, &record.data);
        if record.crc != *crc {
            return Err(RecordError::Checksum);
        }
        let data = record.data.as_slice();
        let unreadable = |_| RecordError::Unreadable;
        match record.r#type {
            METADATA => {
                let metadata = storagepb::Metadata::decode(data).map_err(unreadable)?;
                (self.member_id, self.cluster_id) = (metadata.node_id, metadata.cluster_id);
            }
            ENTRY => {
                let entry = storagepb::Entry::decode(data).map_err(unreadable)?;
                // A new leader overwrites uncommitted entries.
                self.entries.split_off(&entry.index);
                self.entries.insert(
                    entry.index,
                    Entry {
                        term: entry.term,
                        index: entry.index,
                        is_change: entry.r#type != 0,
                        data: entry.data,
                    },
                );
            }
            STATE => {
                let state = storagepb::HardState::decode(data).map_err(unreadable)?;
                (self.term, self.commit) = (state.term, state.commit);
            }
            SNAPSHOT => {
                let mark = storagepb::SnapshotMark::decode(data).map_err(unreadable)?;
                self.snapshot = self.snapshot.max(mark.index);
                // Unlike a restored snapshot, one taken by a running member is preceded by requests.
                let mut before = self.entries.range(..=mark.index);
                self.restored |= mark.index > 0 && before.all(|(_, entry)| entry.is_change);
            }
            _ => return Err(RecordError::Unreadable),
        }
        Ok(true)
    }
}

enum RecordError {
    /// The file ends within a record.
    Torn,
    Checksum,
    Unreadable,
    Io(std::io::Error),
}

struct FrameReader<'p> {
    path: &'p Path,
    file: BufReader<File>,
    at: u64,
    length: u64,
}

impl FrameReader<'_> {
    fn damaged(&self, problem: RecordError) -> Error {
        let why = match problem {
            RecordError::Torn => "the length of a record is wrong",
            RecordError::Checksum => "the checksum of a record is wrong",
            RecordError::Unreadable => "a record cannot be decoded",
            RecordError::Io(source) => return Error::io(self.path)(source),
        };
        self.damaged_by(why)
    }

    fn damaged_by(&self, why: &str) -> Error {
        Error::Damaged {
            path: self.path.to_owned(),
            at: self.at,
            why: why.into(),
        }
    }

    /// Checks that only zeros follow the last record: etcd preallocates the file that it writes to, and truncates it
    /// when it starts the next one.
    fn verify_end(&mut self) -> Result<(), Error> {
        if self.length - self.at < 8 {
            let why =
                "the file has no preallocated space: it was truncated, or the next file is missing";
            return Err(self.damaged_by(why));
        }
        loop {
            let rest = self.file.fill_buf().map_err(Error::io(self.path))?;
            let length = rest.len();
            if length == 0 {
                return Ok(());
            }
            if rest.iter().fold(0, |bits, byte| bits | byte) != 0 {
                return Err(self.damaged_by("a record is zeroed, and more data follows it"));
            }
            self.file.consume(length);
        }
    }

    /// Whether flipping one bit of the current record's length would make the record valid.
    fn is_flipped(&self, crc: u32) -> bool {
        let file = self.file.get_ref();
        let mut head = [0; 8];
        if file.read_exact_at(&mut head, self.at).is_err() {
            return false;
        }
        (0..56).any(|bit| {
            let length = (u64::from_le_bytes(head) ^ (1 << bit)) & ((1 << 56) - 1);
            if length == 0 || length > RECORD_MAX || self.at + 8 + length > self.length {
                return false;
            }
            let mut data = vec![0; length as usize];
            let read = file.read_exact_at(&mut data, self.at + 8);
            let record = read
                .ok()
                .and_then(|()| storagepb::Record::decode(data.as_slice()).ok());
            record.is_some_and(|record| {
                record.r#type != CRC && record.crc == crc32c::crc32c_append(crc, &record.data)
            })
        })
    }

    /// Reads the next record. Returns `None` at the end of the written part of the file.
    fn next(&mut self) -> Result<Option<storagepb::Record>, RecordError> {
        if self.length - self.at < 8 {
            return Ok(None);
        }
        let mut head = [0; 8];
        self.file.read_exact(&mut head).map_err(RecordError::Io)?;
        let head = u64::from_le_bytes(head);
        if head == 0 {
            return Ok(None);
        }
        // The low 56 bits are the length, and the top byte encodes the padding.
        let length = head & ((1 << 56) - 1);
        let padding = if head >> 63 == 1 { (head >> 56) & 7 } else { 0 };
        let whole = length + padding;
        if length > RECORD_MAX || self.at + 8 + whole > self.length {
            return Err(RecordError::Torn);
        }
        let mut data = vec![0; whole as usize];
        self.file.read_exact(&mut data).map_err(RecordError::Io)?;
        data.truncate(length as usize);
        let record = storagepb::Record::decode(data.as_slice()).map_err(|_| {
            // Trailing zeros are a sector that did not reach the disk.
            if data.iter().rev().take(512).all(|byte| *byte == 0) {
                RecordError::Torn
            } else {
                RecordError::Unreadable
            }
        })?;
        self.at += 8 + whole;
        Ok(Some(record))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Encodes a WAL file: each record follows its length and is padded to eight bytes.
    pub(crate) fn file(records: &[(i64, Vec<u8>)]) -> Vec<u8> {
        let (mut bytes, mut crc) = (Vec::new(), 0);
        for (kind, data) in records {
            if *kind != CRC {
                crc = crc32c::crc32c_append(crc, data);
            }
            let record = storagepb::Record {
                r#type: *kind,
                crc,
                data: data.clone(),
            };
            let record = record.encode_to_vec();
            let padding = (8 - record.len() % 8) % 8;
            let mark = match padding {
                0 => 0,
                some => (0x80 | some as u64) << 56,
            };
            bytes.extend((record.len() as u64 | mark).to_le_bytes());
            bytes.extend(record);
            bytes.resize(bytes.len() + padding, 0);
        }
        bytes
    }

    fn entry(index: u64, term: u64) -> (i64, Vec<u8>) {
        let entry = storagepb::Entry {
            term,
            index,
            data: vec![7; index as usize % 40],
            ..Default::default()
        };
        (ENTRY, entry.encode_to_vec())
    }

    fn opened(bytes: &[u8]) -> Log {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("0.wal"), bytes).unwrap();
        Log::open(dir.path()).unwrap()
    }

    #[test]
    fn a_later_term_replaces_entries_and_a_cut_or_flipped_record_is_distinguished() {
        let entries = (1..=50).map(|index| entry(index, 1));
        let mut records = vec![(CRC, Vec::new())];
        records.extend(entries);
        records.push(entry(41, 2));
        let whole = file(&records);
        let log = opened(&[whole.as_slice(), &[0; 64]].concat());
        assert_eq!((log.first(), log.last(), log.entries[&41].term), (1, 41, 2));
        assert!(log.damage.is_none() && !log.torn);

        let cut = opened(&whole[..whole.len() - 5]);
        assert!(cut.torn && cut.damage.is_none());
        assert_eq!(cut.last(), 50, "the last record was not written whole");

        let mut flipped = whole.clone();
        flipped[whole.len() / 2] ^= 4;
        let flipped = opened(&flipped);
        assert!(flipped.damage.is_some() && flipped.last() < 50);
    }

    /// Reading terminates whatever the damage.
    #[test]
    fn damaged_logs_end_in_entries_or_damage() {
        use rand::{RngExt as _, SeedableRng as _};
        let mut records = vec![(CRC, Vec::new())];
        records.extend((1..=200).map(|index| entry(index, 1)));
        let whole = file(&records);
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
        for _ in 0..2_000 {
            let mut bytes = whole.clone();
            for _ in 0..rng.random_range(1..8) {
                let place = rng.random_range(0..bytes.len());
                bytes[place] = rng.random();
            }
            bytes.truncate(rng.random_range(0..=whole.len()).max(whole.len() / 2));
            assert!(opened(&bytes).entries.len() <= 200);
        }
    }
}
