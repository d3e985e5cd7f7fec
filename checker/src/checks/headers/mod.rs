//! Headers: response headers and the Maintenance service report the true state of the member and the cluster.
//!
//! Evidence: every response and watch message, process starts and exits, and the harness's member lists. Most fields are
//! counters, which earlier responses bound from below and later responses from above. Paths in this module's comments
//! are relative to etcd's `server/etcdserver`.

mod carry;
mod downgrades;
mod hashes;
mod identity;
mod revisions;
mod status;
mod terms;
mod violations;

pub(crate) use self::carry::select_counters;
use self::violations::Violations;
use super::findings::{CheckResult, Findings};
use crate::history::words::count;
use crate::history::{ClientEventKind, ErrorOrigin, Outcome, Phase, UnmodelledEffect};
use crate::run::{Op, OptionalRule, Run};
use crate::state::counters::Epoch;
use crate::verdict::{CheckReport, Guarantee, Verdict};

/// What the other checks found out about the members' data. A member with wrong data reports revisions and hashes that
/// contradict the others', although its headers are true.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DataState {
    Converged,
    /// Members may have diverged unnoticed, so each is compared only with itself.
    Unconfirmed,
    Wrong,
}

pub(super) fn judge(run: &Run<'_>) -> CheckResult {
    judge_given(run, DataState::Converged)
}

/// Removes the findings that may only be consequences of wrong data. `seen` has the guarantees that are violated
/// according to evidence outside the run's records.
pub(crate) fn discount_wrong_data(run: &Run<'_>, reports: &mut [CheckReport], seen: &[Guarantee]) {
    use Guarantee as G;
    let find = |guarantee, verdict| {
        let mut reports = reports.iter();
        reports.position(|report| report.guarantee == guarantee && report.verdict == verdict)
    };
    let Some(own) = find(G::Headers, Verdict::Violated) else {
        return;
    };
    let is_violated =
        |guarantee| seen.contains(&guarantee) || find(guarantee, Verdict::Violated).is_some();
    let of_data = [G::Linearizable, G::Durable, G::Converges, G::Serializable];
    let data = if of_data.into_iter().any(is_violated) {
        DataState::Wrong
    } else if find(G::Converges, Verdict::Holds).is_none() {
        DataState::Unconfirmed
    } else {
        return;
    };
    let result = match run.recorded.whole_part() {
        Some(recorded) => judge_given(&run.part(&recorded), data),
        None => judge_given(run, data),
    };
    reports[own] = result.report(G::Headers, &reports[own].engine);
}

fn judge_given(run: &Run<'_>, data: DataState) -> CheckResult {
    let has_headers = run.applies(OptionalRule::HeaderFields);
    let has_status = run.applies(OptionalRule::StatusFields);
    if !has_headers && !has_status {
        return CheckResult::NotRun(if run.shares_cluster() {
            "members of a running cluster may restart unobserved"
        } else {
            "the store is not declared to fill in headers and Status as etcd does"
        });
    }
    let (mut findings, mut violations) = (Findings::default(), Violations::new(run));
    let (epochs, skipped) = Epoch::all(run);
    findings.not_judged(skipped, "header", "the cluster was being replaced");
    let readings = || {
        epochs
            .iter()
            .flat_map(|epoch| &epoch.readings)
            .filter(|reading| reading.is_new(run))
    };
    let headers = readings().count();
    let statuses = readings()
        .filter(|reading| reading.status().is_some())
        .count();
    let mut judged = Vec::new();
    for (is_covered, number, what) in [
        (has_headers, headers, "header"),
        (has_status, statuses, "Status response"),
    ] {
        if is_covered {
            findings.judged(number, what);
            judged.push(count(number, what));
        } else {
            findings.not_judged(number, what, "not declared to be as in etcd");
        }
    }
    let has_revisions = has_headers && count_revisions(run, data, headers, &mut findings);
    for epoch in &epochs {
        if has_headers {
            identity::check(run, epoch, &mut violations);
            terms::check(run, epoch, &mut violations);
        }
        if has_revisions {
            revisions::check(run, epoch, data, &mut violations);
        }
        if has_status {
            status::check(run, epoch, &mut violations);
        }
        if has_status && has_headers {
            terms::check_leaders(run, epoch, &mut violations);
        }
    }
    if has_status && has_revisions {
        hashes::check(run, &epochs, data, &mut violations);
        downgrades::check(run, data, &mut violations);
    }
    violations.add_to(&mut findings);
    let holds = format!("no contradiction in {}", judged.join(" and "));
    findings.finish(holds, &[("headers", headers as u64)])
}

/// Counts the revisions that cannot be fully judged, and returns whether any can.
fn count_revisions(run: &Run<'_>, data: DataState, number: usize, findings: &mut Findings) -> bool {
    let (why, can_judge) = match data {
        _ if !run.applies(OptionalRule::HeaderRevisions) => ("the store may skip revisions", false),
        DataState::Wrong => ("another check found wrong data", false),
        DataState::Unconfirmed => ("compared only within each member", true),
        DataState::Converged => return true,
    };
    findings.not_judged(number, "revision", why);
    can_judge
}

/// Whether the store is etcd itself, whose counters and file sizes have a more exact meaning than the API documents.
fn is_etcd(run: &Run<'_>) -> bool {
    run.applies(OptionalRule::EtcdCounters)
}

/// Returns a test of whether every change before a request is in the history. A hunt, which has no healing phase,
/// may stop recording its clients while the harness's requests are still recorded.
fn follows_recorded_changes(run: &Run<'_>) -> impl Fn(&Op<'_>) -> bool + use<> {
    let is_open = run.about.differences.initial_data
        || run.client_events().any(|record| {
            matches!(record.event, ClientEventKind::Unmodelled { affects, .. } if affects >= UnmodelledEffect::Keys)
        });
    let records_throughout = run.phase_at(Phase::Heal).is_some() || run.is_segment();
    move |op| !is_open && (records_throughout || op.client.is_some())
}

/// Whether the member rejected a request with the error that `is_error` recognises.
fn failed_with(op: &Op<'_>, is_error: fn(i32, &str) -> bool) -> bool {
    matches!(op.outcome, Some(Outcome::Error { code, message, origin: ErrorOrigin::Server }) if is_error(*code, message))
}
