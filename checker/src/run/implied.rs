//! Derives the key-value and lease requests that a member sends on behalf of Lock and Election calls.
//!
//! Both services are clients inside the server (`etcdserver/api/v3lock` and `v3election`, on `client/v3/concurrency`).
//! The responses to their requests are not visible from outside, so every implied request has an unknown outcome. The
//! checks of keys, watches and leases therefore need no rules for these services.

use hashbrown::HashMap;

use super::{Class, Op, Paired, Recorded};
use crate::history::{
    Asked, Bytes, Compare, CompareResult, CompareTarget, DeleteRequest, ErrorOrigin, KeyValue,
    LockRequest, ObservationRecord, Outcome, Purpose, PutRequest, Record, Request, TxnOp,
    TxnRequest,
};

/// The lease of the session that `electionServer.Leader` and `Observe` open.
const READER_LEASE: i64 = -1;

impl Recorded {
    /// Adds the requests that the history's Lock and Election calls imply to the observations, with
    /// [`Purpose::Implied`]. [`Recorded::read`] does this; call it on records from any other source.
    pub fn add_implied_requests(&mut self) {
        self.observations.list.retain(|record| !matches!(record, ObservationRecord::Asked(asked) if asked.purpose == Purpose::Implied));
        let is_lock = |record: &Record| matches!(record, Record::Invoke(invoke) if matches!(invoke.request, Request::Lock(_)));
        if !self.history.list.iter().any(is_lock) {
            return;
        }
        let ops = Paired::of(&self.history.list, &self.observations.list).ops;
        let own = ops
            .iter()
            .filter(|op| op.client.is_none())
            .map(|op| op.id.number());
        let in_flight = self
            .observations
            .mark
            .iter()
            .flat_map(|mark| &mark.in_flight);
        let last_id = own
            .chain(in_flight.map(|asked| asked.id))
            .max()
            .unwrap_or(0);
        let start = self
            .observations
            .list
            .iter()
            .find_map(|record| match record {
                ObservationRecord::Start(start) => Some(&start.keys[..]),
                _ => None,
            });
        // One ID is skipped, because consecutive IDs show how far a truncated file is complete.
        let numbered = implied_requests(&ops, start.unwrap_or_default())
            .into_iter()
            .zip(2..);
        let implied =
            Vec::from_iter(numbered.map(|((op, request), index)| {
                observation(last_id.wrapping_add(index), op, request)
            }));
        let first = usize::from(start.is_some());
        self.observations.list.splice(first..first, implied);
    }
}

fn observation(id: u64, call: &Op<'_>, request: Request) -> ObservationRecord {
    ObservationRecord::Asked(Asked {
        id,
        at: call.call,
        until: call.ret.unwrap_or(call.call),
        purpose: Purpose::Implied,
        round: u32::try_from(call.id.number()).unwrap_or(u32::MAX),
        member: call.member.to_owned(),
        user: call.user.map(str::to_owned),
        request,
        outcome: Outcome::Error {
            code: 2,
            message: format!("part of the {}", call.name()),
            origin: ErrorOrigin::Client,
        },
    })
}

fn implied_requests<'o, 'a>(
    ops: &'o [Op<'a>],
    start_keys: &[KeyValue],
) -> Vec<(&'o Op<'a>, Request)> {
    let mut creators: HashMap<Bytes, usize> =
        start_keys.iter().map(|kv| (kv.key.clone(), 1)).collect();
    for op in ops {
        let acquired = op
            .lock_request()
            .filter(|call| call.acquires())
            .and_then(LockRequest::key);
        for key in op.request.puts().map(|put| put.key.clone()).chain(acquired) {
            *creators.entry(key).or_default() += 1;
        }
    }
    let has_reader_lease = ops.iter().any(|op| {
        matches!(
            op.request,
            Request::LeaseGrant {
                id: READER_LEASE,
                ..
            }
        )
    });
    let mut implied = Vec::new();
    for op in ops {
        let Some(call) = op.lock_request() else {
            continue;
        };
        // `NewSession` starts renewing the lease, and `Orphan` may stop it too late.
        let lease = call.lease().or(has_reader_lease.then_some(READER_LEASE));
        implied.extend(lease.map(|id| (op, Request::LeaseKeepAlive { id })));
        if let Some(key) = call.key().filter(|_| op.class != Class::Definite) {
            let may_exist = creators.get(&key) > Some(&1);
            let requests = writes(call, &key, may_exist, op.class != Class::Ok);
            implied.extend(requests.into_iter().map(|request| (op, request)));
        }
    }
    implied
}

/// The writes of `Mutex.Lock`, `lockServer.Unlock`, and `Election.Campaign`, `Proclaim` and `Resign`.
fn writes(call: &LockRequest, key: &Bytes, may_exist: bool, has_failed: bool) -> Vec<Request> {
    use CompareResult::{Equal, Greater};
    let put = |value: &Bytes| {
        TxnOp::Put(PutRequest {
            key: key.clone(),
            value: value.clone(),
            lease: call.lease().unwrap_or(0),
            ..PutRequest::default()
        })
    };
    let delete = || DeleteRequest {
        key: key.clone(),
        ..DeleteRequest::default()
    };
    let if_created = |result, revision, write| {
        Request::Txn(TxnRequest {
            compare: vec![Compare {
                key: key.clone(),
                range_end: Bytes::EMPTY,
                result,
                target: CompareTarget::Create(revision),
            }],
            success: vec![write],
            ..TxnRequest::default()
        })
    };
    let mut requests = match call {
        LockRequest::Lock { .. } => vec![if_created(Equal, 0, put(&Bytes::EMPTY))],
        // A repeated campaign proclaims its value.
        LockRequest::Campaign { value, .. } if may_exist => vec![
            if_created(Equal, 0, put(value)),
            if_created(Greater, 0, put(value)),
        ],
        LockRequest::Campaign { value, .. } => vec![if_created(Equal, 0, put(value))],
        LockRequest::Proclaim { leader, value } => vec![if_created(Equal, leader.rev, put(value))],
        LockRequest::Resign { leader } => {
            vec![if_created(Equal, leader.rev, TxnOp::Delete(delete()))]
        }
        LockRequest::Unlock { .. } => vec![Request::Delete(delete())],
        LockRequest::Leader { .. } | LockRequest::Observe { .. } => Vec::new(),
    };
    // A call that stops waiting deletes its key.
    requests.extend((call.acquires() && has_failed).then(|| Request::Delete(delete())));
    requests
}
