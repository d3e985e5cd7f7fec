//! Checks lease expiry on a store that has a TTL for each key, instead of expiring a lease's keys together as etcd
//! does.
//!
//! A key must last until the TTL has passed since its lease was granted. It must expire soon after the TTL has passed
//! since it was put. Such a store may delete one expired key at a time, so the deadline for a key's expiry restarts
//! whenever another key may have expired.

use std::collections::{HashMap, HashSet};

use serde::{Deserialize, Serialize};

use super::expiry::Deadlines;
use super::{CarriedLeases, finding, response_time};
use crate::checks::at_rest::in_range;
use crate::checks::findings::{CheckResult, Findings};
use crate::history::words::{count, ms, timestamp};
use crate::history::{Bytes, EventKind, Request, Response, StartState};
use crate::run::{Class, LeasedPut, Op, Run, deletes, leased_puts};
use crate::segments::KeptOp;
use crate::verdict::FindingKind;

type LeasedPuts<'a> = hashbrown::HashMap<(&'a Bytes, &'a Bytes), LeasedPut<'a>>;

/// The leased keys with which a segment starts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct LeasedKeys {
    /// The put and the grant of each key.
    requests: Vec<KeptOp>,
    /// The last time at which a key may have expired.
    last_expiry: Option<u64>,
}

impl LeasedKeys {
    pub(super) fn after(run: &Run<'_>, start: &StartState) -> Self {
        let kept = kept_requests(run);
        let puts = leased_puts(&[run.restore(&kept), run.ops.clone()].concat());
        let live = start
            .keys
            .iter()
            .filter_map(|kv| puts.get(&(&kv.key, &kv.value)));
        let mut ops = Vec::from_iter(live.flat_map(|leased| {
            leased
                .grant
                .map(|(grant, _)| grant)
                .into_iter()
                .chain([leased.put])
        }));
        ops.sort_by_key(|op| op.id);
        ops.dedup_by_key(|op| op.id);
        Self {
            requests: ops.iter().map(KeptOp::of).collect(),
            last_expiry: possible_expiries(run).pop(),
        }
    }
}

fn kept_requests(run: &Run<'_>) -> Vec<KeptOp> {
    let carried = CarriedLeases::before(run);
    [
        carried.kept.requests(|_| true),
        carried.by_key.requests.clone(),
    ]
    .concat()
}

pub(super) fn judge(run: &Run<'_>) -> CheckResult {
    let kept = kept_requests(run);
    let ops = [run.restore(&kept), run.ops.clone()].concat();
    let puts = leased_puts(&ops);
    if puts.is_empty() {
        return CheckResult::NotRun("no key was put with a lease in this run");
    }
    let mut findings = Findings::default();
    let expired = judge_deletes(run, &puts, &mut findings);
    let read = judge_reads(run, &ops, &puts, &mut findings);
    findings.judged(expired, "key expiration");
    findings.judged(read, "leased key");
    let holds = format!(
        "{} expired after the TTL, according to watches; none of {} that reads returned was overdue",
        count(expired, "key"),
        count(read, "leased key"),
    );
    let new = puts
        .values()
        .filter(|leased| !run.returned_earlier(&leased.put));
    findings.finish(holds, &[("leased_puts", new.count() as u64)])
}

/// Checks the watch events for deletes that no request caused, which must be expiries. Returns the number of expiries.
fn judge_deletes<'a>(run: &Run<'a>, puts: &LeasedPuts<'a>, findings: &mut Findings) -> usize {
    let mut by_revision: HashMap<Option<i64>, Vec<&Op<'_>>> = HashMap::new();
    for op in &run.ops {
        if op.class != Class::Definite && deletes(op.request).next().is_some() {
            let revision = op.revision().filter(|_| !run.left_out.contains(op.id));
            by_revision.entry(revision).or_default().push(op);
        }
    }
    let is_requested = |key: &Bytes, revision: i64, by: u64| {
        let ops = [by_revision.get(&Some(revision)), by_revision.get(&None)];
        ops.into_iter().flatten().flatten().any(|op| {
            op.call <= by
                && deletes(op.request).any(|delete| in_range(key, &delete.key, &delete.range_end))
        })
    };
    let start = run.carryover().map(|earlier| &earlier.start);
    let mut unchanged: HashMap<_, _> = start
        .into_iter()
        .flat_map(|start| &start.keys)
        .map(|kv| (&kv.key, &kv.value))
        .collect();
    for put in run.ops.iter().flat_map(|op| op.request.puts()) {
        unchanged.remove(&put.key);
    }
    let (mut expired, mut early) = (HashSet::new(), HashMap::new());
    for watch in &run.watches {
        let mut values = HashMap::new();
        for message in &watch.messages {
            for event in &message.response.events {
                let (key, revision) = (&event.kv.key, event.kv.mod_revision);
                if event.kind == EventKind::Put {
                    values.insert(key, &event.kv.value);
                    continue;
                }
                let previous = event.prev_kv.as_ref().map(|kv| &kv.value);
                let value = previous
                    .or(values.remove(key))
                    .or(unchanged.get(key).copied());
                let Some(leased) = value.and_then(|value| puts.get(&(key, value))) else {
                    continue;
                };
                if start.is_some_and(|start| revision <= start.revision)
                    || is_requested(key, revision, message.at)
                {
                    continue;
                }
                expired.insert((key, revision));
                if message.at < leased.earliest_expiry {
                    let evidence = (message.at, *leased, watch.op);
                    early.entry((key, revision)).or_insert(evidence);
                }
            }
        }
    }
    let first = early.iter().min_by_key(|(event, (at, ..))| (*at, **event));
    if let Some(((key, revision), (at, leased, watch))) = first {
        let left = ms(leased.earliest_expiry - at);
        let title = format!("{key} expired at least {left} before its lease's TTL had passed");
        let mut lines = Vec::from_iter(describe_lease(leased));
        lines.push(format!(
            "The {} received a delete of the key at {}, with revision {revision}.",
            watch.name(),
            timestamp(*at)
        ));
        let found = finding(title, lines, &[&leased.put, watch], early.len() - 1)
            .by_rule("No request deleted the key or revoked its lease.")
            .of_key(key)
            .of_revisions(&[*revision])
            .seen(*at);
        findings.add_violation(FindingKind::EndedEarly, found);
    }
    expired.len()
}

/// Checks that linearizable reads return no key that should have expired. Returns how many leased puts the reads saw.
fn judge_reads<'a>(
    run: &Run<'a>,
    ops: &[Op<'a>],
    puts: &LeasedPuts<'a>,
    findings: &mut Findings,
) -> usize {
    let renewed: HashSet<_> = ops
        .iter()
        .filter_map(|op| match op.request {
            Request::LeaseKeepAlive { id } => Some(*id),
            _ => None,
        })
        .collect();
    let deadlines = Deadlines::of(run, 0);
    let expiries = possible_expiries(run);
    let (mut read, mut late) = (HashSet::new(), HashMap::new());
    for op in run.ops.iter().filter(|op| !run.left_out.contains(op.id)) {
        let (Request::Range(range), Some(Response::Range(response))) = (op.request, op.response())
        else {
            continue;
        };
        let earlier = &expiries[..expiries.partition_point(|at| *at <= op.call)];
        let is_current = !range.serializable && range.revision <= 0;
        for kv in response.kvs.iter().filter(|_| is_current) {
            let leased = puts.get(&(&kv.key, &kv.value));
            let Some((leased, (_, ttl))) = leased.and_then(|put| Some((put, put.grant?))) else {
                continue;
            };
            if leased.put.revision() != Some(kv.mod_revision) || renewed.contains(&kv.lease) {
                continue;
            }
            if !run.returned_earlier(&leased.put) {
                read.insert(leased.put.id);
            }
            let due = leased.put.latest().saturating_add(ttl);
            let due = due.max(earlier.last().copied().unwrap_or(0));
            if let Some(lateness) = deadlines.lateness(due, ttl, op.call) {
                let evidence = (op, &kv.key, *leased, lateness.seconds);
                late.entry(leased.put.id).or_insert(evidence);
            }
        }
    }
    let first = late.values().min_by_key(|(op, key, ..)| (op.call, *key));
    if let Some((op, key, leased, seconds)) = first {
        let seconds = count(*seconds as usize, "second");
        let title = format!("{key} still existed {seconds} after it should have expired");
        let mut lines = Vec::from_iter(describe_lease(leased));
        let (name, at) = (op.name(), timestamp(op.call));
        lines.push(format!("The {name}, sent at {at}, returned the key."));
        let found = finding(title, lines, &[&leased.put, op], late.len() - 1)
            .by_rule("In those seconds the store acknowledged writes, and no other key expired.")
            .of_key(key);
        findings.add_violation(FindingKind::Outlived, found);
    }
    read.len()
}

/// The times at which a key may have expired, ascending: those at which a write's response revealed a revision that no
/// acknowledged write produced.
fn possible_expiries(run: &Run<'_>) -> Vec<u64> {
    let writes = run.ops.iter().filter(|op| op.request.writes());
    let mut writes: Vec<_> = writes
        .filter(|op| !matches!(op.response(), Some(Response::Txn(txn)) if !txn.succeeded))
        .filter_map(|op| Some((op.revision()?, response_time(op))))
        .collect();
    writes.extend(
        run.carryover()
            .map(|earlier| (earlier.start.revision, earlier.start.at)),
    );
    // The end of a segment reveals a gap as a next write would.
    writes.extend(
        run.boundary()
            .and_then(|end| Some((end.revision? + 1, end.since))),
    );
    writes.sort_unstable();
    let after_gaps = writes.windows(2).filter(|pair| pair[1].0 - pair[0].0 > 1);
    let mut times: Vec<_> = after_gaps.map(|pair| pair[1].1).collect();
    times.extend(CarriedLeases::before(run).by_key.last_expiry);
    times.sort_unstable();
    times
}

fn describe_lease(leased: &LeasedPut<'_>) -> Option<String> {
    let (grant, ttl) = leased.grant?;
    Some(format!(
        "The {}, sent at {}, granted a TTL of {}. The {}, sent at {}, put the key with that lease.",
        grant.name(),
        timestamp(grant.call),
        count((ttl / super::SECOND) as usize, "second"),
        leased.put.name(),
        timestamp(leased.put.call),
    ))
}
