//! Errors: a request fails only for a cause that was possible, and an invalid request never succeeds.
//!
//! Evidence: every request with its outcome. The checks of auth, leases, locks, members and alarms compare their own
//! errors with the state, and the linearizability check orders the errors of reads at an explicit revision. Paths in
//! this module's comments are relative to etcd's `server` directory.

mod calls;
mod shape;
mod state;
mod validation;

use std::collections::BTreeMap;

use self::calls::Rejection;
use self::validation::Limits;
use super::findings::{CheckResult, Findings};
use crate::history::words::{self, Detail, count, timestamp};
use crate::history::{Request, Service};
use crate::run::{Op, OptionalRule, Run};
use crate::verdict::{Finding, FindingKind, Kind};

pub(super) fn judge(run: &Run<'_>) -> CheckResult {
    if !run.applies(OptionalRule::InvalidRequests) {
        return CheckResult::NotRun("the store is not declared to reject requests as etcd does");
    }
    let limits = Limits::of(run);
    let mut violations = Violations::default();
    let (mut responses, mut errors, mut plausible) = (0, 0, Vec::new());
    for op in run.unjudged_ops().filter(|op| is_single_request(op)) {
        if let Some(response) = op.response() {
            responses += 1;
            if let Some(defect) = validation::certain_defect(op.request, &limits) {
                violations.accepted(op, defect.describe());
            } else if let Some(defect) = shape::defect(run, op.request, response) {
                violations.malformed(op, defect);
            }
        } else if let Some(rejection) = Rejection::of(op) {
            errors += 1;
            match calls::objection(&rejection, &limits) {
                Some(objection) => violations.rejected(&rejection, objection),
                None => plausible.push(rejection),
            }
        }
    }
    shape::check_watch_ids(run, &mut violations);
    let unjudged = state::check(run, &plausible, &mut violations);
    errors -= unjudged;

    let mut findings = violations.into_findings();
    findings.judged(responses, "response");
    findings.judged(errors, "error");
    findings.not_judged(unjudged, "error", "the member's data is unknown");
    let holds = format!(
        "a possible cause for {}, and no invalid request behind {}",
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

/// One finding for each kind of violation, kind of request, and error or defect.
#[derive(Default)]
struct Violations(BTreeMap<(FindingKind, &'static str, &'static str), Finding>);

impl Violations {
    fn rejected(&mut self, rejection: &Rejection<'_>, objection: &str) {
        let (op, message) = (rejection.op, rejection.rule.message);
        let rule = "A request fails only for a cause that was possible while it was in progress.";
        self.add((FindingKind::ImpossibleError, message), op, rule, || {
            format!("failed with {message:?}, although {objection}")
        });
    }

    fn accepted(&mut self, op: &Op<'_>, defect: &'static str) {
        let rule = "An invalid request is rejected, whatever the store's state.";
        self.add((FindingKind::WrongSuccess, defect), op, rule, || {
            format!("succeeded, although it has {defect}")
        });
    }

    fn malformed(&mut self, op: &Op<'_>, defect: &'static str) {
        let rule = "A response has the form that its request asks for.";
        self.add((FindingKind::Shape, defect), op, rule, || {
            format!("got {defect}")
        });
    }

    /// `outcome` continues the sentence "The request".
    fn add(
        &mut self,
        (kind, detail): (FindingKind, &'static str),
        op: &Op<'_>,
        rule: &str,
        outcome: impl FnOnce() -> String,
    ) {
        let request = op.request.kind();
        let entry = self.0.entry((kind, request, detail));
        let first = entry
            .and_modify(|first| first.more += 1)
            .or_insert_with(|| {
                let outcome = outcome();
                let article = if request.starts_with('a') { "an" } else { "a" };
                Finding::new(format!("{article} {request} request {outcome}"), Vec::new())
                    .because(format!(
                        "The request `{}` ({}) was sent to {} at {}. It {outcome}.",
                        words::request(op.request, Detail::SHORT),
                        op.id,
                        op.member,
                        timestamp(op.call)
                    ))
                    .by_rule(rule)
                    .citing([op.id])
                    .seen(op.ret.unwrap_or(op.call))
            });
        if !first.members.iter().any(|member| member == op.member) {
            first.members.push(op.member.to_owned());
        }
    }

    fn into_findings(self) -> Findings {
        let mut findings = Findings::default();
        for ((kind, request, _), finding) in self.0 {
            let kind = Kind {
                request: request.to_owned(),
                ..Kind::new(kind)
            };
            findings.add_classified(kind, finding);
        }
        findings
    }
}
