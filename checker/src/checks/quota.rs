//! Quota: a store that is out of space accepts no more data, and rejects nothing else.
//!
//! Source: etcd's maintenance guide, "Space quota". A member that exceeds its quota raises a cluster-wide alarm. The
//! cluster then serves only reads and deletes until space is freed and the alarm is cleared. Evidence: acknowledged
//! alarms, and alarm lists that contain one. Both go through Raft, so the alarm applies to every later request until a
//! request to clear it is sent. A member that reports a database size over the quota must also reject writes, even
//! before the alarm. The `live` check verifies that writes work again afterwards.

use std::collections::HashMap;

use api::errors::is_no_space;

use super::findings::{CheckResult, Findings};
use crate::history::words::{count, timestamp};
use crate::history::{
    MaintenanceRequest, Outcome, Request, Response, TxnOp, TxnOpResponse, TxnRequest, TxnResponse,
};
use crate::run::{Class, Op, Run};
use crate::verdict::{Finding, FindingKind};

pub(super) fn judge(run: &Run<'_>) -> CheckResult {
    let alarms = Alarms::of(run);
    let sizes = Sizes::of(run);
    let is_rejected = |op: &Op<'_>| matches!(op.outcome, Some(Outcome::Error { code, message, .. }) if is_no_space(*code, message));
    if alarms.is_empty() && sizes.is_empty() && !run.ops.iter().any(is_rejected) {
        return CheckResult::NotRun("the store was not out of space in this run");
    }
    let mut findings = Findings::default();
    let mut judged = 0;
    let mut wrong: Vec<(FindingKind, OutOfSpaceProof<'_>, &Op<'_>, usize)> = Vec::new();
    for op in &run.ops {
        let what = match &op.outcome {
            Some(Outcome::Ok { response }) => match adds(op.request, response) {
                None => continue,
                Some(what) => Some(what),
            },
            _ if is_rejected(op) => adds_no_data(op.request).then_some(FindingKind::Refused),
            _ => continue,
        };
        let Some(full) = alarms.during(op).or_else(|| sizes.during(op)) else {
            let why = "no alarm or database size proves that the store was full";
            findings.not_judged(usize::from(is_rejected(op)), "rejected request", why);
            continue;
        };
        judged += 1;
        if let Some(what) = what {
            match wrong.iter_mut().find(|(known, ..)| *known == what) {
                Some((_, shown, first, times)) => {
                    *times += 1;
                    // Prefer an alarm as evidence, because it applies to the whole cluster.
                    if matches!(
                        (&*shown, &full),
                        (OutOfSpaceProof::Size(..), OutOfSpaceProof::Alarm(_))
                    ) {
                        (*shown, *first) = (full, op);
                    }
                }
                None => wrong.push((what, full, op, 1)),
            }
        }
    }
    for (what, full, op, times) in wrong {
        findings.add_violation(what, describe(&full, op, times - 1));
    }
    findings.judged(judged, "request");
    let holds = format!(
        "{} rejected while the store was out of space, and nothing else was",
        count(judged, "write")
    );
    findings.finish(holds, &[("judged", judged as u64)])
}

/// The kind of violation to report if this request succeeded while the store was full; `None` if it added no data.
fn adds(request: &Request, response: &Response) -> Option<FindingKind> {
    match (request, response) {
        (Request::Put(_), _) => Some(FindingKind::Added),
        (Request::LeaseGrant { .. }, _) => Some(FindingKind::LeaseGranted),
        (Request::Txn(txn), Response::Txn(response)) => match puts(txn, response, 0)? {
            0 => Some(FindingKind::Added),
            _ => Some(FindingKind::AddedByNestedTxn),
        },
        _ => None,
    }
}

/// The nesting depth of the outermost put that a transaction executed. `None` if it executed no put.
fn puts(txn: &TxnRequest, response: &TxnResponse, depth: usize) -> Option<usize> {
    let depths = txn
        .taken(response)
        .iter()
        .zip(&response.responses)
        .map(|each| match each {
            (TxnOp::Put(_), _) => Some(depth),
            (TxnOp::Txn(inner), TxnOpResponse::Txn(response)) => puts(inner, response, depth + 1),
            _ => None,
        });
    depths.flatten().min()
}

/// Whether a request cannot add data to the store.
fn adds_no_data(request: &Request) -> bool {
    match request {
        Request::Range(_) | Request::Delete(_) | Request::Compact { .. } => true,
        Request::LeaseRevoke { .. } => true,
        Request::Txn(_) => request.puts().next().is_none(),
        _ => false,
    }
}

fn describe(full: &OutOfSpaceProof<'_>, op: &Op<'_>, more: usize) -> Finding {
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
        .about(&members)
        .again(more);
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

#[derive(Default)]
struct Alarms<'a> {
    /// Responses that show that the NOSPACE alarm was active, in order of time.
    shown: Vec<&'a Op<'a>>,
    /// Requests to clear an alarm that may have taken effect.
    cleared: Vec<&'a Op<'a>>,
}

impl<'a> Alarms<'a> {
    fn of(run: &'a Run<'a>) -> Self {
        let mut alarms = Self::default();
        for op in &run.ops {
            let Request::Maintenance(request) = op.request else {
                continue;
            };
            match (request, op.response()) {
                (MaintenanceRequest::AlarmClear { .. }, _) if op.class != Class::Definite => {
                    alarms.cleared.push(op);
                }
                (MaintenanceRequest::AlarmRaise { corrupt: false, .. }, Some(_)) => {
                    alarms.shown.push(op);
                }
                (MaintenanceRequest::AlarmList, Some(Response::Alarms { alarms: list, .. }))
                    if list.iter().any(|alarm| alarm.ends_with(": Nospace")) =>
                {
                    alarms.shown.push(op);
                }
                _ => {}
            }
        }
        alarms.shown.sort_by_key(|op| op.latest());
        alarms
    }

    fn is_empty(&self) -> bool {
        self.shown.is_empty()
    }

    /// Evidence that the NOSPACE alarm was active throughout a request.
    fn during(&self, op: &Op<'_>) -> Option<OutOfSpaceProof<'a>> {
        let before = self.shown.partition_point(|shown| shown.latest() < op.call);
        let shown = self.shown[..before].last()?;
        let answered = op.ret.unwrap_or(u64::MAX);
        let mut cleared = self.cleared.iter();
        (!cleared.any(|clear| clear.call <= answered && clear.latest() >= shown.call))
            .then_some(OutOfSpaceProof::Alarm(shown))
    }
}

/// The members' database sizes over time, used to tell when a member was over its quota.
#[derive(Default)]
struct Sizes<'a> {
    quota: i64,
    /// Each member's Status responses and database sizes, in order of time.
    by_member: HashMap<&'a str, Vec<(&'a Op<'a>, i64)>>,
    /// The time spans in which each member's database can have shrunk.
    smaller: HashMap<&'a str, Vec<(u64, u64)>>,
}

impl<'a> Sizes<'a> {
    /// Collects the database sizes of the members that reached the quota.
    fn of(run: &'a Run<'a>) -> Self {
        let Some(quota) = run.about.quota else {
            return Self::default();
        };
        let mut sizes = Self {
            quota,
            ..Self::default()
        };
        for op in &run.ops {
            match (op.request, op.response()) {
                (_, Some(Response::Status(status))) => {
                    let by_member = sizes.by_member.entry(op.member).or_default();
                    by_member.push((op, status.db_size));
                }
                (Request::Maintenance(MaintenanceRequest::Defragment), _) => {
                    let smaller = sizes.smaller.entry(op.member).or_default();
                    smaller.push((op.call, op.latest()));
                }
                _ => {}
            }
        }
        for process in run.processes() {
            let smaller = sizes.smaller.entry(&process.member).or_default();
            smaller.push((process.at, process.at));
        }
        let over = |by_member: &Vec<(_, i64)>| by_member.iter().any(|(_, size)| *size >= quota);
        sizes.by_member.retain(|_, by_member| over(by_member));
        for by_member in sizes.by_member.values_mut() {
            by_member.sort_by_key(|(op, _)| op.latest());
        }
        sizes
    }

    fn is_empty(&self) -> bool {
        self.by_member.is_empty()
    }

    /// Evidence that a member's database was over the quota throughout a request: Status reported it over the quota
    /// both before and after the request, and nothing shrank it in between.
    fn during(&self, op: &Op<'_>) -> Option<OutOfSpaceProof<'a>> {
        let by_member = self.by_member.get(op.member)?;
        let answered = op.ret?;
        let (before, after) =
            by_member.split_at(by_member.partition_point(|(status, _)| status.latest() < op.call));
        let (shown, size) = before.last()?;
        let (next, then) = after.iter().find(|(status, _)| status.call > answered)?;
        let mut smaller = self.smaller.get(op.member).into_iter().flatten();
        let whole = !smaller.any(|(from, to)| *from <= next.latest() && *to >= shown.call);
        (whole && (*size).min(*then) >= self.quota)
            .then_some(OutOfSpaceProof::Size(shown, *size, self.quota))
    }
}
