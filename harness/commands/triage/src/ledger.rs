//! Measures how often each known bug reproduces on affected and unaffected releases.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use checker::verdict::Exit;
use reports::capital;
use runner::BUILD;
use runner::campaign::journal::Journal;
use runner::campaign::odds::HitCount;
use runner::campaign::{Cell, Jobs, Outcome, create_output_dir, median, resolve, run};
use runner::subject::Subject;
use runner::system::console::errln;
use runner::system::output;
use runner::system::output::OutputKind;
use runner::system::usage::usage;
use scenarios::bugs::{self, Bug, Releases};
use semver::Version;

pub struct Options<'a> {
    /// The IDs of the bugs to measure; all bugs if empty.
    pub bugs: &'a [String],
    /// The number of runs for each pair of a bug and a release.
    pub runs: u64,
    pub jobs: Jobs,
    /// The directory for runs and for the journal, from which an interrupted measurement resumes.
    pub out: &'a Path,
    /// The Markdown file to write.
    pub page: &'a Path,
}

pub struct Summary {
    pub rows: usize,
    /// The number of table rows (pairs of a bug and a release) in which a run reached a verdict.
    pub decided: usize,
    /// The number of table rows (pairs of a bug and a release) that contradict the known-bug list.
    pub wrong: usize,
    pub exit: Exit,
}

struct Row {
    bug: &'static Bug,
    scenario: &'static str,
    version: Version,
    role: ReleaseRole,
}

/// Outcomes of runs, by scenario and release. Bugs that have the same scenario and release share their runs.
type Runs = BTreeMap<(String, String), Vec<Outcome>>;

/// Runs each bug's scenario on releases with and without the bug, and writes the table of reproduction rates.
pub fn measure(options: &Options<'_>) -> anyhow::Result<Summary> {
    let chosen = chosen(options.bugs)?;
    create_output_dir(options.out)?;
    let mut runs = Runs::new();
    let path = options.out.join("ledger.jsonl");
    output::check(&path, OutputKind::LedgerJournal)?;
    output::check(options.page, OutputKind::LedgerPage)?;
    let mut journal = Journal::open(path, |outcome| note(&mut runs, outcome))?;
    let mut cache = ReleaseCache::new()?;
    let mut rows = Vec::new();
    for bug in chosen {
        let Some(scenario) = bug.shown_by() else {
            continue;
        };
        let found = cache.releases(&bug.releases);
        rows.extend(found.into_iter().map(|(version, role)| Row {
            bug,
            scenario,
            version,
            role,
        }));
    }

    let named = |row: &Row| Ok((row.scenario, scenarios::find(row.scenario)?));
    let scenarios: BTreeMap<_, _> = rows.iter().map(named).collect::<anyhow::Result<_>>()?;
    let out = create_output_dir(&options.out.join("ledger"))?;
    let mut open = BTreeMap::new();
    for row in &rows {
        let finished = runs.get(&row.cell()).map_or(0, Vec::len) as u64;
        if let (true, Some(Some(subject))) =
            (finished < options.runs, cache.tried.get(&row.version))
        {
            let cell = Cell::new(&scenarios[row.scenario], subject, 1 + finished, &out);
            open.insert((row.scenario, &row.version), cell);
        }
    }
    let (mut left, all) = (open.len(), open.len());
    if all > 0 {
        errln!("gauntlet: {all} combinations of scenario and release to run");
    }
    let make = |cell: &mut Cell<'_>| cell.run();
    let open = open.into_values();
    run(options.jobs, &out, open, make, |cell, mut outcome| {
        outcome.remove()?;
        journal.add(&outcome)?;
        let (scenario, version) = (outcome.scenario.clone(), outcome.version.clone());
        let is_last = outcome.is_skipped() || cell.seed == options.runs;
        note(&mut runs, outcome);
        if !is_last {
            let seed = cell.seed + 1;
            return Ok(Some(Cell { seed, ..cell }));
        }
        left -= 1;
        errln!("gauntlet: {scenario} on {version} is done, {left} of {all} left");
        Ok(None)
    })?;

    let page = page(&rows, &runs, options.runs);
    output::write(options.page, OutputKind::LedgerPage, page.text.as_bytes())?;
    let decided = rows.iter().filter(|row| {
        let runs = runs.get(&row.cell());
        runs.is_some_and(|runs| as_recorded(row, runs).is_some())
    });
    Ok(Summary {
        rows: rows.len(),
        decided: decided.count(),
        wrong: page.wrong,
        exit: page.exit,
    })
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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReleaseRole {
    /// The last installable release that has the bug, in a branch that fixes it.
    With,
    /// The first installable release with the fix.
    Without,
    Newest,
}

struct ReleaseCache {
    /// Releases that are installed or listed by a source, oldest first.
    known: Vec<Version>,
    /// The result of each installation attempt; `None` if it failed.
    tried: BTreeMap<Version, Option<Subject>>,
}

impl ReleaseCache {
    fn new() -> anyhow::Result<Self> {
        let listing = install::list(&install::Options::from_env()?)?;
        let listed = listing.installable.into_iter().map(|r| r.version);
        let installed = listing.installed.into_iter().map(|release| release.version);
        let all = BTreeSet::from_iter(listed.chain(installed)).into_iter();
        let released = all.filter(|version| version.pre.is_empty() && version.build.is_empty());
        Ok(Self {
            known: released.collect(),
            tried: BTreeMap::new(),
        })
    }

    /// The releases to measure for a bug, oldest first.
    fn releases(&mut self, affected: &Releases) -> Vec<(Version, ReleaseRole)> {
        let mut found = BTreeMap::new();
        let known = self.known.clone();
        for branch in known.chunk_by(|a, b| (a.major, a.minor) == (b.major, b.minor)) {
            if let Some(newest) = self.first(branch.iter().rev()) {
                found.insert(newest, ReleaseRole::Newest);
            }
            let with = branch.iter().rev().filter(|v| affected.affects(v));
            if let Some(last) = self.first(with) {
                let is_fixed = |version: &&Version| **version > last && !affected.affects(version);
                let fixed = branch.iter().filter(is_fixed);
                if let Some(first) = self.first(fixed) {
                    found.entry(first).or_insert(ReleaseRole::Without);
                }
                found.entry(last).or_insert(ReleaseRole::With);
            }
        }
        found.into_iter().collect()
    }

    /// The first of these releases that can be installed.
    fn first<'v>(&mut self, mut versions: impl Iterator<Item = &'v Version>) -> Option<Version> {
        versions.find(|version| self.has(version)).cloned()
    }

    fn has(&mut self, version: &Version) -> bool {
        let install = || match resolve(&format!("etcd@{version}"), &[]) {
            Ok(subject) => Some(subject),
            Err(error) => {
                errln!("gauntlet: skipping {version}: {error:#}");
                None
            }
        };
        let tried = self.tried.entry(version.clone()).or_insert_with(install);
        tried.is_some()
    }
}

struct Page {
    text: String,
    /// The number of table rows (pairs of a bug and a release) that contradict the known-bug list.
    wrong: usize,
    exit: Exit,
}

/// Whether the results for this bug and release match the known-bug list; `None` if no run reached a verdict.
fn as_recorded(row: &Row, runs: &[Outcome]) -> Option<bool> {
    let shown = runs.iter().any(|run| shows(row, run));
    let is_decided = shown || runs.iter().any(Outcome::is_decided);
    is_decided.then_some(row.is_affected() == shown)
}

/// Whether a run reproduced the bug that is being measured. To catch incomplete fixes, a violation that matches no
/// bug's signature also counts. It must violate a guarantee that this bug violates, and no known bug of the release may
/// sometimes cause such a violation in this scenario.
fn shows(row: &Row, seen: &Outcome) -> bool {
    let broken = |bug: &Bug| bug.breaks.iter().any(|g| seen.broken.contains(g));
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
         Written by `gauntlet ledger` and not edited; {BUILD}, at least {runs} runs per row, no run left out or tried again. \
         {} bugs, each on the last release with it, the first without it, and the newest of each branch, as far as \
         this machine could install them. *True rate*: the 95 % confidence interval of the reproduction rate. \
         *Median*: the time from start to verdict, with other runs in parallel.\n",
        ids.len()
    )
}

fn line(row: &Row, runs: &[Outcome], exit: Exit) -> String {
    let role = match (row.role, row.is_affected()) {
        (ReleaseRole::With, _) => "last with it",
        (ReleaseRole::Without, _) => "first without it",
        (ReleaseRole::Newest, true) => "newest here, has it",
        (ReleaseRole::Newest, false) => "newest here",
    };
    let shown: Vec<_> = runs.iter().filter(|run| shows(row, run)).collect();
    let count = HitCount {
        shown: shown.len() as u64,
        runs: runs.len() as u64,
    };
    // Time the runs that reproduced the bug, or all runs if none did.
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
            let why = runs.iter().find_map(|run| run.why.as_deref());
            let why = why.and_then(|why| why.lines().next());
            let _ = write!(share, ", inconclusive: {}", why.unwrap_or("no verdict"));
        }
    }
    let (scenario, version) = (row.scenario, &row.version);
    format!(
        "| {version} | {role} | {share} | {low:.0} to {high:.0} % | {seconds:.1} s | `gauntlet run {scenario} --store etcd@{version}` |\n"
    )
}

/// Lists the bugs without a reliable scenario, so that their absence from the table is not read as a pass.
fn without_scenario() -> String {
    let mut text =
        "\n## Not measured\n\nNo scenario reproduces these bugs reliably.\n\n".to_owned();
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
    fn each_branch_contributes_its_last_affected_first_fixed_and_newest_release() {
        let version = |text: &str| text.parse::<Version>().unwrap();
        let subject =
            runner::subject::resolve(runner::subject::EMBEDDED, &[], &mut |_| {}).unwrap();
        let known = ["3.4.23", "3.5.5", "3.5.7", "3.5.8", "3.5.36", "3.6.17"].map(version);
        // 3.5.7 is listed but cannot be installed.
        let tried = known.iter().map(|release| {
            let there = *release != version("3.5.7");
            (release.clone(), there.then(|| subject.clone()))
        });
        let mut cache = ReleaseCache {
            tried: tried.collect(),
            known: known.to_vec(),
        };
        let affected = Releases::try_from(vec!["3.5.0..3.5.6".to_owned()]).unwrap();
        let found = cache.releases(&affected);
        let expected = [
            ("3.4.23", ReleaseRole::Newest),
            ("3.5.5", ReleaseRole::With),
            ("3.5.8", ReleaseRole::Without),
            ("3.5.36", ReleaseRole::Newest),
            ("3.6.17", ReleaseRole::Newest),
        ];
        assert_eq!(found, expected.map(|(text, role)| (version(text), role)));
    }

    #[test]
    fn run_reproduces_a_bug_by_name_or_by_a_matching_new_violation() {
        let row = |id: &str, scenario, version| Row {
            bug: bugs::find(id).unwrap(),
            scenario,
            version,
            role: ReleaseRole::Newest,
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
        // PR 14899 sometimes violates the same guarantee in this scenario.
        let reads = row("14110", "reads-given-up", Version::new(3, 5, 5));
        assert!(!shows(&reads, &seen(&[], 1, "process-stays-up")));

        let fixed = row("14685", "defrag-crash", Version::new(3, 5, 36));
        let affected = row("14685", "defrag-crash", Version::new(3, 5, 5));
        for row in [fixed, affected] {
            assert_eq!(as_recorded(&row, &[Outcome::default()]), None);
        }
    }
}
