//! Renders a comparison for pipelines: JUnit XML, and GitHub's step summary and annotations.

use std::fmt::Write as _;

use maud::{PreEscaped, html};

use super::{Difference, Effect, Results, Status, short_name};
use crate::suite::github::{ANNOTATIONS_MAX, LISTED_MAX, code_block, command, escape, truncate};
use crate::suite::junit::{sanitize, seconds};

/// Formats a difference's value on each build and the command that reproduces it, one per line.
fn details(results: &Results, difference: &Difference) -> String {
    let mut text = format!("{}\n", difference.summary);
    for (name, value) in difference.facts() {
        let _ = writeln!(text, "{name}: {value}");
    }
    if let Some(command) = results
        .reproduce_command()
        .filter(|_| difference.is_regression())
    {
        let _ = writeln!(text, "Reproduce: {command}");
    }
    text + "Run again: " + &difference.command
}

/// Renders JUnit XML with a test case for each difference, each scenario without a regression, and each skipped
/// scenario. The document has a failure or an error if and only if the exit code is not 0.
pub fn junit(results: &Results) -> String {
    let (suite, comparison) = (&results.suite, &results.comparison);
    let (differences, coverage) = (&comparison.differences, &comparison.coverage);
    let has_regression = |name: &String| results.regressions().any(|found| found.scenario == *name);
    let passed = Vec::from_iter(
        coverage
            .scenarios
            .iter()
            .filter(|name| !has_regression(name)),
    );
    let is_skipped = |difference: &Difference| difference.status != Status::Confirmed;
    let skipped = differences.iter().filter(|found| is_skipped(found)).count();
    let tests = differences.len() + passed.len() + coverage.skipped.len() + suite.problems.len();
    let document = html! {
        (PreEscaped("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n"))
        testsuites name={ "gauntlet " (sanitize(&suite.suite)) } time=(seconds(suite.took_ms)) {
            testsuite name={ (sanitize(results.store_name(0))) " against " (sanitize(results.store_name(1))) }
                tests=(tests) failures=(results.regressions().count()) errors=(suite.problems.len())
                skipped=(skipped + coverage.skipped.len())
                time=(seconds(suite.took_ms)) timestamp=(suite.began.trim_end_matches('Z')) {
                @for difference in differences {
                    @let (summary, details) = (sanitize(&difference.summary), sanitize(&details(results, difference)));
                    "\n"
                    testcase classname="gauntlet.difference" name=(sanitize(&difference.id)) {
                        @if difference.is_regression() {
                            failure type="regression" message=(summary) { (details) }
                        } @else {
                            @if is_skipped(difference) { skipped message={ (difference.label()) ": " (summary) } {} }
                            system-out { (difference.label()) ": " (details) }
                        }
                    }
                }
                @for name in passed { "\n" testcase classname="gauntlet.comparison" name=(sanitize(name)) {} }
                @for (name, why) in &coverage.skipped {
                    "\n"
                    testcase classname="gauntlet.comparison" name=(sanitize(name)) { skipped message=(sanitize(why)) {} }
                }
                @for problem in &suite.problems {
                    "\n"
                    testcase classname="gauntlet.itself" name=(sanitize(&problem.title)) {
                        error message=(sanitize(&problem.message)) {}
                    }
                }
                "\n"
                system-out { (results.coverage()) " " (sanitize(&comparison.functions.sentence())) }
            }
        }
    };
    document.into_string()
}

/// Renders the Markdown for `GITHUB_STEP_SUMMARY`.
pub fn github_summary(results: &Results) -> String {
    let comparison = &results.comparison;
    let (headline, coverage) = (escape(&results.headline()), escape(&results.coverage()));
    let mut text = format!("## {headline}\n\n{coverage}\n\n");
    for problem in results.suite.problems.iter().take(LISTED_MAX) {
        let _ = writeln!(text, "**{}**\n", escape(&problem.message));
    }
    if let Some(command) = results.reproduce_command() {
        let _ = writeln!(text, "{}", code_block(&command));
    }
    for difference in comparison.differences.iter().take(LISTED_MAX) {
        let (label, summary) = (difference.label(), escape(&difference.summary));
        let _ = writeln!(text, "### {label}: {summary}\n");
        for (name, value) in difference.facts() {
            let _ = writeln!(text, "* **{name}:** {}", escape(&value));
        }
        let _ = writeln!(text, "\n{}", code_block(&difference.command));
    }
    if comparison.differences.len() > LISTED_MAX {
        let more = comparison.differences.len() - LISTED_MAX;
        let _ = writeln!(text, "And {more} more.\n");
    }
    let _ = writeln!(text, "{}\n", escape(&comparison.functions.sentence()));
    for (label, functions) in &comparison.functions.lists()[..2] {
        if !functions.is_empty() {
            let names = functions.iter().take(LISTED_MAX);
            let mut names = Vec::from_iter(names.map(|name| escape(short_name(name))));
            names.extend((functions.len() > LISTED_MAX).then(|| "…".into()));
            let _ = writeln!(text, "* **{label}:** {}", names.join(", "));
        }
    }
    text + "\nThe full report is `index.html` in this job's artifacts.\n"
}

/// Workflow commands that annotate the job: an error for each reason to fail, and a warning for each regression that
/// was seen but not confirmed.
pub fn github_annotations(results: &Results) -> Vec<String> {
    let annotate = |level, difference: &Difference| {
        let title = format!("{}: {}", difference.label(), difference.id);
        command(
            level,
            &truncate(&title),
            &truncate(&details(results, difference)),
        )
    };
    let problems = results.suite.problems.iter().map(|problem| {
        let title = format!("gauntlet: {}", problem.title);
        command("error", &title, &truncate(&problem.message))
    });
    let errors = results.regressions().map(|found| annotate("error", found));
    let differences = results.comparison.differences.iter();
    let warnings = differences
        .filter(|found| (found.status, found.effect) == (Status::Unconfirmed, Effect::Worse))
        .map(|found| annotate("warning", found));
    let errors = errors.chain(problems).take(ANNOTATIONS_MAX);
    errors.chain(warnings.take(ANNOTATIONS_MAX)).collect()
}
