//! Applies puts, deletes and transactions from the WAL to the store that is being recovered.

use std::io;

use api::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::pb::etcdserverpb::request_op::Request;
use api::pb::etcdserverpb::{AlarmType, Compare, PutRequest, TxnRequest};
use api::pb::mvccpb::KeyValue;
use api::pb::storagepb::RequestHeader;

use super::{Applier, Effect};
use crate::salvage::contents::KeyState;
use crate::salvage::rows::RevisionId;

/// The operations of both branches, without those of nested transactions.
pub(super) fn operations(txn: &TxnRequest) -> impl Iterator<Item = &Request> {
    let both = txn.success.iter().chain(&txn.failure);
    both.filter_map(|operation| operation.request.as_ref())
}

impl Applier<'_, '_> {
    /// Applies a transaction. `is_single` is set for a plain put or delete that the caller wrapped in a transaction.
    pub(super) fn txn(
        &mut self,
        sender: &RequestHeader,
        txn: &TxnRequest,
        is_single: bool,
    ) -> io::Result<Effect> {
        let has_put = operations(txn).any(|operation| matches!(operation, Request::RequestPut(_)));
        if has_put && self.has_alarm(AlarmType::Nospace) {
            return Ok(Effect::Unchanged);
        }
        let mut chosen = Vec::new();
        self.choose_operations(txn, &mut chosen)?;
        let is_write = |operation: &&Request| !matches!(operation, Request::RequestRange(_));
        let is_invalid_put = |operation: &&Request| matches!(operation, Request::RequestPut(put) if !self.is_valid_put(put));
        if !chosen.iter().any(is_write) || chosen.iter().any(is_invalid_put) {
            return Ok(Effect::Unchanged);
        }
        let readable = self.contents.compacted.max(-1)..=self.contents.revision;
        let has_invalid_read = chosen.iter().any(|operation| {
            matches!(operation, Request::RequestRange(range) if range.revision != 0 && !readable.contains(&range.revision))
        });
        if has_invalid_read || !self.may_run(sender, txn) {
            // Before 3.7, only the member that serves the client checks a transaction's reads (etcd #18667). Old
            // releases also omit some permission checks.
            return Ok(if !is_single && self.may_run_on_old_releases(sender, txn) {
                Effect::Ambiguous(
                    "is a transaction that some members or releases reject and others apply; it is left out",
                )
            } else {
                Effect::Unchanged
            });
        }
        let mut revision = self.next_revision();
        for operation in chosen {
            match operation {
                Request::RequestPut(put) => self.put(&mut revision, put)?,
                Request::RequestDeleteRange(delete) => {
                    let range = self.contents.range(&delete.key, &delete.range_end);
                    for key in Vec::from_iter(range.map(|(key, _)| key.clone())) {
                        self.delete_key(&mut revision, key)?;
                    }
                }
                Request::RequestRange(_) | Request::RequestTxn(_) => {}
            }
        }
        Ok(Effect::changed_if(revision.sub > 0))
    }

    /// Collects the operations of the branches that a transaction takes. All comparisons, including nested ones, are
    /// evaluated before any operation runs.
    fn choose_operations<'t>(
        &self,
        txn: &'t TxnRequest,
        chosen: &mut Vec<&'t Request>,
    ) -> io::Result<()> {
        let mut succeeds = true;
        for compare in &txn.compare {
            succeeds = succeeds && self.is_true(compare)?;
        }
        let branch = if succeeds { &txn.success } else { &txn.failure };
        for operation in branch
            .iter()
            .filter_map(|operation| operation.request.as_ref())
        {
            match operation {
                Request::RequestTxn(nested) => self.choose_operations(nested, chosen)?,
                operation => chosen.push(operation),
            }
        }
        Ok(())
    }

    fn is_true(&self, compare: &Compare) -> io::Result<bool> {
        let range = self.contents.range(&compare.key, &compare.range_end);
        let mut states = Vec::from_iter(range.map(|(_, state)| Some(state)));
        if states.is_empty() {
            states.push(None);
        }
        for state in states {
            let field = |of: fn(&KeyState) -> i64| state.map_or(0, of);
            // An operand of another type than the target counts as zero or empty.
            let ordering = match (compare.target(), &compare.target_union) {
                (CompareTarget::Value, operand) => {
                    let Some(state) = state else { return Ok(false) };
                    let value = self.contents.value(state)?;
                    match operand {
                        Some(TargetUnion::Value(operand)) => value.cmp(operand),
                        _ => value.len().cmp(&0),
                    }
                }
                (CompareTarget::Version, Some(TargetUnion::Version(operand))) => {
                    field(|key| key.version).cmp(operand)
                }
                (CompareTarget::Version, _) => field(|key| key.version).cmp(&0),
                (CompareTarget::Create, Some(TargetUnion::CreateRevision(operand))) => {
                    field(|key| key.create_revision).cmp(operand)
                }
                (CompareTarget::Create, _) => field(|key| key.create_revision).cmp(&0),
                (CompareTarget::Mod, Some(TargetUnion::ModRevision(operand))) => {
                    field(|key| key.mod_revision).cmp(operand)
                }
                (CompareTarget::Mod, _) => field(|key| key.mod_revision).cmp(&0),
                (CompareTarget::Lease, Some(TargetUnion::Lease(operand))) => {
                    field(|key| key.lease).cmp(operand)
                }
                (CompareTarget::Lease, _) => field(|key| key.lease).cmp(&0),
            };
            let holds = match compare.result() {
                CompareResult::Equal => ordering.is_eq(),
                CompareResult::NotEqual => ordering.is_ne(),
                CompareResult::Greater => ordering.is_gt(),
                CompareResult::Less => ordering.is_lt(),
            };
            if !holds {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn is_valid_put(&self, put: &PutRequest) -> bool {
        let needs_key = put.ignore_value || put.ignore_lease;
        (!needs_key || self.contents.get(&put.key).is_some())
            && (put.lease == 0 || self.has_lease(put.lease))
    }

    pub(super) fn next_revision(&self) -> RevisionId {
        let main = self.contents.revision.saturating_add(1);
        RevisionId { main, sub: 0 }
    }

    fn put(&mut self, revision: &mut RevisionId, put: &PutRequest) -> io::Result<()> {
        let previous = self.contents.get(&put.key);
        let kv = KeyValue {
            key: put.key.clone(),
            create_revision: previous.map_or(revision.main, |key| key.create_revision),
            mod_revision: revision.main,
            version: previous.map_or(1, |key| key.version.saturating_add(1)),
            value: match previous.filter(|_| put.ignore_value) {
                Some(previous) => self.contents.value(&previous)?,
                None => put.value.clone(),
            },
            lease: previous
                .filter(|_| put.ignore_lease)
                .map_or(put.lease, |key| key.lease),
        };
        self.write_row(revision, kv)
    }

    pub(super) fn delete_key(&mut self, revision: &mut RevisionId, key: Vec<u8>) -> io::Result<()> {
        let tombstone = KeyValue {
            key,
            ..KeyValue::default()
        };
        self.write_row(revision, tombstone)
    }

    fn write_row(&mut self, revision: &mut RevisionId, kv: KeyValue) -> io::Result<()> {
        let previous = self.contents.get(&kv.key);
        if let Some(keys) = previous.and_then(|key| self.lease_keys.get_mut(&key.lease)) {
            keys.remove(&kv.key);
        }
        if kv.lease != 0 {
            self.lease_keys
                .entry(kv.lease)
                .or_default()
                .insert(kv.key.clone());
        }
        self.stored_leases
            .entry(kv.lease)
            .and_modify(|is_used| *is_used = true);
        self.contents.add_new(*revision, kv)?;
        revision.sub += 1;
        Ok(())
    }
}
