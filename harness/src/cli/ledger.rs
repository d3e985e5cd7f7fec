//! `gauntlet ledger`: every known bug, measured on releases that have it and on releases that do not.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::PathBuf;

use checker::verdict::Exit;
use reports::capital;
use scenarios::bugs::{self, Bug, Releases};
use semver::Version;

use super::campaign::{Cell, Jobs, Outcome, made, median, run};
use super::journal::Journal;
use super::odds::Count;
use super::{KnownBugs, resolve, usage};
use crate::BUILD;
use crate::conclusion::{Conclusion, Coverage};
use crate::console::{errln, outln};
use crate::install;
use crate::output::{self, OutputKind};
use crate::subject::Subject;

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet ledger
  gauntlet ledger --bug 14685 --runs 20
  gauntlet ledger --jobs 8 --page /tmp/ledger.md

Each bug that a scenario shows is run on the last release with it and the first without it, of
each branch that this machine can install, and on the newest of each branch. Every run is noted in
OUT/ledger.jsonl when it is over: a ledger that was stopped goes on from there.

Exit code 0: every bug showed where the record has it, and nowhere else. 1: one did not. 2: a row
is undecided.";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Only these bugs.
    #[arg(long, value_name = "ID", num_args = 1..)]
    bug: Vec<String>,
    /// Number of runs of each scenario on each release.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    runs: u64,
    /// Number of runs at the same time; auto: as many as the processors have time for.
    #[arg(long, default_value = "auto")]
    jobs: Jobs,
    /// The page that is written.
    #[arg(long, value_name = "FILE", default_value = "LEDGER.md")]
    page: PathBuf,
    /// Directory for ledger.jsonl, and for run directories while they are needed.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
    #[command(flatten)]
    known: KnownBugs,
}

/// A release that is measured for a bug.
struct Row {
    bug: &'static Bug,
    scenario: &'static str,
    version: Version,
    place: Place,
}

/// Outcomes of runs, by scenario and release: rows of several bugs may share them.
type Runs = BTreeMap<(String, String), Vec<Outcome>>;

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    args.known.read()?;
    let chosen = chosen(&args.bug)?;
    made(&args.out)?;
    let mut runs = Runs::new();
    let path = args.out.join("ledger.jsonl");
    output::check(&path, OutputKind::LedgerJournal)?;
    output::check(&args.page, OutputKind::LedgerPage)?;
    let mut journal = Journal::open(path, |outcome| note(&mut runs, outcome))?;
    let mut shelf = RunIndex::new()?;
    let mut rows = Vec::new();
    for bug in chosen {
        let Some(scenario) = bug.shown_by() else {
            continue;
        };
        let found = shelf.releases(&bug.releases);
        rows.extend(found.into_iter().map(|(version, place)| Row {
            bug,
            scenario,
            version,
            place,
        }));
    }

    let named = |row: &Row| Ok((row.scenario, scenarios::find(row.scenario)?));
    let scenarios: BTreeMap<_, _> = rows.iter().map(named).collect::<anyhow::Result<_>>()?;
    let out = made(&args.out.join("ledger"))?;
    let mut open = BTreeMap::new();
    for row in &rows {
        let made = runs.get(&row.cell()).map_or(0, Vec::len) as u64;
        if let (true, Some(Some(subject))) = (made < args.runs, shelf.tried.get(&row.version)) {
            let cell = Cell::new(&scenarios[row.scenario], subject, 1 + made, &out);
            open.insert((row.scenario, &row.version), cell);
        }
    }
    let (mut left, all) = (open.len(), open.len());
    if all > 0 {
        errln!("gauntlet: {all} scenarios on releases to run");
    }
    let make = |cell: &mut Cell<'_>| cell.run();
    let open = open.into_values();
    run(args.jobs, &out, open, make, |cell, mut outcome| {
        outcome.remove()?;
        journal.add(&outcome)?;
        let (scenario, version) = (outcome.scenario.clone(), outcome.version.clone());
        let is_last = outcome.is_skipped() || cell.seed == args.runs;
        note(&mut runs, outcome);
        if !is_last {
            let seed = cell.seed + 1;
            return Ok(Some(Cell { seed, ..cell }));
        }
        left -= 1;
        errln!("gauntlet: {scenario} on {version} is done, {left} of {all} left");
        Ok(None)
    })?;

    let page = page(&rows, &runs, args.runs);
    output::write(&args.page, OutputKind::LedgerPage, page.text.as_bytes())?;
    let (count, wrong, path) = (rows.len(), page.wrong, args.page.display());
    outln!("{count} rows, {wrong} not as recorded; {path}");
    let decided = rows.iter().filter(|row| {
        let runs = runs.get(&row.cell());
        runs.is_some_and(|runs| as_recorded(row, runs).is_some())
    });
    let coverage = Coverage::all_of(decided.count(), count, "row(s)");
    Ok(Conclusion::new(page.exit, coverage))
}

fn note(runs: &mut Runs, outcome: Outcome) {
    let cell = (outcome.scenario.clone(), outcome.version.clone());
    runs.entry(cell).or_default().push(outcome.in_brief());
}

impl Row {
    fn is_affected(&self) -> bool {
        self.bug.releases.affects(&self.version)
    }

    fn cell(&self) -> (String, String) {
        (self.scenario.to_owned(), self.version.to_string())
    }
}

fn chosen(ids: &[String]) -> anyhow::Result<Vec<&'static Bug>> {
    if ids.is_empty() {
        return Ok(bugs::record().iter().collect());
    }
    let unknown = |id: &String| {
        usage(format!(
            "--bug {id}: no such bug, see `gauntlet list --bugs`"
        ))
    };
    let find = |id: &String| bugs::find(id).ok_or_else(|| unknown(id));
    ids.iter().map(find).collect()
}

/// Why a release is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// The last at hand that has the bug, in a branch that fixes it.
    With,
    /// The first at hand that has it no more.
    Without,
    /// The newest of its branch.
    Newest,
}

/// Releases that are installed when they are first asked for.
struct RunIndex {
    /// What sources may have, oldest first.
    known: Vec<Version>,
    /// None where it could not be installed.
    tried: BTreeMap<Version, Option<Subject>>,
}

impl RunIndex {
    fn new() -> anyhow::Result<Self> {
        let listing = install::list(&install::Options::from_env()?)?;
        let listed = listing.installable.into_iter().map(|one| one.version);
        let installed = listing.installed.into_iter().map(|one| one.version);
        let all = BTreeSet::from_iter(listed.chain(installed)).into_iter();
        let released = all.filter(|version| version.pre.is_empty() && version.build.is_empty());
        Ok(Self {
            known: released.collect(),
            tried: BTreeMap::new(),
        })
    }

    /// The releases that show where a bug was present, introduced and fixed, oldest first.
    fn releases(&mut self, affected: &Releases) -> Vec<(Version, Place)> {
        let mut found = BTreeMap::new();
        let known = self.known.clone();
        for branch in known.chunk_by(|a, b| (a.major, a.minor) == (b.major, b.minor)) {
            if let Some(newest) = self.first(branch.iter().rev()) {
                found.insert(newest, Place::Newest);
            }
            let with = branch.iter().rev().filter(|one| affected.affects(one));
            if let Some(last) = self.first(with) {
                let is_fixed = |one: &&Version| **one > last && !affected.affects(one);
                let fixed = branch.iter().filter(is_fixed);
                if let Some(first) = self.first(fixed) {
                    found.entry(first).or_insert(Place::Without);
                }
                found.entry(last).or_insert(Place::With);
            }
        }
        found.into_iter().collect()
    }

    /// The first of these that can be installed.
    fn first<'v>(&mut self, mut versions: impl Iterator<Item = &'v Version>) -> Option<Version> {
        versions.find(|version| self.has(version)).cloned()
    }

    fn has(&mut self, version: &Version) -> bool {
        let install = || match resolve(&format!("etcd@{version}"), &[]) {
            Ok(subject) => Some(subject),
            Err(error) => {
                errln!("gauntlet: without {version}: {error:#}");
                None
            }
        };
        let tried = self.tried.entry(version.clone()).or_insert_with(install);
        tried.is_some()
    }
}

/// What is written to `--page`.
struct Page {
    text: String,
    /// Rows that are not as the record has them.
    wrong: usize,
    exit: Exit,
}

/// Whether the row is as the record has it; none where nothing was decided.
fn as_recorded(row: &Row, runs: &[Outcome]) -> Option<bool> {
    let shown = runs.iter().any(|run| shows(row, run));
    let is_decided = shown || runs.iter().any(Outcome::is_decided);
    is_decided.then_some(row.is_affected() == shown)
}

/// Whether a run shows the bug of its row: the verdict names it or, where the record has it fixed, what is
/// new in the run breaks a guarantee that it broke, and no other bug of the release can have done that.
fn shows(row: &Row, seen: &Outcome) -> bool {
    let broken = |bug: &Bug| bug.breaks.iter().any(|one| seen.broken.contains(one));
    let here = |bug: &Bug| bug.sometimes.iter().any(|name| name == row.scenario);
    let mut others = bugs::of_release(&row.version).into_iter();
    let another = others.any(|(bug, _)| here(bug) && broken(bug));
    seen.known.contains(&row.bug.name()) || (seen.new > 0 && broken(row.bug) && !another)
}

fn page(rows: &[Row], outcomes: &Runs, runs: u64) -> Page {
    let mut page = Page {
        text: heading(rows, runs),
        wrong: 0,
        exit: Exit::Holds,
    };
    for of_bug in rows.chunk_by(|a, b| a.bug.id == b.bug.id) {
        let bug = of_bug[0].bug;
        let text = &mut page.text;
        let _ = writeln!(text, "\n## {bug}: {}\n", bug.title);
        let costs = capital(&bug.costs);
        let _ = writeln!(text, "{costs}. Releases: {}.\n", bug.releases);
        text.push_str(
            "| release | | shown in | true rate | median | command |\n|---|---|---|---|---|---|\n",
        );
        for row in of_bug {
            let runs = outcomes.get(&row.cell()).map_or(&[][..], Vec::as_slice);
            let exit = match as_recorded(row, runs) {
                Some(true) => Exit::Holds,
                Some(false) => Exit::Violated,
                None => Exit::Inconclusive,
            };
            page.wrong += usize::from(exit == Exit::Violated);
            page.exit = page.exit.merge(exit);
            page.text.push_str(&line(row, runs, exit));
        }
    }
    page.text.push_str(&without_scenario());
    page
}

fn heading(rows: &[Row], runs: u64) -> String {
    let mut ids: Vec<_> = rows.iter().map(|row| &row.bug.id).collect();
    ids.dedup();
    format!(
        "# Known bugs, measured\n\n\
         Written by `gauntlet ledger`, as it came out; {BUILD}, at least {runs} runs per row, no run left out or tried again. \
         {} bugs, each on the last release with it, the first without it, and the newest of each branch, as far as \
         this machine could install them. *True rate*: where the chance to show it in a run lies with 95 % confidence. \
         *Median*: from start to verdict, with other runs beside it.\n",
        ids.len()
    )
}

fn line(row: &Row, runs: &[Outcome], exit: Exit) -> String {
    let place = match (row.place, row.is_affected()) {
        (Place::With, _) => "last with it",
        (Place::Without, _) => "first without it",
        (Place::Newest, true) => "newest here, has it",
        (Place::Newest, false) => "newest here",
    };
    let shown: Vec<_> = runs.iter().filter(|run| shows(row, run)).collect();
    let count = Count {
        shown: shown.len() as u64,
        runs: runs.len() as u64,
    };
    // Of the runs that show it, or of all where none does.
    let timed = runs
        .iter()
        .filter(|run| shown.is_empty() || shown.contains(run));
    let seconds = median(timed.map(|run| run.time_to_verdict_ms)) as f64 / 1000.0;
    let (low, high) = count.interval();
    let mut share = format!("{} of {}", count.shown, count.runs);
    match exit {
        Exit::Holds => {}
        Exit::Violated => share.push_str(", **not as recorded**"),
        _ => {
            let why = runs.iter().find_map(|one| one.why.as_deref());
            let why = why.and_then(|why| why.lines().next());
            let _ = write!(share, ", undecided: {}", why.unwrap_or("no verdict"));
        }
    }
    let (scenario, version) = (row.scenario, &row.version);
    format!(
        "| {version} | {place} | {share} | {low:.0} to {high:.0} % | {seconds:.1} s | `gauntlet run {scenario} --store etcd@{version}` |\n"
    )
}

/// What no scenario shows yet, so that nobody takes its absence for health.
fn without_scenario() -> String {
    let mut text =
        "\n## Not measured\n\nNo scenario shows these in nearly every run.\n\n".to_owned();
    let bugs = bugs::record().iter();
    for bug in bugs.filter(|bug| bug.shown_by().is_none() && !bug.releases.ranges().is_empty()) {
        let _ = writeln!(text, "- {bug}: {} ({})", bug.title, bug.releases);
    }
    text
}

#[cfg(test)]
mod tests {
    use checker::verdict::Verdict;

    use super::*;

    #[test]
    fn each_branch_gives_the_last_with_the_bug_the_first_without_and_its_newest() {
        let version = |text: &str| text.parse::<Version>().unwrap();
        let subject = crate::subject::resolve(crate::subject::EMBEDDED, &[], &mut |_| {}).unwrap();
        let known = ["3.4.23", "3.5.5", "3.5.7", "3.5.8", "3.5.36", "3.6.17"].map(version);
        // 3.5.7 is listed, and no source has it.
        let tried = known.iter().map(|one| {
            let there = *one != version("3.5.7");
            (one.clone(), there.then(|| subject.clone()))
        });
        let mut shelf = RunIndex {
            tried: tried.collect(),
            known: known.to_vec(),
        };
        let affected = Releases::try_from(vec!["3.5.0..3.5.6".to_owned()]).unwrap();
        let found = shelf.releases(&affected);
        let expected = [
            ("3.4.23", Place::Newest),
            ("3.5.5", Place::With),
            ("3.5.8", Place::Without),
            ("3.5.36", Place::Newest),
            ("3.6.17", Place::Newest),
        ];
        assert_eq!(found, expected.map(|(text, place)| (version(text), place)));
    }

    #[test]
    fn a_run_shows_a_bug_by_name_or_by_what_is_new() {
        let row = |id: &str, scenario, version| Row {
            bug: bugs::find(id).unwrap(),
            scenario,
            version,
            place: Place::Newest,
        };
        let seen = |known: &[&str], new, broken: &str| Outcome {
            verdict: Some(Verdict::Violated),
            broken: vec![broken.parse().unwrap()],
            known: known.iter().map(ToString::to_string).collect(),
            new,
            ..Outcome::default()
        };
        let defrag = row("14685", "defrag-crash", Version::new(3, 5, 36));
        assert!(shows(&defrag, &seen(&["etcd #14685"], 0, "linearizable")));
        assert!(shows(&defrag, &seen(&[], 1, "converges")));
        assert!(!shows(&defrag, &seen(&["etcd #22209"], 0, "linearizable")));
        assert!(!shows(&defrag, &seen(&[], 1, "auth-consistent")));
        // PR 14899 does the same there, sometimes.
        let reads = row("14110", "reads-given-up", Version::new(3, 5, 5));
        assert!(!shows(&reads, &seen(&[], 1, "process-stays-up")));

        let fixed = row("14685", "defrag-crash", Version::new(3, 5, 36));
        let affected = row("14685", "defrag-crash", Version::new(3, 5, 5));
        for row in [fixed, affected] {
            assert_eq!(as_recorded(&row, &[Outcome::default()]), None);
        }
    }
}
