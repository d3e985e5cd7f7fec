//! Renders a suite for a terminal or log: the first failure in full, and a line for each of the next.

use super::log::{self, Log};
use super::{Bug, Cell, Outcome, Run, Suite, rows};
use crate::Text;

/// Renders the final summary. `place` is the directory of `results.json`.
pub fn text(suite: &Suite, place: &str) -> String {
    let (mark, result, runs) = rows::headline(suite);
    let problems = suite.all_problems();
    log::fit(suite, |log| {
        log.text.line(&format!("{mark} {result}{runs}"));
        log.remarks(problems.iter().map(|problem| &problem.message));
        add_failures(log, suite, place);
        add_known_bugs(log, suite);
        let exits = rows::allowed_exits(suite).into_iter();
        let exits: Vec<_> = exits.map(|exit| ("Allowed exit", exit)).collect();
        log.list(&exits);
        log.text.list_row("Stale", &rows::stale_anchors(suite));
        let changes = suite.changes().into_iter();
        let changes: Vec<_> = changes.map(|change| ("Changed", change.example)).collect();
        log.list(&changes);
        if suite.allows_reduced() {
            let denials = super::describe_denials(suite.denials());
            log.headline_row("Reduced", &denials.unwrap_or_default());
        }
        log.finish(&rows::covered(suite), &rows::not_covered(suite), place);
    })
}

/// Adds the failed scenarios, then the hunt's findings, then the inconclusive scenarios.
fn add_failures(log: &mut Log, suite: &Suite, place: &str) {
    let mut failed = suite.surprises().into_iter();
    let mut findings = suite.findings();
    let mut inconclusive = suite
        .cells
        .iter()
        .filter(|cell| cell.outcome == Outcome::Undecided);
    if let Some(cell) = failed.next() {
        add_cell(log, suite, cell, place);
    } else if let Some((title, dir)) = findings.next() {
        log.text.end();
        log.headline_row("Hunt found", title);
        if let Some(dir) = dir {
            log.text
                .path_row("Report", &format!("{place}/{dir}/README.md"));
            log.text
                .command_row("Reproduce", &suite.reproduce_finding(dir));
        }
    } else if let Some(cell) = inconclusive.next() {
        add_cell(log, suite, cell, place);
    } else {
        return;
    }
    log.text.end();
    let brief = |cell: &Cell| {
        let sentence = cell.deciding().map_or("", without_label);
        let store = match suite.stores.len() {
            1 => String::new(),
            _ => format!(" on {}", suite.stores[cell.store].short),
        };
        let violated = match cell.deciding() {
            Some(run) if !run.broken.is_empty() => format!(" ({})", run.broken.join(", ")),
            _ => String::new(),
        };
        let story = cell.deciding().and_then(Run::violation);
        // One line has no room for both a crash's members and its function, which tells it from other crashes.
        let text = match story.and_then(|story| story.top_frames().first()) {
            Some(frame) => format!("{}{store}: crash in {}", cell.scenario, frame.function),
            None => format!("{}{store}{violated}: {sentence}", cell.scenario),
        };
        (label(cell), text)
    };
    let others: Vec<_> = failed
        .map(brief)
        .chain(findings.map(|(title, _)| ("Hunt found", title.to_owned())))
        .chain(inconclusive.map(brief))
        .collect();
    log.list(&others);
}

/// A run's headline, without a word that its row's label already has.
fn without_label(run: &Run) -> &str {
    rows::describe(run).0.trim_start_matches("Inconclusive: ")
}

fn label(cell: &Cell) -> &'static str {
    if cell.outcome == Outcome::Undecided {
        "Inconclusive"
    } else {
        "Failed"
    }
}

fn add_cell(log: &mut Log, suite: &Suite, cell: &Cell, place: &str) {
    let Some(run) = cell.deciding() else {
        return;
    };
    log.text.end();
    log.headline_row(label(cell), without_label(run));
    log.guarantees_row(&run.violated(), &run.broken);
    if let Some(story) = run.violation() {
        log.row("", &story.fix);
        log.row("Details", &story.about);
        log.headline_row("Stack", &story.stack_line());
        log.row(
            story.faults_label(),
            &story.faults_line().unwrap_or_default(),
        );
    }
    let store = suite.store_of(cell);
    log.row(
        "Scenario",
        &format!("{} on {store}{}", cell.scenario, cell.how_often()),
    );
    log.row("Gates", &run.gates.join(", "));
    if let Some(dir) = &run.dir {
        log.text
            .path_row("Report", &format!("{place}/{dir}/report.html"));
    }
    if let Some(command) = suite.command_for(cell) {
        log.text.command_row("Reproduce", &command);
    }
}

/// Names the known bugs that reproduced.
fn add_known_bugs(log: &mut Log, suite: &Suite) {
    let describe = |bug: &Bug| match &bug.fixed_in {
        Some(release) => format!("{} (fixed in {release})", bug.name),
        None => bug.name.clone(),
    };
    let names: Vec<_> = suite.known_bugs().into_iter().map(describe).collect();
    log.text.list_row("Known bugs", &names);
}

/// Describes each known bug that reproduced, with its report, and each stale anchor. It precedes the summary, which must stay short.
pub fn known_bugs_text(suite: &Suite, place: &str) -> String {
    let mut text = Text::new(log::WIDTH);
    for (index, known) in rows::known_bugs(suite).enumerate() {
        if index == 0 {
            text.line("Known bugs that reproduced:");
        }
        text.row(&known.bug.name, &known.description);
        if let Some(dir) = known.dir {
            text.path_row("", &format!("{place}/{dir}/report.html"));
        }
        text.end();
    }
    // The summary has room for only a few.
    for (index, anchor) in rows::stale_anchors(suite).iter().enumerate() {
        if index == 0 {
            text.line("Stale anchors, without which scenarios tested less:");
        }
        text.paragraph("  ", anchor);
    }
    // The summary names only the bugs of the first failure.
    for cell in suite.surprises().into_iter().skip(1) {
        if let Some(run) = cell.deciding().filter(|run| run.planted.is_none())
            && let Some(story) = run.violation().filter(|story| !story.bugs.is_empty())
        {
            let store = suite.store_of(cell);
            text.paragraph("", &format!("{} failed on {store}:", cell.scenario));
            text.paragraph("  ", &story.fix);
            text.end();
        }
    }
    text.text(false)
}
