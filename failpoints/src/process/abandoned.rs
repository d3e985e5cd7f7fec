//! Removes the temporary directories of processes that were killed.
//!
//! Each temporary directory contains a lock file. Its process locks that file, and only then writes the directory's path
//! into it. The kernel releases the lock however the process exits, so an unlocked file with the right path proves that
//! the directory is abandoned. A directory that a user has moved or copied is kept.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

pub(super) const LOCK: &str = ".gauntlet-lock";

/// Marks a directory as in use until the returned file is closed.
pub(super) fn lock(dir: &Path) -> io::Result<File> {
    let mut file = File::create_new(dir.join(LOCK))?;
    file.lock()?;
    file.write_all(dir.canonicalize()?.as_os_str().as_bytes())?;
    Ok(file)
}

/// Removes this user's abandoned directories in `parent`, as far as possible. Follows no symbolic link below it.
pub(super) fn remove_abandoned(parent: &Path) {
    let entries = parent.canonicalize().and_then(fs::read_dir);
    for entry in entries.into_iter().flatten().flatten() {
        if is_abandoned(&entry.path()).unwrap_or(false) {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

fn is_abandoned(dir: &Path) -> io::Result<bool> {
    let user = nix::unistd::geteuid().as_raw();
    let of_dir = dir.symlink_metadata()?;
    if !of_dir.is_dir() || of_dir.uid() != user {
        return Ok(false);
    }
    let lock = dir.join(LOCK);
    let of_lock = lock.symlink_metadata()?;
    Ok(of_lock.is_file()
        && of_lock.uid() == user
        && fs::read(&lock)? == dir.as_os_str().as_bytes()
        && File::open(&lock)?.try_lock_shared().is_ok())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{chown, symlink};

    use super::*;
    use crate::process::Temporary;

    /// Leaves a directory as a killed process does.
    fn abandon(path: &Path) {
        fs::create_dir_all(path.join("inner")).unwrap();
        lock(path).unwrap().unlock().unwrap();
    }

    #[test]
    fn a_new_temporary_directory_removes_only_abandoned_ones() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        for name in ["live", "starting", "foreign"] {
            fs::create_dir_all(at(name).join("inner")).unwrap();
        }
        let _live = lock(&at("live")).unwrap();
        File::create(at("starting").join(LOCK)).unwrap();
        abandon(&at(".killed"));
        symlink(at("foreign"), at(".killed/link")).unwrap();
        abandon(&at("replaced"));
        fs::rename(at("replaced"), at("moved")).unwrap();
        symlink(at("moved"), at("replaced")).unwrap();

        let new = Temporary::create(|| tempfile::tempdir_in(&dir)).unwrap();
        assert!(!at(".killed").exists());
        for name in ["live", "starting", "foreign", "replaced"] {
            assert!(at(name).join("inner").exists(), "{name}");
        }
        remove_abandoned(dir.path());
        assert!(new.path().join(LOCK).exists());
        let kept = new.into_inner();
        assert!(kept.path().exists() && !kept.path().join(LOCK).exists());
    }

    #[test]
    #[ignore = "needs root"]
    fn directories_of_other_users_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let paths = ["a", "b"].map(|name| dir.path().join(name));
        paths.iter().for_each(|path| abandon(path));
        chown(&paths[0], Some(65534), None).unwrap();
        chown(paths[1].join(LOCK), Some(65534), None).unwrap();
        remove_abandoned(dir.path());
        assert!(paths.iter().all(|path| path.exists()));
    }
}
