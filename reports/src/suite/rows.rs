//! The table of a suite: a row per scenario, and what stands above it.

use checker::history::words::{and, count};
use checker::verdict::Exit;

use super::{Cell, Outcome, Run, Suite};
use crate::{Bug, clock};

/// A scenario on all stores.
pub(super) struct Row<'a> {
    pub(super) scenario: &'a str,
    pub(super) title: &'a str,
    /// By store; none where it is another shard's.
    pub(super) cells: Vec<Option<&'a Cell>>,
}

impl<'a> Row<'a> {
    /// The worst of its cells.
    pub(super) fn outcome(&self) -> Outcome {
        let cells = self.cells.iter().flatten();
        cells
            .map(|cell| cell.outcome)
            .min()
            .unwrap_or(Outcome::NotRun)
    }

    /// The known bugs that showed, each once.
    pub(super) fn bugs(&self) -> Vec<&'a Bug> {
        let mut bugs: Vec<&Bug> = Vec::new();
        for bug in self.cells.iter().flatten().flat_map(|cell| &cell.bugs) {
            if !bugs.iter().any(|one| one.name == bug.name) {
                bugs.push(bug);
            }
        }
        bugs
    }

    /// The releases that fix them, the oldest branch first.
    pub(super) fn holds_from(&self) -> Vec<&'a str> {
        let bugs = self.cells.iter().flatten().flat_map(|cell| &cell.bugs);
        let mut releases: Vec<_> = bugs.filter_map(|bug| bug.fixed_in.as_deref()).collect();
        releases.sort_by_key(|release| {
            let parts = release.split(['.', '-']);
            parts
                .map(|part| part.parse().unwrap_or(0))
                .collect::<Vec<u32>>()
        });
        releases.dedup();
        releases
    }
}

/// The rows, the worst first, and of those with known bugs the one that most stores show.
pub(super) fn rows(suite: &Suite) -> Vec<Row<'_>> {
    let mut rows: Vec<Row<'_>> = Vec::new();
    for cell in &suite.cells {
        let place = rows.iter().position(|row| row.scenario == cell.scenario);
        let place = place.unwrap_or_else(|| {
            rows.push(Row {
                scenario: &cell.scenario,
                title: &cell.title,
                cells: vec![None; suite.stores.len()],
            });
            rows.len() - 1
        });
        rows[place].cells[cell.store] = Some(cell);
    }
    rows.sort_by_key(|row| {
        let known = row.cells.iter().flatten();
        let known = known.filter(|cell| cell.outcome == Outcome::Known).count();
        (row.outcome(), std::cmp::Reverse(known), row.scenario)
    });
    rows
}

/// The mark and the two parts of the headline. All follow from the exit code.
pub(super) fn headline(suite: &Suite) -> (char, String, String) {
    let (all, _) = suite.runs();
    let exit = Exit::of(suite.exit);
    let surprises = suite.surprises().len() + suite.finds.len();
    let (result, preposition) = match (exit, surprises) {
        (Exit::Holds, _) => ("No surprise".into(), "in"),
        (_, 1) => ("One surprise".into(), "in"),
        (_, 2..) => (format!("{surprises} surprises"), "in"),
        (Exit::NothingRan, _) if all == 0 => return ('✕', "Nothing ran".into(), ".".into()),
        (Exit::NothingRan, _) => ("Incomplete".into(), "after"),
        (Exit::Inconclusive, _) => ("Inconclusive".into(), "after"),
        _ => ("gauntlet failed".into(), "after"),
    };
    let mark = if exit == Exit::Holds { '✓' } else { '✕' };
    let hunt = if suite.hunt.is_none() && suite.finds.is_empty() {
        ""
    } else {
        " and a hunt"
    };
    (
        mark,
        result,
        format!(" {preposition} {}{hunt}.", count(all, "run")),
    )
}

/// What ran of what was requested, in sentences.
pub(super) fn coverage(suite: &Suite) -> String {
    let (ran, requested) = (suite.cells_run(), suite.cells.len());
    let plural = if requested == 1 { "" } else { "s" };
    let noun = suite.cell_noun().replace("(s)", plural);
    let mut text = format!("Ran {ran} of {requested} {noun} in {}.", took(suite));
    text.extend(suite.hunt.iter().map(|hunt| format!(" Hunted for {hunt}.")));
    text
}

/// The outcomes of the other runs: the second line, or nothing.
pub(super) fn others(suite: &Suite) -> String {
    let (_, counts) = suite.runs();
    let sections = [
        (Outcome::Known, "1 shows known bugs", "show known bugs"),
        (Outcome::Passed, "1 passed", "passed"),
        (
            Outcome::Undecided,
            "1 was inconclusive",
            "were inconclusive",
        ),
    ];
    let parts = sections.iter().filter_map(|(outcome, one, many)| {
        Some(match counts.get(outcome)? {
            1 => (*one).to_owned(),
            count => format!("{count} {many}"),
        })
    });
    let parts: Vec<_> = parts.collect();
    match parts.is_empty() {
        true => String::new(),
        false => format!("{}.", parts.join(", ")),
    }
}

/// What was run, where and when.
pub(super) fn about(suite: &Suite) -> String {
    let names: Vec<_> = suite
        .stores
        .iter()
        .map(|store| store.name.as_str())
        .collect();
    // "etcd 3.5.1 and 3.5.16", not "etcd 3.5.1 and etcd 3.5.16".
    let short = names
        .iter()
        .skip(1)
        .map(|name| name.strip_prefix("etcd ").unwrap_or(name));
    let names = names.first().copied().into_iter().chain(short);
    let stores = and(names);
    let day = suite.began.split('T').next().unwrap_or_default();
    format!("{} on {stores}, {day}", suite.suite)
}

/// A run that is a surprise, in a sentence, and what else is known of it.
pub(super) fn describe(run: &Run) -> (&str, Option<&str>) {
    match &run.story {
        Some(story) => (
            &story.sentence,
            Some(story.fix.as_str()).filter(|fix| !fix.is_empty()),
        ),
        None => (&run.summary, None),
    }
}

/// Why scenarios ended so, each reason with the scenarios that have it. What was not begun has none.
pub(super) fn reasons(suite: &Suite, outcome: Outcome) -> Vec<(&str, String)> {
    let mut reasons: Vec<(&str, Vec<&str>)> = Vec::new();
    for cell in suite.cells.iter().filter(|cell| cell.outcome == outcome) {
        let Some(run) = cell.deciding() else { continue };
        let place = reasons.iter().position(|(why, _)| *why == run.summary);
        let place = place.unwrap_or_else(|| {
            reasons.push((&run.summary, Vec::new()));
            reasons.len() - 1
        });
        let names = &mut reasons[place].1;
        if !names.contains(&cell.scenario.as_str()) {
            names.push(&cell.scenario);
        }
    }
    let sections = reasons.into_iter().map(|(why, names)| match names.len() {
        0..=NAMES_MOST => (why, names.join(", ")),
        more => (why, count(more, "scenario")),
    });
    sections.collect()
}

/// Scenarios that are named one by one.
const NAMES_MOST: usize = 8;

/// The time used, and the time requested with `--for`.
pub(super) fn took(suite: &Suite) -> String {
    let about = |millis: u64| clock::about(millis.saturating_mul(1_000_000));
    match suite.scope.as_ref().and_then(|scope| scope.time_ms) {
        Some(requested) => format!("{} ({} requested)", about(suite.took_ms), about(requested)),
        None => about(suite.took_ms),
    }
}
