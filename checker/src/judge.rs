//! Runs every check on a run and combines the verdicts.

mod consequences;
pub(crate) mod planned;
pub(crate) mod summary;

// Earlier names of the items in `crate::known`.
pub use crate::known::{
    Failure as Shown, Frequency as Often, KnownBug as Bug, PRECONDITIONS as CAUSES,
    Signature as Mark, fingerprint,
};

use std::collections::{BTreeMap, BTreeSet};

use crate::checks;
use crate::history::{Purpose, Request, SCHEMA_MAJOR, SCHEMA_MINOR};
use crate::known::{self, KnownBug};
use crate::linearizable::{self, Details};
use crate::run::{OperationId, OptionalRule, Run};
use crate::transactions::{self, SecondOpinion};
use crate::verdict::{
    CheckReport, Exit, FINDINGS_MAX, Finding, Gap, Guarantee, Judgement, Verdict,
};

#[derive(Clone, Debug, Default)]
pub struct Options<'a> {
    pub build: String,
    /// The error, if the harness itself failed. The exit code is then at least [`Exit::HarnessFault`].
    pub harness_fault: Option<String>,
    /// Known bugs that were planted in the store for this run, one line each.
    pub planted: Vec<String>,
    /// Guarantees that the scenario is meant to test. If one of their checks does not apply, it is inconclusive.
    pub tests: Vec<Guarantee>,
    /// Violations that the caller found itself, from evidence that is not in the run's records.
    pub seen: Vec<(Guarantee, Finding)>,
    /// The check of [`Guarantee::Limits`], if the scenario states limits. The `measure` crate computes it.
    pub limits: Option<CheckReport>,
    /// The store's known bugs that can occur in this run.
    pub bugs: Vec<KnownBug>,
    /// Options for the linearizability check. Their `foreign_compactions`, `partial` and `differences` are overridden
    /// with the run's values.
    pub linearizable: linearizable::Options<'a>,
}

/// How many findings of a check are compared with the known bugs. New ones are then listed first.
const ATTRIBUTED_MAX: usize = 6 * FINDINGS_MAX;

/// The key in [`Judgement::options`] under which a problem of the test machine is recorded.
const MACHINE_PROBLEM: &str = "machine_problem";

/// The problem of the test machine, such as a full disk, that made a member of the judged run fail.
pub fn machine_problem(judgement: &Judgement) -> Option<&str> {
    let mut options = judgement.options.iter();
    options.find_map(|(name, value)| (name == MACHINE_PROBLEM).then_some(value.as_str()))
}

/// What [`judge`] leaves in a run for the next segment, besides the state at its end.
#[derive(Debug)]
pub(crate) struct Left {
    /// The writes that can still take effect.
    pub(crate) open_writes: Vec<OperationId>,
    pub(crate) checks: checks::Carried,
}

/// Runs every check and combines the results.
///
/// The run's verdict is violated if a guarantee other than [`Guarantee::Live`] is violated. If only liveness is
/// violated, the run was safe: that check is violated, and the run is inconclusive with `guarantee` live and exit code
/// 3, unless a known bug explains it.
///
/// If a stream is truncated, no check holds, because the missing part may contain a violation.
pub fn judge(run: &mut Run<'_>, options: &Options<'_>) -> Judgement {
    let bounds = linearizable::Options {
        foreign_compactions: !run.applies(OptionalRule::CompactedErrors),
        partial: !run.applies(OptionalRule::KeyValueFields),
        differences: run.about.differences,
        ..options.linearizable
    };
    let mut details = Details::default();
    let mut check_order = |run: &Run<'_>| {
        let report;
        (report, details) = linearizable(run, &bounds);
        report
    };
    let report = run.check_before_unmodelled(Guarantee::Linearizable, &mut check_order);
    let mut checks = vec![report.unwrap_or_else(|| check_order(run))];
    run.left_out = details.rest.map(|rest| rest.left_out).unwrap_or_default();
    let harness_fault = options.harness_fault.clone();
    checks.extend(run_checks(run, &details.order));
    checks.extend(options.limits.clone());
    checks.sort_by_key(|check| check.guarantee);

    for check in &mut checks {
        check.truncate(ATTRIBUTED_MAX);
        check.coverage.rules_off = run.rules_off(check.guarantee);
        if check.verdict == Verdict::NotRun
            && options.tests.contains(&check.guarantee)
            && !is_tested_elsewhere(run, check.guarantee)
        {
            check.verdict = Verdict::Inconclusive;
            check.summary = format!(
                "the scenario must test this guarantee, but {}",
                check.summary
            );
        }
    }
    // Like limits, crash states are listed only if the scenario asks for them.
    checks
        .retain(|check| (check.guarantee, check.verdict) != (Guarantee::Recovers, Verdict::NotRun));
    let complete = run.recorded.is_whole();
    mark_unfinished(run, &mut checks);
    let exhaustion = run.exhaustion().into_iter().next();
    let reasons = Vec::from_iter(exhaustion.iter().map(Finding::of_exhaustion));
    let why = "holds, but not everything that the plan requires happened";
    mark_inconclusive(&mut checks, &[reasons, planned::missing(run)].concat(), why);
    for (guarantee, finding) in &options.seen {
        let check = checks
            .iter_mut()
            .find(|check| check.guarantee == *guarantee);
        check
            .into_iter()
            .for_each(|check| add_violation(check, finding));
    }
    known::note_roles(run, &mut checks);
    let mut attribution = known::attribute(run, &mut checks, &options.bugs);
    // The scenario's bugs may explain all that is left once the findings that they cannot cause are set aside.
    let mut set_aside = BTreeSet::new();
    for is_first in [true, false] {
        let bugs = (&options.bugs[..], is_first || attribution.new == 0);
        let more = consequences::set_aside(run, &mut checks, bugs, details.needs_dropped_write);
        if !more.is_empty() {
            set_aside.extend(more);
            attribution = known::attribute(run, &mut checks, &options.bugs);
            attribution.expect_inconclusive(&options.bugs, set_aside.clone());
        }
    }
    checks
        .iter_mut()
        .for_each(|check| check.truncate(FINDINGS_MAX));
    date_violations(run, &mut checks);
    if run.earlier.end.is_some() {
        remove_absent_citations(run, &mut checks);
    }
    let (verdict, guarantee, mut exit) = combine(&checks, complete, harness_fault.is_some());
    let broken = matches!(exit, Exit::Violated | Exit::Liveness);
    if broken && attribution.explains_all() && options.planted.is_empty() {
        exit = summary::exit(
            &checks,
            &attribution.tainted,
            complete,
            harness_fault.is_some(),
        );
    }
    let mut given = vec![
        ("linearizable.steps_max", bounds.steps_max.to_string()),
        ("linearizable.bytes_max", bounds.bytes_max.to_string()),
        (
            "linearizable.foreign_compactions",
            bounds.foreign_compactions.to_string(),
        ),
    ];
    let set = [
        ("linearizable.partial", bounds.partial),
        ("revision_gaps", bounds.differences.revision_gaps),
        ("expiry_by_key", bounds.differences.expiry_by_key),
        ("initial_data", bounds.differences.initial_data),
        ("no_hashes", run.about.no_hashes),
    ];
    given.extend(
        set.into_iter()
            .filter(|(_, set)| *set)
            .map(|(name, _)| (name, "true".into())),
    );
    given.extend(harness_fault.map(|fault| ("harness_fault", fault)));
    given.extend(
        exhaustion.map(|exhaustion| (MACHINE_PROBLEM, Finding::of_exhaustion(&exhaustion).title)),
    );
    let mut judgement = Judgement {
        major: SCHEMA_MAJOR,
        minor: SCHEMA_MINOR,
        build: options.build.clone(),
        options: given
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect(),
        planted: options.planted.clone(),
        complete,
        verdict,
        exit: exit.code(),
        summary: String::new(),
        known: attribution.known,
        new: attribution.new,
        possible: attribution.possible,
        guarantee,
        checks,
        operations: operations(run),
    };
    judgement.summary = summary::sentence(&judgement, &attribution.tainted);
    judgement
}

/// Runs the checks that follow the linearizability check, and leaves their state in `run`.
pub(crate) fn run_checks(run: &mut Run<'_>, order: &[linearizable::OrderStep]) -> Vec<CheckReport> {
    let (end, open_writes) = linearizable::end_of_segment(run, order).unzip();
    run.end = end;
    let ((reports, checks), open_writes) = (checks::run_all(run), open_writes.unwrap_or_default());
    run.left = Some(Box::new(Left {
        open_writes,
        checks,
    }));
    reports
}

/// Whether an earlier segment has tested this guarantee, or a later one still can.
fn is_tested_elsewhere(run: &Run<'_>, guarantee: Guarantee) -> bool {
    let mut earlier = run
        .earlier
        .totals
        .into_iter()
        .flat_map(|totals| &totals.checks);
    run.boundary().is_some()
        || earlier.any(|check| check.guarantee == guarantee && check.verdict != Verdict::NotRun)
}

/// Lets no check hold if the records are truncated, or end at a boundary from which the run cannot go on.
pub(crate) fn mark_unfinished(run: &Run<'_>, checks: &mut [CheckReport]) {
    if !run.recorded.is_whole() {
        let troubles = run.recorded.troubles();
        let cut: Vec<_> = troubles
            .filter_map(|(name, trouble)| trouble.and(Some(name)))
            .collect();
        let title = format!(
            "the run's records are truncated ({} ended early): the guarantee holds up to that point",
            cut.join(", ")
        );
        let why = "holds so far, but the records are truncated";
        mark_inconclusive(checks, &[Finding::new(title, vec![])], why);
    }
    if run.boundary().is_some() && run.boundary_reads(Purpose::Boundary).is_empty() {
        let title = "no member served a read of all keys at the end of a segment, so the run could not go on";
        mark_inconclusive(
            checks,
            &[Finding::new(title, vec![])],
            "holds so far, but the run ended early",
        );
    }
}

/// Removes citations of earlier segments' operations, which reports cannot show.
fn remove_absent_citations(run: &Run<'_>, checks: &mut [CheckReport]) {
    for finding in checks.iter_mut().flat_map(|check| &mut check.findings) {
        finding
            .operations
            .retain(|id| run.op(OperationId::History(*id)).is_some());
        finding
            .observations
            .retain(|id| run.op(OperationId::Observation(*id)).is_some());
    }
}

/// Dates each violation that has no time by the last response that it cites.
fn date_violations(run: &Run<'_>, checks: &mut [CheckReport]) {
    let findings = checks.iter_mut().flat_map(|check| &mut check.findings);
    for finding in findings.filter(|finding| finding.kind.is_some() && finding.at.is_none()) {
        finding.at = finding.cited().filter_map(|id| run.op(id)?.ret).max();
    }
}

/// Counts client operations by kind and result, such as `put ok` or `txn unknown`, in name order. A watch without a
/// return counts as `open`.
fn operations(run: &Run<'_>) -> Vec<(String, u64)> {
    let mut counts = BTreeMap::new();
    for op in run.counted_traffic() {
        let result = match (op.request, op.ret) {
            (Request::Watch(_), None) => "open",
            _ => op.class.name(),
        };
        let name = format!("{} {result}", op.request.kind());
        *counts.entry(name).or_default() += 1;
    }
    counts.into_iter().collect()
}

/// Runs the linearizability engine; for a truncated run, on the time span that both streams cover. If it finds no
/// order, also looks for anomalies in list-append transactions.
fn linearizable(run: &Run<'_>, options: &linearizable::Options<'_>) -> (CheckReport, Details) {
    let cut = run.recorded.whole_part();
    let recorded = cut.as_ref().unwrap_or(run.recorded);
    let (history, observations) = (&recorded.history.list, &recorded.observations.list);
    let (mut report, details) = linearizable::report_with_details(history, observations, options);
    for (kind, count) in run.unimplemented() {
        let what = format!("{kind} request");
        report.coverage.add_gap(
            Gap::NotExposed,
            count,
            &what,
            "not implemented by the store",
        );
    }
    add_coverage(&mut report, details.rest.as_ref());
    // The list-append check assumes that only the run's requests create and delete keys.
    let is_closed = !options.differences.expiry_by_key
        && run.earlier.end.is_none()
        && run.initial_data().keys.is_empty();
    if is_closed && matches!(report.verdict, Verdict::Violated | Verdict::Inconclusive) {
        let options = transactions::Options::default();
        let opinion = transactions::second_opinion(history, observations, &options);
        report.figures.extend(opinion.named_figures());
        merge_second_opinion(&mut report, &opinion);
    }
    (report, details)
}

/// Adds to the linearizability report how many operations were judged. As in the other checks, the guarantee cannot
/// hold if none were.
fn add_coverage(report: &mut CheckReport, rest: Option<&linearizable::Rest>) {
    let mut figures = report.figures.iter();
    let operations = figures
        .find(|(name, _)| name == "operations")
        .map_or(0, |(_, count)| *count as usize);
    let is_ordered =
        |rest: &linearizable::Rest| rest.order.is_ok() && rest.left_out.from().is_none();
    let coverage = &mut report.coverage;
    if report.verdict == Verdict::Holds || rest.is_some_and(is_ordered) {
        coverage.add_judged(operations, "operation");
    } else {
        coverage.add_gap(
            Gap::Reported,
            operations,
            "operation",
            "no linearization of the whole history was found",
        );
    }
    if report.verdict == Verdict::Holds {
        (report.verdict, report.summary) = coverage.verdict(std::mem::take(&mut report.summary));
    }
    if report.verdict == Verdict::NotRun {
        report.findings.push(Finding::new(&report.summary, vec![]));
    }
}

/// Adds the anomalies of the list-append check to a linearizability report that is violated or inconclusive. Each
/// anomaly proves a violation, so an inconclusive report becomes violated.
fn merge_second_opinion(report: &mut CheckReport, opinion: &SecondOpinion) {
    let Some(first) = opinion.violations.first() else {
        return;
    };
    let violations = opinion.violations.iter().cloned();
    if report.verdict == Verdict::Inconclusive {
        report.verdict = Verdict::Violated;
        report.rest = Some(Verdict::Inconclusive);
        report.summary = format!("{}, by {}", first.title, transactions::ENGINE);
        report.findings.splice(0..0, violations);
    } else {
        report.findings.extend(violations);
    }
    report.truncate(FINDINGS_MAX);
}

fn add_violation(check: &mut CheckReport, finding: &Finding) {
    if check.verdict != Verdict::Violated {
        check.rest = Some(match check.verdict {
            Verdict::NotRun => Verdict::Holds,
            other => other,
        });
        check.verdict = Verdict::Violated;
        check.summary.clone_from(&finding.title);
    }
    check.findings.push(finding.clone());
}

/// Changes every "holds" verdict to inconclusive, citing `reasons`. Does nothing if `reasons` is empty.
fn mark_inconclusive(checks: &mut [CheckReport], reasons: &[Finding], summary: &str) {
    if reasons.is_empty() {
        return;
    }
    for check in checks {
        if check.rest == Some(Verdict::Holds) {
            check.rest = Some(Verdict::Inconclusive);
        }
        if check.verdict != Verdict::Holds {
            continue;
        }
        check.verdict = Verdict::Inconclusive;
        check.summary = format!("{summary}: {}", check.summary);
        check.findings.splice(0..0, reasons.iter().cloned());
        check.findings[0].explanation.push(check.summary.clone());
    }
}

/// Combines the checks' reports into the run's verdict, the guarantee to name in the summary, and the exit code. From
/// highest to lowest precedence, the results are: violated, harness fault, liveness violated, inconclusive, no check
/// ran, holds.
pub fn combine(
    checks: &[CheckReport],
    complete: bool,
    harness_fault: bool,
) -> (Verdict, Option<Guarantee>, Exit) {
    let first = |wanted: Verdict| {
        Guarantee::ALL.into_iter().find(|guarantee| {
            checks
                .iter()
                .any(|check| check.guarantee == *guarantee && check.verdict == wanted)
        })
    };
    let ran = checks.iter().any(|check| check.verdict != Verdict::NotRun);
    let broken = summary::first_broken(checks);
    let inconclusive = first(Verdict::Inconclusive);
    let (verdict, exit) = match broken {
        Some(Guarantee::Live) => (Verdict::Inconclusive, Exit::Liveness),
        Some(_) => (Verdict::Violated, Exit::Violated),
        None if inconclusive.is_some() || !complete => (Verdict::Inconclusive, Exit::Inconclusive),
        None if ran => (Verdict::Holds, Exit::Holds),
        None => (Verdict::NotRun, Exit::NothingRan),
    };
    let exit = if harness_fault {
        exit.merge(Exit::HarnessFault)
    } else {
        exit
    };
    let verdict = match verdict {
        Verdict::Holds if harness_fault => Verdict::Inconclusive,
        verdict => verdict,
    };
    (verdict, broken.or(inconclusive), exit)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(verdict: Verdict) -> CheckReport {
        CheckReport {
            guarantee: Guarantee::Linearizable,
            verdict,
            engine: linearizable::ENGINE.to_owned(),
            summary: "as the engine reported".to_owned(),
            rest: None,
            findings: Vec::new(),
            findings_omitted: 0,
            coverage: Default::default(),
            figures: Vec::new(),
        }
    }

    #[test]
    fn outside_evidence_violates_a_guarantee_that_holds_by_the_records() {
        let mut check = report(Verdict::Holds);
        add_violation(&mut check, &stale());
        add_violation(&mut check, &stale());
        assert_eq!(
            (check.verdict, check.rest),
            (Verdict::Violated, Some(Verdict::Holds))
        );
        assert_eq!(
            (check.summary.as_str(), check.findings.len()),
            ("k is stale", 2)
        );
    }

    fn stale() -> Finding {
        Finding::new("k is stale", Vec::new())
    }

    #[test]
    fn transaction_anomalies_set_the_verdict_or_are_added_to_its_findings() {
        let mut opinion = transactions::second_opinion(&[], &[], &transactions::Options::default());
        opinion.violations.push(stale());
        let mut decided = report(Verdict::Inconclusive);
        merge_second_opinion(&mut decided, &opinion);
        assert_eq!(decided.verdict, Verdict::Violated);

        let mut listed = report(Verdict::Violated);
        listed.findings = vec![stale(); FINDINGS_MAX];
        merge_second_opinion(&mut listed, &opinion);
        assert_eq!(listed.verdict, Verdict::Violated);
        assert_eq!(
            (listed.findings.len(), listed.findings_omitted),
            (FINDINGS_MAX, 1)
        );
    }
}
