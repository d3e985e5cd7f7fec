//! Lease: a lease lasts for its TTL, expires soon after, and stays gone.
//!
//! Source: etcd's API guide. A lease's owner keeps it alive; when its TTL passes, the cluster revokes it and deletes
//! its keys. (The linearizability check verifies that they are deleted at one revision.) Evidence: responses to grants,
//! renewals, revocations and TimeToLive requests, and the leases of keys that reads return.
//!
//! * A renewal's header has only the member's local revision, so the check uses real time. A request sent after a lease
//!   was revoked or found gone must find it gone, unless a grant of the same ID can have taken effect in between.
//! * A lease does not expire before the granted TTL has passed since its last renewal was sent: see [`renewals`].
//! * It expires soon after that: see [`expiry`].
//! * Every other response and error fits a state that the lease may have had: see [`claims`], [`fields`] and
//!   [`checkpoints`].
//!
//! On etcd and on stores that conform to it, these rules apply too:
//!
//! * A grant returns the requested ID and TTL. The TTL is raised to at least 1.5 election timeouts.
//! * The errors "lease not found", "lease already exists" and "too large lease TTL" occur exactly with their cause.
//! * A renewal returns the ID and the granted TTL, and fails once the TTL has passed under one leader.
//! * TimeToLive returns the ID, granted TTL and keys, from a state no older than the slowest member's. Since 3.6 they
//!   are current, if the leader is stable and no write exceeds 4 KiB.
//! * Under the granting leader, the remaining TTL counts down from the last grant or renewal.
//! * A list has each lease once, and is no older than the member's last linearizable response.
//!
//! At the end of a run, the harness waits for leases to expire if `lease_ttl` is at most 5 s, or 30 s if the scenario
//! tests `lease`. Otherwise it revokes them, and their expiry is not judged. Nor is it judged after a renewal that
//! timed out, which may take effect at any time. If elections or outages keep all leases from expiring, the check is
//! inconclusive.
//!
//! In a long run, leases keep their deadlines across segments, and the list at each boundary shows which have expired.
//! If no leader lasts for a TTL, expiry is not judged, but the check is not inconclusive.

mod by_key;
mod carried;
mod checkpoints;
mod claims;
mod expiry;
mod fields;
mod leader;
mod renewals;

use std::cell::LazyCell;

use hashbrown::HashSet;

pub(crate) use self::carried::CarriedLeases;
use self::carried::ExpiryCounts;
use self::expiry::{Deadlines, Expiry};
pub(crate) use self::renewals::find_early_expiry;
use super::findings::{Findings, Rule};
use crate::history::words::{count, ms, timestamp};
use crate::history::{Request, Response};
use crate::run::{Class, Op, OperationId, OptionalRule, Run, concerns_leases};
use crate::state::Window;
use crate::state::leases::{
    Deadline, KeptLeases, Lease, Leases, SECOND, granted_seconds, grants, leases, revokes,
};
use crate::verdict::{Assumption, Finding, FindingKind, Gap};

/// The name under which the check's coverage counts expiries.
pub const LEASE_EXPIRATION: &str = "lease expiration";

const NO_LEASE: &str = "no lease was requested in this run";

pub(super) fn check(
    run: &Run<'_>,
    carried: &CarriedLeases,
    findings: &mut Findings,
) -> CarriedLeases {
    let kept = carried.kept.requests(|_| true);
    if kept.is_empty()
        && run.end.is_none()
        && !run.ops.iter().any(concerns_leases)
        && run.applies(OptionalRule::LeaseLives)
    {
        findings.not_run(NO_LEASE);
        return CarriedLeases::default();
    }
    let earlier = run.restore(&kept);
    let leases = leases(run, &earlier);
    let mut next = CarriedLeases::default();
    let deadlines;
    if run.applies(OptionalRule::LeaseLives) {
        deadlines = Deadlines::of(run, &carried.clock, leases.len());
        judge(run, (carried, &mut next), &leases, &deadlines, findings);
    } else {
        deadlines = Deadlines::of(run, &carried.clock, 0);
        next.by_key = by_key::judge(run, carried, &deadlines, findings);
    }
    if let Some(end) = &run.end {
        next.kept = KeptLeases::after(run, &leases, end);
        next.clock = deadlines.into_recent();
    }
    next
}

/// Whether a response has found a lease gone while it had to exist.
pub(crate) fn has_lost_lease(run: &Run<'_>) -> bool {
    let is_lost = |lease: &Lease<'_>| {
        let mut missed = lease.missed.iter();
        missed.any(|(deadline, op)| !is_stale_renewal(op, deadline.refresh))
    };
    run.applies(OptionalRule::LeaseLives) && leases(run, &[]).values().any(is_lost)
}

fn judge<'a>(
    run: &'a Run<'a>,
    (carried, next): (&CarriedLeases, &mut CarriedLeases),
    leases: &'a Leases<'a>,
    deadlines: &'a Deadlines,
    findings: &mut Findings,
) {
    let is_new = |op: &&Op<'_>| !run.was_judged(op);
    let extra = deadlines.extension_max();
    let mut asked = 0;
    let mut alive = Vec::new();
    let mut early = Vec::new();
    let mut stale_renewals = Vec::new();
    let mut invalid_ttl = Vec::new();
    let mut reported = HashSet::new();
    for (id, lease) in leases {
        let life = LazyCell::new(|| lease.possible(&[]));
        let before = alive.len() + early.len() + invalid_ttl.len();
        for op in lease
            .asked
            .iter()
            .chain(&lease.renewed)
            .copied()
            .filter(is_new)
        {
            let Some(gone) = lease.gone_before(op) else {
                continue;
            };
            asked += 1;
            if time_left(op) > 0 && !life.may_exist(Window::linearizable(op)) {
                alive.push((gone, op));
            }
        }
        asked += lease.gone.iter().copied().filter(is_new).count() + lease.missed.len();
        let missed = lease.missed.iter().copied();
        let (stale, current): (Vec<_>, Vec<_>) =
            missed.partition(|(deadline, op)| is_stale_renewal(op, deadline.refresh));
        early.extend(
            current
                .into_iter()
                .min_by_key(|(_, gone)| response_time(gone)),
        );
        stale_renewals.extend(stale.into_iter().map(|(deadline, op)| WrongResponse {
            kind: FindingKind::LeaseMissing,
            witness: Some(deadline.refresh.id),
            ..WrongResponse::in_field(
                op,
                *id,
                "old-term",
                format!(
                    "was still in an old term, and rejected a renewal of the live lease {id:x}"
                ),
            )
        }));
        let has_all_puts =
            run.earlier.end.is_none() || !carried.kept.contains(*id) && !lease.granted.is_empty();
        invalid_ttl.extend(lease.invalid_ttl(extra, has_all_puts));
        invalid_ttl.extend(lease.overlong_renewal(extra).filter(|(op, _)| is_new(op)));
        if alive.len() + early.len() + invalid_ttl.len() > before {
            reported.insert(*id);
        }
    }

    for (gone, op) in alive {
        let kind = if renews(op) {
            FindingKind::RenewedWhenGone
        } else {
            FindingKind::ShownWhenGone
        };
        findings.add_response(kind, op, || still_alive(gone, op));
    }
    for (deadline, gone) in early {
        findings.add_ranked_by(
            Some(gone.member),
            FindingKind::EndedEarly.into(),
            (false, response_time(gone)),
            || ended_early_finding(&deadline, gone),
        );
    }
    renewals::judge(run, leases, findings);
    next.expiries = judge_expiry(run, carried.expiries, deadlines, leases, findings);
    let expired = next.expiries.expired - carried.expiries.expired;
    for (op, why) in invalid_ttl {
        findings.add_response(FindingKind::UntrueTimeLeft, op, || {
            invalid_ttl_finding(op, &why)
        });
    }
    // A lease that expired early or outlived its revocation contradicts most later responses.
    let is_open = |wrong: &WrongResponse<'_>| !reported.contains(&wrong.lease);
    for wrong in fields::judge(run)
        .into_iter()
        .chain(stale_renewals)
        .filter(is_open)
    {
        findings.add_response(wrong.rule(), wrong.op, || wrong.describe());
    }
    let judged = claims::judge(run, leases, deadlines).map(|(mut claims, too_old)| {
        checkpoints::judge(run, (carried, next), leases, deadlines, &mut claims);
        for wrong in claims.into_iter().filter(is_open) {
            findings.add_response(
                wrong.rule().assuming(Assumption::IntactData),
                wrong.op,
                || wrong.describe(),
            );
        }
        let why = "the member may have responded from the state of an earlier segment";
        findings.not_judged(Gap::OtherSegment, too_old, "lease state", why);
    });
    if leases.values().all(|lease| lease.granted.is_empty()) {
        return findings.not_run(NO_LEASE);
    }
    let is_list = |op: &&Op<'_>| matches!(op.response(), Some(Response::Leases { .. }));
    let lists = run.traffic().iter().filter(is_list).count();
    let queries = leases.values().map(|lease| lease.asked.len()).sum();
    for (count, what) in [(lists, "lease list"), (queries, "remaining TTL")] {
        match &judged {
            Ok(()) => findings.judged(count, what),
            Err(why) => findings.not_judged(Gap::NotExposed, count, what, why),
        }
    }
    let observed = leases
        .iter()
        .filter(|(id, lease)| lease.was_observed() && lease.ends_in(run, **id))
        .count();
    findings.judged(observed, "lease");
    findings.judged(expired, LEASE_EXPIRATION);
    let holds = format!(
        "none of {} ended early; {expired} expired, and none was seen overdue; {} for expired or revoked leases found them gone",
        count(observed, "lease"),
        count(asked, "request"),
    );
    let figures = [
        (
            "leases",
            leases
                .values()
                .filter(|lease| run.earlier.end.is_none() || lease.granted.iter().any(is_new))
                .count() as u64,
        ),
        ("asked_when_gone", asked as u64),
    ];
    findings.finish(holds, &figures)
}

/// A response or error that no state of a lease explains.
struct WrongResponse<'a> {
    op: &'a Op<'a>,
    lease: i64,
    kind: FindingKind,
    /// The wrong field, if the kind has several.
    field: &'static str,
    /// What the member did, as a phrase that follows its name.
    what: String,
    /// The request that contradicts the response.
    witness: Option<OperationId>,
}

impl<'a> WrongResponse<'a> {
    fn in_field(op: &'a Op<'a>, lease: i64, field: &'static str, what: String) -> Self {
        Self {
            op,
            lease,
            kind: FindingKind::LeaseResponse,
            field,
            what,
            witness: None,
        }
    }

    fn rule(&self) -> Rule {
        Rule::new(self.kind, self.field, "").in_case(self.op.request.kind())
    }

    fn describe(&self) -> Finding {
        let op = self.op;
        let (name, sent, at) = (op.name(), timestamp(op.call), timestamp(response_time(op)));
        let explanation = vec![format!(
            "The {name} was sent at {sent}, and returned at {at}."
        )];
        finding(format!("{} {}", op.member, self.what), explanation, &[op]).citing(self.witness)
    }
}

/// Judges the expiry of every lease that was granted. Returns the counts of the run so far.
fn judge_expiry(
    run: &Run<'_>,
    mut counts: ExpiryCounts,
    deadlines: &Deadlines,
    leases: &Leases<'_>,
    findings: &mut Findings,
) -> ExpiryCounts {
    let mut excused = 0;
    for (id, lease) in leases.iter().filter(|(_, lease)| !lease.granted.is_empty()) {
        match deadlines.judge(lease) {
            Expiry::Late(late) => findings.add_ranked_by(
                late.members.first().cloned().as_deref(),
                FindingKind::Outlived.into(),
                (false, late.at.unwrap_or(0)),
                || *late,
            ),
            _ if !lease.ends_in(run, *id) => {}
            Expiry::Expired => counts.expired += 1,
            Expiry::Excused => excused += 1,
            Expiry::NotJudged(gap, why) => findings.not_judged(gap, 1, LEASE_EXPIRATION, why),
        }
    }
    let why = deadlines.why_excused();
    findings.not_judged(Gap::Ambiguous, excused, LEASE_EXPIRATION, why);
    counts.excused += excused;
    if run.boundary().is_none() && counts.excused > 0 && counts.expired == 0 {
        let overdue = count(counts.excused, "lease");
        let title = format!("no lease expired, and {overdue} outlived the TTL, but {why}");
        findings.inconclusive(Finding::new(title, vec![]));
    }
    counts
}

impl<'a> Lease<'a> {
    /// Whether this segment is the lease's last, in which it is counted.
    fn ends_in(&self, run: &Run<'_>, id: i64) -> bool {
        let may_have_existed = KeptLeases::before(run).may_exist(id)
            || self.granted.iter().any(|op| !run.was_judged(op));
        may_have_existed
            && run
                .boundary()
                .is_none_or(|boundary| self.is_gone_at(boundary.at))
    }

    /// Whether any response after the grant says something about the lease.
    fn was_observed(&self) -> bool {
        let is_unseen = self.sightings.is_empty()
            && self.gone.is_empty()
            && self.asked.is_empty()
            && self.unlisted.is_none();
        !self.granted.is_empty() && !is_unseen
    }

    /// Whether the lease was found gone after its grant, when no request can have revoked it.
    fn has_expired(&self) -> bool {
        let revocations = self.revoked.iter().copied().chain(self.doubtful(revokes));
        let revoked = revocations.map(|op| op.call).min().unwrap_or(u64::MAX);
        let granted = self.granted.iter().map(|op| op.latest()).min();
        let gone = self.gone.iter().map(|op| Window::linearizable(op));
        gone.chain(self.unlisted)
            .any(|gone| granted.is_some_and(|at| at < gone.from) && gone.until < revoked)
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
}

/// The remaining TTL in seconds; 0 if the lease is gone.
fn time_left(op: &Op<'_>) -> i64 {
    match op.response() {
        Some(Response::LeaseKeepAlive { ttl, .. }) => *ttl,
        // A TTL of 0 is the lease's last second; only -1 means that it is gone.
        Some(Response::LeaseTimeToLive { ttl, .. }) => ttl.saturating_add(1),
        _ => 0,
    }
}

fn renews(op: &Op<'_>) -> bool {
    matches!(op.request, Request::LeaseKeepAlive { .. })
}

/// Whether `op` is a renewal whose member had not reached the term of an earlier response.
fn is_stale_renewal(op: &Op<'_>, earlier: &Op<'_>) -> bool {
    renews(op) && op.term() < earlier.term()
}

fn response_time(op: &Op<'_>) -> u64 {
    op.ret.unwrap_or(u64::MAX)
}

/// The extra seconds that etcd may need to expire this many leases. It revokes at most 1,000 per second, and a new
/// leader with more leases than that extends some of them so that 750 expire per second.
fn spread(leases: usize) -> u64 {
    match leases {
        ..1_000 => 0,
        many => many as u64 / 750 + 1,
    }
}

impl<'a> Lease<'a> {
    /// Finds an impossible TimeToLive response, with the reason. A new leader may have added `extra` seconds to the
    /// TTL. Its keys are judged only if this segment has all puts with the lease.
    fn invalid_ttl(&self, extra: u64, has_all_puts: bool) -> Option<(&'a Op<'a>, String)> {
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
                let key = keys
                    .iter()
                    .find(|key| has_all_puts && !self.keys.contains(key))?;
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
            | Request::LeaseTimeToLive { id, .. },
            _,
        ) => format!("{id:x}"),
        _ => String::new(),
    }
}

fn finding(title: String, explanation: Vec<String>, ops: &[&Op<'_>]) -> Finding {
    let mut members: Vec<_> = ops.iter().map(|op| op.member).collect();
    members.dedup();
    let found = Finding::new(title, explanation)
        .citing(ops.iter().map(|op| op.id))
        .about(&members);
    let at = ops.last().map(|op| response_time(op));
    Finding { at, ..found }
}

fn ended_early_finding(deadline: &Deadline<'_>, gone: &Op<'_>) -> Finding {
    let renewal = deadline.refresh;
    let seconds = granted_seconds(renewal).unwrap_or_default();
    let left = deadline.at.saturating_sub(response_time(gone));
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
    finding(title, explanation, &[renewal, gone]).by_rule(
        "No request revoked it. A live client loses its keys: locks, leadership, service records.",
    )
}

fn invalid_ttl_finding(asked: &Op<'_>, why: &str) -> Finding {
    let title = format!(
        "{} reported an impossible state of lease {}: {why}",
        asked.member,
        id(asked)
    );
    let (name, at) = (asked.name(), timestamp(response_time(asked)));
    let explanation = vec![format!("The {name} returned this at {at}.")];
    finding(title, explanation, &[asked])
}

fn still_alive(gone: &Op<'_>, op: &Op<'_>) -> Finding {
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
    finding(title, explanation, &[gone, op]).by_rule(
        "It was not granted again in between. Its keys are deleted, but its owner continues as if it held them.",
    )
}
