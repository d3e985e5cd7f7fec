//! Renders a comparison for pipelines: JUnit XML, and GitHub's step summary and annotations.

use std::fmt::Write as _;

use maud::{PreEscaped, html};

use super::outline::{Finding, Outline};
use super::{ACCEPT_HINT, ChangedLines, Difference, Results, Status};
use crate::suite::github::{
    ANNOTATIONS_MAX, LISTED_MAX, code_block, command, command_with, escape, fenced, omission_list,
    truncate,
};
use crate::suite::junit::{sanitize, seconds};

/// The maximum number of findings that a step summary shows in full.
const DETAILED_MAX: usize = 5;

/// Formats a difference's values, commands, `[[accept]]` entry and related differences as plain lines.
fn details(results: &Results, difference: &Difference, related: &[&Difference]) -> String {
    let mut lines = vec![difference.title().to_owned()];
    let facts = difference
        .facts()
        .into_iter()
        .chain(results.commands(difference));
    lines.extend(facts.map(|(name, value)| format!("{name}: {value}")));
    lines.extend(
        difference
            .accept_entries(related)
            .map(|entry| format!("{ACCEPT_HINT}\n{entry}")),
    );
    lines.extend(
        related
            .iter()
            .map(|other| format!("Related: {}", other.brief())),
    );
    lines.join("\n")
}

/// Renders JUnit XML with a test case for each difference that is not folded below another, each scenario without a
/// regression or violation, and each skipped scenario. The document has a failure or an error if and only if the exit
/// code is not 0.
pub fn junit(results: &Results) -> String {
    let (suite, comparison) = (&results.suite, &results.comparison);
    let (outline, coverage) = (Outline::new(&comparison.differences), &comparison.coverage);
    let findings = outline
        .findings
        .iter()
        .map(|finding| (finding.main, &finding.related[..]));
    let others = outline.harmless.iter().chain(&outline.unconfirmed);
    let differences = Vec::from_iter(findings.chain(others.map(|other| (*other, &[][..]))));
    let has_finding = |name: &String| {
        comparison.differences.iter().any(|found| {
            let is_inconclusive = found.new_only && found.status == Status::Unconfirmed;
            (found.is_finding() || is_inconclusive) && found.scenario == *name
        })
    };
    let new_only = coverage.new_only.iter().map(|(name, _)| name);
    let judged = coverage.scenarios.iter().chain(new_only);
    let passed: Vec<_> = judged.filter(|name| !has_finding(name)).collect();
    let is_skipped = |difference: &Difference| difference.status != Status::Confirmed;
    let count =
        |test: fn(&Difference) -> bool| differences.iter().filter(|(found, _)| test(found)).count();
    let (skipped, failures) = (count(is_skipped), count(Difference::is_regression));
    let tests = differences.len() + passed.len() + coverage.skipped.len() + suite.problems.len();
    let document = html! {
        (PreEscaped("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n"))
        testsuites name={ "gauntlet " (sanitize(&suite.suite)) } time=(seconds(suite.took_ms)) {
            testsuite name={ (sanitize(results.store_name(0))) " against " (sanitize(results.store_name(1))) }
                tests=(tests) failures=(failures) errors=(suite.problems.len())
                skipped=(skipped + coverage.skipped.len())
                time=(seconds(suite.took_ms)) timestamp=(suite.began.trim_end_matches('Z')) {
                @for (difference, related) in differences {
                    @let summary = sanitize(difference.title());
                    @let details = sanitize(&details(results, difference, related));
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
                system-out {
                    "Covered: " (sanitize(&results.covered())) ". " (sanitize(&results.coverage_details().join(" ")))
                    " " (sanitize(&comparison.reach_summary()))
                    @for sentence in comparison.allowance.iter().chain(&coverage.omissions()) { "\n" (sanitize(sentence)) }
                    @for lines in &comparison.lines {
                        @if lines.reached { "\nReached: " } @else { "\nNot reached: " }
                        (sanitize(&lines.describe()))
                    }
                }
            }
        }
    };
    document.into_string()
}

/// Renders the Markdown for `GITHUB_STEP_SUMMARY`.
pub fn github_summary(results: &Results) -> String {
    let comparison = &results.comparison;
    let outline = Outline::new(&comparison.differences);
    let mut text = format!("## {}\n\n", escape(&results.headline()));
    for remark in results.remarks().take(LISTED_MAX) {
        let _ = writeln!(text, "**{}**\n", escape(remark));
    }
    for finding in outline.findings.iter().take(DETAILED_MAX) {
        text += &finding_section(results, finding);
    }
    let others = outline.findings.iter().skip(DETAILED_MAX);
    let listed = Vec::from_iter(others.map(|finding| finding.main).chain(outline.harmless));
    text += &bullet_list(&listed);
    text += &coverage_section(results);
    text += &folded_list("Unconfirmed differences", &outline.unconfirmed);
    text + "The full report is `index.html` in this job's artifacts.\n"
}

/// A line each for what was and was not covered, and the folded lists.
fn coverage_section(results: &Results) -> String {
    let comparison = &results.comparison;
    let mut text = format!("**Covered:** {}\n\n", escape(&results.covered()));
    let gaps = results.not_covered();
    if !gaps.is_empty() {
        let _ = writeln!(text, "**Not covered:** {}\n", escape(&gaps.join("; ")));
    }
    if let Some(never_ran) = comparison.functions.describe_never_ran() {
        let _ = writeln!(text, "**Never ran:** {}\n", escape(&never_ran));
    }
    text += "<details><summary>Coverage and warnings</summary>\n\n";
    let _ = writeln!(text, "{}\n", escape(&comparison.reach_summary()));
    for (label, all) in comparison.reach_lists() {
        let mut names = Vec::from_iter(all.iter().take(LISTED_MAX).map(|name| escape(name)));
        names.extend((all.len() > LISTED_MAX).then(|| "…".into()));
        let _ = writeln!(text, "* **{label}:** {}", names.join(", "));
    }
    text += &omission_list(&results.coverage_details());
    text += &omission_list(&comparison.coverage.omissions());
    text + "\n</details>\n\n"
}

fn finding_section(results: &Results, Finding { main, related }: &Finding<'_>) -> String {
    let mut text = format!("### {}: {}\n\n", main.label(), escape(main.title()));
    for (name, value) in main.facts() {
        let _ = writeln!(text, "* **{name}:** {}", escape(&value));
    }
    text.push('\n');
    let _ = writeln!(text, "{}", code_block(&results.reproduce(main)));
    if let Some(entry) = main.accept_entries(related) {
        let _ = writeln!(text, "{ACCEPT_HINT}\n\n{}", fenced("toml", &entry));
    }
    text + &folded_list("Related differences", related)
}

fn bullet_list(differences: &[&Difference]) -> String {
    let mut text = String::new();
    for difference in differences.iter().take(LISTED_MAX) {
        let _ = writeln!(
            text,
            "* **{}:** {}",
            difference.label(),
            escape(&difference.brief())
        );
    }
    if differences.len() > LISTED_MAX {
        let _ = writeln!(text, "* And {} more.", differences.len() - LISTED_MAX);
    }
    text + "\n"
}

fn folded_list(label: &str, differences: &[&Difference]) -> String {
    if differences.is_empty() {
        return String::new();
    }
    let (number, list) = (differences.len(), bullet_list(differences));
    format!("<details><summary>{label} ({number})</summary>\n\n{list}</details>\n\n")
}

/// Workflow commands that annotate the job: an error for each violation, regression and problem, a warning for changed
/// lines that did not run, and a notice for changed lines that ran.
pub fn github_annotations(results: &Results) -> Vec<String> {
    let comparison = &results.comparison;
    let findings = Outline::new(&comparison.differences).findings.into_iter();
    let findings = findings.map(|Finding { main, related }| {
        let title = truncate(&format!("{}: {}", main.label(), main.id));
        let is_error = results.suite.exit != 0;
        let level = if is_error { "error" } else { "warning" };
        command(level, &title, &truncate(&details(results, main, &related)))
    });
    let problems = results.suite.problems.iter().map(|problem| {
        let title = format!("gauntlet: {}", problem.title);
        command("error", &title, &truncate(&problem.message))
    });
    let lines = |reached| {
        comparison
            .lines_by_reach(reached)
            .map(annotate_lines)
            .take(ANNOTATIONS_MAX)
    };
    let errors = findings.chain(problems).take(ANNOTATIONS_MAX);
    errors.chain(lines(false)).chain(lines(true)).collect()
}

fn annotate_lines(lines: &ChangedLines) -> String {
    let (level, title, subject) = if lines.reached {
        ("notice", "Changed lines reached", "A member")
    } else {
        ("warning", "Changed lines not reached", "No member")
    };
    // GitHub annotates the new file, in which removed lines have no extent and only an approximate position.
    let last = if lines.removed {
        lines.first
    } else {
        lines.last
    };
    let (first, last) = (lines.first.to_string(), last.to_string());
    let properties = [
        ("file", lines.file.as_str()),
        ("line", &first),
        ("endLine", &last),
        ("title", title),
    ];
    let message = format!("{subject} executed {}.", lines.describe());
    command_with(level, &properties, &truncate(&message))
}
