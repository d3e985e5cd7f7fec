//! Reads the entries of tar and zip archives.
//!
//! The `tar` and `zip` crates load names, attributes, sparse maps and indexes of any size. So their input is limited
//! whenever they read anything but an entry's content.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tar::EntryType;
use zip::ZipArchive;
use zip::result::ZipError;

use super::meter::Meter;
use super::{damaged, truncated, unsupported};
use crate::limits::{ENTRIES_MAX, NAME_BYTES_MAX, NAME_DEPTH_MAX, TAR_HEADERS_MAX, ZIP_INDEX_MAX};

/// The maximum number of bytes that are read after a tar archive's last entry.
const TAR_PADDING_MAX: u64 = 1 << 30;
/// The maximum size of a zip archive's last record, with its comment.
const ZIP_END_MAX: u64 = 22 + 0xffff;

/// One entry of an archive.
pub struct Entry<'a> {
    /// The stored name. It may be absolute, or contain `..`.
    pub name: PathBuf,
    pub kind: EntryKind,
    /// The size that the archive states. The caller must limit how much of `content` it keeps.
    pub size: u64,
    pub modified: Option<SystemTime>,
    /// Whether this is the only entry of a zip archive.
    pub is_only: bool,
    pub content: &'a mut dyn Read,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    File,
    Directory,
    /// A link or a special file, which has no content.
    Link,
}

type Visitor<'a> = &'a mut dyn FnMut(Entry<'_>) -> io::Result<()>;

/// Passes each entry of an uncompressed tar stream to `visit`, until the first error.
pub fn read_tar(input: &mut dyn Read, visit: Visitor<'_>) -> io::Result<()> {
    let (meter, input) = Meter::attach(input);
    let mut archive = tar::Archive::new(input);
    meter.limit.set(Some(TAR_HEADERS_MAX));
    let result = archive.entries()?.zip(1..).try_for_each(|(entry, count)| {
        check_count(count)?;
        let entry = entry.map_err(|error| tar_error(error, &meter))?;
        visit_tar_entry(entry, &meter, visit)
    });
    if meter.is_at_end.get() {
        return Err(truncated());
    }
    result?;
    // An archive ends with two blocks of zeros, and reading stops after the first. Reading the rest also verifies the
    // checksum of a compressed stream.
    meter.limit.set(None);
    match io::copy(
        &mut archive.into_inner().take(TAR_PADDING_MAX),
        &mut io::sink(),
    )? {
        0 => Err(truncated()),
        _ => Ok(()),
    }
}

fn visit_tar_entry(
    mut entry: tar::Entry<'_, impl Read>,
    meter: &Meter,
    visit: Visitor<'_>,
) -> io::Result<()> {
    let header = entry.header();
    let (kind, stored_bytes) = match header.entry_type() {
        EntryType::GNUSparse => (EntryKind::File, header.entry_size()?),
        EntryType::Regular | EntryType::Continuous => (EntryKind::File, entry.size()),
        EntryType::Directory => (EntryKind::Directory, entry.size()),
        _ => (EntryKind::Link, entry.size()),
    };
    let seconds = header.mtime().ok().map(Duration::from_secs);
    let is_sparse = header.entry_type().is_gnu_sparse();
    // A pax header can override the size, and the next headers would then get the unused allowance.
    if is_sparse && entry.pax_extensions()?.is_some() {
        return Err(unsupported("it has a GNU sparse file with a pax header"));
    }
    let allowance = stored_bytes.saturating_add(TAR_HEADERS_MAX);
    meter
        .limit
        .set(Some(meter.bytes.get().saturating_add(allowance)));
    let name = checked_name(&entry.path()?)?;
    visit(Entry {
        name,
        kind,
        size: entry.size(),
        modified: seconds.and_then(|seconds| UNIX_EPOCH.checked_add(seconds)),
        is_only: false,
        content: &mut entry,
    })
}

fn tar_error(error: io::Error, meter: &Meter) -> io::Error {
    if meter.is_over_limit() {
        let limit = TAR_HEADERS_MAX >> 20;
        unsupported(&format!(
            "the name and attributes of an entry exceed {limit} MiB"
        ))
    } else if error.kind() == ErrorKind::Other {
        // The tar crate's own message quotes the bytes that it could not parse.
        damaged("a tar header is invalid")
    } else {
        error
    }
}

/// Passes each entry of a zip archive to `visit`, until the first error.
pub fn read_zip(file: &File, visit: Visitor<'_>) -> io::Result<()> {
    let (meter, input) = Meter::attach(BufReader::new(file));
    meter.limit.set(Some(ZIP_INDEX_MAX));
    let mut archive = match ZipArchive::new(input) {
        Ok(archive) => archive,
        Err(_) if !has_end_record(file)? => return Err(truncated()),
        Err(_) if meter.is_over_limit() => {
            let limit = ZIP_INDEX_MAX >> 20;
            return Err(unsupported(&format!(
                "its list of entries is damaged or exceeds {limit} MiB"
            )));
        }
        Err(error) => return Err(zip_error(error)),
    };
    meter.limit.set(None);
    check_count(archive.len())?;
    let is_only = archive.len() == 1;
    for index in 0..archive.len() {
        let mut entry = archive.by_index(index).map_err(zip_error)?;
        // Windows PowerShell writes backslashes.
        let name = entry.name().map_err(zip_error)?.replace('\\', "/");
        let kind = if entry.is_dir() {
            EntryKind::Directory
        } else if entry.is_file() {
            EntryKind::File
        } else {
            EntryKind::Link
        };
        visit(Entry {
            name: checked_name(Path::new(&name))?,
            kind,
            size: entry.size(),
            modified: entry.last_modified().and_then(zip_time),
            is_only,
            content: &mut entry,
        })?;
    }
    Ok(())
}

/// Whether a file ends with zip's "end of central directory" record.
fn has_end_record(mut file: &File) -> io::Result<bool> {
    let start = file.metadata()?.len().saturating_sub(ZIP_END_MAX);
    file.seek(SeekFrom::Start(start))?;
    let mut tail = Vec::new();
    file.take(ZIP_END_MAX).read_to_end(&mut tail)?;
    Ok(tail
        .windows(22)
        .any(|record| record.starts_with(b"PK\x05\x06")))
}

fn zip_error(error: ZipError) -> io::Error {
    match error {
        ZipError::InvalidArchive(why) if why.contains("EOCD") => truncated(),
        ZipError::InvalidArchive(_) | ZipError::Io(_) => damaged(error),
        _ => unsupported(&format!("gauntlet cannot read this zip archive ({error})")),
    }
}

fn check_count(entries: usize) -> io::Result<()> {
    if entries > ENTRIES_MAX {
        return Err(unsupported(&format!(
            "it has more than {ENTRIES_MAX} entries"
        )));
    }
    Ok(())
}

fn checked_name(name: &Path) -> io::Result<PathBuf> {
    if name.as_os_str().len() > NAME_BYTES_MAX || name.components().count() > NAME_DEPTH_MAX {
        return Err(unsupported(&format!(
            "the name of an entry exceeds {NAME_BYTES_MAX} bytes or {NAME_DEPTH_MAX} directories"
        )));
    }
    Ok(name.to_owned())
}

/// Converts a zip entry's local time as if it were UTC, which preserves the order of the entries' times.
fn zip_time(time: zip::DateTime) -> Option<SystemTime> {
    let (year, month, day) = (time.year(), time.month(), time.day());
    let (hour, minute, second) = (time.hour(), time.minute(), time.second());
    humantime::parse_rfc3339(&format!(
        "{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z"
    ))
    .ok()
}
