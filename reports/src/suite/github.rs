//! Renders a suite for GitHub Actions: a step summary and annotations.
//!
//! Limits: <https://docs.github.com/en/actions/reference/workflows-and-actions/workflow-commands>.
//! GitHub drops a summary larger than 1 MiB, and shows at most ten errors and ten warnings per step.

use std::fmt::Write as _;

use checker::history::words::count;

use super::rows::{self, Row};
use super::{Cell, Outcome, Run, Suite, grid};
use crate::Part;

/// The maximum size of a step summary in bytes, with a safety margin.
const SUMMARY_MAX: usize = 1_000_000;
pub(super) const ANNOTATIONS_MAX: usize = 10;
pub(super) const LISTED_MAX: usize = 30;
/// The maximum length of any one text, since a store's data can be arbitrarily long.
const TEXT_MAX: usize = 2_000;

/// Renders the Markdown for `GITHUB_STEP_SUMMARY`.
pub fn summary(suite: &Suite) -> String {
    let (mark, surprises, runs) = rows::headline(suite);
    let mut text = format!("## {mark} {surprises}{}\n\n", runs.trim_end_matches('.'));
    let (about, coverage) = (rows::about(suite), rows::coverage(suite));
    let (about, coverage) = (escape(&about), escape(&coverage));
    let _ = writeln!(text, "{about}. {coverage} {}\n", rows::others(suite));
    for problem in suite.all_problems().iter().take(LISTED_MAX) {
        let _ = writeln!(text, "**{}**\n", escape(&problem.message));
    }
    for change in suite.changes() {
        let _ = writeln!(text, "Changed behaviour: {}\n", escape(&change.to_string()));
    }
    for unreached in grid::grids(suite).filter_map(|grid| grid.describe_unreached()) {
        let _ = writeln!(text, "{}\n", escape(&unreached));
    }
    for (title, dir) in suite.findings().take(LISTED_MAX) {
        let _ = writeln!(text, "### New finding of the hunt: {}\n", escape(title));
        if let Some(dir) = dir {
            let _ = writeln!(text, "Steps to reproduce it: {}/README.md\n", escape(dir));
            let _ = writeln!(text, "{}", code_block(&suite.reproduce_finding(dir)));
        }
    }

    let rows = rows::rows(suite);
    let end = end(suite, &rows);
    let found = suite.surprises();
    for (shown, cell) in found.iter().enumerate() {
        let section = surprise(suite, cell);
        if text.len() + section.len() + end.len() > SUMMARY_MAX {
            let _ = writeln!(text, "And {} more.\n", found.len() - shown);
            break;
        }
        text.push_str(&section);
    }
    if text.len() + end.len() <= SUMMARY_MAX {
        text.push_str(&end);
    }
    text
}

fn surprise(suite: &Suite, cell: &Cell) -> String {
    let Some(run) = cell.deciding() else {
        return String::new();
    };
    let store = escape(&suite.stores[cell.store].name);
    let often = cell.how_often();
    let scenario = escape(&cell.scenario);
    let sentence = escape(rows::describe(run).0.trim_end_matches('.'));
    let mut text = format!("### {scenario} on {store}{often}: {sentence}\n\n");
    let more = more(run);
    if !more.is_empty() {
        let _ = writeln!(text, "{more}\n");
    }
    if let Some(gates) = run.describe_gates() {
        let _ = writeln!(text, "{}\n", escape(&gates));
    }
    if let Some(command) = &suite.command_for(cell) {
        let _ = writeln!(text, "{}", code_block(command));
    }
    text
}

/// Renders the sentences about what was not checked.
pub(super) fn omission_list(omissions: &[String]) -> String {
    let shown = omissions.iter().take(LISTED_MAX);
    let mut text = String::from_iter(shown.map(|sentence| format!("\n{}\n", escape(sentence))));
    if let more @ 1.. = omissions.len().saturating_sub(LISTED_MAX) {
        let _ = writeln!(text, "\nAnd {more} more.");
    }
    text
}

/// Renders a shell command.
pub(super) fn code_block(command: &str) -> String {
    fenced("sh", command)
}

/// Renders code in a fence that is longer than any run of backticks in the code.
pub(super) fn fenced(language: &str, code: &str) -> String {
    let mut fence = "```".to_owned();
    while code.contains(&fence) {
        fence.push('`');
    }
    format!("{fence}{language}\n{}\n{fence}\n", truncate(code))
}

/// Renders Markdown that says whether a run's violation is a known bug, when it began, and how it affects clients.
fn more(run: &Run) -> String {
    let Some(story) = run.violation() else {
        return String::new();
    };
    let violated = run.violated();
    let stack = story.stack_line();
    let texts = [&violated, &story.fix, &story.about, &stack];
    let parts = texts.iter().filter(|text| !text.is_empty()).map(|text| {
        let parts = story.parts(text).into_iter().map(|part| match part {
            Part::Plain(text) | Part::Odd(text) => escape(text),
            Part::Bug(name, url) => format!("[{}]({url})", escape(name)),
        });
        parts.collect::<String>()
    });
    parts.collect::<Vec<_>>().join(" ")
}

fn end(suite: &Suite, rows: &[Row<'_>]) -> String {
    let passed: Vec<_> = rows
        .iter()
        .filter(|row| row.outcome() == Outcome::Passed)
        .collect();
    let others: Vec<_> = rows
        .iter()
        .filter(|row| row.outcome() != Outcome::Passed)
        .collect();
    let mut text = String::new();
    if !others.is_empty() {
        text.push_str("| |");
        for store in &suite.stores {
            let _ = write!(text, " {} |", escape(&store.short));
        }
        text.push_str(" Bug | Fixed in |\n|:--|");
        text.push_str(&":-:|".repeat(suite.stores.len()));
        text.push_str(":--|:--|\n");
    }
    for row in others {
        let _ = write!(text, "| {} |", escape(row.scenario));
        for cell in &row.cells {
            let _ = write!(text, " {} |", cell.map_or("", |cell| cell.outcome.mark()));
        }
        let bugs = row.bugs();
        let bugs = bugs.iter().map(|bug| match &bug.url {
            Some(url) => format!("[{}]({url})", escape(&bug.name)),
            None => escape(&bug.name),
        });
        let bugs = bugs.collect::<Vec<_>>().join(", ");
        let _ = writeln!(text, " {bugs} | {} |", row.holds_from().join(", "));
    }
    for known in rows::known_bugs(suite) {
        let name = escape(&known.bug.name);
        let _ = write!(text, "\n* **{name}:** {}", escape(&known.description));
        if let Some(dir) = known.dir {
            let _ = write!(text, " Report: {}/report.html", escape(dir));
        }
        text.push('\n');
    }
    text += &omission_list(&rows::omissions(suite));
    if !passed.is_empty() {
        let names: Vec<_> = passed.iter().map(|row| escape(row.scenario)).collect();
        let count = count(passed.len(), "scenario");
        let names = names.join(", ");
        let _ = writeln!(
            text,
            "\n<details><summary>{count} passed on every store</summary>\n\n{names}\n\n</details>"
        );
    }
    text.push_str("\nThe full report is `index.html` in this job's artifacts.\n");
    text
}

/// Workflow commands that annotate the job: an error for each reason to fail, and a warning for skipped scenarios.
pub fn annotations(suite: &Suite) -> Vec<String> {
    let problems = suite.all_problems().into_iter();
    let problems = problems.map(|problem| {
        let title = format!("gauntlet: {}", problem.title);
        command("error", &title, &truncate(&problem.message))
    });
    let findings = suite.findings().map(|(title, dir)| {
        let steps = dir.map(|dir| {
            format!(
                "\nSteps to reproduce it: {dir}/README.md\n{}",
                suite.reproduce_finding(dir)
            )
        });
        let message = truncate(title) + &steps.unwrap_or_default();
        command("error", "New finding of the hunt", &message)
    });
    // Each kind leaves room for the others.
    let mut lines = Vec::from_iter(problems.take(ANNOTATIONS_MAX / 3));
    let surprises = suite.surprises();
    let reserved = surprises.len().min(ANNOTATIONS_MAX / 3);
    lines.extend(findings.take(ANNOTATIONS_MAX - lines.len() - reserved));
    for cell in surprises {
        let Some(run) = cell.deciding() else { continue };
        let (sentence, fix) = rows::describe(run);
        let title = format!("{} on {}", cell.scenario, suite.stores[cell.store].name);
        let mut message = truncate(sentence);
        let violated = run.violated();
        let repeat = suite.command_for(cell);
        let details = [Some(violated.as_str()), fix, repeat.as_deref()]
            .into_iter()
            .flatten();
        for more in details.filter(|line| !line.is_empty()) {
            let _ = write!(message, "\n{}", truncate(more));
        }
        lines.push(command("error", &title, &message));
    }
    let annotate = |kind, outcome: Outcome| {
        let reasons = rows::reasons(suite, outcome).into_iter();
        reasons.map(move |(why, names)| {
            command(
                kind,
                &format!("{names} {}", outcome.words()),
                &truncate(why),
            )
        })
    };
    lines.extend(annotate("error", Outcome::Undecided));
    lines.truncate(ANNOTATIONS_MAX);
    lines.extend(annotate("warning", Outcome::NotRun).take(ANNOTATIONS_MAX));
    lines
}

pub(super) fn command(kind: &str, title: &str, message: &str) -> String {
    command_with(kind, &[("title", title)], message)
}

/// Formats a workflow command with properties such as `title`, `file` and `line`.
pub(super) fn command_with(kind: &str, properties: &[(&str, &str)], message: &str) -> String {
    let data = |text: &str| {
        let text = text.replace('%', "%25").replace('\r', "%0D");
        text.replace('\n', "%0A")
    };
    let properties = properties.iter().map(|(name, value)| {
        let value = data(value).replace(':', "%3A").replace(',', "%2C");
        format!("{name}={value}")
    });
    let properties = Vec::from_iter(properties).join(",");
    format!("::{kind} {properties}::{}", data(message))
}

pub(super) fn escape(text: &str) -> String {
    let mut escape = String::with_capacity(text.len());
    for char in truncate(text).chars() {
        match char {
            '\n' | '\r' => escape.push(' '),
            '\\' | '`' | '*' | '_' | '[' | ']' | '<' | '>' | '|' | '~' | '&' | '@' | '#' | '$'
            | '!' => {
                escape.extend(['\\', char]);
            }
            _ => escape.push(char),
        }
    }
    escape
}

pub(super) fn truncate(text: &str) -> String {
    crate::shorten(text, TEXT_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_data_is_escaped_for_github() {
        assert_eq!(escape("<b>*a*</b>|\n#1"), r"\<b\>\*a\*\</b\>\| \#1");
        assert_eq!(
            command("error", "a: b, c", "100 %\n::stop"),
            "::error title=a%3A b%2C c::100 %25%0A::stop"
        );
        assert_eq!(
            escape(&"x".repeat(10_000_000)).chars().count(),
            TEXT_MAX + 1
        );
    }
}
