//! The private temporary directory for unpacked files. They hold a cluster's secrets, so they must not be left behind.
//!
//! It is removed on exit, even after Ctrl-C. After SIGKILL, the next command that uses `TMPDIR` removes it.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use failpoints::process::Temporary;
use tempfile::TempDir;

/// Holding this mutex keeps other threads from creating unpacked files.
fn lock_unpacking() -> MutexGuard<'static, ()> {
    static UNPACKING: Mutex<()> = Mutex::new(());
    UNPACKING.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn create_root() -> io::Result<Temporary<TempDir>> {
    let mut builder = tempfile::Builder::new();
    builder
        .prefix("gauntlet-unpacked-")
        .permissions(Permissions::from_mode(0o700));
    Temporary::create(|| builder.tempdir())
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
