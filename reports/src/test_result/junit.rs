//! Renders the result of a test as JUnit XML, with one case for the command and one for the store.

use checker::verdict::Exit;
use maud::{PreEscaped, html};

use super::{TestOutcome, TestResult, is_store_fault};
use crate::suite::junit::{sanitize, seconds};
use crate::text::Text;

/// Renders a test's result as JUnit XML. The document has a failure or an error if and only if the exit code is not 0.
pub fn junit(test: &TestResult) -> String {
    let mut text = Text::new(100).whole();
    super::text::write_command(&mut text, test);
    text.path_row("Report", &format!("{}/report.html", test.run.dir));
    text.command_row("Run again", &test.again);
    let details = sanitize(&text.text(false));
    let headline = sanitize(&test.headline);
    let time = seconds(test.runs().map(|run| run.took_ms).sum());

    let has_failed = test.outcome.is_failure();
    let is_inconclusive = !has_failed && test.outcome != TestOutcome::Passed;
    let violation = test
        .runs()
        .filter(|run| is_store_fault(run.store_exit))
        .last();
    let store_exit = violation.map_or(Exit::of(test.run.store_exit), |run| {
        Exit::of(run.store_exit)
    });
    let has_harness_failed = store_exit == Exit::HarnessFault;
    let is_store_skipped = store_exit == Exit::Inconclusive;
    let others = test.other_violations();
    let others = others.map(|(violation, report)| format!(" {violation} See {report}"));
    let store = sanitize(&(test.store.clone() + &String::from_iter(others)));
    let name = if test.command.is_empty() {
        "clients"
    } else {
        &test.command
    };
    let document = html! {
        (PreEscaped("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n"))
        testsuites name="gauntlet test" time=(time) {
            testsuite name=(sanitize(format!("test {}", test.scenario).trim_end())) tests="2" time=(time)
                failures=(u8::from(has_failed) + u8::from(violation.is_some()))
                errors=(u8::from(is_inconclusive) + u8::from(has_harness_failed))
                skipped=(u8::from(is_store_skipped)) {
                "\n"
                testcase classname="gauntlet.test" name=(sanitize(name)) time=(time) {
                    @if has_failed { failure type="command failed" message=(headline) { (details) } }
                    @else if is_inconclusive { error type="inconclusive" message=(headline) { (details) } }
                    @else { system-out { (details) } }
                }
                "\n"
                testcase classname="gauntlet.test" name="the store's guarantees" {
                    @if let Some(run) = violation {
                        failure type="guarantee violated" message=(store) { (sanitize(run.describe_violation().unwrap_or_default())) }
                    }
                    @else if has_harness_failed { error type="harness failed" message=(store) {} }
                    @else if is_store_skipped { skipped message=(store) {} }
                }
            }
        }
    };
    document.into_string()
}
