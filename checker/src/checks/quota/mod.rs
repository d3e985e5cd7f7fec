//! Quota and alarms: a store rejects the requests that its alarms forbid and no others, and reports its alarms truly.
//!
//! Source: etcd's maintenance guide, "Space quota". A member that exceeds its quota raises a cluster-wide alarm. The
//! cluster then serves only reads and deletes until space is freed and the alarm is cleared (apply/capped.go in
//! server/etcdserver). A CORRUPT alarm forbids all writes (apply/corrupt.go). A member that reports a database size over
//! the quota must also reject writes, even before the alarm. The `live` check verifies that writes work again afterwards.
//!
//! Alarm calls and Status must report the active alarms, and an error that names an alarm needs a possible alarm. The
//! cause of an alarm is not judged if members may raise it themselves: with `--quota-backend-bytes`, a database over
//! 512 MiB, hash checks, a restore, a custom command or another store.

mod reports;
mod sizes;

use api::errors::{code, is_corrupt, is_no_space};

use self::sizes::Sizes;
use super::findings::Findings;
use crate::history::words::{count, timestamp};
use crate::history::{LockRequest, Request};
use crate::run::{Class, Op, OptionalRule, Run, Write};
use crate::state::Window;
use crate::state::alarms::{AlarmKind, Alarms};
use crate::state::epochs::Epoch;
use crate::verdict::{Finding, FindingKind, Gap};

pub(super) fn check(run: &Run<'_>, (): &(), findings: &mut Findings) {
    let mut check = QuotaCheck {
        run,
        is_exact: run.applies(OptionalRule::AlarmDetails),
        has_one_applier: !run.applies(OptionalRule::BothAlarms),
        sizes: Sizes::of(run),
        findings,
        breaches: Vec::new(),
        rejected: 0,
        unproven: 0,
    };
    for epoch in Epoch::all(run) {
        let alarms = Alarms::of(run, &epoch);
        for op in run
            .unjudged_ops()
            .filter(|op| epoch.contains(op) && !op.is_implied())
        {
            if op.class == Class::Ok {
                check.judge_success(&alarms, op);
            } else if let Some(kind) = claimed_alarm(op) {
                check.judge_error(&alarms, op, kind);
            }
        }
    }
    check.finish()
}

/// The alarm that a request's error names. The Lock and Election services pass errors on without their code.
fn claimed_alarm(op: &Op<'_>) -> Option<AlarmKind> {
    let is_lock = op.lock_request().is_some();
    if op.failed_with(is_no_space)
        || is_lock && op.failed_with(|_, message| is_no_space(code::RESOURCE_EXHAUSTED, message))
    {
        Some(AlarmKind::NoSpace)
    } else if op.failed_with(is_corrupt)
        || is_lock && op.failed_with(|_, message| is_corrupt(code::DATA_LOSS, message))
    {
        Some(AlarmKind::Corrupt)
    } else {
        None
    }
}

struct QuotaCheck<'a> {
    run: &'a Run<'a>,
    /// Whether the store claims to follow etcd in every detail of alarms.
    is_exact: bool,
    /// Whether a change of one kind of alarm may end the enforcement of the other, as it does before 3.6 (`Alarm` in
    /// apply.go).
    has_one_applier: bool,
    sizes: Sizes<'a>,
    findings: &'a mut Findings,
    /// Requests with the wrong outcome while the store was certainly out of space.
    breaches: Vec<(FindingKind, OutOfSpaceProof<'a>, &'a Op<'a>)>,
    /// The numbers of rejections with a certain cause, and with only a possible one.
    rejected: usize,
    unproven: usize,
}

impl<'a> QuotaCheck<'a> {
    fn judge_success(&mut self, alarms: &Alarms, op: &'a Op<'a>) {
        if self.is_exact
            && matches!(op.request, Request::Maintenance(_))
            && let Some((rule, predicate)) = reports::find_mismatch(self.run, alarms, op)
        {
            self.findings
                .add_response(rule, op, || finding(op, &predicate));
        }
        if alarms.is_empty() && self.sizes.is_empty() {
            return;
        }
        if let Some(kind) = adds(op) {
            self.breaches
                .extend(self.prove_full(alarms, op).map(|proof| (kind, proof, op)));
        }
        // These calls put their key through `quotaKVServer` too (`v3client.New`).
        if self.is_exact
            && op
                .lock_request()
                .is_some_and(|call| call.acquires() || matches!(call, LockRequest::Proclaim { .. }))
            && let Some(proof) = self.prove_full(alarms, op)
        {
            self.breaches.push((FindingKind::Added, proof, op));
        }
        if self.is_exact
            && changes_data(op.request)
            && let Some(proof) = self.prove_enforced(alarms, op, AlarmKind::Corrupt)
        {
            self.findings
                .add_response(FindingKind::WrittenWhenCorrupt, op, || {
                    finding(
                        op,
                        &format!("accepted a {} during a CORRUPT alarm", op.request.kind()),
                    )
                    .citing([proof.id])
                });
        }
    }

    fn judge_error(&mut self, alarms: &Alarms, op: &'a Op<'a>, kind: AlarmKind) {
        if self.is_exact && !alarms.may_have(kind, Window::linearizable(op)) {
            return self.findings.add_response(FindingKind::NoAlarm, op, || {
                finding(
                    op,
                    &format!(
                        "rejected a {} request because of a {kind} alarm, although there was none",
                        op.request.kind()
                    ),
                )
            });
        }
        if kind == AlarmKind::NoSpace
            && let Some(proof) = self.prove_full(alarms, op)
        {
            self.rejected += 1;
            self.breaches.extend(adds_no_data(op.request).then_some((
                FindingKind::Refused,
                proof,
                op,
            )));
        } else if self.prove_enforced(alarms, op, kind).is_some() {
            self.rejected += 1;
        } else {
            self.unproven += 1;
        }
    }

    fn prove_full(&self, alarms: &Alarms, op: &Op<'_>) -> Option<OutOfSpaceProof<'a>> {
        let alarm = self.prove_enforced(alarms, op, AlarmKind::NoSpace);
        alarm
            .map(OutOfSpaceProof::Alarm)
            .or_else(|| self.sizes.during(op))
    }

    /// A response that shows that an alarm of this kind was in force throughout a request.
    fn prove_enforced(&self, alarms: &Alarms, op: &Op<'_>, kind: AlarmKind) -> Option<&'a Op<'a>> {
        let window = Window::linearizable(op);
        let (_, proof) = alarms
            .certain(window)
            .find(|(alarm, _)| alarm.kind == kind)?;
        let may_be_replaced = self.has_one_applier
            && match kind {
                AlarmKind::NoSpace => alarms.was_named(AlarmKind::Corrupt, window.until),
                AlarmKind::Corrupt => {
                    alarms.may_have(AlarmKind::NoSpace, Window { from: 0, ..window })
                }
            };
        self.run
            .op_or_precedent(proof.by?)
            .filter(|_| !may_be_replaced)
    }

    fn finish(self) {
        let Self {
            findings,
            breaches,
            rejected,
            unproven,
            ..
        } = self;
        for (kind, proof, op) in &breaches {
            // An alarm is the better evidence, because it applies to the whole cluster.
            let rank = (
                matches!(proof, OutOfSpaceProof::Size(..)),
                op.ret.unwrap_or(op.call),
            );
            findings.add_ranked((*kind).into(), rank, || describe(proof, op));
        }
        if rejected + unproven == 0 && !findings.has_violation() {
            return findings.not_run("the store was not out of space in this run");
        }
        let judged = rejected
            + breaches
                .iter()
                .filter(|(.., op)| op.class == Class::Ok)
                .count();
        findings.judged(judged, "request");
        findings.not_judged(
            Gap::NotExposed,
            unproven,
            "rejected request",
            "no alarm or database size proves the cause",
        );
        let holds = format!(
            "{} rejected while the store was out of space or had an alarm, and nothing else was",
            count(rejected, "write")
        );
        findings.finish(holds, &[("judged", judged as u64)])
    }
}

fn finding(op: &Op<'_>, predicate: &str) -> Finding {
    Finding::new(format!("{} {predicate}", op.member), Vec::new())
        .by_rule(
            "An alarm applies to the whole cluster from the time it is raised until it is cleared.",
        )
        .citing([op.id])
        .about(&[op.member])
        .seen(op.ret.unwrap_or(op.call))
}

/// Whether a CORRUPT alarm forbids a request.
fn changes_data(request: &Request) -> bool {
    request.writes()
        || matches!(request, Request::Lock(call) if call.key().is_some())
        || matches!(
            request,
            Request::Compact { .. } | Request::LeaseGrant { .. } | Request::LeaseRevoke { .. }
        )
}

/// The kind of violation to report if this request succeeded while the store was full; `None` if it added no data.
fn adds(op: &Op<'_>) -> Option<FindingKind> {
    let mut kind =
        matches!(op.request, Request::LeaseGrant { .. }).then_some(FindingKind::LeaseGranted);
    op.visit_writes(&mut |write, execution| match write {
        Write::Put(_) if !execution.is_taken => {}
        Write::Put(_) if execution.is_nested => kind = kind.or(Some(FindingKind::AddedByNestedTxn)),
        Write::Put(_) => kind = Some(FindingKind::Added),
        Write::Delete(_) => {}
    });
    kind
}

/// Whether a request cannot add data to the store.
fn adds_no_data(request: &Request) -> bool {
    match request {
        Request::Range(_) | Request::Delete(_) | Request::Compact { .. } => true,
        Request::LeaseRevoke { .. } => true,
        Request::Lock(LockRequest::Unlock { .. } | LockRequest::Leader { .. }) => true,
        Request::Txn(_) => request.puts().next().is_none(),
        _ => false,
    }
}

fn describe(full: &OutOfSpaceProof<'_>, op: &Op<'_>) -> Finding {
    let (did, how, why) = match op.class {
        Class::Ok => (
            "accepted",
            "acknowledged",
            "The database keeps growing until its disk is full, or it is too large to be compacted in time.",
        ),
        _ => (
            "rejected",
            "rejected for lack of space",
            "The request adds no data. Clients that want to read or to free space are locked out.",
        ),
    };
    let (member, kind, shown) = (op.member, op.request.kind(), full.shown());
    let (name, sent, answered) = (
        op.name(),
        timestamp(op.call),
        timestamp(op.ret.unwrap_or(u64::MAX)),
    );
    let mut members = vec![shown.member, member];
    members.dedup();
    let title = format!("{member} {did} a {kind} while {}", full.when());
    let found = Finding::new(title, vec![full.describe()])
        .because(format!(
            "The {name} was sent to {member} after that, at {sent}, and {how} at {answered}."
        ))
        .by_rule(why)
        .citing([shown.id, op.id])
        .about(&members);
    Finding {
        at: op.ret,
        ..found
    }
}

enum OutOfSpaceProof<'a> {
    Alarm(&'a Op<'a>),
    /// A Status response, the database size that it reports, and the quota.
    Size(&'a Op<'a>, i64, i64),
}

impl<'a> OutOfSpaceProof<'a> {
    /// The response that shows that the store was full.
    fn shown(&self) -> &'a Op<'a> {
        match self {
            Self::Alarm(shown) | Self::Size(shown, ..) => shown,
        }
    }

    fn when(&self) -> &'static str {
        match self {
            Self::Alarm(_) => "the store was out of space",
            Self::Size(..) => "its database was over the quota",
        }
    }

    fn describe(&self) -> String {
        let shown = self.shown();
        let why = match self {
            Self::Alarm(_) => {
                "the NOSPACE alarm was raised, and no request had cleared it".to_owned()
            }
            Self::Size(_, size, quota) => {
                format!("its database had {size} bytes, and the quota is {quota}")
            }
        };
        let (name, member, at) = (shown.name(), shown.member, timestamp(shown.latest()));
        format!("The {name} got a response from {member} at {at}: {why}.")
    }
}
