//! Checks lease expiry on a store that has a TTL for each key, instead of expiring a lease's keys together as etcd
//! does.
//!
//! A key must last until the TTL has passed since its lease was granted. It must expire soon after the TTL has passed
//! since it was put. Such a store may delete one expired key at a time, so the deadline for a key's expiry restarts
//! whenever another key may have expired.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde::{Deserialize, Serialize};

use super::expiry::Deadlines;
use super::{CarriedLeases, finding, response_time};
use crate::checks::findings::Findings;
use crate::history::words::{count, ms, timestamp};
use crate::history::{Bytes, EventKind, Request, Response, StartState};
use crate::model::in_range;
use crate::run::KeptOp;
use crate::run::{Class, LeasedPut, Op, Run, deletes, leased_puts};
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
    fn after(puts: &LeasedPuts<'_>, start: &StartState, last_expiry: Option<u64>) -> Self {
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
            last_expiry,
        }
    }
}

pub(super) fn judge(
    run: &Run<'_>,
    carried: &CarriedLeases,
    deadlines: &Deadlines,
    findings: &mut Findings,
) -> LeasedKeys {
    let kept = [
        carried.kept.requests(|_| true),
        carried.by_key.requests.clone(),
    ]
    .concat();
    let ops = [run.restore(&kept), run.ops.clone()].concat();
    let puts = leased_puts(&ops);
    if puts.is_empty() {
        findings.not_run("no key was put with a lease in this run");
    }
    let expiries = possible_expiries(run, carried.by_key.last_expiry);
    let expired = judge_deletes(run, &puts, findings);
    let read = judge_reads(run, &ops, &puts, (deadlines, &expiries), findings);
    findings.judged(expired, "key expiration");
    findings.judged(read, "leased key");
    let holds = format!(
        "{} expired after the TTL, according to watches; none of {} that reads returned was overdue",
        count(expired, "key"),
        count(read, "leased key"),
    );
    let new = puts.values().filter(|leased| !run.was_judged(&leased.put));
    findings.finish(holds, &[("leased_puts", new.count() as u64)]);
    let next = run
        .end
        .as_ref()
        .map(|end| LeasedKeys::after(&puts, end, expiries.last().copied()));
    next.unwrap_or_default()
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
    let start = run.earlier.end;
    let mut unchanged: HashMap<_, _> = start
        .into_iter()
        .flat_map(|start| &start.keys)
        .map(|kv| (&kv.key, &kv.value))
        .collect();
    for put in run.ops.iter().flat_map(|op| op.request.puts()) {
        unchanged.remove(&put.key);
    }
    let (mut expired, mut early) = (HashSet::new(), BTreeMap::new());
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
    for ((key, revision), (at, leased, watch)) in &early {
        let left = ms(leased.earliest_expiry - at);
        let title = format!("{key} expired at least {left} before its lease's TTL had passed");
        let mut lines = Vec::from_iter(describe_lease(leased));
        lines.push(format!(
            "The {} received a delete of the key at {}, with revision {revision}.",
            watch.name(),
            timestamp(*at)
        ));
        let found = finding(title, lines, &[&leased.put, watch])
            .by_rule("No request deleted the key or revoked its lease.")
            .of_key(key)
            .of_revisions(&[*revision])
            .seen(*at);
        findings.add_ranked_by(
            Some(watch.member),
            FindingKind::EndedEarly.into(),
            (false, *at),
            || found,
        );
    }
    expired.len()
}

/// Checks that linearizable reads return no key that should have expired. Returns how many leased puts the reads saw.
fn judge_reads<'a>(
    run: &Run<'a>,
    ops: &[Op<'a>],
    puts: &LeasedPuts<'a>,
    (deadlines, expiries): (&Deadlines, &[u64]),
    findings: &mut Findings,
) -> usize {
    let renewed: HashSet<_> = ops
        .iter()
        .filter_map(|op| match op.request {
            Request::LeaseKeepAlive { id } => Some(*id),
            _ => None,
        })
        .collect();
    let (mut read, mut late) = (HashSet::new(), BTreeMap::new());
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
            if !run.was_judged(&leased.put) {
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
    for (op, key, leased, seconds) in late.values() {
        let seconds = count(*seconds as usize, "second");
        let title = format!("{key} still existed {seconds} after it should have expired");
        let mut lines = Vec::from_iter(describe_lease(leased));
        let (name, at) = (op.name(), timestamp(op.call));
        lines.push(format!("The {name}, sent at {at}, returned the key."));
        let found = finding(title, lines, &[&leased.put, op])
            .by_rule("In those seconds the store acknowledged writes, and no other key expired.")
            .of_key(key);
        findings.add_response(FindingKind::Outlived, op, || found);
    }
    read.len()
}

/// The times at which a key may have expired, ascending: those at which a write's response revealed a revision that no
/// acknowledged write produced.
fn possible_expiries(run: &Run<'_>, earlier: Option<u64>) -> Vec<u64> {
    let writes = run.ops.iter().filter(|op| op.request.writes());
    let mut writes: Vec<_> = writes
        .filter(|op| !matches!(op.response(), Some(Response::Txn(txn)) if !txn.succeeded))
        .filter_map(|op| Some((op.revision()?, response_time(op))))
        .collect();
    writes.extend(run.earlier.end.map(|end| (end.revision, end.at)));
    // The end of a segment reveals a gap as a next write would.
    writes.extend(
        run.boundary()
            .and_then(|end| Some((end.revision? + 1, end.since))),
    );
    writes.sort_unstable();
    let after_gaps = writes.windows(2).filter(|pair| pair[1].0 - pair[0].0 > 1);
    let mut times: Vec<_> = after_gaps.map(|pair| pair[1].1).collect();
    times.extend(earlier);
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
