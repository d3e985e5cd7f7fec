//! Stores members' data as sparse files.
//!
//! etcd preallocates 64 MiB WAL files and bbolt grows in steps, so three members occupy hundreds of megabytes
//! although a run writes only a few. Punching holes frees the blocks of zeros without changing the files' contents.

use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::Context as _;
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::unistd::{Whence, lseek};
use walkdir::WalkDir;

const BLOCK: usize = 64 << 10;

/// The disk space of a directory and its contents. Files that cannot be read, or are removed meanwhile, do not count.
pub fn allocated_bytes(dir: &Path) -> u64 {
    let entries = WalkDir::new(dir).into_iter().flatten();
    let metadata = entries.filter_map(|entry| entry.path().symlink_metadata().ok());
    metadata.map(|metadata| metadata.blocks() * 512).sum()
}

/// Makes every file below `dir` sparse. Does nothing on a file system without holes. Fails if a file cannot be read.
pub fn make_sparse(dir: &Path) -> anyhow::Result<()> {
    for entry in WalkDir::new(dir) {
        let entry = entry.with_context(|| format!("cannot read {}", dir.display()))?;
        let path = entry.path();
        if entry.file_type().is_file() && path.metadata()?.blocks() * 512 > BLOCK as u64 {
            punch(path).with_context(|| format!("cannot make {} sparse", path.display()))?;
        }
    }
    Ok(())
}

/// Punches one hole per sequence of zero blocks, because a call per block would take seconds.
fn punch(path: &Path) -> anyhow::Result<()> {
    let mut file = File::options().read(true).write(true).open(path)?;
    let zeros = vec![0; BLOCK];
    let mut block = vec![0; BLOCK];
    let (mut at, mut run) = (0_i64, None);
    let length = file.metadata()?.len().cast_signed();
    loop {
        // Skip space that was allocated but never written, which is nearly all of a WAL file.
        let data = match lseek(&file, at, Whence::SeekData) {
            Ok(data) => data,
            Err(Errno::ENXIO) => length,
            Err(_) => at,
        };
        let data = data - data % BLOCK as i64;
        if data > at {
            (at, run) = (data, run.or(Some(at)));
        }
        file.seek(SeekFrom::Start(at.cast_unsigned()))?;
        let mut filled = 0;
        while filled < BLOCK {
            match file.read(&mut block[filled..])? {
                0 => break,
                read => filled += read,
            }
        }
        let empty = filled > 0 && block[..filled] == zeros[..filled];
        match run {
            None if empty => run = Some(at),
            Some(start) if !empty => {
                run = None;
                let hole =
                    FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
                match fallocate(&file, hole, start, at - start) {
                    Ok(()) => {}
                    Err(Errno::EOPNOTSUPP) => return Ok(()),
                    Err(errno) => return Err(errno.into()),
                }
            }
            _ => {}
        }
        if filled == 0 {
            return Ok(());
        }
        at += i64::try_from(filled)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_read_as_the_zeros_they_replace() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("wal");
        let mut content = vec![0; 8 << 20];
        content[5] = 1;
        content[(6 << 20) + 7] = 2;
        std::fs::write(&path, &content).unwrap();
        File::open(&path).unwrap().sync_all().unwrap();
        let before = std::fs::metadata(&path).unwrap().blocks();
        make_sparse(dir.path()).unwrap();
        let after = std::fs::metadata(&path).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), content);
        assert!(
            after.blocks() < before / 4,
            "{} of {before} blocks are left",
            after.blocks()
        );
    }

    #[test]
    fn preallocated_space_is_released() {
        use std::os::unix::fs::FileExt as _;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("wal");
        let file = File::create(&path).unwrap();
        let mut content = vec![0; (8 << 20) + 100];
        fallocate(&file, FallocateFlags::empty(), 0, content.len() as i64).unwrap();
        for at in [5, (6 << 20) + 5_000] {
            content[at] = 1;
            file.write_all_at(&[1], at as u64).unwrap();
        }
        file.sync_all().unwrap();
        make_sparse(dir.path()).unwrap();
        let bytes = std::fs::metadata(&path).unwrap().blocks() * 512;
        assert!(bytes < 1 << 20, "{bytes} bytes are left");
        assert!(std::fs::read(&path).unwrap() == content);
    }
}
