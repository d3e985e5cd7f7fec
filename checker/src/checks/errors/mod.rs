//! Errors: a request fails only for a cause that was possible, and an invalid request never succeeds.
//!
//! Evidence: every request with its outcome. The checks of auth, leases, locks, members and alarms compare their own
//! errors with the state, and the linearizability check orders the errors of reads at an explicit revision. Paths in
//! this module's comments are relative to etcd's `server` directory.
//!
//! * A call returns only the errors that `api::errors::RULES` lists for it.
//! * A request is rejected, with the matching error, for an empty key, a value with `ignore_value`, a lease with
//!   `ignore_lease`, too many operations, or a put of a key that its branch also writes. These errors need that defect.
//! * Size errors follow `--max-txn-ops` and `--max-request-bytes`. They are not judged with a custom command or a
//!   configuration file, nor for auth requests and transactions with comparisons.
//! * "Compacted" and "future revision" need a requested revision. A RangeStream of the current revision fails as
//!   compacted only during a compaction.
//! * A revision that a process reported linearizably is never "future" to its serializable reads.
//! * "Key not found" needs `ignore_value` or `ignore_lease`, and a key that may be missing or has a lease.
//! * A watch gets the ID that its client chose. TimeToLive lists keys only on request.
//!
//! Timeouts, unavailability and unknown messages are not judged. On a newer build, a rejection with an unknown message is
//! changed behaviour.

mod calls;
mod shape;
mod state;
mod validation;

use self::calls::Rejection;
use self::validation::Limits;
use super::findings::{Findings, Rule, rules};
use crate::history::words::{self, Detail, count, timestamp};
use crate::history::{Request, Service};
use crate::run::{Op, OptionalRule, Run};
use crate::verdict::{Finding, Gap};

rules! {
    "A request fails only for a cause that was possible while it was in progress."
        CAUSE ImpossibleError;
    "An invalid request is rejected, whatever the store's state."
        INVALID WrongSuccess;
    "A response has the form that its request asks for."
        FORM Shape;
}

pub(super) fn check(run: &Run<'_>, (): &(), findings: &mut Findings) {
    if !run.applies(OptionalRule::InvalidRequests) {
        return findings.not_run("the store is not declared to reject requests as etcd does");
    }
    let mut limits_by_member = hashbrown::HashMap::new();
    let (mut responses, mut errors, mut plausible) = (0, 0, Vec::new());
    for op in run.unjudged_ops().filter(|op| is_single_request(op)) {
        let limits = limits_by_member
            .entry(op.member)
            .or_insert_with(|| Limits::of(run, op.member));
        if let Some(response) = op.response() {
            responses += 1;
            if let Some(defect) = validation::certain_defect(op.request, limits) {
                let rule = limits.qualify(INVALID, defect);
                let defect = defect.describe();
                report(
                    findings,
                    rule.in_case(defect),
                    op,
                    format_args!("succeeded, although it has {defect}"),
                );
            } else if let Some(defect) = shape::defect(run, op.request, response) {
                malformed(findings, op, defect);
            }
        } else if let Some(rejection) = Rejection::of(op) {
            errors += 1;
            match calls::objection(&rejection, limits) {
                Some(objection) => rejected(
                    findings,
                    rejection.cause_rule(limits),
                    &rejection,
                    objection,
                ),
                None => plausible.push(rejection),
            }
        } else if run.is_newer_build()
            && let Some(message) = calls::unknown_rejection(op)
        {
            let rule = CAUSE.observed_as("A request is rejected only with a known message.");
            report(findings, rule, op, format_args!("failed with {message:?}"));
        }
    }
    shape::check_watch_ids(run, findings);
    let unjudged = state::check(run, &plausible, findings);
    errors -= unjudged;

    findings.judged(responses, "response");
    findings.judged(errors, "error");
    findings.not_judged(
        Gap::Ambiguous,
        unjudged,
        "error",
        "the member's data is unknown",
    );
    let holds = format!(
        "no unexplained error ({} checked), and no invalid request accepted ({} checked)",
        count(errors, "error"),
        count(responses, "response")
    );
    findings.finish(holds, &[("errors", errors as u64)])
}

/// Lock and Election calls consist of several requests, and pass on the error of any of them.
fn is_single_request(op: &Op<'_>) -> bool {
    match op.request {
        Request::Lock(_) => false,
        Request::Txn(txn) if txn.by != Service::Kv => false,
        _ => !op.is_implied(),
    }
}

fn rejected(findings: &mut Findings, rule: Rule, rejection: &Rejection<'_>, objection: &str) {
    let message = rejection
        .op
        .server_error()
        .map_or(rejection.rule.message, |(_, message)| message);
    report(
        findings,
        rule.in_case(rejection.rule.message),
        rejection.op,
        format_args!("failed with {message:?}, although {objection}"),
    );
}

fn malformed(findings: &mut Findings, op: &Op<'_>, defect: &'static str) {
    report(
        findings,
        FORM.in_case(defect),
        op,
        format_args!("got {defect}"),
    );
}

/// `outcome` continues the sentence "The request".
fn report(findings: &mut Findings, rule: Rule, op: &Op<'_>, outcome: std::fmt::Arguments<'_>) {
    findings.add_response(rule.for_request(op), op, || {
        let request = op.request.kind();
        let article = if request.starts_with('a') { "an" } else { "a" };
        Finding::new(format!("{article} {request} request {outcome}"), Vec::new())
            .because(format!(
                "The request `{}` ({}) was sent to {} at {}. It {outcome}.",
                words::request(op.request, Detail::SHORT),
                op.id,
                op.member,
                timestamp(op.call)
            ))
            .citing([op.id])
            .about(&[op.member])
            .seen(op.ret.unwrap_or(op.call))
    });
}
