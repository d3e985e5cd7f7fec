//! One database file under a batched transaction, as in etcd's server/mvcc/backend.
//!
//! Writes go to a buffer that is visible to all readers. The buffer is committed, as one durable database
//! transaction, every batch interval or as soon as it is full. Readers overlay the buffer on the last
//! committed state, so they never wait for a commit: the buffer is only cleared after the commit ends.
//!
//! The database is [redb](https://docs.rs/redb): a single file, pure Rust, transactional, with a checksum
//! on every page. Unlike bbolt it does not use mmap, so lost or flipped bytes are detected when they are
//! read. Two settings are chosen because the harness injects disk faults:
//!
//! * Commits have two phases (write data, sync, write the root page, sync). The last commit therefore
//!   survives a kill or power loss, and corruption can be distinguished from a torn commit.
//! * Opening verifies every page, even after a clean shutdown, and rejects a corrupt file. The time this
//!   takes depends only on the file's size.

mod batch;
mod bucket;
mod commit;
mod committer;
mod copy;
mod defragment;
mod pending;
mod view;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

pub use self::batch::Batch;
use self::batch::Writer;
pub use self::bucket::Bucket;
pub use self::copy::read_values;
use self::view::View;
use crate::bugs::{Bug, Bugs};
use committer::Committer;

pub type Pair = (Vec<u8>, Vec<u8>);

/// An I/O error or corruption in the database. The caller cannot recover from it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct BackendError(pub String);

impl BackendError {
    fn new(doing: &str, path: &Path, error: impl std::fmt::Display) -> Self {
        Self(format!("{doing} {}: {error}", path.display()))
    }
}

#[derive(Clone, Debug)]
pub struct Options {
    /// The maximum time between two commits of pending writes.
    pub batch_interval: Duration,
    /// The number of pending writes that triggers a commit.
    pub batch_limit: usize,
    pub bugs: Bugs,
}

/// A hook that runs inside the transaction before every commit, to write the consistent index.
pub type PreCommit = Box<dyn Fn(&mut Batch<'_>) + Send + Sync>;

/// The database. Clones share it.
///
/// If the last clone is dropped without [`close`](Self::close), pending writes are lost, as in a crash.
#[derive(Clone)]
pub struct Backend {
    shared: Arc<BackendState>,
    committer: Arc<Committer>,
}

/// State shared by all clones and the commit thread. Locks are taken in field order.
struct BackendState {
    path: PathBuf,
    reopened: bool,
    options: Options,
    writer: Mutex<Writer>,
    view: RwLock<View>,
    hook: Mutex<Option<Arc<PreCommit>>>,
}

impl Backend {
    /// Opens or creates the file, and removes the leftovers of an interrupted defragmentation.
    /// Fails if the file cannot be opened or is corrupt.
    pub fn open(path: &Path, options: Options) -> Result<Self, BackendError> {
        defragment::remove_leftovers(path)?;
        let reopened = path.exists();
        if !reopened {
            copy::create_database(path)?;
        }
        let database = copy::open_database(path)?;
        let shared = Arc::new(BackendState {
            path: path.to_owned(),
            reopened,
            writer: Mutex::new(Writer::default()),
            view: RwLock::new(View::new(database)),
            hook: Mutex::new(None),
            options,
        });
        let committer = Arc::new(Committer::start(Arc::clone(&shared)));
        Ok(Self { shared, committer })
    }

    pub fn set_pre_commit(&self, hook: PreCommit) {
        let _batch = self.batch();
        *self.shared.hook.lock().expect("lock poisoned") = Some(Arc::new(hook));
    }

    /// Whether the file existed before this process opened it.
    pub(crate) fn is_reopened(&self) -> bool {
        self.shared.reopened
    }

    pub fn batch(&self) -> Batch<'_> {
        Batch::lock(&self.shared)
    }

    pub fn get(&self, bucket: Bucket, key: &[u8]) -> Option<Vec<u8>> {
        self.shared.view().get(bucket, key)
    }

    /// Reads several keys atomically. Returns the values in the order of `keys`.
    pub(crate) fn get_all<K: AsRef<[u8]>>(
        &self,
        bucket: Bucket,
        keys: &[K],
    ) -> Vec<Option<Vec<u8>>> {
        self.shared.view().get_all(bucket, keys)
    }

    /// Reads a key range like [`Batch::range`], without waiting for a commit in progress.
    pub fn range(
        &self,
        bucket: Bucket,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Vec<Pair> {
        self.shared.view().range(bucket, start, end, limit)
    }

    /// Runs the pre-commit hook and commits all pending writes.
    pub fn force_commit(&self) {
        self.batch().commit();
    }

    /// How many times the database has been [replaced](Self::replace) since it was opened.
    pub fn generation(&self) -> u64 {
        self.shared.view().generation
    }

    /// Commits, then copies the database to a new, synced file at `path`.
    /// Fails when the copy cannot be written.
    pub fn copy_to(&self, path: &Path) -> Result<(), BackendError> {
        let database = {
            let mut batch = self.batch();
            batch.commit();
            copy::Source::begin(&self.shared.database(), &self.shared.path)?
        };
        database.copy_to(path)
    }

    /// Copies the live data to a new file and renames it over the old file. Blocks writers but not readers.
    /// Fails, keeping the old file, if the copy cannot be written.
    pub fn defragment(&self) -> Result<(), BackendError> {
        defragment::run(&self.shared)
    }

    /// Commits, then returns a CRC-32C of all buckets. As in etcd, the consistent index and term are excluded.
    pub fn hash(&self) -> u32 {
        self.force_commit();
        copy::Source::begin(&self.shared.database(), &self.shared.path)
            .and_then(|source| source.hash())
            .unwrap_or_else(|error| crate::fatal!("failed to hash", "error": error.0))
    }

    pub fn size(&self) -> i64 {
        match fs::metadata(&self.shared.path) {
            Ok(metadata) => i64::try_from(metadata.len()).unwrap_or(i64::MAX),
            Err(error) => {
                crate::warning!("failed to read the database's size", "error": error.to_string());
                0
            }
        }
    }

    pub fn size_in_use(&self) -> i64 {
        copy::Source::begin(&self.shared.database(), &self.shared.path)
            .and_then(|source| source.size())
            .unwrap_or_else(|error| crate::fatal!("failed to read sizes", "error": error.0))
    }

    /// Replaces the database by renaming `new` (a peer's snapshot, on the same file system) over it.
    /// All clones see the new content, and pending writes are discarded.
    /// Fails if the file cannot be renamed or opened.
    pub fn replace(&self, new: &Path) -> Result<(), BackendError> {
        // Planted #20271: skips the write lock, which a defragmentation holds from its copy to its rename.
        // The correct code waits for the defragmentation.
        let writer =
            (!self.shared.options.bugs.has(Bug::DefragSnapshot)).then(|| self.shared.lock_writer());
        let path = &self.shared.path;
        fs::rename(new, path).map_err(|error| BackendError::new("renaming to", path, error))?;
        copy::sync_directory(path)?;
        let database = copy::open_database(path)?;
        self.shared.view_mut().replace(database);
        if let Some(mut writer) = writer {
            writer.pending = 0;
        }
        Ok(())
    }

    /// Commits for the last time; later writes are never persisted. The file is unlocked when the last
    /// clone is dropped.
    pub fn close(&self) {
        self.committer.stop();
        let mut batch = self.batch();
        batch.commit();
        batch.close();
    }
}
