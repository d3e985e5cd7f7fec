//! Quota: a store that is out of space takes nothing more, and lets everything else through.
//!
//! Source: etcd's maintenance guide, "Space quota": once a member is over its quota it raises an alarm
//! for the whole cluster, which then serves reads and deletes alone until there is room and the alarm is
//! taken back. Evidence: acknowledged alarms, and lists of alarms that show one; both go through the log. From
//! then until somebody asks to take an alarm back, whatever is sent comes after it in the log. A member whose
//! database is over the quota, by its own account, takes nothing more either: before there is an alarm, too.
//! That writes work again afterwards, `live` covers.

use std::collections::HashMap;

use api::errors::is_no_space;

use super::findings::{Findings, Found};
use crate::history::words::{count, ms};
use crate::history::{
    MaintenanceRequest, Outcome, Request, Response, TxnOp, TxnOpResponse, TxnRequest, TxnResponse,
};
use crate::run::{Class, Op, Run};
use crate::verdict::{Finding, FindingKind};

pub(super) fn judge(run: &Run<'_>) -> Found {
    let alarms = Alarms::of(run);
    let sizes = Sizes::of(run);
    let is_rejected = |op: &Op<'_>| matches!(op.outcome, Some(Outcome::Error { code, message, .. }) if is_no_space(*code, message));
    if alarms.are_none() && sizes.are_none() && !run.ops.iter().any(is_rejected) {
        return Found::NotRun("the store was not out of space in this run");
    }
    let mut findings = Findings::default();
    let mut judged = 0;
    let mut wrong: Vec<(FindingKind, Full<'_>, &Op<'_>, usize)> = Vec::new();
    for op in &run.ops {
        let what = match &op.outcome {
            Some(Outcome::Ok { response }) => match adds(op.request, response) {
                None => continue,
                Some(what) => Some(what),
            },
            _ if is_rejected(op) => frees(op.request).then_some(FindingKind::Refused),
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
                    // An alarm is what everybody knows.
                    if matches!((&*shown, &full), (Full::Size(..), Full::Alarm(_))) {
                        (*shown, *first) = (full, op);
                    }
                }
                None => wrong.push((what, full, op, 1)),
            }
        }
    }
    for (what, full, op, times) in wrong {
        findings.broken(what, describe(&full, op, times - 1));
    }
    findings.judged(judged, "request");
    let holds = format!(
        "{} refused while the store was out of space, and nothing else was",
        count(judged, "write")
    );
    findings.found(holds, &[("judged", judged as u64)])
}

/// Whether a request that was answered so put data into the store, and by which way.
fn adds(request: &Request, response: &Response) -> Option<FindingKind> {
    match (request, response) {
        (Request::Put(_), _) => Some(FindingKind::Added),
        (Request::LeaseGrant { .. }, _) => Some(FindingKind::LeaseGranted),
        (Request::Txn(txn), Response::Txn(answer)) => match puts(txn, answer, 0)? {
            0 => Some(FindingKind::Added),
            _ => Some(FindingKind::AddedByNestedTxn),
        },
        _ => None,
    }
}

/// How deep in a transaction the least deep put is, of the branches that were taken.
fn puts(txn: &TxnRequest, answer: &TxnResponse, depth: usize) -> Option<usize> {
    let depths = txn
        .taken(answer)
        .iter()
        .zip(&answer.responses)
        .map(|each| match each {
            (TxnOp::Put(_), _) => Some(depth),
            (TxnOp::Txn(inner), TxnOpResponse::Txn(answer)) => puts(inner, answer, depth + 1),
            _ => None,
        });
    depths.flatten().min()
}

/// Whether a request can put nothing into the store.
fn frees(request: &Request) -> bool {
    match request {
        Request::Range(_) | Request::Delete(_) | Request::Compact { .. } => true,
        Request::LeaseRevoke { .. } => true,
        Request::Txn(_) => request.puts().next().is_none(),
        _ => false,
    }
}

fn describe(full: &Full<'_>, op: &Op<'_>, more: usize) -> Finding {
    let (did, how, why) = match op.class {
        Class::Ok => (
            "took",
            "acknowledged",
            "It goes on growing until its disk is full, or it is too large to be compacted in time.",
        ),
        _ => (
            "refused",
            "refused for want of space",
            "It adds nothing. Whoever wants to read, or to make room, is locked out.",
        ),
    };
    let (member, kind, shown) = (op.member, op.request.kind(), full.shown());
    let (name, sent, answered) = (op.name(), ms(op.call), ms(op.ret.unwrap_or(u64::MAX)));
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

enum Full<'a> {
    /// This answer shows an alarm.
    Alarm(&'a Op<'a>),
    /// By this answer the member's database had so many bytes, and may have so many.
    Size(&'a Op<'a>, i64, i64),
}

impl<'a> Full<'a> {
    /// The answer that shows it.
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

    /// The sentence that proves it.
    fn describe(&self) -> String {
        let shown = self.shown();
        let why = match self {
            Self::Alarm(_) => {
                "there was an alarm for want of space, and nobody had asked to take it back"
                    .to_owned()
            }
            Self::Size(_, size, quota) => {
                format!("its database had {size} bytes, and the quota is {quota}")
            }
        };
        let (name, member, at) = (shown.name(), shown.member, ms(shown.latest()));
        format!("The {name} was answered by {member} at {at}: {why}.")
    }
}

/// When there was an alarm for certain.
#[derive(Default)]
struct Alarms<'a> {
    /// Answers that show it, by their time.
    shown: Vec<&'a Op<'a>>,
    /// Requests to take one back that can have been done.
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

    fn are_none(&self) -> bool {
        self.shown.is_empty()
    }

    /// What shows that there was one all the time from a request to its answer.
    fn during(&self, op: &Op<'_>) -> Option<Full<'a>> {
        let before = self.shown.partition_point(|shown| shown.latest() < op.call);
        let shown = self.shown[..before].last()?;
        let answered = op.ret.unwrap_or(u64::MAX);
        let mut cleared = self.cleared.iter();
        (!cleared.any(|clear| clear.call <= answered && clear.latest() >= shown.call))
            .then_some(Full::Alarm(shown))
    }
}

/// When members' databases were over the quota.
#[derive(Default)]
struct Sizes<'a> {
    quota: i64,
    /// Answers with each member's size, by their time.
    by_member: HashMap<&'a str, Vec<(&'a Op<'a>, i64)>>,
    /// From when to when each member's database can have become smaller.
    smaller: HashMap<&'a str, Vec<(u64, u64)>>,
}

impl<'a> Sizes<'a> {
    /// Of a run with a quota in which one was over it.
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

    fn are_none(&self) -> bool {
        self.by_member.is_empty()
    }

    /// What shows that the member asked was over its quota from the request to the answer: it was before
    /// and after, and nothing made its database smaller in between.
    fn during(&self, op: &Op<'_>) -> Option<Full<'a>> {
        let by_member = self.by_member.get(op.member)?;
        let answered = op.ret?;
        let (before, after) =
            by_member.split_at(by_member.partition_point(|(one, _)| one.latest() < op.call));
        let (shown, size) = before.last()?;
        let (next, then) = after.iter().find(|(one, _)| one.call > answered)?;
        let mut smaller = self.smaller.get(op.member).into_iter().flatten();
        let whole = !smaller.any(|(from, to)| *from <= next.latest() && *to >= shown.call);
        (whole && (*size).min(*then) >= self.quota).then_some(Full::Size(shown, *size, self.quota))
    }
}
