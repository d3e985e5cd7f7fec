//! Numbers the keys and leases of a history, and translates requests into changes and conditions on those numbers.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};

use super::condition::{Condition, Key};
use super::timeline::Change;
use crate::history::{Bytes, DeleteRequest, KeyValue, PutRequest, Request, TxnOp, TxnRequest};
use crate::linearizable::leases::lease_of;
use crate::linearizable::operation::Operations;
use crate::model::bounds;

/// Of a transaction with nested transactions, at most this many combinations of branches are considered.
const BRANCHES_MAX: usize = 16;

/// What a request does if it takes certain branches.
#[derive(Clone, Default)]
pub(super) struct Effect<'a> {
    /// The conditions on the state before the request.
    pub needs: Vec<Condition<'a>>,
    pub changes: Vec<(Key, Change<'a>)>,
}

impl Effect<'_> {
    /// Whether the state of a key decides if the request produces a revision.
    pub(super) fn depends_on(&self, key: Key) -> bool {
        match self.changes[..] {
            [(_, Change::Put(_)), ..] if self.needs.is_empty() => false,
            _ => {
                self.changes.iter().any(|(changed, _)| *changed == key)
                    || self.needs.iter().any(|need| need.depends_on(key))
            }
        }
    }
}

pub(super) struct Keys<'a> {
    /// Every key that can exist, sorted.
    names: Vec<&'a Bytes>,
    /// The number of each lease, and the keys that may be attached to it.
    leases: BTreeMap<i64, (Key, BTreeSet<Key>)>,
}

impl<'a> Keys<'a> {
    pub(super) fn of(operations: &Operations<'a>, initial: &[&'a KeyValue]) -> Self {
        let mut puts: Vec<_> = initial.iter().map(|kv| (&kv.key, kv.lease)).collect();
        for op in &operations.all {
            op.each_put(|put| puts.push((&put.key, put.lease)));
        }
        puts.sort_unstable();
        let mut this = Self {
            names: puts.iter().map(|(name, _)| *name).collect(),
            leases: BTreeMap::new(),
        };
        this.names.dedup();
        let inherited = operations.start.leases.iter().map(|lease| lease.id);
        for lease in operations.all.iter().filter_map(lease_of).chain(inherited) {
            this.add_lease(lease);
        }
        for (name, lease) in puts.into_iter().filter(|(_, lease)| *lease != 0) {
            let key = this.find(name);
            this.add_lease(lease).extend(key);
        }
        this
    }

    fn add_lease(&mut self, lease: i64) -> &mut BTreeSet<Key> {
        let new = (self.count(), BTreeSet::new());
        &mut self.leases.entry(lease).or_insert(new).1
    }

    /// The number of keys and leases.
    pub(super) fn count(&self) -> usize {
        self.names.len() + self.leases.len()
    }

    pub(super) fn names(&self) -> &[&'a Bytes] {
        &self.names
    }

    /// `None` for a key that no request puts.
    pub(super) fn find(&self, name: &Bytes) -> Option<Key> {
        self.names.binary_search(&name).ok()
    }

    pub(super) fn lease(&self, lease: i64) -> Key {
        self.leases[&lease].0
    }

    pub(super) fn attachable(&self, lease: i64) -> Vec<Key> {
        self.leases[&lease].1.iter().copied().collect()
    }

    pub(super) fn range(&self, key: &Bytes, end: &Bytes) -> Range<Key> {
        let start = self.names.partition_point(|name| *name < key);
        match bounds(key, end) {
            None => start..start,
            Some((_, Bound::Unbounded)) => start..self.names.len(),
            Some((_, Bound::Included(last))) => start..self.names.partition_point(|n| *n <= last),
            Some((_, Bound::Excluded(end))) => start..self.names.partition_point(|n| *n < end),
        }
    }

    /// The possible effects of a request without a response, one for each combination of branches that writes.
    pub(super) fn effects(&self, request: &'a Request) -> Vec<Effect<'a>> {
        let mut effects = vec![Effect::default()];
        match request {
            Request::Put(put) => self.add_put(put, &mut effects[0]),
            Request::Delete(delete) => self.add_delete(delete, &mut effects[0]),
            Request::LeaseRevoke { id } => effects[0] = self.revocation(*id),
            Request::Txn(txn) => effects = self.add_txn(txn, &effects),
            _ => {}
        }
        effects.retain(|effect| !effect.changes.is_empty());
        effects
    }

    /// Continues each of the effects with each branch of a transaction.
    fn add_txn(&self, txn: &'a TxnRequest, effects: &[Effect<'a>]) -> Vec<Effect<'a>> {
        let mut all = Vec::new();
        for (succeeded, branch) in [(true, &txn.success), (false, &txn.failure)] {
            let mut effects = effects.to_vec();
            for effect in &mut effects {
                effect.needs.push(self.compares(txn, succeeded));
            }
            for op in branch {
                match op {
                    TxnOp::Put(put) => effects.iter_mut().for_each(|e| self.add_put(put, e)),
                    TxnOp::Delete(op) => effects.iter_mut().for_each(|e| self.add_delete(op, e)),
                    TxnOp::Txn(inner) => effects = self.add_txn(inner, &effects),
                    TxnOp::Range(_) => {}
                }
            }
            all.extend(effects);
        }
        all.truncate(BRANCHES_MAX);
        all
    }

    pub(super) fn compares(&self, txn: &'a TxnRequest, succeeded: bool) -> Condition<'a> {
        let compares = txn.compare.iter();
        let compares =
            compares.map(|compare| (self.range(&compare.key, &compare.range_end), compare));
        Condition::Compares(compares.collect(), succeeded)
    }

    pub(super) fn add_put(&self, put: &'a PutRequest, effect: &mut Effect<'a>) {
        let Some(key) = self.find(&put.key) else {
            return;
        };
        if put.ignore_value || put.ignore_lease {
            effect.needs.push(Condition::exists(key));
        }
        if put.lease != 0 {
            effect.needs.push(Condition::exists(self.lease(put.lease)));
        }
        effect.changes.push((key, Change::Put(put)));
    }

    pub(super) fn add_delete(&self, delete: &DeleteRequest, effect: &mut Effect<'a>) {
        let keys = self.range(&delete.key, &delete.range_end);
        effect.changes.extend(keys.map(|key| (key, Change::Delete)));
    }

    /// The effect of a lease's revocation or expiry.
    pub(super) fn revocation(&self, lease: i64) -> Effect<'a> {
        let (own, keys) = &self.leases[&lease];
        let deletes = keys.iter().map(|key| (*key, Change::Revoke(lease)));
        Effect {
            needs: vec![Condition::exists(*own)],
            changes: deletes.chain([(*own, Change::EndLease)]).collect(),
        }
    }

    pub(super) fn is_lease(&self, key: Key) -> bool {
        key >= self.names.len()
    }
}
