//! Takes apart the requests in WAL entries, and applies them to the model.

use std::rc::Rc;

use api::pb::etcdserverpb as pb;
use api::pb::etcdserverpb::compare::{CompareResult, TargetUnion};
use api::pb::etcdserverpb::request_op::Request as Op;
use api::pb::storagepb::InternalRequest;
use checker::history::{KeyValue, Request};
use checker::model::Store;
use client::rpc::recorded;
use datadir::Entry;
use store::server::strip_reads;

use super::contents::{VALUE_PREFIX, abbreviate};

/// A request's operations, from both branches of its transactions.
#[derive(Default)]
pub(crate) struct Operations<'r> {
    pub(crate) puts: Vec<&'r pb::PutRequest>,
    pub(crate) deletes: Vec<&'r pb::DeleteRangeRequest>,
    pub(crate) ranges: Vec<&'r pb::RangeRequest>,
    pub(crate) compares: Vec<&'r pb::Compare>,
}

impl<'r> Operations<'r> {
    pub(crate) fn of(request: &'r InternalRequest) -> Self {
        let mut operations = Self::default();
        operations.puts.extend(&request.put);
        operations.deletes.extend(&request.delete_range);
        if let Some(txn) = &request.txn {
            operations.add_txn(txn);
        }
        operations
    }

    fn add_txn(&mut self, txn: &'r pb::TxnRequest) {
        self.compares.extend(&txn.compare);
        for op in txn.success.iter().chain(&txn.failure) {
            match &op.request {
                Some(Op::RequestPut(put)) => self.puts.push(put),
                Some(Op::RequestDeleteRange(delete)) => self.deletes.push(delete),
                Some(Op::RequestRange(range)) => self.ranges.push(range),
                Some(Op::RequestTxn(inner)) => self.add_txn(inner),
                None => {}
            }
        }
    }

    /// Whether a read names a revision. etcd rejects the transaction if that revision is negative, compacted or in the future.
    pub(super) fn reads_at_revision(&self) -> bool {
        self.ranges.iter().any(|range| range.revision != 0)
    }

    /// Whether the request's outcome depends on the order of two long values with the same prefix. The model stores
    /// only a prefix and a digest, so it cannot decide that.
    pub(super) fn orders_similar_values(&self, store: &Store) -> bool {
        self.compares.iter().any(|compare| {
            let Some(TargetUnion::Value(operand)) = &compare.target_union else {
                return false;
            };
            let is_ordering = matches!(
                compare.result(),
                CompareResult::Less | CompareResult::Greater
            );
            let is_similar = |kv: &Rc<KeyValue>| {
                let value = kv.value.as_slice();
                value != operand && value.get(..VALUE_PREFIX) == operand.get(..VALUE_PREFIX)
            };
            if !is_ordering || operand.len() < VALUE_PREFIX {
                false
            } else if compare.range_end.is_empty() {
                store
                    .get(&compare.key.as_slice().into())
                    .is_some_and(is_similar)
            } else {
                store.key_values().any(is_similar)
            }
        })
    }
}

/// Decodes an entry's request, and shortens its long values to a prefix and a digest.
pub(super) fn abbreviated_request(entry: &Entry) -> Option<InternalRequest> {
    fn abbreviate_txn(txn: &mut pb::TxnRequest) {
        for compare in &mut txn.compare {
            if let Some(TargetUnion::Value(value)) = &mut compare.target_union {
                *value = abbreviate(value);
            }
        }
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match &mut op.request {
                Some(Op::RequestPut(put)) => put.value = abbreviate(&put.value),
                Some(Op::RequestTxn(inner)) => abbreviate_txn(inner),
                _ => {}
            }
        }
    }
    let mut request = entry.request()?;
    if let Some(put) = &mut request.put {
        put.value = abbreviate(&put.value);
    }
    request.txn.iter_mut().for_each(abbreviate_txn);
    Some(request)
}

/// Applies a request to the model of etcd, omitting its reads. A request that the model rejects changes nothing.
pub(super) fn apply(store: &mut Store, mut request: InternalRequest) {
    request.txn.iter_mut().for_each(strip_reads);
    if let Some(request) = recorded_form_with_reads(request) {
        let _ = store.apply(&request);
    }
}

/// Converts a WAL request to the request type of gauntlet's histories, keeping its reads. `None` unless it can modify
/// keys or leases.
pub(crate) fn recorded_form_with_reads(request: InternalRequest) -> Option<Request> {
    if let Some(put) = request.put {
        return Some(Request::Put(recorded::put(put)));
    }
    if let Some(delete) = request.delete_range {
        return Some(Request::Delete(recorded::delete(delete)));
    }
    if let Some(txn) = request.txn {
        return Some(Request::Txn(recorded::txn(txn)?));
    }
    if let Some(grant) = request.lease_grant {
        return Some(Request::LeaseGrant {
            id: grant.id,
            ttl: grant.ttl,
        });
    }
    let revoke = request.lease_revoke?;
    Some(Request::LeaseRevoke { id: revoke.id })
}

/// Whether a request can change users, roles or whether auth is enabled.
pub(crate) fn changes_auth(request: &InternalRequest) -> bool {
    request.auth_enable.is_some()
        || request.auth_disable.is_some()
        || request.auth_user_add.is_some()
        || request.auth_user_delete.is_some()
        || request.auth_user_change_password.is_some()
        || request.auth_user_grant_role.is_some()
        || request.auth_user_revoke_role.is_some()
        || request.auth_role_add.is_some()
        || request.auth_role_delete.is_some()
        || request.auth_role_grant_permission.is_some()
        || request.auth_role_revoke_permission.is_some()
}

pub(crate) fn changes_alarms(request: &InternalRequest) -> bool {
    request
        .alarm
        .as_ref()
        .is_some_and(|alarm| alarm.action != 0)
}

/// Whether an entry may change the member list, or data that a snapshot holds.
pub(crate) fn may_change_state(entry: &Entry) -> bool {
    may_change_data(entry) || entry.is_change
}

/// Like [`may_change_state`], but without membership changes.
pub(crate) fn may_change_data(entry: &Entry) -> bool {
    entry.request().is_some_and(|request| {
        request.put.is_some()
            || request.delete_range.is_some()
            || request.txn.is_some()
            || request.compaction.is_some()
            || request.lease_grant.is_some()
            || request.lease_revoke.is_some()
            || changes_auth(&request)
            || changes_alarms(&request)
    })
}
