//! Merges the judgements of the parts of a run: its segments, and a history that a restore discarded.
//!
//! Each part is judged against its own records, since only they have the preconditions of its known bugs.
//!
//! A check gets the worst verdict of any part, and one segment suffices for a scenario's `tests`. Findings of earlier
//! parts start with `in segment N:` or `before the cluster was replaced:`.

use std::collections::BTreeMap;

use super::decision::{Evidence, Explained, decide, decide_check};
use super::rulings::{Ruling, add_known};
use crate::run::Run;
use crate::verdict::{CheckReport, Exit, Finding, Judgement, Verdict};

/// Figures that describe a state. The run's value is the highest of any part; other figures are summed.
const GAUGES: [&str; 5] = ["keys", "members", "members_judged", "slowest_ms", "voters"];

/// Prepares a part's judgement for later reports, which lack its records. Findings start with `label`, and cite nothing.
pub(crate) fn labelled(mut part: Judgement, label: &str) -> Judgement {
    for check in &mut part.checks {
        if matches!(check.verdict, Verdict::Violated | Verdict::Inconclusive) {
            check.summary = format!("{label}: {}", check.summary);
        } else {
            check.findings.retain(Finding::is_allowed_exit);
        }
        for finding in &mut check.findings {
            finding.title = format!("{label}: {}", finding.title);
            finding.operations.clear();
            finding.observations.clear();
        }
    }
    part
}

/// Adds an earlier part to the judgement of `run`. The caller writes the summary.
pub(crate) fn merge(run: &Run<'_>, mut total: Judgement, earlier: &Judgement) -> Judgement {
    for before in &earlier.checks {
        match total
            .checks
            .iter_mut()
            .find(|check| check.guarantee == before.guarantee)
        {
            Some(check) => *check = merge_check(check, before),
            None => total.checks.push(before.clone()),
        }
    }
    for bug in &earlier.known {
        add_known(&mut total.known, bug.clone());
    }
    for option in &earlier.options {
        if total.options.iter().all(|(name, _)| *name != option.0) {
            total.options.push(option.clone());
        }
    }
    let mut operations: BTreeMap<_, _> = total.operations.into_iter().collect();
    for (name, number) in &earlier.operations {
        *operations.entry(name.clone()).or_default() += number;
    }

    // What held in the earlier part does not hold in a run that is unfinished.
    let gap = super::unfinished(run);
    let decide_merged = |report: &CheckReport| {
        let violations = report
            .violations()
            .map(|finding| (finding, &Ruling::Stands));
        decide_check(&Evidence {
            report,
            violations: violations.collect(),
            is_required: false,
            gap: gap.as_ref(),
        })
    };
    let checks: Vec<_> = total.checks.iter().map(decide_merged).collect();
    let exits = [total.exit, earlier.exit].map(Exit::of);
    let explained = if exits.contains(&Exit::Violated) || exits.contains(&Exit::Liveness) {
        Explained::No
    } else if exits.contains(&Exit::Inconclusive) {
        Explained::Violations
    } else {
        Explained::Everything
    };
    let harness_fault = exits.contains(&Exit::HarnessFault);
    let (verdict, guarantee, exit) = decide(&checks, explained, total.complete, harness_fault);
    Judgement {
        verdict,
        guarantee,
        exit: exit.code(),
        checks,
        new: total.new + earlier.new,
        operations: operations.into_iter().collect(),
        ..total
    }
}

fn severity(verdict: Verdict) -> u8 {
    match verdict {
        Verdict::NotRun => 0,
        Verdict::Holds => 1,
        Verdict::Inconclusive => 2,
        Verdict::Violated => 3,
    }
}

/// The worse of two reports, with the findings and counts of both.
fn merge_check(own: &CheckReport, earlier: &CheckReport) -> CheckReport {
    let (worse, better) = if severity(earlier.verdict) > severity(own.verdict) {
        (earlier, own)
    } else {
        (own, earlier)
    };
    let rests = [own, earlier].map(|report| report.rest.unwrap_or(report.verdict));
    let rests = rests.into_iter().filter(|rest| *rest != Verdict::Violated);
    let mut merged = CheckReport {
        rest: rests.max_by_key(|rest| severity(*rest)),
        findings_omitted: own.findings_omitted + earlier.findings_omitted,
        coverage: own.coverage.clone(),
        figures: own.figures.clone(),
        ..worse.clone()
    };
    if better.verdict != Verdict::NotRun {
        merged.findings.extend_from_slice(&better.findings);
    }
    merged.coverage.add_earlier(&earlier.coverage);
    for (name, value) in &earlier.figures {
        match merged.figures.iter_mut().find(|(other, _)| other == name) {
            Some((_, own)) if GAUGES.contains(&name.as_str()) => *own = *value.max(own),
            Some((_, own)) => *own += value,
            None => merged.figures.push((name.clone(), *value)),
        }
    }
    merged
}
