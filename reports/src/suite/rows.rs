//! The parts that all renderings of a suite share: the headline, and one table row per scenario.

use std::collections::{BTreeSet, HashMap};

use checker::history::words::{and, count};
use checker::verdict::Exit;

use super::{Cell, Outcome, Resemblance, Run, Suite};
use crate::{Bug, capital, clock};

pub(super) struct Row<'a> {
    pub(super) scenario: &'a str,
    pub(super) title: &'a str,
    /// The scenario's result on each store; `None` if another shard runs that combination.
    pub(super) cells: Vec<Option<&'a Cell>>,
}

impl<'a> Row<'a> {
    pub(super) fn outcome(&self) -> Outcome {
        let cells = self.cells.iter().flatten();
        cells
            .map(|cell| cell.outcome)
            .min()
            .unwrap_or(Outcome::NotRun)
    }

    pub(super) fn bugs(&self) -> Vec<&'a Bug> {
        let mut bugs: Vec<&Bug> = Vec::new();
        for bug in self.cells.iter().flatten().flat_map(|cell| &cell.bugs) {
            if !bugs.iter().any(|other| other.name == bug.name) {
                bugs.push(bug);
            }
        }
        bugs
    }

    /// The releases that fix the known bugs that this scenario reproduced, oldest branch first.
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

/// Builds one table row per scenario, worst outcome first. Ties are sorted by the number of stores with known bugs.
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
        let known = row
            .cells
            .iter()
            .flatten()
            .filter(|cell| cell.outcome == Outcome::Known)
            .count();
        (row.outcome(), std::cmp::Reverse(known), row.scenario)
    });
    rows
}

/// The headline's status symbol, its result (such as "No new violations"), and the rest of its sentence.
pub(crate) fn headline(suite: &Suite) -> (char, String, String) {
    let (all, _) = suite.runs();
    let exit = Exit::of(suite.exit);
    let surprises = suite.surprises().len() + suite.finds.len();
    let (result, preposition) = match (exit, surprises) {
        (Exit::Holds, _) => ("No new violations".into(), "in"),
        (_, 1..) => (format!("{surprises} failed"), "in"),
        (Exit::NothingRan, _) if all == 0 => return ('✕', "Nothing ran".into(), ".".into()),
        (Exit::NothingRan, _) => ("Incomplete".into(), "after"),
        (Exit::Inconclusive, _) => ("Inconclusive".into(), "after"),
        (Exit::Usage | Exit::Violated, _) if suite.ended.is_some() => ("Stopped".into(), "after"),
        (Exit::Violated, _) if !suite.changes().is_empty() => ("Changed behaviour".into(), "in"),
        _ => ("gauntlet failed".into(), "after"),
    };
    let mark = if exit == Exit::Holds { '✓' } else { '✕' };
    let hunt = if suite.hunt.is_none() && suite.finds.is_empty() {
        ""
    } else {
        " and a hunt"
    };
    let stale = match stale_anchors(suite).len() {
        0 => String::new(),
        stale => format!(", with {}", count(stale, "stale anchor")),
    };
    (
        mark,
        result,
        format!(" {preposition} {}{hunt}{stale}.", count(all, "run")),
    )
}

/// For example, `15 of 16 scenarios in 23 s`.
pub(super) fn covered(suite: &Suite) -> String {
    let requested = suite.cells.len();
    let plural = if requested == 1 { "" } else { "s" };
    let noun = suite.cell_noun().replace("(s)", plural);
    format!(
        "{} of {requested} {noun} in {}",
        suite.cells_run(),
        took(suite)
    )
}

pub(super) fn coverage(suite: &Suite) -> String {
    let mut text = format!("Ran {}.", covered(suite));
    text.extend(suite.hunt.iter().map(|hunt| format!(" Hunted for {hunt}.")));
    text
}

/// A few words for the skipped scenarios, and for the partly checked ones.
pub(super) fn not_covered(suite: &Suite) -> Vec<String> {
    let skipped = suite
        .cells
        .iter()
        .filter(|cell| cell.outcome == Outcome::NotRun)
        .map(|cell| {
            let reason = cell
                .deciding()
                .map_or("no finished run", |run| &run.summary);
            (cell.scenario.as_str(), reason)
        });
    summarize_gaps(skipped, unchecked_parts(suite))
}

/// Like [`not_covered`], from pairs of a scenario and a reason.
pub(super) fn summarize_gaps<'a>(
    skipped: impl Iterator<Item = (&'a str, &'a str)>,
    partly_checked: impl Iterator<Item = (&'a str, &'a str)>,
) -> Vec<String> {
    let parts = summarize_scenarios(partly_checked).map(|names| format!("parts of {names}"));
    summarize_scenarios(skipped)
        .into_iter()
        .chain(parts)
        .collect()
}

/// Names one scenario or counts several, and adds their reasons if there are few.
fn summarize_scenarios<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Option<String> {
    let (names, reasons): (BTreeSet<_>, BTreeSet<_>) = pairs.unzip();
    let mut text = match names.len() {
        0 | 1 => (*names.first()?).to_owned(),
        several => count(several, "scenario"),
    };
    if reasons.len() <= REASONS_MAX {
        // A note's own reason would nest the brackets.
        let reasons = reasons
            .iter()
            .filter_map(|reason| reason.trim_end_matches('.').split(" (").next());
        text += &format!(" ({})", and(reasons));
    }
    Some(text)
}

/// Counts the runs with expected or inconclusive outcomes, for the line below the headline.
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
    if parts.is_empty() {
        String::new()
    } else {
        format!("{}.", parts.join(", "))
    }
}

pub(crate) fn about(suite: &Suite) -> String {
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

/// The headline of a run with an unexpected result and, if there is one, the sentence that says whether the bug is
/// known.
pub(super) fn describe(run: &Run) -> (&str, Option<&str>) {
    match run.violation() {
        Some(story) => (
            &story.sentence,
            Some(story.fix.as_str()).filter(|fix| !fix.is_empty()),
        ),
        None => (&run.summary, None),
    }
}

/// A known bug that reproduced, and the run that was kept for it.
pub(super) struct KnownBug<'a> {
    pub(super) bug: &'a Bug,
    /// Its title, the release that fixes it, and the guarantees that the run violated.
    pub(super) description: String,
    pub(super) dir: Option<&'a str>,
}

pub(super) fn known_bugs(suite: &Suite) -> impl Iterator<Item = KnownBug<'_>> {
    suite.known_bugs().into_iter().map(|bug| {
        let title = scenarios::bugs::record()
            .iter()
            .find(|listed| listed.name().trim_start_matches("etcd ") == bug.name)
            .map(|listed| format!("{}.", capital(&listed.title)));
        let fix = match &bug.fixed_in {
            Some(release) => format!("Fixed in {release}."),
            None => "Not fixed yet.".to_owned(),
        };
        let run = suite.kept_run(bug);
        let violated = run.map(Run::violated);
        let mut sentences: Vec<_> = [title, Some(fix), violated].into_iter().flatten().collect();
        sentences.retain(|sentence| !sentence.is_empty());
        for passed in suite.stores.iter().flat_map(|store| &store.resemblances) {
            if passed.bug.trim_start_matches("etcd ") == bug.name {
                let Resemblance {
                    scenario, reason, ..
                } = passed;
                sentences.push(format!(
                    "A failure in {scenario} resembles it, and passes: {reason}."
                ));
            }
        }
        KnownBug {
            bug,
            description: sentences.join(" ").trim_end().to_owned(),
            dir: run.and_then(|run| run.dir.as_deref()),
        }
    })
}

/// What a suite did not check, one sentence each: inconclusive and skipped scenarios, and parts of the others.
pub(crate) fn omissions(suite: &Suite) -> Vec<String> {
    let whole = [Outcome::Undecided, Outcome::NotRun]
        .into_iter()
        .flat_map(|outcome| {
            let reasons = reasons(suite, outcome).into_iter();
            reasons.map(move |(why, names)| format!("{names} {}: {why}", outcome.words()))
        });
    let stale = stale_anchors(suite).into_iter().map(as_omission);
    stale
        .chain(whole)
        .chain(not_checked(unchecked_parts(suite)))
        .collect()
}

pub(super) fn as_omission(stale_anchor: String) -> String {
    format!("Stale: {stale_anchor}.")
}

/// Each stale anchor once, with its reason and its scenarios.
pub(super) fn stale_anchors(suite: &Suite) -> Vec<String> {
    let pairs = suite.cells.iter().flat_map(|cell| {
        let anchors = cell.runs.iter().flat_map(|run| &run.stale);
        anchors.map(|anchor| (cell.scenario.as_str(), anchor.as_str()))
    });
    describe_stale(pairs)
}

/// Like [`stale_anchors`], from pairs of a scenario and an anchor. An anchor that many scenarios share is the harness's own,
/// and so comes last.
pub(super) fn describe_stale<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<String> {
    let mut pairs: Vec<_> = pairs.collect::<BTreeSet<_>>().into_iter().collect();
    let mut scenarios = HashMap::<_, usize>::new();
    for (_, anchor) in &pairs {
        *scenarios.entry(*anchor).or_default() += 1;
    }
    pairs.sort_by_key(|(_, anchor)| scenarios[anchor]);
    let groups = group_by_reason(pairs.into_iter(), NAMES_MAX).into_iter();
    groups
        .map(|(anchor, names)| format!("{anchor}, in {names}"))
        .collect()
}

/// The first allowed exit of each scenario that passed with one.
pub(super) fn allowed_exits(suite: &Suite) -> Vec<String> {
    let first_exit = |cell: &Cell| {
        let passed = cell
            .runs
            .iter()
            .filter(|run| run.outcome == Outcome::Passed);
        let exit = passed
            .filter_map(|run| run.story.as_ref()?.allowed_exits.first())
            .next()?;
        Some(format!("{}: {exit}", cell.scenario))
    };
    suite.cells.iter().filter_map(first_exit).collect()
}

/// Pairs of a scenario and something that it did not check.
fn unchecked_parts(suite: &Suite) -> impl Iterator<Item = (&str, &str)> {
    suite.cells.iter().flat_map(|cell| {
        let notes = cell.not_checked().into_iter();
        notes.map(|note| (cell.scenario.as_str(), note))
    })
}

/// Turns pairs of a scenario and a note into one sentence for each distinct note.
pub(super) fn not_checked<'a>(
    notes: impl Iterator<Item = (&'a str, &'a str)>,
) -> impl Iterator<Item = String> {
    let groups = group_by_reason(notes, NAMES_MAX).into_iter();
    groups.map(|(note, names)| format!("Not checked in {names}: {note}."))
}

/// Groups the scenarios with this outcome by reason. Scenarios that were never started are omitted.
pub(super) fn reasons(suite: &Suite, outcome: Outcome) -> Vec<(&str, String)> {
    let cells = suite.cells.iter().filter(|cell| cell.outcome == outcome);
    group_by_reason(
        cells.filter_map(|cell| Some((cell.scenario.as_str(), cell.deciding()?.summary.as_str()))),
        NAMES_MAX,
    )
}

/// Groups pairs of a scenario and a reason. Returns each reason with its scenarios' names, or their number.
pub(super) fn group_by_reason<'a>(
    pairs: impl Iterator<Item = (&'a str, &'a str)>,
    names_max: usize,
) -> Vec<(&'a str, String)> {
    let mut reasons: Vec<(&str, BTreeSet<&str>)> = Vec::new();
    let mut places = HashMap::new();
    for (scenario, reason) in pairs {
        let place = *places.entry(reason).or_insert_with(|| {
            reasons.push((reason, BTreeSet::new()));
            reasons.len() - 1
        });
        reasons[place].1.insert(scenario);
    }
    let sections = reasons.into_iter().map(|(why, names)| match names.len() {
        few if few <= names_max => (why, Vec::from_iter(names).join(", ")),
        more => (why, count(more, "scenario")),
    });
    sections.collect()
}

/// Up to this many scenarios are listed by name; more are only counted.
const NAMES_MAX: usize = 8;
const REASONS_MAX: usize = 2;

/// The time used, and the time requested with `--for`.
pub(super) fn took(suite: &Suite) -> String {
    let about = |millis: u64| clock::about(millis.saturating_mul(1_000_000));
    match suite.scope.as_ref().and_then(|scope| scope.time_ms) {
        // Whole minutes would make a short overrun look large.
        Some(requested) if suite.took_ms < 600_000 => format!(
            "{} s ({} requested)",
            suite.took_ms.div_ceil(1_000),
            about(requested)
        ),
        Some(requested) => format!("{} ({} requested)", about(suite.took_ms), about(requested)),
        None => about(suite.took_ms),
    }
}
