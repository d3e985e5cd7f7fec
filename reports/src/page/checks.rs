//! Renders one line per check, which expands to its findings.

use checker::history::words::{Detail, answer, printable};
use checker::run::Op;
use checker::verdict::{CheckReport, Finding, Guarantee, Verdict};
use maud::{Markup, html};

use super::{mark, viewer};
use crate::recorded::{Recorded, asked, who};
use crate::{Story, clip, clock};

/// The maximum number of findings shown per check. `LINES_MAX` limits the lines of each finding's explanation.
const FINDINGS_MAX: usize = 8;
const LINES_MAX: usize = 12;

/// The display order of verdicts, with their labels in the heading.
const ORDER: [(Verdict, &str); 4] = [
    (Verdict::Violated, "violated"),
    (Verdict::Inconclusive, "inconclusive"),
    (Verdict::Holds, "passed"),
    (Verdict::NotRun, "did not apply"),
];

fn known_bugs(recorded: &Recorded<'_>, story: &Story) -> Markup {
    let known = &recorded.report.judgement.known;
    html! {
        @if !known.is_empty() {
            h3 { "Known bugs in this run" }
            ul.small {
                @for bug in known {
                    li {
                        (printable(&bug.issue)) ": " (printable(&bug.title))
                        @if !bug.state.is_empty() { " (" (bug.state) ")" }
                        @if !bug.by.is_empty() { ", identified by " (printable(&bug.by)) } "."
                    }
                }
            }
        }
        @if let Some(defect) = checker::judge::first_defect(recorded.report.judgement) { p.small { (clip(defect)) } }
        @if has_diverged_member(recorded, story) {
            p {
                "An upgrade does not repair data: a member that has already diverged must be removed, and added "
                "again with an empty directory."
            }
        }
    }
}

/// Whether a known bug of the release has left exactly one member diverged.
fn has_diverged_member(recorded: &Recorded<'_>, story: &Story) -> bool {
    let (plan, judgement) = (recorded.report.plan, recorded.report.judgement);
    let differ = judgement
        .broken()
        .any(|guarantee| guarantee == Guarantee::Converges);
    let of_release = plan.planted.is_none() && !judgement.known.is_empty();
    differ && of_release && story.odd.len() == 1
}

/// Lists all checks, with the violated ones first.
pub(super) fn section(recorded: &Recorded<'_>, story: &Story) -> Markup {
    let checks = &recorded.report.judgement.checks;
    let of = |verdict| checks.iter().filter(move |check| check.verdict == verdict);
    let counts = ORDER
        .iter()
        .filter_map(|(verdict, word)| match of(*verdict).count() {
            0 => None,
            count => Some(format!("{count} {word}")),
        });
    let counts = counts.collect::<Vec<_>>().join(", ");
    html! {
        section.checks aria-labelledby="checks-head" {
            h2 #checks-head { "Checks" }
            p.small { @if checks.is_empty() { "No check ran." } @else { "Guarantees: " (counts) } }
            @for check in ORDER.iter().flat_map(|(verdict, _)| of(*verdict)) { (line(recorded, check)) }
            (known_bugs(recorded, story))
            @if !story.changed.is_empty() {
                h3 #changed { "Changed behaviour" }
                ul.small { @for change in &story.changed { li { (clip(&change.to_string())) } } }
            }
            @if !story.not_covered.is_empty() {
                h3 #not-covered { "Not covered" }
                ul.small { @for gap in &story.not_covered { li { (clip(gap)) } } }
            }
        }
    }
}

fn line(recorded: &Recorded<'_>, check: &CheckReport) -> Markup {
    let left = check.findings.len().saturating_sub(FINDINGS_MAX) as u64 + check.findings_omitted;
    // The summary of a violated check also qualifies the rest of the history, which would distract from the violation.
    let text = match (check.verdict, check.findings.first()) {
        (Verdict::Violated, Some(finding)) => &finding.title,
        _ => &check.summary,
    };
    html! {
        details.quiet[check.verdict == Verdict::NotRun] id={ "check-" (check.guarantee.name()) } data-verdict=(check.verdict.name()) {
            summary {
                i.odd[check.verdict == Verdict::Violated] title=(check.verdict.name()) { (mark(check.verdict)) }
                span.name { (check.guarantee.name()) }
                span.what { (clip(text)) }
            }
            div.found {
                p.small { "The guarantee: " (check.guarantee.promise()) "." }
                @if *text != check.summary { p.small { "In all: " (clip(&check.summary)) "." } }
                @if check.verdict != Verdict::NotRun {
                    @for found in check.findings.iter().take(FINDINGS_MAX) { (finding(recorded, found)) }
                }
                @for off in &check.coverage.rules_off { p.small { "Off: " (clip(&off.rule)) " (" (clip(&off.why)) ")." } }
                @if left > 0 { p.small { (clock::grouped(left)) " more: see " code { (full_verdict(recorded)) } "." } }
            }
        }
    }
}

fn finding(recorded: &Recorded<'_>, finding: &Finding) -> Markup {
    let (rows, missing) = recorded.cited(finding);
    html! {
        div.finding {
            p { (clip(&finding.title)) @if let Some(issue) = &finding.issue { " (" (printable(issue)) ")" } }
            @if !finding.explanation.is_empty() {
                ul.small { @for line in finding.explanation.iter().take(LINES_MAX) { li { (clip(line)) } } }
            }
            @if !rows.is_empty() {
                div.scroll tabindex="0" role="group" aria-label="Requests of the finding" {
                    table.small { tbody { @for row in &rows { (request(recorded, row)) } } }
                }
            }
            @if missing > 0 && recorded.operations().is_empty() { p.small { (missing) " more requests: see " code { (full_verdict(recorded)) } "." } }
        }
    }
}

fn full_verdict(recorded: &Recorded<'_>) -> &'static str {
    if recorded.import.is_some() {
        "gauntlet check --json"
    } else {
        "verdict.json"
    }
}

fn request(recorded: &Recorded<'_>, op: &Op<'_>) -> Markup {
    let time = recorded.describe_time(op.call, u64::MAX);
    html! {
        tr {
            td.time { (viewer::citation(op.id, &time)) }
            td { (recorded.name_client(&who(op))) }
            td { (op.member) }
            td.words { (asked(op)) }
            td.words { (answer(op.outcome, Detail::SHORT)) }
            @if let Some(place) = recorded.place_in_file(op.id.number()) { td { (place) } }
            td { @if let Some(revision) = op.revision() { "revision " (clock::grouped(revision.unsigned_abs())) } }
        }
    }
}
