//! Locks: a lock has one holder at a time, an election has one leader, and their fencing revisions increase.
//!
//! Evidence: the calls of the Lock and Election services, and the reads, watch events and lease requests that concern
//! their keys. The rules follow `mutex.go`, `election.go` and `key.go` in etcd's `client/v3/concurrency`, which the
//! services run inside the server.
//!
//! Lock and Campaign create the key `name/lease`, and return when it is the oldest under the name. The client is then a
//! holder until a request that can delete the key is sent, or its lease may have expired.
//!
//! * Holders of one name do not overlap, and each gets a higher revision than the last.
//! * Lock, Leader and Observe name the oldest key. Observe may skip leaders, but never goes back.
//! * Lock fails if its key was deleted while it waited. Campaign succeeds even if its lease is gone, but that client is
//!   not a holder, and its Proclaim fails.
//! * Unlock, Proclaim and Resign take effect at their header's revision. Returned keys agree with reads and watches.
//! * Lock, Campaign and Proclaim put their key only with an existing lease.
//! * "No leader", "not leader", "session is expired" and "lease not found" need a possible cause.
//!
//! Other checks see the writes and renewals behind these calls as requests with unknown outcomes, so the late expiry of
//! a lock's lease may not be judged. Calls without a lease are not modelled. Runs on the embedded store or with
//! `--endpoints` use neither service.

mod carried;
mod holders;
mod keys;
mod responses;

use std::collections::BTreeMap;

pub(crate) use self::carried::CarriedLocks;
use super::findings::{Findings, Rule};
use crate::history::words::{Detail, answer, count, request, timestamp};
use crate::history::{Bytes, LockResponse, Request, Response};
use crate::run::{Class, Op, OptionalRule, Run};
use crate::state::locks::Locks;
use crate::verdict::{Assumption, Finding, FindingKind, Gap};

const NO_CALL: &str = "no client used the Lock or Election service in this run";

pub(super) fn check(
    run: &Run<'_>,
    carried: &CarriedLocks,
    findings: &mut Findings,
) -> CarriedLocks {
    let calls = Vec::from_iter(
        run.ops
            .iter()
            .filter(|op| op.lock_request().is_some() && !run.was_judged(op)),
    );
    if calls.is_empty() && (run.end.is_none() || carried.creators.is_empty()) {
        findings.not_run(NO_CALL);
        return carried.without_creators();
    }
    let kept = carried.evidence(run);
    let earlier = run.restore(&kept);
    let locks = Locks::of(run, &earlier, &carried.creators);
    if calls.is_empty() {
        findings.not_run(NO_CALL);
    } else {
        judge(run, carried, &locks, (&earlier, &calls), findings);
    }
    carried.after(run, &locks, &earlier)
}

fn judge<'a>(
    run: &Run<'_>,
    carried: &CarriedLocks,
    locks: &Locks<'_>,
    (earlier, calls): (&'a [Op<'a>], &[&'a Op<'a>]),
    findings: &mut Findings,
) {
    let mut by_name: BTreeMap<&Bytes, Vec<&Op<'_>>> = BTreeMap::new();
    for op in earlier.iter().chain(calls.iter().copied()) {
        if let Some(name) = op.lock_request().and_then(|call| call.name()) {
            by_name.entry(name).or_default().push(op);
        }
    }
    let holders = holders::check(run, carried, locks, &by_name, calls, findings);
    responses::check(calls, findings);
    if !run.applies(OptionalRule::LockKeys) {
        findings.not_judged(
            Gap::NotExposed,
            locks.keys.len(),
            "lock key",
            "the store omits fields of key-values",
        );
    } else {
        keys::check(locks, &by_name, findings);
    }

    let succeeded = calls.iter().filter(|op| op.class == Class::Ok);
    let acquisitions = succeeded
        .clone()
        .filter(|op| op.lock_request().is_some_and(|call| call.acquires()))
        .count();
    findings.judged(holders, "holder");
    findings.not_judged(
        Gap::Ambiguous,
        acquisitions - holders,
        "holder",
        "its key may have been deleted before the response arrived",
    );
    let holds = format!(
        "{} of {} never overlapped",
        count(holders, "holder"),
        count(by_name.len(), "name")
    );
    findings.finish(
        holds,
        &[
            ("holders", holders as u64),
            ("responses", succeeded.count() as u64),
        ],
    )
}

/// Reports responses that cannot all be correct. Other checks do that if none is of a Lock or Election call.
fn report(
    findings: &mut Findings,
    kind: FindingKind,
    ops: &[&Op<'_>],
    title: String,
    text: &'static str,
) {
    let Some(call) = ops.iter().rfind(|op| op.lock_request().is_some()) else {
        return;
    };
    let rule = match Rule::new(kind, "", text).in_case(call.request.kind()) {
        rule if kind == FindingKind::LockResponse => rule,
        rule => rule.assuming(Assumption::IntactData),
    };
    let at = call.ret.unwrap_or(call.call);
    findings.add_ranked_by(Some(call.member), rule, (false, at), || {
        Finding::new(title, ops.iter().map(|op| describe(op)).collect())
            .citing(ops.iter().map(|op| op.id))
            .about(&[call.member])
            .seen(at)
    });
}

fn describe(op: &Op<'_>) -> String {
    if matches!(op.request, Request::Watch(_)) {
        return format!(
            "The {} on {} delivered the key's events.",
            op.name(),
            op.member
        );
    }
    format!(
        "{} received {} ({}) at {} and responded at {}{}: {}.",
        op.member,
        request(op.request, Detail::SHORT),
        op.id,
        timestamp(op.call),
        timestamp(op.ret.unwrap_or(op.call)),
        op.revision()
            .map_or_else(String::new, |revision| format!(" with revision {revision}")),
        answer(op.outcome, Detail::SHORT),
    )
}

/// The response messages of a call.
fn messages<'a>(op: &Op<'a>) -> &'a [LockResponse] {
    match op.response() {
        Some(Response::Lock(response)) => std::slice::from_ref(response),
        Some(Response::Observe { messages }) => messages,
        _ => &[],
    }
}

/// The prefix of the keys of a lock or election.
fn prefix(name: &Bytes) -> Bytes {
    [name.as_slice(), b"/"].concat().into()
}

fn short(key: &Bytes) -> String {
    Detail::SHORT.key(key)
}
