//! Finds the kinds of request that never succeed, although the cluster is healthy.
//!
//! A failure counts only if its member was healthy: it acknowledged a write promptly meanwhile or right afterwards, the term
//! stayed the same, no request of a working kind failed on it, and no step held a thread. Rejections do not count, and other
//! checks judge them. Nor do timeouts that are too short, or those of calls that may block or be expensive.
//!
//! Only gauntlet's own traffic is judged. A hunt or a user's program may send requests that cannot succeed.

use std::collections::{BTreeMap, BTreeSet};

use api::errors::{code, is_learner, messages};

use super::findings::{Findings, Rule};
use super::served::HeldTime;
use crate::history::words::{and, count, moment};
use crate::history::{ErrorOrigin, LockRequest, Outcome, Request, TxnOp, time_allowance};
use crate::run::{Class, Op, OptionalRule, Run, error_text, is_last_word, is_unimplemented};
use crate::verdict::{Finding, FindingKind, Guarantee};

/// How many failures on healthy members, one after another, are a violation.
const FAILURES_MIN: usize = 3;
/// A client that gives up sooner than this shows nothing about the store.
const WAIT_MIN_NS: u64 = 500_000_000;
/// An error can arrive at once, so its member must have been healthy for this long.
const ERROR_WINDOW_NS: u64 = 1_000_000_000;
/// A write is prompt if this many in a row would fit into the time of the failed request. A Lock call takes three.
const ROUND_TRIPS: u64 = 5;
/// gRPC's status code `INTERNAL`.
const INTERNAL: i32 = 13;

/// Reports each kind of request that has kept failing on healthy members.
pub(super) fn add_violations(run: &Run<'_>, findings: &mut Findings) {
    for kind in failing_kinds(run) {
        let (FAILURES_MIN.., Some((first, _)), Some((last, write))) =
            (kind.proofs.len(), kind.proofs.first(), kind.proofs.last())
        else {
            continue;
        };
        let title = format!(
            "no {} request succeeded, although the cluster served writes: {} failed",
            kind.name, kind.failures
        );
        let failed = || kind.proofs.iter().map(|(op, _)| op);
        let members: BTreeSet<_> = failed().map(|op| op.member).collect();
        let members: Vec<_> = members.into_iter().collect();
        let mut finding = Finding::new(title, Vec::new())
            .by_rule("A member that serves writes must also respond to other requests.");
        for (op, write) in &kind.proofs {
            finding = finding.because(format!(
                "{} was sent to {} at {}, with the result {}; {} acknowledged {} at {}.",
                op.name(),
                op.member,
                moment(op.call),
                describe_result(op),
                op.member,
                write.name(),
                moment(write.latest())
            ));
        }
        let finding = Finding {
            since: first.ret,
            at: last.ret,
            ..finding
                .about(&members)
                .citing(failed().map(|op| op.id).chain([write.id]))
        };
        let rule = Rule::from(FindingKind::NeverSucceeds).for_request(last);
        findings.add_violation(rule, finding);
    }
}

/// Reasons why a scenario that `tests` these guarantees cannot pass: a kind of request never succeeded, and the records do
/// not show whether the store or the faults are to blame.
pub(crate) fn find_untested_requests(run: &Run<'_>, tests: &[Guarantee]) -> Vec<Finding> {
    if tests.is_empty() || run.boundary().is_some() {
        return Vec::new();
    }
    let mut reasons = Vec::new();
    for kind in failing_kinds(run) {
        let mut needing = tests.to_vec();
        needing.retain(|guarantee| needed_requests(*guarantee).contains(&kind.name));
        let why = match kind.proofs.len() {
            FAILURES_MIN.. => continue,
            0 if needing.is_empty() => continue,
            0 => {
                let names = needing.iter().map(|guarantee| format!("`{guarantee}`"));
                format!("which the scenario needs to test {}", and(names))
            }
            _ => "and too few were sent to a healthy member to tell why".to_owned(),
        };
        let title = format!("no {} request succeeded, {why}", kind.name);
        let failed = format!("{} failed.", count(kind.failures, "request"));
        reasons.push(Finding::new(title, vec![failed]));
    }
    reasons
}

/// The kinds of request without which traffic that sends them does not test a guarantee.
fn needed_requests(guarantee: Guarantee) -> &'static [&'static str] {
    match guarantee {
        Guarantee::Linearizable => &["range", "put", "txn"],
        Guarantee::Lease => &["lease_grant", "lease_keep_alive"],
        Guarantee::Locks => &["lease_grant", "lock", "campaign"],
        Guarantee::Watch => &["watch", "put", "txn"],
        Guarantee::Permitted | Guarantee::AuthConsistent => &["authenticate", "range", "put"],
        _ => &[],
    }
}

/// A kind of request that clients sent, and that never succeeded for them.
struct FailingKind<'a> {
    name: &'static str,
    failures: usize,
    /// Up to [`FAILURES_MIN`] failures that do not overlap, each with the write that shows its member to be healthy.
    proofs: Vec<(Op<'a>, Op<'a>)>,
}

fn failing_kinds<'a>(run: &Run<'a>) -> Vec<FailingKind<'a>> {
    if !run.has_planned_traffic() {
        return Vec::new();
    }
    let served_to_clients = served_kinds(run, run.traffic());
    let mut failures: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for op in run.counted_traffic() {
        let name = op.request.kind();
        if !served_to_clients.contains(name) && has_failed(run, op) {
            failures.entry(name).or_default().push(*op);
        }
    }
    failures.retain(|name, _| !was_served_earlier(run, name));
    if failures.is_empty() {
        return Vec::new();
    }
    let served = served_kinds(run, &run.ops);
    let health = Health::of(run, &served);
    let to_kind = |(name, failures): (&'static str, Vec<Op<'a>>)| FailingKind {
        name,
        failures: failures.len(),
        proofs: if served.contains(name) {
            Vec::new()
        } else {
            health.prove(&failures)
        },
    };
    failures.into_iter().map(to_kind).collect()
}

/// The kinds of which one of `ops` succeeded. A watch succeeds with its first message, however it ends.
fn served_kinds(run: &Run<'_>, ops: &[Op<'_>]) -> BTreeSet<&'static str> {
    let unary = ops
        .iter()
        .filter(|op| op.class == Class::Ok && !matches!(op.request, Request::Watch(_)));
    let watches = run.watches.iter();
    let created = watches.filter(|watch| !watch.messages.is_empty());
    unary
        .chain(created.map(|watch| &watch.op))
        .map(|op| op.request.kind())
        .collect()
}

fn was_served_earlier(run: &Run<'_>, kind: &str) -> bool {
    let Some(totals) = run.earlier.totals else {
        return false;
    };
    // The totals do not say whether a watch was created.
    let served = format!("{kind} {}", Class::Ok.name());
    kind == "watch" || totals.operations.iter().any(|(name, _)| *name == served)
}

/// Whether a request ended with neither a response nor a rejection. For a watch, this assumes that it got no message.
fn has_failed(run: &Run<'_>, op: &Op<'_>) -> bool {
    match (op.request, op.outcome) {
        (_, None) => false,
        (Request::Watch(_), _) if !run.applies(OptionalRule::UncreatedWatches) => false,
        (Request::Watch(_), Some(Outcome::Ok { .. })) => true,
        (_, Some(Outcome::Ok { .. })) => false,
        (_, Some(outcome)) => !is_rejection(run, op, outcome),
    }
}

/// Whether an error is the store's decision about a request, and not its inability to serve it.
fn is_rejection(run: &Run<'_>, op: &Op<'_>, outcome: &Outcome) -> bool {
    let Some((code, message)) = op.server_error() else {
        return false;
    };
    if is_learner(code, message) || is_unimplemented(op) {
        return true;
    }
    // Another store may reject a request in any words.
    if !run.applies(OptionalRule::ConstantErrors) {
        return !matches!(code, code::DEADLINE_EXCEEDED | INTERNAL | code::UNAVAILABLE);
    }
    op.class == Class::Refused
        || op.class == Class::Definite && op.lock_request().is_some()
        || is_last_word(op.request, outcome)
        || messages::is_permission_denied(message)
        || messages::is_stale_token(message)
        || messages::is_session_expired(message)
        || messages::is_compacted(message)
        || messages::is_wrapped_rejection(message)
}

fn is_acquisition(op: &Op<'_>) -> bool {
    op.lock_request().is_some_and(LockRequest::acquires)
}

/// Whether a sound store may keep this request waiting for any time, even if nothing contends with it.
fn may_block(op: &Op<'_>) -> bool {
    matches!(
        op.request,
        Request::Compact { physical: true, .. } | Request::Lock(LockRequest::Observe { .. })
    )
}

/// Whether a request covers a range of keys, so that its cost grows with the data, and no timeout is certainly long enough.
fn covers_range(op: &Op<'_>) -> bool {
    let is_range = |inner: &TxnOp| match inner {
        TxnOp::Range(range) => !range.range_end.is_empty(),
        TxnOp::Delete(delete) => !delete.range_end.is_empty(),
        TxnOp::Put(_) | TxnOp::Txn(_) => false,
    };
    match op.request {
        Request::Range(range) => !range.range_end.is_empty(),
        Request::Delete(delete) => !delete.range_end.is_empty(),
        Request::Txn(txn) => txn.ops().any(is_range),
        _ => false,
    }
}

/// Whether the client stopped waiting. A watch then ends without an error.
fn was_given_up(op: &Op<'_>) -> bool {
    match op.outcome {
        Some(Outcome::Error {
            code,
            message,
            origin,
        }) => {
            // The store knows the client's deadline, and may notice first that it has passed.
            *origin == ErrorOrigin::Deadline
                || *code == code::DEADLINE_EXCEEDED
                || message.contains("context deadline exceeded")
                || *origin == ErrorOrigin::Server && messages::is_timeout(message)
        }
        _ => true,
    }
}

fn describe_result(op: &Op<'_>) -> String {
    match op.outcome {
        Some(error @ Outcome::Error { .. }) => error_text(error),
        _ => "no response in time".to_owned(),
    }
}

/// The evidence of when members were healthy.
struct Health<'a> {
    /// The acknowledged requests that went through the Raft log, by member and in the order of their calls.
    writes: BTreeMap<&'a str, Vec<Op<'a>>>,
    /// The failures of kinds of request that succeeded at other times.
    outages: Vec<Op<'a>>,
    held: HeldTime,
    /// When a step first set a failpoint's terms, which can delay or fail any request without a record.
    first_failpoint: u64,
    wait_min: u64,
    /// Whether locks can have had holders before these records.
    has_unknown_holders: bool,
}

impl<'a> Health<'a> {
    fn of(run: &Run<'a>, served: &BTreeSet<&str>) -> Self {
        let mut writes: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut outages = Vec::new();
        for op in run.ops.iter().filter(|op| !op.is_implied()) {
            // Contended locks time out on a healthy member too.
            let may_wait =
                may_block(op) || is_acquisition(op) || matches!(op.request, Request::Watch(_));
            let is_write = op.request.writes()
                || matches!(
                    op.request,
                    Request::LeaseGrant { .. } | Request::LeaseRevoke { .. }
                );
            if is_write && op.class == Class::Ok {
                writes.entry(op.member).or_default().push(*op);
            } else if !may_wait && served.contains(op.request.kind()) && has_failed(run, op) {
                outages.push(*op);
            }
        }
        for writes in writes.values_mut() {
            writes.sort_by_key(|op| op.call);
        }
        let failpoints = run.all_steps().filter(|step| step.action == "gofail");
        let allowance = time_allowance(run.data_bytes(u64::MAX));
        Self {
            writes,
            outages,
            held: HeldTime::of(run, |_| true),
            first_failpoint: failpoints
                .map(|step| step.first_at())
                .min()
                .unwrap_or(u64::MAX),
            wait_min: WAIT_MIN_NS + allowance.as_nanos() as u64,
            has_unknown_holders: run.earlier.end.is_some() || run.shares_cluster(),
        }
    }

    /// The value of [`FailingKind::proofs`] for the failures of one kind, in the order of their calls.
    fn prove(&self, failures: &[Op<'a>]) -> Vec<(Op<'a>, Op<'a>)> {
        let may_be_contended = failures
            .first()
            .is_some_and(|first| is_acquisition(first) && !self.was_free(first));
        let mut proofs = Vec::new();
        let mut earliest_call = 0;
        for op in failures {
            let may_be_slow = may_block(op) || may_be_contended || covers_range(op);
            if op.call < earliest_call || was_given_up(op) && may_be_slow {
                continue;
            }
            let Some(write) = self.witness(op) else {
                continue;
            };
            proofs.push((*op, write));
            if proofs.len() == FAILURES_MIN {
                break;
            }
            earliest_call = op.ret.unwrap_or(u64::MAX).max(op.call + WAIT_MIN_NS);
        }
        proofs
    }

    /// Whether the run's first Lock or Campaign call should have succeeded, since nobody held its name and a later write
    /// overtook it. Otherwise a fault may have left its key behind, for which all later calls rightly wait.
    fn was_free(&self, first: &Op<'_>) -> bool {
        let writes = self.writes.values().flatten();
        let overtaken_at = writes
            .filter(|write| write.call > first.call)
            .map(Op::latest)
            .min();
        !self.has_unknown_holders
            && overtaken_at.is_some_and(|at| {
                Some(at) < first.ret && self.is_calm(first.member, first.call, at)
            })
    }

    /// A write which shows that the member of a failed request was healthy.
    fn witness(&self, op: &Op<'_>) -> Option<Op<'a>> {
        let ended = op.ret?;
        let writes = self.writes.get(op.member)?;
        let (earlier, later) =
            writes.split_at(writes.partition_point(|write| write.call < op.call));
        let previous = earlier.last();
        let (since, until) = if was_given_up(op) {
            if ended.saturating_sub(op.call) < self.wait_min {
                return None;
            }
            (op.call, ended)
        } else {
            // A broken connection need not be the store's fault.
            op.server_error()?;
            (previous?.call, ended.max(op.call + ERROR_WINDOW_NS))
        };
        let latency_max = (until - op.call) / ROUND_TRIPS;
        // While all of a member's clients wait, none of them writes. The next write then follows at once.
        let write = later
            .iter()
            .take_while(|write| write.call < until + latency_max)
            .find(|write| write.latest().saturating_sub(write.call) <= latency_max)?;
        let until = until.max(write.latest());
        // A request that was on its way to a deposed leader is lost.
        let has_same_leader = previous.is_none_or(|previous| previous.term() == write.term());
        (has_same_leader && self.is_calm(op.member, since, until)).then_some(*write)
    }

    /// Whether no step delayed a thread, and no request of a working kind failed on this member.
    fn is_calm(&self, member: &str, since: u64, until: u64) -> bool {
        let overlaps = |op: &Op<'_>| op.member == member && op.call < until && op.ret > Some(since);
        until < self.first_failpoint
            && self.held.between(since, until) == 0
            && !self.outages.iter().any(overlaps)
    }
}
