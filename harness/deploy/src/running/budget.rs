//! Limits how much the runs of one command add to the database of a running cluster. A key prefix cannot do that: the
//! quota is cluster-wide, and deleted keys use space until the cluster is compacted.
//!
//! The budget is a third of the free quota of the fullest member, after up to about 18 MiB are set aside. If the quota
//! is not reported, only the user can set it. In a run of 30 s or more,
//! the clients slow down to make the budget last. A budget that is too small for a scenario's setup is a usage error.

use std::collections::BTreeMap;

use api::pb::etcdserverpb as pb;
use client::calls::Call;
use prost::Message as _;

/// The room that is set aside for a run's final probes, and for the pages that a commit copies.
const RESERVE: u64 = 64 << 10;

/// bbolt copies a whole leaf to append a row. The last leaf may hold four values of 1.5 MiB, and a copy is freed only
/// two commits later.
const LEAF_BYTES_MAX: u64 = 6 << 20;
const LEAF_COPIES: u64 = 3;

/// The budget is the room divided by this, since pages may be only half full and other clients need room too.
const ROOM_DIVISOR: u64 = 3;

/// The bytes that a revision or a lease needs besides its key and value.
const ROW_OVERHEAD: u64 = 64;

/// The bytes that may be written, and those that have been.
#[derive(Debug)]
pub(super) struct Budget {
    limit: u64,
    /// How the limit was chosen, and how to raise it.
    origin: &'static str,
    /// Writes stop if a member has less room than this, whoever has used it.
    room_min: u64,
    /// The quota of each member that has one, by ID. The Status of etcd before 3.6 does not repeat it.
    quotas: BTreeMap<u64, i64>,
    used: u64,
    /// The size of the largest value so far, which a put with `ignore_value` may copy.
    largest_value: usize,
}

impl Budget {
    /// Derives the budget from each member's Status, and from the limit that the user has `requested`.
    pub(super) fn new(statuses: &[pb::StatusResponse], requested: Option<u64>) -> Self {
        let share = |room: u64| room.saturating_sub(RESERVE) / ROOM_DIVISOR;
        let of_user = requested.map(|limit| (limit, "set by --write-budget"));
        let limits = statuses.iter().filter_map(|status| {
            let copies = LEAF_COPIES * LEAF_BYTES_MAX.min(status.db_size_in_use.unsigned_abs());
            Some((
                share(room(status)?.saturating_sub(copies)),
                "a third of the room below the quota, after up to 18 MiB for copied pages; for more, compact and defragment the cluster",
            ))
        });
        let (limit, origin) = limits.chain(of_user).min().unwrap_or_default();
        Self {
            limit,
            origin,
            room_min: statuses.iter().filter_map(room).min().unwrap_or(0) / 2,
            quotas: statuses
                .iter()
                .map(|status| (member_id(status), status.db_size_quota))
                .collect(),
            used: 0,
            largest_value: 0,
        }
    }

    pub(super) fn remaining(&self) -> u64 {
        self.limit.saturating_sub(self.used)
    }

    pub(super) fn spend(&mut self, bytes: u64) {
        self.used += bytes;
    }

    /// Whether a member has less than half of the room that the budget was derived from.
    pub(super) fn is_room_low(&self, status: &pb::StatusResponse) -> bool {
        let quota = self.quotas.get(&member_id(status));
        let room = quota.and_then(|quota| room_below(*quota, status));
        room.is_some_and(|room| room < self.room_min)
    }

    /// The most that a request can add to the database. A put also pays for its tombstone, so deletes cost nothing.
    pub(super) fn cost(&mut self, call: Call, request: &[u8]) -> u64 {
        let cost = match call {
            Call::Put => pb::PutRequest::decode(request).map(|put| self.put_cost(&put)),
            Call::Txn => pb::TxnRequest::decode(request).map(|txn| self.txn_cost(&txn)),
            Call::LeaseGrant => Ok(ROW_OVERHEAD),
            _ => Ok(0),
        };
        cost.unwrap_or(request.len() as u64)
    }

    fn put_cost(&mut self, put: &pb::PutRequest) -> u64 {
        self.largest_value = self.largest_value.max(put.value.len());
        let value = if put.ignore_value {
            self.largest_value
        } else {
            put.value.len()
        };
        2 * (ROW_OVERHEAD + put.key.len() as u64) + value as u64
    }

    fn txn_cost(&mut self, txn: &pb::TxnRequest) -> u64 {
        use pb::request_op::Request;
        let mut branch_cost = |ops: &[pb::RequestOp]| -> u64 {
            let costs = ops.iter().map(|op| match &op.request {
                Some(Request::RequestPut(put)) => self.put_cost(put),
                Some(Request::RequestTxn(inner)) => self.txn_cost(inner),
                _ => 0,
            });
            costs.sum()
        };
        branch_cost(&txn.success).max(branch_cost(&txn.failure))
    }
}

impl std::fmt::Display for Budget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (amount, unit) = if self.limit < 10 << 20 {
            (self.limit >> 10, "KiB")
        } else {
            (self.limit >> 20, "MiB")
        };
        write!(f, "{amount} {unit} ({})", self.origin)
    }
}

/// The bytes by which a member's database can grow, if the member reports a quota.
fn room(status: &pb::StatusResponse) -> Option<u64> {
    room_below(status.db_size_quota, status)
}

fn room_below(quota: i64, status: &pb::StatusResponse) -> Option<u64> {
    (quota > 0).then(|| quota.saturating_sub(status.db_size).max(0).cast_unsigned())
}

fn member_id(status: &pb::StatusResponse) -> u64 {
    status.header.as_ref().map_or(0, |header| header.member_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(db_size: i64, db_size_quota: i64) -> pb::StatusResponse {
        pb::StatusResponse {
            db_size,
            db_size_quota,
            ..Default::default()
        }
    }

    #[test]
    fn the_fullest_member_sets_the_budget() {
        let (roomy, tight) = (|| status(0, 8 << 30), || status(904_464, 1_000_000));
        for (statuses, requested, expected) in [
            (vec![roomy(), tight()], None, 10_000),
            (vec![tight()], Some(1 << 30), 10_000),
            (vec![roomy()], Some(5), 5),
            (
                vec![pb::StatusResponse {
                    db_size_in_use: 400_000,
                    ..status(400_000, 900_000)
                }],
                None,
                0,
            ),
            (vec![status(9, 8)], None, 0),
            (vec![tight(), status(0, 0)], Some(1 << 30), 10_000),
            (vec![status(0, 0)], Some(1 << 30), 1 << 30),
            (vec![status(0, 0)], None, 0),
        ] {
            let budget = Budget::new(&statuses, requested);
            assert_eq!(budget.remaining(), expected, "{statuses:?}");
        }
        let budget = Budget::new(&[tight()], None);
        assert!(!budget.is_room_low(&tight()) && budget.is_room_low(&status(960_000, 1_000_000)));
        assert!(budget.is_room_low(&status(960_000, 0)));
    }

    #[test]
    fn a_nested_put_that_keeps_its_value_pays_for_the_copy() {
        use pb::request_op::Request::{RequestPut, RequestTxn};
        let put = |bytes| pb::PutRequest {
            value: vec![0; bytes],
            ignore_value: bytes == 0,
            ..Default::default()
        };
        let txn = |request| pb::TxnRequest {
            failure: vec![pb::RequestOp {
                request: Some(request),
            }],
            ..Default::default()
        };
        let mut budget = Budget::new(&[], None);
        assert!(budget.cost(Call::Put, &put(9000).encode_to_vec()) > 9000);
        let nested = txn(RequestTxn(txn(RequestPut(put(0)))));
        assert!(budget.cost(Call::Txn, &nested.encode_to_vec()) > 9000);
    }
}
