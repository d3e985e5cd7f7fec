//! Verifies an order by a plain replay that is independent of how the order was found.

use hashbrown::{HashMap, HashSet};

use super::calls::{Calls, PREFETCH_BATCH, dense_index, is_local};
use super::content::{Check, Checks};
use super::leases::{Leases, lease_of};
use super::operation::{Operation, OperationId, Operations, Role};
use super::revisions::slot;
use super::start;
use super::tolerance::Tolerance;
use super::unnamed::named;
use super::{Options, OrderStep};
use crate::history::{ObservationRecord, Record, Request, Response};
use crate::model::{Checkpoint, Store};

/// The maximum length of the model's undo log, which is kept for backtracking: about 100 MB.
const CHANGES_MAX: usize = 1 << 20;

/// Replays an order on the sequential store, and checks every response, every revision and the real-time order.
/// Succeeds if and only if the order proves that the history is linearizable.
pub fn verify(
    history: &[Record],
    observations: &[ObservationRecord],
    order: &[OrderStep],
) -> Result<(), String> {
    let on = |history: &[Record], observations: &[ObservationRecord]| {
        confirm(
            &Calls::of(history, observations),
            order,
            &Options::default(),
        )
    };
    on(history, observations).or_else(|why| match named(history, observations) {
        Some((history, observations)) => on(&history, &observations),
        None => Err(why),
    })
}

pub(super) fn confirm(
    calls: &Calls<'_>,
    order: &[OrderStep],
    options: &Options,
) -> Result<(), String> {
    let mut replay = Replay::of(calls, options, None)?;
    for steps in order.chunks(PREFETCH_BATCH) {
        calls.fetch(steps.iter().filter_map(|step| match step {
            OrderStep::Operation(id) => Some(*id),
            OrderStep::Expiry { .. } => None,
        }));
        steps.iter().try_for_each(|step| replay.take(*step))?;
    }
    replay.finish()
}

/// Like [`confirm`], allowing the store's declared differences. `None` in the order is a skipped revision.
pub(super) fn confirm_with_tolerance<'a>(
    calls: &Calls<'a>,
    order: &[Option<OrderStep>],
    options: &Options,
    tolerance: &Tolerance<'a, '_>,
) -> Result<(), String> {
    let mut replay = Replay::of(calls, options, Some(tolerance))?;
    for step in order {
        let before = replay.store.revision();
        match step {
            Some(step) => replay.take(*step)?,
            None if tolerance.may_skip(before + 1) => {
                replay.store.skip_revision();
                replay.changed(before)?;
            }
            None => return Err(format!("revision {} cannot be skipped", before + 1)),
        }
    }
    replay.finish()
}

pub(super) struct ReplayedSet {
    /// For each operation ID in the client history, whether the operation has been replayed.
    dense: Vec<bool>,
    first_id: u64,
    sparse: HashSet<OperationId>,
}

impl ReplayedSet {
    fn of(calls: &Calls<'_>) -> Self {
        Self {
            dense: vec![false; calls.invoked * 2],
            first_id: calls.first_id,
            sparse: HashSet::new(),
        }
    }

    fn insert(&mut self, id: OperationId) -> bool {
        match self.slot(id) {
            Some(slot) => !std::mem::replace(&mut self.dense[slot], true),
            None => self.sparse.insert(id),
        }
    }

    fn remove(&mut self, id: OperationId) {
        match self.slot(id) {
            Some(slot) => self.dense[slot] = false,
            None => drop(self.sparse.remove(&id)),
        }
    }

    pub(super) fn contains(&self, id: OperationId) -> bool {
        self.slot(id)
            .map_or_else(|| self.sparse.contains(&id), |slot| self.dense[slot])
    }

    fn slot(&self, id: OperationId) -> Option<usize> {
        let OperationId::History(id) = id else {
            return None;
        };
        dense_index(id, self.first_id).filter(|id| *id < self.dense.len())
    }
}

pub(super) struct Replay<'a, 's> {
    calls: &'s Calls<'a>,
    pub done: ReplayedSet,
    /// Lease requests, serializable reads, and requests that read at an explicit revision.
    aside: Operations<'a>,
    shown: Checks<'a>,
    pub leases: Leases,
    foreign_compactions: bool,
    tolerance: Option<&'s Tolerance<'a, 's>>,
    pub store: Store,
    pub granted_by: HashMap<i64, Operation<'a>>,
    /// An undo log of grants: each lease with its previous grant.
    grants: Vec<(i64, Option<Operation<'a>>)>,
    /// The latest invocation time of the operations replayed so far.
    pub latest: u64,
    /// For each revision, the latest invocation time of any operation that was replayed before it was produced.
    reached: Vec<u64>,
    /// The compactions replayed so far, each with its revision and the latest invocation time up to that point.
    compactions: Vec<(i64, u64)>,
    /// Acknowledged compactions, each with its header revision and return time.
    acknowledged: Vec<(OperationId, i64, u64)>,
    /// The maximum length of the model's undo log. `forgotten` counts how often the log was discarded.
    changes_max: usize,
    forgotten: usize,
}

pub(super) struct Savepoint {
    forgotten: usize,
    store: Checkpoint,
    latest: u64,
    reached: usize,
    compactions: usize,
    acknowledged: usize,
    grants: usize,
}

impl<'a, 's> Replay<'a, 's> {
    pub(super) fn of(
        calls: &'s Calls<'a>,
        options: &Options,
        tolerance: Option<&'s Tolerance<'a, 's>>,
    ) -> Result<Self, String> {
        let mut aside = Operations::of(calls.start, calls.aside());
        aside.partial = options.partial;
        let shown = Checks::out_of_order(&aside);
        if let Some(wrong) = start::wrong_past_reads(&aside, &shown).next() {
            return Err(format!("a read of revision {} is wrong", wrong.revision));
        }
        let mut replay = Self {
            calls,
            done: ReplayedSet::of(calls),
            shown,
            leases: Leases::of(&aside),
            aside,
            foreign_compactions: options.foreign_compactions,
            tolerance,
            store: tolerance.map_or_else(
                || start::store(calls.start).told_in_part(options.partial),
                Tolerance::new_store,
            ),
            granted_by: HashMap::new(),
            grants: Vec::new(),
            latest: 0,
            reached: vec![0, 0],
            compactions: Vec::new(),
            acknowledged: Vec::new(),
            changes_max: 0,
            forgotten: 0,
        };
        replay.check_reads()?;
        Ok(replay)
    }

    pub(super) fn mark(&mut self) -> Savepoint {
        self.changes_max = CHANGES_MAX;
        Savepoint {
            forgotten: self.forgotten,
            store: self.store.checkpoint(),
            latest: self.latest,
            reached: self.reached.len(),
            compactions: self.compactions.len(),
            acknowledged: self.acknowledged.len(),
            grants: self.grants.len(),
        }
    }

    /// Undoes `steps` and returns to `mark`. Returns false if the changes since the mark have been discarded.
    pub(super) fn go_back(&mut self, mark: &Savepoint, steps: &[OrderStep]) -> bool {
        if mark.forgotten != self.forgotten {
            return false;
        }
        self.store.roll_back(mark.store);
        self.latest = mark.latest;
        self.reached.truncate(mark.reached);
        self.compactions.truncate(mark.compactions);
        self.acknowledged.truncate(mark.acknowledged);
        for (lease, before) in self.grants.drain(mark.grants..).rev() {
            match before {
                Some(grant) => drop(self.granted_by.insert(lease, grant)),
                None => drop(self.granted_by.remove(&lease)),
            }
        }
        for step in steps {
            if let OrderStep::Operation(id) = step {
                self.done.remove(*id);
            }
        }
        true
    }

    /// If the operation needs a lease that does not exist yet, finds the grant with an unknown outcome that must have
    /// created it. `None` unless there is exactly one such grant.
    pub(super) fn missing_grant(&self, id: OperationId) -> Option<OperationId> {
        if self.leases.maybe_grants.is_empty() {
            return None;
        }
        let (op, _) = Operation::of(&self.calls.get(id)?);
        let mut needed = Vec::new();
        op.each_put(|put| needed.push(put.lease));
        if let Request::LeaseRevoke { id } = op.request {
            needed.push(*id);
        }
        needed.retain(|lease| self.store.lease_keys(*lease).is_none());
        let mut grants = needed.iter().filter_map(|lease| {
            let [only] = self.leases.maybe_grants.get(lease)?[..] else {
                return None;
            };
            Some(self.aside.all[only].id)
        });
        grants.find(|grant| !self.done.contains(*grant))
    }

    pub(super) fn take(&mut self, step: OrderStep) -> Result<(), String> {
        let id = match step {
            OrderStep::Operation(id) => id,
            OrderStep::Expiry { lease } => return self.expiry(lease),
        };
        let call = self.calls.get(id);
        let call = call.ok_or_else(|| format!("{id:?} is not in the history"))?;
        if !self.done.insert(id) {
            return Err(format!("{id:?} is in the order twice"));
        }
        self.step(&Operation::of(&call).0)
    }

    /// Checks the compactions' header revisions, and the operations that are not in the order.
    pub(super) fn finish(&self) -> Result<(), String> {
        for (id, header, ret) in &self.acknowledged {
            self.reached(*id, *header, *ret)?;
        }
        let rest = self.calls.ids().filter(|id| !self.done.contains(*id));
        let mut rest = rest.filter_map(|id| self.calls.get(id));
        rest.try_for_each(|call| self.without_place(&Operation::of(&call).0))
    }

    fn step(&mut self, op: &Operation<'a>) -> Result<(), String> {
        let id = op.id;
        if op.ret < self.latest {
            return Err(format!(
                "{id:?} returned before an operation ordered before it was invoked"
            ));
        }
        if start::conflict(self.calls.start, op).is_some() {
            return Err(format!("{id:?} contradicts an earlier segment"));
        }
        self.latest = self.latest.max(op.call);
        match op.role {
            Role::SawCompacted(revision) => {
                let compacted = self.foreign_compactions || self.store.compacted() >= revision;
                return compacted
                    .then_some(())
                    .ok_or(format!("{id:?}: not compacted yet"));
            }
            Role::SawFuture(revision) => {
                let future = self.store.revision() < revision;
                return future
                    .then_some(())
                    .ok_or(format!("{id:?}: the revision exists"));
            }
            Role::LocalRead(_) | Role::Renewal(_) | Role::Nothing => {
                return Err(format!("{id:?} has no place in the order"));
            }
            Role::Write(_)
            | Role::Read(_)
            | Role::Revoke(_)
            | Role::Compaction(_)
            | Role::BareCompaction(_)
            | Role::MaybeWrite
            | Role::MaybeCompaction(_) => {}
        }
        let before = self.store.revision();
        if let (Request::Range(range), Some(Response::Range(answer))) = (op.request, op.response())
            && op.role == Role::Read(before)
            && self.store.plainly_shows(range, answer)
        {
            return Ok(());
        }
        let pinned = matches!(op.request, Request::Range(range) if range.revision > 0);
        if let Some(tolerance) = self.tolerance {
            let is_read = matches!(
                op.request,
                Request::Range(_) | Request::Delete(_) | Request::Txn(_)
            );
            if op.role == Role::Read(before) && is_read && !pinned {
                let judged = tolerance.judge(&Check::whole(before), op, &mut self.store);
                return judged.map_err(|difference| format!("{id:?}: {difference}"));
            }
            if matches!(op.role, Role::Write(_) | Role::MaybeWrite) {
                tolerance.expire_before(op, &mut self.store);
            }
        }
        let applied = match (op.request, lease_of(op)) {
            (Request::LeaseGrant { .. }, Some(lease)) => {
                let before = self.granted_by.insert(lease, op.clone());
                self.grants.push((lease, before));
                self.store.grant(lease)
            }
            _ => self.store.apply(op.request),
        };
        let answer = applied.map_err(|refusal| format!("{id:?}: {}", refusal.words()))?;
        // A read of a past revision is compared when the replay passes that revision.
        if let Some(response) = op.response()
            && op.order_revision().is_some()
            && !pinned
        {
            answer
                .compare(response, self.store.is_partial())
                .map_err(|difference| format!("{id:?}: {difference}"))?;
        }
        let after = self.store.revision();
        match op.role {
            Role::Write(revision) if before + 1 != revision || after != revision => {
                return Err(format!("{id:?} made revision {after}, not {revision}"));
            }
            Role::Read(revision) if before != revision || after != revision => {
                return Err(format!("{id:?} saw revision {after}, not {revision}"));
            }
            Role::Revoke(revision) if after != revision => {
                return Err(format!("{id:?} saw revision {after}, not {revision}"));
            }
            Role::Compaction(header) if after > header => {
                return Err(format!("{id:?} came after revision {header}"));
            }
            Role::Compaction(header) => self.acknowledged.push((id, header, op.ret)),
            _ => {}
        }
        if let Request::Compact { revision, .. } = op.request {
            self.compactions.push((*revision, self.latest));
        }
        self.changed(before)
    }

    fn expiry(&mut self, lease: i64) -> Result<(), String> {
        let grant = self.granted_by.get(&lease);
        self.latest = self.leases.earliest_expiry(lease, grant, self.latest);
        let before = self.store.revision();
        self.store
            .revoke(lease)
            .map_err(|refusal| format!("expiry: {}", refusal.words()))?;
        self.changed(before)
    }

    fn changed(&mut self, before: i64) -> Result<(), String> {
        if self.store.revision() == before {
            return Ok(());
        }
        if self.store.changes() > self.changes_max {
            self.store.forget_changes();
            self.forgotten += 1;
        }
        self.reached.push(self.latest);
        self.check_reads()
    }

    /// Compares the serializable reads and explicit-revision ranges at the current revision with the store.
    fn check_reads(&mut self) -> Result<(), String> {
        for check in self.shown.at(self.store.revision()) {
            let op = &self.aside.all[check.op];
            let judged = match self.tolerance {
                Some(tolerance) => tolerance.judge(check, op, &mut self.store),
                None => check.judge(op, &mut self.store),
            };
            judged.map_err(|difference| format!("{:?}: {difference}", op.id))?;
        }
        Ok(())
    }

    /// Checks that `revision` can have existed by time `ret`.
    fn reached(&self, id: OperationId, revision: i64, ret: u64) -> Result<(), String> {
        match self.reached.get(slot(revision, self.calls.start.revision)) {
            Some(time) if *time <= ret => Ok(()),
            _ => Err(format!(
                "{id:?} saw revision {revision} before it can have been made"
            )),
        }
    }

    /// Checks an operation that is not in the order, after the order has been replayed.
    fn without_place(&self, op: &Operation<'_>) -> Result<(), String> {
        let id = op.id;
        match op.role {
            Role::LocalRead(revision) => {
                self.reached(id, revision, op.ret)?;
                let mut ahead = None;
                op.each_pinned(|range, _| {
                    if range.revision > revision {
                        ahead = Some(range.revision);
                    }
                });
                ahead.map_or(Ok(()), |pin| {
                    Err(format!("{id:?} showed future revision {pin}"))
                })
            }
            Role::SawCompacted(_) if self.foreign_compactions => Ok(()),
            Role::SawCompacted(revision)
                if self
                    .tolerance
                    .is_some_and(|tolerance| tolerance.declared.may_be_compacted(revision)) =>
            {
                Ok(())
            }
            Role::SawCompacted(revision) if is_local(op.request) => {
                let by_then = |(to, time): &(i64, u64)| *to >= revision && *time <= op.ret;
                let found = self.compactions.iter().any(by_then);
                found
                    .then_some(())
                    .ok_or(format!("{id:?}: nothing compacted that far"))
            }
            Role::Write(_)
            | Role::Read(_)
            | Role::Revoke(_)
            | Role::Compaction(_)
            | Role::BareCompaction(_)
            | Role::SawCompacted(_)
            | Role::SawFuture(_) => Err(format!("{id:?} is missing from the order")),
            Role::Renewal(_) => match op.proves_revision() {
                Some(revision) => self.reached(id, revision, op.ret),
                None => Ok(()),
            },
            Role::MaybeWrite | Role::MaybeCompaction(_) | Role::Nothing => Ok(()),
        }
    }
}
