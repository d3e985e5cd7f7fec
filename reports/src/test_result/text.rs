//! Renders the result of a test for terminals and logs.

use checker::history::words::count;

use super::TestResult;
use crate::text::{Text, TextStyle};
use crate::witness::write_story;
use crate::{Story, clock};

const FINDINGS_MAX: usize = 3;
const FAULTS_MAX: usize = 10;

/// Writes the command's result, and then the store's.
pub(crate) fn write(text: &mut Text<'_>, story: &Story, test: &TestResult) {
    write_command(text, test);
    if test.is_store_at_fault() {
        text.end();
        write_story(text, &story.of_store(test));
    } else {
        list(text, "Store", std::slice::from_ref(&test.store));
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
    let runs = [&test.run].into_iter().chain(&test.other_runs);
    let findings = runs.flat_map(|run| run.findings.iter().map(move |finding| (run, finding)));
    let findings: Vec<_> = findings.collect();
    for (run, finding) in findings.iter().take(FINDINGS_MAX) {
        text.end();
        text.styled((TextStyle::Plain, "  "), &finding.title, &TextStyle::Bold);
        let (client, at) = (&finding.client, clock::moment(finding.from));
        text.paragraph("    ", &format!("{client}, at {at}. {}", finding.detail));
        text.paragraph("    ", &finding.advice);
        if run.dir != test.run.dir {
            text.line(&format!("    {}/report.html", run.dir));
        }
    }
    if findings.len() > FINDINGS_MAX {
        let more = count(findings.len() - FINDINGS_MAX, "more mistake");
        text.line(&format!("  The reports have {more}."));
    }
    text.end();
    list(text, "Waiting", &test.waiting_for);
    list(text, "Faults", &test.fault_lines(FAULTS_MAX));
    if test.run.findings.is_empty() {
        list(text, "Errors", &test.failed_requests);
    }
    list(text, "Limits", &test.limits);
}

fn list(text: &mut Text<'_>, label: &str, lines: &[String]) {
    for (index, line) in lines.iter().enumerate() {
        let label = format!("  {:<11}", if index == 0 { label } else { "" });
        text.styled((TextStyle::Dim, &label), line, &TextStyle::Plain);
    }
}
