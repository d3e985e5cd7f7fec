//! Watchers: synced ones are notified by the writer, unsynced ones catch up from the backend, as
//! in etcd's server/mvcc/watchable_store.go.
//!
//! A watcher is in one of four states. *Synced*: it has all events up to the last notified revision.
//! *Unsynced*: a background thread reads history for it, one window at a time. *Victim*: its stream was
//! full, and another thread retries its last batch. *Compacted*: it was cancelled by a compaction, and
//! keeps its ID until the client also cancels it.
//!
//! Each stream has one bounded, ordered channel, so nothing can overtake events. A slow reader uses at most
//! a full channel plus one batch per watch.

mod catch_up;
mod group;
mod watcher;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use api::pb::mvccpb::Event;
use tokio::sync::mpsc;

use crate::bugs::Bugs;
use crate::mvcc::Store;
use group::WatcherGroup;

/// The capacity of a stream's channel (etcd's `chanBufLen`).
pub const STREAM_BUFFER: usize = 128;

#[derive(Clone, Debug, Default)]
pub struct WatchSpec {
    /// The first or only key. An empty key means the smallest key.
    pub key: Vec<u8>,
    /// The end of the range: empty for a single key, `[0]` for all keys from `key` on.
    pub end: Vec<u8>,
    /// The first revision to deliver; 0 means the next revision.
    pub start_rev: i64,
    pub prev_kv: bool,
    pub progress_notify: bool,
    pub fragment: bool,
    pub no_put: bool,
    pub no_delete: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Delivery {
    /// A watch was created while the store was at `rev`.
    Created {
        watch_id: i64,
        rev: i64,
        prev_kv: bool,
        progress_notify: bool,
        fragment: bool,
    },
    Refused {
        rev: i64,
        reason: String,
    },
    /// The watch's events, oldest first and without `prev_kv`. A revision is never split across deliveries.
    Events {
        watch_id: i64,
        rev: i64,
        events: Vec<Event>,
    },
    /// All events up to `rev` have been delivered to this watch or, if the watch ID is -1, to every watch of the
    /// stream.
    Progress {
        watch_id: i64,
        rev: i64,
    },
    /// The watch was cancelled because its next revision is compacted.
    Compacted {
        watch_id: i64,
        compact_rev: i64,
    },
    Canceled {
        watch_id: i64,
        rev: i64,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Closed;

pub struct Hub {
    store: Arc<Store>,
    group: Arc<WatcherGroup>,
    streams: AtomicU64,
    progress_interval: Duration,
    bugs: Bugs,
    threads: Vec<JoinHandle<()>>,
}

impl Hub {
    /// Subscribes to the store's changes, and starts the threads that let unsynced watchers catch up.
    pub fn new(store: Arc<Store>, progress_interval: Duration, bugs: Bugs) -> Arc<Self> {
        let group = Arc::new(WatcherGroup::new(store.rev(), bugs));
        store.observe(group.clone());
        let threads = catch_up::start(&store, &group);
        Arc::new(Self {
            store,
            group,
            streams: AtomicU64::new(0),
            progress_interval,
            bugs,
            threads,
        })
    }

    pub fn stream(self: &Arc<Self>) -> (Stream, mpsc::Receiver<Delivery>) {
        let (to, from) = mpsc::channel(STREAM_BUFFER);
        let stream = Stream {
            hub: self.clone(),
            number: self.streams.fetch_add(1, Ordering::Relaxed),
            to,
        };
        (stream, from)
    }

    /// The interval between progress notifications for idle watches that requested them.
    pub fn progress_interval(&self) -> Duration {
        self.progress_interval
    }

    pub fn store(&self) -> &Arc<Store> {
        &self.store
    }

    pub fn bugs(&self) -> Bugs {
        self.bugs
    }
}

impl Drop for Hub {
    fn drop(&mut self) {
        self.group.stop();
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                crate::warning!("a watch thread panicked");
            }
        }
    }
}

/// A stream of watches; dropping it cancels them all.
pub struct Stream {
    hub: Arc<Hub>,
    number: u64,
    to: mpsc::Sender<Delivery>,
}

impl Stream {
    /// Adds a watch with this ID, or with a generated ID if `id` is 0. The response,
    /// [`Delivery::Created`] or [`Delivery::Refused`], is delivered before the watch's first event.
    /// Waits while the stream is full.
    pub async fn watch(&self, id: i64, spec: WatchSpec) -> Result<(), Closed> {
        let permit = self.to.reserve().await.map_err(|_| Closed)?;
        let rev = self.hub.store.rev();
        let mut state = self.hub.group.lock();
        let response = match state.add(self.number, id, &spec, rev, &self.to) {
            Ok(watch_id) => Delivery::Created {
                watch_id,
                rev,
                prev_kv: spec.prev_kv,
                progress_notify: spec.progress_notify,
                fragment: spec.fragment,
            },
            Err(error) => Delivery::Refused {
                rev,
                reason: error.reason().to_owned(),
            },
        };
        permit.send(response);
        drop(state);
        self.hub.group.wake();
        Ok(())
    }

    /// Delivers the rejection of a watch that failed an earlier check, such as the permission check.
    pub async fn refuse(&self, reason: String) -> Result<(), Closed> {
        let rev = self.hub.store.rev();
        let refused = Delivery::Refused { rev, reason };
        self.to.send(refused).await.map_err(|_| Closed)
    }

    /// Cancels a watch, and delivers [`Delivery::Canceled`] after its queued events. An unknown ID is
    /// ignored, as in etcd.
    pub async fn cancel(&self, watch_id: i64) -> Result<(), Closed> {
        if !self.hub.group.lock().remove(self.number, watch_id) {
            return Ok(());
        }
        let rev = self.hub.store.rev();
        let canceled = Delivery::Canceled { watch_id, rev };
        self.to.send(canceled).await.map_err(|_| Closed)
    }

    /// Delivers [`Delivery::Progress`] for the whole stream if all its watches are synced (etcd's
    /// `RequestProgressAll`). As in releases after 3.5.16, nothing is sent while a watch starts at a
    /// future revision.
    pub fn progress_all(&self) {
        self.progress_of(i64::MIN..=i64::MAX, -1);
    }

    /// Like [`Self::progress_all`], for a single watch.
    pub fn progress(&self, watch_id: i64) {
        self.progress_of(watch_id..=watch_id, watch_id);
    }

    fn progress_of(&self, ids: RangeInclusive<i64>, response_id: i64) {
        fail::fail_point!("beforeProgressIfSync");
        self.hub
            .group
            .lock()
            .progress_if_synced(self.number, ids, response_id);
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.hub.group.lock().remove_stream(self.number);
    }
}
