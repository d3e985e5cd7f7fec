//! Remembers the latest changes of keys, to tell whether a watch still has events to receive.
//!
//! A response does not name the keys that a range delete, a revocation or an expiry has removed. So this also remembers the
//! keys that were put, and the deletes that any watch has received.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{RangeBounds as _, RangeInclusive};
use std::sync::{Mutex, MutexGuard, PoisonError};

use checker::history::{
    Bytes, DeleteRequest, DeleteResponse, Event, EventKind, PutRequest, Request, Response, TxnOp,
    TxnOpResponse, TxnRequest, TxnResponse, WatchRequest,
};
use checker::model::bounds;

/// How many events of each kind are remembered, and how many keys.
const EVENTS_MAX: usize = 4_096;

#[derive(Debug, Default)]
pub(crate) struct RecentWrites(Mutex<Changes>);

#[derive(Debug, Default)]
struct Changes {
    /// Each key has an event of this kind at the revision or, if the exact one is unknown, later.
    puts: BTreeSet<(i64, Bytes)>,
    deletes: BTreeSet<(i64, Bytes)>,
    /// The keys that are not known to be deleted.
    live: BTreeMap<Bytes, LastPut>,
}

#[derive(Clone, Copy, Debug, Default)]
struct LastPut {
    revision: i64,
    lease: i64,
}

impl RecentWrites {
    fn changes(&self) -> MutexGuard<'_, Changes> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add(&self, request: &Request, response: &Response) {
        let revision = response.header().map_or(0, |header| header.revision);
        match (request, response) {
            (Request::Put(put), _) => self.changes().add_put(revision, put),
            (Request::Delete(delete), Response::Delete(done)) => {
                self.changes().add_delete(revision, delete, done);
            }
            (Request::Txn(txn), Response::Txn(done)) => self.changes().add_txn(revision, txn, done),
            (Request::LeaseRevoke { id }, _) => {
                self.changes()
                    .remove_keys(revision, |_, put| put.lease == *id);
            }
            _ => {}
        }
    }

    /// Adds the deletes among the events that a watch has received.
    pub(super) fn add_delivered(&self, events: &[Event]) {
        for event in events
            .iter()
            .filter(|event| event.kind == EventKind::Delete)
        {
            let mut changes = self.changes();
            remember(&mut changes.deletes, event.kv.mod_revision, &event.kv.key);
        }
    }

    /// Whether one of these revisions has an event that matches the watch's range and filters.
    pub(super) fn has_event_for(
        &self,
        watch: &WatchRequest,
        revisions: RangeInclusive<i64>,
    ) -> bool {
        let Some(keys) = bounds(&watch.key, &watch.range_end) else {
            return false;
        };
        let has_event = |events: &BTreeSet<(i64, Bytes)>| {
            let later = events.range((*revisions.start(), Bytes::EMPTY)..);
            let mut within = later.take_while(|(revision, _)| revisions.contains(revision));
            within.any(|(_, key)| keys.contains(key))
        };
        let changes = self.changes();
        !watch.filter_put && has_event(&changes.puts)
            || !watch.filter_delete && has_event(&changes.deletes)
    }
}

impl Changes {
    fn add_put(&mut self, revision: i64, put: &PutRequest) {
        remember(&mut self.puts, revision, &put.key);
        let last = self.live.entry(put.key.clone()).or_default();
        // Responses can arrive in any order.
        if revision > last.revision {
            last.revision = revision;
            if !put.ignore_lease {
                last.lease = put.lease;
            }
        }
        if self.live.len() > EVENTS_MAX {
            self.live.pop_first();
        }
    }

    fn add_delete(&mut self, revision: i64, delete: &DeleteRequest, done: &DeleteResponse) {
        if done.deleted == 0 {
            return;
        }
        if delete.range_end.is_empty() {
            remember(&mut self.deletes, revision, &delete.key);
        } else if let Some(keys) = bounds(&delete.key, &delete.range_end) {
            self.remove_keys(revision, |key, _| keys.contains(key));
        }
    }

    fn add_txn(&mut self, revision: i64, txn: &TxnRequest, done: &TxnResponse) {
        for pair in txn.taken(done).iter().zip(&done.responses) {
            match pair {
                (TxnOp::Put(put), _) => self.add_put(revision, put),
                (TxnOp::Delete(delete), TxnOpResponse::Delete(done)) => {
                    self.add_delete(revision, delete, done);
                }
                (TxnOp::Txn(nested), TxnOpResponse::Txn(done)) => {
                    self.add_txn(revision, nested, done);
                }
                _ => {}
            }
        }
    }

    /// Notes that some keys are gone by `revision`. Something else may have deleted them first, at any time after their puts.
    fn remove_keys(&mut self, revision: i64, is_gone: impl Fn(&Bytes, LastPut) -> bool) {
        self.live.retain(|key, put| {
            let is_deleted = put.revision < revision && is_gone(key, *put);
            if is_deleted {
                remember(&mut self.deletes, put.revision + 1, key);
            }
            !is_deleted
        });
    }
}

fn remember(events: &mut BTreeSet<(i64, Bytes)>, revision: i64, key: &Bytes) {
    events.insert((revision, key.clone()));
    if events.len() > EVENTS_MAX {
        events.pop_first();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn header(revision: i64) -> Value {
        json!({"cluster_id": "1", "member_id": "1", "revision": revision, "raft_term": "2"})
    }

    fn add(writes: &RecentWrites, request: Value, response: Value) {
        let request = serde_json::from_value(request).unwrap();
        writes.add(&request, &serde_json::from_value(response).unwrap());
    }

    /// `a/1` has the lease 7.
    fn three_puts() -> RecentWrites {
        let writes = RecentWrites::default();
        for (revision, key, lease) in [(5, "a/1", "7"), (6, "a/2", "0"), (7, "b/1", "8")] {
            let put = json!({"op": "put", "key": key, "value": "v", "lease": lease});
            add(
                &writes,
                put,
                json!({"op": "put", "header": header(revision)}),
            );
        }
        writes
    }

    fn watch(filter_put: bool) -> WatchRequest {
        WatchRequest {
            key: "a/".into(),
            range_end: "a0".into(),
            filter_put,
            ..WatchRequest::default()
        }
    }

    #[test]
    fn only_writes_that_match_a_watch_are_expected_as_events() {
        let writes = three_puts();
        assert!(writes.has_event_for(&watch(false), 6..=9));
        assert!(!writes.has_event_for(&watch(false), 7..=9));
        assert!(!writes.has_event_for(&watch(true), 1..=9));
    }

    #[test]
    fn every_kind_of_delete_is_expected() {
        let range = |key, end| json!({"op": "delete", "key": key, "range_end": end});
        let deleted = json!({"op": "delete", "header": header(8), "deleted": 1});
        let txn = |op: &Value| json!({"op": "txn", "compare": [], "success": [op], "failure": []});
        let done = |op: &Value| json!({"op": "txn", "header": header(8), "succeeded": true, "responses": [op]});
        let revoke = |id| json!({"op": "lease_revoke", "id": id});
        let revoked = json!({"op": "lease_revoke", "header": header(8)});
        for (request, response, is_expected) in [
            (range("a/1", ""), deleted.clone(), true),
            (range("a", "c"), deleted.clone(), true),
            (range("b", "c"), deleted.clone(), false),
            (txn(&txn(&range("a", "c"))), done(&done(&deleted)), true),
            (revoke("7"), revoked.clone(), true),
            (revoke("8"), revoked, false),
        ] {
            let writes = three_puts();
            add(&writes, request.clone(), response);
            assert_eq!(
                writes.has_event_for(&watch(true), 1..=9),
                is_expected,
                "{request}"
            );
            assert!(!writes.has_event_for(&watch(true), 9..=9), "{request}");
        }
    }
}
