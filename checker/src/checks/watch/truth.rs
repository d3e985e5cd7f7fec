//! Collects what is certain of each revision and key, and how far members had applied.
//!
//! Only certain facts count. An answered put, delete or transaction took effect at the revision in
//! its header. A key-value that any answer shows was put at its mod revision, and its key was made at
//! its create revision. Writes of unknown outcome are known once a read or a watch shows them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;

use crate::checks::at_rest::in_range;
use crate::history::{
    Bytes, DeleteRequest, DeleteResponse, Event, EventKind, KeyValue, ProcessEventKind, PutRequest,
    PutResponse, RangeRequest, RangeResponse, Request, Response, TxnOp, TxnOpResponse, TxnRequest,
    TxnResponse,
};
use crate::linearizable::LeftOut;
use crate::model::is_serializable;
use crate::run::{Class, Op, OperationId, Run, Watch};

#[derive(Clone, Copy, Debug)]
pub(super) enum Origin<'a> {
    /// The answer to a request that did it.
    Write(Op<'a>),
    /// An answer that shows a key-value.
    Answer(Op<'a>),
    Watch(Op<'a>),
}

impl Origin<'_> {
    pub(super) fn source(&self) -> OperationId {
        match self {
            Self::Write(op) | Self::Answer(op) | Self::Watch(op) => op.id,
        }
    }

    /// The origin's name in sentences.
    pub(super) fn words(&self) -> String {
        match self {
            Self::Write(op) => format!("the {} through {}", op.name(), op.member),
            Self::Answer(op) => format!("the answer to the {} through {}", op.name(), op.member),
            Self::Watch(op) => format!("the {} on {}", op.name(), op.member),
        }
    }
}

/// The event of one key at one revision. Unknown fields are none.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fact<'a> {
    pub(super) kind: EventKind,
    pub(super) value: Option<&'a Bytes>,
    pub(super) lease: Option<i64>,
    pub(super) create: Option<i64>,
    pub(super) version: Option<i64>,
    pub(super) origin: Origin<'a>,
}

/// A field that is recorded as 0 where nothing is known of it.
fn known(field: i64) -> Option<i64> {
    (field > 0).then_some(field)
}

impl<'a> Fact<'a> {
    fn deleted(origin: Origin<'a>) -> Self {
        Self {
            kind: EventKind::Delete,
            value: None,
            lease: None,
            create: None,
            version: None,
            origin,
        }
    }

    pub(super) fn shown(kv: &'a KeyValue, origin: Origin<'a>) -> Self {
        // Histories of other tools leave out leases, and with them some of the rest.
        let whole = kv.create_revision > 0 && kv.version > 0;
        Self {
            kind: EventKind::Put,
            value: Some(&kv.value),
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

    fn take_in(&mut self, other: &Self) {
        self.value = self.value.or(other.value);
        self.lease = self.lease.or(other.lease);
        self.create = self.create.or(other.create);
        self.version = self.version.or(other.version);
    }
}

/// The part in which two facts about one key and revision contradict each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Difference {
    /// Kind, value or lease.
    Content,
    Creation,
}

/// The known fact that contradicts one from a watch.
#[derive(Debug)]
pub(super) enum AtOdds<'a> {
    Fact(Difference, Fact<'a>),
    /// An acknowledged request that made the revision, and left this key alone.
    Writer(Op<'a>),
}

#[derive(Debug, Default)]
pub(super) struct Truth<'a> {
    /// Answers that fit no order: their writes are facts, the key-values in them are not.
    left_out: LeftOut,
    /// By key, then by [`place`](Self::place).
    keys: BTreeMap<&'a Bytes, BTreeMap<(i64, EventKind), Fact<'a>>>,
    /// Some transaction deletes a key and puts it, so that one revision can have both events of it.
    rewrites: bool,
    /// The acknowledged request that made a revision, and whether all its keys are known.
    writers: HashMap<i64, (Op<'a>, bool)>,
    /// Revisions that answers contradict each other about.
    pub(super) disputed: BTreeSet<i64>,
    /// Compactions that may have taken effect, in the order of being asked for: when, and the
    /// highest revision so far.
    compactions: Vec<(u64, i64)>,
    compacted_at: BTreeMap<i64, Op<'a>>,
    /// Somebody may compact whose requests are not recorded.
    foreign_compactions: bool,
}

impl<'a> Truth<'a> {
    pub(super) fn of(run: &Run<'a>) -> Self {
        let mut truth = Self {
            left_out: run.left_out.clone(),
            foreign_compactions: run.about.foreign_compactions,
            rewrites: run.ops.iter().any(
                |op| matches!(op.request, Request::Txn(txn) if rewrites(&txn.success) || rewrites(&txn.failure)),
            ),
            ..Self::default()
        };
        for op in &run.ops {
            if let (Request::Compact { revision, .. }, true) =
                (op.request, op.class != Class::Definite)
            {
                truth.compactions.push((op.call, *revision));
                // The harness's requests are listed after all of the clients'.
                let first = truth.compacted_at.entry(*revision).or_insert(*op);
                if op.call < first.call {
                    *first = *op;
                }
            }
            if let Some(answer) = op.response() {
                truth.answered(op, answer);
            }
        }
        truth.compactions.sort_unstable();
        let mut highest = 0;
        for (_, revision) in &mut truth.compactions {
            highest = highest.max(*revision);
            *revision = highest;
        }
        truth
    }

    fn answered(&mut self, op: &Op<'a>, answer: &'a Response) {
        match (op.request, answer) {
            (Request::Range(range), Response::Range(answer)) => self.range(op, range, answer),
            (Request::Put(put), Response::Put(answer)) => {
                let revision = answer.header.revision;
                self.put(op, put, answer, revision);
                self.writer(op, revision, true);
            }
            (Request::Delete(delete), Response::Delete(answer)) => {
                let revision = answer.header.revision;
                if let Some(whole) = self.delete(op, delete, answer, revision) {
                    self.writer(op, revision, whole);
                }
            }
            (Request::Txn(txn), Response::Txn(answer)) => {
                let revision = answer.header.revision;
                if let Some(whole) = self.txn(op, txn, answer, revision) {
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

    fn range(&mut self, op: &Op<'a>, range: &RangeRequest, answer: &'a RangeResponse) {
        for kv in &answer.kvs {
            if range.keys_only {
                // Its lease is no evidence against a watch: since 3.7 etcd leaves it out (#22209), and that answer is
                // not always left out here, for linearizability may be undecided.
                let fact = Fact {
                    value: None,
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

    /// A key-value whose version is above 1 shows that its key was made at an earlier revision.
    fn created(&mut self, kv: &'a KeyValue, origin: Origin<'a>) {
        if kv.version > 1 && kv.create_revision > 0 {
            let fact = Fact {
                value: None,
                lease: None,
                version: Some(1),
                ..Fact::shown(kv, origin)
            };
            self.insert(kv.create_revision, &kv.key, fact);
        }
    }

    fn put(&mut self, op: &Op<'a>, put: &'a PutRequest, answer: &'a PutResponse, revision: i64) {
        let (create, version) = match (&answer.prev_kv, put.prev_kv) {
            _ if self.left_out.contains(op.id) => (None, None),
            (Some(before), _) => (known(before.create_revision), known(before.version)),
            (None, true) => (Some(revision), Some(0)),
            (None, false) => (None, None),
        };
        let fact = Fact {
            kind: EventKind::Put,
            value: (!put.ignore_value).then_some(&put.value),
            lease: (!put.ignore_lease).then_some(put.lease),
            create,
            version: version.map(|version| version + 1),
            origin: Origin::Write(*op),
        };
        self.insert(revision, &put.key, fact);
        if let Some(before) = &answer.prev_kv {
            self.show(op, before);
        }
    }

    /// Says whether all deleted keys are known; none if there were none.
    fn delete(
        &mut self,
        op: &Op<'a>,
        delete: &'a DeleteRequest,
        answer: &'a DeleteResponse,
        revision: i64,
    ) -> Option<bool> {
        if answer.deleted == 0 {
            return None;
        }
        let gone = Fact::deleted(Origin::Write(*op));
        let shown = match self.left_out.contains(op.id) {
            true => &[],
            false => answer.prev_kvs.as_slice(),
        };
        for kv in shown {
            self.insert(revision, &kv.key, gone);
            self.show(op, kv);
        }
        if delete.range_end.is_empty() {
            self.insert(revision, &delete.key, gone);
            return Some(true);
        }
        Some(shown.len() as i64 == answer.deleted)
    }

    fn txn(
        &mut self,
        op: &Op<'a>,
        txn: &'a TxnRequest,
        answer: &'a TxnResponse,
        revision: i64,
    ) -> Option<bool> {
        let mut wrote = None;
        for (step, answer) in txn.taken(answer).iter().zip(&answer.responses) {
            let whole = match (step, answer) {
                (TxnOp::Range(range), TxnOpResponse::Range(answer)) => {
                    self.range(op, range, answer);
                    None
                }
                (TxnOp::Put(put), TxnOpResponse::Put(answer)) => {
                    self.put(op, put, answer, revision);
                    Some(true)
                }
                (TxnOp::Delete(delete), TxnOpResponse::Delete(answer)) => {
                    self.delete(op, delete, answer, revision)
                }
                (TxnOp::Txn(inner), TxnOpResponse::Txn(answer)) => {
                    self.txn(op, inner, answer, revision)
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
        if matches!(fact.origin, Origin::Answer(op) if self.left_out.contains(op.id)) {
            return;
        }
        let place = self.place(revision, fact.kind);
        let facts = self.keys.entry(key).or_default();
        match facts.get_mut(&place) {
            Some(other) if other.difference(&fact).is_some() => {
                self.disputed.insert(revision);
            }
            Some(other) => {
                other.take_in(&fact);
                if let Origin::Write(_) = fact.origin {
                    other.origin = fact.origin;
                }
            }
            None => {
                facts.insert(place, fact);
            }
        }
    }

    /// Where the event of a key at a revision is stored: there is one, unless something rewrites keys.
    fn place(&self, revision: i64, kind: EventKind) -> (i64, EventKind) {
        let kind = if self.rewrites { kind } else { EventKind::Put };
        (revision, kind)
    }

    /// Takes in a fact from a watch, or gives the known one that contradicts it.
    pub(super) fn compare(
        &mut self,
        revision: i64,
        key: &'a Bytes,
        fact: Fact<'a>,
    ) -> Option<AtOdds<'a>> {
        if self.disputed.contains(&revision) {
            return None;
        }
        let place = self.place(revision, fact.kind);
        let facts = self.keys.entry(key).or_default();
        match facts.get_mut(&place) {
            Some(other) => {
                if let Some(difference) = other.difference(&fact) {
                    return Some(AtOdds::Fact(difference, *other));
                }
                other.take_in(&fact);
            }
            None => {
                if let Some((op, true)) = self.writers.get(&revision) {
                    return Some(AtOdds::Writer(*op));
                }
                facts.insert(place, fact);
            }
        }
        None
    }

    /// The first known event of a key between two revisions, both excluded.
    pub(super) fn between(&self, key: &Bytes, low: i64, high: i64) -> Option<(i64, &Fact<'a>)> {
        let facts = self.keys.get(key)?;
        let first = low.saturating_add(1);
        let mut inside = facts.range((first, EventKind::Put)..(high.max(first), EventKind::Put));
        inside
            .find(|((revision, _), _)| !self.disputed.contains(revision))
            .map(|((revision, _), fact)| (*revision, fact))
    }

    /// The known events of a range of keys within revisions, both included.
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

    /// The first request for a compaction at exactly this revision.
    pub(super) fn compaction_at(&self, revision: i64) -> Option<&Op<'a>> {
        self.compacted_at.get(&revision)
    }

    /// Whether a transaction may have put a key before it deleted it: there need be none at the revision before.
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

    /// Whether an event may be gone though its revision is kept: a compaction at just that revision keeps the last
    /// change of each key alone.
    pub(super) fn may_be_compacted(&self, revision: i64, key: &Bytes, kind: EventKind) -> bool {
        if !self.foreign_compactions && !self.compacted_at.contains_key(&revision) {
            return false;
        }
        match self.last_change(revision, key) {
            Some(last) => last != kind,
            None => self.keys.get(key).is_some_and(|facts| {
                let all = (revision, EventKind::Put)..=(revision, EventKind::Delete);
                facts.range(all).count() > 1
            }),
        }
    }

    /// What the acknowledged transaction that made a revision did to a key last.
    fn last_change(&self, revision: i64, key: &Bytes) -> Option<EventKind> {
        let (op, _) = self.writers.get(&revision)?;
        match (op.request, op.response()?) {
            (Request::Txn(txn), Response::Txn(answer)) => last_change(txn, answer, key),
            _ => None,
        }
    }

    /// When the acknowledged write that created a revision was sent.
    pub(super) fn sent_at(&self, revision: i64) -> Option<u64> {
        self.writers.get(&revision).map(|(op, _)| op.call)
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.writers.len()
    }
}

/// Whether a branch deletes a key and puts it.
fn rewrites(branch: &[TxnOp]) -> bool {
    TxnOp::all_of(branch).any(|op| {
        let TxnOp::Delete(delete) = op else {
            return false;
        };
        let within = |key| in_range(key, &delete.key, &delete.range_end);
        TxnOp::all_of(branch).any(|op| matches!(op, TxnOp::Put(put) if within(&put.key)))
    })
}

/// What a transaction did to a key last.
fn last_change(txn: &TxnRequest, answer: &TxnResponse, key: &Bytes) -> Option<EventKind> {
    let steps = txn.taken(answer).iter().zip(&answer.responses);
    steps.rev().find_map(|(step, answer)| match (step, answer) {
        (TxnOp::Put(put), _) => (put.key == *key).then_some(EventKind::Put),
        (TxnOp::Delete(delete), _) => {
            in_range(key, &delete.key, &delete.range_end).then_some(EventKind::Delete)
        }
        (TxnOp::Txn(inner), TxnOpResponse::Txn(answer)) => last_change(inner, answer, key),
        _ => None,
    })
}

/// The revisions that members had reached, by their answers to linearizable requests. A member may
/// answer serializable ones before it has applied its log again after a crash.
#[derive(Debug, Default)]
pub(super) struct Reached<'a>(HashMap<&'a str, Member>);

#[derive(Debug, Default)]
struct Member {
    /// At the time of each answer: the highest revision since the process was started.
    highest: Vec<(u64, i64)>,
    /// At the time of each request: the lowest revision in its answer and all later ones.
    lowest: Vec<(u64, i64, OperationId)>,
}

impl<'a> Reached<'a> {
    pub(super) fn of(run: &Run<'a>) -> Self {
        let mut starts: HashMap<&str, Vec<u64>> = HashMap::new();
        for event in run.processes() {
            if event.event == ProcessEventKind::Started {
                starts.entry(&event.member).or_default().push(event.at);
            }
        }
        let mut members: HashMap<&str, Member> = HashMap::new();
        let usable = |op: &&Op<'_>| !op.member.is_empty() && !run.left_out.contains(op.id);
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

    /// The lowest and the highest revision at which a watch can begin. One that names none begins
    /// after the member's own (`WatchCreateRequest.start_revision` in etcd's `rpc.proto`). The header
    /// of the answer has that, but since about 3.5.17 it is made after the watch and may be later.
    pub(super) fn start_of(&self, watch: &Watch<'_>) -> Option<RangeInclusive<i64>> {
        let start = watch.request.start_revision;
        if start > 0 {
            return Some(start..=start);
        }
        let created = watch.messages.iter().find(|m| m.response.created)?;
        let latest = created.response.header.revision;
        if start < 0 {
            // Nothing says what that means: etcd begins with the first revision that it has.
            return Some(1..=latest + 1);
        }
        let earliest = self.before(watch.op.member, watch.op.call).min(latest);
        Some(earliest + 1..=latest + 1)
    }

    /// From when on, between two moments, a member had certainly reached a revision.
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

    /// The lowest revision in a member's answers to requests that were sent after a time, with the
    /// request: up to then it had reached no more.
    pub(super) fn at_most(&self, member: &str, at: u64) -> Option<(i64, OperationId)> {
        let lowest = &self.0.get(member)?.lowest;
        let next = lowest.partition_point(|(call, ..)| *call <= at);
        let (_, revision, id) = lowest.get(next)?;
        Some((*revision, *id))
    }
}

/// The revision at which a linearizable request on keys was answered.
fn linearized_at(op: &Op<'_>) -> Option<i64> {
    let linearizable = match op.request {
        Request::Range(range) => !range.serializable,
        Request::Txn(txn) => !is_serializable(txn),
        Request::Put(_) | Request::Delete(_) => true,
        _ => false,
    };
    op.revision().filter(|_| linearizable)
}
