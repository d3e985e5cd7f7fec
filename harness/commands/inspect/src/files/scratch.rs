//! The private temporary directory for unpacked files. They hold a cluster's secrets, so they must not be left behind.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use failpoints::process::{Temporary, remove_temporary_files};
use tempfile::TempDir;

const PREFIX: &str = "gauntlet-unpacked-";
/// The name of the file that a process keeps locked in its temporary directory, to show that the directory is in use.
const LOCK: &str = "lock";

/// Holding this mutex keeps other threads from creating unpacked files.
fn lock_unpacking() -> MutexGuard<'static, ()> {
    static UNPACKING: Mutex<()> = Mutex::new(());
    UNPACKING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Removes all unpacked files, for a process that is about to exit on a signal. Other threads then block when they
/// unpack or drop [`Files`](super::Files), so they cannot report the removed files as damage.
pub fn remove_unpacked_files() {
    std::mem::forget(lock_unpacking());
    remove_temporary_files();
}

pub(super) struct ScratchDir {
    dir: Temporary<TempDir>,
    _lock: File,
}

impl ScratchDir {
    pub(super) fn create() -> io::Result<Self> {
        remove_abandoned();
        let mut builder = tempfile::Builder::new();
        builder
            .prefix(PREFIX)
            .permissions(Permissions::from_mode(0o700));
        let dir = Temporary::create(|| builder.tempdir())?;
        let mut lock = File::create(dir.path().join(LOCK))?;
        // A lock file with content has been locked.
        if lock.lock().is_ok() {
            lock.write_all(b"locked")?;
        }
        Ok(Self { dir, _lock: lock })
    }

    pub(super) fn path(&self) -> &Path {
        self.dir.path()
    }
}

pub(super) fn create_dir(path: &Path) -> io::Result<()> {
    let _unpacking = lock_unpacking();
    fs::create_dir_all(path)
}

pub(super) fn create_file(path: &Path) -> io::Result<File> {
    let _unpacking = lock_unpacking();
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
