//! The leases with which a segment starts: for each, the few earlier requests that still determine its state.

use std::collections::BTreeMap;

use hashbrown::HashSet;
use serde::{Deserialize, Serialize};

use super::{BoundaryList, Lease, Leases, grants, revokes};
use crate::history::{
    ErrorOrigin, Outcome, Request, Response, ResponseHeader, StartState, is_default,
};
use crate::run::{Class, Op, Run};
use crate::run::{KeptOp, keep_last};
use crate::state::Window;

/// How many expired or revoked leases are kept.
const GONE_MAX: usize = 1_024;

/// How many leases are kept that may or may not exist, as after a grant that timed out.
const UNCERTAIN_MAX: usize = 16_384;

/// How many acknowledged grants and revocations of one ID are kept.
const CHANGES_MAX: usize = 8;

/// gRPC's status codes.
const UNKNOWN: i32 = 2;
const NOT_FOUND: i32 = 5;

const LEASE_NOT_FOUND: &str = "etcdserver: requested lease not found";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct KeptLeases {
    leases: BTreeMap<i64, KeptLease>,
    /// A member's state from before this time may have a lease whose grant was not kept.
    pub forgotten_until: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct KeptLease {
    calls: Vec<LeaseCall>,
    /// The window of a list that lacked the lease.
    #[serde(default, skip_serializing_if = "is_default")]
    unlisted: Option<(u64, u64)>,
    #[serde(default, skip_serializing_if = "is_default")]
    is_gone: bool,
}

/// A short form of [`KeptOp`]: the request, ID, client, member, send time, response time and result.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct LeaseCall(
    LeaseRequest,
    u64,
    Option<u32>,
    String,
    u64,
    Option<u64>,
    LeaseResult,
);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum LeaseRequest {
    Grant(i64),
    Renew,
    Revoke,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum LeaseResult {
    /// The TTL, revision and term.
    Ok(i64, i64, u64),
    NotFound,
    Unknown,
}

impl LeaseCall {
    fn of(op: &Op<'_>, is_trusted: bool) -> Self {
        let request = match op.request {
            Request::LeaseGrant { ttl, .. } => LeaseRequest::Grant(*ttl),
            Request::LeaseRevoke { .. } => LeaseRequest::Revoke,
            _ => LeaseRequest::Renew,
        };
        let result = match op.response().filter(|_| is_trusted) {
            Some(
                Response::LeaseGrant { header, ttl, .. }
                | Response::LeaseKeepAlive { header, ttl, .. },
            ) => LeaseResult::Ok(*ttl, header.revision, header.raft_term),
            Some(Response::LeaseRevoke { header }) => {
                LeaseResult::Ok(0, header.revision, header.raft_term)
            }
            _ if op.class == Class::Definite => LeaseResult::NotFound,
            _ => LeaseResult::Unknown,
        };
        Self(
            request,
            op.id.number(),
            op.client,
            op.member.to_owned(),
            op.call,
            op.ret,
            result,
        )
    }

    fn expand(&self, id: i64) -> KeptOp {
        let Self(request, number, client, member, call, ret, result) = self.clone();
        let error = |code, message: &str, origin| Outcome::Error {
            code,
            message: message.to_owned(),
            origin,
        };
        let outcome = match result {
            LeaseResult::Ok(ttl, revision, raft_term) => {
                let header = ResponseHeader {
                    revision,
                    raft_term,
                    ..ResponseHeader::default()
                };
                let response = match request {
                    LeaseRequest::Grant(_) => Response::LeaseGrant { header, id, ttl },
                    LeaseRequest::Renew => Response::LeaseKeepAlive { header, id, ttl },
                    LeaseRequest::Revoke => Response::LeaseRevoke { header },
                };
                Outcome::Ok { response }
            }
            LeaseResult::NotFound => error(NOT_FOUND, LEASE_NOT_FOUND, ErrorOrigin::Server),
            LeaseResult::Unknown => error(UNKNOWN, "", ErrorOrigin::Client),
        };
        let request = match request {
            LeaseRequest::Grant(ttl) => Request::LeaseGrant { id, ttl },
            LeaseRequest::Renew => Request::LeaseKeepAlive { id },
            LeaseRequest::Revoke => Request::LeaseRevoke { id },
        };
        KeptOp {
            id: number,
            client,
            member,
            user: None,
            purpose: None,
            call,
            ret,
            request,
            outcome: Some(outcome),
        }
    }
}

impl KeptLeases {
    /// The leases with which `run` starts.
    pub(crate) fn before<'a>(run: &Run<'a>) -> &'a Self {
        static NONE: KeptLeases = KeptLeases {
            leases: BTreeMap::new(),
            forgotten_until: 0,
        };
        run.carried().unwrap_or(&NONE)
    }

    /// The leases with which the segment after `run` starts.
    pub(crate) fn after(run: &Run<'_>, leases: &Leases<'_>, start: &StartState) -> Self {
        let mut alive: HashSet<_> = start.keys.iter().map(|kv| kv.lease).collect();
        alive.extend(BoundaryList::of(run).into_iter().flat_map(|list| list.ids));
        let mut next = Self {
            leases: BTreeMap::new(),
            forgotten_until: Self::before(run).forgotten_until,
        };
        let (mut gone, mut uncertain) = (Vec::new(), Vec::new());
        for (&id, lease) in leases {
            let (ops, has_all_changes) = lease.decisive_requests();
            let Some(last) = ops.iter().map(|op| op.ret.unwrap_or(op.call)).max() else {
                continue;
            };
            if !has_all_changes {
                next.forgotten_until = next.forgotten_until.max(last);
            }
            let is_gone = lease.is_gone_at(start.at);
            if is_gone {
                gone.push((last.max(lease.unlisted.map_or(0, |list| list.until)), id));
            } else if !alive.contains(&id) {
                uncertain.push((last, id));
            }
            let is_trusted = |op: &Op<'_>| lease.left_out.iter().all(|other| other.id != op.id);
            let kept = KeptLease {
                calls: ops
                    .iter()
                    .map(|op| LeaseCall::of(op, is_trusted(op)))
                    .collect(),
                unlisted: lease.unlisted.map(|list| (list.from, list.until)),
                is_gone,
            };
            next.leases.insert(id, kept);
        }
        if let Some(at) = next.forget_oldest(gone, GONE_MAX) {
            next.forgotten_until = next.forgotten_until.max(at + 1);
        }
        if next.forget_oldest(uncertain, UNCERTAIN_MAX).is_some() {
            next.forgotten_until = u64::MAX;
        }
        next
    }

    /// Keeps `count` of these pairs of a time and a lease. Returns the time of the newest that is not kept.
    fn forget_oldest(&mut self, mut leases: Vec<(u64, i64)>, count: usize) -> Option<u64> {
        leases.sort_unstable();
        let forgotten = keep_last(&mut leases, count);
        for (_, id) in &forgotten {
            self.leases.remove(id);
        }
        forgotten.last().map(|(at, _)| *at)
    }

    /// The kept requests of the leases that pass `is_wanted`.
    pub(crate) fn requests(&self, is_wanted: impl Fn(i64) -> bool) -> Vec<KeptOp> {
        let leases = self.leases.iter().filter(|(id, _)| is_wanted(**id));
        leases
            .flat_map(|(id, lease)| lease.calls.iter().map(|call| call.expand(*id)))
            .collect()
    }

    /// Whether every lease that may exist has been kept.
    pub(crate) fn is_complete(&self) -> bool {
        self.forgotten_until < u64::MAX
    }

    pub(crate) fn contains(&self, id: i64) -> bool {
        self.leases.contains_key(&id)
    }

    pub(crate) fn may_exist(&self, id: i64) -> bool {
        self.leases.get(&id).is_some_and(|lease| !lease.is_gone)
    }

    pub(super) fn unlisted(&self, id: i64) -> Option<Window> {
        let (from, until) = self.leases.get(&id)?.unlisted?;
        Some(Window::between(from, until))
    }
}

impl<'a> Lease<'a> {
    /// The requests that determine the lease's future, and whether they include all acknowledged grants and revocations.
    fn decisive_requests(&self) -> (Vec<&'a Op<'a>>, bool) {
        let is_ok = |op: &&Op<'_>| op.class == Class::Ok;
        let changes = self.granted.iter().chain(&self.revoked).copied();
        let mut ops = Vec::from_iter(changes.clone().filter(is_ok));
        ops.sort_by_key(|op| op.call);
        let has_all_changes = keep_last(&mut ops, CHANGES_MAX).is_empty();
        let renewals = self.renewed.iter().copied();
        ops.extend(renewals.clone().filter(is_ok).max_by_key(|op| op.ret));
        ops.extend(self.gone.iter().copied().max_by_key(|op| op.call));
        // Requests with an unknown outcome may take effect at any later time, so the first of a kind stands for all.
        let unknown = changes.chain(renewals).filter(|op| !is_ok(op));
        let mut unknown = Vec::from_iter(unknown.chain(self.left_out.iter().copied()));
        let kind = |op: &Op<'_>| (grants(op.request), revokes(op.request), op.ret.is_some());
        unknown.sort_by_key(|op| (kind(op), op.call));
        unknown.dedup_by_key(|op| kind(op));
        ops.extend(unknown);
        (ops, has_all_changes)
    }
}
