//! Refused has no effect: a rejected request does not change the store.
//!
//! Evidence: all records. A put is traced by its value. Only values that are unique to one request are judged, so a
//! response that contains the value proves that the request took effect. Deletes have no value to trace and are only
//! counted; if nothing else was rejected, there is nothing to judge.
//!
//! Most rejections come from the auth layer. The others are transactions that read at a compacted or future revision,
//! which fail only on the member that received them.

use std::collections::HashMap;

use api::errors::{is_corrupt, is_no_space};

use super::findings::Findings;
use crate::history::words::{and, count, quote, timestamp};
use crate::history::{Bytes, KeyValue, Response, TxnOpResponse, TxnResponse};
use crate::linearizable::payload;
use crate::run::{Class, Op, OperationId, Requests, Run, error_text, rule_of};
use crate::verdict::{Finding, FindingKind, Gap};

const SHOWN_MAX: usize = 5;

/// The maximum number of rejected writes whose values later segments look for, and the maximum size of those values.
const CARRIED_MAX: usize = 512;
const CARRIED_BYTES_MAX: usize = 1 << 20;

/// The first response or event in which a member returned a value.
struct Sighting<'a> {
    member: &'a str,
    source: OperationId,
    how: &'static str,
    at: u64,
    kv: &'a KeyValue,
}

/// A rejected write, and the responses and events in which its value appeared anyway.
struct RejectedWrite<'a> {
    op: Op<'a>,
    seen: Vec<Sighting<'a>>,
}

pub(super) fn check(run: &Run<'_>, carried: &Requests, findings: &mut Findings) -> Requests {
    let refused: Vec<_> = run
        .ops
        .iter()
        .filter(|op| op.class == Class::Refused && op.request.writes())
        .collect();
    let earlier = carried.ops();
    if refused.is_empty() && earlier.is_empty() {
        findings.not_run(if run.recorded.history.is_whole() {
            "no write got an error that this check covers, such as permission denied"
        } else {
            "no recorded write got an error that this check covers, such as permission denied"
        });
        return Requests::default();
    }
    let mut traced = traced(run, &earlier, |op| op.class == Class::Refused);
    find_sightings(run, &mut traced);
    let next = run.boundary().map(|_| recent_unseen(run, carried, &traced));

    let mut values: Vec<_> = traced.into_iter().collect();
    values.sort_by_key(|(value, traced)| (traced.op.call, traced.op.id, *value));
    let ids = values.iter().map(|(_, traced)| traced.op.id);
    let mut own = Vec::from_iter(ids.filter(|id| run.op(*id).is_some()));
    let traceable = own.len();
    own.dedup();
    let traced_writes = own.len();
    findings.judged(traced_writes, "rejected write");
    let why = "the request writes no unique value by which an effect could be detected";
    findings.not_judged(
        Gap::NotExposed,
        refused.len() - traced_writes,
        "rejected write",
        why,
    );
    values.retain(|(_, traced)| !traced.seen.is_empty());
    for of_one in values.chunk_by(|(_, one), (_, other)| one.op.id == other.op.id) {
        if let Some((value, traced)) = of_one.first() {
            findings.add_violation(
                FindingKind::TookEffect,
                took_effect(value, traced, of_one.len()),
            );
        }
    }
    let figures = [
        ("refused_writes", refused.len() as u64),
        ("traceable_values", traceable as u64),
    ];
    let holds = format!(
        "{} rejected; none of their {} was ever seen",
        count(traced_writes, "write"),
        count(traceable, "value"),
    );
    findings.finish(holds, &figures);
    next.unwrap_or_default()
}

/// The writes that failed because of an alarm, and whose values were seen nevertheless. etcd allows that.
pub fn writes_applied_despite_alarm<'a>(run: &Run<'a>) -> Vec<Op<'a>> {
    let is_rejected = |op: &Op<'_>| op.failed_with(is_no_space) || op.failed_with(is_corrupt);
    if !run.ops.iter().any(is_rejected) {
        return Vec::new();
    }
    let mut traced = traced(run, &[], is_rejected);
    find_sightings(run, &mut traced);
    let seen = traced.into_values().filter(|write| !write.seen.is_empty());
    let mut writes: Vec<_> = seen.map(|write| write.op).collect();
    writes.sort_by_key(|op| (op.call, op.id));
    writes.dedup_by_key(|op| op.id);
    writes
}

/// The newest rejected writes whose unique values have not appeared so far.
fn recent_unseen(
    run: &Run<'_>,
    earlier: &Requests,
    traced: &HashMap<&Bytes, RejectedWrite<'_>>,
) -> Requests {
    let mut writes = Vec::from_iter(traced.values().map(|write| write.op));
    writes.sort_by_key(|op| (op.call, op.id));
    writes.dedup_by_key(|op| op.id);
    let is_unseen = |value| traced.get(value).is_some_and(|write| write.seen.is_empty());
    writes.retain(|op| op.request.puts().all(|put| is_unseen(&put.value)));
    let mut bytes = 0;
    let kept = writes.iter().rev().take(CARRIED_MAX).take_while(|op| {
        bytes += payload(op.request);
        bytes <= CARRIED_BYTES_MAX
    });
    let (ids, mut next) = (kept.map(|op| op.id).collect(), Requests::default());
    next.copy(&earlier.history, &earlier.observations, &ids);
    next.copy(
        &run.recorded.history.list,
        &run.recorded.observations.list,
        &ids,
    );
    next
}

/// Indexes the rejected writes by their values. Includes only values that no other request wrote.
fn traced<'a>(
    run: &Run<'a>,
    earlier: &[Op<'a>],
    is_rejected: fn(&Op<'_>) -> bool,
) -> HashMap<&'a Bytes, RejectedWrite<'a>> {
    let mut carried: HashMap<&'a Bytes, Option<OperationId>> = HashMap::new();
    carried.extend(run.start_state().keys.iter().map(|kv| (&kv.value, None)));
    let ops = || earlier.iter().chain(&run.ops);
    for op in ops() {
        for put in op.request.puts() {
            let only = carried.entry(&put.value).or_insert(Some(op.id));
            if *only != Some(op.id) {
                *only = None;
            }
        }
    }
    let mut traced = HashMap::new();
    for op in ops().filter(|op| is_rejected(op)) {
        for put in op.request.puts() {
            let alone = carried.get(&put.value) == Some(&Some(op.id));
            if alone && !put.value.is_empty() && !put.ignore_value {
                let (op, seen) = (*op, Vec::new());
                traced.insert(&put.value, RejectedWrite { op, seen });
            }
        }
    }
    traced
}

/// Searches all responses and watch messages for values that only rejected requests wrote.
fn find_sightings<'a>(run: &Run<'a>, traced: &mut HashMap<&'a Bytes, RejectedWrite<'a>>) {
    let start = run.start_state();
    let mut see = |seen: Sighting<'a>| {
        let Some(traced) = traced.get_mut(&seen.kv.value) else {
            return;
        };
        // A request of an earlier segment may have written the same value.
        let is_own = !start.is_inherited()
            || seen.kv.mod_revision > start.revision
            || traced.op.call < start.at;
        if is_own
            && traced
                .seen
                .iter()
                .all(|earlier| earlier.member != seen.member)
        {
            traced.seen.push(seen);
        }
    };
    for watch in &run.watches {
        for message in &watch.messages {
            let events = message.response.events.iter();
            for kv in events.flat_map(|event| [&event.kv].into_iter().chain(&event.prev_kv)) {
                see(Sighting {
                    member: watch.op.member,
                    source: watch.op.id,
                    how: "an event of watch",
                    at: message.at,
                    kv,
                });
            }
        }
    }
    for op in &run.ops {
        // If the history is truncated, an unrecorded request may have written the value.
        if matches!(op.id, OperationId::Observation(_)) && !run.recorded.history.is_whole() {
            continue;
        }
        let Some(response) = op.response() else {
            continue;
        };
        let at = op.ret.unwrap_or(op.call);
        each_kv(response, &mut |kv| {
            see(Sighting {
                member: op.member,
                source: op.id,
                how: "the response to",
                at,
                kv,
            });
        });
    }
}

/// Calls `visit` with every key-value in a response.
fn each_kv<'a>(response: &'a Response, visit: &mut impl FnMut(&'a KeyValue)) {
    fn of_txn<'a>(txn: &'a TxnResponse, visit: &mut impl FnMut(&'a KeyValue)) {
        for response in &txn.responses {
            match response {
                TxnOpResponse::Range(range) => range.kvs.iter().for_each(&mut *visit),
                TxnOpResponse::Put(put) => put.prev_kv.iter().for_each(&mut *visit),
                TxnOpResponse::Delete(delete) => delete.prev_kvs.iter().for_each(&mut *visit),
                TxnOpResponse::Txn(inner) => of_txn(inner, visit),
            }
        }
    }
    match response {
        Response::Range(range) => range.kvs.iter().for_each(visit),
        Response::Put(put) => put.prev_kv.iter().for_each(visit),
        Response::Delete(delete) => delete.prev_kvs.iter().for_each(visit),
        Response::Txn(txn) => of_txn(txn, visit),
        _ => {}
    }
}

fn took_effect(value: &Bytes, traced: &RejectedWrite<'_>, values: usize) -> Finding {
    let RejectedWrite { op, seen } = traced;
    let error = op.outcome.map_or_else(String::new, error_text);
    let members: Vec<_> = seen.iter().map(|seen| seen.member).collect();
    let as_user = op
        .user
        .map_or_else(String::new, |user| format!(" as {user}"));
    let puts = op.request.puts().filter(|put| put.value == *value);
    let keys: Vec<_> = puts.map(|put| put.key.to_string()).collect();
    let mut explanation = vec![format!(
        "The {}{as_user} was sent to {} at {} and rejected at {} with {error}.",
        op.name(),
        op.member,
        timestamp(op.call),
        timestamp(op.ret.unwrap_or(op.call)),
    )];
    for seen in seen.iter().take(SHOWN_MAX) {
        explanation.push(format!(
            "At {} {} showed the value on {} with mod revision {}, in {} {}.",
            timestamp(seen.at),
            seen.member,
            seen.kv.key,
            seen.kv.mod_revision,
            seen.how,
            seen.source,
        ));
    }
    explanation.push(format!(
        "No other request wrote {}, so the rejected request took effect.",
        quote(&value.to_string())
    ));
    if values > 1 {
        explanation.push(format!("{values} values of this request were seen."));
    }
    if let Some(rule) = op.outcome.and_then(|outcome| rule_of(op.request, outcome)) {
        explanation.push(format!(
            "An error of this kind ({}) claims that the request had no effect.",
            rule.id
        ));
        if rule.id.starts_with("txn-") {
            explanation.push("The transaction's read was rejected on one member, while the others applied its writes.".to_owned());
        } else if op.request.reads_in_txn() {
            explanation.push("The request is a transaction with reads. Only the responding member evaluates the reads, so the other members may apply a transaction that it rejects because of a read.".to_owned());
        }
    }
    let revision = seen.first().map_or(0, |seen| seen.kv.mod_revision);
    let title = format!(
        "a rejected write took effect: {} returned {error} to the {} on {}, and {} showed its value at revision {revision}",
        op.member,
        op.name(),
        and(&keys),
        and(&members),
    );
    let mut named = vec![op.member];
    named.extend(members.iter().filter(|member| **member != op.member));
    Finding {
        keys,
        at: seen.iter().map(|seen| seen.at).min(),
        ..Finding::new(title, explanation)
            .citing([op.id])
            .citing(seen.iter().take(SHOWN_MAX).map(|seen| seen.source))
            .about(&named)
            .of_revisions(&[revision])
    }
}
