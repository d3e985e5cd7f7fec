//! The changes and the cause of each revision, from a replay of the checker's order.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::history::{
    Bytes, EventKind, KeyValue, Request, Response, TxnOp, TxnOpResponse, TxnResponse,
};
use crate::linearizable;
use crate::linearizable::{OrderStep, Outcome};
use crate::model::Store;
use crate::run::{Class, Op, OperationId, Run};
use crate::verdict::Guarantee;

use crate::harm::keys::may_write;
use crate::harm::limits::unmodelled;

/// Whether the checker found an order of all requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ordering {
    Found,
    /// The checker found neither an order nor a violation. Only the revisions in responses and watch events are known.
    Unknown,
    Violated,
}

#[derive(Clone, Copy)]
pub(crate) enum Cause<'a> {
    Request(&'a Op<'a>),
    Expiry { lease: i64 },
    Unknown,
}

pub(crate) struct Change {
    pub kind: EventKind,
    /// The new key-value of a put, or the deleted one. If the checker found no order of the requests, only the key is
    /// set.
    pub kv: KeyValue,
}

pub(crate) struct Revision<'a> {
    pub number: i64,
    pub cause: Cause<'a>,
    pub changes: Vec<Change>,
    /// The first time at which a response showed that the store had reached this revision.
    pub known_at: u64,
    /// Whether every valid order has these changes at this revision. If several writes had no response, the checker's
    /// order may be one of several.
    pub is_certain: bool,
}

pub(crate) struct Revisions<'a> {
    pub ordering: Ordering,
    /// All known revisions, in ascending order.
    all: Vec<Revision<'a>>,
    by_request: HashMap<OperationId, usize>,
    /// Writes with an unknown outcome that have no effect in the checker's order.
    unapplied: Vec<&'a Op<'a>>,
    /// The keys and mod revisions that responses and watch events contained.
    observed: HashSet<(&'a Bytes, i64)>,
}

impl<'a> Revisions<'a> {
    pub(crate) fn of(run: &'a Run<'a>) -> Self {
        let (ordering, all) = match find_order(run) {
            Ok(order) => (Ordering::Found, replay(run, &order)),
            Err(ordering) => (ordering, named_revisions(run)),
        };
        let requests = all.iter().enumerate();
        let by_request: HashMap<_, _> = requests
            .filter_map(|(index, revision)| Some((revision.request()?.id, index)))
            .collect();
        let is_unapplied = |op: &&Op<'_>| is_unknown_write(op) && !by_request.contains_key(&op.id);
        let mut revisions = Self {
            ordering,
            all,
            unapplied: run.ops.iter().filter(is_unapplied).collect(),
            by_request,
            observed: observed_versions(run),
        };
        revisions.set_times(run);
        revisions.set_certainty();
        revisions
    }

    /// The revisions from `first` on.
    pub(crate) fn since(&self, first: i64) -> &[Revision<'a>] {
        &self.all[self.all.partition_point(|revision| revision.number < first)..]
    }

    /// The revision that a request created.
    pub(crate) fn created_by(&self, op: &Op<'_>) -> Option<&Revision<'a>> {
        self.by_request.get(&op.id).map(|index| &self.all[*index])
    }

    /// Whether the request that created this revision certainly took effect, though perhaps at another revision.
    pub(crate) fn is_effect_proven(&self, revision: &Revision<'_>) -> bool {
        let Some(op) = revision.request() else {
            return false;
        };
        if revision.is_certain {
            return true;
        }
        let rivals = self.unapplied.iter();
        let mut rivals = rivals
            .filter(|rival| rival.call < revision.known_at && rival.request != op.request)
            .peekable();
        // A key's version counts its puts, so a later version rules out writes of other keys.
        rivals.peek().is_none()
            || revision.changes.first().is_some_and(|change| {
                self.is_version_observed(&change.kv, revision.number)
                    && !rivals.any(|rival| may_write(rival.request, &change.kv.key))
            })
    }

    /// Whether a response contained the key between `revision` and the key's deletion.
    fn is_version_observed(&self, kv: &KeyValue, revision: i64) -> bool {
        let changes = self.since(revision).iter().flat_map(|later| &later.changes);
        changes
            .filter(|change| change.kv.key == kv.key)
            .take_while(|change| change.kind == EventKind::Put)
            .any(|change| self.observed.contains(&(&kv.key, change.kv.mod_revision)))
    }

    fn set_times(&mut self, run: &Run<'_>) {
        let responses = run.ops.iter().filter_map(|op| op.revision().zip(op.ret));
        let messages = run.watches.iter().flat_map(|watch| &watch.messages);
        let messages = messages.map(|message| (message.response.header.revision, message.at));
        for (number, at) in responses.chain(messages) {
            let reached = self.all.partition_point(|other| other.number <= number);
            if let Some(revision) = self.all[..reached].last_mut() {
                revision.known_at = revision.known_at.min(at);
            }
        }
        let mut earliest = u64::MAX;
        for revision in self.all.iter_mut().rev() {
            earliest = earliest.min(revision.known_at);
            revision.known_at = earliest;
        }
    }

    /// Marks the revisions whose content is certain. A revision that no write response confirms is certain if a client
    /// observed it, or if only one write can have created it.
    fn set_certainty(&mut self) {
        let is_seen = |revision: &Revision<'_>| {
            let mut keys = revision.changes.iter().map(|change| &change.kv.key);
            revision.is_certain
                || revision.request().is_some_and(|op| op.class == Class::Ok)
                || keys.any(|key| self.observed.contains(&(key, revision.number)))
        };
        let seen = Vec::from_iter(self.all.iter().map(is_seen));
        let unseen = self.all.iter().zip(&seen).filter(|(_, seen)| !**seen);
        let movable = unseen.filter_map(|(revision, _)| revision.request());
        let mut movable = Vec::from_iter(movable.chain(self.unapplied.iter().copied()));
        movable.sort_by_key(|op| op.call);
        for (revision, seen) in self.all.iter_mut().zip(seen) {
            let own = revision.request().map(|op| op.id);
            let rival = movable.iter().find(|op| Some(op.id) != own);
            revision.is_certain = seen || rival.is_none_or(|op| op.call > revision.known_at);
        }
    }
}

impl<'a> Revision<'a> {
    fn new(number: i64, cause: Cause<'a>) -> Self {
        Self {
            number,
            cause,
            changes: Vec::new(),
            known_at: u64::MAX,
            is_certain: false,
        }
    }

    pub(crate) fn request(&self) -> Option<&'a Op<'a>> {
        match self.cause {
            Cause::Request(op) => Some(op),
            Cause::Expiry { .. } | Cause::Unknown => None,
        }
    }
}

fn is_unknown_write(op: &Op<'_>) -> bool {
    op.class == Class::Unknown
        && (op.request.writes() || matches!(op.request, Request::LeaseRevoke { .. }))
}

/// The step limit of the linearizability search in a run of `gauntlet test`. External clients may write equal values,
/// so that no search can tell which of their failed writes took effect. Their result must not wait minutes for it.
pub fn search_steps_max(run: &Run<'_>) -> u64 {
    let records = run.recorded.history.list.len() as u64;
    (1_000_000 + 50 * records).min(linearizable::Options::default().steps_max)
}

fn find_order(run: &Run<'_>) -> Result<Vec<OrderStep>, Ordering> {
    let is_limited = |(_, affects)| Guarantee::Linearizable.is_limited_by(affects);
    if unmodelled(run).any(is_limited) || !run.recorded.is_whole() {
        return Err(Ordering::Unknown);
    }
    let options = linearizable::Options {
        // Compactions change no key, so it does not matter who made them.
        foreign_compactions: true,
        partial: run.about.partial,
        steps_max: search_steps_max(run),
        stop: run.stop.as_deref(),
        ..Default::default()
    };
    let recorded = run.recorded;
    match linearizable::check(
        &recorded.history.list,
        &recorded.observations.list,
        &options,
    ) {
        Outcome::Holds { order } => Ok(order),
        // The store's declared differences from etcd, which the replay cannot follow, may explain a contradiction.
        Outcome::Violated { .. } if run.about.differences == Default::default() => {
            Err(Ordering::Violated)
        }
        Outcome::Violated { .. } | Outcome::Inconclusive { .. } => Err(Ordering::Unknown),
    }
}

fn replay<'a>(run: &'a Run<'a>, order: &[OrderStep]) -> Vec<Revision<'a>> {
    let mut store = Store::new();
    let mut previous: HashMap<Bytes, KeyValue> = HashMap::new();
    let mut revisions = Vec::new();
    for step in order {
        store.forget_changes();
        let (before, checkpoint) = (store.revision(), store.checkpoint());
        // The checker has verified the order. Only leases without keys, which this replay skips, can cause errors.
        let cause = match *step {
            OrderStep::Expiry { lease } => {
                let _ = store.revoke(lease);
                Cause::Expiry { lease }
            }
            OrderStep::Operation(id) => {
                let Some(op) = run.op(id) else { continue };
                for put in op.request.puts() {
                    let _ = store.grant(put.lease);
                }
                if op.request.writes() || matches!(op.request, Request::LeaseRevoke { .. }) {
                    let _ = store.apply(op.request);
                }
                Cause::Request(op)
            }
        };
        if store.revision() == before {
            continue;
        }
        let mut revision = Revision::new(store.revision(), cause);
        for key in store.changed_since(checkpoint) {
            let (kind, kv) = match store.get(key) {
                Some(kv) => {
                    previous.insert(key.clone(), KeyValue::clone(kv));
                    (EventKind::Put, Some(KeyValue::clone(kv)))
                }
                None => (EventKind::Delete, previous.remove(key)),
            };
            revision.changes.extend(kv.map(|kv| Change { kind, kv }));
        }
        revisions.push(revision);
    }
    revisions
}

/// The revisions that acknowledged writes and watch events name, for a history without an order.
fn named_revisions<'a>(run: &'a Run<'a>) -> Vec<Revision<'a>> {
    let mut revisions = BTreeMap::new();
    let mut add = |number, cause, kind, key: &Bytes| {
        let revision = revisions.entry(number).or_insert_with(|| Revision {
            is_certain: true,
            ..Revision::new(number, cause)
        });
        if revision.changes.iter().all(|change| change.kv.key != *key) {
            let kv = KeyValue {
                key: key.clone(),
                ..KeyValue::default()
            };
            revision.changes.push(Change { kind, kv });
        }
    };
    for op in &run.ops {
        let (Some(response), Some(number)) = (op.response(), op.revision()) else {
            continue;
        };
        let cause = Cause::Request(op);
        match (op.request, response) {
            (Request::Put(put), _) => add(number, cause, EventKind::Put, &put.key),
            (Request::Delete(delete), Response::Delete(response))
                if delete.range_end.is_empty() && response.deleted > 0 =>
            {
                add(number, cause, EventKind::Delete, &delete.key);
            }
            (Request::Txn(txn), Response::Txn(response)) => {
                for op in txn.taken(response) {
                    if let TxnOp::Put(put) = op {
                        add(number, cause, EventKind::Put, &put.key);
                    }
                }
            }
            _ => {}
        }
    }
    let messages = run.watches.iter().flat_map(|watch| &watch.messages);
    for event in messages.flat_map(|message| &message.response.events) {
        add(
            event.kv.mod_revision,
            Cause::Unknown,
            event.kind,
            &event.kv.key,
        );
    }
    revisions.into_values().collect()
}

fn observed_versions<'a>(run: &'a Run<'a>) -> HashSet<(&'a Bytes, i64)> {
    fn add_txn<'a>(txn: &'a TxnResponse, kvs: &mut Vec<&'a KeyValue>) {
        for response in &txn.responses {
            match response {
                TxnOpResponse::Range(range) => kvs.extend(&range.kvs),
                TxnOpResponse::Put(put) => kvs.extend(&put.prev_kv),
                TxnOpResponse::Delete(delete) => kvs.extend(&delete.prev_kvs),
                TxnOpResponse::Txn(inner) => add_txn(inner, kvs),
            }
        }
    }
    let mut kvs = Vec::new();
    for response in run.ops.iter().filter_map(Op::response) {
        match response {
            Response::Range(range) => kvs.extend(&range.kvs),
            Response::Put(put) => kvs.extend(&put.prev_kv),
            Response::Delete(delete) => kvs.extend(&delete.prev_kvs),
            Response::Txn(txn) => add_txn(txn, &mut kvs),
            _ => {}
        }
    }
    let messages = run.watches.iter().flat_map(|watch| &watch.messages);
    let events = messages.flat_map(|message| &message.response.events);
    kvs.extend(events.map(|event| &event.kv));
    kvs.iter().map(|kv| (&kv.key, kv.mod_revision)).collect()
}
