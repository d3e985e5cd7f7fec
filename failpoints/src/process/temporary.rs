//! Temporary files that are removed even if the process exits without running destructors.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fs, io};

static PATHS: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

/// The paths of all [`Temporary`] values. None is created while the guard exists.
pub(super) fn paths() -> MutexGuard<'static, Vec<PathBuf>> {
    PATHS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Wraps a value that removes its file or directory on drop, so that a [`CleanExit`](super::CleanExit) removes it too.
#[derive(Debug)]
pub struct Temporary<T> {
    // Dropped in this order, so that a path stays registered until it is removed.
    owner: T,
    _registration: Registration,
}

impl<T: AsRef<Path>> Temporary<T> {
    /// Registers the file or directory that `create` makes, as in `Temporary::create(tempfile::tempdir)`.
    pub fn create(create: impl FnOnce() -> io::Result<T>) -> io::Result<Self> {
        let mut paths = paths();
        let owner = create()?;
        let path = owner.as_ref().to_owned();
        paths.push(path.clone());
        Ok(Self {
            owner,
            _registration: Registration(path),
        })
    }

    /// Unregisters the file, so that it can be kept.
    pub fn into_inner(self) -> T {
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

/// Removes the files of all [`Temporary`] values, for a process that is about to exit. Other threads then block when they
/// create or drop one.
pub fn remove_temporary_files() {
    let paths = paths();
    remove(&paths);
    std::mem::forget(paths);
}

pub(super) fn remove(paths: &[PathBuf]) {
    for path in paths {
        let _ = fs::remove_dir_all(path).or_else(|_| fs::remove_file(path));
    }
}
