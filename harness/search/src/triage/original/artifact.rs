//! Finds the failed runs in the output of one or more jobs, and chooses one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use checker::history::words::{count, printable};
use checker::known::Failure;
use checker::verdict::{Exit, Verdict};
use reports::quoted;
use reports::suite::comparison::{Comparison, Difference};
use reports::suite::{self, Suite};
use runner::campaign::odds::HitCount;
use runner::judging;
use runner::run::Outcome;
use runner::system::output::if_readable;
use runner::system::usage::usage;
use scenarios::combination::Combination;

use super::Selector;
use super::stored::{Contents, read_results};
use crate::triage::rerun::{is_failure, verdict_with_guarantees};

/// The maximum number of other runs that a message lists.
const LISTED_MAX: usize = 8;

/// Why a run might be chosen, from the strongest reason to the weakest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    /// A new failure, or a confirmed regression.
    New,
    /// A violation of the new build that the comparison did not confirm.
    Unconfirmed,
    Known,
    /// The run is inconclusive, or is not why its job failed. Only `--run` chooses it.
    OnRequest,
    /// The run passed, or is of a comparison's base build.
    Never,
}

#[derive(Debug)]
pub(super) struct Candidate {
    /// The run directory, relative to the artifact.
    pub(super) dir: PathBuf,
    /// How often the job saw the failure.
    pub(super) hits: Option<HitCount>,
    /// The failures of the base build in the same pair of runs.
    pub(super) base_failures: Vec<Failure>,
    pub(super) base_store: Option<String>,
    /// `None` if the plan or the verdict cannot be read.
    outcome: Option<Outcome>,
    priority: Priority,
}

pub(super) struct Artifact<'a> {
    pub(super) root: &'a Path,
    /// The path that the user passed.
    pub(super) name: &'a str,
    /// Whether `root` has only some files of an archive.
    pub(super) is_extracted: bool,
    runs: BTreeMap<PathBuf, Candidate>,
    has_comparison: bool,
    /// The first regression that is not a violation.
    difference: Option<Difference>,
}

pub(super) struct Choice<'a> {
    /// `None` if only a comparison of two builds can show the failure.
    pub(super) run: Option<&'a Candidate>,
    /// Lines that explain the choice.
    pub(super) notes: Vec<String>,
}

impl Candidate {
    /// Reads a run's verdict. If the run is in a job's directory, only the job's results can make it the default.
    fn read(root: &Path, dir: PathBuf, is_in_job: bool) -> anyhow::Result<Self> {
        let path = root.join(&dir);
        let stored =
            if_readable(judging::read_plan(&path))?.zip(if_readable(judging::read_verdict(&path))?);
        let outcome = stored.map(|(plan, judgement)| Outcome::of_judgement(&plan, &judgement));
        let priority = match &outcome {
            // A test is not part of a job, but may share its directory.
            Some(test) if test.exit() == Exit::CommandFailed && is_in_job => Priority::Known,
            Some(test) if test.exit() == Exit::CommandFailed => Priority::New,
            Some(outcome) if outcome.verdict == Some(Verdict::Holds) => Priority::Never,
            Some(outcome) if is_failure(outcome) && !is_in_job => match outcome.exit() {
                Exit::Violated | Exit::Liveness => Priority::New,
                _ => Priority::Known,
            },
            _ => Priority::OnRequest,
        };
        Ok(Self {
            dir,
            hits: None,
            base_failures: Vec::new(),
            base_store: None,
            outcome,
            priority,
        })
    }

    fn is_named(&self, name: &str) -> bool {
        // A job lists a run on two releases under the name of its cell.
        let cell = Combination::parse(name).and_then(Result::ok);
        let mixed = cell.map(|cell| cell.with_upgrade().to_string());
        let is_named =
            |run: &Outcome| run.scenario == name || Some(&run.scenario) == mixed.as_ref();
        self.dir.ends_with(name) || self.outcome.as_ref().is_some_and(is_named)
    }

    fn describe(&self) -> String {
        let dir = quoted(&self.dir.to_string_lossy());
        match &self.outcome {
            Some(run) => {
                let bugs: String = run.known.iter().flat_map(|bug| [", ", bug]).collect();
                format!(
                    "{dir} on {}: {}{bugs}",
                    run.store,
                    verdict_with_guarantees(run)
                )
            }
            None => format!("{dir}: no readable verdict"),
        }
    }
}

impl<'a> Artifact<'a> {
    pub(super) fn scan(root: &'a Path, name: &'a str, is_extracted: bool) -> anyhow::Result<Self> {
        let Contents {
            runs: run_dirs,
            job_dirs,
            ..
        } = Contents::find(root)?;
        if run_dirs.is_empty() && job_dirs.is_empty() {
            return Err(usage(format!(
                "{name} contains no plan.toml: pass a run directory, the --out directory of a job, or an archive of either"
            )));
        }
        let runs = run_dirs.into_iter().map(|dir| {
            let is_in_job = dir.ancestors().any(|above| job_dirs.contains(above));
            Ok((dir.clone(), Candidate::read(root, dir, is_in_job)?))
        });
        let mut artifact = Self {
            root,
            name,
            is_extracted,
            runs: runs.collect::<anyhow::Result<_>>()?,
            has_comparison: false,
            difference: None,
        };
        for job in &job_dirs {
            match read_results(&root.join(job))? {
                Some((suite, Some(comparison))) => {
                    artifact.add_comparison(job, &suite, &comparison)
                }
                Some((suite, None)) => artifact.add_suite(job, &suite),
                None => {}
            }
        }
        Ok(artifact)
    }

    fn run_mut(&mut self, job: &Path, dir: Option<&str>) -> Option<&mut Candidate> {
        self.runs.get_mut(&job.join(dir?))
    }

    fn add_suite(&mut self, job: &Path, suite: &Suite) {
        use suite::Outcome::{Absent, Known, New, Passed};
        for cell in &suite.cells {
            let failed = || cell.runs.iter().filter(|run| run.outcome == New);
            let judged = cell
                .runs
                .iter()
                .filter(|run| matches!(run.outcome, New | Absent | Known | Passed));
            let runs = judged.count() as u64;
            let mut alike = BTreeMap::new();
            for run in failed() {
                *alike.entry(run.broken.first()).or_insert(0) += 1;
            }
            for run in failed() {
                let Some(candidate) = self.run_mut(job, run.dir.as_deref()) else {
                    continue;
                };
                let shown = alike[&run.broken.first()];
                candidate.hits = Some(HitCount { shown, runs });
                candidate.priority = Priority::New;
            }
        }
        for dir in &suite.find_dirs {
            if let Some(candidate) = self.run_mut(&job.join(dir), Some("run")) {
                candidate.priority = Priority::New;
            }
        }
    }

    fn add_comparison(&mut self, job: &Path, suite: &Suite, comparison: &Comparison) {
        self.has_comparison = true;
        for difference in &comparison.differences {
            let base = self.run_mut(job, difference.base_dir.as_deref());
            let base_failures = base.and_then(|base| {
                base.priority = Priority::Never;
                Some(base.outcome.as_ref()?.shown.clone())
            });
            let priority = if difference.is_regression() {
                Priority::New
            } else {
                Priority::Unconfirmed
            };
            if difference.is_regression() && difference.failed_run().is_none() {
                self.difference.get_or_insert_with(|| difference.clone());
            }
            if let Some(run) = self.run_mut(job, difference.failed_run())
                && priority < run.priority
            {
                run.priority = priority;
                run.base_store = suite.stores.get(1).map(|store| store.spec.clone());
                run.base_failures = base_failures.unwrap_or_default();
                run.hits = Some(HitCount {
                    shown: difference.pairs_differing.into(),
                    runs: difference.pairs.into(),
                });
            }
        }
    }

    /// The runs that can be chosen: by priority, then those on `store`, then the newest.
    fn ranked(&self, store: Option<&str>) -> Vec<&Candidate> {
        let mut runs = Vec::from_iter(
            self.runs
                .values()
                .filter(|run| run.priority < Priority::Never),
        );
        runs.sort_by_key(|&run| {
            let own_store = run.outcome.as_ref().map(|outcome| outcome.store.as_str());
            (
                run.priority,
                own_store != store,
                Reverse(run.dir.file_name()),
            )
        });
        runs
    }

    pub(super) fn choose(&self, selector: Selector<'_>) -> anyhow::Result<Choice<'_>> {
        let mut others = self.ranked(selector.store);
        let position = others.iter().position(|run| match selector.run {
            Some(name) => run.is_named(name),
            None => run.priority < Priority::OnRequest,
        });
        let run = position.map(|position| others.remove(position));
        let run = run.or_else(|| self.run_at(selector.run?));
        let mut notes = Vec::new();
        if selector.run.is_none() {
            if run.is_none() && self.is_extracted && self.runs.len() == 1 && !self.has_comparison {
                // An archive of one run stands for that run, whatever its verdict.
                return Ok(Choice {
                    run: self.runs.values().next(),
                    notes,
                });
            }
            if run.is_none_or(|run| run.priority > Priority::New) {
                notes.extend(self.difference.iter().flat_map(explain_difference));
            }
        }
        if run.is_none() && notes.is_empty() {
            return Err(self.no_failed_run(selector, &others));
        }
        match run {
            Some(_) if others.is_empty() => {}
            Some(run) => {
                notes.push(format!("Selected {}", quoted(&run.dir.to_string_lossy())));
                notes.extend(selector.run.is_none().then(|| name_alternatives(&others)));
            }
            None => notes.extend(list_alternatives(&others)),
        }
        Ok(Choice { run, notes })
    }

    /// The run with this path, whatever its verdict or build. Every report's command names its own run like that.
    fn run_at(&self, path: &str) -> Option<&Candidate> {
        let is_at =
            |dir: &Path| dir == Path::new(path) || path.contains('/') && dir.ends_with(path);
        self.runs.values().find(|run| is_at(&run.dir))
    }

    fn no_failed_run(&self, selector: Selector<'_>, others: &[&Candidate]) -> anyhow::Error {
        let name = self.name;
        let known: Vec<_> = others
            .iter()
            .filter_map(|run| run.outcome.as_ref())
            .filter(|outcome| !outcome.known.is_empty())
            .collect();
        let problem = match (selector.run, known.first()) {
            (Some(run), _) => {
                format!("--run {run}: {name} has no such failed run of the tested build")
            }
            (None, Some(first)) => format!(
                "{name} has no new failure, but {} with known bugs; choose one, for example with --run {}",
                count(known.len(), "run"),
                quoted(&first.scenario)
            ),
            (None, None) => format!(
                "{name} has no failed run to reproduce; gauntlet serve {} shows its results",
                quoted(name)
            ),
        };
        let lines = std::iter::once(problem).chain(list_alternatives(others));
        usage(Vec::from_iter(lines.map(|line| printable(&line))).join("\n"))
    }
}

fn explain_difference(difference: &Difference) -> [String; 5] {
    [
        "The job failed for a difference between two builds, which a run of one build cannot show:".into(),
        format!("  {}", difference.summary),
        format!("  New: {}. Base: {}.", difference.new, difference.base),
        "The artifact suggests this command to compare them again. Check its stores and paths first:".into(),
        format!("  {}", difference.command),
    ]
}

/// One line with the scenarios of the runs that were not selected.
fn name_alternatives(runs: &[&Candidate]) -> String {
    const LEAD: &str = "Other failed runs (choose with --run): ";
    let name = |run: &&Candidate| match &run.outcome {
        Some(outcome) => quoted(&outcome.scenario),
        None => quoted(&run.dir.to_string_lossy()),
    };
    let mut seen = BTreeSet::new();
    let names: Vec<_> = runs
        .iter()
        .map(name)
        .filter(|name| seen.insert(name.clone()))
        .collect();
    format!("{LEAD}{}", reports::fit_list(&names, 80 - LEAD.len()))
}

fn list_alternatives(runs: &[&Candidate]) -> Vec<String> {
    let mut lines = Vec::from_iter(runs.first().map(|_| "To choose a run, pass:".to_owned()));
    lines.extend(
        runs.iter()
            .take(LISTED_MAX)
            .map(|run| format!("  --run {}", run.describe())),
    );
    if runs.len() > LISTED_MAX {
        lines.push(format!(
            "  or --run SCENARIO for one of {} more",
            runs.len() - LISTED_MAX
        ));
    }
    lines
}
