//! The SHA-256 of gauntlet's own executable, to which each run on the embedded store is pinned.
//!
//! Hashing a debug build takes longer than a short run. So the hash is cached in one file, beside the executable's
//! identity. The identity includes the inode's change time, which the kernel updates at every write.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::error::IoContext as _;
use crate::{InstallError, sha256_of, user_cache_dir};

const FILE: &str = "gauntlet-executable.sha256";

const HEX_DIGITS: usize = 64;

/// Like [`sha256_of`], but cached if the user has a writable cache directory.
pub fn own_sha256(executable: &Path) -> Result<String, InstallError> {
    match user_cache_dir() {
        Some(dir) => cached_sha256(executable, &dir),
        None => sha256_of(executable),
    }
}

fn cached_sha256(executable: &Path, dir: &Path) -> Result<String, InstallError> {
    let metadata = fs::metadata(executable).io_context("open", executable)?;
    let identity = format!(
        "{} {} {} {}.{} ",
        metadata.dev(),
        metadata.ino(),
        metadata.len(),
        metadata.ctime(),
        metadata.ctime_nsec()
    );
    if let Ok(entry) = fs::read_to_string(dir.join(FILE))
        && let Some(hash) = entry.strip_prefix(&identity)
        && hash.len() == HEX_DIGITS
    {
        return Ok(hash.to_owned());
    }
    let hash = sha256_of(executable)?;
    // If this fails, the next run hashes the executable again.
    let _ = store(dir, &format!("{identity}{hash}"));
    Ok(hash)
}

/// Writes only into an existing directory of the current user, so that `sudo` leaves no file of root in another user's home.
fn store(dir: &Path, entry: &str) -> io::Result<()> {
    if fs::metadata(dir)?.uid() != nix::unistd::geteuid().as_raw() {
        return Ok(());
    }
    let mut file = tempfile::NamedTempFile::new_in(dir)?;
    file.write_all(entry.as_bytes())?;
    file.persist(dir.join(FILE))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_used_only_for_the_same_file_and_only_if_it_is_whole() {
        let dir = tempfile::tempdir().unwrap();
        let executable = dir.path().join("gauntlet");
        let cached = || cached_sha256(&executable, dir.path()).unwrap();
        fs::write(&executable, "old").unwrap();
        let old = sha256_of(&executable).unwrap();
        assert_eq!(cached(), old);

        let cache = dir.path().join(FILE);
        let entry = fs::read_to_string(&cache).unwrap();
        let planted = "0".repeat(HEX_DIGITS);
        fs::write(&cache, entry.replace(&old, &planted)).unwrap();
        assert_eq!(cached(), planted);
        fs::write(&cache, &entry[..entry.len() - 1]).unwrap();
        assert_eq!(cached(), old);

        let rebuilt = dir.path().join("rebuilt");
        fs::write(&rebuilt, "new").unwrap();
        fs::rename(rebuilt, &executable).unwrap();
        assert_eq!(cached(), sha256_of(&executable).unwrap());
    }

    #[test]
    fn a_missing_cache_directory_is_not_created() {
        let dir = tempfile::tempdir().unwrap();
        let executable = dir.path().join("gauntlet");
        fs::write(&executable, "any").unwrap();
        let missing = dir.path().join("missing");
        let hash = cached_sha256(&executable, &missing).unwrap();
        assert_eq!(hash, sha256_of(&executable).unwrap());
        assert!(!missing.exists());
    }
}
