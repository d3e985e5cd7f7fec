//! Checks the watches of a robustness report against the store's state at each revision.
//!
//! etcd's test replays the members' WAL to get that state (`tests/robustness/validate/watch.go`). The clients' records
//! may fit several orders, so no single replay can prove a watch wrong. Instead, what the watches imply about each key
//! is added to the history as serializable reads. The watches are wrong only if the history then fits no order.
//!
//! A report has neither nested transactions nor range deletes, so a revision changes a key at most once.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::RangeInclusive;

use checker::history::{
    Bytes, Event, EventKind, Invoke, KeyValue, Outcome, RangeRequest, RangeResponse, Record,
    Request, Response, ResponseHeader, Return, TxnOp, TxnOpResponse,
};
use checker::linearizable;
use checker::model::in_range;
use checker::run::{Class, Op, Run, Watch};
use checker::verdict::{Finding, FindingKind, Kind};

use crate::import::etcd_report::time;

/// Returns the violations of the watches, or the reason why the search gave no result. The history must fit an order
/// without them.
pub(super) fn violations(
    run: &Run<'_>,
    bounds: &linearizable::Options<'_>,
) -> Result<Vec<Finding>, String> {
    let mut claims = event_claims(run);
    claims.extend(silence_claims(run));
    let mut distinct = HashSet::new();
    claims.retain(|claim| distinct.insert((claim.revision, claim.key, claim.state)));

    let mut records = run.recorded.history.list.clone();
    let end = records.iter().map(|record| time(record).0).max();
    let end = end.unwrap_or(0).saturating_add(1);
    let ids = run.ops.iter().map(|op| op.id.number());
    let ids = ids.chain(run.watches.iter().map(|watch| watch.op.id.number()));
    let first_id = ids.max().unwrap_or(0).saturating_add(1);
    for (claim, index) in claims.iter().zip(0..) {
        records.extend(claim.to_read(first_id.saturating_add(index), end));
    }
    let witness = match linearizable::check(&records, &run.recorded.observations.list, bounds) {
        linearizable::Outcome::Holds { .. } => return Ok(Vec::new()),
        linearizable::Outcome::Inconclusive { why, .. } => return Err(why),
        linearizable::Outcome::Violated { witness, .. } => witness,
    };
    let mut findings: Vec<Finding> = Vec::new();
    for proof in &witness {
        let (recorded, added): (Vec<u64>, Vec<u64>) =
            proof.operations.iter().partition(|id| **id < first_id);
        let claim = added
            .first()
            .and_then(|id| claims.get(usize::try_from(id - first_id).ok()?));
        let mut finding = match claim {
            Some(claim) => claim.to_finding(),
            None => Finding {
                kind: Some(Kind::new(FindingKind::Reliable)),
                ..Finding::new(
                    "reliable: the watches' events contradict the responses",
                    vec![format!("If the events are right: {}.", proof.title)],
                )
            },
        };
        finding.operations.extend(recorded);
        if findings.iter().all(|other| other.kind != finding.kind) {
            findings.push(finding);
        }
    }
    Ok(findings)
}

/// Finds a key-value without a version or mod revision, in a report whose other key-values have a version. The other
/// checks take 0 for a field that was not recorded.
pub(super) fn omitted_number(run: &Run<'_>) -> Option<Finding> {
    if !has_versions(run) {
        return None;
    }
    let (op, kv) = key_values(run).find(|(_, kv)| kv.version == 0 || kv.mod_revision == 0)?;
    let title = format!(
        "{} was returned with version {} and mod revision {}, but both begin at 1",
        kv.key, kv.version, kv.mod_revision
    );
    Some(Finding {
        kind: Some(Kind::new(FindingKind::Content)),
        operations: vec![op.id.number()],
        keys: vec![kv.key.to_string()],
        at: op.ret,
        ..Finding::new(title, Vec::new())
    })
}

fn has_versions(run: &Run<'_>) -> bool {
    key_values(run).any(|(_, kv)| kv.version > 0)
}

/// The key-values of reads, and the previous key-values of events.
fn key_values<'r>(run: &'r Run<'r>) -> impl Iterator<Item = (&'r Op<'r>, &'r KeyValue)> {
    let read = run.ops.iter().flat_map(|op| {
        let ranges: Vec<_> = match op.response() {
            Some(Response::Range(range)) => vec![range],
            Some(Response::Txn(txn)) => txn
                .responses
                .iter()
                .filter_map(|response| match response {
                    TxnOpResponse::Range(range) => Some(range),
                    _ => None,
                })
                .collect(),
            _ => Vec::new(),
        };
        let kvs = ranges.into_iter().flat_map(|range| &range.kvs);
        kvs.map(move |kv| (op, kv))
    });
    let previous =
        events(run).filter_map(|(watch, _, event)| Some((&watch.op, event.prev_kv.as_ref()?)));
    read.chain(previous)
}

/// Every event, with its watch and its arrival time.
fn events<'r>(run: &'r Run<'r>) -> impl Iterator<Item = (&'r Watch<'r>, u64, &'r Event)> {
    run.watches.iter().flat_map(|watch| {
        watch.messages.iter().flat_map(move |message| {
            let events = message.response.events.iter();
            events.map(move |event| (watch, message.at, event))
        })
    })
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum KeyState<'r> {
    Absent,
    /// The key exists, with any value.
    Present,
    Value {
        value: &'r Bytes,
        mod_revision: i64,
        /// 0 if unknown.
        version: i64,
    },
}

impl<'r> KeyState<'r> {
    fn of(kv: &'r KeyValue) -> Self {
        Self::Value {
            value: &kv.value,
            mod_revision: kv.mod_revision,
            version: kv.version,
        }
    }

    fn after(event: &'r Event) -> Self {
        match event.kind {
            EventKind::Put => Self::after_put(&event.kv.value, event.kv.mod_revision),
            EventKind::Delete => Self::Absent,
        }
    }

    fn after_put(value: &'r Bytes, mod_revision: i64) -> Self {
        Self::Value {
            value,
            mod_revision,
            version: 0,
        }
    }
}

/// The state of a key at a revision, according to a watch.
struct Claim<'r> {
    revision: i64,
    key: &'r Bytes,
    state: KeyState<'r>,
    watch: &'r Watch<'r>,
    /// When the watch's message arrived.
    at: u64,
    basis: Basis<'r>,
}

/// The part of a watch that implies a claim.
#[derive(Clone, Copy)]
enum Basis<'r> {
    Event(&'r Event),
    IsCreate(&'r Event),
    PrevValue(&'r Event),
    /// The watch passed the revision without an event of the key.
    Silence,
}

impl Claim<'_> {
    fn to_read(&self, id: u64, at: u64) -> [Record; 2] {
        let request = RangeRequest {
            key: self.key.clone(),
            serializable: true,
            count_only: self.state == KeyState::Present,
            ..RangeRequest::default()
        };
        let kvs = match self.state {
            KeyState::Absent | KeyState::Present => Vec::new(),
            KeyState::Value {
                value,
                mod_revision,
                version,
            } => vec![KeyValue {
                key: self.key.clone(),
                value: value.clone(),
                mod_revision,
                version,
                ..KeyValue::default()
            }],
        };
        let response = Response::Range(RangeResponse {
            header: ResponseHeader {
                // The store is empty at revision 1, and has no earlier revision.
                revision: self.revision.max(1),
                ..ResponseHeader::default()
            },
            kvs,
            more: false,
            count: i64::from(self.state != KeyState::Absent),
        });
        let invoke = Invoke {
            id,
            at,
            client: u32::MAX,
            member: String::new(),
            user: None,
            request: Request::Range(request),
        };
        let outcome = Outcome::Ok { response };
        [
            Record::Invoke(invoke),
            Record::Return(Return { id, at, outcome }),
        ]
    }

    fn to_finding(&self) -> Finding {
        let got = |event: &Event, fault: &str| {
            let kind = match event.kind {
                EventKind::Put => "put",
                EventKind::Delete => "delete",
            };
            let revision = event.kv.mod_revision;
            format!("got a {kind} of {} at revision {revision}{fault}", self.key)
        };
        let (kind, what) = match self.basis {
            Basis::Event(event) => (FindingKind::Reliable, got(event, ", which did not happen")),
            Basis::IsCreate(event) if self.state == KeyState::Absent => (
                FindingKind::IsCreate,
                got(event, " with IsCreate, but the key existed"),
            ),
            Basis::IsCreate(event) => (
                FindingKind::IsCreate,
                got(event, " without IsCreate, but the key did not exist"),
            ),
            Basis::PrevValue(event) => (
                FindingKind::PrevKv,
                got(event, " with the wrong previous key-value"),
            ),
            Basis::Silence => (
                FindingKind::Reliable,
                format!("passed revision {} without all its events", self.revision),
            ),
        };
        let state = match self.state {
            KeyState::Absent => "did not exist".to_owned(),
            KeyState::Present => "existed".to_owned(),
            KeyState::Value {
                value,
                mod_revision,
                version,
            } => {
                let version = match version {
                    0 => String::new(),
                    version => format!(" and version {version}"),
                };
                format!("had the value \"{value}\", with mod revision {mod_revision}{version},")
            }
        };
        let why = format!(
            "According to the watch, {} {state} at revision {}. No order of the requests fits that, the responses and the other events.",
            self.key, self.revision
        );
        let title = format!("{kind}: {} {what}", self.watch.name());
        let mut finding = Finding {
            kind: Some(Kind::new(kind)),
            operations: vec![self.watch.op.id.number()],
            revisions: vec![self.revision],
            keys: vec![self.key.to_string()],
            at: Some(self.at),
            ..Finding::new(title, vec![why])
        };
        finding.facts.watch = what;
        finding
    }
}

/// The state of each event's key at the event's revision, and at the revision before.
fn event_claims<'r>(run: &'r Run<'r>) -> Vec<Claim<'r>> {
    // Old reports lack `IsCreate`, which looks the same as false. They have no previous values or versions either.
    let marks_creations = has_versions(run)
        || run.watches.iter().any(|watch| watch.request.prev_kv)
        || events(run).any(|(.., event)| event.kv.version == 1);
    let mut claims = Vec::new();
    for (watch, at, event) in events(run) {
        let claim = |revision, state, basis| Claim {
            revision,
            key: &event.kv.key,
            state,
            watch,
            at,
            basis,
        };
        let revision = event.kv.mod_revision;
        claims.push(claim(revision, KeyState::after(event), Basis::Event(event)));
        let (before, basis) = match (&event.prev_kv, event.kind) {
            (Some(previous), _) => (KeyState::of(previous), Basis::PrevValue(event)),
            (None, EventKind::Delete) => (KeyState::Present, Basis::Event(event)),
            (None, EventKind::Put) if !marks_creations => continue,
            (None, EventKind::Put) if event.kv.version == 1 => {
                (KeyState::Absent, Basis::IsCreate(event))
            }
            (None, EventKind::Put) => (KeyState::Present, Basis::IsCreate(event)),
        };
        claims.push(claim(revision.saturating_sub(1), before, basis));
    }
    claims
}

/// The keys that stayed as they were in revisions without an acknowledged writer, because a watch passed the revision
/// without an event of theirs. The `watch` check finds the skipped events of acknowledged writes.
fn silence_claims<'r>(run: &'r Run<'r>) -> Vec<Claim<'r>> {
    let mut changes: BTreeMap<&Bytes, BTreeMap<i64, KeyState<'_>>> = BTreeMap::new();
    let mut acknowledged = HashSet::new();
    // The keys that a request with an unknown result, or the end of a lease, can have changed.
    let mut candidates = BTreeSet::new();
    let mut last = 1;
    for op in &run.ops {
        let leased = op.request.puts().filter(|put| put.lease != 0);
        candidates.extend(leased.map(|put| &put.key));
        let revision = op.revision().unwrap_or(0);
        last = last.max(revision);
        for (key, value) in writes(op) {
            if op.class == Class::Ok {
                let state = value.map_or(KeyState::Absent, |value| {
                    KeyState::after_put(value, revision)
                });
                changes.entry(key).or_default().insert(revision, state);
                acknowledged.insert(revision);
            } else {
                candidates.insert(key);
            }
        }
    }
    for (.., event) in events(run) {
        let revision = event.kv.mod_revision;
        last = last.max(revision);
        let of_key = changes.entry(&event.kv.key).or_default();
        of_key.insert(revision, KeyState::after(event));
    }
    // A request causes at most one revision, so a higher one is wrong anyway.
    let last = last.min(run.ops.len() as i64 + 1);
    let passed: Vec<_> = run.watches.iter().filter_map(Passed::of).collect();
    // For each candidate, the last revision considered, and the key's state there if it is known.
    let mut states: Vec<_> = candidates
        .into_iter()
        .map(|key| (key, 1, Some(KeyState::Absent)))
        .collect();
    let mut claims = Vec::new();
    for revision in (2..=last).filter(|revision| !acknowledged.contains(revision)) {
        let watches: Vec<_> = passed
            .iter()
            .filter(|passed| passed.revisions.contains(&revision))
            .collect();
        for (key, since, state) in &mut states {
            let key = *key;
            let new = std::mem::replace(since, revision) + 1..=revision;
            let change = changes
                .get(key)
                .and_then(|of_key| of_key.range(new).next_back());
            if let Some((changed_at, changed_to)) = change {
                *state = Some(*changed_to);
                if *changed_at == revision {
                    continue;
                }
            }
            let Some(passed) = watches.iter().find(|passed| passed.covers(key)) else {
                *state = None;
                continue;
            };
            claims.extend(state.map(|state| Claim {
                revision,
                key,
                state,
                watch: passed.watch,
                at: passed.at,
                basis: Basis::Silence,
            }));
        }
    }
    claims
}

/// The keys that a request changed or, without a response, may have changed. A delete has no value.
fn writes<'r>(op: &Op<'r>) -> Vec<(&'r Bytes, Option<&'r Bytes>)> {
    let write = |op: &'r TxnOp| match op {
        TxnOp::Put(put) => Some((&put.key, Some(&put.value))),
        TxnOp::Delete(delete) => Some((&delete.key, None)),
        TxnOp::Range(_) | TxnOp::Txn(_) => None,
    };
    match (op.request, op.response()) {
        (Request::Put(put), _) => vec![(&put.key, Some(&put.value))],
        (Request::Delete(_), Some(Response::Delete(delete))) if delete.deleted == 0 => Vec::new(),
        (Request::Delete(delete), _) => vec![(&delete.key, None)],
        (Request::Txn(txn), Some(Response::Txn(response))) => {
            let taken = txn.taken(response).iter().zip(&response.responses);
            taken
                .filter_map(|(op, response)| match response {
                    TxnOpResponse::Delete(delete) if delete.deleted == 0 => None,
                    _ => write(op),
                })
                .collect()
        }
        (Request::Txn(txn), _) => {
            let both_branches = txn.success.iter().chain(&txn.failure);
            both_branches.filter_map(write).collect()
        }
        _ => Vec::new(),
    }
}

/// The revisions of which a watch must have delivered every event.
struct Passed<'r> {
    watch: &'r Watch<'r>,
    revisions: RangeInclusive<i64>,
    /// When the message with the last of them arrived.
    at: u64,
}

impl<'r> Passed<'r> {
    fn of(watch: &'r Watch<'r>) -> Option<Self> {
        let mut messages = watch.messages.iter();
        let first = match watch.request.start_revision {
            start @ 1.. => start,
            _ => {
                let first_event = messages.find_map(|message| message.response.events.first());
                first_event?.kv.mod_revision
            }
        };
        let message = watch
            .messages
            .iter()
            .rfind(|message| !message.response.canceled)?;
        let response = &message.response;
        let last_event = response.events.last();
        let last = last_event.map_or(response.header.revision, |event| event.kv.mod_revision);
        Some(Self {
            watch,
            revisions: first..=last,
            at: message.at,
        })
    }

    fn covers(&self, key: &Bytes) -> bool {
        let request = self.watch.request;
        in_range(key, &request.first_key(), &request.range_end)
    }
}
