//! Renders the result of a test for terminals and logs.

use checker::harm::ClientFinding;
use checker::history::words::count;

use super::{NOTE_PREFIX, TestResult, TestRun};
use crate::terminal::{Limits, write_story};
use crate::text::{Text, TextStyle};
use crate::{Story, clock};

const FINDINGS_MAX: usize = 2;
const FAULTS_MAX: usize = 3;

/// Writes the result of the user's command and the verdict on the store. The store is first if only it has failed.
pub(crate) fn write(text: &mut Text<'_>, story: &Story, test: &TestResult, limits: &Limits) {
    if !test.is_store_at_fault() {
        write_command(text, test);
        list(text, "Store", std::slice::from_ref(&test.store));
    } else if test.outcome.is_failure() {
        write_command(text, test);
        text.end();
        write_story(text, &story.of_store(test), limits);
    } else {
        write_story(text, &story.of_store(test), limits);
        text.end();
        write_command(text, test);
    }
    for (violation, report) in test.other_violations().take(FINDINGS_MAX) {
        list(text, "Other run", &[violation.to_owned()]);
        text.path_row("", &report);
    }
    let omitted = test.other_violations().skip(FINDINGS_MAX).count();
    if omitted > 0 {
        text.line(&format!(
            "  The report lists {} with violations.",
            count(omitted, "more run")
        ));
    }
}

pub(super) fn write_command(text: &mut Text<'_>, test: &TestResult) {
    let style = if test.outcome.is_failure() {
        TextStyle::Wrong
    } else {
        TextStyle::Dim
    };
    let symbol = format!("{} ", test.outcome.symbol());
    text.styled((style, &symbol), &test.headline, &TextStyle::Bold);
    if !test.hint.is_empty() {
        text.paragraph("  ", &test.hint);
    }
    write_findings(text, test, ("", "more mistake"), |run| &run.findings);
    write_findings(text, test, (NOTE_PREFIX, "more note"), |run| &run.notes);
    text.end();
    list(text, "Waiting", &test.waiting_for);
    list(text, "Faults", &test.fault_lines(FAULTS_MAX));
    if test.run.findings.is_empty() {
        list(text, "Errors", &test.failed_requests);
    }
    list(text, "Limits", &test.limits);
}

/// Writes the first few client findings or notes of all the test's runs. `prefix` starts each title, and `noun` names
/// the omitted ones in the line that counts them.
fn write_findings(
    text: &mut Text<'_>,
    test: &TestResult,
    (prefix, noun): (&str, &str),
    select: fn(&TestRun) -> &[ClientFinding],
) {
    let runs = [&test.run].into_iter().chain(&test.other_runs);
    let findings = runs.flat_map(|run| select(run).iter().map(move |finding| (run, finding)));
    let findings: Vec<_> = findings.collect();
    for (run, finding) in findings.iter().take(FINDINGS_MAX) {
        text.end();
        let title = format!("{prefix}{}", finding.title);
        text.styled((TextStyle::Plain, "  "), &title, &TextStyle::Bold);
        let (client, at) = (&finding.client, clock::moment(finding.from));
        text.paragraph("    ", &format!("{client}, at {at}. {}", finding.detail));
        text.paragraph("    ", &finding.advice);
        if run.dir != test.run.dir {
            text.line(&format!("    {}/report.html", run.dir));
        }
    }
    if findings.len() > FINDINGS_MAX {
        let more = count(findings.len() - FINDINGS_MAX, noun);
        text.line(&format!("  The reports have {more}."));
    }
}

fn list(text: &mut Text<'_>, label: &str, lines: &[String]) {
    for (index, line) in lines.iter().enumerate() {
        text.row(if index == 0 { label } else { "" }, line);
    }
}
