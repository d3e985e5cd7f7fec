//! Translates the responses of a history into each key's timeline, and into conditions on those timelines.

use super::condition::{Condition, Key, Page};
use super::keys::{Effect, Keys};
use super::timeline::{Change, KeyState, State, Timeline};
use crate::history::{
    DeleteRequest, DeleteResponse, KeyValue, PutRequest, PutResponse, RangeRequest, RangeResponse,
    Request, Response, TxnOp, TxnOpResponse,
};
use crate::linearizable::facts::ObservedKv;
use crate::linearizable::leases::lease_of;
use crate::linearizable::operation::{Operation, Role, each_executed};
use crate::linearizable::search::SearchInput;

/// The state of a lease that exists.
const GRANTED: State = Some(KeyState {
    created: i64::MAX,
    modified: i64::MAX,
    version: 1,
    value: None,
    lease: None,
});

/// An estimate of the memory for one change or condition of one key.
pub(super) const ITEM_BYTES: usize = 512;

/// A range, alone or in a transaction, with its response.
struct RangeRead<'a> {
    request: &'a RangeRequest,
    response: &'a RangeResponse,
    /// The number of changes that the transaction had made before the range.
    earlier_changes: usize,
}

pub(super) struct Responses<'a, 's> {
    keys: &'s Keys<'a>,
    /// The revision of the initial keys. Responses about it and earlier ones depend on no gap.
    start: i64,
    pub timelines: Vec<Timeline<'a>>,
    /// Each condition with the revision whose state it is about.
    pub conditions: Vec<(i64, Condition<'a>)>,
    /// The memory in use, in units of [`ITEM_BYTES`].
    items: usize,
}

impl<'a, 's> Responses<'a, 's> {
    /// `None` if the responses need more than `bytes_max` bytes.
    pub(super) fn read(
        input: SearchInput<'a, '_>,
        keys: &'s Keys<'a>,
        initial: &[&'a KeyValue],
        bytes_max: usize,
    ) -> Option<Self> {
        let mut this = Self {
            keys,
            start: input.first_revision(),
            timelines: vec![Timeline::default(); keys.count()],
            conditions: Vec::new(),
            items: 2 * input.facts.shown.len(),
        };
        let items_max = bytes_max / ITEM_BYTES;
        if this.items > items_max {
            return None;
        }
        for kv in initial {
            this.timelines[keys.find(&kv.key)?].initial = Some(KeyState::of(kv, true));
        }
        // A grant without a response is assumed to take effect before the lease is needed.
        let inherited = input.operations.start.leases.iter().map(|lease| lease.id);
        for lease in inherited.chain(input.leases.maybe_grants.keys().copied()) {
            this.timelines[keys.lease(lease)].initial = GRANTED;
        }
        for shown in &input.facts.shown {
            this.add_key_value(shown);
        }
        for op in &input.operations.all {
            this.add_operation(op);
            if this.items > items_max {
                return None;
            }
        }
        for (key, timeline) in this.timelines.iter_mut().enumerate() {
            timeline.finish();
            if !keys.is_lease(key) {
                let observed = timeline.observations().iter();
                this.conditions
                    .extend(observed.map(|(revision, _)| (*revision, Condition::Observed(key))));
            }
        }
        Some(this)
    }

    fn observe(&mut self, key: Key, revision: i64, state: State<'a>) {
        if revision > self.start {
            self.timelines[key].add(revision, None, Some(state));
        }
    }

    fn require(&mut self, revision: i64, condition: Condition<'a>) {
        match condition {
            Condition::Count(keys, 0) if keys.len() == 1 => {
                self.observe(keys.start, revision, None)
            }
            _ if revision > self.start => self.conditions.push((revision, condition)),
            _ => {}
        }
    }

    /// A key-value shows its key at four revisions: before and at its creation, at its last put, and when it was read.
    fn add_key_value(&mut self, shown: &ObservedKv<'a>) {
        let Some(key) = self.keys.find(&shown.kv.key) else {
            return;
        };
        let state = KeyState::of(shown.kv, shown.with_value);
        self.observe(key, state.created.saturating_sub(1), None);
        if state.created < state.modified {
            let first = KeyState {
                modified: state.created,
                version: 1,
                value: None,
                lease: None,
                ..state
            };
            self.observe(key, state.created, Some(first));
        }
        self.observe(key, state.modified, Some(state));
        self.observe(key, shown.current_at, Some(state));
    }

    fn add_operation(&mut self, op: &Operation<'a>) {
        let (revision, before) = match op.role {
            Role::Write(revision) => (revision, revision - 1),
            Role::Read(revision) | Role::LocalRead(revision) | Role::Revoke(revision) => {
                (revision, revision)
            }
            _ => return,
        };
        let mut effect = Effect::default();
        let mut reads = Vec::new();
        match (op.request, op.response(), lease_of(op)) {
            (Request::Range(request), Some(Response::Range(response)), _) => {
                reads.push(RangeRead {
                    request,
                    response,
                    earlier_changes: 0,
                })
            }
            (Request::Put(put), Some(Response::Put(response)), _) => {
                self.add_put(put, response, &mut effect);
            }
            (Request::Delete(delete), Some(Response::Delete(response)), _) => {
                self.add_delete(delete, response, &mut effect);
            }
            (Request::Txn(txn), Some(Response::Txn(response)), _) => {
                let compares = self.keys.compares(txn, response.succeeded);
                effect.needs.push(compares);
                each_executed(txn, response, &mut |op, response| {
                    reads.extend(self.add_txn_op(op, response, &mut effect));
                });
            }
            (Request::LeaseGrant { .. }, _, Some(lease)) => {
                self.timelines[self.keys.lease(lease)].add(revision, None, Some(GRANTED));
            }
            (Request::LeaseRevoke { .. }, _, Some(lease)) => self.add_revocation(lease, revision),
            _ => {}
        }
        for read in &reads {
            self.add_range(read, &effect.changes, [before, revision]);
        }
        for condition in effect.needs {
            self.require(before, condition);
        }
        if before < revision {
            self.items += effect.changes.len();
            for (key, change) in effect.changes {
                self.timelines[key].add(revision, Some(change), None);
            }
        }
    }

    /// Adds one operation of a transaction to its effect. A range is returned instead, since it needs the whole effect.
    fn add_txn_op(
        &self,
        op: &'a TxnOp,
        response: &'a TxnOpResponse,
        effect: &mut Effect<'a>,
    ) -> Option<RangeRead<'a>> {
        match (op, response) {
            (TxnOp::Range(request), TxnOpResponse::Range(response)) => {
                return Some(RangeRead {
                    request,
                    response,
                    earlier_changes: effect.changes.len(),
                });
            }
            (TxnOp::Put(put), TxnOpResponse::Put(response)) => self.add_put(put, response, effect),
            (TxnOp::Delete(delete), TxnOpResponse::Delete(response)) => {
                self.add_delete(delete, response, effect);
            }
            (TxnOp::Txn(txn), TxnOpResponse::Txn(response)) => {
                let compares = self.keys.compares(txn, response.succeeded);
                effect.needs.push(compares);
            }
            _ => {}
        }
        None
    }

    /// Adds what a range says about the keys that it did not return. Its request made `changes`, and so led from the
    /// first of `revisions` to the second.
    fn add_range(&mut self, read: &RangeRead<'a>, changes: &[(Key, Change)], revisions: [i64; 2]) {
        let RangeRead {
            request, response, ..
        } = *read;
        let keys = self.keys.range(&request.key, &request.range_end);
        let overlap = |changes: &[(Key, Change)]| changes.iter().any(|(key, _)| keys.contains(key));
        let (earlier, later) = changes.split_at(read.earlier_changes);
        let revision = match request.revision {
            pinned @ 1.. => pinned,
            _ if !overlap(earlier) => revisions[0],
            _ if !overlap(later) => revisions[1],
            // The range saw a state that no revision has.
            _ => return,
        };
        self.require(revision, Condition::Count(keys.clone(), response.count));
        if !request.count_only && response.count > response.kvs.len() as i64 {
            let returned = response.kvs.iter().filter_map(|kv| self.keys.find(&kv.key));
            let mut returned: Vec<_> = returned.collect();
            let last = returned.last().copied().filter(|_| response.more);
            returned.sort_unstable();
            let page = Page {
                request,
                keys: returned,
                last,
            };
            self.require(revision, Condition::Omits(keys, page));
        }
    }

    fn add_put(&self, put: &'a PutRequest, response: &PutResponse, effect: &mut Effect<'a>) {
        if put.prev_kv && response.prev_kv.is_none() {
            let key = self.keys.find(&put.key);
            let absent = key.map(|key| Condition::Count(key..key + 1, 0));
            effect.needs.extend(absent);
        }
        self.keys.add_put(put, effect);
    }

    fn add_delete(
        &self,
        delete: &DeleteRequest,
        response: &DeleteResponse,
        effect: &mut Effect<'a>,
    ) {
        let keys = self.keys.range(&delete.key, &delete.range_end);
        if !effect.changes.iter().any(|(key, _)| keys.contains(key)) {
            effect.needs.push(Condition::Count(keys, response.deleted));
        }
        self.keys.add_delete(delete, effect);
    }

    /// If the lease had keys, the revocation must also be chosen to fill its revision, which is then a gap.
    fn add_revocation(&mut self, lease: i64, revision: i64) {
        let own = self.keys.lease(lease);
        self.timelines[own].add(revision, None, Some(None));
        self.require(
            revision,
            Condition::Detached(self.keys.attachable(lease), lease),
        );
    }
}
