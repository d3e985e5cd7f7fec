//! Finds, preserves and punches holes in backing files.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt as _};
use std::path::Path;

use nix::fcntl::{FallocateFlags, fallocate};
use nix::unistd::{Whence, lseek};

use super::image::{Image, Piece, Ranges};

const CHUNK: u64 = 1 << 20;

/// Copies a range of a file into an image, without reading holes.
pub(super) fn copy(file: &File, range: Range<u64>, into: &mut Image) -> io::Result<()> {
    let mut at = range.start;
    while at < range.end {
        let data = next_data(file, at).unwrap_or(at).clamp(at, range.end);
        if data > at {
            into.put(at, Piece::Zeros(data - at));
        }
        let end = range.end.min(data + CHUNK);
        if data < end {
            let mut bytes = vec![0; (end - data) as usize];
            file.read_exact_at(&mut bytes, data)?;
            let piece = if bytes.iter().all(|byte| *byte == 0) {
                Piece::Zeros(end - data)
            } else {
                Piece::Bytes(bytes)
            };
            into.put(data, piece);
        }
        at = end;
    }
    Ok(())
}

/// The offset of the first data byte at or after `at`; `u64::MAX` if only holes follow, `None` if the seek fails.
fn next_data(file: &File, at: u64) -> Option<u64> {
    match lseek(file, at.try_into().ok()?, Whence::SeekData) {
        Ok(data) => data.try_into().ok(),
        Err(nix::errno::Errno::ENXIO) => Some(u64::MAX),
        Err(_) => None,
    }
}

/// The allocated ranges of a file (lseek(2), `SEEK_DATA`). Preallocated space looks like a hole, so a file with enough
/// blocks for its size counts as fully allocated.
pub(super) fn allocated(file: &File) -> io::Result<Ranges> {
    let meta = file.metadata()?;
    let mut found = Ranges::default();
    if meta.blocks() * 512 >= meta.len() {
        found.add(0..meta.len());
        return Ok(found);
    }
    data_ranges(file, meta.len())
        .into_iter()
        .for_each(|range| found.add(range));
    Ok(found)
}

/// The ranges of a file of this size that are not holes.
pub(super) fn data_ranges(file: &File, size: u64) -> Vec<Range<u64>> {
    let (mut at, mut ranges) = (0, Vec::new());
    while at < size {
        let data = next_data(file, at).unwrap_or(at).min(size);
        let hole = i64::try_from(data)
            .ok()
            .and_then(|data| lseek(file, data, Whence::SeekHole).ok())
            .and_then(|hole| u64::try_from(hole).ok())
            .unwrap_or(size);
        ranges.push(data..hole);
        at = hole.max(data + 1);
    }
    ranges
}

/// Copies a file with its holes and its mode. Returns the copy, open for reading and writing.
pub(super) fn copy_file(from: &Path, to: &Path) -> io::Result<File> {
    let from = File::open(from)?;
    let to = File::options()
        .read(true)
        .write(true)
        .create_new(true)
        .mode(from.metadata()?.mode())
        .open(to)?;
    copy_content(&from, &to)?;
    Ok(to)
}

/// Copies a file's content, with its holes, into an empty file.
pub(super) fn copy_content(mut from: &File, mut to: &File) -> io::Result<()> {
    let size = from.metadata()?.len();
    for range in data_ranges(from, size) {
        from.seek(SeekFrom::Start(range.start))?;
        to.seek(SeekFrom::Start(range.start))?;
        io::copy(&mut from.take(range.end - range.start), &mut to)?;
    }
    to.set_len(size)
}

/// Whether two files have the same content.
pub(super) fn is_same(one: &Path, other: &Path) -> io::Result<bool> {
    let files = [File::open(one)?, File::open(other)?];
    let size = files[0].metadata()?.len();
    if files[1].metadata()?.len() != size {
        return Ok(false);
    }
    for range in files.iter().flat_map(|file| data_ranges(file, size)) {
        for at in range.clone().step_by(CHUNK as usize) {
            let mut chunks = [(); 2].map(|()| vec![0; CHUNK.min(range.end - at) as usize]);
            files[0].read_exact_at(&mut chunks[0], at)?;
            files[1].read_exact_at(&mut chunks[1], at)?;
            if chunks[0] != chunks[1] {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

pub(super) fn zero(file: &File, range: Range<u64>) -> io::Result<()> {
    let mode = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
    if allocate(file, mode, &range).is_ok() {
        return Ok(());
    }
    let zeros = vec![0; CHUNK.min(range.end - range.start) as usize];
    let mut at = range.start;
    while at < range.end {
        let len = (range.end - at).min(CHUNK) as usize;
        file.write_all_at(&zeros[..len], at)?;
        at += len as u64;
    }
    Ok(())
}

pub(super) fn allocate(file: &File, mode: FallocateFlags, range: &Range<u64>) -> io::Result<()> {
    let too_big = |_| io::Error::from_raw_os_error(libc::EFBIG);
    let start = i64::try_from(range.start).map_err(too_big)?;
    let len = i64::try_from(range.end - range.start).map_err(too_big)?;
    Ok(fallocate(file, mode, start, len)?)
}
