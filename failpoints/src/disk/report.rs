//! Size-limited reports of unsynced data and of the outcome of a power loss.

use serde::{Deserialize, Serialize};

/// The maximum number of files, and of directory operations, that a report lists. The rest are only counted.
pub(super) const MAX_LISTED: usize = 256;

/// The maximum number of byte ranges listed per file.
pub(super) const MAX_RANGES: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unsynced {
    /// Files with unsynced data or an unsynced size, by path; at most 256.
    pub files: Vec<UnsyncedFile>,
    /// Uncommitted directory operations, oldest first; at most 256.
    pub changes: Vec<String>,
    /// The number of unsynced files and directory operations that `files` and `changes` omit because of their size
    /// limit.
    pub omitted: u64,
    /// Bytes written but not durable, in all files.
    pub bytes: u64,
}

impl Unsynced {
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.changes.is_empty()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnsyncedFile {
    /// The path relative to the mount, or the inode number if the file was unlinked.
    pub path: String,
    pub size: u64,
    pub durable_size: u64,
    /// The byte ranges `[start, end)` that are not durable; at most 64.
    pub ranges: Vec<(u64, u64)>,
    /// The number of unsynced writes, truncations and allocations.
    pub writes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PowerLoss {
    /// The data that was unsynced just before the power loss.
    pub unsynced: Unsynced,
    /// The effect of the power loss on each file; at most 256, in the order of [`Unsynced::files`].
    pub files: Vec<FileLoss>,
    /// The directory operations that survived, oldest first, as in [`Unsynced::changes`]; at most 256.
    pub survived: Vec<String>,
    pub writes_lost: u64,
    pub writes_kept: u64,
    /// The number of writes that partly survived.
    pub writes_torn: u64,
    pub changes_lost: u64,
    pub changes_kept: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileLoss {
    /// The path before the power loss.
    pub path: String,
    /// The path after the power loss; `None` if the file no longer exists.
    pub found: Option<String>,
    pub size: u64,
    /// The byte ranges `[start, end)` that were written and lost; at most 64.
    pub lost: Vec<(u64, u64)>,
    /// The byte ranges `[start, end)` that survived although they were never synced; at most 64.
    pub survived: Vec<(u64, u64)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stats {
    /// Reads that reached the disk. Reads served by the kernel's page cache are not counted.
    pub reads: u64,
    pub writes: u64,
    pub written: u64,
    /// fsync and fdatasync calls, of files and directories, and writes of files opened with O_SYNC or O_DSYNC.
    pub syncs: u64,
    pub losses: u64,
    /// The number of times that the oldest unsynced data was made durable because it exceeded a limit.
    pub writebacks: u64,
    /// The memory used for unsynced data, in bytes.
    pub held: u64,
}
