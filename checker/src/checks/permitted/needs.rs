//! Lists the permissions that a request needs, for the part of it that was done.
//!
//! What was done with leases that have others' keys: it takes the permission to write them all to renew or
//! revoke a lease, and to read them all to see it in a list.
//!
//! Answers do not name these keys. A key was on a lease for certain if an acknowledged put gave it to the
//! lease before the request, and nothing else can have written it until the answer.

use std::collections::HashMap;

use super::is_local;
use crate::checks::at_rest::in_range;
use crate::history::{
    Access, Bytes, Compare, DeleteRequest, PutRequest, RangeRequest, Request, Response, TxnOp,
    TxnOpResponse, TxnRequest, TxnResponse,
};
use crate::run::{Class, Op, Run};

/// By which way keys were reached: each has been left unguarded by some release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Way {
    /// By the request itself, or a transaction.
    Plain,
    Nested,
    /// By the previous key-value of a put in a transaction.
    Previous,
    /// By both at once: either gap lets it through.
    NestedPrevious,
    Watch,
    LeaseKeys,
    Lease,
}

pub(super) struct Need<'a> {
    pub(super) access: Access,
    pub(super) key: &'a Bytes,
    pub(super) range_end: &'a Bytes,
    pub(super) way: Way,
}

pub(super) const ONE: &Bytes = &Bytes::EMPTY;

/// Calls `visit` with everything that was done for this answer, in the branches that were taken.
pub(super) fn each<'a>(
    request: &'a Request,
    response: &'a Response,
    visit: &mut impl FnMut(Need<'a>),
) {
    match (request, response) {
        (Request::Range(read), Response::Range(_)) => range(read, Way::Plain, visit),
        (Request::Put(one), Response::Put(_)) => put(one, Way::Plain, Way::Plain, visit),
        (Request::Delete(one), Response::Delete(_)) => delete(one, Way::Plain, visit),
        (Request::Txn(one), Response::Txn(answer)) => txn(one, answer, Way::Plain, visit),
        (Request::LeaseTimeToLive { .. }, Response::LeaseTimeToLive { keys, .. }) => {
            for key in keys {
                visit(Need {
                    access: Access::Read,
                    key,
                    range_end: ONE,
                    way: Way::LeaseKeys,
                });
            }
        }
        _ => {}
    }
}

fn range<'a>(read: &'a RangeRequest, way: Way, visit: &mut impl FnMut(Need<'a>)) {
    visit(Need {
        access: Access::Read,
        key: &read.key,
        range_end: &read.range_end,
        way,
    });
}

fn put<'a>(put: &'a PutRequest, way: Way, previous: Way, visit: &mut impl FnMut(Need<'a>)) {
    let need = |access, way| Need {
        access,
        key: &put.key,
        range_end: ONE,
        way,
    };
    visit(need(Access::Write, way));
    if put.prev_kv {
        visit(need(Access::Read, previous));
    }
}

fn delete<'a>(delete: &'a DeleteRequest, way: Way, visit: &mut impl FnMut(Need<'a>)) {
    let need = |access| Need {
        access,
        key: &delete.key,
        range_end: &delete.range_end,
        way,
    };
    visit(need(Access::Write));
    if delete.prev_kv {
        visit(need(Access::Read));
    }
}

fn txn<'a>(
    txn: &'a TxnRequest,
    answer: &'a TxnResponse,
    way: Way,
    visit: &mut impl FnMut(Need<'a>),
) {
    for Compare { key, range_end, .. } in &txn.compare {
        visit(Need {
            access: Access::Read,
            key,
            range_end,
            way,
        });
    }
    for (op, answer) in txn.taken(answer).iter().zip(&answer.responses) {
        match (op, answer) {
            (TxnOp::Range(read), _) => range(read, way, visit),
            (TxnOp::Put(one), _) if way == Way::Nested => put(one, way, Way::NestedPrevious, visit),
            (TxnOp::Put(one), _) => put(one, way, Way::Previous, visit),
            (TxnOp::Delete(one), _) => delete(one, way, visit),
            (TxnOp::Txn(inner), TxnOpResponse::Txn(answer)) => {
                self::txn(inner, answer, Way::Nested, visit);
            }
            (TxnOp::Txn(_), _) => {}
        }
    }
}

/// What an answer needs of the keys of which leases.
pub(super) fn used(request: &Request, response: &Response) -> Option<(Access, Vec<i64>)> {
    match (request, response) {
        (Request::LeaseRevoke { id }, Response::LeaseRevoke { .. }) => {
            Some((Access::Write, vec![*id]))
        }
        (Request::LeaseKeepAlive { id }, Response::LeaseKeepAlive { ttl, .. }) if *ttl > 0 => {
            Some((Access::Write, vec![*id]))
        }
        (Request::LeaseList, Response::Leases { leases, .. }) => {
            let ids = leases.iter().map(|id| u64::from_str_radix(id, 16));
            Some((Access::Read, ids.flatten().map(u64::cast_signed).collect()))
        }
        _ => None,
    }
}

/// Acknowledged puts by the lease that they gave their key to.
pub(super) struct Attached<'a>(HashMap<i64, Vec<Op<'a>>>);

impl<'a> Attached<'a> {
    pub(super) fn of(run: &Run<'a>) -> Self {
        let mut puts: HashMap<i64, Vec<Op<'a>>> = HashMap::new();
        for op in &run.ops {
            match op.request {
                Request::Put(put) if put.lease != 0 && op.class == Class::Ok => {
                    puts.entry(put.lease).or_default().push(*op);
                }
                _ => {}
            }
        }
        Self(puts)
    }

    /// The keys that a lease may have had when it was used, with their puts.
    pub(super) fn to(
        &self,
        lease: i64,
        user: &Op<'_>,
    ) -> impl Iterator<Item = (&'a Bytes, Op<'a>)> {
        let puts = self.0.get(&lease).into_iter().flatten();
        let before = puts.filter(move |put| put.latest() < user.call);
        before.filter_map(|op| match op.request {
            Request::Put(put) => Some((&put.key, *op)),
            _ => None,
        })
    }
}

/// Whether the lease still had the key of this put all the while it was used, and the member knew.
pub(super) fn had(run: &Run<'_>, lease: i64, put: &Op<'_>, key: &Bytes, used: &Op<'_>) -> bool {
    let knew = || applied(run, used) >= put.revision();
    let same_time = |op: &&Op<'_>| op.latest() > put.call && op.call < used.latest();
    let others = run
        .ops
        .iter()
        .filter(|op| op.id != put.id && op.id != used.id);
    let mut others = others
        .filter(|op| op.class != Class::Definite)
        .filter(same_time);
    (!is_local(used.request) || knew()) && !others.any(|op| may_write(op.request, key, lease))
}

/// The revision that a member had applied for certain before a request was sent to it.
pub(super) fn applied(run: &Run<'_>, before: &Op<'_>) -> Option<i64> {
    let answers = run.traffic().iter().filter(|op| {
        let states_its_own = matches!(
            op.request,
            Request::Put(_) | Request::Range(_) | Request::Txn(_)
        );
        states_its_own && op.member == before.member && op.latest() < before.call
    });
    answers.filter_map(Op::revision).max()
}

fn may_write(request: &Request, key: &Bytes, lease: i64) -> bool {
    match request {
        Request::Put(put) => put.key == *key,
        Request::Delete(delete) => in_range(key, &delete.key, &delete.range_end),
        Request::Txn(txn) => txn.ops().any(|op| match op {
            TxnOp::Put(put) => put.key == *key,
            TxnOp::Delete(delete) => in_range(key, &delete.key, &delete.range_end),
            TxnOp::Range(_) | TxnOp::Txn(_) => false,
        }),
        // If it was granted again, it had expired with its keys.
        Request::LeaseRevoke { id } | Request::LeaseGrant { id, .. } => *id == lease,
        _ => false,
    }
}
