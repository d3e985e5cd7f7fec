//! The defects for which etcd rejects a request without reading its state: `checkRangeRequest`, `checkPutRequest`,
//! `checkDeleteRequest`, `checkTxnRequest` and `checkIntervals` in `etcdserver/api/v3rpc/key.go`.

use std::ops::{RangeBounds as _, RangeInclusive};

use crate::checks::findings::Rule;
use crate::history::{Bytes, DeleteRequest, PutRequest, Request, TxnOp, TxnRequest};
use crate::model::bounds;
use crate::run::{Op, OptionalRule, Run};

/// etcd's default `--max-txn-ops`.
const DEFAULT_TXN_OPS: usize = 128;
/// etcd's default `--max-request-bytes`.
const DEFAULT_REQUEST_BYTES: usize = 1536 << 10;
const UNKNOWN_LIMIT: RangeInclusive<usize> = 0..=usize::MAX;
/// An upper bound on the encoded size of a message without its keys and values.
const MESSAGE_BYTES: usize = 256;

/// The limits on requests that a member may have had. Only the member that receives a request enforces them.
pub(super) struct Limits {
    txn_ops: RangeInclusive<usize>,
    min_request_bytes: usize,
    has_default_txn_ops: bool,
    has_default_request_bytes: bool,
}

impl Limits {
    pub(super) fn of(run: &Run<'_>, member: &str) -> Self {
        let flags = run.flags_of(member);
        let is_known = run.applies(OptionalRule::RequestLimits);
        let limit = |name, default| {
            let limit = if flags.has(name) {
                flags.number(name)
            } else {
                Some(default)
            };
            limit
                .filter(|_| is_known)
                .map_or(UNKNOWN_LIMIT, |limit| limit..=limit)
        };
        Self {
            txn_ops: limit("max-txn-ops", DEFAULT_TXN_OPS),
            min_request_bytes: *limit("max-request-bytes", DEFAULT_REQUEST_BYTES).start(),
            has_default_txn_ops: !flags.has("max-txn-ops"),
            has_default_request_bytes: !flags.has("max-request-bytes"),
        }
    }

    /// Marks a rule as observed if its verdict on this defect rests on a default limit.
    pub(super) fn qualify(&self, rule: Rule, defect: Defect) -> Rule {
        match defect {
            Defect::TooManyOps if self.has_default_txn_ops => {
                rule.observed_as("By default, a transaction may have 128 operations.")
            }
            Defect::TooLarge if self.has_default_request_bytes => {
                rule.observed_as("By default, a request may have 1.5 MiB.")
            }
            _ => rule,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Defect {
    EmptyKey,
    ValueProvided,
    LeaseProvided,
    TooManyOps,
    DuplicateKey,
    SortOption,
    TooLarge,
}

impl Defect {
    pub(super) fn describe(self) -> &'static str {
        match self {
            Self::EmptyKey => "an empty key",
            Self::ValueProvided => "both a value and ignore_value",
            Self::LeaseProvided => "both a lease and ignore_lease",
            Self::TooManyOps => "too many operations",
            Self::DuplicateKey => "two writes of one key",
            Self::SortOption => "an unknown sort option",
            Self::TooLarge => "too many bytes",
        }
    }

    /// Whether a store may reject the request for this defect. If it has several, any of them may be reported.
    pub(super) fn may_apply(self, op: &Op<'_>, limits: &Limits) -> bool {
        match (self, op.request) {
            (Self::EmptyKey, request) => has_empty_key(request),
            (Self::ValueProvided, request) => request.puts().any(has_ignored_value),
            (Self::LeaseProvided, request) => request.puts().any(has_ignored_lease),
            (Self::TooManyOps, Request::Txn(txn)) => count_ops(txn) > *limits.txn_ops.start(),
            (Self::DuplicateKey, Request::Txn(txn)) => any_pair(txn, may_overlap),
            (Self::TooLarge, _) => {
                max_bytes(op).is_none_or(|bytes| bytes > limits.min_request_bytes)
            }
            // A request with an unknown sort option cannot be recorded.
            (Self::SortOption | Self::TooManyOps | Self::DuplicateKey, _) => false,
        }
    }
}

/// A defect for which every release rejects the request. Does not allocate, since it runs for every response.
pub(super) fn certain_defect(request: &Request, limits: &Limits) -> Option<Defect> {
    match request {
        _ if has_empty_key(request) => Some(Defect::EmptyKey),
        Request::Put(put) => put_defect(put),
        Request::Txn(txn) if count_ops(txn) > *limits.txn_ops.end() => Some(Defect::TooManyOps),
        Request::Txn(txn) if any_pair(txn, must_conflict) => Some(Defect::DuplicateKey),
        Request::Txn(txn) => inner_put_defect(txn),
        _ => None,
    }
}

fn has_ignored_value(put: &PutRequest) -> bool {
    put.ignore_value && !put.value.is_empty()
}

fn has_ignored_lease(put: &PutRequest) -> bool {
    put.ignore_lease && put.lease != 0
}

fn put_defect(put: &PutRequest) -> Option<Defect> {
    let of_value = has_ignored_value(put).then_some(Defect::ValueProvided);
    of_value.or(has_ignored_lease(put).then_some(Defect::LeaseProvided))
}

fn inner_put_defect(txn: &TxnRequest) -> Option<Defect> {
    children(txn).find_map(|op| match op {
        TxnOp::Put(put) => put_defect(put),
        TxnOp::Txn(inner) => inner_put_defect(inner),
        _ => None,
    })
}

fn children(txn: &TxnRequest) -> impl Iterator<Item = &TxnOp> {
    txn.success.iter().chain(&txn.failure)
}

fn nested(txn: &TxnRequest) -> impl Iterator<Item = &TxnRequest> {
    children(txn).filter_map(|op| match op {
        TxnOp::Txn(inner) => Some(inner),
        _ => None,
    })
}

fn has_empty_key(request: &Request) -> bool {
    match request {
        Request::Range(range) => range.key.is_empty(),
        Request::Put(put) => put.key.is_empty(),
        Request::Delete(delete) => delete.key.is_empty(),
        Request::Txn(txn) => txn_has_empty_key(txn),
        _ => false,
    }
}

fn txn_has_empty_key(txn: &TxnRequest) -> bool {
    txn.compare.iter().any(|compare| compare.key.is_empty())
        || children(txn).filter_map(TxnOp::key).any(Bytes::is_empty)
        || nested(txn).any(txn_has_empty_key)
}

/// The number that `--max-txn-ops` limits: the longest list of each level, summed along the longest path.
fn count_ops(txn: &TxnRequest) -> usize {
    let own = txn
        .compare
        .len()
        .max(txn.success.len())
        .max(txn.failure.len());
    own + nested(txn).map(count_ops).max().unwrap_or(0)
}

/// Whether two writes or transactions of one branch pass `test`, which gets the earlier operation first.
fn any_pair(txn: &TxnRequest, test: fn(&TxnOp, &TxnOp) -> bool) -> bool {
    let in_branch = |branch: &[TxnOp]| {
        branch.iter().enumerate().any(|(index, later)| {
            !matches!(later, TxnOp::Range(_))
                && branch[..index].iter().any(|earlier| test(earlier, later))
        })
    };
    in_branch(&txn.success)
        || in_branch(&txn.failure)
        || nested(txn).any(|inner| any_pair(inner, test))
}

/// Whether the operation, or one nested in it, passes `test`.
fn any_leaf(op: &TxnOp, test: &impl Fn(&TxnOp) -> bool) -> bool {
    match op {
        TxnOp::Txn(txn) => children(txn).any(|inner| any_leaf(inner, test)),
        _ => test(op),
    }
}

/// Whether `putter` puts a key that `other` also puts, or deletes with a request that passes `counts`.
fn puts_written_key(putter: &TxnOp, other: &TxnOp, counts: fn(&DeleteRequest) -> bool) -> bool {
    let writes = |key: &Bytes| {
        any_leaf(other, &|op| match op {
            TxnOp::Put(put) => put.key == *key,
            TxnOp::Delete(delete) => {
                counts(delete)
                    && bounds(&delete.key, &delete.range_end).is_some_and(|span| span.contains(key))
            }
            _ => false,
        })
    };
    any_leaf(
        putter,
        &|op| matches!(op, TxnOp::Put(put) if writes(&put.key)),
    )
}

fn may_overlap(earlier: &TxnOp, later: &TxnOp) -> bool {
    puts_written_key(earlier, later, |_| true) || puts_written_key(later, earlier, |_| true)
}

/// etcd overlooks open-ended deletes, and a nested put whose key a later nested transaction deletes.
fn must_conflict(earlier: &TxnOp, later: &TxnOp) -> bool {
    let is_bounded = |delete: &DeleteRequest| delete.range_end.as_slice() != [0];
    let are_nested = matches!((earlier, later), (TxnOp::Txn(_), TxnOp::Txn(_)));
    puts_written_key(later, earlier, is_bounded)
        || !are_nested && puts_written_key(earlier, later, is_bounded)
}

/// An upper bound on the size of the request's Raft entry, which `processInternalRaftRequestOnce` in
/// `etcdserver/v3_server.go` limits. `None` if the record lacks part of the request, such as a password.
fn max_bytes(op: &Op<'_>) -> Option<usize> {
    let body = match op.request {
        Request::Put(put) => message_bytes(&put.key, &put.value),
        Request::Delete(delete) => message_bytes(&delete.key, &delete.range_end),
        Request::Txn(txn) => txn_bytes(txn)?,
        Request::Compact { .. } | Request::LeaseGrant { .. } | Request::LeaseRevoke { .. } => 0,
        _ => return None,
    };
    Some(MESSAGE_BYTES + op.user.map_or(0, str::len) + body)
}

fn message_bytes(first: &Bytes, second: &Bytes) -> usize {
    MESSAGE_BYTES + first.as_slice().len() + second.len_max()
}

/// A comparison's operand is recorded only if it fits the target, so a transaction with comparisons has no bound.
fn txn_bytes(txn: &TxnRequest) -> Option<usize> {
    let ops = children(txn).map(|op| match op {
        TxnOp::Range(range) => Some(message_bytes(&range.key, &range.range_end)),
        TxnOp::Put(put) => Some(message_bytes(&put.key, &put.value)),
        TxnOp::Delete(delete) => Some(message_bytes(&delete.key, &delete.range_end)),
        TxnOp::Txn(inner) => txn_bytes(inner),
    });
    ops.chain([txn.compare.is_empty().then_some(MESSAGE_BYTES)])
        .sum()
}
