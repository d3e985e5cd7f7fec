//! Remembers the latest acknowledged writes, to tell whether a watch still has events to receive.

use std::collections::VecDeque;
use std::ops::{RangeBounds as _, RangeInclusive};
use std::sync::Mutex;

use checker::history::{Bytes, EventKind, Request, Response, TxnOp, WatchRequest};
use checker::model::bounds;

const EVENTS_MAX: usize = 4_096;

/// The revision, kind and key of events that certainly occurred. Deletes are left out if they were part of a range
/// delete or a transaction, or were caused by a client's lease.
#[derive(Debug, Default)]
pub(crate) struct RecentWrites(Mutex<VecDeque<(i64, EventKind, Bytes)>>);

impl RecentWrites {
    /// Adds an event that no single response shows, such as the delete of a revoked lease's key.
    pub(crate) fn add_event(&self, revision: i64, kind: EventKind, key: &Bytes) {
        if let Ok(mut events) = self.0.lock() {
            if events.len() == EVENTS_MAX {
                events.pop_front();
            }
            events.push_back((revision, kind, key.clone()));
        }
    }

    pub(crate) fn add(&self, request: &Request, response: &Response) {
        match (request, response) {
            (Request::Put(put), Response::Put(done)) => {
                self.add_event(done.header.revision, EventKind::Put, &put.key)
            }
            (Request::Delete(delete), Response::Delete(done))
                if done.deleted > 0 && delete.range_end.is_empty() =>
            {
                self.add_event(done.header.revision, EventKind::Delete, &delete.key);
            }
            (Request::Txn(txn), Response::Txn(done)) => {
                for op in txn.taken(done) {
                    if let TxnOp::Put(put) = op {
                        self.add_event(done.header.revision, EventKind::Put, &put.key);
                    }
                }
            }
            _ => {}
        }
    }

    /// The highest revision of a recent write that matches the watch's range and filters.
    pub(super) fn last_for(
        &self,
        watch: &WatchRequest,
        revisions: RangeInclusive<i64>,
    ) -> Option<i64> {
        let keys = bounds(&watch.key, &watch.range_end)?;
        let events = self.0.lock().ok()?;
        let wanted = events.iter().filter(|(revision, kind, key)| {
            let is_filtered = match kind {
                EventKind::Put => watch.filter_put,
                EventKind::Delete => watch.filter_delete,
            };
            revisions.contains(revision) && !is_filtered && keys.contains(key)
        });
        wanted.map(|(revision, ..)| *revision).max()
    }
}

#[cfg(test)]
mod tests {
    use checker::history::{PutRequest, PutResponse};

    use super::*;

    #[test]
    fn only_writes_that_match_a_watch_are_expected_as_events() {
        let writes = RecentWrites::default();
        for (revision, key) in [(5, "a/1"), (6, "a/2"), (7, "b/1")] {
            let put = PutRequest {
                key: key.into(),
                ..PutRequest::default()
            };
            let mut done = PutResponse::default();
            done.header.revision = revision;
            writes.add(&Request::Put(put), &Response::Put(done));
        }
        let mut watch = WatchRequest {
            key: "a/".into(),
            range_end: "a0".into(),
            ..WatchRequest::default()
        };
        assert_eq!(writes.last_for(&watch, 1..=9), Some(6));
        assert_eq!(writes.last_for(&watch, 7..=9), None);
        watch.filter_put = true;
        assert_eq!(writes.last_for(&watch, 1..=9), None);
        writes.add_event(8, EventKind::Delete, &"a/1".into());
        assert_eq!(writes.last_for(&watch, 1..=9), Some(8));
    }
}
