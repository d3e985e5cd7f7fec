//! The private temporary directory for unpacked files. They hold a cluster's secrets, so they must not be left behind.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

const PREFIX: &str = "gauntlet-unpacked-";
/// The name of the file that a process keeps locked in its temporary directory, to show that the directory is in use.
const LOCK: &str = "lock";

/// The temporary directories of this process. Holding this mutex keeps other threads from creating files in them.
static DIRECTORIES: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

fn directories() -> MutexGuard<'static, Vec<PathBuf>> {
    DIRECTORIES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Removes all unpacked files, for a process that is about to exit on a signal. Other threads then block when they
/// unpack or drop [`Files`](super::Files), so they cannot report the removed files as damage.
pub fn remove_unpacked_files() {
    let directories = directories();
    for directory in directories.iter() {
        let _ = fs::remove_dir_all(directory);
    }
    std::mem::forget(directories);
}

pub(super) struct ScratchDir {
    path: PathBuf,
    _lock: File,
}

impl ScratchDir {
    pub(super) fn create() -> io::Result<Self> {
        remove_abandoned();
        let mut directories = directories();
        let mut builder = tempfile::Builder::new();
        let dir = builder
            .prefix(PREFIX)
            .permissions(Permissions::from_mode(0o700))
            .tempdir()?;
        let mut lock = File::create(dir.path().join(LOCK))?;
        // A lock file with content has been locked.
        if lock.lock().is_ok() {
            lock.write_all(b"locked")?;
        }
        let path = dir.keep();
        directories.push(path.clone());
        Ok(Self { path, _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let mut directories = directories();
        let _ = fs::remove_dir_all(&self.path);
        directories.retain(|path| *path != self.path);
    }
}

pub(super) fn create_dir(path: &Path) -> io::Result<()> {
    let _directories = directories();
    fs::create_dir_all(path)
}

pub(super) fn create_file(path: &Path) -> io::Result<File> {
    let _directories = directories();
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    File::create(path)
}

/// Removes the temporary directories left behind by processes that were killed by SIGKILL.
fn remove_abandoned() {
    let entries = fs::read_dir(std::env::temp_dir()).into_iter().flatten();
    for entry in entries.flatten() {
        let is_ours = entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry.file_type().is_ok_and(|kind| kind.is_dir());
        let lock = entry.path().join(LOCK);
        let was_locked = || {
            lock.symlink_metadata()
                .is_ok_and(|file| file.is_file() && file.len() > 0)
        };
        if is_ours && was_locked() && File::open(&lock).is_ok_and(|file| file.try_lock().is_ok()) {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}
