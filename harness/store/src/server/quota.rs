//! Limits the size of the database (server/etcdserver/quota.go).

use api::pb::etcdserverpb as pb;

use super::{Caller, Server};
use crate::Error;
use crate::bugs::{Bug, Bugs};
use crate::request::Body;

const DEFAULT_BYTES: i64 = 2 << 30;
const LEASE_OVERHEAD: usize = 64;
const KV_OVERHEAD: usize = 256;

/// The approximate number of bytes that a request adds to the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cost(usize);

impl Cost {
    pub(crate) const LEASE_GRANT: Self = Self(LEASE_OVERHEAD);

    pub fn of_put(put: &pb::PutRequest) -> Self {
        Self(KV_OVERHEAD + put.key.len() + put.value.len())
    }

    /// The cost of a transaction's more expensive branch.
    pub fn of_txn(txn: &pb::TxnRequest, bugs: Bugs) -> Self {
        let branch = |ops: &[pb::RequestOp]| {
            let puts = ops.iter().map(|op| match &op.request {
                Some(pb::request_op::Request::RequestPut(put)) => Self::of_put(put).0,
                // Planted PR 22139: the correct code also counts nested transactions.
                Some(pb::request_op::Request::RequestTxn(nested)) if !bugs.has(Bug::NestedCost) => {
                    Self::of_txn(nested, bugs).0
                }
                _ => 0,
            });
            puts.sum::<usize>()
        };
        Self(branch(&txn.success).max(branch(&txn.failure)))
    }

    pub(super) fn is_zero(self) -> bool {
        self.0 == 0
    }
}

impl Server {
    pub(super) fn has_room(&self, cost: Cost) -> bool {
        let quota = match self.config.quota_backend_bytes {
            0 => DEFAULT_BYTES,
            bytes => bytes,
        };
        let after = self.backend.size().saturating_add_unsigned(cost.0 as u64);
        quota < 0 || cost.is_zero() || after < quota
    }

    /// Rejects a request that would exceed the quota, and raises the NOSPACE alarm.
    /// Fails with [`Error::NoSpace`].
    pub(crate) async fn check_room(&self, caller: &Caller, cost: Cost) -> Result<(), Error> {
        if self.has_room(cost) {
            return Ok(());
        }
        let raised = self
            .request::<pb::AlarmResponse>(caller, Body::Alarm(self.no_space()))
            .await;
        if let Err(error) = raised {
            crate::warning!("failed to raise alarm", "error": error.to_string());
        }
        Err(Error::NoSpace)
    }

    pub(super) fn no_space(&self) -> pb::AlarmRequest {
        pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate.into(),
            member_id: self.id,
            alarm: pb::AlarmType::Nospace.into(),
        }
    }
}
