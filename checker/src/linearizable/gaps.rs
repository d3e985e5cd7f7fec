//! The fast path: orders operations by revision, and guesses which write or lease expiry produced each *gap*, a
//! revision that no acknowledged write has. If replaying that order fails, the exhaustive search decides.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use hashbrown::{HashMap, HashSet};

use super::calls::{Calls, PREFETCH_BATCH};
use super::facts::{absent, show};
use super::implied::ImpliedRevisions;
use super::leases::lease_of;
use super::operation::{Operation, OperationId, Role};
use super::places::{OrderSlot, OrderedOp, RevisionOrder};
use super::revisions::slot;
use super::tolerance::required_versions;
use super::verify::{self, Replay, Savepoint};
use super::{Options, OrderStep};
use crate::history::{Bytes, Event, EventKind, KeyValue, Request, Response};
use crate::model::Store;

/// When guessing which write produced a revision, only this many of the most recent writes with an unknown outcome are
/// tried. Plain puts are not subject to this limit.
const RECENT_WRITES_MAX: usize = 64;

/// The maximum number of indeterminate writes and lease expiries that are tried as the source of one revision.
const FILLERS_MAX: usize = 4;

/// After wrong guesses, the replay may repeat this many steps, plus a quarter of all steps, before it gives up.
const REPEATED_STEPS_MAX: usize = 4096;

/// How many operations after a revision with no acknowledged write are examined to guess which write produced it.
const STEPS_AHEAD: usize = 1024;

/// The changes that responses and watch events reveal about individual revisions.
#[derive(Default)]
pub(super) struct RevisionHints<'a> {
    /// For each revision, a key that it put, and the value if known.
    put: Vec<Option<(&'a Bytes, Option<&'a Bytes>)>>,
    deleted: HashMap<i64, &'a Bytes>,
    /// The revision of the start state.
    first: i64,
    /// The number of revisions for which puts are recorded in this index.
    revisions_max: usize,
}

impl<'a> RevisionHints<'a> {
    pub(super) fn new(first: i64, revisions_max: usize) -> Self {
        Self {
            first,
            revisions_max,
            ..Self::default()
        }
    }

    fn put(&mut self, revision: i64, key: &'a Bytes, value: Option<&'a Bytes>) {
        let at = slot(revision, self.first);
        if at >= self.put.len() && at <= self.revisions_max {
            self.put.resize(at + 1, None);
        }
        if let Some(known) = self.put.get_mut(at)
            && (value.is_some() || known.is_none())
        {
            *known = Some((key, value));
        }
    }

    pub(super) fn answer(&mut self, op: &Operation<'a>) {
        show(op, 0, &mut |shown| {
            let kv = shown.kv;
            self.put(kv.create_revision, &kv.key, None);
            self.put(
                kv.mod_revision,
                &kv.key,
                shown.with_value.then_some(&kv.value),
            );
        });
        guarded(op, |key, modified| self.put(modified, key, None));
    }

    pub(super) fn event(&mut self, event: &'a Event) {
        let KeyValue {
            key,
            value,
            mod_revision,
            ..
        } = &event.kv;
        match event.kind {
            EventKind::Put => self.put(*mod_revision, key, Some(value)),
            EventKind::Delete => drop(self.deleted.insert(*mod_revision, key)),
        }
    }

    fn at(&self, revision: i64) -> Option<(&'a Bytes, Option<&'a Bytes>)> {
        *self.put.get(slot(revision, self.first))?
    }
}

/// Calls `f` with each key and mod revision that a successful transaction's comparisons confirm.
fn guarded<'a>(op: &Operation<'a>, mut f: impl FnMut(&'a Bytes, i64)) {
    if let (Request::Txn(txn), Some(Response::Txn(answer))) = (op.request, op.response())
        && answer.succeeded
    {
        required_versions(txn).for_each(|(key, modified)| f(key, modified));
    }
}

pub(super) struct ReplayedOrder {
    pub order: Vec<OrderStep>,
    pub revisions: usize,
    /// The number of revisions without an acknowledged write.
    pub gaps: usize,
}

/// A backtracking point: a revision that several indeterminate writes could have produced.
struct Guess {
    /// The position of the guessed revision in the sequence being replayed. `done` is the number of steps before it.
    at: usize,
    done: usize,
    mark: Savepoint,
    /// The writes and lease expiries that have not been tried for this revision yet, best last.
    fillers: Vec<OrderStep>,
}

/// Looks for a linearization. `None` does not prove that there is none.
pub(super) fn order<'a>(
    calls: &Calls<'a>,
    ops: &[OrderedOp],
    hints: &RevisionHints<'a>,
    options: &Options<'_>,
) -> Option<ReplayedOrder> {
    let places = RevisionOrder::of(ops, calls, options.foreign_compactions)?;
    let steps = &places.steps;
    let mut replay = Replay::of(calls, options, None).ok()?;
    let mut gaps = GapFiller::of(calls, ops, hints, &places);
    let mut order = Vec::with_capacity(steps.len());
    let mut guesses: Vec<Guess> = Vec::new();
    let (mut at, mut repeated, mut other) = (0, 0, None);
    while at < steps.len() {
        if at % PREFETCH_BATCH == 0 {
            if options
                .stop
                .is_some_and(|stop| stop.load(Ordering::Relaxed))
            {
                return None;
            }
            calls.fetch(
                steps[at..]
                    .iter()
                    .take(PREFETCH_BATCH)
                    .filter_map(|step| match step {
                        OrderSlot::Op(op) => Some(ops[*op as usize].id),
                        OrderSlot::Gap => None,
                    }),
            );
        }
        let step = match steps[at] {
            OrderSlot::Op(op) => {
                let op = &ops[op as usize];
                // The revocation may already have been used to fill its revision.
                if matches!(op.role, Role::Revoke(_)) && replay.done.contains(op.id) {
                    at += 1;
                    continue;
                }
                while let Some(grant) = replay.missing_grant(op.id) {
                    let grant = OrderStep::Operation(grant);
                    order.push(grant);
                    replay.take(grant).ok()?;
                }
                Some(OrderStep::Operation(op.id))
            }
            OrderSlot::Gap => other.take().or_else(|| {
                let mut fillers = gaps.fillers(&mut replay, at + 1);
                let best = fillers.pop();
                if !fillers.is_empty() {
                    guesses.push(Guess {
                        at,
                        done: order.len(),
                        mark: replay.mark(),
                        fillers,
                    });
                }
                best
            }),
        };
        order.extend(step);
        if step.is_some_and(|step| replay.take(step).is_ok()) {
            at += 1;
            continue;
        }
        // Backtrack to the latest guess with an untried candidate.
        while guesses.last()?.fillers.is_empty() {
            guesses.pop();
        }
        let guess = guesses.last_mut()?;
        repeated += at - guess.at;
        if repeated > REPEATED_STEPS_MAX + steps.len() / 4
            || !replay.go_back(&guess.mark, &order[guess.done..])
        {
            return None;
        }
        gaps.return_to_pool(&order[guess.done..]);
        order.truncate(guess.done);
        (at, other) = (guess.at, guess.fillers.pop());
    }
    replay.finish().ok()?;
    // Backtracking undoes a step completely, so the final order has in effect been replayed.
    debug_assert!(repeated == 0 || verify::confirm(calls, &order, options).is_ok());
    Some(ReplayedOrder {
        order,
        revisions: places.deadline.len() - 2,
        gaps: places.gaps.len(),
    })
}

/// How well a guessed write agrees with the responses that come after it, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    /// Later responses require the guessed change to the key to have happened by this revision.
    Needed(i64),
    /// No response supports or contradicts the guessed change.
    Free,
    /// The guessed change is possible only if another write with an unknown outcome also took effect.
    Unlikely,
    /// The guessed change contradicts a response.
    Excluded,
}

/// The writes to a key between a revision with no acknowledged write and the next response that shows the key.
#[derive(Default)]
struct KeyFuture<'a> {
    /// The number of acknowledged puts before the key is deleted or observed.
    puts: i64,
    ended: Option<i64>,
    seen: Option<NextObservation<'a>>,
}

/// What the first response after a revision with no acknowledged write shows about a key.
#[derive(Clone, Copy)]
enum NextObservation<'a> {
    Absent(i64),
    /// The key has not changed since before the revision whose write is being guessed.
    Unchanged,
    Present(&'a KeyValue),
}

struct GapFiller<'a, 's> {
    calls: &'s Calls<'a>,
    ops: &'s [OrderedOp],
    hints: &'s RevisionHints<'a>,
    places: &'s RevisionOrder,
    unknown: HashMap<OperationId, &'s OrderedOp>,
    /// Indeterminate writes that have not been invoked yet, the next one last.
    waiting: Vec<&'s OrderedOp>,
    /// The indeterminate plain puts that have been invoked so far, by key. Other invoked writes are in `others`.
    puts: BTreeMap<&'a Bytes, Vec<&'s OrderedOp>>,
    others: Vec<&'s OrderedOp>,
    /// The indeterminate writes that put each (key, value).
    putting: HashMap<(&'a Bytes, &'a Bytes), Vec<&'s OrderedOp>>,
    /// Writes with an unknown outcome that are reserved for one revision, because no other write can have put a value
    /// that was read with that mod revision.
    reserved: HashSet<OperationId>,
    implied: ImpliedRevisions,
    /// The writes of successful Lock and Election calls, sorted by their last possible revision. They are in no pool.
    bounded: Vec<(i64, &'s OrderedOp)>,
}

impl<'a, 's> GapFiller<'a, 's> {
    fn of(
        calls: &'s Calls<'a>,
        ops: &'s [OrderedOp],
        hints: &'s RevisionHints<'a>,
        places: &'s RevisionOrder,
    ) -> Self {
        let mut this = Self {
            calls,
            ops,
            hints,
            places,
            unknown: HashMap::new(),
            waiting: Vec::new(),
            puts: BTreeMap::new(),
            others: Vec::new(),
            putting: HashMap::new(),
            reserved: HashSet::new(),
            implied: calls.implied_revisions(),
            bounded: Vec::new(),
        };
        if places.gaps.is_empty() {
            return this;
        }
        this.waiting = ops
            .iter()
            .filter(|op| op.role == Role::MaybeWrite)
            .collect();
        this.waiting.sort_by_key(|op| Reverse(op.call));
        for op in &this.waiting {
            this.unknown.insert(op.id, op);
            operation(calls, op.id).each_put(|put| {
                let same = this.putting.entry((&put.key, &put.value));
                same.or_default().push(*op);
            });
        }
        for gap in &places.gaps {
            if let Some((key, Some(value))) = hints.at(calls.start.revision + *gap as i64 - 1)
                && let Some([only]) = this.putting.get(&(key, value)).map(Vec::as_slice)
            {
                this.reserved.insert(only.id);
            }
        }
        for op in &this.waiting {
            let last = this.implied.last(op.id);
            if last < i64::MAX && this.reserved.insert(op.id) {
                this.bounded.push((last, op));
            }
        }
        this.bounded.sort_by_key(|(last, _)| *last);
        this
    }

    /// The writes and lease expiries that could have produced the next revision, best last. `next` is the index of the
    /// following step.
    fn fillers(&mut self, replay: &mut Replay<'a, '_>, next: usize) -> Vec<OrderStep> {
        let revision = replay.store.revision() + 1;
        let deadline = self.places.deadline[slot(revision, self.calls.start.revision)];
        if let Some(revocation) = self.revocation(&replay.store, revision, next) {
            return vec![OrderStep::Operation(revocation)];
        }
        self.call_until(deadline);
        let hint = self.hints.at(revision);
        if let Some((key, Some(value))) = hint {
            let writes = self.putting.get(&(key, value)).into_iter().flatten();
            let open = writes.filter(|op| op.call <= deadline && !replay.done.contains(op.id));
            let open: Vec<_> = open
                .map(|op| op.id)
                .filter(|id| self.implied.allows(*id, revision))
                .collect();
            let puts = |id: &OperationId| {
                let request = operation(self.calls, *id).request;
                changes(&mut replay.store, request).contains(&(key.clone(), true))
            };
            let found = open.into_iter().filter(puts).take(FILLERS_MAX);
            return found.map(OrderStep::Operation).collect();
        }
        let must = match self.hints.deleted.get(&revision) {
            Some(key) => Some((*key, false)),
            None => hint.map(|(key, _)| (key, true)),
        };
        self.guess(replay, revision, must, next)
    }

    /// A revocation acknowledged at `revision` whose lease has keys, and which therefore produced that revision.
    fn revocation(&self, store: &Store, revision: i64, next: usize) -> Option<OperationId> {
        let steps = self.places.steps[next..].iter();
        let here = steps.map_while(|step| match step {
            OrderSlot::Op(op) => {
                Some(&self.ops[*op as usize]).filter(|op| !matches!(op.role, Role::Write(_)))
            }
            OrderSlot::Gap => None,
        });
        let mut revokes = here.filter(|op| op.role == Role::Revoke(revision));
        let has_keys = |op: &&OrderedOp| {
            let lease = lease_of(&operation(self.calls, op.id));
            lease
                .and_then(|lease| store.lease_keys(lease))
                .is_some_and(|keys| !keys.is_empty())
        };
        revokes.find(has_keys).map(|op| op.id)
    }

    fn call_until(&mut self, deadline: u64) {
        while let Some(op) = self.waiting.pop_if(|op| op.call <= deadline) {
            if !self.reserved.contains(&op.id) {
                self.pool(op);
            }
        }
    }

    /// Adds a write with an unknown outcome to the candidates for later revisions, which are sorted by invocation time.
    fn pool(&mut self, op: &'s OrderedOp) {
        let pool = match operation(self.calls, op.id).request {
            Request::Put(put) if put.lease == 0 && !put.ignore_value && !put.ignore_lease => {
                self.puts.entry(&put.key).or_default()
            }
            _ => &mut self.others,
        };
        let at = pool.partition_point(|other| other.call < op.call);
        if pool.get(at).is_none_or(|other| other.id != op.id) {
            pool.insert(at, op);
        }
    }

    /// After backtracking, makes the unacknowledged writes in the undone `steps` available as candidates again.
    fn return_to_pool(&mut self, steps: &[OrderStep]) {
        for step in steps {
            if let OrderStep::Operation(id) = step
                && let Some(op) = self.unknown.get(id)
                && !self.reserved.contains(id)
            {
                self.pool(op);
            }
        }
    }

    /// The unacknowledged writes and lease expiries most likely to have produced a revision, best last. The writes of
    /// successful Lock and Election calls are preferred, and ties go to the latest invocation.
    fn guess(
        &mut self,
        replay: &mut Replay<'a, '_>,
        revision: i64,
        must: Option<(&Bytes, bool)>,
        next: usize,
    ) -> Vec<OrderStep> {
        let deadline = self.places.deadline[slot(revision, self.calls.start.revision)];
        let ahead = self.look_ahead(next, revision, replay.store.key_values().len());
        let mut found = Vec::new();
        let mut offer = |store: &Store, changes: Vec<(Bytes, bool)>, call, step| {
            let fit = ahead.fit(store, &changes, must, revision);
            if fit < Fit::Excluded {
                found.push((fit, Reverse(call), step, changes));
            }
        };
        let ending: Vec<i64> = replay
            .store
            .leases_with_keys()
            .map(|(lease, _)| lease)
            .filter(|lease| !ahead.leases.contains(lease))
            .filter(|lease| {
                let grant = replay.granted_by.get(lease);
                replay.leases.earliest_expiry(*lease, grant, replay.latest) <= deadline
            })
            .collect();
        for lease in ending {
            let changes = changes(&mut replay.store, &Request::LeaseRevoke { id: lease });
            offer(
                &replay.store,
                changes,
                u64::MAX,
                OrderStep::Expiry { lease },
            );
        }
        for (key, puts) in &mut self.puts {
            while puts.pop_if(|put| replay.done.contains(put.id)).is_some() {}
            if let Some(put) = puts
                .iter()
                .rfind(|put| put.call <= deadline && !replay.done.contains(put.id))
            {
                let changes = vec![((*key).clone(), true)];
                offer(
                    &replay.store,
                    changes,
                    put.call,
                    OrderStep::Operation(put.id),
                );
            }
        }
        self.others.retain(|op| !replay.done.contains(op.id));
        let others = self.others.iter().rev().filter(|op| op.call <= deadline);
        let is_allowed = |op: &&&OrderedOp| self.implied.allows(op.id, revision);
        let bounded = &self.bounded[self.bounded.partition_point(|(last, _)| *last < revision)..];
        let bounded = bounded
            .iter()
            .take(STEPS_AHEAD)
            .map(|(_, op)| op)
            .filter(is_allowed);
        let bounded = bounded.filter(|op| op.call <= deadline && !replay.done.contains(op.id));
        for op in others
            .filter(is_allowed)
            .take(RECENT_WRITES_MAX)
            .chain(bounded)
        {
            let changes = changes(&mut replay.store, operation(self.calls, op.id).request);
            offer(&replay.store, changes, op.call, OrderStep::Operation(op.id));
        }
        found.sort_by_key(|(fit, call, step, _)| {
            let last = match step {
                OrderStep::Operation(id) => self.implied.last(*id),
                OrderStep::Expiry { .. } => i64::MAX,
            };
            (last, *fit, *call)
        });
        let mut fillers: Vec<OrderStep> = Vec::new();
        let mut known = Vec::new();
        for (_, _, step, changes) in found {
            let effect = (matches!(step, OrderStep::Expiry { .. }), changes);
            if fillers.len() < FILLERS_MAX && !known.contains(&effect) {
                fillers.push(step);
                known.push(effect);
            }
        }
        fillers.reverse();
        fillers
    }

    /// Scans the operations after revision `gap`, which has no acknowledged write, until `keys` keys have been
    /// observed.
    fn look_ahead(&self, next: usize, gap: i64, keys: usize) -> LookAhead<'a> {
        let mut ahead = LookAhead::default();
        let mut revision = gap;
        for step in self.places.steps[next..].iter().take(STEPS_AHEAD) {
            let op = match step {
                OrderSlot::Op(op) => operation(self.calls, self.ops[*op as usize].id),
                OrderSlot::Gap => {
                    revision += 1;
                    if let Some((key, _)) = self.hints.at(revision) {
                        ahead.put(key);
                    } else if let Some(key) = self.hints.deleted.get(&revision) {
                        ahead.delete(key, revision);
                    }
                    continue;
                }
            };
            let wrote = match op.role {
                Role::Write(_) => true,
                Role::Read(_) => false,
                Role::Revoke(_) => {
                    ahead.leases.extend(lease_of(&op));
                    continue;
                }
                _ => continue,
            };
            revision += i64::from(wrote);
            guarded(&op, |key, modified| match modified {
                0 => ahead.see(key, NextObservation::Absent(revision)),
                _ if modified < gap => ahead.see(key, NextObservation::Unchanged),
                _ => {}
            });
            show(&op, 0, &mut |shown| {
                let own = wrote && shown.kv.mod_revision == revision;
                if shown.compared_at == revision && !own {
                    let changed = shown.kv.mod_revision >= gap;
                    let seen = if changed {
                        NextObservation::Present(shown.kv)
                    } else {
                        NextObservation::Unchanged
                    };
                    ahead.see(&shown.kv.key, seen);
                }
            });
            if wrote {
                op.each_put(|put| {
                    ahead.put(&put.key);
                    ahead.leases.extend((put.lease != 0).then_some(put.lease));
                });
                op.each_deleted(|key| ahead.delete(key, revision));
            } else if let Some((key, at)) = absent(&op)
                && at == revision
            {
                ahead.see(key, NextObservation::Absent(revision));
            }
            if ahead.seen >= keys {
                break;
            }
        }
        ahead
    }
}

fn operation<'a>(calls: &Calls<'a>, id: OperationId) -> Operation<'a> {
    Operation::of(&calls.get(id).expect("placed by its call")).0
}

/// The keys that a request would change, each with whether it would exist afterwards.
fn changes(store: &mut Store, request: &Request) -> Vec<(Bytes, bool)> {
    let before = store.checkpoint();
    let mut changes = Vec::new();
    if store.apply_unanswered(request).is_ok() {
        let changed = store.changed_since(before);
        changes.extend(changed.map(|key| (key.clone(), store.get(key).is_some())));
    }
    store.roll_back(before);
    changes
}

#[derive(Default)]
struct LookAhead<'a> {
    keys: HashMap<&'a Bytes, KeyFuture<'a>>,
    seen: usize,
    /// Leases that later requests use, and that therefore cannot have expired yet.
    leases: HashSet<i64>,
}

impl<'a> LookAhead<'a> {
    fn see(&mut self, key: &'a Bytes, seen: NextObservation<'a>) {
        let next = self.keys.entry(key).or_default();
        if next.seen.is_none() {
            next.seen = Some(seen);
            self.seen += 1;
        }
    }

    fn put(&mut self, key: &'a Bytes) {
        let next = self.keys.entry(key).or_default();
        next.puts += i64::from(next.seen.is_none() && next.ended.is_none());
    }

    fn delete(&mut self, key: &'a Bytes, revision: i64) {
        let next = self.keys.entry(key).or_default();
        if next.seen.is_none() {
            next.ended.get_or_insert(revision);
        }
    }

    /// Rates how well a guessed write, which makes these `changes`, agrees with later responses. If any change is
    /// unlikely or excluded, returns the worst rating; otherwise returns the best.
    fn fit(
        &self,
        store: &Store,
        changes: &[(Bytes, bool)],
        must: Option<(&Bytes, bool)>,
        revision: i64,
    ) -> Fit {
        let wanted =
            |(key, there): (&Bytes, bool)| changes.iter().any(|(k, t)| k == key && *t == there);
        if changes.is_empty() || !must.is_none_or(wanted) {
            return Fit::Excluded;
        }
        let fits = changes.iter().map(|(key, put)| match self.keys.get(key) {
            Some(next) => next.fit(store.get(key).map(|kv| &**kv), *put, revision),
            None => Fit::Free,
        });
        let (needed, others): (Vec<_>, Vec<_>) =
            fits.partition(|fit| matches!(fit, Fit::Needed(_)));
        match (needed.into_iter().min(), others.into_iter().max()) {
            (Some(needed), None | Some(Fit::Free)) => needed,
            (_, worst) => worst.unwrap_or(Fit::Excluded),
        }
    }
}

impl KeyFuture<'_> {
    /// How well a put or delete at `revision` agrees with later responses, given the key's current state `now`.
    fn fit(&self, now: Option<&KeyValue>, put: bool, revision: i64) -> Fit {
        match (self.seen, self.ended) {
            (Some(NextObservation::Unchanged), _) => Fit::Excluded,
            (_, Some(_)) if !put && self.puts == 0 => Fit::Unlikely,
            (_, Some(end)) if put && self.puts == 0 && now.is_none() => Fit::Needed(end),
            (None, _) | (_, Some(_)) => Fit::Free,
            (Some(NextObservation::Absent(at)), None) => match put {
                false if self.puts == 0 => Fit::Needed(at),
                true if now.is_some() => Fit::Free,
                _ => Fit::Unlikely,
            },
            (Some(NextObservation::Present(kv)), None)
                if kv.version == 0 || kv.create_revision == 0 =>
            {
                Fit::Free
            }
            (Some(NextObservation::Present(kv)), None) => {
                let same_generation = now.filter(|now| now.create_revision == kv.create_revision);
                let missing = same_generation.map(|now| kv.version - now.version - self.puts);
                match (put, missing) {
                    (true, Some(1..)) => Fit::Needed(kv.mod_revision),
                    (_, Some(_)) => Fit::Excluded,
                    (false, None) => Fit::Needed(kv.create_revision),
                    (true, None) if now.is_some() => Fit::Free,
                    (true, None) if kv.create_revision == revision => Fit::Needed(revision),
                    (true, None) => Fit::Unlikely,
                }
            }
        }
    }
}
