//! Measures how often each known bug reproduces on affected and unaffected releases.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use checker::verdict::Exit;
use runner::BUILD;
use runner::campaign::journal::Journal;
use runner::campaign::odds::HitCount;
use runner::campaign::{Cell, Jobs, create_output_dir, median, resolve, run};
use runner::run::Outcome;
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
    /// The number of pairs of a bug and a release in which a run reached a verdict.
    pub decided: usize,
    /// The number of pairs of a bug and a release that contradict the known-bug list.
    pub wrong: usize,
    pub exit: Exit,
}

struct Row {
    bug: &'static Bug,
    scenario: &'static str,
    version: Version,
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
        rows.extend(found.into_iter().map(|version| Row {
            bug,
            scenario,
            version,
        }));
    }

    let named = |row: &Row| Ok((row.scenario, scenarios::find(row.scenario)?));
    let scenarios: BTreeMap<_, _> = rows.iter().map(named).collect::<anyhow::Result<_>>()?;
    let out = create_output_dir(&options.out.join("ledger"))?;
    let mut open = BTreeMap::new();
    for row in &rows {
        let finished = row.runs(&runs).len() as u64;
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
    let decided = rows
        .iter()
        .filter(|row| as_recorded(row, row.runs(&runs)).is_some());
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

    fn runs<'a>(&self, outcomes: &'a Runs) -> &'a [Outcome] {
        let cell = (self.scenario.to_owned(), self.version.to_string());
        outcomes.get(&cell).map_or(&[], Vec::as_slice)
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

    /// The releases to measure for a bug: the last affected, the first fixed and the newest of each branch.
    fn releases(&mut self, affected: &Releases) -> BTreeSet<Version> {
        let mut found = BTreeSet::new();
        let known = self.known.clone();
        for branch in known.chunk_by(|a, b| (a.major, a.minor) == (b.major, b.minor)) {
            found.extend(self.first(branch.iter().rev()));
            let with = branch.iter().rev().filter(|v| affected.affects(v));
            if let Some(last) = self.first(with) {
                let is_fixed = |version: &&Version| **version > last && !affected.affects(version);
                found.extend(self.first(branch.iter().filter(is_fixed)));
                found.insert(last);
            }
        }
        found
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
    /// The number of pairs of a bug and a release that contradict the known-bug list.
    wrong: usize,
    exit: Exit,
}

/// Whether the results for this bug and release match the known-bug list; `None` if no run reached a verdict.
fn as_recorded(row: &Row, runs: &[Outcome]) -> Option<bool> {
    let shown = runs.iter().any(|run| shows(row, run));
    let is_decided = runs.iter().any(|run| is_conclusive(row, run));
    is_decided.then_some(row.is_affected() == shown)
}

fn is_conclusive(row: &Row, run: &Outcome) -> bool {
    run.is_decided() || shows(row, run)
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
    let mut exceptions = String::new();
    for of_bug in rows.chunk_by(|a, b| a.bug.id == b.bug.id) {
        page.text.push_str(&line(of_bug, outcomes));
        for row in of_bug {
            let Some((exit, remark)) = exception(row, row.runs(outcomes)) else {
                continue;
            };
            page.wrong += usize::from(exit == Exit::Violated);
            page.exit = page.exit.merge(exit);
            let _ = writeln!(exceptions, "- {} on {}: {remark}", row.bug, row.version);
        }
    }
    if !exceptions.is_empty() {
        let _ = write!(page.text, "\n## Exceptions\n\n{exceptions}");
    }
    page.text.push_str(&without_scenario());
    page
}

/// Explains why the runs on a release do not confirm the known-bug list.
fn exception<'a>(row: &Row, runs: &'a [Outcome]) -> Option<(Exit, &'a str)> {
    let remark = match as_recorded(row, runs) {
        Some(true) => return None,
        Some(false) if !row.is_affected() => "listed as unaffected, but a run reproduced it",
        Some(false) if row.bug.scenarios.is_empty() => "listed as rare, and no run reproduced it",
        Some(false) => "listed as affected, but no run reproduced it",
        None => {
            let why = runs
                .first()
                .and_then(|run| run.why.as_ref().unwrap_or(&run.sentence).lines().next());
            return Some((Exit::Inconclusive, why.unwrap_or("no verdict")));
        }
    };
    Some((Exit::Violated, remark))
}

fn heading(rows: &[Row], runs: u64) -> String {
    format!(
        "# Known bugs, measured\n\n\
         Written by `gauntlet ledger` and not edited; {BUILD}, at least {runs} runs per release, none tried again. \
         {} bugs, each on the last affected, the first fixed and the newest release of each branch, as far as \
         this machine could install them. To repeat a run: `gauntlet run SCENARIO --store etcd@RELEASE`.\n\n\
         *2/3*: on each of these releases, two of three conclusive runs reproduced the bug. *True rate*: the 95 % confidence interval over the affected releases. \
         *Median*: the time from start to verdict of the runs that reproduced it, with other runs in parallel.\n\n\
         | bug | scenario | affected | unaffected | true rate | median |\n|---|---|---|---|---|---|\n",
        rows.chunk_by(|a, b| a.bug.id == b.bug.id).count()
    )
}

/// The table's line for the releases of one bug.
fn line(rows: &[Row], outcomes: &Runs) -> String {
    // The releases by their result.
    let (mut affected, mut unaffected) = (BTreeMap::new(), BTreeMap::new());
    let (mut times, mut runs_with_bug) = (Vec::new(), 0);
    for row in rows {
        let runs = row.runs(outcomes);
        let shown = Vec::from_iter(runs.iter().filter(|run| shows(row, run)));
        let decided = runs.iter().filter(|run| is_conclusive(row, run)).count();
        let result = match runs.len() - decided {
            0 => format!("{}/{decided}", shown.len()),
            _ if runs.iter().all(Outcome::is_skipped) => "skipped".to_owned(),
            others => format!("{}/{decided} and {others} inconclusive", shown.len()),
        };
        let column = if row.is_affected() {
            times.extend(shown.iter().map(|run| run.time_to_verdict_ms));
            runs_with_bug += decided as u64;
            &mut affected
        } else {
            &mut unaffected
        };
        column
            .entry(result)
            .or_insert_with(Vec::new)
            .push(row.version.to_string());
    }
    let [affected, unaffected] = [affected, unaffected].map(|column| {
        let groups = column
            .iter()
            .map(|(result, releases)| format!("**{result}:** {}", releases.join(", ")));
        Vec::from_iter(groups).join("; ")
    });
    let count = HitCount {
        shown: times.len() as u64,
        runs: runs_with_bug,
    };
    let (mut rate, mut time) = (String::new(), String::new());
    if count.runs > 0 {
        let (low, high) = count.interval();
        rate = format!("{low:.0}–{high:.0}%");
    }
    if count.shown > 0 {
        time = format!("{:.1} s", median(times) as f64 / 1000.0);
    }
    let Row { bug, scenario, .. } = &rows[0];
    format!(
        "| {bug}: {} | `{scenario}` | {affected} | {unaffected} | {rate} | {time} |\n",
        bug.title.replace('|', "\\|"),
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
        let expected = ["3.4.23", "3.5.5", "3.5.8", "3.5.36", "3.6.17"];
        assert_eq!(found, expected.map(version).into());
    }

    #[test]
    fn a_bug_has_one_line_and_each_deviation_is_explained() {
        let rows = [4, 5, 7].map(|patch| Row {
            bug: bugs::find("14685").unwrap(),
            scenario: "defrag-crash",
            version: Version::new(3, 5, patch),
        });
        let mut runs = Runs::new();
        for (version, is_shown) in [("3.5.4", false), ("3.5.5", true), ("3.5.7", false)] {
            let mut outcome = Outcome {
                scenario: "defrag-crash".into(),
                version: version.into(),
                verdict: Some(Verdict::Holds),
                time_to_verdict_ms: 7_000,
                ..Outcome::default()
            };
            if is_shown {
                outcome.verdict = Some(Verdict::Violated);
                outcome.known = vec!["etcd #14685".into()];
            }
            note(&mut runs, outcome);
        }
        let busy = Outcome {
            scenario: "defrag-crash".into(),
            version: "3.5.5".into(),
            verdict: Some(Verdict::Inconclusive),
            ..Outcome::default()
        };
        note(&mut runs, busy);
        let Page { text, wrong, exit } = page(&rows, &runs, 1);
        assert_eq!((wrong, exit), (1, Exit::Violated));
        for part in [
            "| **0/1:** 3.5.4; **1/1 and 1 inconclusive:** 3.5.5 | **0/1:** 3.5.7 | 9–91% | 7.0 s |\n",
            "- etcd #14685 on 3.5.4: listed as affected, but no run reproduced it\n",
        ] {
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn run_reproduces_a_bug_by_name_or_by_a_matching_new_violation() {
        let row = |id: &str, scenario, version| Row {
            bug: bugs::find(id).unwrap(),
            scenario,
            version,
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
