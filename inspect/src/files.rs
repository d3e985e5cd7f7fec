//! Finds members' files in directories at any depth, and in archives.

use std::fs;
use std::io::{BufReader, Read as _};
use std::path::{Path, PathBuf};

use checker::history::{is_tar, plain};
use datadir::{Database, Error};
use tempfile::TempDir;

/// Maximum depth at which members are searched for below a directory.
const MAX_DEPTH: usize = 8;

/// The location of one member's files.
#[derive(Clone, Debug)]
pub(crate) struct MemberPath {
    /// The path shown to the user. For an archive, the archive's path joined with the path inside it.
    pub(crate) shown: PathBuf,
    pub(crate) path: PathBuf,
}

/// The members' files. Also keeps unpacked archives alive while they are read.
pub(crate) struct Files {
    pub(crate) members: Vec<MemberPath>,
    _unpacked: Vec<TempDir>,
}

impl Files {
    /// Fails if a path is not an etcd file, or an archive or directory that contains some.
    pub(crate) fn find(paths: &[PathBuf]) -> Result<Self, Error> {
        let mut found = Self {
            members: Vec::new(),
            _unpacked: Vec::new(),
        };
        for path in paths {
            if path.is_dir() {
                found.add_dir(path, path)?;
            } else if is_archive(path) {
                let dir = unpack(path)?;
                found.add_dir(dir.path(), path)?;
                found._unpacked.push(dir);
            } else {
                found.members.push(MemberPath {
                    shown: path.clone(),
                    path: path.clone(),
                });
            }
        }
        Ok(found)
    }

    /// Adds `dir` if it is a member's data directory, and otherwise all members below it.
    fn add_dir(&mut self, dir: &Path, shown: &Path) -> Result<(), Error> {
        let mut databases = Vec::new();
        if !datadir::is_member(dir) {
            search(dir, MAX_DEPTH, &mut databases)?;
            databases.sort();
        }
        if databases.is_empty() {
            // Opening it later reports why it is not a data directory.
            databases.push(dir.to_owned());
        }
        self.members.extend(databases.into_iter().map(|path| {
            let inner = path.strip_prefix(dir).unwrap_or(&path);
            let shown = if inner.as_os_str().is_empty() {
                shown.to_owned()
            } else {
                shown.join(inner)
            };
            MemberPath { shown, path }
        }));
        Ok(())
    }
}

/// Adds each data directory, and each database or snapshot file outside of one.
fn search(dir: &Path, depth: usize, found: &mut Vec<PathBuf>) -> Result<(), Error> {
    let io = |source| Error::Io {
        path: dir.to_owned(),
        source,
    };
    for entry in fs::read_dir(dir).map_err(io)? {
        let entry = entry.map_err(io)?;
        let path = entry.path();
        let kind = entry.file_type().map_err(io)?;
        if kind.is_dir() && datadir::is_member(&path) {
            found.push(path);
        } else if kind.is_dir() && depth > 0 {
            search(&path, depth - 1, found)?;
        } else if kind.is_file() && Database::open(&path).is_ok() {
            found.push(path);
        }
    }
    Ok(())
}

/// Whether it is a tar archive, compressed or not.
fn is_archive(path: &Path) -> bool {
    let start = || {
        let file = fs::File::open(path).ok()?;
        let mut header = Vec::new();
        let mut content = plain(BufReader::new(file)).ok()?;
        content.by_ref().take(512).read_to_end(&mut header).ok()?;
        Some(header)
    };
    start().is_some_and(|header| is_tar(&header))
}

fn unpack(path: &Path) -> Result<TempDir, Error> {
    let io = |source| Error::Io {
        path: path.to_owned(),
        source,
    };
    let dir = tempfile::tempdir().map_err(io)?;
    let file = fs::File::open(path).map_err(io)?;
    let content = plain(BufReader::new(file)).map_err(io)?;
    let mut archive = tar::Archive::new(content);
    for entry in archive.entries().map_err(io)? {
        let mut entry = entry.map_err(io)?;
        // Skip links: they could point outside the directory, and data directories contain none.
        let kind = entry.header().entry_type();
        if kind.is_file() || kind.is_gnu_sparse() {
            entry.unpack_in(dir.path()).map_err(io)?;
        }
    }
    // A tar archive ends with two blocks of zeros, and reading stops after the first.
    if archive.into_inner().read(&mut [0]).map_err(io)? == 0 {
        let why = "the archive is truncated, so members or files may be missing: copy it again";
        return Err(io(std::io::Error::other(why)));
    }
    Ok(dir)
}
