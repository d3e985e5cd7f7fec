//! Chooses the revision at which a client compacts: always that of one of its own puts.
//!
//! A store must keep the events of the compaction revision, for watches that start there. etcd before 3.4.34 and
//! 3.5.16 loses a delete at exactly that revision, even without faults
//! (<https://github.com/etcd-io/etcd/issues/18089>). With arbitrary compaction revisions, 2 of 85 runs on 3.4.23 hit
//! this bug, so no scenario could be expected to pass there. Compacting at a delete is a separate operation,
//! `compact_delete`, implemented in [`super::tombstone`].

use std::collections::VecDeque;

use checker::history::{Outcome, Request, Response};

/// Maximum number of put revisions to remember. The oldest are dropped first.
const RECENT_PUTS_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Compaction {
    /// Revisions of acknowledged puts, ascending, all above this client's last compaction.
    puts: VecDeque<i64>,
}

impl Compaction {
    /// Chooses a revision to compact at: that of the newest put at or below `newest`, or else of the oldest put. `None`
    /// if the client has made no put since its last compaction.
    pub(super) fn at(&self, newest: i64) -> Option<i64> {
        let below = self.puts.partition_point(|&put| put <= newest);
        self.puts.get(below.saturating_sub(1)).copied()
    }

    pub(super) fn learn(&mut self, request: &Request, outcome: &Outcome) {
        if let (Request::Compact { revision, .. }, Outcome::Ok { .. }) = (request, outcome) {
            self.puts.retain(|put| put > revision);
        }
        if let (Request::Put(_), Some(Response::Put(response))) = (request, outcome.response()) {
            let revision = response.header.revision;
            // A faulty store's revision may go backwards.
            if self.puts.back().is_none_or(|&newest| newest < revision) {
                if self.puts.len() == RECENT_PUTS_MAX {
                    self.puts.pop_front();
                }
                self.puts.push_back(revision);
            }
        }
        debug_assert!(self.puts.len() <= RECENT_PUTS_MAX);
        debug_assert!(self.puts.iter().is_sorted());
    }
}

#[cfg(test)]
mod tests {
    use checker::history::{ErrorOrigin, PutRequest, PutResponse, ResponseHeader};

    use super::*;

    fn header(revision: i64) -> ResponseHeader {
        ResponseHeader {
            revision,
            ..Default::default()
        }
    }

    fn put(compaction: &mut Compaction, revision: i64) {
        let response = Response::Put(PutResponse {
            header: header(revision),
            prev_kv: None,
        });
        let request = Request::Put(PutRequest::default());
        compaction.learn(&request, &Outcome::Ok { response });
    }

    fn compact(revision: i64) -> Request {
        Request::Compact {
            revision,
            physical: false,
        }
    }

    #[test]
    fn client_compacts_at_its_own_puts_above_its_last_compaction() {
        let mut compaction = Compaction::default();
        assert_eq!(compaction.at(100), None);
        for revision in [5, 9, 14] {
            put(&mut compaction, revision);
        }
        let at = [(4, 5), (5, 5), (8, 5), (9, 9), (13, 9), (100, 14)];
        for (newest, revision) in at {
            assert_eq!(compaction.at(newest), Some(revision), "below {newest}");
        }
        let unknown = Outcome::Error {
            code: 4,
            message: String::new(),
            origin: ErrorOrigin::Deadline,
        };
        compaction.learn(&compact(14), &unknown);
        assert_eq!(
            compaction.at(100),
            Some(14),
            "the compaction's outcome is unknown"
        );
        let response = Response::Compact { header: header(20) };
        compaction.learn(&compact(9), &Outcome::Ok { response });
        assert_eq!(compaction.at(1), Some(14));
    }

    #[test]
    fn only_the_newest_increasing_put_revisions_are_kept() {
        let mut compaction = Compaction::default();
        for revision in 1..=100 {
            put(&mut compaction, revision);
        }
        put(&mut compaction, 50);
        assert_eq!(compaction.at(0), Some(100 - 64 + 1));
        assert_eq!(compaction.at(1000), Some(100));
    }
}
