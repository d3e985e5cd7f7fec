//! Finds members' files in directories at any depth, and in archives.

use std::fs;
use std::io::{BufReader, Read as _};
use std::path::{Path, PathBuf};

use checker::history::{is_tar, plain};
use datadir::{Database, Error};
use tempfile::TempDir;

/// How deep members are looked for below a directory.
const DEPTH: usize = 8;

/// A member's files.
#[derive(Clone, Debug)]
pub(super) struct Given {
    /// What the user calls it: its path, or the archive's with the path in it.
    pub(super) shown: PathBuf,
    pub(super) path: PathBuf,
}

/// Members' files, and where archives were unpacked for as long as they are read.
pub(super) struct Files {
    pub(super) members: Vec<Given>,
    _unpacked: Vec<TempDir>,
}

impl Files {
    /// Fails where something is neither a file of etcd's nor an archive or a directory with some.
    pub(super) fn find(paths: &[PathBuf]) -> Result<Self, Error> {
        let mut found = Self {
            members: Vec::new(),
            _unpacked: Vec::new(),
        };
        for path in paths {
            if path.is_dir() {
                found.below(path, path)?;
            } else if is_archive(path) {
                let dir = unpack(path)?;
                found.below(dir.path(), path)?;
                found._unpacked.push(dir);
            } else {
                found.members.push(Given {
                    shown: path.clone(),
                    path: path.clone(),
                });
            }
        }
        Ok(found)
    }

    /// Takes a directory as it is where it is a member's, and else all members below it.
    fn below(&mut self, dir: &Path, shown: &Path) -> Result<(), Error> {
        let mut databases = Vec::new();
        if !datadir::is_member(dir) {
            search(dir, DEPTH, &mut databases)?;
            databases.sort();
        }
        if databases.is_empty() {
            // Opening it says why it is none.
            databases.push(dir.to_owned());
        }
        self.members.extend(databases.into_iter().map(|path| {
            let inner = path.strip_prefix(dir).unwrap_or(&path);
            let shown = match inner.as_os_str().is_empty() {
                true => shown.to_owned(),
                false => shown.join(inner),
            };
            Given { shown, path }
        }));
        Ok(())
    }
}

/// Adds each member's directory, and each database or snapshot that lies elsewhere.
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
        // Links could lead out of the directory, and no member has any.
        let kind = entry.header().entry_type();
        if kind.is_file() || kind.is_gnu_sparse() {
            entry.unpack_in(dir.path()).map_err(io)?;
        }
    }
    Ok(dir)
}
