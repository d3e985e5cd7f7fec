//! The ways in which a store may differ from etcd without violating a guarantee, and the facts needed to allow them.

use std::collections::BTreeMap;

use hashbrown::HashMap;

use super::{Class, Op, Run, rule_of};
use crate::history::{
    Bytes, ErrorOrigin, KeyValue, ObservationRecord, Outcome, Purpose, RangeRequest, Request,
    Response,
};

const SECOND: u64 = 1_000_000_000;

/// gRPC's status code `UNIMPLEMENTED`.
const UNIMPLEMENTED: i32 = 12;

/// Declared differences from etcd that the checks allow. The default allows none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreDifferences {
    /// A revision need not change any key.
    pub revision_gaps: bool,
    /// A lease is only a TTL. Each of its keys expires separately, and its ID may be granted again.
    pub expiry_by_key: bool,
    /// The store may have keys and revisions before the run. The harness's first reads show them.
    pub initial_data: bool,
}

/// The state of the store before the run's first write.
#[derive(Debug)]
pub(crate) struct InitialData<'a> {
    /// Nothing is known about the writes and compactions up to this revision.
    pub revision: i64,
    pub keys: BTreeMap<&'a Bytes, &'a KeyValue>,
    /// The key ranges that were read.
    pub ranges: Vec<&'a RangeRequest>,
}

impl<'a> InitialData<'a> {
    pub(crate) fn of(differences: StoreDifferences, observations: &'a [ObservationRecord]) -> Self {
        let mut initial = Self {
            revision: 1,
            keys: BTreeMap::new(),
            ranges: Vec::new(),
        };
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

/// A put with a lease, on a store whose keys expire separately.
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
}

fn is_unimplemented(op: &Op<'_>) -> bool {
    let Some(
        outcome @ Outcome::Error {
            code,
            message,
            origin: ErrorOrigin::Server,
        },
    ) = op.outcome
    else {
        return false;
    };
    let phrases = ["not implemented", "not supported", "unsupported"];
    let is_etcd_error =
        rule_of(op.request, outcome).is_some() || message.starts_with("etcdserver:");
    let says_so = !is_etcd_error && phrases.iter().any(|phrase| message.contains(phrase));
    (*code == UNIMPLEMENTED || says_so)
        && !matches!(op.request, Request::Range(range) if range.stream)
}
