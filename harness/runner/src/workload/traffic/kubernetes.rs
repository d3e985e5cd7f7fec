//! Imitates the request sequences of the Kubernetes API server.
//!
//! An object is written on the condition that its mod revision is the one the server knows. On a conflict, the
//! response contains the current object and the server retries. All pages of a list use the first page's revision.
//! Servers take turns compacting: the version of one key shows whether another server compacted first.
//!
//! Events are updates under the last prefix, with a lease that up to 1,000 keys share for a twentieth of its TTL.

use std::time::{Duration, Instant};

use checker::history::{
    Bytes, Compare, CompareResult, CompareTarget, DeleteRequest, Outcome, PutRequest, RangeRequest,
    Request, Response, TxnOp, TxnOpResponse, TxnRequest,
};

const KEYS_PER_LEASE: u32 = 1_000;

/// A lease is reused for at most this many seconds, and at most 1/`LEASE_SHARED_PART` of the TTL.
const LEASE_SHARED_S: i64 = 60;
const LEASE_SHARED_PART: i64 = 20;

/// The key through which API servers coordinate compaction. Its version counts the compactions.
pub(super) const TURNS: &str = "compact_rev_key";

/// The state that an API server keeps between requests.
#[derive(Default)]
pub(super) struct ApiServer {
    pending: Option<PendingRequest>,
    next: Option<Request>,
    /// The version of `compact_rev_key` at this API server's last attempt to compact.
    turns: i64,
    /// The store's revision at this API server's last attempt to compact, or 0 before the first.
    turn_at: i64,
    lease: Option<Lease>,
}

struct Lease {
    id: i64,
    /// How many more keys may use the lease, and until when. The deadline ensures that each key gets its full TTL.
    left: u32,
    until: Instant,
}

enum PendingRequest {
    /// A read of an object that is to be deleted, because the server does not know its revision.
    Find(Bytes),
    Write(ObjectWrite),
    /// A lease grant for this write, with the object's known revision and how long the lease may be reused.
    Lease(ObjectWrite, i64, Duration),
    Page(RangeRequest),
    Turn,
}

/// The desired state of an object. No value means deletion.
struct ObjectWrite {
    key: Bytes,
    value: Option<Bytes>,
    lease: i64,
}

impl ObjectWrite {
    fn deletion(key: Bytes) -> Self {
        Self {
            key,
            value: None,
            lease: 0,
        }
    }
}

impl ApiServer {
    pub(super) fn take(&mut self) -> Option<Request> {
        self.next.take()
    }

    pub(super) fn create(key: Bytes, value: Bytes) -> Request {
        let put = PutRequest {
            key: key.clone(),
            value,
            ..Default::default()
        };
        Request::Txn(TxnRequest {
            compare: vec![compare(key, CompareTarget::Mod(0))],
            success: vec![TxnOp::Put(put)],
            failure: vec![],
            ..Default::default()
        })
    }

    /// Updates an object whose known mod revision is `known` (0 if it does not exist).
    pub(super) fn update(&mut self, key: Bytes, value: Bytes, known: i64) -> Request {
        let write = ObjectWrite {
            key,
            value: Some(value),
            lease: 0,
        };
        self.guarded(write, known)
    }

    /// Deletes an object whose known mod revision is `known`. If that is 0, reads the object first.
    pub(super) fn delete(&mut self, key: Bytes, known: i64) -> Request {
        if known > 0 {
            return self.guarded(ObjectWrite::deletion(key), known);
        }
        self.pending = Some(PendingRequest::Find(key.clone()));
        Request::Range(RangeRequest {
            key,
            limit: 1,
            ..Default::default()
        })
    }

    /// Writes an object with a lease, as Kubernetes does for events.
    pub(super) fn expiring(&mut self, key: Bytes, value: Bytes, known: i64, ttl: i64) -> Request {
        let mut write = ObjectWrite {
            key,
            value: Some(value),
            lease: 0,
        };
        match &mut self.lease {
            Some(lease) if lease.left > 0 && Instant::now() < lease.until => {
                lease.left -= 1;
                write.lease = lease.id;
                self.guarded(write, known)
            }
            _ => {
                let shared = LEASE_SHARED_S.min(ttl / LEASE_SHARED_PART);
                let reuse_for = Duration::from_secs(shared.unsigned_abs());
                self.pending = Some(PendingRequest::Lease(write, known, reuse_for));
                let ttl = ttl + shared;
                Request::LeaseGrant { id: 0, ttl }
            }
        }
    }

    /// Starts a paginated list, with the request's limit as the page size.
    pub(super) fn list(&mut self, page: RangeRequest) -> Request {
        self.pending = Some(PendingRequest::Page(page.clone()));
        Request::Range(page)
    }

    /// Claims the next compaction, unless another server has compacted since this server's last attempt.
    pub(super) fn compact(&mut self) -> Request {
        let key = Bytes::from(TURNS);
        self.pending = Some(PendingRequest::Turn);
        Request::Txn(TxnRequest {
            compare: vec![compare(key.clone(), CompareTarget::Version(self.turns))],
            success: vec![TxnOp::Put(PutRequest {
                key: key.clone(),
                value: Bytes::from(self.turn_at.to_string()),
                ..Default::default()
            })],
            failure: vec![read(key)],
            ..Default::default()
        })
    }

    fn guarded(&mut self, write: ObjectWrite, known: i64) -> Request {
        let key = write.key.clone();
        let change = match &write.value {
            Some(value) => TxnOp::Put(PutRequest {
                key: key.clone(),
                value: value.clone(),
                lease: write.lease,
                ..Default::default()
            }),
            None => TxnOp::Delete(DeleteRequest {
                key: key.clone(),
                ..Default::default()
            }),
        };
        self.pending = Some(PendingRequest::Write(write));
        Request::Txn(TxnRequest {
            compare: vec![compare(key.clone(), CompareTarget::Mod(known))],
            success: vec![change],
            failure: vec![read(key)],
            ..Default::default()
        })
    }

    /// Updates the API server's state from a response, and prepares the follow-up request. Nothing follows an error.
    pub(super) fn learn(&mut self, outcome: &Outcome) {
        let Some(pending) = self.pending.take() else {
            return;
        };
        let Some(response) = outcome.response() else {
            // The lease may have caused the error, so stop using it.
            if matches!(
                pending,
                PendingRequest::Write(ObjectWrite { lease: 1.., .. })
            ) {
                self.lease = None;
            }
            return;
        };
        match (pending, response) {
            (PendingRequest::Find(key), Response::Range(reply)) => {
                let found = reply.kvs.first().map(|kv| kv.mod_revision);
                self.next = found.map(|known| self.guarded(ObjectWrite::deletion(key), known));
            }
            (PendingRequest::Write(write), Response::Txn(reply)) if !reply.succeeded => {
                if let [TxnOpResponse::Range(now)] = reply.responses.as_slice()
                    && let Some(kv) = now.kvs.first()
                {
                    self.next = Some(self.guarded(write, kv.mod_revision));
                }
            }
            (PendingRequest::Lease(write, known, reuse_for), Response::LeaseGrant { id, .. }) => {
                self.lease = Some(Lease {
                    id: *id,
                    left: KEYS_PER_LEASE - 1,
                    until: Instant::now() + reuse_for,
                });
                let lease = *id;
                self.next = Some(self.guarded(ObjectWrite { lease, ..write }, known));
            }
            (PendingRequest::Page(page), Response::Range(reply)) if reply.more => {
                if let Some(last) = reply.kvs.last() {
                    let after = [last.key.as_slice(), &[0]].concat();
                    self.next = Some(self.list(RangeRequest {
                        key: Bytes::from(after),
                        revision: match page.revision {
                            0 => reply.header.revision,
                            first => first,
                        },
                        ..page
                    }));
                }
            }
            (PendingRequest::Turn, Response::Txn(reply)) => {
                if reply.succeeded {
                    self.turns += 1;
                    self.next = (self.turn_at > 0).then_some(Request::Compact {
                        revision: self.turn_at,
                        physical: false,
                    });
                } else if let [TxnOpResponse::Range(now)] = reply.responses.as_slice() {
                    self.turns = now.kvs.first().map_or(0, |kv| kv.version);
                }
                self.turn_at = reply.header.revision;
            }
            _ => {}
        }
    }
}

fn compare(key: Bytes, target: CompareTarget) -> Compare {
    Compare {
        key,
        range_end: Bytes::default(),
        result: CompareResult::Equal,
        target,
    }
}

fn read(key: Bytes) -> TxnOp {
    TxnOp::Range(RangeRequest {
        key,
        ..Default::default()
    })
}

#[cfg(test)]
mod tests {
    use checker::history::{ErrorOrigin, KeyValue, RangeResponse, ResponseHeader, TxnResponse};

    use super::*;

    fn at(revision: i64) -> ResponseHeader {
        ResponseHeader {
            revision,
            ..Default::default()
        }
    }

    fn range(revision: i64, kvs: &[(&str, i64, i64)], more: bool) -> RangeResponse {
        let kvs = kvs.iter().map(|(key, mod_revision, version)| KeyValue {
            key: Bytes::from(*key),
            mod_revision: *mod_revision,
            version: *version,
            ..Default::default()
        });
        RangeResponse {
            header: at(revision),
            kvs: kvs.collect(),
            more,
            count: 0,
        }
    }

    fn txn(revision: i64, shown: Option<&[(&str, i64, i64)]>) -> Outcome {
        let shown = shown.map(|kvs| TxnOpResponse::Range(range(revision, kvs, false)));
        let response = Response::Txn(TxnResponse {
            header: at(revision),
            succeeded: shown.is_none(),
            responses: shown.into_iter().collect(),
        });
        Outcome::Ok { response }
    }

    fn guard(request: Option<Request>) -> CompareTarget {
        let Some(Request::Txn(txn)) = request else {
            panic!("{request:?}")
        };
        assert_eq!(txn.failure.len(), 1);
        txn.compare[0].target.clone()
    }

    #[test]
    fn a_write_is_retried_with_the_revision_in_its_response() {
        let mut server = ApiServer::default();
        let first = server.update("a".into(), "1".into(), 0);
        assert_eq!(guard(Some(first)), CompareTarget::Mod(0));
        server.learn(&txn(9, Some(&[("a", 7, 2)])));
        assert_eq!(guard(server.take()), CompareTarget::Mod(7));
        server.learn(&txn(10, None));
        assert_eq!(server.take(), None, "it is written");
        let _ = server.delete("a".into(), 10);
        server.learn(&txn(12, Some(&[])));
        assert_eq!(server.take(), None, "it is gone already");
    }

    #[test]
    fn delete_of_a_key_with_an_unknown_revision_reads_it_first() {
        let mut server = ApiServer::default();
        for (kvs, deletes) in [(&[("a", 7, 1)][..], true), (&[], false)] {
            let read = server.delete("a".into(), 0);
            assert!(matches!(read, Request::Range(_)), "{read:?}");
            let response = Response::Range(range(9, kvs, false));
            server.learn(&Outcome::Ok { response });
            let next = server.take();
            assert_eq!(next.is_some(), deletes);
            if deletes {
                assert_eq!(guard(next), CompareTarget::Mod(7));
            }
        }
    }

    #[test]
    fn later_pages_use_the_first_pages_revision_and_continue_after_the_last_key() {
        let mut server = ApiServer::default();
        let _ = server.list(RangeRequest {
            key: "p/".into(),
            range_end: "p0".into(),
            limit: 2,
            ..Default::default()
        });
        let page = |revision, more| Outcome::Ok {
            response: Response::Range(range(revision, &[("p/1", 3, 1), ("p/2", 4, 1)], more)),
        };
        server.learn(&page(20, true));
        let Some(Request::Range(next)) = server.take() else {
            panic!("a page follows")
        };
        assert_eq!((next.key, next.revision), (Bytes::from("p/2\0"), 20));
        server.learn(&page(30, true));
        let Some(Request::Range(next)) = server.take() else {
            panic!("a page follows")
        };
        assert_eq!((next.revision, next.limit), (20, 2));
        server.learn(&page(30, false));
        assert_eq!(server.take(), None);
    }

    #[test]
    fn winner_of_the_compaction_key_compacts_to_the_previous_rounds_revision() {
        let mut server = ApiServer::default();
        assert_eq!(guard(Some(server.compact())), CompareTarget::Version(0));
        server.learn(&txn(5, Some(&[("compact_rev_key", 4, 3)])));
        assert_eq!(server.take(), None, "another was there first");
        assert_eq!(guard(Some(server.compact())), CompareTarget::Version(3));
        server.learn(&txn(50, None));
        let compact = Request::Compact {
            revision: 5,
            physical: false,
        };
        assert_eq!(server.take(), Some(compact));
        assert_eq!(guard(Some(server.compact())), CompareTarget::Version(4));
    }

    #[test]
    fn keys_share_a_lease_until_it_is_full_too_old_or_gone() {
        let mut server = ApiServer::default();
        let write = |server: &mut ApiServer| server.expiring("e".into(), "1".into(), 0, 300);
        let grant = Request::LeaseGrant { id: 0, ttl: 315 };
        let granted = Outcome::Ok {
            response: Response::LeaseGrant {
                header: at(1),
                id: 77,
                ttl: 315,
            },
        };
        assert_eq!(write(&mut server), grant);
        server.learn(&granted);
        for _ in 0..KEYS_PER_LEASE {
            let Some(Request::Txn(txn)) = server.take() else {
                panic!("a write follows")
            };
            assert!(matches!(&txn.success[0], TxnOp::Put(put) if put.lease == 77));
            server.next = Some(write(&mut server));
        }
        assert_eq!(server.take(), Some(grant.clone()), "it is full");
        server.learn(&granted);
        assert!(matches!(write(&mut server), Request::Txn(_)));
        server.learn(&Outcome::Error {
            code: 5,
            message: "etcdserver: requested lease not found".into(),
            origin: ErrorOrigin::Server,
        });
        assert_eq!(write(&mut server), grant, "it is gone");
        // A twentieth of a short TTL rounds to 0, so each key gets its own lease.
        let short = |server: &mut ApiServer| server.expiring("e".into(), "1".into(), 0, 2);
        for _ in 0..2 {
            assert_eq!(short(&mut server), Request::LeaseGrant { id: 0, ttl: 2 });
            server.learn(&granted);
        }
    }
}
