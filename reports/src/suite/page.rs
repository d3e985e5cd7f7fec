//! Renders a suite's `index.html`: the grid of nemeses, then the unexpected results by bug, and a table of the other scenarios by store.

use checker::history::words::count;
use maud::{Markup, html};

use super::rows::{self, Row};
use super::{Cell, Outcome, Run, Suite, grid};
use crate::clip;
use crate::document::{self, Document, report};
use crate::page::describe;

pub(crate) const STYLE: &str = concat!(
    include_str!("../../assets/theme.css"),
    include_str!("../../assets/suite.css"),
);
pub(crate) const SCRIPT: &str = concat!("\"use strict\";\n", include_str!("../../assets/copy.js"));

/// Renders the page. It links to the run directories next to it.
pub fn html(suite: &Suite) -> String {
    let (mark, surprises, runs) = rows::headline(suite);
    let is_odd = suite.exit != 0;
    let mut rows = rows::rows(suite);
    rows.retain(|row| {
        let mut cells = row.cells.iter().flatten();
        cells.all(|cell| grid::combination_of(cell).is_none())
    });
    let grids: Vec<_> = grid::grids(suite).collect();
    let document = Document {
        title: &format!("{mark} {surprises}{runs} · gauntlet"),
        build: &suite.build,
        style: STYLE,
        script: SCRIPT,
        served: false,
    };
    document.around(&html! {
        main {
            p.small { "gauntlet ran " (rows::about(suite)) }
            h1 {
                span.odd[is_odd] { (surprises) } (runs)
                small { (rows::others(suite)) }
            }
            p.note { (rows::coverage(suite)) }
            @for problem in suite.all_problems() { p.note { (problem.message) } }
            @for grid in &grids { (grid.html()) }
            @for (title, dir) in suite.findings() { (finding(suite, title, dir)) }
            @for cells in surprises_by_bug(suite) { (surprise(suite, cells[0], &cells[1..])) }
            (known_bugs(suite))
            @for exit in rows::allowed_exits(suite) { p.note { "Allowed exit in " (exit) } }
            @for lines in suite.stores.iter().map(|store| store.describe_unknown()) {
                @if !lines.is_empty() { p.note { (lines.concat()) } }
            }
            @for change in suite.changes() { p.note { "Changed behaviour: " (change) } }
            (not_covered(suite))
            @if grids.is_empty() || !rows.is_empty() { (table(suite, &rows)) }
            @if suite.cells.iter().any(|cell| !cell.not_checked().is_empty()) {
                p.small { "* Partly checked: “Not covered” has the details." }
            }
        }
    })
}

/// A line about the gaps, which expands to a sentence for each.
fn not_covered(suite: &Suite) -> Markup {
    let gaps = rows::not_covered(suite);
    let sentences = rows::omissions(suite);
    let explains_exit = suite.exit != 0 && suite.surprises().is_empty();
    html! {
        @if !sentences.is_empty() {
            details.names.note open[explains_exit || gaps.is_empty()] {
                summary { "Not covered: " (gaps.join("; ")) }
                ul { @for sentence in sentences { li { (sentence) } } }
            }
        }
    }
}

fn known_bugs(suite: &Suite) -> Markup {
    html! {
        @for known in rows::known_bugs(suite) {
            p.note {
                @match known.dir {
                    Some(dir) => a href=(report(dir)) { "Known bug " (known.bug.name) },
                    None => { "Known bug " (known.bug.name) },
                }
                ": " (known.description)
            }
        }
    }
}

fn finding(suite: &Suite, title: &str, dir: Option<&str>) -> Markup {
    html! {
        section.surprise {
            h2 {
                "New finding of the hunt: "
                @match dir {
                    Some(dir) => { a href=(report(&format!("{dir}/run"))) { (title) } }
                    None => { (title) }
                }
            }
            @if let Some(dir) = dir {
                p { "Steps to reproduce it: " code { (dir) "/README.md" } }
                (document::command(&suite.reproduce_finding(dir)))
            }
        }
    }
}

/// The cells with unexpected results, in groups that probably have the same cause.
fn surprises_by_bug(suite: &Suite) -> Vec<Vec<&Cell>> {
    fn failure(cell: &Cell) -> Option<&str> {
        let failure = &cell.deciding()?.violation()?.guarantees.failure;
        (!failure.is_empty()).then_some(failure)
    }
    let mut groups: Vec<Vec<&Cell>> = Vec::new();
    for cell in suite.surprises() {
        let own = failure(cell);
        match groups
            .iter_mut()
            .find(|group| own.is_some() && failure(group[0]) == own)
        {
            Some(group) => group.push(cell),
            None => groups.push(vec![cell]),
        }
    }
    groups
}

/// Links a cell's name and headline to its report.
fn linked_heading(suite: &Suite, cell: &Cell, run: &Run) -> Markup {
    let (sentence, _) = rows::describe(run);
    let heading = html! { (cell.scenario) " on " (suite.store_of(cell)) ": " (sentence.trim_end_matches('.')) };
    html! {
        @match &run.dir {
            Some(dir) => { a href=(report(dir)) { (heading) } }
            None => { (heading) }
        }
    }
}

fn surprise(suite: &Suite, cell: &Cell, alike: &[&Cell]) -> Markup {
    let Some(run) = cell.deciding() else {
        return html! {};
    };
    html! {
        section.surprise {
            h2 { (linked_heading(suite, cell, run)) }
            @if !run.broken.is_empty() { p.odd { (run.violated()) } }
            @if let Some(story) = run.violation() {
                p { (describe(story, &story.fix)) " " (describe(story, &story.about)) }
                @for frame in story.top_frames() { p.small { "in " code { (clip(&frame.to_string())) } } }
            }
            @if let Some(command) = &suite.command_for(cell) { (document::command(command)) }
            @if let Some(gates) = run.describe_gates() { p { (gates) } }
            @if let Some(often) = cell.often() { p.small { "This happened in " (often) "." } }
            @if !alike.is_empty() {
                details.names open {
                    summary { "Probably the same bug, in " (count(alike.len(), "more scenario")) }
                    ul {
                        @for other in alike {
                            @if let Some(run) = other.deciding() { li { (linked_heading(suite, other, run)) } }
                        }
                    }
                }
            }
        }
    }
}

fn table(suite: &Suite, rows: &[Row<'_>]) -> Markup {
    let same = |a: &Row<'_>, b: &Row<'_>| group(a.outcome()) == group(b.outcome());
    html! {
        table {
            thead {
                tr {
                    th { span.sr { "Scenario" } }
                    @for store in &suite.stores { th.release title=(store.name) { (store.short) } }
                    th.fix { "Bug" }
                    th.fix { "Fixed in" }
                }
            }
            tbody {
                @for rows in rows.chunk_by(same) {
                    tr.group {
                        th colspan=(suite.stores.len() + 1) { (group(rows[0].outcome())) }
                        td colspan="2" {}
                    }
                    @for row in rows { (line(suite, row)) }
                }
            }
        }
    }
}

fn group(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::New | Outcome::Failed | Outcome::Absent => "Failed",
        Outcome::Undecided => "Inconclusive",
        Outcome::NotRun => "Could not run here",
        Outcome::Known => "Known bugs",
        Outcome::Passed => "Passed",
    }
}

fn line(suite: &Suite, row: &Row<'_>) -> Markup {
    html! {
        tr {
            th { (row.scenario) span { (row.title) } }
            @for (cell, store) in row.cells.iter().zip(&suite.stores) {
                td { @if let Some(cell) = cell { (mark(cell, &store.name, cell.outcome.mark())) } }
            }
            td.of-bug {
                @for (place, bug) in row.bugs().into_iter().enumerate() {
                    @if place > 0 { ", " }
                    @match &bug.url {
                        Some(url) => { a href=(url) { (bug.name) } }
                        None => { (bug.name) }
                    }
                }
            }
            td.of-bug { (row.holds_from().join(", ")) }
        }
    }
}

/// A result in a table, which reads `mark` and links to its run if that was kept.
pub(super) fn mark(cell: &Cell, store: &str, mark: &str) -> Markup {
    let outcome = cell.outcome;
    let class = match outcome {
        _ if outcome.is_surprise() => "run surprising",
        Outcome::Known => "run known",
        Outcome::Undecided => "run inconclusive",
        Outcome::NotRun if cell.runs.is_empty() => "run unstarted",
        Outcome::NotRun => "run skipped",
        _ => "run passed",
    };
    let often = cell.how_often();
    let mut label = format!("{} on {store} {}{often}", cell.scenario, outcome.words());
    if cell.runs.is_empty() {
        label = format!("{} on {store} has no finished run", cell.scenario);
    } else if let Some(reason) = cell.skip_reason() {
        label += &format!(": {reason}");
    } else if outcome == Outcome::Known {
        let bugs: Vec<_> = cell.bugs.iter().map(|bug| bug.name.as_str()).collect();
        label += &format!(": {}", bugs.join(", "));
    }
    let mut mark = mark.to_owned();
    let not_checked = Vec::from_iter(cell.not_checked());
    if !not_checked.is_empty() {
        label += &format!(". Not checked: {}", not_checked.join("; "));
        mark.push('*');
    }
    let mut alike = cell.runs.iter().filter(|run| run.outcome == outcome);
    let dir = alike.find_map(|run| run.dir.as_deref());
    html! {
        @match dir {
            Some(dir) => { a class=(class) href=(report(dir)) title=(label) aria-label=(label) { (mark) } }
            None => { span class=(class) title=(label) role="img" aria-label=(label) { (mark) } }
        }
    }
}
