//! Draws requests with rarely used fields, and invalid requests.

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
/// How likely a range has a limit, each of the four bounds, and a revision of its own.
const LIMITED: f64 = 0.5;
const BOUNDED: f64 = 0.2;
const PAST: f64 = 0.2;
/// Revisions that bounds and past reads go back, at most.
const BACK: i64 = 60;

/// Operations of a transaction that etcd takes.
const OPERATIONS_MAX: usize = 128;
/// Seconds that a lease may be granted for.
const TTL_MAX: i64 = 9_000_000_000;

impl Draw {
    /// A range of a prefix in some order, with some of a limit, bounds by revision, and a past revision.
    pub(super) fn ordered(&mut self) -> RangeRequest {
        let limit = self.profile.range_limit;
        let mut some = |likely| match self.rng.random_bool(likely) {
            true => (self.seen_revision - self.rng.random_range(0..BACK)).max(1),
            false => 0,
        };
        let (min_mod_revision, max_mod_revision) = (some(BOUNDED), some(BOUNDED));
        let (min_create_revision, max_create_revision) = (some(BOUNDED), some(BOUNDED));
        let revision = some(PAST);
        let limit = if some(LIMITED) > 0 { limit } else { 0 };
        let sort_order = ORDERS[self.rng.random_range(0..ORDERS.len())];
        // Without an order etcd takes the first keys, and sorts only these.
        let targets = match sort_order {
            SortOrder::None => 1,
            _ => TARGETS.len(),
        };
        RangeRequest {
            limit,
            revision,
            sort_order,
            sort_target: TARGETS[self.rng.random_range(0..targets)],
            serializable: self.rng.random_bool(0.2),
            min_mod_revision,
            max_mod_revision,
            min_create_revision,
            max_create_revision,
            ..self.prefix_range()
        }
    }

    /// A put that leaves the value or the lease as it is; where there is no key it is refused.
    pub(super) fn put_of_half(&mut self) -> PutRequest {
        let put = self.put(0);
        match self.rng.random_bool(0.5) {
            true => PutRequest {
                value: Bytes::default(),
                ignore_value: true,
                ..put
            },
            false => PutRequest {
                ignore_lease: true,
                ..put
            },
        }
    }

    /// A guard on all keys of a prefix.
    pub(super) fn guard_of_all(&mut self, prefix: &str) -> Compare {
        let key = Bytes::from(prefix);
        let range_end = key.prefix_end();
        let result = match self.rng.random_bool(0.5) {
            true => CompareResult::Greater,
            false => CompareResult::Less,
        };
        Compare {
            key,
            range_end,
            result,
            target: CompareTarget::Mod(self.seen_revision),
        }
    }

    /// A request that etcd has to refuse, whatever it holds.
    pub(super) fn wrong(&mut self) -> Request {
        let nobodys = i64::MAX - i64::from(self.client);
        let far = self.seen_revision + 1_000_000_000;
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
                revision: far,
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
                lease: nobodys,
                ..put
            }),
            5 => Request::Put(PutRequest {
                lease: nobodys,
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
                revision: far,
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
                revision: far,
                physical: false,
            },
            _ => Request::LeaseGrant {
                id: nobodys,
                ttl: TTL_MAX + 1,
            },
        }
    }

    /// Two writes of one key, at least one of them in a transaction within.
    fn written_twice(&mut self, delete: TxnOp, put: TxnOp) -> Request {
        let within = |ops, otherwise| {
            let (success, failure) = match otherwise {
                true => (Vec::new(), ops),
                false => (ops, Vec::new()),
            };
            TxnOp::Txn(TxnRequest {
                success,
                failure,
                ..Default::default()
            })
        };
        let otherwise = self.rng.random_bool(0.5);
        let success = match self.rng.random_range(0..3) {
            0 => vec![delete, within(vec![put], otherwise)],
            1 => vec![
                within(vec![put.clone()], false),
                within(vec![put], otherwise),
            ],
            _ => vec![within(vec![put.clone(), put], otherwise)],
        };
        Request::Txn(TxnRequest {
            success,
            ..Default::default()
        })
    }
}
