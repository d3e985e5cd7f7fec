//! Temporary files that are removed even if the process exits without running destructors.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::{env, fs, io};

use super::abandoned::{LOCK, lock, remove_abandoned};

static PATHS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// The system's temporary directory can be large, so a process searches it for abandoned directories only once.
static SWEEP: Once = Once::new();

/// The paths of all [`Temporary`] values. None is created while the guard exists.
pub(super) fn paths() -> MutexGuard<'static, Vec<PathBuf>> {
    PATHS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Wraps a value that removes its file or directory on drop, so that a [`CleanExit`](super::CleanExit) removes it too.
/// After SIGKILL, a directory is removed by the next process that creates a `Temporary` beside it.
#[derive(Debug)]
pub struct Temporary<T> {
    // Dropped in this order, so that a path stays registered until it is removed. NFS cannot remove an open file.
    lock: Option<fs::File>,
    owner: T,
    _registration: Registration,
}

impl<T: AsRef<Path>> Temporary<T> {
    /// Registers the file or directory that `create` makes, as in `Temporary::create(tempfile::tempdir)`.
    pub fn create(create: impl FnOnce() -> io::Result<T>) -> io::Result<Self> {
        // This comes first, because abandoned directories may have filled the disk.
        SWEEP.call_once(|| remove_abandoned(&env::temp_dir()));
        let mut paths = paths();
        let owner = create()?;
        let path = owner.as_ref().to_owned();
        paths.push(path.clone());
        // This fails for a file and on a full disk, which matters only after SIGKILL.
        let lock = lock(&path).ok();
        drop(paths);
        if let Some(parent) = path.parent().filter(|parent| *parent != env::temp_dir()) {
            remove_abandoned(parent);
        }
        Ok(Self {
            lock,
            owner,
            _registration: Registration(path),
        })
    }

    /// Unregisters the file, so that it can be kept.
    pub fn into_inner(self) -> T {
        if self.lock.is_some() {
            let _ = fs::remove_file(self.owner.as_ref().join(LOCK));
        }
        self.owner
    }
}

impl<T> Deref for Temporary<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.owner
    }
}

#[derive(Debug)]
struct Registration(PathBuf);

impl Drop for Registration {
    fn drop(&mut self) {
        paths().retain(|path| *path != self.0);
    }
}

pub(super) fn remove(paths: &[PathBuf]) {
    for path in paths {
        let _ = fs::remove_dir_all(path).or_else(|_| fs::remove_file(path));
    }
}
