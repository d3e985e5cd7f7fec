//! Takes the findings that are only changed behaviour out of a check's violations.

use super::rulings::Ruling;
use crate::verdict::{Change, CheckReport, Finding, Verdict};

/// The report that the check would have made without the rules that the build has changed, with a list of those.
pub(super) fn separate(report: &CheckReport, ruled: &[(&Finding, &Ruling)]) -> CheckReport {
    let mut report = report.clone();
    let mut violations = Vec::new();
    for &(finding, ruling) in ruled {
        match ruling {
            Ruling::Changed(rule) => {
                let change = Change {
                    rule: rule.clone(),
                    example: finding.title.clone(),
                };
                change.add_to(&mut report.coverage.changed);
            }
            _ => violations.push(finding.clone()),
        }
    }
    if violations.len() == ruled.len() || report.verdict != Verdict::Violated {
        return report;
    }
    if !violations.is_empty() {
        report.summary = Finding::summarize(&violations);
        return report;
    }
    report.findings.retain(|finding| finding.kind.is_none());
    report.findings_omitted = 0;
    (report.verdict, report.summary) = match report.rest.take() {
        Some(Verdict::Inconclusive) => {
            (Verdict::Inconclusive, Finding::summarize(&report.findings))
        }
        _ => report
            .coverage
            .verdict("no violation, but changed behaviour".to_owned()),
    };
    report
}
