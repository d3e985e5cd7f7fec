//! Summarises the outcomes of a suite's runs, by scenario and store.
//!
//! [`Suite`] is `results.json`, and everything else is made of it: [`text()`] for terminals and logs,
//! [`html()`] for people, [`junit()`] for Jenkins and Prow, [`github`] for GitHub.

pub mod github;
mod junit;
mod page;
mod rows;
mod text;

use std::collections::BTreeMap;

use checker::verdict::Exit;
use serde::{Deserialize, Serialize};

use crate::{Bug, Story};

pub use junit::{FILE as JUNIT_FILE, junit};
pub use page::html;
pub use text::text;

/// The format of `results.json`: a reader refuses a newer `major`, and ignores fields it does not know.
pub const MAJOR: u32 = 1;

/// A suite of runs: `results.json`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Suite {
    pub major: u32,
    pub minor: u32,
    pub build: String,
    /// Its name, and which part of it this is, as `full` or `full 2/4`.
    pub suite: String,
    /// When it began, in RFC 3339.
    pub began: String,
    pub took_ms: u64,
    pub exit: u8,
    /// The proof that a broken guarantee is seen here: a bug that was planted for it.
    pub control: Control,
    /// The stores, in the order they were given.
    pub stores: Vec<Store>,
    /// Every scenario on every store.
    pub cells: Vec<Cell>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<String>,
    /// What the nightly hunt has found that no known bug explains, a line each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub finds: Vec<String>,
}

/// A store that was run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Store {
    /// As it was given: `etcd@3.5.36`.
    pub spec: String,
    /// For sentences: `etcd 3.5.36`.
    pub name: String,
    /// For the head of a column: `3.5.36`.
    pub short: String,
}

/// The bug that is planted in the embedded store to see that it is caught.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Control {
    /// The bug, as `etcd #14685`.
    pub bug: String,
    /// The scenario that is to show it.
    pub scenario: String,
    pub caught: bool,
    pub runs: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cell {
    pub scenario: String,
    /// What happens in it, in a line.
    pub title: String,
    /// The place of the store in [`Suite::stores`].
    pub store: usize,
    pub outcome: Outcome,
    /// The known bugs that showed.
    pub bugs: Vec<Bug>,
    /// All of its runs, those that decided nothing too.
    pub runs: Vec<Run>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Run {
    pub seed: String,
    pub outcome: Outcome,
    pub exit: u8,
    pub summary: String,
    /// The guarantees that it broke.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub broken: Vec<String>,
    /// From its start to its verdict.
    pub time_to_verdict_ms: u64,
    /// The command that runs it again; none where the plan names what is run only by leave.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// What a reader sees of it, where something is new.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub story: Option<Story>,
    /// Its directory, where something is new, from that of `results.json` on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dir: Option<String>,
}

/// The outcome of a run or a cell, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// A guarantee broke, and no known bug of the release explains it; or the cluster did not recover.
    New,
    Failed,
    /// A known bug of the release did not show where it always does: the record is wrong, or it is not
    /// caught any more.
    Absent,
    Undecided,
    /// It could not be run here.
    NotRun,
    /// Known bugs of the release showed, and nothing else.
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

    /// In words that follow a scenario.
    pub fn words(self) -> &'static str {
        match self {
            Self::New => "violated a guarantee",
            Self::Failed => "failed in the harness",
            Self::Absent => "did not show its known bug",
            Self::Undecided => "decided nothing",
            Self::NotRun => "could not run here",
            Self::Known => "shows known bugs",
            Self::Passed => "passed",
        }
    }

    /// Whether somebody has to look at it.
    pub fn is_surprise(self) -> bool {
        matches!(self, Self::New | Self::Failed | Self::Absent)
    }
}

/// Undecided runs that a cell may have, whatever the number of its runs; or else one in ten.
const UNDECIDED_MOST: usize = 2;

impl Cell {
    /// What its runs come to. A run that is new is not made up for by any other; those that decide nothing
    /// are, as long as they are few.
    pub fn outcome_of(runs: &[Run]) -> Outcome {
        let count = |wanted| runs.iter().filter(|run| run.outcome == wanted).count();
        let undecided = count(Outcome::Undecided);
        if let Some(worst @ (Outcome::New | Outcome::Failed)) = runs.iter().map(|r| r.outcome).min()
        {
            return worst;
        }
        if count(Outcome::NotRun) > 0 || runs.is_empty() {
            return Outcome::NotRun;
        }
        if undecided == runs.len() || undecided > UNDECIDED_MOST.max(runs.len() / 10) {
            return Outcome::Undecided;
        }
        match (count(Outcome::Known), count(Outcome::Absent)) {
            (0, 0) => Outcome::Passed,
            (0, _) => Outcome::Absent,
            _ => Outcome::Known,
        }
    }

    /// The run to show for it: the first that ended as it did.
    pub fn deciding(&self) -> Option<&Run> {
        let mut runs = self.runs.iter();
        runs.find(|run| run.outcome == self.outcome)
    }

    /// How many of its runs ended as it did, as `3 of 10 runs`; nothing where there is only one.
    pub fn often(&self) -> Option<String> {
        let alike = self.runs.iter().filter(|run| run.outcome == self.outcome);
        let all = self.runs.len();
        (all > 1).then(|| format!("{} of {all} runs", alike.count()))
    }

    /// [`often`](Self::often) behind a comma, or nothing.
    fn how_often(&self) -> String {
        self.often()
            .map_or(String::new(), |often| format!(", {often}"))
    }

    /// Its part of the exit code.
    fn exit(&self, strict: bool) -> Exit {
        match self.outcome {
            Outcome::New => {
                let new = self.runs.iter().filter(|run| run.outcome == Outcome::New);
                new.fold(Exit::Liveness, |all, run| all.merge(Exit::of(run.exit)))
            }
            Outcome::Absent => Exit::Violated,
            Outcome::Failed => Exit::HarnessFault,
            Outcome::Undecided => Exit::Inconclusive,
            Outcome::NotRun if strict => Exit::NothingRan,
            Outcome::NotRun | Outcome::Known | Outcome::Passed => Exit::Holds,
        }
    }
}

impl Suite {
    /// The exit code: 0 exactly if all is as the record of bugs says of these stores. What could not run
    /// here counts where the suite is `strict`, or where nothing ran.
    pub fn exit_code(&self, strict: bool) -> Exit {
        let mut exit = match self.cells.iter().all(|one| one.outcome == Outcome::NotRun) {
            true => Exit::NothingRan,
            false => Exit::Holds,
        };
        for cell in &self.cells {
            exit = exit.merge(cell.exit(strict));
        }
        if !self.finds.is_empty() {
            exit = exit.merge(Exit::Violated);
        }
        if self.ended.is_some() {
            exit = exit.merge(Exit::Inconclusive);
        }
        if self.missed_control() {
            exit = exit.merge(Exit::HarnessFault);
        }
        exit
    }

    /// Whether the planted bug had all of its runs, and was not caught.
    fn missed_control(&self) -> bool {
        !self.control.caught && self.ended.is_none()
    }

    /// The cells that somebody has to look at, the worst first.
    pub fn surprises(&self) -> Vec<&Cell> {
        let cells = self.cells.iter();
        let mut found: Vec<_> = cells.filter(|cell| cell.outcome.is_surprise()).collect();
        found.sort_by_key(|cell| cell.outcome);
        found
    }

    /// The number of runs, and of those that ended so.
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
