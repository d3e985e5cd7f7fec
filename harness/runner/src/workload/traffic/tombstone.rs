//! Generates a delete, a compaction at exactly its revision, and a watch of the key from that revision.

use checker::history::{
    Bytes, DeleteRequest, Outcome, PutRequest, Request, Response, TxnOp, TxnRequest, WatchRequest,
};

/// A client's progress through the sequence of a delete, a compaction at its revision, and a watch from there.
#[derive(Default)]
pub(super) struct Tombstone {
    /// The key being deleted and watched, while a request is in flight.
    key: Option<Bytes>,
    next: Option<Request>,
}

impl Tombstone {
    pub(super) fn delete(&mut self, key: Bytes) -> Request {
        self.key = Some(key.clone());
        Request::Delete(DeleteRequest {
            key,
            ..Default::default()
        })
    }

    /// Generates a transaction that deletes a key and puts it again, to use instead of a plain delete. The delete
    /// covers all keys from this one onwards, because etcd would otherwise reject the transaction for a duplicate key.
    pub(super) fn rewrite(&mut self, put: PutRequest) -> Request {
        self.key = Some(put.key.clone());
        let delete = DeleteRequest {
            key: put.key.clone(),
            range_end: Bytes::from([0]),
            ..Default::default()
        };
        Request::Txn(TxnRequest {
            success: vec![TxnOp::Delete(delete), TxnOp::Put(put)],
            ..Default::default()
        })
    }

    pub(super) fn take(&mut self) -> Option<Request> {
        self.next.take()
    }

    /// Processes the outcome of a request. The sequence stops after an error, or if nothing was deleted.
    pub(super) fn learn(&mut self, request: &Request, outcome: &Outcome) {
        self.next = None;
        let Some((key, response)) = self.key.take().zip(outcome.response()) else {
            return;
        };
        let (watched, revision) = match (request, response) {
            (_, Response::Delete(reply)) if reply.deleted > 0 => (Some(key), reply.header.revision),
            // A rewritten key is not watched; other clients read it.
            (_, Response::Txn(reply)) => (None, reply.header.revision),
            (Request::Compact { revision, .. }, Response::Compact { .. }) => {
                self.next = Some(Request::Watch(WatchRequest {
                    key,
                    start_revision: *revision,
                    ..Default::default()
                }));
                return;
            }
            _ => return,
        };
        self.key = watched;
        self.next = Some(Request::Compact {
            revision,
            physical: true,
        });
    }
}

#[cfg(test)]
mod tests {
    use checker::history::{DeleteResponse, ErrorOrigin, ResponseHeader};

    use super::*;

    fn deleted(deleted: i64) -> Outcome {
        let header = ResponseHeader {
            revision: 7,
            ..Default::default()
        };
        let response = Response::Delete(DeleteResponse {
            header,
            deleted,
            prev_kvs: Vec::new(),
        });
        Outcome::Ok { response }
    }

    #[test]
    fn a_delete_is_compacted_at_its_revision_and_watched_from_there() {
        let mut tombstone = Tombstone::default();
        let delete = tombstone.delete("k/1".into());
        assert_eq!(tombstone.take(), None);
        tombstone.learn(&delete, &deleted(1));
        let compact = tombstone.take().expect("a compaction follows");
        let wanted = Request::Compact {
            revision: 7,
            physical: true,
        };
        assert_eq!(compact, wanted);
        let response = Response::Compact {
            header: ResponseHeader::default(),
        };
        tombstone.learn(&compact, &Outcome::Ok { response });
        let Some(Request::Watch(watch)) = tombstone.take() else {
            panic!("a watch follows")
        };
        assert_eq!((watch.key, watch.start_revision), ("k/1".into(), 7));
        tombstone.learn(&delete, &deleted(1));
        assert_eq!(
            tombstone.take(),
            None,
            "an unrelated delete has no follow-up"
        );
    }

    #[test]
    fn no_follow_up_after_an_empty_delete_or_an_unknown_result() {
        let unknown = Outcome::Error {
            code: 4,
            message: String::new(),
            origin: ErrorOrigin::Deadline,
        };
        for reply in [deleted(0), unknown.clone()] {
            let mut tombstone = Tombstone::default();
            let delete = tombstone.delete("k/1".into());
            tombstone.learn(&delete, &reply);
            assert_eq!(tombstone.take(), None);
        }
        let mut tombstone = Tombstone::default();
        let delete = tombstone.delete("k/1".into());
        tombstone.learn(&delete, &deleted(1));
        let compact = tombstone.take().expect("a compaction follows");
        tombstone.learn(&compact, &unknown);
        assert_eq!(tombstone.take(), None);
    }
}
