//! Runs every check on a run and decides its verdict.
//!
//! Data flows one way. The checks report findings and gaps. If members are damaged, the checks also judge the `rest` of the
//! run. `rulings` rules once on each violation, from that, the known bugs and the `excuses`. `changes` separates what is only changed
//! behaviour. `decision` derives the verdicts and the exit code from all of these. `parts` merges the parts of a run.

mod changes;
mod decision;
mod defective;
mod early_end;
mod excuses;
mod majority;
mod mixed_restore;
mod no_fsync;
pub(crate) mod parts;
pub(crate) mod planned;
mod rest;
mod rulings;
pub(crate) mod summary;
mod suspension;

pub use self::defective::DefectiveMember;
pub(crate) use self::early_end::shows_damage;
pub use self::early_end::{AFTER_FAILURE, early_end};
pub use self::no_fsync::NoFsync;
// Earlier names of the items in `crate::known`.

use std::collections::{BTreeMap, BTreeSet};

use self::decision::{Evidence, Explained, RunGap, decide, decide_check};
pub use self::planned::failure_reason;
use self::rest::{RejudgedFinding, Rest};
use crate::checks;
use crate::history::{Purpose, Request, SCHEMA_MAJOR, SCHEMA_MINOR};
use crate::known::{KnownBug, Rejudged};
use crate::linearizable::{self, Details};
use crate::run::{LeftOut, Names, OperationId, OptionalRule, Run};
use crate::transactions::{self, SecondOpinion};
use crate::verdict::{
    CheckReport, Coverage, Exit, FINDINGS_MAX, Finding, Gap, Guarantee, Judgement, Verdict,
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
    /// The check of [`Guarantee::Limits`], if the scenario states limits. [`crate::measure`] computes it.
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

/// The key in [`Judgement::options`] under which the members that known bugs have damaged are described.
const DAMAGED_MEMBERS: &str = "damaged_members";

/// The start of the key in [`Judgement::options`] under which the reason for a stale anchor is recorded. The anchor follows.
const STALE: &str = "stale.";

/// The key in [`Judgement::options`] under which the first recorded defect is described.
const FIRST_DEFECT: &str = "first_defect";

/// The problem of the test machine, such as a full disk, that made a member of the judged run fail.
pub fn machine_problem(judgement: &Judgement) -> Option<&str> {
    listed_option(judgement, MACHINE_PROBLEM)
}

/// A sentence that gives the first recorded defect of a known bug.
pub fn first_defect(judgement: &Judgement) -> Option<&str> {
    listed_option(judgement, FIRST_DEFECT)
}

/// A sentence that says which members' violations are attributed to the known bugs that damaged them.
pub fn damaged_members(judgement: &Judgement) -> Option<&str> {
    listed_option(judgement, DAMAGED_MEMBERS)
}

/// The stale anchors that the run went on without, each with the reason.
pub fn stale_anchors(judgement: &Judgement) -> impl Iterator<Item = (&str, &str)> {
    let options = judgement.options.iter();
    options.filter_map(|(name, why)| Some((name.strip_prefix(STALE)?, why.as_str())))
}

fn listed_option<'j>(judgement: &'j Judgement, key: &str) -> Option<&'j str> {
    let mut options = judgement.options.iter();
    options.find_map(|(name, value)| (name == key).then_some(value.as_str()))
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
    let (mut reports, needs_dropped_write) = run_every_check(run, options);
    majority::withdraw_doubtful_blame(run, &mut reports);
    let gap = unfinished(run)
        .or_else(|| mixed_restore::gap(run, &reports))
        .or_else(|| unmet_plan(run, &options.tests));
    judge_reports(run, options, &reports, gap.as_ref(), needs_dropped_write)
}

/// The unit in which coverage counts the part of a history that a restore or a forced start has discarded.
pub const DISCARDED_HISTORY: &str = "discarded history";

/// The guarantees that need only requests and responses. A discarded history has no final state.
const OF_RESPONSES: [Guarantee; 8] = [
    Guarantee::Linearizable,
    Guarantee::Watch,
    Guarantee::Lease,
    Guarantee::Locks,
    Guarantee::Serializable,
    Guarantee::Permitted,
    Guarantee::RefusedHasNoEffect,
    Guarantee::Errors,
];

/// Like [`judge`], and also judges the histories that a restore from an older backup or a forced start has discarded.
pub fn judge_with_discarded(
    run: &mut Run<'_>,
    discarded: &mut [Run<'_>],
    options: &Options<'_>,
) -> Judgement {
    let mut own = judge(run, options);
    if discarded.is_empty() {
        return own;
    }
    for check in &mut own.checks {
        // Exits and crash states are not part of either history.
        let is_judged = OF_RESPONSES.contains(&check.guarantee)
            || matches!(
                check.guarantee,
                Guarantee::ProcessStaysUp | Guarantee::Recovers
            );
        if !is_judged && check.verdict != Verdict::NotRun {
            check.coverage.add_gap(
                Gap::NotExposed,
                1,
                DISCARDED_HISTORY,
                "its cluster was replaced",
            );
        }
    }
    // The final history accounts for the plan, and for the caller's evidence.
    let options = Options {
        tests: Vec::new(),
        seen: Vec::new(),
        ..options.clone()
    };
    for history in discarded {
        let before = judge_discarded(history, &options);
        let label = "before the cluster was replaced";
        own = parts::merge(run, own, &parts::labelled(before, label));
    }
    Judgement {
        summary: summary::sentence(&own, &BTreeSet::new()),
        ..own
    }
}

fn judge_discarded(discarded: &mut Run<'_>, options: &Options<'_>) -> Judgement {
    let (mut reports, needs_dropped_write) = run_every_check(discarded, options);
    reports.retain(|report| OF_RESPONSES.contains(&report.guarantee));
    let mut before = judge_reports(discarded, options, &reports, None, needs_dropped_write);
    // The histories share their first requests, which must not be counted twice.
    before.operations.clear();
    for check in &mut before.checks {
        check.figures.clear();
        check.coverage = Coverage {
            changed: std::mem::take(&mut check.coverage.changed),
            ..Coverage::default()
        };
        check.coverage.add_judged(
            usize::from(check.verdict == Verdict::Holds),
            DISCARDED_HISTORY,
        );
    }
    before
}

fn bounds<'o>(run: &Run<'_>, options: &Options<'o>) -> linearizable::Options<'o> {
    linearizable::Options {
        foreign_compactions: !run.applies(OptionalRule::CompactedErrors),
        partial: !run.applies(OptionalRule::KeyValueFields),
        differences: run.about.differences,
        ..options.linearizable
    }
}

/// The search's budget in a run that has lost a lease. The run then has a violation already, and to prove once more that no
/// expiry explains the missing keys, the search would have to try every order of the expiries that are possible.
const STEPS_AFTER_LOST_LEASE: u64 = 200_000;
const STEPS_PER_OPERATION: u64 = 20;

/// The checks' own reports, and whether only a write that a long run no longer tracks can explain the history.
fn run_every_check(run: &mut Run<'_>, options: &Options<'_>) -> (Vec<CheckReport>, bool) {
    let mut bounds = bounds(run, options);
    if checks::has_lost_lease(run) {
        let steps = STEPS_AFTER_LOST_LEASE + STEPS_PER_OPERATION * run.ops.len() as u64;
        bounds.steps_max = bounds.steps_max.min(steps);
    }
    let mut details = Details::default();
    let mut check_order = |run: &Run<'_>| {
        let report;
        (report, details) = linearizable(run, &bounds);
        report
    };
    let report = run.check_before_unmodelled(Guarantee::Linearizable, &mut check_order);
    let has_all_requests = report.is_none() && run.recorded.is_whole();
    let mut reports = vec![report.unwrap_or_else(|| check_order(run))];
    let mut rest_order = None;
    run.left_out = details.rest.map_or_else(LeftOut::default, |rest| {
        rest_order = rest.order.ok();
        rest.left_out
    });
    if has_all_requests && run.left_out.from().is_none() {
        let order = rest_order.as_ref().unwrap_or(&details.order);
        run.early_expiry = checks::find_early_expiry(run, order, &bounds).map(Box::new);
    }
    reports.extend(run_checks(run, &details.order));
    reports.extend(options.limits.clone());
    reports.sort_by_key(|report| report.guarantee);
    for report in &mut reports {
        report.truncate(ATTRIBUTED_MAX);
        report.coverage.rules_off = run.rules_off(report.guarantee);
    }
    (reports, details.needs_dropped_write)
}

/// Derives the judgement from the checks' reports. It depends on nothing but its arguments, and changes none of them.
fn judge_reports(
    run: &Run<'_>,
    options: &Options<'_>,
    reports: &[CheckReport],
    gap: Option<&RunGap>,
    needs_dropped_write: bool,
) -> Judgement {
    let mut seen = options.seen.clone();
    seen.retain(|(guarantee, _)| reports.iter().any(|report| report.guarantee == *guarantee));
    let bugs = &options.bugs;
    let mut violations = reports.iter().flat_map(CheckReport::violations);
    let rest = if seen.is_empty() && violations.next().is_none() {
        Rest::default()
    } else {
        Rest::of(run, options, bugs, reports)
    };

    let mut findings = rest.findings(run, reports);
    findings.extend(seen.iter().map(|(guarantee, finding)| {
        RejudgedFinding::new(run, *guarantee, finding, Rejudged::Impossible)
    }));
    let violations: Vec<_> = findings.iter().map(|found| found.violation(run)).collect();
    let mut rulings = rulings::rule(run, &violations, bugs, &rest, needs_dropped_write);

    let mut reports = reports.to_vec();
    let mut listed = listed_options(run, options);
    for (anchor, why) in run.stale_anchors() {
        listed.push((format!("{STALE}{anchor}"), why.to_owned()));
    }
    let mut damaged = Names::new();
    if rulings.has_damaged_member {
        damaged = rest.damaged_by_bugs();
        rulings.tainted.extend(rest.settle(run, &mut reports));
        if !damaged.is_empty() {
            listed.push((DAMAGED_MEMBERS.to_owned(), rest.describe_attribution()));
        }
        listed.extend(
            rest.describe_defect()
                .map(|text| (FIRST_DEFECT.to_owned(), text)),
        );
        listed.extend(rest.occurrences().flat_map(defective::to_options));
    }

    let decide_report = |report: &CheckReport| {
        let guarantee = report.guarantee;
        let ruled = violations.iter().zip(&rulings.each);
        let own = ruled.filter(|(violation, _)| violation.guarantee == guarantee);
        let own: Vec<_> = own
            .map(|(violation, ruling)| (violation.finding, ruling))
            .collect();
        // A stale anchor may be all that the scenario's expectations were about.
        let may_be_stale = guarantee == Guarantee::Limits && !run.stale_anchors().is_empty();
        let is_required = options.tests.contains(&guarantee)
            && !is_tested_elsewhere(run, guarantee)
            && !may_be_stale;
        decide_check(&Evidence {
            report: &changes::separate(report, &own),
            violations: own,
            is_required,
            gap,
        })
    };
    let mut checks: Vec<_> = reports.iter().map(decide_report).collect();
    // Like limits, crash states are listed only if the scenario asks for them.
    checks
        .retain(|check| (check.guarantee, check.verdict) != (Guarantee::Recovers, Verdict::NotRun));
    if run.earlier.end.is_some() {
        remove_absent_citations(run, &mut checks);
    }
    let early_end = early_end::find(run, &checks, &damaged);
    let explained = if rulings.new > 0 || rulings.known.is_empty() || !options.planted.is_empty() {
        Explained::No
    } else if early_end.is_some() || summary::has_open_check(&checks, &rulings.tainted) {
        Explained::Violations
    } else {
        Explained::Everything
    };
    listed.extend(early_end.map(|why| (early_end::EARLY_END.to_owned(), why)));
    let complete = run.recorded.is_whole();
    let (verdict, guarantee, exit) = decide(
        &checks,
        explained,
        complete,
        options.harness_fault.is_some(),
    );
    let judgement = Judgement {
        major: SCHEMA_MAJOR,
        minor: SCHEMA_MINOR,
        build: options.build.clone(),
        options: listed,
        planted: options.planted.clone(),
        complete,
        verdict,
        exit: exit.code(),
        summary: String::new(),
        known: rulings.known,
        new: rulings.new,
        possible: rulings.possible.into_iter().collect(),
        guarantee,
        checks,
        operations: operations(run),
    };
    Judgement {
        summary: summary::sentence(&judgement, &rulings.tainted),
        ..judgement
    }
}

/// The value of [`Judgement::options`].
fn listed_options(run: &Run<'_>, options: &Options<'_>) -> Vec<(String, String)> {
    let bounds = bounds(run, options);
    let harness_fault = options.harness_fault.clone();
    let exhaustion = run.exhaustion().into_iter().next();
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
    given
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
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

/// The gap of a run whose records are truncated, or end at a boundary from which it cannot go on.
fn unfinished(run: &Run<'_>) -> Option<RunGap> {
    if !run.recorded.is_whole() {
        let troubles = run.recorded.troubles();
        let cut: Vec<_> = troubles
            .filter_map(|(name, trouble)| trouble.and(Some(name)))
            .collect();
        let title = format!(
            "the run's records are truncated ({} ended early): the guarantee holds up to that point",
            cut.join(", ")
        );
        return Some(RunGap {
            summary: "holds so far, but the records are truncated",
            reasons: vec![Finding::new(title, vec![])],
        });
    }
    if run.boundary().is_some() && run.boundary_reads(Purpose::Boundary).is_empty() {
        let title = "no member served a read of all keys at the end of a segment, so the run could not go on";
        return Some(RunGap {
            summary: "holds so far, but the run ended early",
            reasons: vec![Finding::new(title, vec![])],
        });
    }
    None
}

/// The gap of a run that did not carry out its plan.
fn unmet_plan(run: &Run<'_>, tests: &[Guarantee]) -> Option<RunGap> {
    let exhaustion = run.exhaustion().first().map(Finding::of_exhaustion);
    let mut reasons: Vec<_> = exhaustion
        .into_iter()
        .chain(planned::missing(run))
        .chain(checks::find_untested_requests(run, tests))
        .collect();
    if !reasons.is_empty() {
        reasons.splice(..0, suspension::reason(run));
    }
    (!reasons.is_empty()).then_some(RunGap {
        summary: "holds, but not everything that the plan requires happened",
        reasons,
    })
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

/// Combines the checks' reports into the run's verdict, the guarantee to name in the summary, and the exit code. From
/// highest to lowest precedence, the results are: violated, harness fault, liveness violated, inconclusive, no check
/// ran, holds.
pub fn combine(
    checks: &[CheckReport],
    complete: bool,
    harness_fault: bool,
) -> (Verdict, Option<Guarantee>, Exit) {
    decide(checks, Explained::No, complete, harness_fault)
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
        let finding = stale();
        let check = decide_check(&Evidence {
            report: &report(Verdict::Holds),
            violations: vec![(&finding, &rulings::Ruling::Stands); 2],
            is_required: false,
            gap: None,
        });
        assert_eq!(
            (check.verdict, check.rest),
            (Verdict::Violated, Some(Verdict::Holds))
        );
        assert_eq!(
            (check.summary.as_str(), check.findings.len()),
            ("k is stale (and 1 more)", 2)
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
