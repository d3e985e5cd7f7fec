//! Indexes the known events by key and revision, and the revisions that members had reached.
//!
//! Only certain facts count. An acknowledged put, delete or transaction took effect at the revision in its header. A
//! key-value in any response was put at its mod revision, and its key was created at its create revision. A write with
//! an unknown outcome is known once a read or a watch shows it.

mod window;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::RangeInclusive;

pub(super) use self::window::EventWindow;
use self::window::SealedRevisions;
use super::CarriedWatches;
use crate::checks::served::KEPT_SECONDS;
use crate::history::{
    Bytes, DeleteRequest, DeleteResponse, Event, EventKind, KeyValue, ProcessEventKind, PutRequest,
    PutResponse, RangeRequest, RangeResponse, Request, Response, TxnOp, TxnOpResponse, TxnRequest,
    TxnResponse,
};
use crate::model::in_range;
use crate::model::is_serializable;
use crate::run::keep_last;
use crate::run::{
    Class, LeftOut, Op, OperationId, OptionalRule, Run, Watch, deletes, misreported_writes,
};
use crate::state::leases::SECOND;

#[derive(Clone, Copy, Debug)]
pub(super) enum Origin<'a> {
    /// The event is known from the acknowledged write that caused it.
    Write(Op<'a>),
    /// The event is known from a response that contains the key-value.
    Answer(Op<'a>),
    Watch(Op<'a>),
    /// The key-value is among the keys with which this segment starts.
    Start,
    /// The event is known from an earlier segment.
    Earlier,
}

impl Origin<'_> {
    pub(super) fn is_sealed(&self) -> bool {
        matches!(self, Self::Start | Self::Earlier)
    }

    pub(super) fn source(&self) -> Option<OperationId> {
        match self {
            Self::Write(op) | Self::Answer(op) | Self::Watch(op) => Some(op.id),
            Self::Start | Self::Earlier => None,
        }
    }

    pub(super) fn words(&self) -> String {
        match self {
            Self::Write(op) => format!("the {} through {}", op.name(), op.member),
            Self::Answer(op) => format!("the response to the {} through {}", op.name(), op.member),
            Self::Watch(op) => format!("the {} on {}", op.name(), op.member),
            Self::Start => "the read of all keys before this segment".to_owned(),
            Self::Earlier => "an earlier segment".to_owned(),
        }
    }
}

/// The event of one key at one revision. Unknown fields are `None`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fact<'a> {
    pub(super) kind: EventKind,
    pub(super) value: Option<&'a Bytes>,
    /// The size of the value; 0 if unknown.
    pub(super) size: usize,
    pub(super) lease: Option<i64>,
    pub(super) create: Option<i64>,
    pub(super) version: Option<i64>,
    pub(super) origin: Origin<'a>,
}

/// Converts a field to an `Option`, since the history records an unknown field as 0.
fn known(field: i64) -> Option<i64> {
    (field > 0).then_some(field)
}

impl<'a> Fact<'a> {
    fn deleted(origin: Origin<'a>) -> Self {
        Self {
            kind: EventKind::Delete,
            value: None,
            size: 0,
            lease: None,
            create: None,
            version: None,
            origin,
        }
    }

    pub(super) fn shown(kv: &'a KeyValue, origin: Origin<'a>) -> Self {
        // Histories from other tools omit the lease, along with the version or create revision.
        let whole = kv.create_revision > 0 && kv.version > 0;
        Self {
            kind: EventKind::Put,
            value: Some(&kv.value),
            size: kv.value.len_max(),
            lease: (whole || kv.lease != 0).then_some(kv.lease),
            create: known(kv.create_revision),
            version: known(kv.version),
            origin,
        }
    }

    pub(super) fn of_event(event: &'a Event, origin: Origin<'a>) -> Self {
        match event.kind {
            EventKind::Put => Self::shown(&event.kv, origin),
            EventKind::Delete => Self::deleted(origin),
        }
    }

    pub(super) fn difference(&self, other: &Self) -> Option<Difference> {
        fn differ<T: PartialEq>(a: Option<T>, b: Option<T>) -> bool {
            matches!((a, b), (Some(a), Some(b)) if a != b)
        }
        if self.kind != other.kind || differ(self.value, other.value) {
            Some(Difference::Content)
        } else if differ(self.create, other.create) || differ(self.version, other.version) {
            Some(Difference::Creation)
        } else {
            differ(self.lease, other.lease).then_some(Difference::Content)
        }
    }

    fn merge(&mut self, other: &Self) {
        self.value = self.value.or(other.value);
        self.size = self.size.max(other.size);
        self.lease = self.lease.or(other.lease);
        self.create = self.create.or(other.create);
        self.version = self.version.or(other.version);
    }
}

/// The field in which two observations of one key at one revision contradict each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Difference {
    /// The event's kind, value or lease differs.
    Content,
    Creation,
}

/// The evidence that contradicts a watch event.
#[derive(Debug)]
pub(super) enum Contradiction<'a> {
    Fact(Difference, Fact<'a>),
    /// The acknowledged request that created the revision, which did not change this key.
    Writer(Op<'a>),
    /// No request or lease can have caused the event.
    NoRequest,
}

/// The changes that a run's requests can have made, at any revision.
#[derive(Debug, Default)]
struct PossibleChanges<'a> {
    /// Keys with their values, or `None` for a put that keeps the value.
    puts: HashSet<(&'a Bytes, Option<&'a Bytes>)>,
    leased: HashSet<&'a Bytes>,
    /// The deletes whose revision is unknown.
    deletes: Vec<&'a DeleteRequest>,
}

impl<'a> PossibleChanges<'a> {
    fn of(run: &Run<'a>, diverged: &BTreeSet<String>) -> Self {
        let mut changes = Self::default();
        let initial = run.initial_data().keys.into_values();
        changes.leased = initial
            .filter(|kv| kv.lease != 0)
            .map(|kv| &kv.key)
            .collect();
        for op in run.ops.iter().filter(|op| op.class != Class::Definite) {
            for put in op.request.puts() {
                changes
                    .puts
                    .insert((&put.key, (!put.ignore_value).then_some(&put.value)));
                changes.leased.extend((put.lease != 0).then_some(&put.key));
            }
            if op.class != Class::Ok || run.left_out.contains(op.id) || diverged.contains(op.member)
            {
                changes.deletes.extend(deletes(op.request));
            }
        }
        changes
    }

    fn contains(&self, key: &'a Bytes, fact: &Fact<'a>) -> bool {
        let covers = |delete: &&DeleteRequest| in_range(key, &delete.key, &delete.range_end);
        match fact.kind {
            EventKind::Put => {
                self.puts.contains(&(key, fact.value)) || self.puts.contains(&(key, None))
            }
            EventKind::Delete => self.leased.contains(key) || self.deletes.iter().any(covers),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct EventIndex<'a> {
    /// Operations that the linearizability check excluded. Their writes count as facts; the key-values that they
    /// returned do not.
    left_out: LeftOut,
    /// The events that certainly occurred, by key and then by revision (see [`place`](Self::place)).
    keys: BTreeMap<&'a Bytes, BTreeMap<(i64, EventKind), Fact<'a>>>,
    /// Whether any transaction deletes and puts the same key, so that one revision can have both events.
    rewrites: bool,
    /// The acknowledged request that created each revision, and whether all keys that it changed are known.
    writers: HashMap<i64, (Op<'a>, bool)>,
    /// Revisions about which responses contradict each other.
    pub(super) disputed: BTreeSet<i64>,
    /// For each compaction that may have taken effect: when it was sent, and the highest compaction revision requested
    /// by then. Sorted by time.
    compactions: Vec<(u64, i64)>,
    /// When each revision's first compaction was sent, and the request unless it is of an earlier segment.
    compacted_at: BTreeMap<i64, (u64, Option<Op<'a>>)>,
    /// Up to this revision, there may be compactions from before the run or from segments long past.
    unrecorded_compactions: i64,
    pub(super) sealed: SealedRevisions,
    /// Whether there may be compactions that the history does not record.
    pub(super) foreign_compactions: bool,
    /// The store's revision before the run or segment.
    pub(super) initial_revision: i64,
    /// The changes that the run's requests can have made, used to find events that no request caused. Set only if the
    /// store may skip revisions; otherwise the linearizability check reports such an event's revision.
    possible: Option<PossibleChanges<'a>>,
}

impl<'a> EventIndex<'a> {
    /// Indexes the responses of all members but the `diverged` ones.
    pub(super) fn of(
        run: &Run<'a>,
        earlier: &'a CarriedWatches,
        diverged: &BTreeSet<String>,
    ) -> Self {
        let may_skip = run.about.differences.allows_skips();
        let initial_revision = run.initial_data().revision;
        let misreported = if may_skip {
            misreported_writes(&run.ops, &run.recorded.history.list, initial_revision)
        } else {
            Vec::new()
        };
        // The linearizability check reports these.
        let misreported: HashSet<_> = misreported.iter().map(|write| write.op.id).collect();
        let mut known_events = Self {
            initial_revision,
            unrecorded_compactions: initial_revision,
            possible: may_skip.then(|| PossibleChanges::of(run, diverged)),
            left_out: run.left_out.clone(),
            disputed: run.left_out.disputed.clone(),
            foreign_compactions: !run.applies(OptionalRule::WatchCompactions),
            rewrites: run.ops.iter().any(
                |op| matches!(op.request, Request::Txn(txn) if rewrites(&txn.success) || rewrites(&txn.failure)),
            ),
            ..Self::default()
        };
        if let Some(end) = run.earlier.end {
            known_events.resume(&earlier.events, end);
        }
        for op in &run.ops {
            if let (Request::Compact { revision, .. }, true) =
                (op.request, op.class != Class::Definite)
            {
                known_events.add_compaction(*revision, op.call, Some(*op));
            }
            let is_evidence = !misreported.contains(&op.id) && !diverged.contains(op.member);
            if let Some(response) = op.response().filter(|_| is_evidence) {
                known_events.answered(op, response);
            }
        }
        known_events.compactions.sort_unstable();
        let mut highest = 0;
        for (_, revision) in &mut known_events.compactions {
            highest = highest.max(*revision);
            *revision = highest;
        }
        known_events
    }

    fn add_compaction(&mut self, revision: i64, call: u64, op: Option<Op<'a>>) {
        self.compactions.push((call, revision));
        // The harness's requests are listed after all of the clients'.
        let first = self.compacted_at.entry(revision).or_insert((call, op));
        if call < first.0 {
            *first = (call, op);
        }
    }

    fn answered(&mut self, op: &Op<'a>, response: &'a Response) {
        match (op.request, response) {
            (Request::Range(range), Response::Range(response)) => self.range(op, range, response),
            (Request::Put(put), Response::Put(response)) => {
                let revision = response.header.revision;
                self.put(op, put, response, revision);
                self.writer(op, revision, true);
            }
            (Request::Delete(delete), Response::Delete(response)) => {
                let revision = response.header.revision;
                if let Some(whole) = self.delete(op, delete, response, revision) {
                    self.writer(op, revision, whole);
                }
            }
            (Request::Txn(txn), Response::Txn(response)) => {
                let revision = response.header.revision;
                if let Some(whole) = self.txn(op, txn, response, revision) {
                    self.writer(op, revision, whole);
                }
            }
            _ => {}
        }
    }

    fn writer(&mut self, op: &Op<'a>, revision: i64, whole: bool) {
        if self.writers.insert(revision, (*op, whole)).is_some() {
            self.disputed.insert(revision);
        }
    }

    fn range(&mut self, op: &Op<'a>, range: &RangeRequest, response: &'a RangeResponse) {
        for kv in &response.kvs {
            if range.keys_only {
                // The lease is ignored: since 3.7, etcd omits it from keys-only ranges (#22209), and such a response is
                // not excluded if the linearizability check is inconclusive.
                let fact = Fact {
                    value: None,
                    size: 0,
                    lease: None,
                    ..Fact::shown(kv, Origin::Answer(*op))
                };
                self.insert(kv.mod_revision, &kv.key, fact);
            } else {
                self.show(op, kv);
            }
        }
    }

    fn show(&mut self, op: &Op<'a>, kv: &'a KeyValue) {
        let origin = Origin::Answer(*op);
        self.insert(kv.mod_revision, &kv.key, Fact::shown(kv, origin));
        self.created(kv, origin);
    }

    /// Records the put that created a key, which a later version of the key reveals through its create revision.
    fn created(&mut self, kv: &'a KeyValue, origin: Origin<'a>) {
        if kv.version > 1 && kv.create_revision > 0 {
            let fact = Fact {
                value: None,
                size: 0,
                lease: None,
                version: Some(1),
                ..Fact::shown(kv, origin)
            };
            self.insert(kv.create_revision, &kv.key, fact);
        }
    }

    fn put(&mut self, op: &Op<'a>, put: &'a PutRequest, response: &'a PutResponse, revision: i64) {
        let (create, version) = match (&response.prev_kv, put.prev_kv) {
            _ if self.left_out.distrusts(op) => (None, None),
            (Some(before), _) => (known(before.create_revision), known(before.version)),
            // Some stores ignore `prev_kv` in transactions, which is not the fault of a watch.
            (None, true) if matches!(op.request, Request::Put(_)) => (Some(revision), Some(0)),
            (None, _) => (None, None),
        };
        let fact = Fact {
            kind: EventKind::Put,
            value: (!put.ignore_value).then_some(&put.value),
            size: put.value.len_max(),
            lease: (!put.ignore_lease).then_some(put.lease),
            create,
            version: version.map(|version| version + 1),
            origin: Origin::Write(*op),
        };
        self.insert(revision, &put.key, fact);
        if let Some(before) = &response.prev_kv {
            self.show(op, before);
        }
    }

    /// Adds the events of a delete. Returns whether all deleted keys are known, or `None` if no key was deleted.
    fn delete(
        &mut self,
        op: &Op<'a>,
        delete: &'a DeleteRequest,
        response: &'a DeleteResponse,
        revision: i64,
    ) -> Option<bool> {
        if response.deleted == 0 {
            return None;
        }
        let gone = Fact::deleted(Origin::Write(*op));
        let shown = if self.left_out.distrusts(op) {
            &[]
        } else {
            response.prev_kvs.as_slice()
        };
        for kv in shown {
            self.insert(revision, &kv.key, gone);
            self.show(op, kv);
        }
        if delete.range_end.is_empty() {
            self.insert(revision, &delete.key, gone);
            return Some(true);
        }
        Some(shown.len() as i64 == response.deleted)
    }

    fn txn(
        &mut self,
        op: &Op<'a>,
        txn: &'a TxnRequest,
        response: &'a TxnResponse,
        revision: i64,
    ) -> Option<bool> {
        let mut wrote = None;
        for (step, response) in txn.taken(response).iter().zip(&response.responses) {
            let whole = match (step, response) {
                (TxnOp::Range(range), TxnOpResponse::Range(response)) => {
                    self.range(op, range, response);
                    None
                }
                (TxnOp::Put(put), TxnOpResponse::Put(response)) => {
                    self.put(op, put, response, revision);
                    Some(true)
                }
                (TxnOp::Delete(delete), TxnOpResponse::Delete(response)) => {
                    self.delete(op, delete, response, revision)
                }
                (TxnOp::Txn(inner), TxnOpResponse::Txn(response)) => {
                    self.txn(op, inner, response, revision)
                }
                _ => None,
            };
            wrote = match (wrote, whole) {
                (Some(so_far), Some(whole)) => Some(so_far && whole),
                (so_far, whole) => so_far.or(whole),
            };
        }
        wrote
    }

    fn insert(&mut self, revision: i64, key: &'a Bytes, fact: Fact<'a>) {
        if matches!(fact.origin, Origin::Answer(op) if self.left_out.distrusts(&op)) {
            return;
        }
        let place = self.place(revision, fact.kind);
        let facts = self.keys.entry(key).or_default();
        match facts.get_mut(&place) {
            Some(other) if other.difference(&fact).is_some() => {
                self.disputed.insert(revision);
            }
            Some(other) => {
                other.merge(&fact);
                if matches!(fact.origin, Origin::Write(_)) && !other.origin.is_sealed() {
                    other.origin = fact.origin;
                }
            }
            None => {
                facts.insert(place, fact);
            }
        }
    }

    /// The key under which an event is indexed among those of its etcd key. An etcd key has one event per revision,
    /// unless a transaction both deletes and puts it.
    fn place(&self, revision: i64, kind: EventKind) -> (i64, EventKind) {
        let kind = if self.rewrites { kind } else { EventKind::Put };
        (revision, kind)
    }

    /// Adds an event that a watch delivered, or returns the evidence that contradicts it.
    pub(super) fn compare(
        &mut self,
        revision: i64,
        key: &'a Bytes,
        fact: Fact<'a>,
    ) -> Option<Contradiction<'a>> {
        if self.disputed.contains(&revision) {
            return None;
        }
        let place = self.place(revision, fact.kind);
        let facts = self.keys.entry(key).or_default();
        match facts.get_mut(&place) {
            Some(other) => {
                if let Some(difference) = other.difference(&fact) {
                    return Some(Contradiction::Fact(difference, *other));
                }
                other.merge(&fact);
            }
            None => {
                if let Some((op, true)) = self.writers.get(&revision) {
                    return Some(Contradiction::Writer(*op));
                }
                if self.sealed.complete.contains(&revision) {
                    return Some(Contradiction::NoRequest);
                }
                let is_impossible = |possible: &PossibleChanges<'a>| !possible.contains(key, &fact);
                if revision > self.initial_revision
                    && !self.writers.contains_key(&revision)
                    && self.possible.as_ref().is_some_and(is_impossible)
                {
                    return Some(Contradiction::NoRequest);
                }
                facts.insert(place, fact);
            }
        }
        None
    }

    /// The first known event of a key strictly between two revisions.
    pub(super) fn between(&self, key: &Bytes, low: i64, high: i64) -> Option<(i64, &Fact<'a>)> {
        let facts = self.keys.get(key)?;
        let first = low.saturating_add(1);
        let mut inside = facts.range((first, EventKind::Put)..(high.max(first), EventKind::Put));
        inside
            .find(|((revision, _), _)| !self.disputed.contains(revision))
            .map(|((revision, _), fact)| (*revision, fact))
    }

    /// The known events in a key range and an inclusive range of revisions.
    pub(super) fn within<'t>(
        &'t self,
        start: &'t Bytes,
        end: &'t Bytes,
        (low, high): (i64, i64),
    ) -> impl Iterator<Item = (i64, &'a Bytes, &'t Fact<'a>)> {
        let keys = self
            .keys
            .range::<Bytes, _>(start..)
            .take_while(move |(key, _)| in_range(key, start, end));
        keys.flat_map(move |(key, facts)| {
            facts
                .range((low, EventKind::Put)..=(high.max(low), EventKind::Delete))
                .filter(move |((revision, _), _)| *revision <= high)
                .filter(|((revision, _), _)| !self.disputed.contains(revision))
                .map(move |((revision, _), fact)| (*revision, *key, fact))
        })
    }

    /// The highest revision at which a compaction can have taken effect before a time; 0 if none.
    pub(super) fn compacted_before(&self, at: u64) -> i64 {
        let asked = self.compactions.partition_point(|(asked, _)| *asked <= at);
        asked
            .checked_sub(1)
            .map_or(0, |last| self.compactions[last].1)
    }

    /// Whether the revision is so old that its compaction need not be known.
    pub(super) fn is_initial(&self, revision: i64) -> bool {
        (2..=self.unrecorded_compactions).contains(&revision)
    }

    /// The first request for a compaction at exactly this revision, after its send time.
    pub(super) fn compaction_at(&self, revision: i64) -> Option<(u64, Option<Op<'a>>)> {
        self.compacted_at.get(&revision).copied()
    }

    /// Whether the transaction at `revision` may have put the key and then deleted it. The deleted key then need not
    /// have existed at the previous revision.
    pub(super) fn may_be_put_at(&self, revision: i64, key: &Bytes) -> bool {
        let facts = self.keys.get(key);
        let put = facts.is_some_and(|facts| facts.contains_key(&(revision, EventKind::Put)));
        self.rewrites
            && match self.last_change(revision, key) {
                Some(last) => put && last == EventKind::Delete,
                None => !self.writers.contains_key(&revision),
            }
    }

    /// Whether a transaction may have deleted a key more than once.
    pub(super) fn may_be_deleted_twice(&self, revision: i64, key: &Bytes) -> bool {
        let is_of = |op: &&TxnOp| matches!(op, TxnOp::Delete(delete) if in_range(key, &delete.key, &delete.range_end));
        let twice = |branch: &[TxnOp]| TxnOp::all_of(branch).filter(is_of).count() > 1;
        match self.writers.get(&revision) {
            None => self.rewrites,
            Some((op, _)) => {
                matches!(op.request, Request::Txn(txn) if twice(&txn.success) || twice(&txn.failure))
            }
        }
    }

    /// Whether a compaction at exactly `revision` may have discarded this event. If a transaction changed a key twice,
    /// such a compaction keeps only the last change.
    pub(super) fn may_be_compacted(&self, revision: i64, key: &Bytes, kind: EventKind) -> bool {
        if !self.foreign_compactions && !self.compacted_at.contains_key(&revision) {
            return false;
        }
        match self.last_change(revision, key) {
            Some(last) => last != kind,
            None if revision <= self.sealed.last && !self.is_complete(revision) => self.rewrites,
            None => self.keys.get(key).is_some_and(|facts| {
                let all = (revision, EventKind::Put)..=(revision, EventKind::Delete);
                facts.range(all).count() > 1
            }),
        }
    }

    /// The last change to a key by the acknowledged transaction that created a revision.
    fn last_change(&self, revision: i64, key: &Bytes) -> Option<EventKind> {
        let (op, _) = self.writers.get(&revision)?;
        match (op.request, op.response()?) {
            (Request::Txn(txn), Response::Txn(response)) => last_change(txn, response, key),
            _ => None,
        }
    }

    /// When the acknowledged write that created a revision was sent.
    pub(super) fn sent_at(&self, revision: i64) -> Option<u64> {
        self.writers.get(&revision).map(|(op, _)| op.call)
    }

    /// The acknowledged write that created a revision.
    pub(super) fn writer_of(&self, revision: i64) -> Option<&Op<'a>> {
        self.writers.get(&revision).map(|(op, _)| op)
    }

    /// Whether an acknowledged write accounts for all events of a revision.
    pub(super) fn is_complete(&self, revision: i64) -> bool {
        matches!(self.writers.get(&revision), Some((_, true)))
            || self.sealed.complete.contains(&revision)
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.writers.len()
    }
}

/// Whether a branch both deletes and puts some key.
fn rewrites(branch: &[TxnOp]) -> bool {
    TxnOp::all_of(branch).any(|op| {
        let TxnOp::Delete(delete) = op else {
            return false;
        };
        let within = |key| in_range(key, &delete.key, &delete.range_end);
        TxnOp::all_of(branch).any(|op| matches!(op, TxnOp::Put(put) if within(&put.key)))
    })
}

fn last_change(txn: &TxnRequest, response: &TxnResponse, key: &Bytes) -> Option<EventKind> {
    let steps = txn.taken(response).iter().zip(&response.responses);
    steps
        .rev()
        .find_map(|(step, response)| match (step, response) {
            (TxnOp::Put(put), _) => (put.key == *key).then_some(EventKind::Put),
            (TxnOp::Delete(delete), _) => {
                in_range(key, &delete.key, &delete.range_end).then_some(EventKind::Delete)
            }
            (TxnOp::Txn(inner), TxnOpResponse::Txn(response)) => last_change(inner, response, key),
            _ => None,
        })
}

/// The revisions that members had reached, according to their linearizable responses. After a crash, a member may serve
/// serializable reads before it has replayed its WAL.
#[derive(Debug, Default)]
pub(super) struct MemberRevisions<'a>(HashMap<&'a str, MemberTimeline>);

#[derive(Debug, Default)]
struct MemberTimeline {
    /// Pairs of a response's arrival time and the highest revision that the member's process had returned by then.
    highest: Vec<(u64, i64)>,
    /// For each request to the member: its send time, the lowest revision returned to it or to any later request, and
    /// the ID of the request that got that lowest revision.
    lowest: Vec<(u64, i64, OperationId)>,
}

impl<'a> MemberRevisions<'a> {
    pub(super) fn of(run: &Run<'a>, earlier: &'a CarriedWatches) -> Self {
        let mut starts: HashMap<&str, Vec<u64>> = HashMap::new();
        for event in run.processes() {
            if event.event == ProcessEventKind::Started {
                starts.entry(&event.member).or_default().push(event.at);
            }
        }
        let mut members: HashMap<&str, MemberTimeline> = HashMap::new();
        for (name, highest) in &earlier.reached {
            members.entry(name).or_default().highest.clone_from(highest);
        }
        let usable = |op: &&Op<'_>| !op.member.is_empty() && !run.left_out.doubts(op.id);
        for op in run.ops.iter().filter(usable) {
            if let (Some(revision), Some(ret)) = (linearized_at(op), op.ret) {
                let member = members.entry(op.member).or_default();
                member.lowest.push((op.call, revision, op.id));
                let starts = starts.get(op.member).map_or(&[][..], Vec::as_slice);
                if !starts.iter().any(|start| (op.call..=ret).contains(start)) {
                    member.highest.push((ret, revision));
                }
            }
        }
        for (name, member) in &mut members {
            let starts = starts.get(name).into_iter().flatten();
            member.highest.extend(starts.map(|start| (*start, 0)));
            member.highest.sort_unstable();
            let mut highest = 0;
            for (_, revision) in &mut member.highest {
                highest = match *revision {
                    0 => 0,
                    revision => highest.max(revision),
                };
                *revision = highest;
            }
            member.lowest.sort_unstable();
            let mut lowest = (i64::MAX, OperationId::History(0));
            for (_, revision, id) in member.lowest.iter_mut().rev() {
                lowest = lowest.min((*revision, *id));
                (*revision, *id) = lowest;
            }
        }
        Self(members)
    }

    /// The restarts, and the last revision of each recent second, to pass on to a segment that starts at `now`.
    pub(super) fn recent(&self, now: u64) -> BTreeMap<String, Vec<(u64, i64)>> {
        let since = now.saturating_sub(KEPT_SECONDS as u64 * SECOND);
        let members = self.0.iter().filter_map(|(name, member)| {
            let seconds = member
                .highest
                .chunk_by(|a, b| a == b || a.0 / SECOND == b.0 / SECOND && a.1 != 0);
            let mut kept = Vec::from_iter(seconds.filter_map(|second| second.last().copied()));
            keep_last(&mut kept, KEPT_SECONDS);
            (kept.last()?.0 >= since).then(|| ((*name).to_owned(), kept))
        });
        members.collect()
    }

    /// The lowest and highest revision at which a watch can have started. A watch without a start revision starts after
    /// the member's current one (`WatchCreateRequest.start_revision` in etcd's `rpc.proto`). The creation response's
    /// header has that revision, but since about 3.5.17 the header is built after the watch and may be later.
    pub(super) fn start_of(&self, watch: &Watch<'_>) -> Option<RangeInclusive<i64>> {
        let start = watch.request.start_revision;
        if start > 0 {
            return Some(start..=start);
        }
        let created = watch.messages.iter().find(|m| m.response.created)?;
        let latest = created.response.header.revision;
        if start < 0 {
            // A negative start revision is undocumented; etcd starts at the first revision that it has.
            return Some(1..=latest + 1);
        }
        let earliest = self.before(watch.op.member, watch.op.call).min(latest);
        Some(earliest + 1..=latest + 1)
    }

    /// The earliest time between `from` and `until` at which a member had certainly reached a revision.
    pub(super) fn since(&self, member: &str, revision: i64, from: u64, until: u64) -> Option<u64> {
        let highest = &self.0.get(member)?.highest;
        let then = highest.partition_point(|(at, _)| *at <= from);
        let mut known = highest[then.saturating_sub(1)..].iter();
        let (at, _) = known.find(|(_, reached)| *reached >= revision)?;
        (*at < until).then_some((*at).max(from))
    }

    /// The revision that a member had certainly reached before a time; 0 if nothing is known.
    pub(super) fn before(&self, member: &str, at: u64) -> i64 {
        let highest = self.0.get(member).map_or(&[][..], |member| &member.highest);
        let before = highest.partition_point(|(ret, _)| *ret < at);
        before.checked_sub(1).map_or(0, |last| highest[last].1)
    }

    /// Whether a process of the member started in this time span.
    pub(super) fn has_restarted(&self, member: &str, from: u64, until: u64) -> bool {
        let highest = self.0.get(member).map_or(&[][..], |member| &member.highest);
        let later = &highest[highest.partition_point(|(at, _)| *at < from)..];
        later
            .iter()
            .take_while(|(at, _)| *at <= until)
            .any(|(_, revision)| *revision == 0)
    }

    /// An upper bound on a member's revision at a time: the lowest revision that it returned to a later request, with
    /// that request.
    pub(super) fn at_most(&self, member: &str, at: u64) -> Option<(i64, OperationId)> {
        let lowest = &self.0.get(member)?.lowest;
        let next = lowest.partition_point(|(call, ..)| *call <= at);
        let (_, revision, id) = lowest.get(next)?;
        Some((*revision, *id))
    }
}

/// The response revision of a linearizable key-value request.
fn linearized_at(op: &Op<'_>) -> Option<i64> {
    let linearizable = match op.request {
        Request::Range(range) => !range.serializable,
        Request::Txn(txn) => !is_serializable(txn),
        Request::Put(_) | Request::Delete(_) => true,
        _ => false,
    };
    op.revision().filter(|_| linearizable)
}
