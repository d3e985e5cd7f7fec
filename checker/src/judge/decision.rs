//! Derives verdicts and the exit code. Nothing changes them afterwards.
//!
//! [`decide_check`] derives a check's verdict from its findings, the rulings on its violations and its gaps. [`decide`]
//! derives the run's from those of its checks. Neither reads the run's records.

use super::rulings::Ruling;
use super::summary;
use crate::verdict::{CheckReport, Exit, FINDINGS_MAX, Finding, Guarantee, Verdict};

/// How many findings that were set aside a reason lists.
const LISTED_MAX: usize = 10;

/// Something that the whole run lacks, so that no guarantee holds.
pub(crate) struct RunGap {
    /// The words before the summary of a check that found nothing wrong.
    pub(super) summary: &'static str,
    /// Never empty.
    pub(super) reasons: Vec<Finding>,
}

/// All that decides the verdict of one check.
pub(super) struct Evidence<'e> {
    /// The check's own result.
    pub(super) report: &'e CheckReport,
    /// The violations of the report, and those that the caller found.
    pub(super) violations: Vec<(&'e Finding, &'e Ruling)>,
    /// Whether the scenario must test the guarantee in this part of the run.
    pub(super) is_required: bool,
    pub(super) gap: Option<&'e RunGap>,
}

pub(super) fn decide_check(evidence: &Evidence<'_>) -> CheckReport {
    let report = evidence.report;
    let mut findings = standing(&evidence.violations);
    let set_aside = set_aside(&evidence.violations);
    let was_violated = report.verdict == Verdict::Violated;

    // The verdict on all but the violations that stand.
    let own = if was_violated {
        report.rest
    } else {
        Some(report.verdict)
    };
    let rest = match own {
        _ if set_aside.is_some() => Some(Verdict::Inconclusive),
        Some(Verdict::NotRun) if evidence.is_required => Some(Verdict::Inconclusive),
        Some(Verdict::NotRun) if !findings.is_empty() => Some(Verdict::Holds),
        Some(Verdict::Holds) if evidence.gap.is_some() => Some(Verdict::Inconclusive),
        own => own,
    };
    let is_violated = !findings.is_empty() || was_violated && set_aside.is_none();
    let verdict = if is_violated {
        Verdict::Violated
    } else {
        rest.unwrap_or(report.verdict)
    };

    let summary = match (&set_aside, report.verdict, evidence.gap) {
        (None, Verdict::Violated, _) => report.summary.clone(),
        _ if is_violated => Finding::summarize(&findings),
        (Some(reason), ..) => reason.title.clone(),
        (_, Verdict::NotRun, _) if evidence.is_required => {
            let summary = format!(
                "the scenario must test `{}`, but {}",
                report.guarantee, report.summary
            );
            findings.push(Finding::new(&summary, Vec::new()));
            summary
        }
        (_, Verdict::Holds, Some(gap)) => {
            let summary = format!("{}: {}", gap.summary, report.summary);
            findings.extend_from_slice(&gap.reasons);
            findings[0].explanation.push(summary.clone());
            summary
        }
        _ => report.summary.clone(),
    };
    findings.extend(set_aside);
    // The reason above repeats why a required check did not run.
    if !(evidence.is_required && report.verdict == Verdict::NotRun) {
        let remarks = report.findings.iter();
        findings.extend(
            remarks
                .filter(|finding| !report.is_violation(finding))
                .cloned(),
        );
    }
    let mut decided = CheckReport {
        verdict,
        rest: if is_violated { rest } else { None },
        summary,
        findings,
        ..report.clone()
    };
    decided.truncate(FINDINGS_MAX);
    decided
}

/// The violations that were not set aside, new ones first.
fn standing(violations: &[(&Finding, &Ruling)]) -> Vec<Finding> {
    let mut standing = Vec::new();
    for &(finding, ruling) in violations {
        match ruling {
            Ruling::Known(bug) => standing.push(Finding {
                issue: Some(bug.clone()),
                ..finding.clone()
            }),
            Ruling::Stands => standing.push(finding.clone()),
            Ruling::New(resembled) => {
                let mut finding = finding.clone();
                finding.facts.resembles.clone_from(resembled);
                standing.push(finding);
            }
            Ruling::SetAside(_) | Ruling::Changed(_) => {}
        }
    }
    standing.sort_by_key(|finding| finding.issue.is_some());
    standing
}

/// One reason for all violations that were set aside, if any were.
fn set_aside(violations: &[(&Finding, &Ruling)]) -> Option<Finding> {
    let mut excused = violations
        .iter()
        .filter_map(|(finding, ruling)| match ruling {
            Ruling::SetAside(cause) => Some((finding, cause)),
            Ruling::Known(_) | Ruling::Stands | Ruling::New(_) | Ruling::Changed(_) => None,
        })
        .peekable();
    let (first, cause) = excused.peek()?;
    let mut reason = cause.describe(first).citing(first.cited());
    reason.facts.follows_violation = excused.clone().all(|(_, cause)| cause.is_violation());
    for (finding, _) in excused.take(LISTED_MAX) {
        reason
            .explanation
            .push(format!("Set aside: {}.", finding.title));
    }
    Some(reason)
}

/// How much of a run's result known bugs explain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Explained {
    /// A violation is new or planted, or there is none.
    No,
    /// Every violation, but not every inconclusive check.
    Violations,
    Everything,
}

/// The run's verdict, the guarantee to name in its summary, and its exit code.
pub(super) fn decide(
    checks: &[CheckReport],
    explained: Explained,
    complete: bool,
    harness_fault: bool,
) -> (Verdict, Option<Guarantee>, Exit) {
    let inconclusive = Guarantee::ALL.into_iter().find(|guarantee| {
        checks
            .iter()
            .any(|check| check.guarantee == *guarantee && check.verdict == Verdict::Inconclusive)
    });
    let has_run = checks.iter().any(|check| check.verdict != Verdict::NotRun);
    let broken = summary::first_broken(checks);
    let verdict = match broken {
        Some(Guarantee::Live) => Verdict::Inconclusive,
        Some(_) => Verdict::Violated,
        None if inconclusive.is_some() || !complete => Verdict::Inconclusive,
        None if !has_run => Verdict::NotRun,
        None if harness_fault => Verdict::Inconclusive,
        None => Verdict::Holds,
    };
    let exit = match (verdict, broken, explained) {
        (Verdict::Violated, _, Explained::No) => Exit::Violated,
        _ if harness_fault => Exit::HarnessFault,
        (_, Some(_), Explained::No) => Exit::Liveness,
        (_, Some(_), Explained::Everything) if complete => Exit::Known,
        (Verdict::Violated | Verdict::Inconclusive, ..) => Exit::Inconclusive,
        (Verdict::NotRun, ..) => Exit::NothingRan,
        (Verdict::Holds, ..) => Exit::Holds,
    };
    (verdict, broken.or(inconclusive), exit)
}
