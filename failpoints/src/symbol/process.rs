//! Finds a binary's functions in a running process.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use super::SymbolError;
use super::elf::{ElfImage, word};

/// Identifies the file that the symbols were read from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileId {
    device: u64,
    inode: u64,
}

impl FileId {
    pub(super) fn of(file: &Metadata) -> Self {
        Self {
            device: file.dev(),
            inode: file.ino(),
        }
    }
}

const AT_ENTRY: u64 = 9;
/// How long to wait for a process that is in the middle of exec to get its auxiliary vector (`/proc/<pid>/auxv`).
const EXEC_LIMIT: Duration = Duration::from_secs(2);

/// The load bias: the offset to add to an address in the file to get the address in the process.
///
/// Computed from the entry point in `/proc/<pid>/auxv`. (The process's maps would give the same offset, but they
/// identify files only by path.)
pub(super) fn bias(
    image: &ElfImage,
    path: &Path,
    identity: FileId,
    pid: i32,
) -> Result<u64, SymbolError> {
    let process = |reason| SymbolError::Process { pid, reason };
    let exe = format!("/proc/{pid}/exe");
    if FileId::of(&fs::metadata(&exe).map_err(process)?) != identity {
        return Err(SymbolError::OtherBinary {
            pid,
            path: path.to_owned(),
            runs: fs::read_link(&exe).map_err(process)?,
        });
    }
    let deadline = Instant::now() + EXEC_LIMIT;
    let entry = loop {
        let auxv = fs::read(format!("/proc/{pid}/auxv")).map_err(process)?;
        let (pairs, _) = auxv.as_chunks::<16>();
        let entry = pairs
            .iter()
            .find(|&pair| word(pair, 0) == Some(AT_ENTRY))
            .and_then(|pair| word(pair, 8));
        // During exec, `/proc/<pid>/exe` changes before the file is mapped, and the vector is filled in afterwards.
        if entry.is_some() || Instant::now() >= deadline {
            break entry;
        }
        thread::sleep(Duration::from_millis(1));
    };
    entry
        .and_then(|entry| entry.checked_sub(image.entry))
        .filter(|bias| bias % 4096 == 0 && (*bias == 0 || image.relocatable))
        .ok_or_else(|| {
            process(std::io::Error::other(
                "its auxiliary vector does not contain this binary's entry point",
            ))
        })
}
