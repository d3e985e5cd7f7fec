//! Checks that the requests of a proof contradict etcd's guarantees on their own.
//!
//! The checker cannot judge so few requests: it would object to every value and revision whose write is left out. So each
//! kind of contradiction is stated here again, on the recorded requests and responses to which a proof's rows refer.

use std::ops::RangeBounds as _;

use checker::history::{
    Access, AuthRequest, Bytes, Event, KeyValue, Outcome, Purpose, Request, Response, TxnOp,
    TxnOpResponse,
};
use checker::run::{Class, Op, Run, Watch};
use reports::Proof;

const SECOND: u64 = 1_000_000_000;

/// Whether one of the proof's requests, or a pair of them, is impossible. If the proof marks responses as wrong, the
/// contradiction must involve one of them.
pub(super) fn is_contradiction(run: &Run<'_>, proof: &Proof) -> bool {
    let has_marks = proof.requests.iter().any(|row| row.odd);
    let mut suspects = proof.requests.iter().filter(|row| row.odd || !has_marks);
    suspects.any(|suspect| {
        let op = recorded(run, suspect);
        let mut others = proof
            .requests
            .iter()
            .filter(|row| *row != suspect)
            .map(|row| recorded(run, row));
        let breaks_rule = match watch_of(run, op) {
            Some(watch) => {
                is_out_of_order(watch)
                    || others.any(|other| misses_change(run, watch, other, suspect.from))
            }
            None => others.any(|other| conflict(run, other, op) || conflict(run, op, other)),
        };
        breaks_rule || is_forbidden(run, op)
    })
}

/// The request that a row shows. The row must have its member and, unless it is a watch's message, its times.
fn recorded<'r, 'a>(run: &'r Run<'a>, row: &reports::Request) -> &'r Op<'a> {
    let is_shown = |op: &&Op<'_>| {
        op.member == row.member
            && row.operation == op.client.map(|_| op.id.number())
            && (matches!(op.request, Request::Watch(_))
                || op.call == row.from && op.ret == row.until)
    };
    run.ops
        .iter()
        .find(is_shown)
        .unwrap_or_else(|| panic!("not recorded: {row:?}"))
}

fn conflict(run: &Run<'_>, first: &Op<'_>, second: &Op<'_>) -> bool {
    let is_after = first.latest() < second.call;
    let revisions = first.revision().zip(second.revision());
    let both_put = !puts(first).is_empty() && !puts(second).is_empty();
    let may_lag = first.member != second.member
        && matches!(second.request, Request::Range(range) if range.serializable);
    revisions.is_some_and(|(first, second)| {
        both_put && first == second || is_after && !may_lag && second < first
    }) || returned(second)
        .iter()
        .any(|kv| contradicts_write(run, first, second, kv))
        || is_after && contradicts_state(first, second)
        || disagree_at_rest(first, second)
}

/// The keys and values that a request certainly wrote.
fn puts<'a>(op: &Op<'a>) -> Vec<(&'a Bytes, &'a Bytes)> {
    match (op.request, op.response()) {
        (Request::Put(put), Some(_)) => vec![(&put.key, &put.value)],
        (Request::Txn(txn), Some(Response::Txn(response))) => TxnOp::all_of(txn.taken(response))
            .filter_map(|op| match op {
                TxnOp::Put(put) => Some((&put.key, &put.value)),
                _ => None,
            })
            .collect(),
        _ => Vec::new(),
    }
}

fn changed_keys<'a>(op: &Op<'a>) -> Vec<&'a Bytes> {
    match (op.request, op.response()) {
        (Request::Delete(delete), Some(_)) => vec![&delete.key],
        (Request::Txn(txn), Some(Response::Txn(response))) => txn
            .taken(response)
            .iter()
            .filter(|op| op.writes())
            .filter_map(TxnOp::key)
            .collect(),
        _ => puts(op).into_iter().map(|(key, _)| key).collect(),
    }
}

/// The key-values in a response: those that a range read, or that puts replaced.
fn returned<'a>(op: &Op<'a>) -> Vec<&'a KeyValue> {
    match op.response() {
        Some(Response::Range(range)) => range.kvs.iter().collect(),
        Some(Response::Put(put)) => put.prev_kv.iter().collect(),
        Some(Response::Txn(txn)) => txn
            .responses
            .iter()
            .filter_map(|response| match response {
                TxnOpResponse::Put(put) => put.prev_kv.as_ref(),
                _ => None,
            })
            .collect(),
        _ => Vec::new(),
    }
}

/// Whether `read` returned the write's value after a rejection or at another revision, or a value that it had replaced.
fn contradicts_write(run: &Run<'_>, write: &Op<'_>, read: &Op<'_>, kv: &KeyValue) -> bool {
    if write.class == Class::Refused {
        return write
            .request
            .puts()
            .any(|put| put.key == kv.key && put.value == kv.value);
    }
    let wrote = |op: &Op<'_>| puts(op).contains(&(&kv.key, &kv.value));
    if wrote(write) {
        return write.revision() != Some(kv.mod_revision);
    }
    let by_time = write.latest() < read.call
        && run
            .ops
            .iter()
            .any(|op| op.latest() < write.call && wrote(op));
    let by_revision =
        Some(kv.mod_revision) < write.revision() && write.revision() < read.revision();
    changed_keys(write).contains(&&kv.key) && (by_time || by_revision)
}

/// Whether a request contradicts what an earlier one established about a lease or an alarm.
fn contradicts_state(first: &Op<'_>, second: &Op<'_>) -> bool {
    match (first.request, first.response(), second.response()) {
        (
            _,
            Some(Response::LeaseKeepAlive { ttl, .. }),
            Some(Response::LeaseKeepAlive { ttl: 0, .. }),
        ) => {
            first.request == second.request
                && second.latest() < first.call + ttl.unsigned_abs() * SECOND
        }
        (Request::LeaseGrant { id, ttl }, Some(_), Some(_)) => {
            *second.request == Request::LeaseRevoke { id: *id }
                && second.call > first.latest() + (ttl.unsigned_abs() + 5) * SECOND
        }
        (_, Some(Response::Alarms { alarms, .. }), _) => {
            !alarms.is_empty() && !puts(second).is_empty()
        }
        _ => false,
    }
}

/// Whether two members that have caught up respond differently to the same request of the harness.
fn disagree_at_rest(first: &Op<'_>, second: &Op<'_>) -> bool {
    if first.purpose.is_none() || first.purpose != second.purpose || first.user != second.user {
        return false;
    }
    match (first.response(), second.response()) {
        (Some(Response::Range(first)), Some(Response::Range(second))) => first.kvs != second.kvs,
        (Some(Response::HashKv(first)), Some(Response::HashKv(second))) => {
            first.hash != second.hash
        }
        (
            Some(Response::Cluster { members, .. }),
            Some(Response::Cluster {
                members: others, ..
            }),
        ) => members != others,
        (Some(_), None) => {
            first.purpose == Some(Purpose::AuthAllowed)
                && matches!(second.outcome, Some(Outcome::Error { message, .. }) if message.contains("permission denied"))
        }
        _ => false,
    }
}

fn covers(start: &Bytes, end: &Bytes, key: &Bytes) -> bool {
    checker::model::bounds(start, end).is_some_and(|bounds| bounds.contains(key))
}

/// Whether a client's request succeeded without a login, or without a permission that its user was ever granted.
fn is_forbidden(run: &Run<'_>, op: &Op<'_>) -> bool {
    if !run.auth_was_on()
        || op.client.is_none()
        || op.response().is_none()
        || op.user == Some("root")
    {
        return false;
    }
    let Some(user) = op.user else { return true };
    let may = |needed: Access, wanted: &Bytes| {
        run.ops.iter().any(|grant| match grant.request {
            Request::Auth(AuthRequest::RoleGrantPermission {
                role,
                key,
                range_end,
                access,
            }) => {
                role == user
                    && [needed, Access::ReadWrite].contains(access)
                    && covers(key, range_end, wanted)
            }
            _ => false,
        })
    };
    let watched = watch_of(run, op)
        .into_iter()
        .flat_map(events)
        .map(|event| &event.kv);
    puts(op).iter().any(|(key, _)| !may(Access::Write, key))
        || op
            .request
            .puts()
            .any(|put| put.prev_kv && !may(Access::Read, &put.key))
        || watched
            .chain(returned(op))
            .any(|kv| !may(Access::Read, &kv.key))
}

fn watch_of<'r, 'a>(run: &'r Run<'a>, op: &Op<'_>) -> Option<&'r Watch<'a>> {
    run.watches.iter().find(|watch| watch.op.id == op.id)
}

fn events<'w>(watch: &'w Watch<'_>) -> impl Iterator<Item = &'w Event> {
    watch
        .messages
        .iter()
        .flat_map(|message| &message.response.events)
}

/// Whether an event is older than the watch's start, an earlier event, or a progress notification.
fn is_out_of_order(watch: &Watch<'_>) -> bool {
    let mut lowest = watch.request.start_revision;
    for response in watch.messages.iter().map(|message| &message.response) {
        if response.events.is_empty() && !response.created {
            lowest = lowest.max(response.header.revision + 1);
        }
        for event in &response.events {
            if event.kv.mod_revision < lowest {
                return true;
            }
            lowest = event.kv.mod_revision;
        }
    }
    false
}

/// Whether a watch lacks a change that `other` made or watched, although it got later ones or had 5 s until `at`.
fn misses_change(run: &Run<'_>, watch: &Watch<'_>, other: &Op<'_>, at: u64) -> bool {
    let changes: Vec<_> = match watch_of(run, other) {
        Some(other) => events(other)
            .map(|event| (&event.kv.key, event.kv.mod_revision))
            .collect(),
        None => changed_keys(other)
            .into_iter()
            .filter_map(|key| Some((key, other.revision()?)))
            .collect(),
    };
    let start = match watch.request.start_revision {
        0 => watch.messages[0].response.header.revision + 1,
        start => start,
    };
    let is_overdue = at.saturating_sub(other.latest()) > 5 * SECOND;
    changes.into_iter().any(|(key, revision)| {
        revision >= start
            && covers(&watch.request.key, &watch.request.range_end, key)
            && !events(watch).any(|event| event.kv.key == *key && event.kv.mod_revision == revision)
            && (is_overdue || events(watch).any(|event| event.kv.mod_revision > revision))
    })
}
