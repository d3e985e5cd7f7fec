//! Allows a store's [declared differences](StoreDifferences) from etcd in the search and in the final replay.
//!
//! * A revision that may be skipped has one more candidate in the search: no change.
//! * Initial keys are in the model from the start, and the revisions before the run are skipped.
//! * On a store that expires keys one by one, an expiry is not assigned to a revision, since there are too many ways
//!   to do that. The key stays in the model, and may be absent from responses once its TTL has passed and a later
//!   revision has no known write.

use hashbrown::{HashMap, HashSet};

use super::content::Check;
use super::facts::{Facts, ObservedKv};
use super::leases::lease_of;
use super::operation::{Operation, Operations, Role};
use super::revisions::Revisions;
use crate::history::{
    Bytes, CompareResult, CompareTarget, KeyValue, ObservationRecord, Record, Request, Response,
    StartState, TxnOp, TxnRequest,
};
use crate::model::{Difference, DifferenceKind, Side, Store, bounds, in_range};
use crate::run::{InitialData, LeasedPut, Paired, StoreDifferences, deletes, leased_puts};

/// The maximum number of skipped revisions (those that change no key) in a history. The check needs memory for each.
pub(super) const SKIPPED_MAX: i64 = 1 << 21;

/// The revisions that cannot be the expiry of a lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Protection {
    pub(crate) lease: i64,
    pub(crate) after: i64,
    pub(crate) through: i64,
}

/// A store's declared differences from etcd, with the related facts that are the same in every pass of the check.
pub(super) struct Declared<'a> {
    pub differences: StoreDifferences,
    pub initial: InitialData<'a>,
    start: &'a StartState,
    /// The leases of initial keys that the model does not have.
    initial_leases: HashSet<i64>,
    leased: HashMap<(&'a Bytes, &'a Bytes), LeasedPut<'a>>,
    /// The earliest time at which a revision can have been made without a request.
    skips_from: Option<u64>,
    pub protections: Vec<Protection>,
}

impl<'a> Declared<'a> {
    pub(super) fn of(
        history: &'a [Record],
        observations: &'a [ObservationRecord],
        differences: StoreDifferences,
    ) -> Self {
        let initial = InitialData::of(differences, observations);
        let leases = initial.keys.values().map(|kv| kv.lease);
        let mut initial_leases: HashSet<_> = leases.filter(|lease| *lease != 0).collect();
        let start = StartState::of(observations);
        for lease in &start.leases {
            initial_leases.remove(&lease.id);
        }
        let leased = if differences.expiry_by_key {
            leased_puts(&Paired::of(history, observations).ops)
        } else {
            HashMap::new()
        };
        let skips_from = if differences.revision_gaps || !initial_leases.is_empty() {
            Some(0)
        } else {
            leased.values().map(|put| put.earliest_expiry).min()
        };
        Self {
            differences,
            initial,
            start,
            initial_leases,
            leased,
            skips_from,
            protections: Vec::new(),
        }
    }

    /// Whether the store declares no differences, so that the history must be one that etcd could produce.
    pub(super) fn is_strict(&self) -> bool {
        !self.may_skip_any()
            && !self.differences.expiry_by_key
            && self.initial.revision <= self.start.revision
    }

    /// Whether a compaction before the run can have reached this revision.
    pub(super) fn may_be_compacted(&self, revision: i64) -> bool {
        !self.is_strict() && !self.start.is_inherited() && revision <= self.initial.revision
    }

    pub(super) fn may_skip_any(&self) -> bool {
        self.skips_from.is_some()
    }

    /// How many revisions the store may have created in addition to those of requests and of etcd-style lease expiries.
    pub(super) fn spare_revisions(&self) -> i64 {
        if self.may_skip_any() {
            SKIPPED_MAX
        } else {
            (self.initial.revision - self.start.revision).min(SKIPPED_MAX)
        }
    }
}

/// The deviations from etcd's behaviour that one pass of the check allows, given the store's declared differences.
pub(super) struct Tolerance<'a, 's> {
    pub declared: &'s Declared<'a>,
    revisions: &'s Revisions,
    facts: &'s Facts<'a>,
    partial: bool,
    /// The revisions of the run whose write is unknown, ascending.
    unexplained: Vec<i64>,
    /// For each key, the mod revisions that successful comparisons in transactions confirmed, sorted. Each is paired
    /// with a revision at which the key still had that mod revision.
    confirmed: HashMap<&'a Bytes, Vec<(i64, i64)>>,
    /// The last revision at which a request used each lease that was granted only once.
    lease_used_at: HashMap<i64, i64>,
}

impl<'a, 's> Tolerance<'a, 's> {
    pub(super) fn of(
        declared: &'s Declared<'a>,
        operations: &Operations<'a>,
        revisions: &'s Revisions,
        facts: &'s Facts<'a>,
    ) -> Self {
        let mut this = Self {
            declared,
            revisions,
            facts,
            partial: operations.partial,
            unexplained: Vec::new(),
            confirmed: HashMap::new(),
            lease_used_at: HashMap::new(),
        };
        if !declared.may_skip_any() {
            return this;
        }
        let is_unexplained =
            |gap: &i64| *gap > declared.initial.revision && !facts.gap_values.contains_key(gap);
        this.unexplained = revisions.gaps().filter(is_unexplained).collect();
        let inherited = declared.start.leases.iter();
        let mut grants: HashMap<i64, usize> = inherited.map(|lease| (lease.id, 1)).collect();
        for op in &operations.all {
            this.add_uses(op);
            if let (Request::LeaseGrant { .. }, Some(lease)) = (op.request, lease_of(op)) {
                *grants.entry(lease).or_default() += 1;
            }
        }
        this.confirmed.values_mut().for_each(|spans| spans.sort());
        this.lease_used_at
            .retain(|lease, _| grants.get(lease) == Some(&1));
        this
    }

    /// Records the key versions and the leases that must have existed for an operation to succeed.
    fn add_uses(&mut self, op: &Operation<'a>) {
        let (revision, state) = match op.role {
            Role::Write(revision) | Role::Revoke(revision) => (revision, revision - 1),
            Role::Read(revision) => (revision, revision),
            _ => return,
        };
        if let (Request::Txn(txn), Some(Response::Txn(response))) = (op.request, op.response())
            && response.succeeded
        {
            for (key, modified) in required_versions(txn).filter(|(_, modified)| *modified > 0) {
                self.confirmed
                    .entry(key)
                    .or_default()
                    .push((modified, state));
            }
        }
        let mut add = |lease| {
            let last = self.lease_used_at.entry(lease).or_default();
            *last = revision.max(*last);
        };
        op.each_put(|put| add(put.lease));
        if let Request::LeaseRevoke { id } = op.request {
            add(*id);
        }
    }

    /// The keys of the model's first state, some repeatedly. They include keys outside the harness's first reads that
    /// responses show to have existed before the run.
    pub(super) fn initial_keys(&self) -> Vec<&'a KeyValue> {
        let initial = &self.declared.initial;
        let was_read = |key: &Bytes| {
            let mut ranges = initial.ranges.iter();
            ranges.any(|range| in_range(key, &range.key, &range.range_end))
        };
        let shown = self.facts.shown.iter().filter(|shown| {
            (shown.kv.mod_revision..=shown.current_at).contains(&initial.revision)
                && shown.with_value
                && initial.revision > 1
                && !was_read(&shown.kv.key)
        });
        let shown = shown.map(|shown| shown.kv);
        shown.chain(initial.keys.values().copied()).collect()
    }

    /// The model's first state.
    pub(super) fn new_store(&self) -> Store {
        let keys = self.initial_keys().into_iter();
        let start = self.declared.start;
        let leases = start.leases.iter().map(|lease| lease.id);
        Store::holding(start.revision, keys.cloned().collect(), leases)
            .told_in_part(self.partial)
            .accepting_any_lease(self.declared.differences.expiry_by_key)
    }

    /// Whether the revision was made before the run.
    pub(super) fn is_initial(&self, revision: i64) -> bool {
        revision <= self.declared.initial.revision
    }

    /// Whether a revision without an acknowledged write may have been made without any request.
    pub(super) fn may_skip(&self, revision: i64) -> bool {
        let is_due = |from| from <= self.deadline(revision);
        self.is_initial(revision) || self.declared.skips_from.is_some_and(is_due)
    }

    fn deadline(&self, revision: i64) -> u64 {
        self.revisions.deadline[self.revisions.slot(revision)]
    }

    /// Whether a later response shows that the key existed and did not change at `revision`.
    fn is_unchanged(&self, key: &Bytes, revision: i64) -> bool {
        self.is_confirmed(key, revision) || self.facts.unchanged(key, revision).is_some()
    }

    /// Whether a comparison in a later transaction shows that the key existed and did not change at `revision`.
    fn is_confirmed(&self, key: &Bytes, revision: i64) -> bool {
        let spans = self.confirmed.get(key).map_or(&[][..], Vec::as_slice);
        let older = &spans[..spans.partition_point(|(modified, _)| *modified < revision)];
        older.last().is_some_and(|(_, until)| *until >= revision)
    }

    /// Whether a transaction with an unknown outcome cannot have produced `revision`, because of its comparisons. On a
    /// store that skips revisions, most such transactions would otherwise remain candidates for every later revision
    /// without an acknowledged write.
    pub(super) fn rules_out_txn(&self, request: &Request, revision: i64) -> bool {
        let Request::Txn(txn) = request else {
            return false;
        };
        if !self.declared.may_skip_any() || TxnOp::all_of(&txn.failure).any(TxnOp::writes) {
            return false;
        }
        let is_outdated = |(key, modified): (&Bytes, i64)| {
            let puts = self
                .facts
                .keys
                .get(key)
                .map_or(&[][..], |facts| &facts.puts);
            let next = puts.get(puts.partition_point(|(put, _)| *put <= modified));
            modified >= revision || modified > 0 && next.is_some_and(|(put, _)| *put < revision)
        };
        let is_contradicted =
            |op: &TxnOp| matches!(op, TxnOp::Put(put) if self.is_unchanged(&put.key, revision));
        required_versions(txn).any(is_outdated) || txn.success.iter().any(is_contradicted)
    }

    /// Whether later responses rule out that a lease expired at `revision` and deleted all of these keys at once.
    pub(super) fn rules_out_expiry<'k>(
        &self,
        lease: i64,
        mut keys: impl Iterator<Item = &'k Bytes>,
        revision: i64,
    ) -> bool {
        let survives = |key: &Bytes| {
            self.is_unchanged(key, revision) || self.facts.span(key, revision).is_some()
        };
        let is_used_later = |used: &i64| *used >= revision;
        let protects = |protection: &Protection| {
            protection.lease == lease
                && (protection.after + 1..=protection.through).contains(&revision)
        };
        self.declared.protections.iter().any(protects)
            || self.declared.may_skip_any()
                && (self.lease_used_at.get(&lease).is_some_and(is_used_later) || keys.any(survives))
    }

    /// Explains a key that is absent at `revision` although the model has it. If only one earlier response rules out
    /// that the key was deleted or expired, returns that response's key-value and the revision of the possible removal.
    /// The earlier response is blamed because stores return stale data far more often than they lose a key.
    pub(super) fn outdated_observation(
        &self,
        operations: &Operations<'a>,
        key: &Bytes,
        revision: i64,
    ) -> Option<(ObservedKv<'a>, i64)> {
        let gap = self.last_unexplained(revision)?;
        let last = self.facts.unchanged(key, gap)?;
        let puts = &self.facts.keys.get(key)?.puts;
        let is_replaced = puts
            .iter()
            .any(|(put, _)| (last.kv.mod_revision + 1..revision).contains(put));
        let may_delete = |op: &Operation<'_>| {
            op.role == Role::MaybeWrite
                && op.call <= self.deadline(gap)
                && deletes(op.request).any(|delete| in_range(key, &delete.key, &delete.range_end))
        };
        let is_suspect = last.current_at < revision && !is_replaced && !self.is_confirmed(key, gap);
        (is_suspect && (self.is_due(last.kv, gap) || operations.all.iter().any(may_delete)))
            .then_some((last, gap))
    }

    fn last_unexplained(&self, revision: i64) -> Option<i64> {
        let gaps = self.unexplained.partition_point(|gap| *gap <= revision);
        self.unexplained[..gaps].last().copied()
    }

    /// On a store that expires keys one by one, whether this key's TTL may have passed when revision `gap` was created.
    fn is_due(&self, kv: &KeyValue, gap: i64) -> bool {
        let declared = self.declared;
        let expires_alone = declared.differences.expiry_by_key && kv.lease != 0
            || declared.initial_leases.contains(&kv.lease);
        let put = || {
            declared
                .leased
                .get(&(&kv.key, &kv.value))
                .map(|put| put.earliest_expiry)
        };
        expires_alone && kv.mod_revision < gap && put().unwrap_or(0) <= self.deadline(gap)
    }

    /// On a store that expires keys one by one, the keys in a range that may have expired by `revision`.
    fn expirable(&self, store: &Store, key: &Bytes, end: &Bytes, revision: i64) -> Vec<Bytes> {
        let (Some(gap), Some(bounds)) = (self.last_unexplained(revision), bounds(key, end)) else {
            return Vec::new();
        };
        let may_be_gone = |kv: &&KeyValue| self.is_due(kv, gap) && !self.is_unchanged(&kv.key, gap);
        let keys = store.key_values_in(bounds).filter(may_be_gone);
        keys.map(|kv| kv.key.clone()).collect()
    }

    /// On a store that expires keys one by one, the keys that a request reads or writes and that may have expired by
    /// the model's current revision.
    fn expirable_in(&self, store: &Store, request: &Request) -> Vec<Bytes> {
        let declared = self.declared;
        if !declared.differences.expiry_by_key && declared.initial_leases.is_empty() {
            return Vec::new();
        }
        let mut keys = Vec::new();
        let mut add = |key: &Bytes, end: &Bytes| {
            keys.extend(self.expirable(store, key, end, store.revision()));
        };
        match request {
            Request::Range(range) => add(&range.key, &range.range_end),
            Request::Put(put) => add(&put.key, &Bytes::EMPTY),
            Request::Delete(delete) => add(&delete.key, &delete.range_end),
            Request::Txn(txn) => {
                let mut compares = Vec::from_iter(&txn.compare);
                for op in txn.ops() {
                    match op {
                        TxnOp::Range(range) => add(&range.key, &range.range_end),
                        TxnOp::Put(put) => add(&put.key, &Bytes::EMPTY),
                        TxnOp::Delete(delete) => add(&delete.key, &delete.range_end),
                        TxnOp::Txn(inner) => compares.extend(&inner.compare),
                    }
                }
                for compare in compares {
                    add(&compare.key, &compare.range_end);
                }
            }
            _ => {}
        }
        keys.sort();
        keys.dedup();
        keys
    }

    /// Whether the response to a request other than a range depends on which of several keys have expired. The search
    /// then tries only two cases: that none of the keys has expired, and that all have.
    pub(super) fn is_ambiguous(&self, store: &Store, request: &Request) -> bool {
        !matches!(request, Request::Range(_)) && self.expirable_in(store, request).len() > 1
    }

    /// Compares a response with the store, allowing for keys that may have expired. Leaves the store unchanged.
    pub(super) fn judge(
        &self,
        check: &Check<'_>,
        op: &Operation<'_>,
        store: &mut Store,
    ) -> Result<(), Difference> {
        if check.revision < self.declared.initial.revision {
            return Ok(());
        }
        let range = check.range(op);
        let expirable = match range {
            Some((range, _)) => self.expirable(store, &range.key, &range.range_end, check.revision),
            None => self.expirable_in(store, op.request),
        };
        if expirable.is_empty() {
            return check.judge(op, store);
        }
        if range.is_none() && check.judge(op, store).is_ok() {
            return Ok(());
        }
        // A key that a response contains is not expirable, so only a range's count can include any of these.
        let before = store.checkpoint();
        expirable.iter().for_each(|key| store.expire_key(key));
        let judged = check.judge(op, store);
        store.roll_back(before);
        match (judged, range) {
            (
                Err(Difference {
                    kind: DifferenceKind::Count,
                    expected: Side::Number(least),
                    ..
                }),
                Some((_, response)),
            ) if response.count > response.kvs.len() as i64
                && (least + 1..=least + expirable.len() as i64).contains(&response.count) =>
            {
                Ok(())
            }
            (judged, _) => judged,
        }
    }

    /// Removes from the model the keys that must have expired before the write `op`, given its response and later
    /// reads.
    pub(super) fn expire_before(&self, op: &Operation<'_>, store: &mut Store) {
        let expirable = self.expirable_in(store, op.request);
        if expirable.is_empty() {
            return;
        }
        let (before, next) = (store.checkpoint(), store.revision() + 1);
        let agrees = store.apply(op.request).is_ok_and(|answer| {
            op.response()
                .is_none_or(|response| answer.compare(response, self.partial).is_ok())
        });
        let fits = agrees && store.revision() == next;
        store.roll_back(before);
        let is_recreated = |key: &Bytes| {
            let shown = self.facts.shown_of(key);
            let later = shown.get(shown.partition_point(|shown| shown.kv.mod_revision < next));
            later.is_some_and(|shown| shown.kv.create_revision == next)
        };
        for key in expirable.iter().filter(|key| !fits || is_recreated(key)) {
            store.expire_key(key);
        }
    }
}

/// The keys that must have a certain mod revision for a transaction to succeed, with that revision.
pub(super) fn required_versions(txn: &TxnRequest) -> impl Iterator<Item = (&Bytes, i64)> {
    txn.compare
        .iter()
        .filter_map(|compare| match (compare.result, &compare.target) {
            (CompareResult::Equal, CompareTarget::Mod(modified))
                if compare.range_end.is_empty() =>
            {
                Some((&compare.key, *modified))
            }
            _ => None,
        })
}
