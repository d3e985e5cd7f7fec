//! Locates the parts of a data directory, any of which may be missing.

use std::path::{Path, PathBuf};

use crate::Error;

/// The paths at which to look for the directory `member`, relative to a data directory or one of its parents.
const MEMBER_DIRS: [&str; 5] = [
    "member",
    "data/member",
    "etcd/member",
    "server/db/etcd/member",
    "default.etcd/member",
];

/// Where a member's files are, or should be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    pub database: PathBuf,
    /// The directory with `snap` and `wal`. `None` for a database file outside of one.
    pub member_dir: Option<PathBuf>,
}

impl Layout {
    /// Locates a member's files from `path`, which may be a database file, a data directory, or the parent or a
    /// subdirectory of a data directory.
    pub fn find(path: &Path) -> Result<Self, Error> {
        let not_etcd = |why: &str| Error::NotEtcd {
            path: path.to_owned(),
            why: why.to_owned(),
        };
        match path.metadata() {
            Ok(metadata) if metadata.is_dir() => {}
            Ok(_) => return Ok(Self::of_file(path)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Err(not_etcd("there is no such file or directory"));
            }
            Err(error) => return Err(Error::io(path)(error)),
        }
        if let Some(layout) = Self::of_dir(path) {
            return Ok(layout);
        }
        for dir in [path.to_owned(), path.join("member")] {
            if dir.is_dir() {
                std::fs::read_dir(&dir).map_err(Error::io(&dir))?;
            }
        }
        if path.join("state.db").exists() || path.join("db/state.db").exists() {
            let why =
                "this is a SQLite datastore, as used by single-server k3s, not an etcd database";
            return Err(not_etcd(why));
        }
        let why = "no etcd database found: pass a data directory that contains member/snap/db";
        Err(not_etcd(why))
    }

    fn of_file(path: &Path) -> Self {
        let snap = path
            .parent()
            .filter(|dir| dir.ends_with("snap") && path.ends_with("db"));
        let member_dir = snap.and_then(Path::parent);
        Self {
            database: path.to_owned(),
            member_dir: member_dir
                .filter(|dir| dir.join("wal").is_dir())
                .map(Path::to_owned),
        }
    }

    fn of_dir(dir: &Path) -> Option<Self> {
        let has_parts = |dir: &PathBuf| dir.join("snap").is_dir() || dir.join("wal").is_dir();
        // Unrelated directories are also named `snap`, such as that of Ubuntu's packages.
        let is_member_dir = dir.join("snap/db").is_file() || dir.ends_with("member");
        let mut candidates = MEMBER_DIRS.iter().map(|inner| dir.join(inner));
        let member_dir = candidates.find(has_parts);
        match member_dir.or(Some(dir.to_owned()).filter(|dir| is_member_dir && has_parts(dir))) {
            Some(member_dir) => Some(Self {
                database: member_dir.join("snap/db"),
                member_dir: Some(member_dir),
            }),
            None => Some(dir.join("db"))
                .filter(|file| file.is_file())
                .map(|file| Self::of_file(&file)),
        }
    }
}

/// Whether a directory contains a member's database, snapshot files or WAL at one of the usual paths.
pub fn is_member(dir: &Path) -> bool {
    Layout::of_dir(dir).is_some()
}
