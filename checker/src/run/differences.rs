//! The ways in which a store may differ from etcd without violating a guarantee, and the data from a run that the
//! checks need to allow those differences.

use std::collections::BTreeMap;

use hashbrown::HashMap;

use super::{Class, Op, OperationId, Run, rule_of};
use crate::history::{
    Bytes, EventKind, KeyValue, ObservationRecord, Outcome, Purpose, RangeRequest, Record, Request,
    Response, StartState, TxnOp, TxnOpResponse,
};

const SECOND: u64 = 1_000_000_000;

static NO_VALUE: Bytes = Bytes::EMPTY;

/// gRPC's status code `UNIMPLEMENTED`.
const UNIMPLEMENTED: i32 = 12;

/// Declared differences from etcd that the checks allow. The default allows none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreDifferences {
    /// Whether the store may skip revisions, so that a revision need not change any key.
    pub revision_gaps: bool,
    /// Whether a lease only gives its keys a TTL. The keys then expire one by one instead of together as in etcd, and
    /// the lease's ID may be granted again.
    pub expiry_by_key: bool,
    /// The store may have keys and revisions before the run. The harness's first reads show them.
    pub initial_data: bool,
}

impl StoreDifferences {
    /// Whether a revision can exist that no request made.
    pub(crate) fn allows_skips(self) -> bool {
        self.revision_gaps || self.expiry_by_key
    }
}

/// The state of the store before the first write of the run, or of a later segment.
#[derive(Debug)]
pub(crate) struct InitialData<'a> {
    /// The store's revision before the run. Nothing is known about the writes and compactions up to this revision.
    pub revision: i64,
    pub keys: BTreeMap<&'a Bytes, &'a KeyValue>,
    /// The key ranges that the harness read before the run's first write.
    pub ranges: Vec<&'a RangeRequest>,
}

impl<'a> InitialData<'a> {
    pub(crate) fn of(differences: StoreDifferences, observations: &'a [ObservationRecord]) -> Self {
        let mut initial = Self {
            revision: 1,
            keys: BTreeMap::new(),
            ranges: Vec::new(),
        };
        let start = StartState::of(observations);
        if start.is_inherited() {
            initial.revision = start.revision;
            initial.keys = start.keys.iter().map(|kv| (&kv.key, kv)).collect();
            initial.ranges.extend(&start.ranges);
            return initial;
        }
        let requests = observations.iter().filter_map(|record| match record {
            ObservationRecord::Asked(asked) => Some(asked),
            _ => None,
        });
        for asked in
            requests.take_while(|asked| differences.initial_data && !asked.request.writes())
        {
            if let (Purpose::Setup, Request::Range(range), Some(Response::Range(response))) =
                (asked.purpose, &asked.request, asked.outcome.response())
                && range.is_plain()
            {
                initial.revision = initial.revision.max(response.header.revision);
                let keys = response.kvs.iter().map(|kv| (&kv.key, kv));
                initial.keys.extend(keys);
                initial.ranges.push(range);
            }
        }
        initial
    }
}

/// A put with a lease, on a store that expires each key by its own TTL instead of all keys of a lease at once.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeasedPut<'a> {
    pub put: Op<'a>,
    /// The last grant of the lease that was acknowledged before the put was sent, and its TTL in nanoseconds.
    pub grant: Option<(Op<'a>, u64)>,
    /// The key must exist until this time, unless a request deletes or replaces it.
    pub earliest_expiry: u64,
}

/// Indexes the puts with a lease that may have taken effect, by key and value.
pub(crate) fn leased_puts<'a>(ops: &[Op<'a>]) -> HashMap<(&'a Bytes, &'a Bytes), LeasedPut<'a>> {
    let ops = || ops.iter().filter(|op| op.class != Class::Definite);
    let mut grants: HashMap<i64, Vec<(Op<'a>, u64)>> = HashMap::new();
    let mut revoked: HashMap<i64, u64> = HashMap::new();
    for op in ops() {
        if let Some(Response::LeaseGrant { id, ttl, .. }) = op.response() {
            let ttl = u64::try_from(*ttl).unwrap_or(0).saturating_mul(SECOND);
            grants.entry(*id).or_default().push((*op, ttl));
        } else if let Request::LeaseRevoke { id } = op.request {
            let first = revoked.entry(*id).or_insert(op.call);
            *first = op.call.min(*first);
        }
    }
    for grants in grants.values_mut() {
        grants.sort_by_key(|(grant, _)| grant.latest());
    }
    let mut puts = HashMap::new();
    for op in ops() {
        for put in op.request.puts().filter(|put| put.lease != 0) {
            let grants = grants.get(&put.lease).map_or(&[][..], Vec::as_slice);
            let before = grants.partition_point(|(grant, _)| grant.latest() <= op.call);
            let grant = grants[..before].last().copied();
            let expires = grant.map_or(0, |(grant, ttl)| grant.call.saturating_add(ttl));
            let leased = LeasedPut {
                put: *op,
                grant,
                earliest_expiry: expires.min(revoked.get(&put.lease).copied().unwrap_or(u64::MAX)),
            };
            let known = puts.entry((&put.key, &put.value)).or_insert(leased);
            if leased.earliest_expiry < known.earliest_expiry {
                *known = leased;
            }
        }
    }
    puts
}

/// A client's acknowledged put that returned a wrong revision: every read and watch event has its value with another
/// mod revision.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MisreportedWrite<'a> {
    pub op: Op<'a>,
    pub key: &'a Bytes,
    pub reported: i64,
    pub actual: i64,
    /// A read or watch that returned the value.
    pub witness: Op<'a>,
}

/// Finds the puts that returned a wrong revision, in order of invocation. On a store that may skip revisions, no other
/// check detects such puts, and correct lists and watches would seem to be wrong.
pub(crate) fn misreported_writes<'a>(
    ops: &[Op<'a>],
    history: &'a [Record],
    initial_revision: i64,
) -> Vec<MisreportedWrite<'a>> {
    // For each key and value, its mod revision and a witness; `None` if responses disagree.
    let mut observed: HashMap<(&Bytes, &Bytes), Option<(i64, usize)>> = HashMap::new();
    let mut observe = |kv: &'a KeyValue, witness: usize| {
        if kv.mod_revision > initial_revision {
            let known = observed
                .entry((&kv.key, &kv.value))
                .or_insert(Some((kv.mod_revision, witness)));
            *known = known.filter(|(revision, _)| *revision == kv.mod_revision);
        }
    };
    let mut writers: HashMap<(&Bytes, &Bytes), usize> = HashMap::new();
    let mut watches = HashMap::new();
    for (index, op) in ops.iter().enumerate() {
        for put in op.request.puts() {
            let has_effect = match op.response() {
                Some(Response::Txn(txn)) => txn
                    .responses
                    .iter()
                    .any(|op| !matches!(op, TxnOpResponse::Range(_))),
                _ => op.class != Class::Definite,
            };
            *writers.entry((&put.key, &put.value)).or_default() += usize::from(has_effect);
        }
        match (op.request, op.response()) {
            (Request::Watch(_), _) => drop(watches.insert(op.id, index)),
            (_, Some(Response::Range(range))) => range.kvs.iter().for_each(|kv| observe(kv, index)),
            (_, Some(Response::Txn(txn))) => {
                if let [TxnOpResponse::Range(range)] = &txn.responses[..] {
                    range.kvs.iter().for_each(|kv| observe(kv, index));
                }
            }
            _ => {}
        }
    }
    for record in history {
        if let Record::Watch(message) = record
            && let Some(watch) = watches.get(&OperationId::History(message.id))
        {
            let events = message.response.events.iter();
            let puts = events.filter(|event| event.kind == EventKind::Put);
            puts.for_each(|event| observe(&event.kv, *watch));
        }
    }
    let misreported = |op: &Op<'a>| {
        let put = match (op.request, op.response()?) {
            (Request::Put(put), _) => put,
            (Request::Txn(txn), Response::Txn(response)) => match txn.taken(response) {
                [TxnOp::Put(put)] => put,
                _ => return None,
            },
            _ => return None,
        };
        let (reported, written) = (op.revision()?, (&put.key, &put.value));
        let (actual, witness) = (*observed.get(&written)?)?;
        // A put with `ignore_value` has an empty value, and gives the key's old value a new revision.
        let is_unique = writers[&written] == 1 && !writers.contains_key(&(&put.key, &NO_VALUE));
        (is_unique && actual != reported).then(|| MisreportedWrite {
            op: *op,
            key: &put.key,
            reported,
            actual,
            witness: ops[witness],
        })
    };
    ops.iter()
        .filter(|op| op.client.is_some())
        .filter_map(misreported)
        .collect()
}

impl<'a> Run<'a> {
    pub(crate) fn initial_data(&self) -> InitialData<'a> {
        InitialData::of(self.about.differences, &self.recorded.observations.list)
    }

    /// Counts the clients' requests that the store rejected as not implemented, by kind of request. RangeStream is not
    /// counted, because clients fall back to Range.
    pub fn unimplemented(&self) -> BTreeMap<&'static str, usize> {
        let mut counts = BTreeMap::new();
        for op in self.traffic().iter().filter(|op| is_unimplemented(op)) {
            *counts.entry(op.request.kind()).or_default() += 1;
        }
        counts
    }

    /// Counts the clients' failed requests of each kind that never succeeded, apart from [`Self::unimplemented`] ones.
    pub fn never_succeeded(&self) -> BTreeMap<&'static str, usize> {
        let mut counts = BTreeMap::new();
        for op in self.traffic() {
            if matches!(op.outcome, Some(Outcome::Error { .. })) && !is_unimplemented(op) {
                *counts.entry(op.request.kind()).or_default() += 1;
            }
        }
        // A watch that was created has succeeded, even if its stream failed later.
        let created = self
            .watches
            .iter()
            .filter(|watch| !watch.messages.is_empty());
        let acknowledged = self.traffic().iter().filter(|op| op.response().is_some());
        let successes = created.map(|watch| &watch.op).chain(acknowledged);
        counts.retain(|kind, _| !successes.clone().any(|op| op.request.kind() == *kind));
        counts
    }
}

pub(crate) fn is_unimplemented(op: &Op<'_>) -> bool {
    let Some(((code, message), outcome)) = op.server_error().zip(op.outcome) else {
        return false;
    };
    let phrases = ["not implemented", "not supported", "unsupported"];
    let is_etcd_error =
        rule_of(op.request, outcome).is_some() || message.starts_with("etcdserver:");
    let says_so = !is_etcd_error && phrases.iter().any(|phrase| message.contains(phrase));
    (code == UNIMPLEMENTED || says_so)
        && !matches!(op.request, Request::Range(range) if range.stream)
}
