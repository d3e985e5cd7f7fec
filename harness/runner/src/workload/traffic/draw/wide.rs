//! Generates requests with rarely used fields, and invalid requests.

use checker::history::{
    Bytes, Compare, CompareResult, CompareTarget, DeleteRequest, PutRequest, RangeRequest, Request,
    SortOrder, SortTarget, TxnOp, TxnRequest,
};
use rand::RngExt as _;

use super::{Draw, range, txn_of};

const ORDERS: [SortOrder; 3] = [SortOrder::None, SortOrder::Ascend, SortOrder::Descend];
const TARGETS: [SortTarget; 5] = [
    SortTarget::Key,
    SortTarget::Version,
    SortTarget::Create,
    SortTarget::Mod,
    SortTarget::Value,
];
/// The probability that a range has a limit. The next two constants are for each revision filter and for a past
/// revision.
const LIMITED: f64 = 0.5;
const BOUNDED: f64 = 0.2;
const PAST: f64 = 0.2;
/// Maximum number of revisions that filters and past reads go back.
const MAX_LOOKBACK: i64 = 60;

/// etcd's limit on the operations in a transaction.
const OPERATIONS_MAX: usize = 128;
/// etcd's maximum lease TTL, in seconds.
const TTL_MAX: i64 = 9_000_000_000;

impl Draw {
    /// A prefix range with a random sort order, and possibly a limit, revision filters and a past revision.
    pub(super) fn ordered(&mut self) -> RangeRequest {
        let limit = self.profile.range_limit;
        let mut some = |likely| {
            if self.rng.random_bool(likely) {
                (self.seen_revision - self.rng.random_range(0..MAX_LOOKBACK)).max(1)
            } else {
                0
            }
        };
        let (min_mod_revision, max_mod_revision) = (some(BOUNDED), some(BOUNDED));
        let (min_create_revision, max_create_revision) = (some(BOUNDED), some(BOUNDED));
        let revision = some(PAST);
        let limit = if some(LIMITED) > 0 { limit } else { 0 };
        let sort_order = ORDERS[self.rng.random_range(0..ORDERS.len())];
        // Without a sort order, etcd applies the limit first and sorts only the remaining keys.
        let targets = match sort_order {
            SortOrder::None => 1,
            _ => TARGETS.len(),
        };
        RangeRequest {
            limit,
            revision,
            sort_order,
            sort_target: TARGETS[self.rng.random_range(0..targets)],
            serializable: self.rng.random_bool(0.2) && self.has_serializable,
            min_mod_revision,
            max_mod_revision,
            min_create_revision,
            max_create_revision,
            ..self.prefix_range()
        }
    }

    /// A put with `ignore_value` or `ignore_lease`. etcd rejects it if the key does not exist.
    pub(super) fn partial_put(&mut self) -> PutRequest {
        let put = self.put(0);
        if self.rng.random_bool(0.5) {
            PutRequest {
                value: Bytes::default(),
                ignore_value: true,
                ..put
            }
        } else {
            PutRequest {
                ignore_lease: true,
                ..put
            }
        }
    }

    /// A conditional [partial put](Self::partial_put) or serializable read, possibly nested in another conditional
    /// transaction.
    pub(super) fn txn_with_options(&mut self) -> TxnRequest {
        let put = self.partial_put();
        let key = put.key.clone();
        let read = TxnOp::Range(RangeRequest {
            key: key.clone(),
            serializable: self.has_serializable,
            ..Default::default()
        });
        let first = if self.rng.random_bool(0.7) {
            TxnOp::Put(put)
        } else {
            read.clone()
        };
        let is_nested = self.rng.random_bool(0.5);
        let mut conditional = |op| TxnRequest {
            compare: vec![self.guard(&key)],
            success: vec![op, read.clone()],
            failure: vec![read.clone()],
            ..Default::default()
        };
        let txn = conditional(first);
        if is_nested {
            conditional(TxnOp::Txn(txn))
        } else {
            txn
        }
    }

    /// A comparison over all keys of a prefix.
    pub(super) fn prefix_guard(&mut self, prefix: &str) -> Compare {
        let key = Bytes::from(prefix);
        let range_end = key.prefix_end();
        let result = if self.rng.random_bool(0.5) {
            CompareResult::Greater
        } else {
            CompareResult::Less
        };
        Compare {
            key,
            range_end,
            result,
            target: CompareTarget::Mod(self.seen_revision),
        }
    }

    /// A request that etcd must reject in any state.
    pub(super) fn wrong(&mut self) -> Request {
        let unused_lease = i64::MAX - i64::from(self.client);
        let future_revision = self.seen_revision + 1_000_000_000;
        let put = self.put(0);
        let read = RangeRequest {
            key: put.key.clone(),
            ..Default::default()
        };
        let delete = TxnOp::Delete(DeleteRequest {
            key: put.key.clone(),
            ..Default::default()
        });
        match self.rng.random_range(0..16) {
            0 => range(RangeRequest::default()),
            1 => range(RangeRequest {
                revision: future_revision,
                ..read
            }),
            2 => Request::Put(PutRequest {
                key: Bytes::default(),
                ..put
            }),
            3 => Request::Put(PutRequest {
                ignore_value: true,
                ..put
            }),
            4 => Request::Put(PutRequest {
                ignore_lease: true,
                lease: unused_lease,
                ..put
            }),
            5 => Request::Put(PutRequest {
                lease: unused_lease,
                ..put
            }),
            6 => Request::Delete(DeleteRequest::default()),
            7 => Request::Txn(TxnRequest {
                success: vec![TxnOp::Put(put.clone()), TxnOp::Put(put)],
                ..Default::default()
            }),
            8 => Request::Txn(TxnRequest {
                failure: vec![TxnOp::Range(read); OPERATIONS_MAX + 1],
                ..Default::default()
            }),
            9 => Request::Txn(txn_of(TxnOp::Range(RangeRequest {
                revision: future_revision,
                ..read
            }))),
            10 | 11 => self.written_twice(delete, TxnOp::Put(put)),
            12 => Request::Txn(TxnRequest {
                success: vec![delete, TxnOp::Put(put)],
                ..Default::default()
            }),
            13 => Request::Txn(TxnRequest {
                compare: vec![Compare {
                    key: Bytes::default(),
                    range_end: Bytes::default(),
                    result: CompareResult::Equal,
                    target: CompareTarget::Mod(0),
                }],
                success: vec![TxnOp::Put(put)],
                ..Default::default()
            }),
            14 => Request::Compact {
                revision: future_revision,
                physical: false,
            },
            _ => Request::LeaseGrant {
                id: unused_lease,
                ttl: TTL_MAX + 1,
            },
        }
    }

    /// A transaction that writes one key twice, at least once in a nested transaction.
    fn written_twice(&mut self, delete: TxnOp, put: TxnOp) -> Request {
        let nested = |ops, in_failure_branch| {
            let (success, failure) = if in_failure_branch {
                (Vec::new(), ops)
            } else {
                (ops, Vec::new())
            };
            TxnOp::Txn(TxnRequest {
                success,
                failure,
                ..Default::default()
            })
        };
        let in_failure_branch = self.rng.random_bool(0.5);
        let success = match self.rng.random_range(0..3) {
            0 => vec![delete, nested(vec![put], in_failure_branch)],
            1 => vec![
                nested(vec![put.clone()], false),
                nested(vec![put], in_failure_branch),
            ],
            _ => vec![nested(vec![put.clone(), put], in_failure_branch)],
        };
        Request::Txn(TxnRequest {
            success,
            ..Default::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use scenarios::plan::Profile;

    use super::Draw;
    use crate::workload::traffic::Shared;

    #[test]
    fn sorted_reads_are_serializable_only_if_the_store_supports_that() {
        for has_serializable in [false, true] {
            let shared = Shared {
                has_serializable,
                ..Shared::for_test()
            };
            let mut draw = Draw::new((7, 1), &Profile::default(), 0, &shared);
            let is_sent = (0..200).any(|_| draw.ordered().serializable);
            assert_eq!(is_sent, has_serializable);
        }
    }
}
