//! Evaluates, validates and executes transactions
//! (applierV3backend.Txn in server/etcdserver/apply.go).

use std::cmp::Ordering;

use api::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::pb::etcdserverpb::request_op::Request;
use api::pb::etcdserverpb::response_op::Response;
use api::pb::etcdserverpb::{self as pb};
use api::pb::mvccpb::KeyValue;

use super::kv::{self, Read, Snapshot};
use crate::Error;
use crate::lease::Lessor;
use crate::mvcc::{Keys, RangeOptions, Store, WriteTxn};

/// A transaction with its branches resolved. All comparisons, including those of nested transactions,
/// are evaluated before any operation runs.
struct ResolvedTxn<'a> {
    succeeded: bool,
    ops: Vec<Op<'a>>,
}

enum Op<'a> {
    Range(&'a pb::RangeRequest),
    Put(&'a pb::PutRequest),
    DeleteRange(&'a pb::DeleteRangeRequest),
    Txn(ResolvedTxn<'a>),
    Nothing,
}

/// Whether the transaction is read-only, so that it can bypass the raft log.
pub(super) fn is_read_only(txn: &pb::TxnRequest) -> bool {
    ops(txn).all(|op| matches!(op.request, Some(Request::RequestRange(_))))
}

pub(super) fn is_serializable(txn: &pb::TxnRequest) -> bool {
    ops(txn).all(|op| match &op.request {
        Some(Request::RequestRange(range)) => range.serializable,
        _ => false,
    })
}

fn ops(txn: &pb::TxnRequest) -> impl Iterator<Item = &pb::RequestOp> {
    txn.success.iter().chain(&txn.failure)
}

/// Removes a transaction's range operations. With the planted bug #18667, every member but the proposer does this
/// before it applies the transaction.
pub fn strip_reads(txn: &mut pb::TxnRequest) {
    for ops in [&mut txn.success, &mut txn.failure] {
        ops.retain(|op| !matches!(op.request, Some(Request::RequestRange(_))));
    }
}

pub(super) fn apply(
    txn: &mut WriteTxn<'_>,
    lessor: &Lessor,
    compact_rev: i64,
    request: &pb::TxnRequest,
) -> Result<pb::TxnResponse, Error> {
    let resolved = resolve(txn, request);
    check(
        &resolved,
        &|put| kv::check_put(txn, lessor, put),
        txn.rev(),
        compact_rev,
    )?;
    let mut response = perform(txn, resolved)?;
    response.header = kv::header_at(txn.rev());
    Ok(response)
}

/// Serves a read-only transaction from a single revision of the store.
pub(super) fn read(store: &Store, request: &pb::TxnRequest) -> Result<pb::TxnResponse, Error> {
    loop {
        let at = Snapshot {
            store,
            rev: store.rev(),
        };
        let resolved = resolve(&at, request);
        check(&resolved, &|_| Ok(()), at.rev, store.compact_rev())?;
        match perform_reads(&at, &resolved) {
            // The revision was compacted after the check: retry.
            Err(Error::Compacted) => {}
            Err(error) => return Err(error),
            // A comparison that hit the compaction would have evaluated to false: retry.
            Ok(_) if store.compact_rev() > at.rev => {}
            Ok(mut response) => {
                response.header = kv::header_at(at.rev);
                return Ok(response);
            }
        }
    }
}

fn resolve<'a>(from: &impl Read, txn: &'a pb::TxnRequest) -> ResolvedTxn<'a> {
    let succeeded = txn.compare.iter().all(|compare| holds(from, compare));
    let branch = if succeeded {
        &txn.success
    } else {
        &txn.failure
    };
    let ops = branch.iter().map(|op| match &op.request {
        Some(Request::RequestRange(range)) => Op::Range(range),
        Some(Request::RequestPut(put)) => Op::Put(put),
        Some(Request::RequestDeleteRange(delete)) => Op::DeleteRange(delete),
        Some(Request::RequestTxn(txn)) => Op::Txn(resolve(from, txn)),
        None => Op::Nothing,
    });
    ResolvedTxn {
        succeeded,
        ops: ops.collect(),
    }
}

/// Rejects a transaction, before it has any effect, if one of its puts or ranges would fail.
fn check(
    resolved: &ResolvedTxn<'_>,
    check_put: &impl Fn(&pb::PutRequest) -> Result<(), Error>,
    rev: i64,
    compact_rev: i64,
) -> Result<(), Error> {
    // All puts are checked before all ranges, because the order determines which error is returned.
    let mut deleted = Vec::new();
    walk(resolved, &mut |op| match op {
        Op::DeleteRange(delete) => {
            deleted.push(Keys {
                key: &delete.key,
                end: &delete.range_end,
            });
            Ok(())
        }
        Op::Put(put)
            if kv::reuses_previous(put) && deleted.iter().any(|keys| keys.contains(&put.key)) =>
        {
            Err(Error::KeyNotFound)
        }
        Op::Put(put) => check_put(put),
        _ => Ok(()),
    })?;
    walk(resolved, &mut |op| match op {
        Op::Range(range) if range.revision == 0 => Ok(()),
        Op::Range(range) if range.revision > rev => Err(Error::FutureRev),
        Op::Range(range) if range.revision < compact_rev => Err(Error::Compacted),
        _ => Ok(()),
    })
}

fn walk<'a>(
    resolved: &ResolvedTxn<'a>,
    visit: &mut impl FnMut(&Op<'a>) -> Result<(), Error>,
) -> Result<(), Error> {
    resolved.ops.iter().try_for_each(|op| match op {
        Op::Txn(nested) => walk(nested, visit),
        op => visit(op),
    })
}

fn perform(txn: &mut WriteTxn<'_>, resolved: ResolvedTxn<'_>) -> Result<pb::TxnResponse, Error> {
    let responses = resolved.ops.into_iter().map(|op| {
        let response = match op {
            Op::Range(request) => Some(Response::ResponseRange(kv::range(txn, request)?)),
            Op::Put(request) => Some(Response::ResponsePut(kv::put(txn, request)?)),
            Op::DeleteRange(request) => Some(Response::ResponseDeleteRange(kv::delete_range(
                txn, request,
            )?)),
            Op::Txn(nested) => Some(Response::ResponseTxn(perform(txn, nested)?)),
            Op::Nothing => None,
        };
        Ok(pb::ResponseOp { response })
    });
    Ok(pb::TxnResponse {
        header: kv::header_at(0),
        succeeded: resolved.succeeded,
        responses: responses.collect::<Result<_, Error>>()?,
    })
}

/// Like [`perform`], for a read-only transaction.
fn perform_reads(from: &impl Read, resolved: &ResolvedTxn<'_>) -> Result<pb::TxnResponse, Error> {
    let responses = resolved.ops.iter().map(|op| {
        let response = match op {
            Op::Range(request) => Some(Response::ResponseRange(kv::range(from, request)?)),
            _ => None,
        };
        Ok(pb::ResponseOp { response })
    });
    Ok(pb::TxnResponse {
        header: kv::header_at(0),
        succeeded: resolved.succeeded,
        responses: responses.collect::<Result<_, Error>>()?,
    })
}

/// Whether a comparison holds for every key in its range. If the range is empty, a value comparison
/// fails, and any other comparison is made against a zeroed pair.
fn holds(from: &impl Read, compare: &pb::Compare) -> bool {
    let Ok(found) = from.range(&compare.key, &compare.range_end, RangeOptions::default()) else {
        return false;
    };
    if found.kvs.is_empty() {
        return compare.target != i32::from(CompareTarget::Value)
            && holds_for(compare, &KeyValue::default());
    }
    found.kvs.iter().all(|kv| holds_for(compare, kv))
}

fn holds_for(compare: &pb::Compare, kv: &KeyValue) -> bool {
    let union = compare.target_union.as_ref();
    // An operand whose type does not match the target is treated as zero or empty.
    let Ok(target) = CompareTarget::try_from(compare.target) else {
        return holds_by(compare, Ordering::Equal);
    };
    let ordering = match target {
        CompareTarget::Value => {
            let value = match union {
                Some(TargetUnion::Value(value)) => value.as_slice(),
                _ => &[],
            };
            kv.value.as_slice().cmp(value)
        }
        CompareTarget::Create => kv.create_revision.cmp(&match union {
            Some(TargetUnion::CreateRevision(rev)) => *rev,
            _ => 0,
        }),
        CompareTarget::Mod => kv.mod_revision.cmp(&match union {
            Some(TargetUnion::ModRevision(rev)) => *rev,
            _ => 0,
        }),
        CompareTarget::Version => kv.version.cmp(&match union {
            Some(TargetUnion::Version(version)) => *version,
            _ => 0,
        }),
        CompareTarget::Lease => kv.lease.cmp(&match union {
            Some(TargetUnion::Lease(lease)) => *lease,
            _ => 0,
        }),
    };
    holds_by(compare, ordering)
}

/// Whether `ordering` satisfies the comparison's operator. As in etcd, an unknown operator always holds, and an unknown
/// target compares as equal.
fn holds_by(compare: &pb::Compare, ordering: Ordering) -> bool {
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering == Ordering::Equal,
        Ok(CompareResult::NotEqual) => ordering != Ordering::Equal,
        Ok(CompareResult::Greater) => ordering == Ordering::Greater,
        Ok(CompareResult::Less) => ordering == Ordering::Less,
        Err(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compare(target: CompareTarget, result: CompareResult, union: TargetUnion) -> pb::Compare {
        pb::Compare {
            result: result.into(),
            target: target.into(),
            target_union: Some(union),
            ..Default::default()
        }
    }

    #[test]
    fn comparisons_are_made_by_target() {
        let kv = KeyValue {
            version: 3,
            create_revision: 4,
            mod_revision: 9,
            lease: 7,
            value: b"v".to_vec(),
            ..Default::default()
        };
        use CompareResult::{Equal, Greater, Less, NotEqual};
        let cases = [
            (CompareTarget::Version, Equal, TargetUnion::Version(3), true),
            (
                CompareTarget::Create,
                Less,
                TargetUnion::CreateRevision(4),
                false,
            ),
            (
                CompareTarget::Mod,
                Greater,
                TargetUnion::ModRevision(8),
                true,
            ),
            (CompareTarget::Lease, NotEqual, TargetUnion::Lease(7), false),
            (
                CompareTarget::Value,
                Less,
                TargetUnion::Value(b"w".to_vec()),
                true,
            ),
            // The operand's type does not match the target, so it is treated as 0.
            (CompareTarget::Mod, Greater, TargetUnion::Version(100), true),
        ];
        for (target, result, union, expected) in cases {
            let compare = compare(target, result, union);
            assert_eq!(holds_for(&compare, &kv), expected, "{compare:?}");
        }
    }

    #[test]
    fn reads_are_stripped_and_nothing_else() {
        let range = pb::RequestOp {
            request: Some(Request::RequestRange(pb::RangeRequest::default())),
        };
        let put = pb::RequestOp {
            request: Some(Request::RequestPut(pb::PutRequest::default())),
        };
        let mut txn = pb::TxnRequest {
            success: vec![range.clone(), put.clone()],
            failure: vec![range.clone()],
            ..Default::default()
        };
        assert!(!is_read_only(&txn));
        strip_reads(&mut txn);
        assert_eq!(txn.success, [put]);
        assert!(txn.failure.is_empty());
        // As in etcd, an empty transaction is served locally.
        assert!(is_read_only(&pb::TxnRequest::default()));
        assert!(is_serializable(&pb::TxnRequest::default()));
        let serializable = pb::TxnRequest {
            failure: vec![range],
            ..Default::default()
        };
        assert!(is_read_only(&serializable) && !is_serializable(&serializable));
    }
}
