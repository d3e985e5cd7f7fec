//! The top of a test's report: the result of the user's command, the faults that hit it, and how to run it again.

use checker::history::words::printable;
use maud::{Markup, html};

use super::{clients, first};
use crate::recorded::Recorded;
use crate::test_result::{NOTE_PREFIX, TestResult, TestRun};
use crate::{Story, clip, document};

const FAULTS_MAX: usize = 8;
const OTHER_RUNS_MAX: usize = 50;

pub(super) fn section(recorded: &Recorded<'_>, story: &Story, test: &TestResult) -> Markup {
    html! {
        p.small {
            "gauntlet ran "
            @if !test.command.is_empty() { code { (clip(&test.command)) } " against " }
            (clip(&story.store))
            @if !test.scenario.is_empty() { ", with the scenario " (clip(&test.scenario)) }
        }
        h1.long {
            (clip(&test.headline))
            @if test.runs().any(|run| run.describe_violation().is_some()) { " " small { (clip(&test.store)) } }
        }
        div.command {
            div {
                @if !test.hint.is_empty() { p.lede { (clip(&test.hint)) } }
                (list("What it was waiting for", &test.waiting_for))
                @for finding in &test.run.findings { (clients::finding(finding)) }
                @for note in &test.run.notes { (clients::note(note)) }
                @if test.run.findings.is_empty() { (list("Requests that failed", &test.failed_requests)) }
                (other_runs(&test.other_runs))
            }
            div {
                (list("Faults that its requests met", &test.fault_lines(FAULTS_MAX)))
                @if !test.is_store_at_fault() { (first::steps(story)) }
                @if !test.again.is_empty() {
                    h2.minor { "Run it again" }
                    (document::command(&test.again))
                    p.small { "The seed fixes the faults. Timing differs between runs." }
                }
                @if !test.is_store_at_fault() { (list("The store", std::slice::from_ref(&test.store))) }
                (list("Limits", &test.limits))
            }
        }
        @if test.is_store_at_fault() {
            section.figure { (first::section(recorded, &story.of_store(test))) }
        }
    }
}

fn list(heading: &str, lines: &[String]) -> Markup {
    html! {
        @if !lines.is_empty() {
            h2.minor { (heading) }
            ul { @for line in lines.iter().take(OTHER_RUNS_MAX) { li { (clip(line)) } } }
        }
    }
}

/// Lists the test's other runs, with links to their reports in the neighbouring directories.
fn other_runs(runs: &[TestRun]) -> Markup {
    let mut runs = Vec::from_iter(runs);
    runs.sort_by_key(|run| run.describe_violation().is_none());
    html! {
        @if !runs.is_empty() {
            h2.minor { "Other runs of this test" }
            ul {
                @for run in runs.iter().take(OTHER_RUNS_MAX) {
                    @let name = run.dir.rsplit('/').next().unwrap_or_default();
                    @let mut actions = Vec::from_iter(run.faults.iter().map(|fault| fault.action.replace('_', " ")));
                    @let () = actions.dedup();
                    li {
                        a href={ "../" (document::url_encode(name)) "/report.html" } { (printable(&run.to_string())) }
                        @if actions.is_empty() { " (no faults)" } @else { " (" (clip(&actions.join(", "))) ")" }
                        @if let Some(violation) = run.describe_violation() { p.odd { (printable(violation)) } }
                        @for finding in run.findings.iter().take(FAULTS_MAX) { p.odd { (clip(&finding.title)) } }
                        @for note in run.notes.iter().take(FAULTS_MAX) { p { (NOTE_PREFIX) (clip(&note.title)) } }
                    }
                }
            }
        }
    }
}
