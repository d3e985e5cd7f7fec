//! All watchers, by stream and ID, under one lock. The store must never be called while this lock is held,
//! because writers take it while holding the store's locks.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Condvar, Mutex, MutexGuard};

use api::pb::mvccpb::Event;
use tokio::sync::mpsc;

use super::watcher::{SyncState, Watcher};
use super::{Delivery, WatchSpec};
use crate::bugs::{Bug, Bugs};
use crate::harm;
use crate::mvcc::Observer;

/// The number of revisions after which the planted bug `watch-silent` stops delivering events to a watch.
const SILENT_AFTER: i64 = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CreateError {
    EmptyRange,
    DuplicateId,
}

impl CreateError {
    pub(super) fn reason(self) -> &'static str {
        match self {
            Self::EmptyRange => "mvcc: watcher range is empty",
            Self::DuplicateId => "mvcc: duplicate watch ID provided on the WatchStream",
        }
    }
}

/// A section of history: every change with `from <= revision < end`.
#[derive(Debug)]
pub(super) struct Window {
    pub(super) from: i64,
    pub(super) end: i64,
    /// The store's revision when this section of history was read. `end` is at most `rev + 1`.
    pub(super) rev: i64,
    /// The compaction revision after this section of history was read. Changes below it may be missing.
    pub(super) compact_rev: i64,
    pub(super) events: Vec<Event>,
}

impl Window {
    fn count_at_compaction(&self) -> usize {
        let kvs = self.events.iter().filter_map(|event| event.kv.as_ref());
        kvs.filter(|kv| kv.mod_revision == self.compact_rev).count()
    }
}

/// The watchers, and the condition variable that wakes the background threads.
pub(super) struct WatcherGroup {
    state: Mutex<State>,
    pub(super) wakeup: Condvar,
}

pub(super) struct State {
    /// The last revision whose events the store has passed to the watchers.
    notified: i64,
    watchers: BTreeMap<(u64, i64), Watcher>,
    /// For each stream, the first watch ID to try when the client does not choose one.
    next_ids: BTreeMap<u64, i64>,
    pub(super) stopped: bool,
    bugs: Bugs,
}

impl WatcherGroup {
    pub(super) fn new(rev: i64, bugs: Bugs) -> Self {
        let state = State {
            notified: rev,
            watchers: BTreeMap::new(),
            next_ids: BTreeMap::new(),
            stopped: false,
            bugs,
        };
        Self {
            state: Mutex::new(state),
            wakeup: Condvar::new(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }

    pub(super) fn wake(&self) {
        self.wakeup.notify_all();
    }

    pub(super) fn stop(&self) {
        self.lock().stopped = true;
        self.wake();
    }
}

impl Observer for WatcherGroup {
    fn changed(&self, rev: i64, events: &[Event]) {
        let mut state = self.lock();
        state.notified = rev;
        harm::compare_event_count(rev, events.len());
        let mut victims = false;
        let silent = state.bugs.has(Bug::WatchSilent);
        for watcher in state.watchers.values_mut() {
            // Planted watch-silent: the correct code notifies every synced watcher.
            if silent && rev > watcher.min_rev + SILENT_AFTER {
                if watcher.sync_state == SyncState::Synced && !watcher.pick(events).is_empty() {
                    harm::record("a watch gets no more events");
                }
                continue;
            }
            if watcher.sync_state == SyncState::Synced {
                let picked = watcher.pick(events);
                if watcher.offer(rev, picked) {
                    watcher.min_rev = rev + 1;
                    victims = true;
                }
            }
        }
        if victims {
            self.wake();
        }
    }

    fn restored(&self, rev: i64) {
        let mut state = self.lock();
        let State { notified, bugs, .. } = *state;
        for watcher in state.watchers.values_mut() {
            if watcher.sync_state == SyncState::Synced {
                // Planted #15271: a synced watcher restarts from the revision at which it became synced.
                // The correct code resumes after the last delivered revision.
                if !bugs.has(Bug::WatchRepeats) {
                    watcher.min_rev = watcher.min_rev.max(notified + 1);
                }
                watcher.sync_state = SyncState::Unsynced;
            }
        }
        state.notified = rev;
        self.wake();
    }
}

impl State {
    /// Adds a watch and returns its ID. `rev` is the store's current revision.
    pub(super) fn add(
        &mut self,
        stream: u64,
        id: i64,
        spec: &WatchSpec,
        rev: i64,
        to: &mpsc::Sender<Delivery>,
    ) -> Result<i64, CreateError> {
        if !spec.end.is_empty() && spec.end != [0] && spec.key >= spec.end {
            return Err(CreateError::EmptyRange);
        }
        let id = if id == 0 {
            let next = self.next_ids.entry(stream).or_default();
            while self.watchers.contains_key(&(stream, *next)) {
                *next += 1;
            }
            *next += 1;
            *next - 1
        } else if self.watchers.contains_key(&(stream, id)) {
            return Err(CreateError::DuplicateId);
        } else {
            id
        };
        let min_rev = match spec.start_rev {
            0 => rev + 1,
            start => start,
        };
        let mut watcher = Watcher::new(id, spec, min_rev, to.clone());
        watcher.update_sync_state(self.notified);
        self.watchers.insert((stream, id), watcher);
        Ok(id)
    }

    pub(super) fn remove(&mut self, stream: u64, id: i64) -> bool {
        self.watchers.remove(&(stream, id)).is_some()
    }

    pub(super) fn remove_stream(&mut self, stream: u64) {
        self.next_ids.remove(&stream);
        self.watchers.retain(|(of, _), _| *of != stream);
    }

    /// Sends a progress notification if all these watches of a stream are synced.
    pub(super) fn progress_if_synced(
        &self,
        stream: u64,
        ids: RangeInclusive<i64>,
        response_id: i64,
    ) {
        let notified = self.notified;
        let keys = (stream, *ids.start())..=(stream, *ids.end());
        let mut watchers = self.watchers.range(keys).map(|(_, watcher)| watcher);
        // A watcher that caught up from history may be ahead of the last notified revision.
        let synced = |watcher: &Watcher| {
            watcher.sync_state == SyncState::Synced
                && watcher.start_rev <= notified
                && watcher.min_rev <= notified + 1
        };
        let Some(first) = watchers.next() else { return };
        if synced(first) && watchers.all(synced) {
            let progress = Delivery::Progress {
                watch_id: response_id,
                rev: notified,
            };
            // As in etcd, drop the notification if the stream is full: its queued events also show progress.
            let _ = first.send(progress);
        }
    }

    pub(super) fn has_unsynced(&self) -> bool {
        self.any(|sync_state| *sync_state == SyncState::Unsynced)
    }

    pub(super) fn has_victims(&self) -> bool {
        self.any(|sync_state| matches!(sync_state, SyncState::Victim(_)))
    }

    fn any(&self, is: impl Fn(&SyncState) -> bool) -> bool {
        self.watchers
            .values()
            .any(|watcher| is(&watcher.sync_state))
    }

    fn unsynced(&mut self) -> impl Iterator<Item = &mut Watcher> {
        self.watchers
            .values_mut()
            .filter(|watcher| watcher.sync_state == SyncState::Unsynced)
    }

    /// Cancels the watchers whose next revision is compacted.
    pub(super) fn cancel_compacted(&mut self, compact_rev: i64) {
        let State { notified, bugs, .. } = *self;
        for watcher in self.unsynced() {
            if watcher.min_rev >= compact_rev {
                continue;
            }
            let canceled = Delivery::Compacted {
                watch_id: watcher.id,
                compact_rev,
            };
            match watcher.send(canceled) {
                Ok(()) => watcher.sync_state = SyncState::Compacted,
                // Planted #17529: the watcher skips to the current revision. The correct code leaves it
                // unsynced, and cancels it once the stream has room.
                Err(_) if bugs.has(Bug::WatchSkips) => {
                    harm::record("a watch skips compacted events");
                    watcher.min_rev = notified + 1;
                    watcher.sync_state = SyncState::Synced;
                }
                Err(_) => {}
            }
        }
    }

    /// The lowest revision that an unsynced watcher needs, ignoring compacted watchers.
    pub(super) fn read_from(&mut self, compact_rev: i64) -> Option<i64> {
        self.unsynced()
            .map(|watcher| watcher.min_rev)
            .filter(|rev| *rev >= compact_rev)
            .min()
    }

    /// Offers a window of history to the unsynced watchers. Returns whether any made progress.
    pub(super) fn offer_window(&mut self, window: &Window) -> bool {
        let State { notified, bugs, .. } = *self;
        let mut progressed = false;
        for watcher in self.unsynced() {
            if watcher.min_rev > window.rev {
                // Planted #20221: the watcher starts at the current revision. The correct code keeps
                // its future start revision.
                if bugs.has(Bug::WatchEarly) {
                    watcher.min_rev = window.rev + 1;
                }
                watcher.update_sync_state(notified);
                progressed = true;
            } else if watcher.min_rev >= window.from.max(window.compact_rev)
                && watcher.min_rev < window.end
            {
                if watcher.min_rev == window.compact_rev {
                    harm::compare_event_count(window.compact_rev, window.count_at_compaction());
                }
                let picked = watcher.pick(&window.events);
                watcher.min_rev = window.end;
                if !watcher.offer(window.rev, picked) {
                    watcher.update_sync_state(notified);
                }
                progressed = true;
            }
        }
        progressed
    }

    /// Retries the deliveries to watchers whose stream was full. Returns whether any succeeded. The watcher that is furthest
    /// behind comes first, so that none starves on a stream that stays full.
    pub(super) fn retry_victims(&mut self) -> bool {
        let notified = self.notified;
        let mut progressed = false;
        let mut watchers: Vec<_> = self.watchers.values_mut().collect();
        watchers.sort_by_key(|watcher| watcher.min_rev);
        for watcher in watchers {
            match std::mem::replace(&mut watcher.sync_state, SyncState::Unsynced) {
                SyncState::Victim(delivery) => match watcher.send(delivery) {
                    Ok(()) => {
                        watcher.update_sync_state(notified);
                        progressed = true;
                    }
                    Err(delivery) => watcher.sync_state = SyncState::Victim(delivery),
                },
                sync_state => watcher.sync_state = sync_state,
            }
        }
        progressed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_watch_gets_its_turn_on_a_stream_that_stays_full() {
        let group = WatcherGroup::new(1, Bugs::default());
        let (to, mut from) = mpsc::channel(1);
        let spec = WatchSpec {
            end: vec![0],
            ..WatchSpec::default()
        };
        for _ in 0..3 {
            group.lock().add(0, 0, &spec, 1, &to).expect("added");
        }
        let mut served = Vec::new();
        for rev in 2..8 {
            let kv = api::pb::mvccpb::KeyValue {
                key: b"k".to_vec(),
                mod_revision: rev,
                ..Default::default()
            };
            let event = Event {
                kv: Some(kv),
                ..Event::default()
            };
            group.changed(rev, &[event]);
            if let Ok(Delivery::Events { watch_id, .. }) = from.try_recv() {
                served.push(watch_id);
            }
            group.lock().retry_victims();
        }
        assert_eq!(served[..3], [0, 1, 2]);
    }

    #[test]
    fn progress_does_not_fall_behind_events_that_were_read_ahead() {
        let group = WatcherGroup::new(1, Bugs::default());
        let (to, mut from) = mpsc::channel(8);
        let spec = WatchSpec {
            start_rev: 1,
            ..WatchSpec::default()
        };
        let mut state = group.lock();
        let id = state.add(0, 0, &spec, 1, &to).expect("added");
        // The store is at revision 2, and the group has not been notified yet.
        state.offer_window(&Window {
            from: 1,
            end: 3,
            rev: 2,
            compact_rev: 0,
            events: Vec::new(),
        });
        state.progress_if_synced(0, id..=id, id);
        drop(state);
        assert!(from.try_recv().is_err(), "progress to revision 1");
        group.changed(2, &[]);
        group.lock().progress_if_synced(0, id..=id, id);
        let progress = Delivery::Progress {
            watch_id: id,
            rev: 2,
        };
        assert_eq!(from.try_recv(), Ok(progress));
    }
}
