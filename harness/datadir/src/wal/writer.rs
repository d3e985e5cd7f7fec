//! Writes WAL files, for restored members, and for tests and benchmarks that need more data or rarer states than etcd quickly produces.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};

use api::pb::storagepb::{self, InternalRequest, Record};
use prost::Message;

use super::{CRC, ENTRY, METADATA, SNAPSHOT, STATE};

/// The size at which etcd starts a new file.
pub const WAL_FILE_BYTES: u64 = 64_000_000;

pub struct WalWriter {
    dir: PathBuf,
    metadata: storagepb::Metadata,
    file: BufWriter<File>,
    sequence: u64,
    length: u64,
    crc: u32,
}

impl WalWriter {
    /// Creates the directory and a file for the entries from index `first` on. Use 0 for a WAL that was not purged.
    pub fn create(dir: &Path, node_id: u64, cluster_id: u64, first: u64) -> io::Result<Self> {
        std::fs::create_dir_all(dir)?;
        let sequence = first.min(1);
        let mut writer = Self {
            dir: dir.to_owned(),
            metadata: storagepb::Metadata {
                node_id,
                cluster_id,
            },
            file: create_file(dir, sequence, first)?,
            sequence,
            length: 0,
            crc: 0,
        };
        writer.start_file()?;
        Ok(writer)
    }

    pub fn request(&mut self, term: u64, index: u64, request: InternalRequest) -> io::Result<()> {
        if self.length >= WAL_FILE_BYTES {
            self.file.flush()?;
            self.sequence += 1;
            self.file = create_file(&self.dir, self.sequence, index)?;
            self.start_file()?;
        }
        let header = Some(request.header.clone().unwrap_or_default());
        let data = InternalRequest { header, ..request }.encode_to_vec();
        let entry = storagepb::Entry {
            r#type: 0,
            term,
            index,
            data,
        };
        self.record(ENTRY, entry.encode_to_vec())
    }

    pub fn commit(&mut self, term: u64, commit: u64) -> io::Result<()> {
        let state = storagepb::HardState {
            term,
            vote: 0,
            commit,
        };
        self.record(STATE, state.encode_to_vec())
    }

    pub fn snapshot(&mut self, term: u64, index: u64) -> io::Result<()> {
        self.record(
            SNAPSHOT,
            storagepb::SnapshotMark { index, term }.encode_to_vec(),
        )
    }

    /// Appends a record of any type and content, with a valid checksum.
    pub fn record(&mut self, r#type: i64, data: Vec<u8>) -> io::Result<()> {
        self.crc = crc32c::crc32c_append(self.crc, &data);
        let mut frame = Record {
            r#type,
            crc: self.crc,
            data,
        }
        .encode_to_vec();
        let length = frame.len() as u64;
        let header = match length.next_multiple_of(8) - length {
            0 => length,
            padding => length | (0x80 | padding) << 56,
        };
        frame.resize(frame.len().next_multiple_of(8), 0);
        self.length += 8 + frame.len() as u64;
        self.file.write_all(&header.to_le_bytes())?;
        self.file.write_all(&frame)
    }

    /// Appends zeros to the last WAL file, like etcd's preallocated space. Returns the offset at which they start.
    pub fn finish(mut self) -> io::Result<u64> {
        self.file.write_all(&[0; 4096])?;
        self.file.flush()?;
        Ok(self.length)
    }

    /// Like [`Self::finish`], for a WAL that etcd will append to: the last file gets its full size.
    pub(crate) fn finish_preallocated(mut self) -> io::Result<()> {
        self.file.flush()?;
        self.file.get_ref().set_len(WAL_FILE_BYTES.max(self.length))
    }

    fn start_file(&mut self) -> io::Result<()> {
        self.length = 0;
        self.record(CRC, Vec::new())?;
        self.record(METADATA, self.metadata.encode_to_vec())
    }
}

fn create_file(dir: &Path, sequence: u64, index: u64) -> io::Result<BufWriter<File>> {
    File::create(dir.join(format!("{sequence:016x}-{index:016x}.wal"))).map(BufWriter::new)
}
