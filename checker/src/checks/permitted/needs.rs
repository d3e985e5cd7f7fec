//! Lists the permissions that a request requires.
//!
//! Renewing or revoking a lease requires write permission for all of its keys, and listing it requires read permission
//! for all of them.
//!
//! Responses do not name these keys. A key was certainly attached to a lease if an acknowledged put attached it before
//! the request, and no other request can have written it before the response.

use std::collections::HashMap;

use super::is_local;
use crate::history::{
    Access, Bytes, Compare, DeleteRequest, LockRequest, PutRequest, RangeRequest, Request,
    Response, TxnOp, TxnOpResponse, TxnRequest, TxnResponse,
};
use crate::model::in_range;
use crate::run::{Class, Op, Run};
use crate::state::Window;
use crate::state::accounts::{Accounts, AuthError};

/// The way in which a request accessed keys. These are told apart because etcd releases have omitted the permission
/// check for particular ways.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum AccessPath {
    /// The keys were accessed directly, or in a top-level transaction.
    Plain,
    Nested,
    /// The key was read as the previous key-value of a put in a transaction.
    Previous,
    /// The key was read as the previous key-value of a put in a nested transaction. An unauthorized read of this kind
    /// succeeds if etcd omits the permission check of either nested transactions or previous key-values.
    NestedPrevious,
    Watch,
    LeaseKeys,
    Lease,
}

pub(super) struct RequiredPermission<'a> {
    pub(super) access: Access,
    pub(super) key: &'a Bytes,
    pub(super) range_end: &'a Bytes,
    pub(super) way: AccessPath,
}

impl RequiredPermission<'_> {
    pub(super) fn range(&self) -> (&Bytes, &Bytes) {
        (self.key, self.range_end)
    }
}

pub(super) const NO_RANGE_END: &Bytes = &Bytes::EMPTY;

/// Calls `visit` with each permission that the request required, in the branches that were executed. Without a
/// response, all branches count.
pub(super) fn each<'a>(
    request: &'a Request,
    response: Option<&'a Response>,
    visit: &mut impl FnMut(RequiredPermission<'a>),
) {
    match (request, response) {
        (Request::Range(read), _) => range(read, AccessPath::Plain, visit),
        (Request::Put(request), _) => put(request, AccessPath::Plain, AccessPath::Plain, visit),
        (Request::Delete(request), _) => delete(request, AccessPath::Plain, visit),
        (Request::Txn(request), None) => txn(request, None, AccessPath::Plain, visit),
        (Request::Txn(request), Some(Response::Txn(response))) => {
            txn(request, Some(response), AccessPath::Plain, visit)
        }
        (Request::LeaseTimeToLive { .. }, Some(Response::LeaseTimeToLive { keys, .. })) => {
            for key in keys {
                visit(RequiredPermission {
                    access: Access::Read,
                    key,
                    range_end: NO_RANGE_END,
                    way: AccessPath::LeaseKeys,
                });
            }
        }
        _ => {}
    }
}

fn range<'a>(
    read: &'a RangeRequest,
    way: AccessPath,
    visit: &mut impl FnMut(RequiredPermission<'a>),
) {
    visit(RequiredPermission {
        access: Access::Read,
        key: &read.key,
        range_end: &read.range_end,
        way,
    });
}

fn put<'a>(
    put: &'a PutRequest,
    way: AccessPath,
    previous: AccessPath,
    visit: &mut impl FnMut(RequiredPermission<'a>),
) {
    let need = |access, way| RequiredPermission {
        access,
        key: &put.key,
        range_end: NO_RANGE_END,
        way,
    };
    visit(need(Access::Write, way));
    if put.prev_kv {
        visit(need(Access::Read, previous));
    }
}

fn delete<'a>(
    delete: &'a DeleteRequest,
    way: AccessPath,
    visit: &mut impl FnMut(RequiredPermission<'a>),
) {
    let need = |access| RequiredPermission {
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
    response: Option<&'a TxnResponse>,
    way: AccessPath,
    visit: &mut impl FnMut(RequiredPermission<'a>),
) {
    for Compare { key, range_end, .. } in &txn.compare {
        visit(RequiredPermission {
            access: Access::Read,
            key,
            range_end,
            way,
        });
    }
    let branches: [&[TxnOp]; 2] = match response {
        Some(response) => [txn.taken(response), &[]],
        None => [&txn.success, &txn.failure],
    };
    for (index, op) in branches.into_iter().flatten().enumerate() {
        match (op, response.map(|response| response.responses.get(index))) {
            (TxnOp::Range(read), _) => range(read, way, visit),
            (TxnOp::Put(request), _) if way == AccessPath::Nested => {
                put(request, way, AccessPath::NestedPrevious, visit)
            }
            (TxnOp::Put(request), _) => put(request, way, AccessPath::Previous, visit),
            (TxnOp::Delete(request), _) => delete(request, way, visit),
            (TxnOp::Txn(inner), None) => self::txn(inner, None, AccessPath::Nested, visit),
            (TxnOp::Txn(inner), Some(Some(TxnOpResponse::Txn(response)))) => {
                self::txn(inner, Some(response), AccessPath::Nested, visit);
            }
            (TxnOp::Txn(_), _) => {}
        }
    }
}

/// Whether the user may have been allowed a transaction's writes, but not all of its reads.
pub(crate) fn may_forbid_only_reads(accounts: &Accounts<'_>, op: &Op<'_>) -> bool {
    let (Some(user), Request::Txn(txn)) = (op.user, op.request) else {
        return false;
    };
    let state = accounts.during(Window::linearizable(op));
    let (mut can_read, mut can_write, mut is_nested) = (true, true, false);
    for step in txn.ops() {
        match step {
            TxnOp::Range(read) => {
                can_read &= state.must_allow(user, Access::Read, (&read.key, &read.range_end))
            }
            TxnOp::Put(put) => {
                can_write &= state.may_allow(user, Access::Write, (&put.key, NO_RANGE_END))
            }
            TxnOp::Delete(delete) => {
                can_write &= state.may_allow(user, Access::Write, (&delete.key, &delete.range_end))
            }
            // Some releases do not check the permissions of nested transactions.
            TxnOp::Txn(_) => is_nested = true,
        }
    }
    !can_read && (can_write || is_nested)
}

/// The access, key and range end of the read or write that a Lock or Election call consists of or starts with.
pub(super) fn of_lock_call(call: &LockRequest) -> Option<(Access, Bytes, Bytes)> {
    if let LockRequest::Leader { name } = call {
        let prefix = Bytes::from([name.as_slice(), b"/"].concat());
        let end = prefix.prefix_end();
        return Some((Access::Read, prefix, end));
    }
    Some((Access::Write, call.key()?, Bytes::EMPTY))
}

/// The leases that a request used, and the access to their keys that this requires.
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

/// Acknowledged puts, by the lease to which they attached their key.
pub(super) struct AttachedKeys<'a>(HashMap<i64, Vec<Op<'a>>>);

impl<'a> AttachedKeys<'a> {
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

    /// The keys that may have been attached to a lease when a request used that lease, each with the put that attached
    /// it.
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

/// Whether the key of `put` was attached to the lease throughout the request `used`, and the member had applied that
/// put.
pub(super) fn was_attached_throughout(
    run: &Run<'_>,
    lease: i64,
    put: &Op<'_>,
    key: &Bytes,
    used: &Op<'_>,
) -> bool {
    let knew = || applied(run, used) >= put.revision();
    let same_time = |op: &&Op<'_>| op.latest() > put.call && op.call < used.latest();
    // Even if other members applied such a request, the member that rejected it did not.
    let was_denied = |op: &Op<'_>| {
        op.member == used.member
            && AuthError::of(op) == Some(AuthError::PermissionDenied)
            && run.local_windows().is_same_process(op.call, used)
    };
    let others = run
        .ops
        .iter()
        .filter(|op| op.id != put.id && op.id != used.id);
    let mut others = others
        .filter(|op| op.class != Class::Definite && !was_denied(op))
        .filter(same_time);
    (!is_local(used.request) || knew()) && !others.any(|op| may_write(op.request, key, lease))
}

/// The highest revision that a member had returned before the request `before` was sent to it, and so had certainly
/// applied.
pub(super) fn applied(run: &Run<'_>, before: &Op<'_>) -> Option<i64> {
    let responses = run.traffic().iter().filter(|op| {
        let states_its_own = matches!(
            op.request,
            Request::Put(_) | Request::Range(_) | Request::Txn(_)
        );
        states_its_own && op.member == before.member && op.latest() < before.call
    });
    responses.filter_map(Op::revision).max()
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
        // A lease that is granted again had expired, which deleted its keys.
        Request::LeaseRevoke { id } | Request::LeaseGrant { id, .. } => *id == lease,
        _ => false,
    }
}
