//! Renders a suite for a terminal or log: unexpected results first, within [`LINES`] lines of [`WIDTH`] columns.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use super::rows::{self, Row};
use super::{Cell, Outcome, Suite};
use crate::text::Text;

const LINES: usize = 40;
const WIDTH: usize = 80;
const OMISSIONS_MAX: usize = 8;

/// Renders the final summary. `place` is the directory of `results.json`.
pub fn text(suite: &Suite, place: &str) -> String {
    let (mark, surprises, runs) = rows::headline(suite);
    let mut head = Text::new(WIDTH);
    head.line(&format!("{mark} {surprises}{runs}"));
    let others = rows::others(suite);
    if !others.is_empty() {
        head.line(&format!("  {others}"));
    }
    for problem in suite.all_problems() {
        head.end();
        head.paragraph("  ", &problem.message);
    }
    for (title, dir) in suite.findings() {
        head.end();
        head.paragraph("  ", &format!("New finding of the hunt: {title}"));
        if let Some(dir) = dir {
            head.line(&format!("  Report     {place}/{dir}/README.md"));
            head.command("  Reproduce  ", &suite.reproduce_finding(dir));
        }
    }
    let mut text = head.text(false);

    let rows = rows::rows(suite);
    let end = end(suite, &rows, place);
    let omissions = rows::omissions(suite);
    let reserved = end.lines().count() + usize::from(!omissions.is_empty());
    let mut room = LINES.saturating_sub(text.lines().count() + reserved);
    let surprises = suite.surprises();
    let mut shown = 0;
    for cell in &surprises {
        let section = surprise(suite, cell, place);
        let lines = section.lines().count();
        // The first is always shown. Two lines are reserved for the count of the rest.
        if shown > 0 && lines + 2 > room {
            break;
        }
        room = room.saturating_sub(lines);
        text.push_str(&section);
        shown += 1;
    }
    if shown < surprises.len() {
        let _ = writeln!(text, "\n  And {} more.", surprises.len() - shown);
    }
    let mut not_run = Text::new(WIDTH);
    if !omissions.is_empty() {
        not_run.end();
        add_omissions(&mut not_run, &omissions);
    }
    let (table, not_run) = (table(suite, &rows), not_run.text(false));
    // A pass always says what it skipped.
    let lists_skipped = surprises.is_empty() || not_run.lines().count() <= room;
    if lists_skipped {
        room = room.saturating_sub(not_run.lines().count());
    }
    if table.lines().count() <= room {
        text.push_str(&table);
    }
    if lists_skipped {
        text.push_str(&not_run);
    } else {
        text.push_str("  Not everything was checked; index.html has the list.\n");
    }
    text.push_str(&end);
    text
}

fn surprise(suite: &Suite, cell: &Cell, place: &str) -> String {
    let Some(run) = cell.deciding() else {
        return String::new();
    };
    let store = &suite.stores[cell.store].name;
    let often = cell.how_often();
    let (sentence, fix) = rows::describe(run);
    let mut text = Text::new(WIDTH);
    text.end();
    text.paragraph(
        "  ",
        &format!("{} on {store}{often}: {sentence}", cell.scenario),
    );
    if let Some(fix) = fix {
        text.paragraph("  ", fix);
    }
    if let Some(dir) = &run.dir {
        text.line(&format!("  Report     {place}/{dir}/report.html"));
    }
    if let Some(command) = suite.reproduce_cell(cell) {
        text.command("  Reproduce  ", &command);
    } else if let Some(command) = &run.command {
        text.command("  Run again  ", command);
    }
    text.text(false)
}

/// Renders a table of the scenarios that neither passed nor were skipped, or nothing if the table is too wide.
fn table(suite: &Suite, rows: &[Row<'_>]) -> String {
    let shown = |row: &&Row<'_>| !matches!(row.outcome(), Outcome::Passed | Outcome::NotRun);
    let cells = rows.iter().filter(shown).map(|row| {
        let marks = row
            .cells
            .iter()
            .map(|cell| cell.map_or("", |cell| cell.outcome.mark()).to_owned());
        let bugs: Vec<_> = row.bugs().iter().map(|bug| bug.name.as_str()).collect();
        let ends = [bugs.join(" "), row.holds_from().join(", ")];
        let scenario = std::iter::once(row.scenario.to_owned());
        scenario.chain(marks).chain(ends).collect()
    });
    let cells: Vec<Vec<String>> = cells.collect();
    let mut heads = vec![""];
    heads.extend(suite.stores.iter().map(|store| store.short.as_str()));
    heads.extend(["Bug", "Fixed in"]);
    let mut text = Text::new(WIDTH);
    text.end();
    text.table(&heads, &cells, &[heads.len() - 2, heads.len() - 1]);
    let text = text.text(false);
    let fits = text.lines().all(|line| line.chars().count() <= WIDTH);
    if fits && !cells.is_empty() {
        text
    } else {
        String::new()
    }
}

/// Renders the first sentences about what was not checked, and counts the rest.
pub(super) fn add_omissions(text: &mut Text<'_>, omissions: &[String]) {
    for sentence in omissions.iter().take(OMISSIONS_MAX) {
        text.paragraph("  ", sentence);
    }
    if let more @ 1.. = omissions.len().saturating_sub(OMISSIONS_MAX) {
        text.paragraph("  ", &format!("And {more} more, which index.html lists."));
    }
}

/// Renders the numbers of passed and skipped scenarios, and the path of the full report.
fn end(suite: &Suite, rows: &[Row<'_>], place: &str) -> String {
    let passed = rows.iter().filter(|row| row.outcome() == Outcome::Passed);
    let everywhere = match suite.stores.len() {
        1 => "",
        _ => " on every store",
    };
    let passed = match passed.count() {
        0 => String::new(),
        1 => format!("One scenario passed{everywhere}. "),
        many => format!("{many} scenarios passed{everywhere}. "),
    };
    let skipped = suite
        .cells
        .iter()
        .filter(|cell| cell.outcome == Outcome::NotRun);
    let skipped = match BTreeSet::from_iter(skipped.map(|cell| &cell.scenario)).len() {
        0 => String::new(),
        count if suite.stores.len() == 1 => format!("Skipped: {count} of {}. ", rows.len()),
        count => format!("Skipped on some store: {count} of {}. ", rows.len()),
    };
    let took = rows::took(suite);
    format!("\n  {passed}{skipped}{took}.\n  Report     {place}/index.html\n")
}
