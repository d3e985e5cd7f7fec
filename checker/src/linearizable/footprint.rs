//! Bit masks of the keys and leases that a request reads and writes. Two requests with disjoint masks are independent.
//! If there are many keys or leases, several share a bit.

use std::collections::{BTreeMap, HashMap};

use super::leases::lease_of;
use super::operation::{Op, Operations};
use crate::history::{Bytes, Compare, DeleteRequest, PutRequest, RangeRequest, Request, TxnOp};
use crate::model::bounds;

pub(super) const KEY_BITS: usize = 96;
const LEASE_BITS: usize = 32;

/// Assigns a bit to each lease and to each key that is inherited or that some request puts (other keys never exist).
pub(super) struct Footprints<'a> {
    keys: BTreeMap<&'a Bytes, u128>,
    /// For each lease, a mask of its own bit and the bits of the keys that are put with it.
    leases: HashMap<i64, u128>,
    /// For each mask bit, its key, unless several keys share the bit.
    sole_key: [Option<&'a Bytes>; KEY_BITS],
}

impl<'a> Footprints<'a> {
    pub(super) fn of(operations: &Operations<'a>) -> Self {
        let mut keys: BTreeMap<&Bytes, u128> = BTreeMap::new();
        let mut sole_key = [None; KEY_BITS];
        let mut add_key = |key: &'a Bytes| {
            let number = keys.len();
            keys.entry(key).or_insert_with(|| {
                let bit = number % KEY_BITS;
                sole_key[bit] = (number < KEY_BITS).then_some(key);
                1 << bit
            });
        };
        let start = operations.start;
        start.keys.iter().for_each(|kv| add_key(&kv.key));
        for op in &operations.all {
            op.each_put(|put| add_key(&put.key));
        }
        let mut leases: HashMap<i64, u128> = HashMap::new();
        let mut attach = |lease: i64, keys: u128| {
            let bit = KEY_BITS + leases.len() % LEASE_BITS;
            *leases.entry(lease).or_insert(1 << bit) |= keys;
        };
        start.leases.iter().for_each(|lease| attach(lease.id, 0));
        for kv in start.keys.iter().filter(|kv| kv.lease != 0) {
            attach(kv.lease, keys[&kv.key]);
        }
        for op in &operations.all {
            if let Some(lease) = lease_of(op) {
                attach(lease, 0);
            }
            op.each_put(|put| {
                if put.lease != 0 {
                    attach(put.lease, keys[&put.key]);
                }
            });
        }
        Self {
            keys,
            leases,
            sole_key,
        }
    }

    /// The key that a bit represents, unless the bit is shared.
    pub(super) fn key_of(&self, bit: usize) -> Option<&'a Bytes> {
        self.sole_key.get(bit).copied().flatten()
    }

    pub(super) fn key(&self, key: &Bytes) -> u128 {
        self.keys.get(key).copied().unwrap_or(0)
    }

    /// The mask of a lease and of the keys that may be attached to it.
    pub(super) fn lease(&self, lease: i64) -> u128 {
        self.leases.get(&lease).copied().unwrap_or(0)
    }

    fn span(&self, key: &Bytes, end: &Bytes) -> u128 {
        if end.is_empty() {
            return self.key(key);
        }
        let Some(bounds) = bounds(key, end) else {
            return 0;
        };
        self.keys
            .range::<Bytes, _>(bounds)
            .fold(0, |mask, (_, bit)| mask | bit)
    }

    /// The mask of the keys that a request writes in any branch, and of the lease that it revokes.
    pub(super) fn writes(&self, operations: &Operations, op: Op) -> u128 {
        match operations.all[op].request {
            Request::Put(put) => self.key(&put.key),
            Request::Delete(delete) => self.span(&delete.key, &delete.range_end),
            Request::LeaseRevoke { id } => self.lease(*id),
            Request::Txn(txn) => {
                let mut mask = 0;
                txn.ops().for_each(|op| match op {
                    TxnOp::Put(PutRequest { key, .. }) => mask |= self.key(key),
                    TxnOp::Delete(DeleteRequest { key, range_end, .. }) => {
                        mask |= self.span(key, range_end);
                    }
                    TxnOp::Range(_) | TxnOp::Txn(_) => {}
                });
                mask
            }
            _ => 0,
        }
    }

    /// The mask of the keys in a transaction's comparisons. Empty for other requests, whose effect on a key depends
    /// only on that key.
    pub(super) fn decides(&self, operations: &Operations, op: Op) -> u128 {
        let Request::Txn(txn) = operations.all[op].request else {
            return 0;
        };
        let mut mask = self.guards(&txn.compare);
        txn.ops().for_each(|op| {
            if let TxnOp::Txn(inner) = op {
                mask |= self.guards(&inner.compare);
            }
        });
        mask
    }

    /// The mask of the keys and leases that a request's success and response depend on, including those that it writes.
    pub(super) fn touches(&self, operations: &Operations, op: Op) -> u128 {
        let operation = &operations.all[op];
        let put = |put: &PutRequest| self.key(&put.key) | self.lease(put.lease);
        match operation.request {
            Request::Range(RangeRequest { key, range_end, .. })
            | Request::Delete(DeleteRequest { key, range_end, .. }) => self.span(key, range_end),
            Request::Put(request) => put(request),
            Request::Txn(txn) => {
                let mut mask = self.decides(operations, op);
                txn.ops().for_each(|op| {
                    mask |= match op {
                        TxnOp::Put(request) => put(request),
                        TxnOp::Range(RangeRequest { key, range_end, .. })
                        | TxnOp::Delete(DeleteRequest { key, range_end, .. }) => {
                            self.span(key, range_end)
                        }
                        TxnOp::Txn(_) => 0,
                    };
                });
                mask
            }
            _ => lease_of(operation).map_or(0, |lease| self.lease(lease)),
        }
    }

    fn guards(&self, guards: &[Compare]) -> u128 {
        guards.iter().fold(0, |mask, guard| {
            mask | self.span(&guard.key, &guard.range_end)
        })
    }
}
