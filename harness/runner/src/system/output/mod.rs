//! Writes every file whose path the user chose, or that lies in a directory of the user's.
//!
//! * An existing file is replaced only if it is empty or gauntlet wrote it, and never if it is an input.
//! * A file appears under its name complete or not at all.
//! * Links, pipes and character devices are written through, not replaced.
//! * Commands call [`check`] before their work starts, so that a bad destination costs no time.
//!
//! [`crate::run::run_dir`] has the corresponding rules for deleting runs and for the `latest` links.

mod kind;
mod staged;

use std::fmt::Display;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read as _, Seek as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use nix::unistd::{AccessFlags, access};

pub use self::kind::OutputKind;
pub use self::staged::PREFIX as PARTIAL_PREFIX;
use self::staged::{StagedFile, parent};
use crate::system::console::{errln, outln};

/// How much of an existing file is read to recognise it.
const RECOGNISED_BYTES: u64 = 16 << 20;
/// The kernel's limit on a chain of symbolic links.
const LINKS_MAX: usize = 40;

/// The error for an output path that gauntlet must not or cannot write to. It causes exit code 64.
#[derive(Debug, thiserror::Error)]
#[error("{} {reason}", path.display())]
pub(crate) struct BadDestination {
    path: PathBuf,
    reason: String,
}

fn reject(path: &Path, reason: impl Into<String>) -> anyhow::Error {
    let (path, reason) = (path.to_owned(), reason.into());
    BadDestination { path, reason }.into()
}

/// The file or stream that output is written to, after following links.
enum Destination {
    /// A regular file, or a path that does not exist yet.
    File(PathBuf),
    /// A pipe, a character device or an inherited file descriptor.
    Stream,
    Stdout,
}

impl Destination {
    fn resolve(path: &Path, kind: OutputKind) -> anyhow::Result<Self> {
        let unwritable = |error: io::Error| unwritable(path, &error);
        if path.is_symlink() && kind.is_in_run_directory() {
            return Err(reject(path, "is a symbolic link: remove it and try again"));
        }
        let metadata = match fs::metadata(path) {
            Ok(metadata) => metadata,
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(unwritable(error)),
            Err(_) if path.is_symlink() => {
                let reason = "is a broken symbolic link: remove it, or choose another path";
                return Err(reject(path, reason));
            }
            Err(_) if path.as_os_str().is_empty() || path.to_string_lossy().ends_with('/') => {
                return Err(reject(path, "is not a file name: pass the path of a file"));
            }
            Err(_) => return Ok(Self::File(path.to_owned())),
        };
        let file_type = metadata.file_type();
        if file_type.is_dir() || file_type.is_block_device() {
            let what = if file_type.is_dir() {
                "directory"
            } else {
                "block device"
            };
            return Err(reject(path, format!("is a {what}: choose another path")));
        }
        if file_type.is_file() && !is_descriptor(path) {
            check_replaceable(path, &metadata, kind)?;
            return Ok(Self::File(fs::canonicalize(path).map_err(unwritable)?));
        }
        if kind.is_read_back() {
            let reason = "is not a regular file: remove it, or choose another directory";
            return Err(reject(path, reason));
        }
        let stdout = stdout().and_then(|stdout| stdout.metadata());
        if is_descriptor(path) && stdout.is_ok_and(|stdout| is_same_file(&stdout, &metadata)) {
            return Ok(Self::Stdout);
        }
        if file_type.is_socket() {
            return Err(reject(path, "is a socket: choose another path"));
        }
        access(path, AccessFlags::W_OK).map_err(|errno| unwritable(errno.into()))?;
        Ok(Self::Stream)
    }
}

fn unwritable(path: &Path, error: &io::Error) -> anyhow::Error {
    let dir = parent(path).display();
    match error.kind() {
        ErrorKind::NotFound => reject(path, format!("cannot be written: create {dir} first")),
        // The user chose nothing wrong: this is exit code 70.
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            anyhow::anyhow!("cannot write {}: {error}", path.display())
        }
        _ => reject(
            path,
            format!("cannot be written: {error}; choose another path"),
        ),
    }
}

fn check_replaceable(path: &Path, metadata: &Metadata, kind: OutputKind) -> anyhow::Result<()> {
    if !kind.is_replaceable() {
        return Err(reject(path, "already exists: pass the name of a new file"));
    }
    // An empty file is a placeholder, such as `mktemp` creates.
    if metadata.len() == 0 {
        return Ok(());
    }
    let mut start = Vec::new();
    File::open(path)
        .and_then(|file| file.take(RECOGNISED_BYTES).read_to_end(&mut start))
        .map_err(|error| unwritable(path, &error))?;
    if kind.matches(&String::from_utf8_lossy(&start)) {
        return Ok(());
    }
    let advice = if kind.is_in_run_directory() {
        "move it away and try again"
    } else {
        "move it away, or choose another path"
    };
    let reason = format!("exists and is not earlier output of this command: {advice}");
    Err(reject(path, reason))
}

/// Whether `path` leads to an open file descriptor, as `/dev/stdout` and `/dev/fd/3` do.
fn is_descriptor(path: &Path) -> bool {
    let follow = |link: &PathBuf| Some(parent(link).join(fs::read_link(link).ok()?));
    std::iter::successors(Some(path.to_owned()), follow)
        .take(LINKS_MAX)
        .filter_map(|link| fs::canonicalize(parent(&link)).ok())
        .any(|dir| dir.starts_with("/proc") && dir.ends_with("fd"))
}

fn is_same_file(left: &Metadata, right: &Metadata) -> bool {
    (left.dev(), left.ino()) == (right.dev(), right.ino())
}

fn stdout() -> io::Result<File> {
    Ok(io::stdout().as_fd().try_clone_to_owned()?.into())
}

/// An output file that is being written. Dropping it leaves the destination as it was.
pub struct Output {
    path: PathBuf,
    kind: OutputKind,
    destination: Destination,
    staged: StagedFile,
}

impl Output {
    /// Fails with [`BadDestination`] if `path` must not or cannot be written.
    pub fn create(path: &Path, kind: OutputKind, inputs: &[PathBuf]) -> anyhow::Result<Self> {
        if let Ok(existing) = fs::metadata(path)
            && existing.is_file()
            && let mut inputs = inputs.iter().filter_map(|input| fs::metadata(input).ok())
            && inputs.any(|input| is_same_file(&input, &existing))
        {
            return Err(reject(
                path,
                "is an input: choose another path for the output",
            ));
        }
        let destination = Destination::resolve(path, kind)?;
        let staged = match &destination {
            Destination::File(target) => {
                let mode = if kind.is_private() { 0o600 } else { 0o666 };
                StagedFile::beside(target, mode).map_err(|error| unwritable(path, &error))?
            }
            Destination::Stream | Destination::Stdout => {
                StagedFile::beside(&std::env::temp_dir().join("output"), 0o600)
                    .context("cannot create a temporary file")?
            }
        };
        Ok(Self {
            path: path.to_owned(),
            kind,
            destination,
            staged,
        })
    }

    /// The file to write the content to. It is readable and seekable, whatever the destination is.
    pub fn file(&self) -> &File {
        self.staged.file()
    }

    /// The stream for the command's own messages, chosen so that they do not mix with this output.
    pub fn messages(&self) -> Messages {
        match self.destination {
            Destination::Stdout => Messages::Stderr,
            Destination::File(_) | Destination::Stream => Messages::Stdout,
        }
    }

    pub fn write(self, content: &[u8]) -> anyhow::Result<()> {
        let written = self.file().write_all(content);
        written.with_context(|| format!("cannot write {}", self.path.display()))?;
        self.commit()
    }

    /// Moves or copies the content to its destination.
    pub fn commit(self) -> anyhow::Result<()> {
        let Self {
            path, kind, staged, ..
        } = self;
        let copy_to = |stream: io::Result<File>| {
            staged.file().rewind()?;
            io::copy(&mut staged.file(), &mut stream?).map(drop)
        };
        // Another file may have appeared there since the output was created.
        match Destination::resolve(&path, kind)? {
            Destination::Stdout => copy_to(stdout()),
            Destination::Stream => copy_to(File::options().append(true).open(&path)),
            Destination::File(target) => staged.publish(&target, kind.is_replaceable()),
        }
        .with_context(|| format!("cannot write {}", path.display()))
    }
}

#[derive(Clone, Copy)]
pub enum Messages {
    Stdout,
    Stderr,
}

impl Messages {
    pub fn is_stderr(self) -> bool {
        matches!(self, Self::Stderr)
    }

    pub fn line(self, text: impl Display) {
        match self {
            Self::Stdout => outln!("{text}"),
            Self::Stderr => errln!("{text}"),
        }
    }
}

/// Fails with [`BadDestination`] if [`write`] would. Changes nothing.
pub fn check(path: &Path, kind: OutputKind) -> anyhow::Result<()> {
    Output::create(path, kind, &[]).map(drop)
}

/// Calls [`check`] for each named file in `dir`. Succeeds if `dir` does not exist yet, since nothing can be
/// overwritten.
pub fn check_in(dir: &Path, files: &[(&str, OutputKind)]) -> anyhow::Result<()> {
    if !dir.exists() {
        return Ok(());
    }
    let mut files = files.iter();
    files.try_for_each(|(name, kind)| check(&dir.join(name), *kind))
}

pub fn write(path: &Path, kind: OutputKind, content: &[u8]) -> anyhow::Result<()> {
    Output::create(path, kind, &[])?.write(content)
}

/// Like [`write`], but leaves a stream alone. If the new content cannot be written, as on a full disk, the old is removed.
pub fn write_if_file(path: &Path, kind: OutputKind, content: &[u8]) -> anyhow::Result<()> {
    let Destination::File(target) = Destination::resolve(path, kind)? else {
        return Ok(());
    };
    write(path, kind, content)
        .inspect_err(|_| drop(File::options().write(true).truncate(true).open(target)))
}

/// Writes a whole file in a directory that gauntlet created, replacing whatever has that name.
pub fn write_own(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    StagedFile::beside(path, 0o666)
        .and_then(|staged| {
            staged.file().write_all(content)?;
            staged.publish(path, true)
        })
        .with_context(|| format!("cannot write {}", path.display()))
}
/// The content of a file that a command can do without, or `None` if it cannot be read. Fails if the file exceeds its
/// size limit.
pub fn if_readable<T>(read: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
    match read {
        Err(error) if checker::history::limits::is_exceeded(error.as_ref()) => Err(error),
        read => Ok(read.ok()),
    }
}
