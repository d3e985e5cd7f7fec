//! Locks: a lock has one holder at a time, an election has one leader, and their fencing revisions increase.
//!
//! Evidence: the calls of the Lock and Election services, and the reads, watch events and lease requests that concern
//! their keys. The rules follow `mutex.go`, `election.go` and `key.go` in etcd's `client/v3/concurrency`, which the
//! services run inside the server.

mod carried;
mod holders;
mod keys;
mod responses;

use std::collections::BTreeMap;

pub(crate) use self::carried::CarriedLocks;
use super::findings::{CheckResult, Findings};
use crate::history::words::{Detail, answer, count, request, timestamp};
use crate::history::{Bytes, LockResponse, Request, Response};
use crate::run::{Class, Op, OptionalRule, Run};
use crate::state::locks::Locks;
use crate::verdict::{Finding, FindingKind};

pub(super) fn judge(run: &Run<'_>) -> CheckResult {
    let calls = Vec::from_iter(
        run.ops
            .iter()
            .filter(|op| op.lock_request().is_some() && !run.returned_earlier(op)),
    );
    if calls.is_empty() {
        return CheckResult::NotRun("no client used the Lock or Election service in this run");
    }
    if run.left_out.from().is_some() || run.left_out.writes > 0 {
        return CheckResult::NotRun(
            "the keys behind the locks have no single history; see `linearizable`",
        );
    }
    let kept = CarriedLocks::evidence(run);
    let earlier = run.restore(&kept);
    let locks = Locks::of(run, &earlier);
    let mut by_name: BTreeMap<&Bytes, Vec<&Op<'_>>> = BTreeMap::new();
    for op in earlier.iter().chain(calls.iter().copied()) {
        if let Some(name) = op.lock_request().and_then(|call| call.name()) {
            by_name.entry(name).or_default().push(op);
        }
    }
    let (mut findings, mut violations) = (Findings::default(), Violations::default());
    let holders = holders::check(run, &locks, &by_name, &calls, &mut violations);
    responses::check(&calls, &mut violations);
    if !run.applies(OptionalRule::LockKeys) {
        findings.not_judged(
            locks.keys.len(),
            "lock key",
            "the store omits fields of key-values",
        );
    } else {
        keys::check(&locks, &by_name, &mut violations);
    }
    for ((kind, _), (finding, more)) in violations.0 {
        findings.add_violation(kind, finding.again(more));
    }

    let succeeded = calls.iter().filter(|op| op.class == Class::Ok);
    let acquisitions = succeeded
        .clone()
        .filter(|op| op.lock_request().is_some_and(|call| call.acquires()))
        .count();
    findings.judged(holders, "holder");
    findings.not_judged(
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

/// The first violation of each kind and call, and the number of further ones.
#[derive(Default)]
struct Violations(BTreeMap<(FindingKind, &'static str), (Finding, usize)>);

impl Violations {
    /// Reports responses that cannot all be correct. Other checks do that if none is of a Lock or Election call.
    fn add(&mut self, kind: FindingKind, ops: &[&Op<'_>], title: String, rule: &str) {
        let Some(call) = ops.iter().rfind(|op| op.lock_request().is_some()) else {
            return;
        };
        let entry = self.0.entry((kind, call.request.kind()));
        entry.and_modify(|(_, more)| *more += 1).or_insert_with(|| {
            let finding = Finding::new(title, ops.iter().map(|op| describe(op)).collect())
                .by_rule(rule)
                .citing(ops.iter().map(|op| op.id))
                .about(&[call.member])
                .seen(call.ret.unwrap_or(call.call));
            (finding, 0)
        });
    }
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
