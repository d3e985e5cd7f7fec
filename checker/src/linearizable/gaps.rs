//! Finds an order by revisions alone, and guesses what made those that no acknowledged write made.
//!
//! The order is replayed as it is found. So a wrong guess costs only time: where the replay objects, the search over
//! all alternatives decides.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use hashbrown::{HashMap, HashSet};

use super::calls::{AHEAD, Calls};
use super::facts::{absent, show};
use super::leases::lease_of;
use super::operation::{Operation, OperationId, Role};
use super::places::{Place, Placed, Places};
use super::verify::{self, Mark, Replay};
use super::{Options, OrderStep};
use crate::history::{
    Bytes, CompareResult, CompareTarget, Event, EventKind, KeyValue, Request, Response,
};
use crate::model::Store;

/// Of the unknown writes that are no plain puts, so many of the latest called are tried.
const LATEST: usize = 64;

/// Fillers of one gap that are tried, the best ones.
const FILLERS_MAX: usize = 4;

/// Steps that are done again after wrong guesses, at most, besides a quarter of all.
const AGAIN_MAX: usize = 4096;

/// How many steps are looked ahead at most.
const STEPS_AHEAD: usize = 1024;

/// What is seen of single revisions.
#[derive(Default)]
pub(super) struct Hints<'a> {
    /// A key that was put then, and the value if that is known.
    put: Vec<Option<(&'a Bytes, Option<&'a Bytes>)>>,
    deleted: HashMap<i64, &'a Bytes>,
    /// Revisions beyond this are not noted.
    revisions_max: usize,
}

impl<'a> Hints<'a> {
    pub(super) fn up_to(revisions_max: usize) -> Self {
        Self {
            revisions_max,
            ..Self::default()
        }
    }

    fn put(&mut self, revision: i64, key: &'a Bytes, value: Option<&'a Bytes>) {
        let Ok(at) = usize::try_from(revision) else {
            return;
        };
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
        *self.put.get(usize::try_from(revision).ok()?)?
    }
}

/// Calls for the mod revisions that the guards of a transaction prove.
fn guarded<'a>(op: &Operation<'a>, mut f: impl FnMut(&'a Bytes, i64)) {
    if let (Request::Txn(txn), Some(Response::Txn(answer))) = (op.request, op.response())
        && answer.succeeded
    {
        for guard in &txn.compare {
            if let (CompareResult::Equal, CompareTarget::Mod(modified)) =
                (guard.result, &guard.target)
                && guard.range_end.is_empty()
            {
                f(&guard.key, *modified);
            }
        }
    }
}

/// An order that was replayed.
pub(super) struct Found {
    pub order: Vec<OrderStep>,
    pub revisions: usize,
    /// How many of them no acknowledged write made.
    pub gaps: usize,
}

/// A gap for which several fillers were found.
struct Guess {
    /// Where it is in the steps, and what had been done by then.
    at: usize,
    done: usize,
    mark: Mark,
    /// Those that have not been tried, the best one last.
    fillers: Vec<OrderStep>,
}

/// Looks for an order. None does not mean that there is none.
pub(super) fn order<'a>(
    calls: &Calls<'a>,
    ops: &[Placed],
    hints: &Hints<'a>,
    options: &Options<'_>,
) -> Option<Found> {
    let places = Places::of(ops, calls, options.foreign_compactions)?;
    let steps = &places.steps;
    let mut replay = Replay::of(calls, options).ok()?;
    let mut gaps = Gaps::of(calls, ops, hints, &places);
    let mut order = Vec::with_capacity(steps.len());
    let mut guesses: Vec<Guess> = Vec::new();
    let (mut at, mut again, mut other) = (0, 0, None);
    while at < steps.len() {
        if at % AHEAD == 0 {
            if options
                .stop
                .is_some_and(|stop| stop.load(Ordering::Relaxed))
            {
                return None;
            }
            calls.fetch(
                steps[at..]
                    .iter()
                    .take(AHEAD)
                    .filter_map(|step| match step {
                        Place::Op(op) => Some(ops[*op as usize].id),
                        Place::Gap => None,
                    }),
            );
        }
        let step = match steps[at] {
            Place::Op(op) => {
                let op = &ops[op as usize];
                // It may have made its revision already.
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
            Place::Gap => other.take().or_else(|| {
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
        // Back to the last guess that has something left to try.
        while guesses.last()?.fillers.is_empty() {
            guesses.pop();
        }
        let guess = guesses.last_mut()?;
        again += at - guess.at;
        if again > AGAIN_MAX + steps.len() / 4 || !replay.go_back(&guess.mark, &order[guess.done..])
        {
            return None;
        }
        gaps.take_back(&order[guess.done..]);
        order.truncate(guess.done);
        (at, other) = (guess.at, guess.fillers.pop());
    }
    replay.finish().ok()?;
    // Going back undoes all that a step does, so the order has been replayed as it is.
    debug_assert!(again == 0 || verify::confirm(calls, &order, options).is_ok());
    Some(Found {
        order,
        revisions: places.deadline.len() - 2,
        gaps: places.gaps.len(),
    })
}

/// How a change at a revision goes together with what is known later, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    /// Something like it is missing by this revision.
    Needed(i64),
    /// Nothing speaks for it or against it.
    Free,
    /// It takes another unknown write to make it possible.
    Unlikely,
    /// It contradicts what is shown.
    Excluded,
}

/// What comes next of a key.
#[derive(Default)]
struct Next<'a> {
    /// Acknowledged puts, up to the delete that ends its life.
    puts: i64,
    ended: Option<i64>,
    seen: Option<Seen<'a>>,
}

/// The next answer that shows a key.
#[derive(Clone, Copy)]
enum Seen<'a> {
    /// Not there, at a revision.
    Absent(i64),
    /// As it was before the gap.
    Unchanged,
    There(&'a KeyValue),
}

struct Gaps<'a, 's> {
    calls: &'s Calls<'a>,
    ops: &'s [Placed],
    hints: &'s Hints<'a>,
    places: &'s Places,
    unknown: HashMap<OperationId, &'s Placed>,
    /// Unknown writes that have not been called yet, the next one last.
    waiting: Vec<&'s Placed>,
    /// Plain puts that have been called, by key; and other writes.
    puts: BTreeMap<&'a Bytes, Vec<&'s Placed>>,
    others: Vec<&'s Placed>,
    /// Unknown writes that put a value to a key.
    putting: HashMap<(&'a Bytes, &'a Bytes), Vec<&'s Placed>>,
    /// Those whose value is seen at one gap alone.
    reserved: HashSet<OperationId>,
}

impl<'a, 's> Gaps<'a, 's> {
    fn of(
        calls: &'s Calls<'a>,
        ops: &'s [Placed],
        hints: &'s Hints<'a>,
        places: &'s Places,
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
        };
        if places.gaps.is_empty() {
            return this;
        }
        this.waiting = ops.iter().filter(|op| op.role == Role::Maybe).collect();
        this.waiting.sort_by_key(|op| Reverse(op.call));
        for op in &this.waiting {
            this.unknown.insert(op.id, op);
            operation(calls, op.id).each_put(|put| {
                let same = this.putting.entry((&put.key, &put.value));
                same.or_default().push(*op);
            });
        }
        for gap in &places.gaps {
            if let Some((key, Some(value))) = hints.at(*gap as i64)
                && let Some([only]) = this.putting.get(&(key, value)).map(Vec::as_slice)
            {
                this.reserved.insert(only.id);
            }
        }
        this
    }

    /// What may have made the revision after the replay's, the best one last. `next` is the step after it.
    fn fillers(&mut self, replay: &mut Replay<'a, '_>, next: usize) -> Vec<OrderStep> {
        let revision = replay.store.revision() + 1;
        let deadline = self.places.deadline[revision as usize];
        if let Some(revocation) = self.revocation(&replay.store, revision, next) {
            return vec![OrderStep::Operation(revocation)];
        }
        self.call_until(deadline);
        let hint = self.hints.at(revision);
        if let Some((key, Some(value))) = hint {
            let writes = self.putting.get(&(key, value)).into_iter().flatten();
            let open = writes.filter(|op| op.call <= deadline && !replay.done.contains(op.id));
            let open: Vec<_> = open.map(|op| op.id).collect();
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

    /// An acknowledged revocation of a lease that has keys.
    fn revocation(&self, store: &Store, revision: i64, next: usize) -> Option<OperationId> {
        let steps = self.places.steps[next..].iter();
        let here = steps.map_while(|step| match step {
            Place::Op(op) => {
                Some(&self.ops[*op as usize]).filter(|op| !matches!(op.role, Role::Write(_)))
            }
            Place::Gap => None,
        });
        let mut revokes = here.filter(|op| op.role == Role::Revoke(revision));
        let has_keys = |op: &&Placed| {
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

    /// Adds a write to those that may have made a revision; each list is in the order of calls.
    fn pool(&mut self, op: &'s Placed) {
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

    /// Makes unknown writes of these steps usable again.
    fn take_back(&mut self, steps: &[OrderStep]) {
        for step in steps {
            if let OrderStep::Operation(id) = step
                && let Some(op) = self.unknown.get(id)
                && !self.reserved.contains(id)
            {
                self.pool(op);
            }
        }
    }

    /// The best unknown writes and expiries, the best one last; of equal ones that which was called last.
    fn guess(
        &mut self,
        replay: &mut Replay<'a, '_>,
        revision: i64,
        must: Option<(&Bytes, bool)>,
        next: usize,
    ) -> Vec<OrderStep> {
        let deadline = self.places.deadline[revision as usize];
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
                let expiry = |grant| replay.leases.earliest_expiry(*lease, grant, replay.latest);
                grant.map(expiry).is_some_and(|expiry| expiry <= deadline)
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
        for op in others.take(LATEST) {
            let changes = changes(&mut replay.store, operation(self.calls, op.id).request);
            offer(&replay.store, changes, op.call, OrderStep::Operation(op.id));
        }
        found.sort_by_key(|(fit, call, ..)| (*fit, *call));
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

    /// What comes next of each key, until so many of them are seen.
    fn look_ahead(&self, next: usize, gap: i64, keys: usize) -> Ahead<'a> {
        let mut ahead = Ahead::default();
        let mut revision = gap;
        for step in self.places.steps[next..].iter().take(STEPS_AHEAD) {
            let op = match step {
                Place::Op(op) => operation(self.calls, self.ops[*op as usize].id),
                Place::Gap => {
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
                0 => ahead.see(key, Seen::Absent(revision)),
                _ if modified < gap => ahead.see(key, Seen::Unchanged),
                _ => {}
            });
            show(&op, 0, &mut |shown| {
                let own = wrote && shown.kv.mod_revision == revision;
                if shown.compared_at == revision && !own {
                    let changed = shown.kv.mod_revision >= gap;
                    let seen = if changed {
                        Seen::There(shown.kv)
                    } else {
                        Seen::Unchanged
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
                ahead.see(key, Seen::Absent(revision));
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

/// The keys that a request would change, each with whether it is there afterwards.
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

/// What comes after a gap.
#[derive(Default)]
struct Ahead<'a> {
    keys: HashMap<&'a Bytes, Next<'a>>,
    /// How many of the keys are seen.
    seen: usize,
    /// Leases that are used, so that they have not ended.
    leases: HashSet<i64>,
}

impl<'a> Ahead<'a> {
    fn see(&mut self, key: &'a Bytes, seen: Seen<'a>) {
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

    /// The worst fit of several changes, and the most urgent of those that are needed.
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

impl Next<'_> {
    /// How a put or a delete fits while the key stands as it does.
    fn fit(&self, now: Option<&KeyValue>, put: bool, revision: i64) -> Fit {
        match (self.seen, self.ended) {
            (Some(Seen::Unchanged), _) => Fit::Excluded,
            (_, Some(_)) if !put && self.puts == 0 => Fit::Unlikely,
            (_, Some(end)) if put && self.puts == 0 && now.is_none() => Fit::Needed(end),
            (None, _) | (_, Some(_)) => Fit::Free,
            (Some(Seen::Absent(at)), None) => match put {
                false if self.puts == 0 => Fit::Needed(at),
                true if now.is_some() => Fit::Free,
                _ => Fit::Unlikely,
            },
            (Some(Seen::There(kv)), None) if kv.version == 0 || kv.create_revision == 0 => {
                Fit::Free
            }
            (Some(Seen::There(kv)), None) => {
                let same_life = now.filter(|now| now.create_revision == kv.create_revision);
                let missing = same_life.map(|now| kv.version - now.version - self.puts);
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
