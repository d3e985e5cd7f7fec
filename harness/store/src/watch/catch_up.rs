//! Two background threads: one reads history for unsynced watchers, and the other retries deliveries
//! to victims (watchers whose stream was full).

use std::io;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use super::group::{State, WatcherGroup, Window};
use crate::mvcc::Store;

const SYNC_PAUSE: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// The maximum number of revisions read at once for unsynced watchers (etcd's `watchBatchMaxRevs`).
const WINDOW_REVISIONS: i64 = 1000;
/// A batch of history for unsynced watchers also ends once it has this many bytes.
const WINDOW_BYTES: usize = 1 << 20;
/// The number of revisions per read from the store while a batch of history is collected for unsynced watchers.
const STEP: i64 = 50;

pub(super) fn start(store: &Arc<Store>, group: &Arc<WatcherGroup>) -> Vec<JoinHandle<()>> {
    let (for_sync, for_retry, store) = (group.clone(), group.clone(), store.clone());
    let sync = Builder::new()
        .name("watch-sync".into())
        .spawn(move || sync(&store, &for_sync));
    let retry = Builder::new()
        .name("watch-retry".into())
        .spawn(move || retry(&for_retry));
    let started: io::Result<Vec<_>> = [sync, retry].into_iter().collect();
    started
        .unwrap_or_else(|error| crate::fatal!("cannot start a thread", "error": error.to_string()))
}

/// Blocks a background thread until `has_work` is true. Returns false once the watcher group is stopped.
fn wait_for(group: &WatcherGroup, has_work: fn(&State) -> bool) -> bool {
    let mut state = group.lock();
    while !state.stopped && !has_work(&state) {
        state = group.wakeup.wait(state).expect("lock poisoned");
    }
    !state.stopped
}

fn sync(store: &Store, group: &WatcherGroup) {
    while wait_for(group, State::has_unsynced) {
        fail::fail_point!("beforeSyncWatchers");
        if pass(store, group) {
            // Watchers whose stream filled up are now victims, which the other thread must retry.
            group.wake();
        } else {
            pause(group, SYNC_PAUSE);
        }
    }
}

/// Reads one batch of history, starting at the watcher that is furthest behind. Returns whether any watcher made
/// progress.
fn pass(store: &Store, group: &WatcherGroup) -> bool {
    let compact_rev = store.compact_rev();
    let from = {
        let mut state = group.lock();
        state.cancel_compacted(compact_rev);
        state.read_from(compact_rev)
    };
    from.is_some_and(|from| {
        let window = read(store, from);
        group.lock().offer_window(&window)
    })
}

fn read(store: &Store, from: i64) -> Window {
    let rev = store.rev();
    let first = from.max(1);
    let (mut events, mut bytes, mut end) = (Vec::new(), 0, first);
    while end <= rev && end < first + WINDOW_REVISIONS && bytes < WINDOW_BYTES {
        let to = (end + STEP).min(rev + 1);
        let step = store.changes(&[0], &[0], end, to);
        let sizes = step.iter().filter_map(|event| event.kv.as_ref());
        bytes += sizes.map(|kv| kv.key.len() + kv.value.len()).sum::<usize>();
        events.extend(step);
        end = to;
    }
    Window {
        from,
        end,
        rev,
        compact_rev: store.compact_rev(),
        events,
    }
}

fn retry(group: &WatcherGroup) {
    while wait_for(group, State::has_victims) {
        fail::fail_point!("beforeMoveVictims");
        let mut state = group.lock();
        let moved = state.retry_victims();
        drop(state);
        if moved {
            group.wake();
        } else {
            pause(group, RETRY_PAUSE);
        }
    }
}

/// Sleeps for `time`, or until the group is stopped.
fn pause(group: &WatcherGroup, time: Duration) {
    let state = group.lock();
    let waited = group
        .wakeup
        .wait_timeout_while(state, time, |state| !state.stopped);
    drop(waited.expect("lock poisoned"));
}
