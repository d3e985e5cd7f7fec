//! Reads the records of one WAL file. Each follows its length and is padded to eight bytes.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use api::pb::storagepb::{HardState, Record};
use prost::Message as _;

use super::{CRC, STATE};

/// The maximum plausible size of a WAL record; a longer record counts as corrupt. etcd limits requests to 1.5 MiB by
/// default, though that can be raised.
const RECORD_MAX: u64 = 128 << 20;
const LENGTH_MASK: u64 = (1 << 56) - 1;
const SECTOR: u64 = 512;
const BUFFER: usize = 128 << 10;

pub(super) enum FrameError {
    /// The record extends past the end of the file.
    Truncated,
    /// The record is invalid, and one of its sectors is all zeros. etcd treats this as a torn write.
    ZeroSector,
    Checksum,
    Undecodable,
    Io(io::Error),
}

impl From<io::Error> for FrameError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

pub(super) struct FrameReader {
    file: BufReader<File>,
    /// The offset of the next record. After an error, that of the invalid record.
    pub(super) offset: u64,
    pub(super) length: u64,
}

impl FrameReader {
    pub(super) fn open(path: &Path, offset: u64) -> io::Result<Self> {
        let mut file = crate::open_regular(path)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(offset))?;
        let file = BufReader::with_capacity(BUFFER, file);
        Ok(Self {
            file,
            offset,
            length,
        })
    }

    /// Reads the next record, or returns `None` at the end of the written part. If the running checksum is passed,
    /// verifies and updates it.
    pub(super) fn next(&mut self, crc: Option<&mut u32>) -> Result<Option<Record>, FrameError> {
        let remaining = self.length.saturating_sub(self.offset);
        if remaining == 0 {
            return Ok(None);
        }
        if remaining < 8 {
            return Err(FrameError::Truncated);
        }
        let mut header = [0; 8];
        self.file.read_exact(&mut header)?;
        let header = u64::from_le_bytes(header);
        if header == 0 {
            return Ok(None);
        }
        let (length, padding) = parse_header(header);
        if length > RECORD_MAX || 8 + length + padding > remaining {
            return Err(FrameError::Truncated);
        }
        let mut frame = vec![0; (length + padding) as usize];
        self.file.read_exact(&mut frame)?;
        let Ok(record) = Record::decode(&frame[..length as usize]) else {
            return Err(self.torn_or(&frame, FrameError::Undecodable));
        };
        if let Some(crc) = crc {
            // Each file begins with the checksum of the files before it.
            let expected = match record.r#type {
                CRC if *crc == 0 => record.crc,
                CRC => *crc,
                _ => crc32c::crc32c_append(*crc, &record.data),
            };
            if record.crc != expected {
                return Err(self.torn_or(&frame, FrameError::Checksum));
            }
            *crc = expected;
        }
        self.offset += 8 + length + padding;
        Ok(Some(record))
    }

    /// Classifies an invalid record as a torn write if one of its sectors is all zeros, like etcd's `isTornEntry`.
    /// Otherwise returns `error`.
    fn torn_or(&self, frame: &[u8], error: FrameError) -> FrameError {
        let in_first_sector = (SECTOR - (self.offset + 8) % SECTOR) as usize;
        let (first, rest) = frame.split_at(in_first_sector.min(frame.len()));
        let mut sectors = std::iter::once(first).chain(rest.chunks(SECTOR as usize));
        if sectors.any(|sector| !sector.is_empty() && is_zero(sector)) {
            FrameError::ZeroSector
        } else {
            error
        }
    }

    /// The length and padding that the current record's header states, or 0 if the file has no whole header there.
    pub(super) fn stated_size(&self) -> u64 {
        let mut header = [0; 8];
        let file = self.file.get_ref();
        if file.read_exact_at(&mut header, self.offset).is_err() {
            return 0;
        }
        let (length, padding) = parse_header(u64::from_le_bytes(header));
        length + padding
    }

    /// Whether flipping one bit of the current record's length would make the record valid.
    pub(super) fn has_flipped_length(&self, crc: u32) -> bool {
        let file = self.file.get_ref();
        let mut header = [0; 8];
        if file.read_exact_at(&mut header, self.offset).is_err() {
            return false;
        }
        (0..56).any(|bit| {
            let length = (u64::from_le_bytes(header) ^ (1 << bit)) & LENGTH_MASK;
            if length == 0 || length > 2 << 20 || self.offset + 8 + length > self.length {
                return false;
            }
            let mut frame = vec![0; length as usize];
            file.read_exact_at(&mut frame, self.offset + 8).is_ok()
                && Record::decode(frame.as_slice()).is_ok_and(|record| {
                    !record.data.is_empty()
                        && record.crc == crc32c::crc32c_append(crc, &record.data)
                })
        })
    }

    /// The offset of the first byte from the current record on that is not zero.
    pub(super) fn find_data(&mut self) -> io::Result<Option<u64>> {
        let mut offset = self.file.seek(SeekFrom::Start(self.offset))?;
        loop {
            let chunk = self.file.fill_buf()?;
            let length = chunk.len();
            if length == 0 {
                return Ok(None);
            }
            if !is_zero(chunk) {
                let zeros = chunk.iter().take_while(|byte| **byte == 0).count();
                return Ok(Some(offset + zeros as u64));
            }
            offset += length as u64;
            self.file.consume(length);
        }
    }

    /// The highest commit index in the hard state records that follow the current, invalid record. etcd never reads
    /// that far.
    pub(super) fn find_later_commit(&self) -> io::Result<u64> {
        // A hard state record is shorter than this.
        const OVERLAP: usize = 64;
        let mut commit = 0;
        let mut buffer = vec![0; BUFFER + OVERLAP];
        for offset in (self.offset..self.length).step_by(BUFFER) {
            let length = (self.length - offset).min(buffer.len() as u64) as usize;
            let chunk = &mut buffer[..length];
            self.file.get_ref().read_exact_at(chunk, offset)?;
            if !is_zero(chunk) {
                let frames = (0..length).step_by(8);
                let states = frames.filter_map(|start| decode_hard_state(&chunk[start..]));
                commit = states.map(|state| state.commit).fold(commit, u64::max);
            }
        }
        Ok(commit)
    }
}

/// A record's length, from the low 56 bits of its header, and its padding, from the top byte.
fn parse_header(header: u64) -> (u64, u64) {
    let padding = if header >> 63 == 1 {
        (header >> 56) & 7
    } else {
        0
    };
    (header & LENGTH_MASK, padding)
}

fn decode_hard_state(bytes: &[u8]) -> Option<HardState> {
    let (header, rest) = bytes.split_first_chunk()?;
    let length = u64::from_le_bytes(*header) & LENGTH_MASK;
    let frame = rest.get(
        ..usize::try_from(length)
            .ok()
            .filter(|length| *length <= 56)?,
    )?;
    let record = Record::decode(frame).ok()?;
    HardState::decode(record.data.as_slice())
        .ok()
        .filter(|_| record.r#type == STATE)
}

fn is_zero(bytes: &[u8]) -> bool {
    const ZEROS: [u8; 4096] = [0; 4096];
    let mut chunks = bytes.chunks(ZEROS.len());
    chunks.all(|chunk| *chunk == ZEROS[..chunk.len()])
}
