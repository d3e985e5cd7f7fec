//! Lease: a lease lasts for its TTL, expires soon after, and stays gone.
//!
//! Source: etcd's API guide. A lease's owner keeps it alive; when its TTL passes, the cluster revokes it and deletes
//! its keys. (The linearizability check verifies that they are deleted at one revision.) Evidence: responses to grants,
//! renewals, revocations and TimeToLive requests, and the leases of keys that reads return.
//!
//! * A renewal's header has only the member's local revision, so the check uses real time. A request sent after a lease
//!   was revoked or found gone must find it gone, unless a grant of the same ID can have taken effect in between.
//! * A lease does not expire before the granted TTL has passed since its last renewal was sent.
//! * It expires soon after that: see [`expiry`].

mod by_key;
mod expiry;

use std::collections::{BTreeMap, HashSet};

use api::errors::is_lease_not_found;

use self::expiry::{Deadlines, Expiry, Sighting};
use super::findings::{CheckResult, Findings};
use crate::history::words::{count, ms, timestamp};
use crate::history::{Bytes, Outcome, Purpose, Request, Response};
use crate::run::{Class, Op, Run};
use crate::verdict::{Finding, FindingKind};

pub(super) fn judge(run: &Run<'_>) -> CheckResult {
    if run.about.differences.expiry_by_key {
        return by_key::judge(run);
    }
    let leases = leases(run);
    let with_grants = leases.values().filter(|lease| !lease.granted.is_empty());
    if with_grants.count() == 0 {
        return CheckResult::NotRun("no lease was requested in this run");
    }
    let extra = spread(leases.len()) + run.about.election_seconds;
    let mut asked = 0;
    let mut alive = Vec::new();
    let mut early = Vec::new();
    let mut invalid_ttl = Vec::new();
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
        invalid_ttl.extend(lease.invalid_ttl(extra));
        invalid_ttl.extend(lease.overlong_renewal(extra));
    }

    let mut findings = Findings::default();
    alive.sort_by_key(|(_, op)| (op.call, op.id));
    for (kind, renewal) in [
        (FindingKind::RenewedWhenGone, true),
        (FindingKind::ShownWhenGone, false),
    ] {
        let mut of_kind = alive.iter().filter(|(_, op)| renews(op) == renewal);
        if let Some((gone, op)) = of_kind.next() {
            findings.add_violation(kind, still_alive(gone, op, of_kind.count()));
        }
    }
    if let Some((renewal, gone)) = early.iter().min_by_key(|(_, gone)| response_time(gone)) {
        findings.add_violation(
            FindingKind::EndedEarly,
            ended_early_finding(renewal, gone, early.len() - 1),
        );
    }
    let expired = judge_expiry(run, &leases, &mut findings);
    if let Some((op, why)) = invalid_ttl.iter().min_by_key(|(op, _)| op.call) {
        findings.add_violation(
            FindingKind::UntrueTimeLeft,
            invalid_ttl_finding(op, why, invalid_ttl.len() - 1),
        );
    }
    let observed = leases.values().filter(|lease| lease.was_observed()).count();
    findings.judged(observed, "lease");
    findings.judged(expired, "lease expiration");
    let is_list = |op: &&Op<'_>| matches!(op.request, Request::LeaseList) && op.class == Class::Ok;
    let lists = run.traffic().iter().filter(is_list).count();
    findings.not_judged(lists, "lease list", "a member's list may be stale");
    let holds = format!(
        "none of {} ended early; {expired} expired, and none was seen overdue; {} for expired or revoked leases found them gone",
        count(observed, "lease"),
        count(asked, "request"),
    );
    let figures = [
        ("leases", leases.len() as u64),
        ("asked_when_gone", asked as u64),
    ];
    findings.finish(holds, &figures)
}

/// Judges the expiry of every lease that was granted. Returns the number of leases that expired.
fn judge_expiry(run: &Run<'_>, leases: &Leases<'_>, findings: &mut Findings) -> usize {
    let deadlines = Deadlines::of(run, leases.len());
    let (mut expired, mut excused, mut late) = (0, 0, Vec::new());
    for lease in leases.values().filter(|lease| !lease.granted.is_empty()) {
        match deadlines.judge(lease) {
            Expiry::Expired => expired += 1,
            Expiry::Excused => excused += 1,
            Expiry::Late(finding) => late.push(*finding),
            Expiry::NotJudged(why) => findings.not_judged(1, "lease expiration", why),
        }
    }
    let why = "elections or outages kept postponing the deadline";
    findings.not_judged(excused, "lease expiration", why);
    let more = late.len().saturating_sub(1);
    if let Some(first) = late.into_iter().min_by_key(|finding| finding.at) {
        findings.add_violation(FindingKind::Outlived, first.again(more));
    } else if excused > 0 && expired == 0 {
        let overdue = count(excused, "lease");
        let title = format!("no lease expired, and {overdue} outlived the TTL, but {why}");
        findings.inconclusive(Finding::new(title, vec![]));
    }
    expired
}

impl<'a> Lease<'a> {
    /// Whether any response after the grant says something about the lease.
    fn was_observed(&self) -> bool {
        let is_unseen = self.sightings.is_empty() && self.gone.is_empty() && self.asked.is_empty();
        !self.granted.is_empty() && !is_unseen
    }

    /// Whether the lease was found gone after its grant, when no request can have revoked it.
    fn has_expired(&self) -> bool {
        let revocations = self.revoked.iter().copied().chain(self.doubtful(revokes));
        let revoked = revocations.map(|op| op.call).min().unwrap_or(u64::MAX);
        let granted = self.granted.iter().map(|op| op.latest()).min();
        let mut gone = self.gone.iter();
        gone.any(|op| granted.is_some_and(|at| at < op.call) && response_time(op) < revoked)
    }

    /// The last response that showed the lease to be gone before `op` was sent.
    fn gone_before(&self, op: &Op<'_>) -> Option<&'a Op<'a>> {
        let revoked = self
            .revoked
            .iter()
            .filter(|revocation| revocation.class == Class::Ok);
        let gone = revoked.chain(&self.gone).copied();
        gone.filter(|gone| response_time(gone) < op.call)
            .max_by_key(|gone| gone.call)
    }

    /// Whether the lease may have been granted again after `gone` showed that it no longer existed, and before `op`
    /// returned.
    fn granted_again(&self, gone: &Op<'_>, op: &Op<'_>) -> bool {
        let doubtful = self.doubtful(grants);
        let mut granted = self.granted.iter().copied().chain(doubtful);
        granted.any(|grant| grant.latest() >= gone.call && grant.call <= op.latest())
    }

    /// The lease requests of one kind whose responses the linearizability check found invalid, and which are therefore
    /// not evidence.
    fn doubtful(&self, is_of_kind: fn(&Request) -> bool) -> impl Iterator<Item = &'a Op<'a>> {
        let all = self.left_out.iter().copied();
        all.filter(move |op| is_of_kind(op.request))
    }
}

/// The remaining TTL in seconds; 0 if the lease is gone.
fn time_left(op: &Op<'_>) -> i64 {
    match op.response() {
        Some(Response::LeaseKeepAlive { ttl, .. }) => *ttl,
        // A TTL of 0 is the lease's last second; only -1 means that it is gone.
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
    /// Grants, renewals and revocations that the linearizability check excluded. They prove nothing, but may have taken
    /// effect.
    left_out: Vec<&'a Op<'a>>,
    renewed: Vec<&'a Op<'a>>,
    revoked: Vec<&'a Op<'a>>,
    /// Keep-alives and revocations that did not find the lease.
    gone: Vec<&'a Op<'a>>,
    asked: Vec<&'a Op<'a>>,
    /// Responses that prove that the lease still existed at some time.
    sightings: Vec<Sighting<'a>>,
    /// Keys that may have been attached to the lease.
    keys: HashSet<&'a Bytes>,
}

type Leases<'a> = BTreeMap<i64, Lease<'a>>;

fn leases<'a>(run: &'a Run<'a>) -> Leases<'a> {
    let mut leases = Leases::new();
    for op in &run.ops {
        let may_have = op.class != Class::Definite;
        if may_have {
            for put in op.request.puts().filter(|put| put.lease != 0) {
                leases.entry(put.lease).or_default().keys.insert(&put.key);
            }
        }
        // An operation that fits no order may still have taken effect.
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
            // If the store chose the ID, only the response has it.
            (Request::LeaseGrant { .. }, Some(Response::LeaseGrant { id, .. })) => {
                leases.entry(*id).or_default().granted.push(op);
            }
            (Request::LeaseGrant { id, .. }, _) if may_have => {
                leases.entry(*id).or_default().granted.push(op);
            }
            (Request::LeaseRevoke { id }, _) if may_have => {
                leases.entry(*id).or_default().revoked.push(op);
            }
            (Request::LeaseRevoke { id }, _) if op.outcome.is_some_and(is_not_found) => {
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
            _ => {}
        }
    }
    add_sightings(run, &mut leases);
    leases
}

/// Collects the responses that prove that a lease still existed. A remaining TTL in a TimeToLive response is not proof,
/// because a deposed leader may report it.
fn add_sightings<'a>(run: &'a Run<'a>, leases: &mut Leases<'a>) {
    let mut barrier: Option<&Op<'_>> = None;
    for op in run.ops.iter().filter(|op| !run.left_out.contains(op.id)) {
        let mut add = |id: i64, at: u64| {
            if let Some(lease) = leases.get_mut(&id) {
                lease.sightings.push(Sighting { op, at });
            }
        };
        match (op.request, op.response()) {
            (Request::LeaseRevoke { id }, Some(_))
            | (Request::LeaseKeepAlive { id }, Some(Response::LeaseKeepAlive { ttl: 1.., .. })) => {
                add(*id, op.call);
            }
            (Request::Put(put), Some(_)) => {
                if put.lease != 0 {
                    add(put.lease, op.call);
                }
                if op.purpose == Some(Purpose::WindDown) {
                    barrier = Some(op);
                }
            }
            (Request::Range(range), Some(Response::Range(response)))
                if !range.serializable && range.revision <= 0 =>
            {
                let leased = response.kvs.iter().filter(|kv| kv.lease != 0);
                leased.for_each(|kv| add(kv.lease, op.call));
            }
            // A member lists leases from its local state, which includes the last put that it acknowledged.
            (Request::LeaseList, Some(Response::Leases { leases: listed, .. })) => {
                let is_before = |put: &&Op<'_>| put.member == op.member && put.latest() <= op.call;
                let Some(put) = barrier.filter(is_before) else {
                    continue;
                };
                let ids = listed.iter().map(|id| u64::from_str_radix(id, 16));
                ids.flatten().for_each(|id| add(id as i64, put.call));
            }
            _ => {}
        }
    }
}

fn is_not_found(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Ok { .. } => false,
        Outcome::Error { code, message, .. } => is_lease_not_found(*code, message),
    }
}

/// The TTL in seconds that a grant or keep-alive returned. It counts from when the request was sent.
fn granted_seconds(op: &Op<'_>) -> Option<u64> {
    match op.response()? {
        Response::LeaseGrant { ttl, .. } | Response::LeaseKeepAlive { ttl, .. } => {
            u64::try_from(*ttl).ok()
        }
        _ => None,
    }
}

fn response_time(op: &Op<'_>) -> u64 {
    op.ret.unwrap_or(u64::MAX)
}

const SECOND: u64 = 1_000_000_000;

/// The extra seconds that etcd may need to expire this many leases. It revokes at most 1,000 per second, and a new
/// leader with more leases than that extends some of them so that 750 expire per second.
fn spread(leases: usize) -> u64 {
    match leases {
        ..1_000 => 0,
        many => many as u64 / 750 + 1,
    }
}

impl<'a> Lease<'a> {
    /// Finds evidence that the lease expired early: a "lease not found" response that arrived before the TTL had
    /// passed, although no revocation had been sent. Returns the grant or renewal that started the TTL, and that
    /// response.
    ///
    /// TimeToLive responses are not used: they come from the leader, which may not have applied a grant that another
    /// member acknowledged.
    fn ended_early(&self) -> Option<(&'a Op<'a>, &'a Op<'a>)> {
        let deadlines = self.granted.iter().chain(&self.renewed);
        let deadlines: Vec<_> = deadlines
            .filter_map(|op| Some((*op, op.call + granted_seconds(op)? * SECOND)))
            .collect();
        let mut gone: Vec<_> = self.gone.clone();
        gone.sort_by_key(|op| response_time(op));
        gone.into_iter().find_map(|gone| {
            let mut revoked = self.revoked.iter().copied().chain(self.doubtful(revokes));
            if revoked.any(|revocation| revocation.call <= response_time(gone)) {
                return None;
            }
            let deadlines = deadlines.iter();
            deadlines
                .filter(|(renewal, until)| {
                    renewal.latest() < gone.call && response_time(gone) < *until
                })
                .map(|(renewal, _)| (*renewal, gone))
                .next()
        })
    }

    /// Finds an impossible TimeToLive response, with the reason. A new leader may have added `extra` seconds to the
    /// TTL.
    fn invalid_ttl(&self, extra: u64) -> Option<(&'a Op<'a>, String)> {
        let granted = self.granted_ttls();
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
                && !granted.is_empty()
                && !granted.contains(&granted_ttl.unsigned_abs())
            {
                format!("it was granted for {granted_ttl} seconds")
            } else {
                let key = keys.iter().find(|key| !self.keys.contains(key))?;
                format!("it has the key {key}, which no put attached to it")
            };
            Some((*op, why))
        })
    }

    /// Finds a renewal that returned more than the granted TTL and `extra` seconds, with the reason. Less is harmless,
    /// and etcd's gRPC proxy can return the remaining TTL.
    fn overlong_renewal(&self, extra: u64) -> Option<(&'a Op<'a>, String)> {
        let granted = self.granted_ttls().into_iter().max()?;
        self.renewed.iter().find_map(|op| {
            let ttl = granted_seconds(op).filter(|ttl| *ttl > granted.saturating_add(extra))?;
            let why = format!("it was renewed for {ttl} seconds, but granted for {granted}");
            Some((*op, why))
        })
    }

    /// The TTLs that the lease's grants returned, or none if the result of any grant is unknown.
    fn granted_ttls(&self) -> Vec<u64> {
        if self.doubtful(grants).next().is_some() {
            return Vec::new();
        }
        let ttls = self.granted.iter().map(|op| granted_seconds(op));
        Option::from_iter(ttls).unwrap_or_default()
    }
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
    let at = ops.last().map(|op| response_time(op));
    Finding { at, ..found }
}

fn ended_early_finding(renewal: &Op<'_>, gone: &Op<'_>, more: usize) -> Finding {
    let seconds = granted_seconds(renewal).unwrap_or_default();
    let left = (renewal.call + seconds * SECOND).saturating_sub(response_time(gone));
    let (id, left, member) = (id(renewal), ms(left), gone.member);
    let title = format!("lease {id} expired at least {left} early, according to {member}");
    let explanation = vec![
        format!(
            "The {} was sent to {} at {}, and the response granted a TTL of {}.",
            renewal.name(),
            renewal.member,
            timestamp(renewal.call),
            count(seconds as usize, "second"),
        ),
        format!(
            "The {} got a response from {member} at {}: lease not found.",
            gone.name(),
            timestamp(response_time(gone)),
        ),
    ];
    finding(title, explanation, &[renewal, gone], more).by_rule(
        "No request revoked it. A live client loses its keys: locks, leadership, service records.",
    )
}

fn invalid_ttl_finding(asked: &Op<'_>, why: &str, more: usize) -> Finding {
    let title = format!(
        "{} reported an impossible state of lease {}: {why}",
        asked.member,
        id(asked)
    );
    let (name, at) = (asked.name(), timestamp(response_time(asked)));
    let explanation = vec![format!("The {name} returned this at {at}.")];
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
            "acknowledged",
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
            timestamp(gone.call),
            timestamp(response_time(gone)),
        ),
        format!(
            "The {} was sent to {member} {} later, at {}, and the response gave the lease {}.",
            op.name(),
            ms(op.call - response_time(gone)),
            timestamp(op.call),
            count(left as usize, "second"),
        ),
    ];
    finding(title, explanation, &[gone, op], more).by_rule(
        "It was not granted again in between. Its keys are deleted, but its owner continues as if it held them.",
    )
}
