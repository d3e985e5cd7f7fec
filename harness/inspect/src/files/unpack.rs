//! Unpacks members' files and backups from archives and compressed streams. Other files are not written to disk.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Component, Path, PathBuf};
use std::time::SystemTime;

use checker::history::archive::{
    Entry, EntryKind, FREE_BYTES, HEAD_BYTES, Packing, peek, read_tar, read_zip,
};
use failpoints::process::Temporary;
use reports::inspection::bytes;
use tempfile::TempDir;

use super::format::{self, Format, read_head};
use super::scratch;

/// The maximum nesting depth of archives and compressed streams.
const NESTING_MAX: usize = 5;
/// The maximum number of files and directories that unpacking may create.
const FILES_MAX: usize = 20_000;
const CHUNK_BYTES: usize = 64 << 10;
/// The names of a data directory's parts.
const MEMBER_PARTS: [&str; 4] = ["member", "snap", "wal", "db"];

/// Whether an error must abort the inspection because it concerns the size limit or the temporary directory, rather
/// than one archive.
pub(super) fn is_fatal(error: &io::Error) -> bool {
    error.kind() == ErrorKind::QuotaExceeded
}

fn fatal(message: String) -> io::Error {
    io::Error::new(ErrorKind::QuotaExceeded, message)
}

fn cannot_write(error: io::Error) -> io::Error {
    fatal(format!(
        "cannot unpack it into {}: {error}; set TMPDIR to a directory with enough space",
        std::env::temp_dir().display()
    ))
}

fn rejected(message: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::Unsupported, message.into())
}

/// Rewords a decoder's error as damage to the archive.
fn damaged(error: io::Error) -> io::Error {
    if is_fatal(&error) || error.kind() == ErrorKind::Unsupported {
        return error;
    }
    rejected(
        "the archive is truncated or damaged, so members or files may be missing; copy it again",
    )
}

/// The destination of a file that is being unpacked.
#[derive(Clone)]
struct Target {
    /// The temporary path that the file is unpacked to. `shown` is the path shown to the user.
    path: PathBuf,
    shown: PathBuf,
    modified: Option<SystemTime>,
    nesting: usize,
}

impl Target {
    /// The destination of the archive entry `name`. `None` if the name leads outside the archive, or is macOS metadata.
    fn entry(&self, name: &Path, modified: Option<SystemTime>) -> Option<Self> {
        let mut inner = PathBuf::new();
        for component in name.components() {
            match component {
                Component::Normal(part) if part.as_encoded_bytes().starts_with(b"._") => {
                    return None;
                }
                Component::Normal(part) => inner.push(part),
                Component::ParentDir => return None,
                _ => {}
            }
        }
        (!inner.as_os_str().is_empty()).then(|| Self {
            path: self.path.join(&inner),
            shown: self.shown.join(&inner),
            modified,
            nesting: self.nesting + 1,
        })
    }

    fn is_member_part(&self) -> bool {
        let extension = self.path.extension().unwrap_or_default();
        MEMBER_PARTS.iter().any(|part| self.path.ends_with(part))
            || extension == "wal"
            || extension == "snap"
    }
}

/// Tracks the directories of an archive that contain nothing, since an emptied data directory is a finding.
#[derive(Default)]
struct EmptyDirs(BTreeSet<PathBuf>);

impl EmptyDirs {
    fn note(&mut self, entry: &Target, is_dir: bool) {
        for parent in entry.path.ancestors() {
            self.0.remove(parent);
        }
        if is_dir && self.0.len() < FILES_MAX / 10 {
            self.0.insert(entry.path.clone());
        }
    }

    fn create(self) -> io::Result<()> {
        self.0.iter().try_for_each(|dir| scratch::create_dir(dir))
    }
}

pub(super) struct Unpacker {
    /// The temporary directory for unpacked files, created when the first archive is found.
    scratch: Option<Temporary<TempDir>>,
    archives: usize,
    limit: u64,
    bytes: u64,
    files: usize,
    /// Entries that may be a member's or a backup, but cannot be read. One sentence each.
    pub(super) unreadable: Vec<String>,
}

impl Unpacker {
    pub(super) fn new(limit: u64) -> Self {
        Self {
            scratch: None,
            archives: 0,
            limit,
            bytes: 0,
            files: 0,
            unreadable: Vec::new(),
        }
    }

    /// Unpacks an archive or compressed file, and returns the path of the result. That path is a file or a directory,
    /// or does not exist if nothing in the archive is etcd's.
    pub(super) fn unpack_file(&mut self, path: &Path, shown: &Path) -> io::Result<PathBuf> {
        let mut file = File::open(path)?;
        let format = Format::of(shown, &read_head(&mut file)?);
        file.rewind()?;
        if format != Format::Packed(Packing::Zip) {
            return self.unpack_stream(&mut file, shown);
        }
        let target = self.next_target(shown)?;
        self.zip(&file, &target).map_err(damaged)?;
        Ok(target.path)
    }

    pub(super) fn unpack_stream(
        &mut self,
        input: &mut dyn Read,
        shown: &Path,
    ) -> io::Result<PathBuf> {
        let target = self.next_target(shown)?;
        self.unpack(input, &target).map_err(damaged)?;
        Ok(target.path)
    }

    fn next_target(&mut self, shown: &Path) -> io::Result<Target> {
        let scratch = match &mut self.scratch {
            Some(scratch) => scratch,
            empty => empty.insert(scratch::create_root().map_err(cannot_write)?),
        };
        self.archives += 1;
        Ok(Target {
            // No name is a prefix of another, so that it can be replaced in messages.
            path: scratch.path().join(format!("{}.unpacked", self.archives)),
            shown: shown.to_owned(),
            modified: None,
            nesting: 0,
        })
    }

    fn unpack(&mut self, input: &mut dyn Read, target: &Target) -> io::Result<()> {
        if target.nesting > NESTING_MAX {
            return Err(rejected(
                "it has too many archives inside each other; unpack it first",
            ));
        }
        let (head, input) = &mut peek(input, HEAD_BYTES)?;
        let format = Format::of(&target.shown, head);
        let inner = Target {
            nesting: target.nesting + 1,
            ..target.clone()
        };
        match format {
            Format::Packed(Packing::Compressed(codec)) => {
                // WAL files are mostly zeros, so any compression ratio is plausible within the limit.
                let free_bytes = self.limit.saturating_add(FREE_BYTES);
                self.unpack(&mut codec.decode(input, free_bytes), &inner)
            }
            Format::Packed(Packing::Tar) => self.tar(input, target),
            Format::Packed(Packing::Zip) => {
                // A zip archive has its index at the end, so it must be seekable.
                let file = tempfile::tempfile().map_err(cannot_write)?;
                self.copy(input, &file)?;
                self.zip(&file, target)
            }
            Format::Bolt | Format::BlankBackup => self.write(input, target),
            _ if target.is_member_part() => self.write(input, target),
            Format::Packed(Packing::Unsupported(name)) => Err(rejected(format::unsupported(name))),
            Format::UnrecognisedBackup => Err(rejected(format::UNRECOGNISED)),
            Format::Sqlite if target.shown.ends_with("state.db") => Err(rejected(format::SQLITE)),
            Format::Sqlite | Format::Other => Ok(()),
        }
    }

    /// Unpacks one entry of an archive. An unsupported format is not fatal: the other files are still read.
    fn entry(
        &mut self,
        entry: Entry<'_>,
        archive: &Target,
        empty_dirs: &mut EmptyDirs,
    ) -> io::Result<()> {
        let Some(target) = &archive.entry(&entry.name, entry.modified) else {
            return Ok(());
        };
        empty_dirs.note(target, entry.kind == EntryKind::Directory);
        if target.is_member_part() && target.path.to_string_lossy().contains("/GNUSparseFile.") {
            return Err(rejected(
                "it has sparse files in pax format, which gauntlet does not read; unpack it first",
            ));
        }
        let result = match entry.kind {
            EntryKind::File => self.unpack(entry.content, target),
            EntryKind::Link if target.is_member_part() => Err(rejected(
                "it is a link; create the archive with `tar -h --hard-dereference`",
            )),
            EntryKind::Link | EntryKind::Directory => Ok(()),
        };
        match result {
            Err(error) if error.kind() == ErrorKind::Unsupported => {
                self.skip(target, &error.to_string());
                Ok(())
            }
            result => result,
        }
    }

    fn skip(&mut self, target: &Target, why: &str) {
        if self.unreadable.len() < 20 {
            let shown = target.shown.display();
            self.unreadable
                .push(format!("{shown} was not read: {why}."));
        }
    }

    fn tar(&mut self, input: &mut dyn Read, target: &Target) -> io::Result<()> {
        let mut empty_dirs = EmptyDirs::default();
        read_tar(input, &mut |entry| {
            self.entry(entry, target, &mut empty_dirs)
        })?;
        empty_dirs.create()
    }

    fn zip(&mut self, file: &File, target: &Target) -> io::Result<()> {
        let mut empty_dirs = EmptyDirs::default();
        read_zip(file, &mut |entry| {
            self.entry(entry, target, &mut empty_dirs)
        })?;
        empty_dirs.create()
    }

    fn write(&mut self, input: &mut dyn Read, target: &Target) -> io::Result<()> {
        self.files += 1;
        if self.files > FILES_MAX {
            return Err(fatal(format!(
                "it has more than {FILES_MAX} etcd files; unpack those that you need"
            )));
        }
        let file = scratch::create_file(&target.path).map_err(cannot_write)?;
        self.copy(input, &file)?;
        target
            .modified
            .map_or(Ok(()), |time| file.set_modified(time))
    }

    /// Copies a stream to a sparse file, leaving holes for zeros, which make up most of the last WAL file.
    fn copy(&mut self, input: &mut dyn Read, file: &File) -> io::Result<()> {
        let zeros = vec![0; CHUNK_BYTES];
        let (mut chunk, mut length) = (Vec::with_capacity(CHUNK_BYTES), 0);
        loop {
            chunk.clear();
            let read = input.take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
            if read == 0 {
                return file.set_len(length).map_err(cannot_write);
            }
            self.bytes += read as u64;
            if self.bytes > self.limit {
                let limit = bytes(self.limit);
                return Err(fatal(format!(
                    "the unpacked files exceed {limit}; raise --unpack-limit, or pass fewer files"
                )));
            }
            if chunk != zeros[..read] {
                file.write_all_at(&chunk, length).map_err(cannot_write)?;
            }
            length += read as u64;
        }
    }
}
