//! A suite for GitHub: the summary of a step, and annotations.
//!
//! Limits: <https://docs.github.com/en/actions/reference/workflows-and-actions/workflow-commands>.
//! A summary of more than 1 MiB is dropped whole; of a step's annotations ten errors and ten warnings are
//! shown.

use std::fmt::Write as _;

use checker::history::words::count;

use super::rows::{self, Row};
use super::{Cell, Outcome, Run, Suite};
use crate::Part;

/// Bytes of a step's summary, with some to spare.
const SUMMARY_MOST: usize = 1_000_000;
/// Annotations of a kind in a step.
const ANNOTATIONS_MOST: usize = 10;
/// Problems, and findings of the hunt, in a summary.
const LISTED_MOST: usize = 30;
/// Characters of any one text: the data of a store have no bound.
const TEXT_MOST: usize = 2_000;

/// What `GITHUB_STEP_SUMMARY` gets, in GitHub's Markdown.
pub fn summary(suite: &Suite) -> String {
    let (mark, surprises, runs) = rows::headline(suite);
    let mut text = format!("## {mark} {surprises}{}\n\n", runs.trim_end_matches('.'));
    let (about, coverage) = (rows::about(suite), rows::coverage(suite));
    let (about, coverage) = (escaped(&about), escaped(&coverage));
    let _ = writeln!(text, "{about}. {coverage} {}\n", rows::others(suite));
    for problem in suite.all_problems().iter().take(LISTED_MOST) {
        let _ = writeln!(text, "**{}**\n", escaped(&problem.message));
    }
    for (title, dir) in suite.findings().take(LISTED_MOST) {
        let _ = writeln!(text, "### New finding of the hunt: {}\n", escaped(title));
        if let Some(dir) = dir {
            let _ = writeln!(text, "Steps to reproduce it: {}/README.md\n", escaped(dir));
        }
    }

    let rows = rows::rows(suite);
    let end = end(suite, &rows);
    let found = suite.surprises();
    for (shown, cell) in found.iter().enumerate() {
        let one = surprise(suite, cell);
        if text.len() + one.len() + end.len() > SUMMARY_MOST {
            let _ = writeln!(text, "And {} more.\n", found.len() - shown);
            break;
        }
        text.push_str(&one);
    }
    if text.len() + end.len() <= SUMMARY_MOST {
        text.push_str(&end);
    }
    text
}

fn surprise(suite: &Suite, cell: &Cell) -> String {
    let Some(run) = cell.deciding() else {
        return String::new();
    };
    let store = escaped(&suite.stores[cell.store].name);
    let often = cell.how_often();
    let scenario = escaped(&cell.scenario);
    let sentence = escaped(rows::describe(run).0.trim_end_matches('.'));
    let mut text = format!("### {scenario} on {store}{often}: {sentence}\n\n");
    let more = more(run);
    if !more.is_empty() {
        let _ = writeln!(text, "{more}\n");
    }
    if let Some(command) = &run.command {
        // A fence that nothing in the command can end.
        let mut fence = "```".to_owned();
        while command.contains(&fence) {
            fence.push('`');
        }
        let _ = writeln!(text, "{fence}sh\n{}\n{fence}\n", cut(command));
    }
    text
}

/// Whether it is known, since when it shows and what clients notice.
fn more(run: &Run) -> String {
    let Some(story) = &run.story else {
        return String::new();
    };
    let texts = [&story.fix, &story.about];
    let parts = texts.iter().filter(|text| !text.is_empty()).map(|text| {
        let parts = story.parts(text).into_iter().map(|part| match part {
            Part::Plain(text) | Part::Odd(text) => escaped(text),
            Part::Bug(name, url) => format!("[{}]({url})", escaped(name)),
        });
        parts.collect::<String>()
    });
    parts.collect::<Vec<_>>().join(" ")
}

/// The table, and what met every guarantee.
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
            let _ = write!(text, " {} |", escaped(&store.short));
        }
        text.push_str(" Bug | Holds from |\n|:--|");
        text.push_str(&":-:|".repeat(suite.stores.len()));
        text.push_str(":--|:--|\n");
    }
    for row in others {
        let _ = write!(text, "| {} |", escaped(row.scenario));
        for cell in &row.cells {
            let _ = write!(text, " {} |", cell.map_or("", |cell| cell.outcome.mark()));
        }
        let bugs = row.bugs();
        let bugs = bugs.iter().map(|bug| match &bug.url {
            Some(url) => format!("[{}]({url})", escaped(&bug.name)),
            None => escaped(&bug.name),
        });
        let bugs = bugs.collect::<Vec<_>>().join(", ");
        let _ = writeln!(text, " {bugs} | {} |", row.holds_from().join(", "));
    }
    for (why, names) in rows::reasons(suite, Outcome::NotRun) {
        let _ = writeln!(
            text,
            "\nCould not run here: {}. {}",
            escaped(&names),
            escaped(why)
        );
    }
    if !passed.is_empty() {
        let names: Vec<_> = passed.iter().map(|row| escaped(row.scenario)).collect();
        let count = count(passed.len(), "scenario");
        let names = names.join(", ");
        let _ = writeln!(
            text,
            "\n<details><summary>{count} passed on every store</summary>\n\n{names}\n\n</details>"
        );
    }
    text.push_str("\nThe whole of it is `index.html` in this job's artifacts.\n");
    text
}

/// Workflow commands that annotate the job: an error for each reason to fail, and a warning for skipped scenarios.
pub fn annotations(suite: &Suite) -> Vec<String> {
    let problems = suite.all_problems().into_iter();
    let problems = problems.map(|problem| {
        let title = format!("gauntlet: {}", problem.title);
        command("error", &title, &cut(&problem.message))
    });
    let findings = suite.findings().map(|(title, dir)| {
        let steps = dir.map(|dir| format!("\nSteps to reproduce it: {dir}/README.md"));
        let message = cut(title) + &steps.unwrap_or_default();
        command("error", "New finding of the hunt", &message)
    });
    // Each kind leaves room for the others.
    let mut lines = Vec::from_iter(problems.take(ANNOTATIONS_MOST / 3));
    let surprises = suite.surprises();
    let reserved = surprises.len().min(ANNOTATIONS_MOST / 3);
    lines.extend(findings.take(ANNOTATIONS_MOST - lines.len() - reserved));
    for cell in surprises {
        let Some(run) = cell.deciding() else { continue };
        let (sentence, fix) = rows::describe(run);
        let title = format!("{} on {}", cell.scenario, suite.stores[cell.store].name);
        let mut message = cut(sentence);
        for more in fix.into_iter().chain(run.command.as_deref()) {
            let _ = write!(message, "\n{}", cut(more));
        }
        lines.push(command("error", &title, &message));
    }
    let annotate = |kind, outcome: Outcome| {
        let reasons = rows::reasons(suite, outcome).into_iter();
        reasons.map(move |(why, names)| {
            command(kind, &format!("{names} {}", outcome.words()), &cut(why))
        })
    };
    lines.extend(annotate("error", Outcome::Undecided));
    lines.truncate(ANNOTATIONS_MOST);
    lines.extend(annotate("warning", Outcome::NotRun).take(ANNOTATIONS_MOST));
    lines
}

fn command(kind: &str, title: &str, message: &str) -> String {
    let data = |text: &str| {
        let text = text.replace('%', "%25").replace('\r', "%0D");
        text.replace('\n', "%0A")
    };
    let title = data(title).replace(':', "%3A").replace(',', "%2C");
    format!("::{kind} title={title}::{}", data(message))
}

/// A text that Markdown leaves as it is, in one line.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for char in cut(text).chars() {
        match char {
            '\n' | '\r' => escaped.push(' '),
            '\\' | '`' | '*' | '_' | '[' | ']' | '<' | '>' | '|' | '~' | '&' | '@' | '#' | '$'
            | '!' => {
                escaped.extend(['\\', char]);
            }
            _ => escaped.push(char),
        }
    }
    escaped
}

fn cut(text: &str) -> String {
    match text.char_indices().nth(TEXT_MOST) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_of_stores_stay_text() {
        assert_eq!(escaped("<b>*a*</b>|\n#1"), r"\<b\>\*a\*\</b\>\| \#1");
        assert_eq!(
            command("error", "a: b, c", "100 %\n::stop"),
            "::error title=a%3A b%2C c::100 %25%0A::stop"
        );
        assert_eq!(
            escaped(&"x".repeat(10_000_000)).chars().count(),
            TEXT_MOST + 1
        );
    }
}
