//! Generates the requests of a client that contends for a lock or an election.
//!
//! Each attempt has its own lease, and so its own key. A request that timed out and takes effect late then cannot
//! release a later attempt's lock.

use checker::history::{
    Bytes, Compare, CompareResult, CompareTarget, LockRequest, LockResponse, Outcome, RangeRequest,
    Request, Response, TxnOp, TxnRequest,
};
use rand::RngExt as _;
use scenarios::plan::Operation;

use super::Draw;

/// One in this many holders never releases, so that the others wait until its lease expires.
const ABANDON_ONE_IN: u32 = 150;

impl Draw {
    /// Starts an attempt with the grant of its lease.
    pub(super) fn contend(&mut self, operation: Operation) -> Request {
        let grant = self.grant();
        if let Request::LeaseGrant { id: lease, .. } = grant {
            let call = if operation == Operation::Lock {
                LockRequest::Lock {
                    name: self.lock_name("lock"),
                    lease,
                }
            } else {
                LockRequest::Campaign {
                    name: self.lock_name("election"),
                    lease,
                    value: self.value(),
                }
            };
            self.attempt = [Request::Lock(call), Request::LeaseRevoke { id: lease }].into();
        }
        grant
    }

    pub(super) fn ask_for_leader(&mut self) -> Request {
        let name = self.lock_name("election");
        Request::Lock(if self.rng.random_bool(0.3) {
            LockRequest::Observe { name }
        } else {
            LockRequest::Leader { name }
        })
    }

    /// Revokes the lease that was requested last, whose owner is probably waiting for a lock.
    pub(super) fn revoke_newest_lease(&mut self) -> Request {
        let newest = self
            .requested_leases
            .lock()
            .ok()
            .and_then(|leases| leases.last().copied());
        Request::LeaseRevoke {
            id: newest.unwrap_or(1),
        }
    }

    /// Plans what a client does after a successful Lock or Campaign, before it revokes its lease.
    pub(super) fn learn_acquisition(&mut self, request: &Request, outcome: &Outcome) {
        let (Request::Lock(call), Some(Response::Lock(response))) = (request, outcome.response())
        else {
            return;
        };
        if !call.acquires() {
            return;
        }
        let (mut requests, release) = self.holder_requests(response);
        if !self.rng.random_ratio(1, ABANDON_ONE_IN) {
            requests.extend(self.rng.random_bool(0.8).then_some(Request::Lock(release)));
            requests.extend(self.attempt.pop_front());
        }
        self.attempt = requests.into();
    }

    /// The requests that a holder sends, and the call that releases its name.
    fn holder_requests(&mut self, response: &LockResponse) -> (Vec<Request>, LockRequest) {
        if let Some(leader) = response.leader.clone() {
            let proclaim = LockRequest::Proclaim {
                leader: leader.clone(),
                value: self.value(),
            };
            let read = LockRequest::Leader {
                name: leader.name.clone(),
            };
            return (
                [proclaim, read].map(Request::Lock).into(),
                LockRequest::Resign { leader },
            );
        }
        let key = response.key.clone();
        let read = RangeRequest {
            key: key.clone(),
            ..RangeRequest::default()
        };
        let guarded_put = TxnRequest {
            compare: vec![Compare {
                key: key.clone(),
                range_end: Bytes::EMPTY,
                result: CompareResult::Greater,
                target: CompareTarget::Create(0),
            }],
            success: vec![TxnOp::Put(self.put(0))],
            ..TxnRequest::default()
        };
        (
            vec![Request::Range(read), Request::Txn(guarded_put)],
            LockRequest::Unlock { key },
        )
    }

    fn lock_name(&mut self, kind: &str) -> Bytes {
        Bytes::from(format!("{}{kind}", self.prefix()))
    }
}
