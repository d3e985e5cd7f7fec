//! Checks that an acknowledged grant or renewal protects the lease's keys for its TTL, whenever its response arrived.
//!
//! The linearizability check lets a lease expire while a renewal is in flight, and takes no time from watch events or
//! Status. So if its order has an expiry at a revision that some member had reported before the lease's deadline, the
//! search is repeated without such expiries. Only if no order remains is the guarantee violated.

use std::ops::RangeInclusive;

use hashbrown::HashMap;

use super::{finding, id};
use crate::checks::findings::{Findings, Rule};
use crate::history::words::{count, ms, timestamp};
use crate::history::{Request, Response};
use crate::linearizable::{self, OrderStep, Protection};
use crate::run::{Op, Run};
use crate::state::Window;
use crate::state::leases::{
    Deadline, KeptLeases, Lease, Leases, SECOND, granted_seconds, grants, leases, revokes,
};
use crate::verdict::{Assumption, Finding, FindingKind, Kind};

/// How many leases are searched one by one for the one that expired early.
const SINGLE_SEARCHES_MAX: usize = 4;

/// A message that reported a revision for the first time.
#[derive(Clone, Copy)]
struct Report<'a> {
    at: u64,
    revision: i64,
    op: &'a Op<'a>,
}

/// An expiry of the order that came before a deadline.
struct Suspect<'a> {
    protection: Protection,
    deadline: Deadline<'a>,
    /// The first message that reported a revision that the expiry may have had.
    report: Report<'a>,
}

/// A finding if every linearization needs an early expiry. `order` is one without the responses that were left out.
pub(crate) fn find_early_expiry(
    run: &Run<'_>,
    order: &[OrderStep],
    options: &linearizable::Options<'_>,
) -> Option<Finding> {
    let expiries = locate_expiries(run, order);
    if expiries.is_empty() {
        return None;
    }
    let kept = KeptLeases::before(run).requests(|id| expiries.contains_key(&id));
    let earlier = run.restore(&kept);
    let leases = leases(run, &earlier);
    let reports = first_reports(run);
    let mut suspects = Vec::new();
    for (id, lease) in &leases {
        for revisions in expiries.get(id).into_iter().flatten() {
            suspects.extend(find_suspect(*id, lease, revisions, &reports));
        }
    }
    suspects.sort_by_key(|suspect| suspect.report.at);
    let first = suspects.first()?;

    let recorded = run.recorded;
    let (history, observations) =
        (run.left_out).rest(&recorded.history.list, &recorded.observations.list);
    let has_order = |suspects: &[Suspect<'_>]| {
        let protections = suspects.iter().map(|suspect| suspect.protection).collect();
        linearizable::has_order_with(&history, &observations, options, protections)
    };
    match has_order(&suspects) {
        Some(true) => None,
        Some(false) => {
            let mut singles = suspects.chunks(1).take(SINGLE_SEARCHES_MAX);
            let proven = singles.find(|one| suspects.len() == 1 || has_order(one) == Some(false));
            Some(describe(proven.map_or(first, |one| &one[0])))
        }
        None => {
            let title = format!(
                "lease {} may have expired early: the search for another explanation did not finish",
                id(first.deadline.refresh)
            );
            Some(Finding::new(title, Vec::new()))
        }
    }
}

/// For each expiry in the order, by lease, the revisions between the acknowledged writes before and after it. Which of
/// them is the expiry's own is often arbitrary.
fn locate_expiries(run: &Run<'_>, order: &[OrderStep]) -> HashMap<i64, Vec<RangeInclusive<i64>>> {
    let mut expiries: HashMap<_, Vec<_>> = HashMap::new();
    if !order
        .iter()
        .any(|step| matches!(step, OrderStep::Expiry { .. }))
    {
        return expiries;
    }
    let mut add = |leases: &mut Vec<i64>, revisions: RangeInclusive<i64>| {
        for lease in leases.drain(..) {
            expiries.entry(lease).or_default().push(revisions.clone());
        }
    };
    let mut acknowledged = run.start_state().revision;
    let mut unacknowledged = 0;
    let mut expired = Vec::new();
    for step in order {
        let op = match step {
            OrderStep::Expiry { lease } => {
                expired.push(*lease);
                None
            }
            OrderStep::Operation(id) => match run.op(*id) {
                Some(op) if op.request.writes() || revokes(op.request) => Some(op),
                _ => continue,
            },
        };
        if let Some(header) = op.and_then(Op::response).and_then(Response::header) {
            add(
                &mut expired,
                acknowledged + 1..=acknowledged + unacknowledged,
            );
            acknowledged = header.revision;
            unacknowledged = 0;
        } else {
            unacknowledged += 1;
        }
    }
    add(
        &mut expired,
        acknowledged + 1..=acknowledged + unacknowledged,
    );
    expiries
}

/// The messages that raised the highest reported revision, in the order of their arrival.
fn first_reports<'a>(run: &'a Run<'a>) -> Vec<Report<'a>> {
    // Another store, or one with other writers, may number the revisions of its Status differently.
    let trusts_status = !run.shares_cluster() && run.about.differences == Default::default();
    let mut reports = Vec::new();
    for op in run.ops.iter().filter(|op| !run.left_out.contains(op.id)) {
        let is_trusted =
            trusts_status || matches!(op.request, Request::Range(_)) || op.request.writes();
        if let Some(header) = op.response().and_then(Response::header)
            && is_trusted
        {
            reports.push(Report {
                at: op.latest(),
                revision: header.revision,
                op,
            });
        }
    }
    for watch in &run.watches {
        for message in &watch.messages {
            reports.extend(message.response.events.last().map(|event| Report {
                at: message.at,
                revision: event.kv.mod_revision,
                op: &watch.op,
            }));
        }
    }
    reports.sort_by_key(|report| report.at);
    let mut highest = 0;
    reports.retain(|report| {
        let is_first = report.revision > highest;
        highest = highest.max(report.revision);
        is_first
    });
    reports
}

/// Finds the first refresh whose deadline is after the report of an expiry at one of `revisions`.
///
/// A second search is expensive, and would be the rule if any of the revisions counted. So all of them must be early,
/// unless a renewal was in flight at an earlier deadline.
fn find_suspect<'a>(
    id: i64,
    lease: &Lease<'a>,
    revisions: &RangeInclusive<i64>,
    reports: &[Report<'a>],
) -> Option<Suspect<'a>> {
    let granted_at = |grant: &Op<'_>| Some(grant.response()?.header()?.revision);
    let is_earlier = |grant: &Op<'_>| granted_at(grant) < Some(*revisions.end());
    let (grant, mut deadlines) = deadlines_of_grant(lease, is_earlier)?;
    deadlines.sort_by_key(|deadline| deadline.at);
    let last = deadlines.last()?.at;
    let has_late_response = deadlines
        .windows(2)
        .any(|pair| pair[0].at <= pair[1].refresh.latest());
    let revision = if has_late_response {
        *revisions.start()
    } else {
        *revisions.end()
    };
    let report = *reports.get(reports.partition_point(|report| report.revision < revision))?;
    let deadline = deadlines
        .into_iter()
        .find(|deadline| report.at < deadline.at)?;
    let reported = reports.partition_point(|report| report.at < last);
    let protection = Protection {
        lease: id,
        after: granted_at(grant).unwrap_or(0),
        through: reports[..reported].last()?.revision,
    };
    Some(Suspect {
        protection,
        deadline,
        report,
    })
}

/// The last grant that passes `is_wanted`, and the deadlines of the refreshes that certainly belong to it. They end when
/// the ID may have been granted again.
fn deadlines_of_grant<'a>(
    lease: &Lease<'a>,
    is_wanted: impl Fn(&Op<'_>) -> bool,
) -> Option<(&'a Op<'a>, Vec<Deadline<'a>>)> {
    let all = || lease.granted.iter().copied().chain(lease.doubtful(grants));
    let grant = (lease.granted.iter().copied())
        .filter(|grant| is_wanted(grant))
        .max_by_key(|grant| grant.call)?;
    let granted_again = all()
        .filter(|other| other.id != grant.id && other.latest() >= grant.call)
        .map(|other| other.call)
        .min()
        .unwrap_or(u64::MAX);
    // A renewal that was sent before the grant's response may be of an earlier lease.
    let is_only = all().count() == 1;
    let renewals = (lease.renewed.iter().copied()).filter(|renewal| {
        (is_only || renewal.call > grant.latest()) && renewal.latest() < granted_again
    });
    let longest = granted_seconds(grant).unwrap_or(u64::MAX);
    let deadlines = renewals.chain([grant]).filter_map(|refresh| {
        let ttl = granted_seconds(refresh)?
            .min(longest)
            .saturating_mul(SECOND);
        let at = refresh.call.saturating_add(ttl).min(granted_again);
        Some(Deadline { refresh, at })
    });
    Some((grant, deadlines.collect()))
}

fn describe(suspect: &Suspect<'_>) -> Finding {
    let Suspect {
        deadline, report, ..
    } = suspect;
    let evidence = format!(
        "At {}, {} had revision {}, according to the {}. The history fits no order in which the lease kept its keys until its deadline.",
        timestamp(report.at),
        report.op.member,
        report.revision,
        report.op.name(),
    );
    let mut found = lost_early(deadline, evidence, Some(report.op));
    found.at = Some(report.at.max(deadline.refresh.latest()));
    found.of_revisions(&[report.revision])
}

fn lost_early(deadline: &Deadline<'_>, evidence: String, witness: Option<&Op<'_>>) -> Finding {
    let refresh = deadline.refresh;
    let seconds = count(
        granted_seconds(refresh).unwrap_or_default() as usize,
        "second",
    );
    let title = format!(
        "lease {} expired before the end of the {seconds} that {} had acknowledged",
        id(refresh),
        refresh.member
    );
    let granted = format!(
        "The {} was sent at {}, and succeeded {} later. So the lease had to last until {}.",
        refresh.name(),
        timestamp(refresh.call),
        ms(refresh.latest() - refresh.call),
        timestamp(deadline.at),
    );
    let cited: Vec<_> = witness.into_iter().chain([refresh]).collect();
    let found = finding(title, vec![granted, evidence], &cited).by_rule(
        "No request revoked it. A live client loses its keys: locks, leadership, service records.",
    );
    Finding {
        kind: Some(Kind::new(FindingKind::EndedEarly)),
        ..found
    }
}

/// Reports the result of [`find_early_expiry`], and renewals of leases that an earlier segment had found expired.
pub(super) fn judge(run: &Run<'_>, leases: &Leases<'_>, findings: &mut Findings) {
    let rule = Rule::from(FindingKind::EndedEarly).assuming(Assumption::IntactData);
    match run.early_expiry.as_deref().cloned() {
        Some(found) if found.kind.is_some() => return findings.add_violation(rule, found),
        Some(reason) => findings.inconclusive(reason),
        None => {}
    }
    for lease in leases.values().filter(|lease| lease.only_grant().is_some()) {
        let judged = lease.gone.iter().filter(|gone| run.was_judged(gone));
        let absences = judged.map(|gone| Window::linearizable(gone));
        let Some(absence) = absences.chain(lease.unlisted).min_by_key(|gone| gone.until) else {
            continue;
        };
        // A renewal after a response that did not find the lease has a rule of its own.
        let is_new = |deadline: &Deadline<'_>| {
            !run.was_judged(deadline.refresh) && lease.gone_before(deadline.refresh).is_none()
        };
        let any_time = u64::MAX;
        if let Some(deadline) = lease
            .certain()
            .late_deadline(absence, any_time)
            .filter(is_new)
        {
            let evidence = format!("It was found gone at {}.", timestamp(absence.until));
            let refresh = deadline.refresh;
            findings.add_response(rule, refresh, || lost_early(&deadline, evidence, None));
        }
    }
}
