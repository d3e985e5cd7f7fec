//! The state of one watch: its request and its progress.

use api::pb::mvccpb::Event;
use api::pb::mvccpb::event::EventType;
use tokio::sync::mpsc;

use super::{Delivery, WatchSpec};
use crate::harm;
use crate::mvcc::Keys;

#[derive(Debug, PartialEq)]
pub(super) enum SyncState {
    /// The watcher has all events up to the last revision that the store has announced.
    Synced,
    /// The watcher must catch up from history.
    Unsynced,
    /// The watcher's stream was full, so this delivery waits to be retried (a "victim" in etcd).
    Victim(Delivery),
    /// The watcher was cancelled because it fell behind a compaction.
    Compacted,
}

#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) id: i64,
    pub(super) start_rev: i64,
    /// The first revision whose events the watcher has not been offered yet. Kept up to date only while the watcher is
    /// not synced.
    pub(super) min_rev: i64,
    pub(super) sync_state: SyncState,
    /// The watcher may get only events after this revision.
    offered_rev: i64,
    key: Vec<u8>,
    end: Vec<u8>,
    no_put: bool,
    no_delete: bool,
    to: mpsc::Sender<Delivery>,
}

impl Watcher {
    pub(super) fn new(id: i64, spec: &WatchSpec, min_rev: i64, to: mpsc::Sender<Delivery>) -> Self {
        Self {
            id,
            start_rev: spec.start_rev,
            min_rev,
            sync_state: SyncState::Unsynced,
            offered_rev: min_rev.saturating_sub(1),
            key: spec.key.clone(),
            end: spec.end.clone(),
            no_put: spec.no_put,
            no_delete: spec.no_delete,
            to,
        }
    }

    /// Selects the events that match this watch's range and filters, and are not older than its next revision.
    pub(super) fn pick(&self, events: &[Event]) -> Vec<Event> {
        let wanted = |event: &&Event| {
            let passes_filter = match event.r#type() {
                EventType::Put => !self.no_put,
                EventType::Delete => !self.no_delete,
            };
            let kv = event.kv.as_ref();
            passes_filter
                && kv.is_some_and(|kv| kv.mod_revision >= self.min_rev && self.covers(&kv.key))
        };
        events.iter().filter(wanted).cloned().collect()
    }

    fn covers(&self, key: &[u8]) -> bool {
        let keys = Keys {
            key: &self.key,
            end: &self.end,
        };
        keys.contains(key)
    }

    /// Tries to send a delivery, and returns it if the stream is full. A closed stream counts as success,
    /// since it is about to be dropped.
    pub(super) fn send(&self, delivery: Delivery) -> Result<(), Delivery> {
        match self.to.try_send(delivery) {
            Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => Ok(()),
            Err(mpsc::error::TrySendError::Full(delivery)) => Err(delivery),
        }
    }

    /// Sends the events, if any. If the stream is full, the watcher keeps them, becomes a victim, and
    /// returns true.
    pub(super) fn offer(&mut self, rev: i64, events: Vec<Event>) -> bool {
        if events.is_empty() {
            return false;
        }
        let mut revisions = events
            .iter()
            .filter_map(|event| Some(event.kv.as_ref()?.mod_revision));
        if revisions
            .clone()
            .any(|revision| revision <= self.offered_rev)
        {
            harm::record("a watch gets an event twice, or one before its start");
        }
        self.offered_rev = revisions.next_back().unwrap_or(self.offered_rev);
        let watch_id = self.id;
        let delivery = Delivery::Events {
            watch_id,
            rev,
            events,
        };
        match self.send(delivery) {
            Ok(()) => false,
            Err(delivery) => {
                self.sync_state = SyncState::Victim(delivery);
                true
            }
        }
    }

    /// Marks the watcher as synced or unsynced, given the last notified revision.
    pub(super) fn update_sync_state(&mut self, notified: i64) {
        self.sync_state = if self.min_rev > notified {
            SyncState::Synced
        } else {
            SyncState::Unsynced
        };
    }
}
