//! Lease: a lease lives as long as its TTL, ends soon after, and stays gone.
//!
//! Source: etcd's API guide: a lease is kept alive by its owner; the cluster revokes it once its time to
//! live is over, and its keys go with it. (That they go at one revision, linearizability covers.) Evidence:
//! answers to grants, renewals, revocations and questions for the time left, and keys that reads show with
//! their lease.
//!
//! * Headers of renewals are a member's own, so real time alone decides: a client that asks after a lease was
//!   revoked, or was found gone, must find it gone. Unless it was granted again: a grant that can have taken
//!   effect meanwhile excuses every answer that came after the grant was asked for.
//! * A lease ends no sooner than its last renewal was sent, and the time that its answer granted.
//! * It ends within a bound once that is over, which starts anew with each leader and counts only while the
//!   store takes writes. Where there are more than a thousand leases, etcd spreads their ends.

use std::collections::{HashMap, HashSet};

use api::errors::is_lease_not_found;

use super::findings::{Findings, Found};
use super::served::Served;
use crate::history::words::{count, ms};
use crate::history::{Bytes, Outcome, Request, Response};
use crate::run::{Class, Op, Run};
use crate::verdict::{Finding, FindingKind};

pub(super) fn judge(run: &Run<'_>) -> Found {
    let leases = leases(run);
    let with_grants = leases.values().filter(|lease| !lease.granted.is_empty());
    if with_grants.count() == 0 {
        return Found::NotRun("nobody asked for a lease in this run");
    }
    let served = Served::of(run, None, run.ops.iter().filter(|op| op.request.writes()));
    let spread = spread(leases.len());
    let mut asked = 0;
    let mut alive = Vec::new();
    let mut early = Vec::new();
    let mut late = Vec::new();
    let mut untrue = Vec::new();
    for lease in leases.values() {
        for op in lease.asked.iter().chain(&lease.renewed).copied() {
            let Some(gone) = lease.gone_before(op) else {
                continue;
            };
            asked += 1;
            if time_left(op) > 0 && !lease.granted_again(gone, op) {
                alive.push((gone, op));
            }
        }
        asked += lease.gone.len();
        early.extend(lease.ended_early());
        late.extend(lease.outlived(&served, spread));
        untrue.extend(lease.untrue(spread + run.about.election_seconds));
    }

    let mut findings = Findings::default();
    alive.sort_by_key(|(_, op)| (op.call, op.id));
    for (kind, renewal) in [
        (FindingKind::RenewedWhenGone, true),
        (FindingKind::ShownWhenGone, false),
    ] {
        let mut of_kind = alive.iter().filter(|(_, op)| renews(op) == renewal);
        if let Some((gone, op)) = of_kind.next() {
            findings.broken(kind, still_alive(gone, op, of_kind.count()));
        }
    }
    if let Some((renewal, gone)) = early.iter().min_by_key(|(_, gone)| answered(gone)) {
        findings.broken(
            FindingKind::EndedEarly,
            found_early(renewal, gone, early.len() - 1),
        );
    }
    if let Some((last, op, by)) = late.iter().min_by_key(|(_, op, _)| op.call) {
        findings.broken(
            FindingKind::Outlived,
            found_late(last, op, *by, late.len() - 1),
        );
    }
    if let Some((op, why)) = untrue.iter().min_by_key(|(op, _)| op.call) {
        findings.broken(
            FindingKind::UntrueTimeLeft,
            found_untrue(op, why, untrue.len() - 1),
        );
    }
    let holds = format!(
        "{} lived as long as was granted, and no longer; {} for leases that were gone got that response",
        count(leases.len(), "lease"),
        count(asked, "question"),
    );
    let figures = [
        ("leases", leases.len() as u64),
        ("asked_when_gone", asked as u64),
    ];
    findings.found(holds, &figures)
}

impl<'a> Lease<'a> {
    /// The last answer before this was asked that it is gone for good.
    fn gone_before(&self, op: &Op<'_>) -> Option<&'a Op<'a>> {
        let revoked = self.revoked.iter().filter(|one| one.class == Class::Ok);
        let gone = revoked.chain(&self.gone).copied();
        gone.filter(|gone| answered(gone) < op.call)
            .max_by_key(|gone| gone.call)
    }

    /// Whether the lease may have been granted after it was gone and before this was answered.
    fn granted_again(&self, gone: &Op<'_>, op: &Op<'_>) -> bool {
        let doubtful = self.doubtful(grants);
        let mut granted = self.granted.iter().copied().chain(doubtful);
        granted.any(|grant| grant.latest() >= gone.call && grant.call <= op.latest())
    }

    /// Those of some kind among the requests that are left out.
    fn doubtful(&self, is_of_kind: fn(&Request) -> bool) -> impl Iterator<Item = &'a Op<'a>> {
        let all = self.left_out.iter().copied();
        all.filter(move |op| is_of_kind(op.request))
    }
}

/// Seconds, none for a lease that is gone.
fn time_left(op: &Op<'_>) -> i64 {
    match op.response() {
        Some(Response::LeaseKeepAlive { ttl, .. }) => *ttl,
        // The last second counts: -1 is what says that a lease is gone.
        Some(Response::LeaseTimeToLive { ttl, .. }) => ttl + 1,
        _ => 0,
    }
}

fn grants(request: &Request) -> bool {
    matches!(request, Request::LeaseGrant { .. })
}

fn revokes(request: &Request) -> bool {
    matches!(request, Request::LeaseRevoke { .. })
}

fn renews(op: &Op<'_>) -> bool {
    matches!(op.request, Request::LeaseKeepAlive { .. })
}

#[derive(Default)]
struct Lease<'a> {
    /// Grants that can have taken effect.
    granted: Vec<&'a Op<'a>>,
    /// Grants, renewals and revocations that are left out of the order of all operations. They prove nothing, and may
    /// have taken effect.
    left_out: Vec<&'a Op<'a>>,
    renewed: Vec<&'a Op<'a>>,
    revoked: Vec<&'a Op<'a>>,
    /// Answers that it is gone, of those who would have changed it: keep-alives and revocations.
    gone: Vec<&'a Op<'a>>,
    /// Answers to questions for the time left.
    asked: Vec<&'a Op<'a>>,
    /// The last linearizable read that showed one of its keys.
    shown: Option<&'a Op<'a>>,
    /// Keys that may have been put with it.
    keys: HashSet<&'a Bytes>,
}

fn leases<'a>(run: &'a Run<'a>) -> HashMap<i64, Lease<'a>> {
    let mut leases: HashMap<i64, Lease<'a>> = HashMap::new();
    for op in &run.ops {
        let may_have = op.class != Class::Definite;
        if may_have {
            for put in op.request.puts().filter(|put| put.lease != 0) {
                leases.entry(put.lease).or_default().keys.insert(&put.key);
            }
        }
        // What fits no order may have been done all the same.
        if run.left_out.contains(op.id) {
            if let Request::LeaseGrant { id, .. }
            | Request::LeaseKeepAlive { id }
            | Request::LeaseRevoke { id } = op.request
                && may_have
            {
                leases.entry(*id).or_default().left_out.push(op);
            }
            continue;
        }
        match (op.request, op.response()) {
            // Where the store chose the id, only the answer has it.
            (Request::LeaseGrant { .. }, Some(Response::LeaseGrant { id, .. })) => {
                leases.entry(*id).or_default().granted.push(op);
            }
            (Request::LeaseGrant { id, .. }, _) if may_have => {
                leases.entry(*id).or_default().granted.push(op);
            }
            (Request::LeaseRevoke { id }, _) if may_have => {
                leases.entry(*id).or_default().revoked.push(op);
            }
            (Request::LeaseRevoke { id }, _) if op.outcome.is_some_and(says_gone) => {
                leases.entry(*id).or_default().gone.push(op);
            }
            (Request::LeaseKeepAlive { id }, Some(Response::LeaseKeepAlive { ttl: ..=0, .. })) => {
                leases.entry(*id).or_default().gone.push(op);
            }
            (Request::LeaseKeepAlive { id }, _) if may_have => {
                leases.entry(*id).or_default().renewed.push(op);
            }
            (Request::LeaseTimeToLive { id }, Some(_)) => {
                leases.entry(*id).or_default().asked.push(op);
            }
            (Request::Range(range), Some(Response::Range(answer)))
                if !range.serializable && range.revision <= 0 =>
            {
                for kv in answer.kvs.iter().filter(|kv| kv.lease != 0) {
                    let shown = &mut leases.entry(kv.lease).or_default().shown;
                    if shown.is_none_or(|before| before.call < op.call) {
                        *shown = Some(op);
                    }
                }
            }
            _ => {}
        }
    }
    leases
}

fn says_gone(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Ok { .. } => false,
        Outcome::Error { code, message, .. } => is_lease_not_found(*code, message),
    }
}

/// Seconds that an answer to a grant or keep-alive grants from when it was sent on.
fn granted_seconds(op: &Op<'_>) -> Option<u64> {
    match op.response()? {
        Response::LeaseGrant { ttl, .. } | Response::LeaseKeepAlive { ttl, .. } => {
            u64::try_from(*ttl).ok()
        }
        _ => None,
    }
}

fn answered(op: &Op<'_>) -> u64 {
    op.ret.unwrap_or(u64::MAX)
}

const SECOND: u64 = 1_000_000_000;

/// So many seconds in which the store took writes may pass between the end of a lease's time and that of
/// the lease. etcd looks twice a second, and tries again after three where a revocation failed.
const LATE_MAX: u64 = 5;

/// Seconds by which so many leases may end later: etcd ends no more than a thousand per second, and where there are
/// that many, a new leader gives some of them more time, so that 750 end in each.
fn spread(leases: usize) -> u64 {
    match leases {
        ..1_000 => 0,
        many => many as u64 / 750 + 1,
    }
}

impl<'a> Lease<'a> {
    /// The first answer that it is gone, though an earlier one granted more time and nobody revoked it:
    /// the renewal and the answer. The time left is asked of the leader, which may know less than the
    /// one that answers a grant: it counts only where nobody else can be meant.
    fn ended_early(&self) -> Option<(&'a Op<'a>, &'a Op<'a>)> {
        let deadlines = self.granted.iter().chain(&self.renewed);
        let deadlines: Vec<_> = deadlines
            .filter_map(|op| Some((*op, op.call + granted_seconds(op)? * SECOND)))
            .collect();
        let mut gone: Vec<_> = self.gone.clone();
        gone.sort_by_key(|op| answered(op));
        gone.into_iter().find_map(|gone| {
            let mut revoked = self.revoked.iter().copied().chain(self.doubtful(revokes));
            if revoked.any(|one| one.call <= answered(gone)) {
                return None;
            }
            let deadlines = deadlines.iter();
            deadlines
                .filter(|(renewal, until)| renewal.latest() < gone.call && answered(gone) < *until)
                .map(|(renewal, _)| (*renewal, gone))
                .next()
        })
    }

    /// A request that shows it alive long after its time was over: the last that gave it time, the one
    /// that shows it, and how many seconds it was late. Changes of the leader start every lease anew, so
    /// both are of one term of Raft.
    fn outlived(&self, served: &Served, spread: u64) -> Option<(&'a Op<'a>, &'a Op<'a>, u64)> {
        let revocations = self.revoked.iter().filter(|op| op.class == Class::Ok);
        let alive = revocations.copied().chain(self.shown);
        let late = alive.filter_map(|alive| {
            let mut doubtful = self.doubtful(|request| !revokes(request));
            if doubtful.any(|op| op.call < answered(alive)) {
                return None;
            }
            let before = self.granted.iter().chain(&self.renewed);
            let last = before
                .filter(|op| op.call < answered(alive))
                .max_by_key(|op| op.latest())?;
            let seconds = self
                .granted
                .iter()
                .filter_map(|op| granted_seconds(op))
                .max()?;
            let due = last.latest().checked_add(seconds * SECOND)?;
            let late = served.between(due, alive.call);
            let same_leader = term(last)? == term(alive)?;
            (due < alive.call && late >= LATE_MAX + spread && same_leader)
                .then_some((*last, alive, late))
        });
        late.min_by_key(|(_, alive, _)| alive.call)
    }

    /// An answer about the time left that cannot be, and why. `extra` is what a new leader may have added.
    fn untrue(&self, extra: u64) -> Option<(&'a Op<'a>, String)> {
        let granted = self.granted.iter().filter_map(|op| granted_seconds(op));
        let granted: Vec<_> = granted.collect();
        let mut asked = self.asked.iter();
        asked.find_map(|op| {
            let Some(Response::LeaseTimeToLive {
                ttl,
                granted_ttl,
                keys,
                ..
            }) = op.response()
            else {
                return None;
            };
            let most = granted_ttl.saturating_add_unsigned(extra);
            let why = if *ttl > most && *ttl >= 0 {
                format!("{ttl} of {granted_ttl} seconds are left")
            } else if *ttl >= 0
                && granted.len() == self.granted.len()
                && !granted.is_empty()
                && self.doubtful(grants).next().is_none()
                && !granted.contains(&granted_ttl.unsigned_abs())
            {
                format!("it was granted for {granted_ttl} seconds")
            } else {
                let key = keys.iter().find(|key| !self.keys.contains(key))?;
                format!("it has the key {key}, which nobody ever put with it")
            };
            Some((*op, why))
        })
    }
}

fn term(op: &Op<'_>) -> Option<u64> {
    let term = op.response()?.header()?.raft_term;
    (term > 0).then_some(term)
}

fn id(op: &Op<'_>) -> String {
    match (op.request, op.response()) {
        (_, Some(Response::LeaseGrant { id, .. })) => format!("{id:x}"),
        (
            Request::LeaseGrant { id, .. }
            | Request::LeaseRevoke { id }
            | Request::LeaseKeepAlive { id }
            | Request::LeaseTimeToLive { id },
            _,
        ) => format!("{id:x}"),
        _ => String::new(),
    }
}

fn finding(title: String, explanation: Vec<String>, ops: &[&Op<'_>], more: usize) -> Finding {
    let mut members: Vec<_> = ops.iter().map(|op| op.member).collect();
    members.dedup();
    let found = Finding::new(title, explanation)
        .citing(ops.iter().map(|op| op.id))
        .about(&members)
        .again(more);
    let at = ops.last().map(|op| answered(op));
    Finding { at, ..found }
}

fn found_early(renewal: &Op<'_>, gone: &Op<'_>, more: usize) -> Finding {
    let seconds = granted_seconds(renewal).unwrap_or_default();
    let left = (renewal.call + seconds * SECOND).saturating_sub(answered(gone));
    let (id, left, member) = (id(renewal), ms(left), gone.member);
    let title = format!("lease {id} ended at least {left} early, as {member} says");
    let explanation = vec![
        format!(
            "The {} was sent to {} at {}, and the answer granted {} from then on.",
            renewal.name(),
            renewal.member,
            ms(renewal.call),
            count(seconds as usize, "second"),
        ),
        format!(
            "The {} was answered by {member} at {}: there is no such lease.",
            gone.name(),
            ms(answered(gone)),
        ),
    ];
    finding(title, explanation, &[renewal, gone], more).by_rule(
        "Nobody asked for its end. Keys of a living client are gone: locks, leaders, service records.",
    )
}

fn found_late(last: &Op<'_>, alive: &Op<'_>, late: u64, more: usize) -> Finding {
    let shows = match alive.request {
        Request::LeaseRevoke { .. } => "found it there to be revoked",
        _ => "was shown a key of it",
    };
    let seconds = count(late as usize, "second");
    let title = format!(
        "lease {} was still there {seconds} after its time was over",
        id(last)
    );
    let explanation = vec![
        format!(
            "The {} was the last that can have given it time, and was answered at {}.",
            last.name(),
            ms(answered(last)),
        ),
        format!(
            "The {} was sent to {} at {} and {shows}.",
            alive.name(),
            alive.member,
            ms(alive.call),
        ),
    ];
    finding(title, explanation, &[last, alive], more)
        .by_rule(format!(
            "Since its time was over the store took writes in {late} different seconds, under one leader. \
             {LATE_MAX} are the bound."
        ))
        .because("Keys of clients that are gone stay: locks that nobody can take, services that nobody serves.")
}

fn found_untrue(asked: &Op<'_>, why: &str, more: usize) -> Finding {
    let title = format!("{} says of lease {} that {why}", asked.member, id(asked));
    let (name, at) = (asked.name(), ms(answered(asked)));
    let explanation = vec![format!("The {name} was answered so at {at}.")];
    finding(title, explanation, &[asked], more)
}

fn still_alive(gone: &Op<'_>, op: &Op<'_>, more: usize) -> Finding {
    let (done, left) = match op.response() {
        Some(Response::LeaseTimeToLive { ttl, .. }) => ("shown as alive", ttl.unsigned_abs()),
        _ => ("renewed", granted_seconds(op).unwrap_or_default()),
    };
    let (id, member, other) = (id(gone), op.member, gone.member);
    let (after, reply) = match gone.request {
        Request::LeaseRevoke { .. } if gone.class == Class::Ok => (
            format!("its revocation through {other} was acknowledged"),
            "answered",
        ),
        _ => (
            format!("it was found gone through {other}"),
            "reported as not found",
        ),
    };
    let title = format!("lease {id} was {done} through {member} after {after}");
    let explanation = vec![
        format!(
            "The {} was sent to {other} at {} and {reply} at {}: the lease was gone.",
            gone.name(),
            ms(gone.call),
            ms(answered(gone)),
        ),
        format!(
            "The {} was sent to {member} {} later, at {}, and the response gave the lease {}.",
            op.name(),
            ms(op.call - answered(gone)),
            ms(op.call),
            count(left as usize, "second"),
        ),
    ];
    finding(title, explanation, &[gone, op], more).by_rule(
        "Nobody granted it again in between. Its keys are gone, and its owner goes on as if it held them.",
    )
}
