//! Multi-version storage, as in etcd's server/mvcc: an in-memory index maps keys to revisions, and the
//! backend stores the key-value pairs by revision.
//!
//! A writer holds the backend's batch for its whole transaction, and takes the in-memory state's lock only
//! briefly. Readers hold that lock while they read, so that a compaction cannot start to remove
//! revisions that they have found in the index.

mod compaction;
mod hash;
mod index;
mod key_index;
mod read;
mod restore;
mod revision;
mod txn;

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::{Duration, Instant};

use api::pb::mvccpb::event::EventType;
use api::pb::mvccpb::{Event, KeyValue};
use fail::fail_point;
use tokio::sync::oneshot;

use self::compaction::{CompactionJob, Compactor};
use self::hash::{CompactionHashes, Hasher};
pub(crate) use self::index::Keys;
use self::read::{ReadError, State, decode, decode_key};
use self::revision::{BUCKET, Revision, is_tombstone};
pub use self::txn::WriteTxn;
use crate::Error;
use crate::backend::{Backend, Bucket};
use crate::bugs::{Bug, Bugs};
use crate::lease::Lessor;

/// Keys in [`Bucket::Meta`] for the revisions of the last scheduled and the last finished compaction.
const SCHEDULED: &[u8] = b"scheduledCompactRev";
const FINISHED: &[u8] = b"finishedCompactRev";

const CHUNK: usize = 1000;

/// How long readers wait for [`Store::restore`] after [`Backend::replace`].
const RESTORE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub compaction_batch_limit: usize,
    /// `--experimental-compaction-sleep-interval`: the pause between two batches.
    pub compaction_sleep: Duration,
    pub bugs: Bugs,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct RangeOptions {
    /// The maximum number of pairs; 0 means no limit.
    pub limit: i64,
    /// The revision to read at; 0 or less means the current revision.
    pub rev: i64,
    pub count_only: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct RangeResult {
    pub kvs: Vec<KeyValue>,
    /// The number of keys in the range, regardless of the limit.
    pub count: i64,
    pub rev: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvHash {
    pub hash: u32,
    pub rev: i64,
    pub compact_rev: i64,
}

/// Receives the store's changes in revision order, before each write transaction ends. Watches are built on it.
pub trait Observer: Send + Sync {
    /// Receives all changes of one revision, without `prev_kv`. The store is already at `rev`, so a
    /// concurrent reader also sees these changes.
    fn changed(&self, rev: i64, events: &[Event]);
    /// Called when the store has been replaced by a snapshot and is at this revision.
    fn restored(&self, rev: i64);
}

pub struct Store {
    inner: Arc<Inner>,
    compactor: Compactor,
}

/// State shared with the compaction thread.
struct Inner {
    backend: Backend,
    lessor: Arc<Lessor>,
    options: Options,
    state: RwLock<State>,
    observer: OnceLock<Arc<dyn Observer>>,
    hashes: Mutex<CompactionHashes>,
}

impl Inner {
    fn state(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().expect("lock poisoned")
    }

    fn state_mut(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().expect("lock poisoned")
    }

    fn hashes(&self) -> MutexGuard<'_, CompactionHashes> {
        self.hashes.lock().expect("lock poisoned")
    }

    /// Whether the planted bug `hash-skips` is in effect: after a restart, hashes omit the first key-value pair.
    fn hash_skips(&self) -> bool {
        self.options.bugs.has(Bug::HashSkips) && self.backend.is_reopened()
    }

    /// Calls `each` with the stored key and value of every pair with `min <= revision < max`.
    fn scan(&self, min: i64, max: i64, mut each: impl FnMut(&[u8], &[u8])) {
        let mut next = Revision::main(min.max(0));
        let end = Revision::main(max.max(0)).to_key();
        loop {
            let pairs = self
                .backend
                .range(BUCKET, &next.to_key(), Some(&end), CHUNK);
            for (key, value) in &pairs {
                each(key, value);
                next = decode_key(key).next();
            }
            if pairs.len() < CHUNK {
                return;
            }
        }
    }
}

impl Store {
    /// Loads the current revision, the index and the keys' leases from the backend, and resumes an
    /// unfinished compaction.
    pub fn open(backend: Backend, lessor: Arc<Lessor>, options: Options) -> Arc<Self> {
        let inner = Arc::new(Inner {
            backend,
            lessor,
            options,
            state: RwLock::default(),
            observer: OnceLock::new(),
            hashes: Mutex::default(),
        });
        let store = Arc::new(Self {
            compactor: Compactor::start(Arc::clone(&inner)),
            inner,
        });
        store.read_backend();
        store
    }

    fn read_backend(&self) {
        let unfinished = restore::restore(&self.inner, &mut self.inner.state_mut());
        if let Some(rev) = unfinished {
            match self.compact(rev) {
                Ok(_) => crate::info!("resume scheduled compaction", "revision": rev),
                Err(error) => {
                    crate::warning!("compaction encountered error", "error": error.message());
                }
            }
        }
    }

    /// Sets the observer of changes. Call this once, before the first write.
    pub fn observe(&self, observer: Arc<dyn Observer>) {
        let first = self.inner.observer.set(observer).is_ok();
        assert!(first, "the store already has an observer");
    }

    /// The current revision, which is 1 for an empty store.
    pub fn rev(&self) -> i64 {
        self.inner.state().rev
    }

    /// The revision up to which history is compacted; -1 before the first compaction.
    pub fn compact_rev(&self) -> i64 {
        self.inner.state().compact_rev
    }

    /// Reads a range. As in etcd, `end` is empty for a single key and `[0]` for all keys from `key` on.
    /// Fails with [`Error::Compacted`], [`Error::FutureRev`].
    pub fn range(
        &self,
        key: &[u8],
        end: &[u8],
        options: RangeOptions,
    ) -> Result<RangeResult, Error> {
        let began = Instant::now();
        loop {
            let state = self.inner.state();
            let fetch = |keys: &[[u8; 17]]| self.inner.backend.get_all(BUCKET, keys);
            match state.read(Keys { key, end }, options, state.rev, fetch) {
                Ok(result) => return Ok(result),
                Err(ReadError::Rejected(error)) => return Err(error),
                Err(ReadError::Missing(revision)) => {
                    let replaced = state.generation != self.inner.backend.generation();
                    if !replaced || began.elapsed() > RESTORE_TIMEOUT {
                        missing(revision);
                    }
                }
            }
            // The database has been replaced, but the index has not been rebuilt yet.
            drop(state);
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Returns the changes to keys in the range with `min <= revision < max` (`max` 0: no limit), in order and
    /// without `prev_kv`. The `kv` of a deletion has only the key and mod revision.
    ///
    /// A compaction or snapshot may interfere with the call. The result is complete if
    /// [`compact_rev`](Self::compact_rev) is still at most `min` afterwards.
    pub fn changes(&self, key: &[u8], end: &[u8], min: i64, max: i64) -> Vec<Event> {
        let keys = Keys { key, end };
        self.with_stable_generation(|| {
            let (next, generation) = {
                let state = self.inner.state();
                (state.rev + 1, state.generation)
            };
            let max = if max > 0 { max.min(next) } else { next };
            (generation, self.changes_once(keys, min, max))
        })
    }

    fn changes_once(&self, keys: Keys<'_>, min: i64, max: i64) -> Vec<Event> {
        let mut events = Vec::new();
        self.inner.scan(min, max, |stored, value| {
            let mut kv = decode(value);
            if !keys.contains(&kv.key) {
                return;
            }
            let kind = if is_tombstone(stored) {
                kv.mod_revision = decode_key(stored).main;
                EventType::Delete
            } else {
                EventType::Put
            };
            events.push(Event {
                r#type: kind.into(),
                kv: Some(kv),
                prev_kv: None,
            });
        });
        events
    }

    /// Retries `read` until it has not raced with a snapshot that replaces the database. `read` returns the backend
    /// generation (the count of replacements) that it saw, which is outdated between [`Backend::replace`] and
    /// [`Store::restore`].
    fn with_stable_generation<R>(&self, read: impl Fn() -> (u64, R)) -> R {
        let began = Instant::now();
        loop {
            let (generation, result) = read();
            if generation == self.inner.backend.generation() {
                return result;
            }
            if began.elapsed() > RESTORE_TIMEOUT {
                crate::fatal!("the database was replaced but not reloaded");
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    pub fn write(&self) -> WriteTxn<'_> {
        WriteTxn::begin(&self.inner)
    }

    /// Compacts up to `rev`. Older revisions become unreadable at once, and a background thread deletes
    /// them in batches. The receiver is signalled when they are deleted, or gets an error if the store is
    /// dropped or replaced first.
    /// Fails with [`Error::Compacted`], [`Error::FutureRev`].
    pub fn compact(&self, rev: i64) -> Result<oneshot::Receiver<()>, Error> {
        let inner = &self.inner;
        let mut batch = inner.backend.batch();
        let previous_finished =
            restore::marker(inner, SCHEDULED) == restore::marker(inner, FINISHED);
        let (previous, generation) = {
            let mut state = inner.state_mut();
            if rev <= state.compact_rev {
                return Err(Error::Compacted);
            }
            if rev > state.rev {
                return Err(Error::FutureRev);
            }
            let previous = std::mem::replace(&mut state.compact_rev, rev);
            (previous, state.generation)
        };
        batch.put(Bucket::Meta, SCHEDULED, &Revision::main(rev).to_key());
        drop(batch);
        fail_point!("compactBeforeCommitScheduledCompact");
        inner.backend.force_commit();
        fail_point!("compactAfterCommitScheduledCompact");
        let (done, receiver) = oneshot::channel();
        self.compactor.schedule(CompactionJob {
            rev,
            previous,
            previous_finished,
            generation,
            done,
        });
        Ok(receiver)
    }

    /// Returns a receiver that is signalled when all scheduled compactions have ended.
    pub fn compacted(&self) -> oneshot::Receiver<()> {
        self.compactor.idle()
    }

    /// Hashes the uncompacted pairs up to `rev` (0: the current revision), with the same result as etcd 3.5.
    /// For the revision of a recent compaction, returns the hash that the compaction computed.
    /// Fails with [`Error::Compacted`], [`Error::FutureRev`].
    pub fn hash_kv(&self, rev: i64) -> Result<KvHash, Error> {
        self.with_stable_generation(|| self.hash_once(rev))
    }

    /// Makes one attempt to compute HashKV. Also returns the backend generation, so that the caller can retry if a
    /// snapshot replaced the database meanwhile.
    fn hash_once(&self, rev: i64) -> (u64, Result<KvHash, Error>) {
        let inner = &self.inner;
        let known = inner.hashes().get(rev);
        // No compaction can start while this lock is held, and a running one only removes unhashed revisions.
        let state = inner.state();
        if let Some(known) = known {
            return (state.generation, Ok(known.to_kv_hash(state.rev)));
        }
        if rev > 0 && rev < state.compact_rev {
            return (state.generation, Err(Error::Compacted));
        }
        if rev > state.rev {
            return (state.generation, Err(Error::FutureRev));
        }
        let rev = if rev == 0 { state.rev } else { rev };
        let keep = state.index.keep(rev);
        let mut hasher = Hasher::new(state.compact_rev, rev, &keep, inner.hash_skips());
        inner.scan(0, rev.max(-1) + 1, |key, value| {
            hasher.write(key, value, decode_key(key));
        });
        (state.generation, Ok(hasher.finish().to_kv_hash(state.rev)))
    }

    /// Reloads the in-memory state after [`Backend::replace`].
    pub fn restore(&self) {
        self.read_backend();
        if let Some(observer) = self.inner.observer.get() {
            observer.restored(self.rev());
        }
    }
}

/// Exits the process: the database lacks a revision that is in the index, so no read can be trusted.
fn missing(revision: Revision) -> ! {
    crate::fatal!(
        "range failed to find revision pair",
        "revision-main": revision.main,
        "revision-sub": revision.sub,
    )
}
