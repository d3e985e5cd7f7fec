//! Summarises the outcomes of a suite's runs, by scenario and store.
//!
//! [`Suite`] is the content of `results.json`. [`text()`], [`html()`], [`junit()`] and [`github`] render it.

pub mod comparison;
pub mod github;
mod grid;
pub(crate) mod junit;
mod log;
pub(crate) mod page;
mod reproduce;
pub(crate) mod rows;
mod text;
mod unknown;

use std::collections::{BTreeMap, BTreeSet};

use checker::history::words::count;
use checker::verdict::{Change, Exit};
use serde::{Deserialize, Serialize};

use crate::{Bug, Guarantees, Story};

pub use grid::grid_text;
pub use junit::{FILE as JUNIT_FILE, junit};
pub use page::html;
pub use text::known_bugs_text;
pub use text::text;
pub use unknown::{PartKind, UnknownPart};

/// The format version of `results.json`. Readers reject a newer `major` and ignore unknown fields.
pub const MAJOR: u32 = 1;
pub const MINOR: u32 = 6;

/// A suite of runs: `results.json`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Suite {
    pub major: u32,
    pub minor: u32,
    pub build: String,
    /// The suite's name and shard, such as `full` or `full 2/4`.
    pub suite: String,
    /// The start time, in RFC 3339 format.
    pub began: String,
    pub took_ms: u64,
    pub exit: u8,
    /// The planted bug that verifies that violations are detected on this machine.
    pub control: Control,
    /// The stores, in command-line order.
    pub stores: Vec<Store>,
    /// The results, one for each combination of scenario and store.
    pub cells: Vec<Cell>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<String>,
    /// The titles of the new findings of the nightly hunt, which searches for unknown bugs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub finds: Vec<String>,
    /// The directory of each of `finds`, relative to `results.json`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub find_dirs: Vec<String>,
    /// A summary of the nightly hunt's duration, requests and runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hunt: Option<String>,
    /// The shard, time limit and strictness with which the suite ran. Absent before version 1.1 of `results.json`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<Scope>,
    /// Failures outside the runs, such as a failed upload.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Scope {
    /// The shard selected with `--shard`, such as `2/4`.
    pub shard: Option<String>,
    /// The number of combinations of scenario and store in all shards together.
    pub cells: usize,
    /// The duration requested with `--for`, in milliseconds.
    pub time_ms: Option<u64>,
    pub strict: bool,
    /// Whether the job may pass although it is [reduced](Problem::of_denials). From version 1.6 on.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_reduced: bool,
    /// The name under which users get the job's output, such as `artifacts.zip`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub artifact: Option<String>,
}

/// A reason why a suite does not pass, other than the outcome of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Problem {
    pub exit: u8,
    /// A few words that name the kind of problem, for JUnit test names and GitHub annotations.
    pub title: String,
    pub message: String,
}

impl Problem {
    pub fn unfinished_comparison(why: &str) -> Self {
        let message = format!("The comparison did not finish: {why}");
        Self::new(Exit::Inconclusive, "interrupted", &message)
    }

    /// Why a strict job with this many stale anchors does not pass. `None` if there are none.
    pub fn of_stale_anchors(anchors: usize) -> Option<Self> {
        let message = format!(
            "--strict is set, and the build has {}",
            count(anchors, "stale anchor")
        );
        (anchors > 0).then(|| Self::new(Exit::Inconclusive, "stale anchors", &message))
    }

    /// Why a job does not pass from which the machine has taken scenarios or parts of them. `denials` pairs a scenario
    /// with a cause and its remedy. `None` if there are none.
    pub fn of_denials<'a>(denials: impl Iterator<Item = (&'a str, &'a str)>) -> Option<Self> {
        let message = format!("{REDUCED}. {}", describe_denials(denials)?);
        Some(Self::new(Exit::Inconclusive, "reduced job", &message))
    }

    pub fn new(exit: Exit, title: &str, message: &str) -> Self {
        Self {
            exit: exit.code(),
            title: title.into(),
            message: format!("{}.", message.trim_end_matches('.')),
        }
    }
}

const REDUCED: &str = "The job is reduced, and can pass only with --allow-reduced";

/// Says which scenarios the machine has reduced, and why. Takes the same pairs as [`Problem::of_denials`].
pub fn describe_denials<'a>(denials: impl Iterator<Item = (&'a str, &'a str)>) -> Option<String> {
    let (scenarios, causes): (BTreeSet<_>, BTreeSet<_>) = denials.unzip();
    let scenarios = match scenarios.len() {
        0 | 1 => (*scenarios.first()?).to_owned(),
        several => count(several, "scenario"),
    };
    // A cause is followed by its remedy, which several causes may share.
    let mut by_remedy = BTreeMap::new();
    for cause in causes {
        let remedy = cause.rsplit_once("; ").map_or(cause, |(_, remedy)| remedy);
        by_remedy.entry(remedy).or_insert(cause);
    }
    let causes: Vec<_> = by_remedy.into_values().collect();
    Some(format!(
        "This machine limits {scenarios}: {}",
        causes.join(". Also ")
    ))
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Store {
    /// The store as passed on the command line: `etcd@3.5.36`.
    pub spec: String,
    /// The store's name for use in sentences: `etcd 3.5.36`.
    pub name: String,
    /// The store's short name for column headings: `3.5.36`.
    pub short: String,
    /// The `--etcd-arg` flags that its members got.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub etcd_args: Vec<String>,
    /// What the build has that gauntlet does not know, ordered by kind.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unknown: Vec<UnknownPart>,
    /// The failures that resembled known bugs, and that further runs have let pass.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resemblances: Vec<Resemblance>,
}

/// Why a failure of the user's own build passed, although it only resembles a known bug.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resemblance {
    /// The bug's name, such as `etcd #22209`.
    pub bug: String,
    pub scenario: String,
    /// A clause, such as `it did not recur in 4 repeats`.
    pub reason: String,
}

/// A bug planted in the embedded store to verify that gauntlet detects it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Control {
    /// The bug, as `etcd #14685`.
    pub bug: String,
    /// The scenario that should reproduce the planted bug.
    pub scenario: String,
    pub caught: bool,
    /// The runs that were not skipped.
    pub runs: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

impl Control {
    /// Why the machine could not run the control, if it could not.
    fn skip_reason(&self) -> Option<&str> {
        if self.runs == 0 {
            self.why.as_deref()
        } else {
            None
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cell {
    pub scenario: String,
    /// The scenario's one-line description.
    pub title: String,
    /// An index into [`Suite::stores`].
    pub store: usize,
    pub outcome: Outcome,
    /// The known bugs that reproduced.
    pub bugs: Vec<Bug>,
    /// All runs, including inconclusive ones.
    pub runs: Vec<Run>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Run {
    pub seed: String,
    pub outcome: Outcome,
    pub exit: u8,
    pub summary: String,
    /// The guarantees that the run violated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub broken: Vec<String>,
    /// The IDs of the known bugs that the run was expected to reproduce, but did not.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<String>,
    /// Whether the run passed without checking some of its scenario's limits or expectations.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unchecked_limits: bool,
    /// What the run did not cover: see [`Story::not_covered`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_checked: Vec<String>,
    /// The stale anchors that the run went on without: see [`Story::stale`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stale: Vec<String>,
    /// How the build differs from the known releases without violating a guarantee. From version 1.6 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changed: Vec<Change>,
    /// The cause and the remedy of everything with which the machine skipped or reduced the run. From version 1.6 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub denied: Vec<String>,
    pub time_to_verdict_ms: u64,
    /// The feature gates that the suite flipped in this run, such as `NonBlockingDefrag=false`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gates: Vec<String>,
    /// The ID of the bug that was planted in the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub planted: Option<String>,
    /// The command that reruns the scenario. `None` if running the plan needs the user's explicit consent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The run's summary, if it has a new violation, is kept for a known bug, passed with an allowed exit, or is the first of
    /// its nemesis and workload to reach or miss a stage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub story: Option<Story>,
    /// The run directory relative to `results.json`, if the result is unexpected or the run is the suite's first
    /// to reproduce a known bug.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dir: Option<String>,
}

impl Run {
    /// The summary of the run's new violation.
    fn violation(&self) -> Option<&Story> {
        self.story.as_ref().filter(|_| self.outcome == Outcome::New)
    }

    /// The sentence that names the flipped gates, if there are any.
    fn describe_gates(&self) -> Option<String> {
        let gates = checker::history::words::and(self.gates.iter().map(String::as_str));
        (!self.gates.is_empty()).then(|| format!("This run had {gates}."))
    }

    /// The line that names the violated guarantees. Empty if there are none.
    fn violated(&self) -> String {
        match &self.story {
            Some(story) if !story.guarantees.violated.is_empty() => story.guarantees.line(),
            _ => Guarantees::of_names(&self.broken).line(),
        }
    }

    /// Whether known bugs explain all violations that the run may have.
    pub fn has_only_known_bugs(&self) -> bool {
        matches!(self.outcome, Outcome::Known | Outcome::Absent)
    }
}

/// The outcome of one run, or of all runs of a scenario on a store. Variants are ordered worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// A violation that no known bug of the release explains, or a cluster that did not recover.
    New,
    Failed,
    /// An expected known bug did not reproduce: the known-bug list is wrong, or the bug is no longer detected.
    Absent,
    Undecided,
    /// The scenario cannot run on this machine or store.
    NotRun,
    /// Only known bugs of the release reproduced.
    Known,
    #[serde(rename = "kept")]
    Passed,
}

impl Outcome {
    pub fn mark(self) -> &'static str {
        match self {
            Self::New | Self::Failed => "✕",
            Self::Absent => "absent",
            Self::Undecided => "?",
            Self::NotRun => "–",
            Self::Known => "known",
            Self::Passed => "✓",
        }
    }

    /// A phrase that follows a scenario's name, such as "violated a guarantee".
    pub fn words(self) -> &'static str {
        match self {
            Self::New => "violated a guarantee",
            Self::Failed => "failed in the harness",
            Self::Absent => "did not reproduce its known bug",
            Self::Undecided => "was inconclusive",
            Self::NotRun => "could not run here",
            Self::Known => "shows known bugs",
            Self::Passed => "passed",
        }
    }

    /// Whether the outcome is unexpected and needs attention.
    pub(crate) fn is_surprise(self) -> bool {
        matches!(self, Self::New | Self::Failed | Self::Absent)
    }
}

const CONTROL_PROBLEM: &str = "control bug";

/// The number of inconclusive runs that are tolerated per scenario and store. One run in ten is tolerated if that is
/// more.
const INCONCLUSIVE_MAX: usize = 2;

impl Cell {
    /// Combines the outcomes of a scenario's runs on one store. Any new violation decides the result. A few
    /// inconclusive runs are ignored, and an expected bug needs to reproduce in only one run.
    pub fn outcome_of(runs: &[Run]) -> Outcome {
        let count = |wanted| runs.iter().filter(|run| run.outcome == wanted).count();
        let inconclusive = count(Outcome::Undecided);
        if let Some(worst @ (Outcome::New | Outcome::Failed)) = runs.iter().map(|r| r.outcome).min()
        {
            return worst;
        }
        if count(Outcome::NotRun) > 0 || runs.is_empty() {
            return Outcome::NotRun;
        }
        if inconclusive == runs.len() || inconclusive > INCONCLUSIVE_MAX.max(runs.len() / 10) {
            return Outcome::Undecided;
        }
        let absent = || runs.iter().filter(|run| run.outcome == Outcome::Absent);
        let Some(first) = absent().next() else {
            return if count(Outcome::Known) > 0 {
                Outcome::Known
            } else {
                Outcome::Passed
            };
        };
        let is_always_missing = |bug| absent().all(|run| run.missing.contains(bug));
        let never_reproduced =
            first.missing.is_empty() || first.missing.iter().any(is_always_missing);
        if count(Outcome::Known) == 0 && never_reproduced {
            Outcome::Absent
        } else {
            Outcome::Known
        }
    }

    /// The run to report for this scenario and store: the first with their overall outcome. `None` if the expected bugs
    /// reproduced only in separate runs.
    pub fn deciding(&self) -> Option<&Run> {
        let mut runs = self.runs.iter();
        runs.find(|run| run.outcome == self.outcome)
    }

    /// How many runs of this scenario and store had their overall outcome, such as `3 of 10 runs`. `None` if there is
    /// only one run.
    pub fn often(&self) -> Option<String> {
        let alike = self.runs.iter().filter(|run| run.outcome == self.outcome);
        let all = self.runs.len();
        (all > 1).then(|| format!("{} of {all} runs", alike.count()))
    }

    /// Why the scenario cannot run here. `None` if it ran, or if the job ended before its turn.
    fn skip_reason(&self) -> Option<&str> {
        let run = self
            .deciding()
            .filter(|run| run.outcome == Outcome::NotRun)?;
        Some(run.summary.trim_end_matches('.'))
    }

    /// What any of the runs did not check.
    fn not_checked(&self) -> BTreeSet<&str> {
        let notes = self.runs.iter().flat_map(|run| {
            // Results before version 1.3 have only the flag.
            let is_unexplained = run.unchecked_limits && run.not_checked.is_empty();
            let notes = run.not_checked.iter().map(String::as_str);
            notes.chain(is_unexplained.then_some("some limits or expectations"))
        });
        notes.collect()
    }

    fn how_often(&self) -> String {
        self.often()
            .map_or(String::new(), |often| format!(", {often}"))
    }

    fn exit(&self) -> Exit {
        match self.outcome {
            Outcome::New => {
                let new = self.runs.iter().filter(|run| run.outcome == Outcome::New);
                new.fold(Exit::Liveness, |all, run| all.merge(Exit::of(run.exit)))
            }
            Outcome::Absent => Exit::Violated,
            Outcome::Failed => Exit::HarnessFault,
            Outcome::Undecided => Exit::Inconclusive,
            Outcome::NotRun | Outcome::Known | Outcome::Passed => Exit::Holds,
        }
    }
}

impl Suite {
    /// The exit code: 0 only if the results match the known-bug list. Skipped scenarios fail the suite if `strict` is
    /// set, if nothing ran on a store, or if the machine is the reason.
    pub fn exit_code(&self, strict: bool) -> Exit {
        let problems = self
            .problems_with(strict)
            .into_iter()
            .map(|problem| Exit::of(problem.exit));
        let findings = self.finds.iter().map(|_| Exit::Violated);
        let exits = self.cells.iter().map(Cell::exit).chain(findings);
        exits.chain(problems).fold(Exit::Holds, Exit::merge)
    }

    /// All problems, other than the outcomes of runs, that affect the suite's exit code. Every report lists them.
    pub(crate) fn all_problems(&self) -> Vec<Problem> {
        self.problems_with(self.scope.as_ref().is_some_and(|scope| scope.strict))
    }

    fn problems_with(&self, strict: bool) -> Vec<Problem> {
        let mut problems = Vec::new();
        let allows_reduced = self.allows_reduced();
        if !allows_reduced && self.ended.is_none() {
            problems.extend(Problem::of_denials(self.denials()));
        }
        let (ran, all) = (self.cells_run(), self.cells.len());
        let mut add = |exit, title, text: &str| problems.push(Problem::new(exit, title, text));
        if let Some(ended) = &self.ended {
            add(
                Exit::Inconclusive,
                "interrupted",
                &format!("The suite did not finish: {ended}"),
            );
        } else if all == 0 {
            add(
                Exit::NothingRan,
                "nothing ran",
                "This shard has no scenarios. Use fewer shards",
            );
        } else if ran == 0 {
            add(
                Exit::NothingRan,
                "nothing ran",
                "Every scenario was skipped",
            );
        } else if strict && ran < all {
            let text = format!("--strict is set, and {} of {all} could not run", all - ran);
            add(Exit::NothingRan, "skipped scenarios", &text);
        } else {
            for (store, is_only_shard) in self.untested_stores() {
                let name = &store.name;
                if is_only_shard {
                    let text = format!("Every scenario was skipped on {name}");
                    add(Exit::NothingRan, "untested store", &text);
                } else if !allows_reduced {
                    let text = format!(
                        "{REDUCED}. Every scenario of this shard was skipped on {name}; use fewer shards"
                    );
                    add(Exit::Inconclusive, "untested store", &text);
                }
            }
        }
        if strict && !self.changes().is_empty() {
            let text = "--strict is set, and the build has changed behaviour";
            add(Exit::Violated, "changed behaviour", text);
        }
        if let Some(why) = self.control.skip_reason()
            && ran > 0
            && !allows_reduced
        {
            let text = format!("{REDUCED}. The control was skipped: {why}");
            add(Exit::Inconclusive, "skipped control", &text);
        }
        if self.missed_control() {
            let Control {
                bug, scenario, why, ..
            } = &self.control;
            let why = why
                .as_deref()
                .unwrap_or("it did not run")
                .trim_end_matches('.');
            let text = format!(
                "{scenario} did not detect {bug}, which was planted in the embedded store as a control: {why}. Passes in this suite prove nothing"
            );
            add(Exit::HarnessFault, CONTROL_PROBLEM, &text);
        }
        if strict {
            problems.extend(Problem::of_stale_anchors(rows::stale_anchors(self).len()));
        }
        problems.extend(self.problems.iter().cloned());
        problems
    }

    /// The changed behaviour of all runs, once for each rule.
    fn changes(&self) -> Vec<Change> {
        let mut changes = Vec::new();
        let runs = self.cells.iter().flat_map(|cell| &cell.runs);
        for change in runs.flat_map(|run| &run.changed) {
            change.clone().add_to(&mut changes);
        }
        changes
    }

    fn allows_reduced(&self) -> bool {
        self.scope.as_ref().is_some_and(|scope| scope.allow_reduced)
    }

    /// Pairs of a scenario and something that the machine denied to one of its runs.
    fn denials(&self) -> impl Iterator<Item = (&str, &str)> {
        self.cells.iter().flat_map(|cell| {
            let denials = cell.runs.iter().flat_map(|run| &run.denied);
            denials.map(|denial| (cell.scenario.as_str(), denial.as_str()))
        })
    }

    /// The stores on which every scenario of this shard was skipped, and whether no other shard has one for them.
    fn untested_stores(&self) -> impl Iterator<Item = (&Store, bool)> {
        let all_cells = self.scope.as_ref().map_or(0, |scope| scope.cells);
        self.stores
            .iter()
            .enumerate()
            .filter_map(move |(index, store)| {
                let cells = || self.cells.iter().filter(|cell| cell.store == index);
                let has_all = cells().count() >= (all_cells / self.stores.len()).max(1);
                let is_untested =
                    cells().next().is_some() && cells().all(|cell| cell.outcome == Outcome::NotRun);
                is_untested.then_some((store, has_all))
            })
    }

    /// Whether the bug planted as a positive control went undetected, although the suite ran to its end.
    fn missed_control(&self) -> bool {
        !self.control.caught && self.control.skip_reason().is_none() && self.ended.is_none()
    }

    /// The number of combinations of scenario and store that were not skipped.
    pub fn cells_run(&self) -> usize {
        let cells = self.cells.iter();
        cells.filter(|cell| cell.outcome != Outcome::NotRun).count()
    }

    /// The noun by which the summary counts results: `scenario(s)` or `scenario-store pair(s)`, followed by the shard,
    /// if any.
    pub fn cell_noun(&self) -> String {
        let noun = match self.stores.len() {
            1 => "scenario(s)",
            _ => "scenario-store pair(s)",
        };
        match &self.scope {
            Some(Scope {
                shard: Some(shard),
                cells,
                ..
            }) => format!("{noun} of shard {shard} (the whole suite has {cells})"),
            _ => noun.into(),
        }
    }

    /// The name of a cell's store, with the release from which its deciding run was upgraded.
    fn store_of<'s>(&'s self, cell: &'s Cell) -> &'s str {
        match cell.deciding().and_then(|run| run.story.as_ref()) {
            Some(story) if story.guarantees.changed_release => &story.store,
            _ => &self.stores[cell.store].name,
        }
    }

    /// The known bugs that reproduced, each once.
    fn known_bugs(&self) -> Vec<&Bug> {
        let mut names = BTreeSet::new();
        // A new violation also names the bugs that may have caused it.
        let runs = self.cells.iter().flat_map(|cell| &cell.runs);
        let of_failures: Vec<_> = runs
            .filter_map(Run::violation)
            .flat_map(|story| &story.bugs)
            .collect();
        self.cells
            .iter()
            .filter(|cell| cell.runs.iter().any(Run::has_only_known_bugs))
            .flat_map(|cell| &cell.bugs)
            .filter(|bug| self.kept_run(bug).is_some() || !of_failures.contains(bug))
            .filter(|bug| names.insert(&bug.name))
            .collect()
    }

    /// The directory of the run that was kept for a known bug.
    pub fn run_of_bug(&self, bug: &Bug) -> Option<&str> {
        self.kept_run(bug)?.dir.as_deref()
    }

    fn kept_run(&self, bug: &Bug) -> Option<&Run> {
        let has_bug = |story: &Story| story.bugs.iter().any(|other| other.name == bug.name);
        self.cells
            .iter()
            .flat_map(|cell| &cell.runs)
            .filter(|run| run.has_only_known_bugs() && run.story.as_ref().is_some_and(has_bug))
            .find(|run| run.dir.is_some())
    }

    /// The hunt's new findings: a title, and a directory if it is known.
    fn findings(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        let dirs = self.find_dirs.iter().map(|dir| Some(dir.as_str()));
        let titles = self.finds.iter().map(String::as_str);
        titles.zip(dirs.chain(std::iter::repeat(None)))
    }

    /// The combinations of scenario and store that had unexpected outcomes, worst first.
    pub fn surprises(&self) -> Vec<&Cell> {
        let cells = self.cells.iter();
        let mut found: Vec<_> = cells.filter(|cell| cell.outcome.is_surprise()).collect();
        // A violation without any fault is the simplest to examine, and shows that the others' faults may be irrelevant.
        let has_faults = |cell: &Cell| {
            let story = cell.deciding().and_then(Run::violation);
            story.is_none_or(|story| story.faults > 0)
        };
        found.sort_by_key(|cell| (cell.outcome, has_faults(cell)));
        found
    }

    /// The number of runs that were not skipped, and the count of each outcome.
    pub fn runs(&self) -> (usize, BTreeMap<Outcome, usize>) {
        let mut counts = BTreeMap::new();
        let mut all = 0;
        for run in self.cells.iter().flat_map(|cell| &cell.runs) {
            if run.outcome != Outcome::NotRun {
                all += 1;
            }
            *counts.entry(run.outcome).or_insert(0) += 1;
        }
        (all, counts)
    }
}
