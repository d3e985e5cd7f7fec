//! The backing directory, which stores the files of a FUSE mount.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use walkdir::WalkDir;

use super::tree::{Ino, Kind, Tree};

/// The backing directory, and a sibling spool directory for unlinked files that a power loss could bring back.
#[derive(Debug)]
pub(super) struct Backing {
    path: PathBuf,
    /// Held open and accessed through `/proc/self/fd`, because the mount may hide the directory.
    dir: File,
    spool: PathBuf,
    parent: File,
}

impl Backing {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let path = path.canonicalize()?;
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Err(io::Error::other(
                "the root directory cannot be a backing directory",
            ));
        };
        let mut spool = name.to_owned();
        spool.push(".unsynced");
        let backing = Self {
            dir: File::open(&path)?,
            parent: File::open(parent)?,
            spool: spool.into(),
            path,
        };
        match fs::remove_dir_all(backing.spool()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(backing),
        }
    }

    pub(super) fn dir(&self) -> &File {
        &self.dir
    }

    /// Resolves `path` in the backing directory, even if a file system is mounted over that directory.
    pub(super) fn at(&self, path: &Path) -> PathBuf {
        let dir = PathBuf::from(format!("/proc/self/fd/{}", self.dir.as_raw_fd()));
        // `/proc/self/fd/N` is a symlink; appending `.` follows it.
        let mut full = dir.join(".");
        if !path.as_os_str().is_empty() {
            full.push(path);
        }
        full
    }

    fn spool(&self) -> PathBuf {
        let parent = format!("/proc/self/fd/{}", self.parent.as_raw_fd());
        PathBuf::from(parent).join(&self.spool)
    }

    pub(super) fn spooled(&self, ino: Ino) -> PathBuf {
        self.spool().join(ino.to_string())
    }

    /// Removes a file's last link by moving the file to the spool directory.
    pub(super) fn move_to_spool(&self, path: &Path, ino: Ino) -> io::Result<()> {
        self.with_spool(|| fs::rename(self.at(path), self.spooled(ino)))
    }

    /// Hard-links a file into the spool directory before a rename replaces it.
    pub(super) fn link_into_spool(&self, path: &Path, ino: Ino) -> io::Result<()> {
        self.with_spool(|| fs::hard_link(self.at(path), self.spooled(ino)))
    }

    fn with_spool(&self, mut act: impl FnMut() -> io::Result<()>) -> io::Result<()> {
        match act() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                fs::DirBuilder::new().mode(0o700).create(self.spool())?;
                act()
            }
            done => done,
        }
    }

    pub(super) fn discard(&self, ino: Ino) {
        // The file may be missing: it is spooled only after it is unlinked.
        let _ = fs::remove_file(self.spooled(ino));
        let _ = fs::remove_dir(self.spool());
    }

    pub(super) fn open_file(&self, path: &Path) -> io::Result<File> {
        OpenOptions::new().read(true).write(true).open(path)
    }

    pub(super) fn create(&self, path: &Path, mode: u32) -> io::Result<File> {
        OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(self.at(path))
    }

    pub(super) fn create_dir(&self, path: &Path, mode: u32) -> io::Result<()> {
        fs::DirBuilder::new().mode(mode).create(self.at(path))
    }

    /// Lists the backing directory recursively, each directory before its contents.
    pub(super) fn scan(&self) -> io::Result<Vec<(PathBuf, Kind)>> {
        let mut found = Vec::new();
        for entry in WalkDir::new(self.at(Path::new(""))).min_depth(1) {
            let entry = entry?;
            let path = entry.relative_path().to_owned();
            let kind = match entry.file_type() {
                kind if kind.is_dir() => Kind::Directory,
                kind if kind.is_file() => Kind::File,
                kind if kind.is_symlink() => Kind::Symlink,
                _ => {
                    return Err(io::Error::other(format!(
                        "{} is not a file, directory or symbolic link",
                        self.path.join(path).display()
                    )));
                }
            };
            found.push((path, kind));
        }
        Ok(found)
    }

    /// Renames, removes and creates entries until the backing directory matches `target`.
    /// `kind` returns an inode's file type and, for a directory, its mode.
    pub(super) fn rebuild(
        &self,
        now: &Tree,
        target: &Tree,
        kind: impl Fn(Ino) -> Option<(Kind, u32)>,
    ) -> io::Result<()> {
        let mut dirs = Vec::new();
        let mut spooled = BTreeMap::new();
        for (path, ino) in now.walk() {
            match kind(ino) {
                Some((Kind::Directory, _)) => dirs.push(path),
                _ if spooled.insert(ino, ()).is_some() => fs::remove_file(self.at(&path))?,
                _ => self.move_to_spool(&path, ino)?,
            }
        }
        dirs.sort_by_key(|path| std::cmp::Reverse(path.components().count()));
        for path in dirs {
            fs::remove_dir(self.at(&path))?;
        }
        let mut placed = BTreeMap::new();
        for (path, ino) in target.walk() {
            match (kind(ino), placed.get(&ino)) {
                (Some((Kind::Directory, mode)), _) => self.create_dir(&path, mode)?,
                (_, Some(other)) => fs::hard_link(other, self.at(&path))?,
                (_, None) => {
                    let at = self.at(&path);
                    fs::rename(self.spooled(ino), &at)?;
                    placed.insert(ino, at);
                }
            }
        }
        match fs::remove_dir_all(self.spool()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}
