//! Loads the run that is to be repeated, from a job's artifact, a run directory, a plan or a report.
//!
//! If an artifact has several failed runs, the default depends on what wrote it:
//!
//! - For `gauntlet ci` on one build, it is a failure that no known bug explains, from a scenario or from the hunt.
//! - For a comparison, it is a violation or failed step of the new build, preferably a confirmed one. It is never a run
//!   of the base build.
//! - For plain runs, it is a new failure or, if there is none, a known bug.
//!
//! Among those, the latest run on the build that `--store` names comes first. A run whose cluster did not recover
//! counts as failed, and so does a failed `gauntlet test`. With a run's path, `--run` selects any run.

mod artifact;
mod stored;

use std::path::Path;
use std::sync::Arc;

use checker::history::words::printable;
use checker::history::{Folder, limits};
use checker::known::{Failure, Likeness, Relation, Target};
use checker::run::{About, Recorded, Run};
use checker::verdict::{Judgement, Verdict};
use failpoints::process::Temporary;
use reports::focus;
use runner::campaign::odds::HitCount;
use runner::crash::KEPT_STATE;
use runner::judging;
use runner::run::{KEPT_FILES, Outcome, archive, copy_kept_files};
use runner::sequence::{REQUESTS, Sequence};
use runner::system::console::{causes, errln};
use runner::system::output::if_readable;
use runner::system::usage::usage;
use scenarios::plan::Plan;
use tempfile::TempDir;

use self::artifact::Artifact;
use self::stored::RESULTS;
pub use self::stored::{StoredJob, StoredRuns, runs_below};
use crate::triage::evidence::{Evidence, own_target};
use crate::triage::replay;

const PLAN: &str = "plan.toml";
const VERDICT: &str = "verdict.json";

pub(crate) type KeptState = Arc<Temporary<TempDir>>;

/// A stored run. Its content is untrusted.
#[derive(Debug)]
pub struct Original {
    /// The run's path. For an archive, its path within the archive is appended.
    pub name: String,
    pub plan: Plan,
    /// The run's outcome. If no verdict is stored, it matches any violation.
    pub outcome: Outcome,
    /// How often the job saw the failure, including this run.
    pub hits: HitCount,
    /// The tested command and how it ended, if this is a run of `gauntlet test`.
    pub test: Option<reports::test_result::TestRecord>,
    /// The requests, if they were generated and so are not part of the plan.
    pub(crate) requests: Option<Sequence>,
    /// A copy of the run's bad crash state and its records, if that state has the failure to reproduce.
    pub(crate) kept_state: Option<KeptState>,
    /// The failure that the run is about.
    pub target: Target,
    /// The `--against` of the comparison that made the run.
    pub base_store: Option<String>,
}

/// Chooses among the runs of an artifact.
#[derive(Clone, Copy, Debug, Default)]
pub struct Selector<'a> {
    /// A scenario's name, or the end of a run directory's path.
    pub run: Option<&'a str>,
    /// The store whose runs are preferred.
    pub store: Option<&'a str>,
}

impl Original {
    /// Loads a run, and says which if there is a choice. If the artifact is a comparison that failed without a failed
    /// run, prints why and returns `None`.
    pub fn load(path: &Path, selector: Selector<'_>) -> anyhow::Result<Option<Self>> {
        let name = path.display().to_string();
        if replay::is_sequence(&name) {
            return Err(usage(format!(
                "{name} is a file of requests, not a plan; run it with gauntlet hunt --replay"
            )));
        }
        archive::suggest_directory(path)?;
        if path.is_dir() && !is_run(path) {
            return Self::from_artifact(&Artifact::scan(path, &name, false)?, selector);
        }
        if !path.is_dir()
            && let Some(dir) = archive::extract(
                path,
                &[
                    PLAN,
                    VERDICT,
                    REQUESTS,
                    RESULTS,
                    judging::TEST_RECORD,
                    judging::TARGET,
                    reports::KNOWN_FILE,
                ],
            )?
        {
            let temporary = dir.path().display().to_string();
            return Artifact::scan(dir.path(), &name, true)
                .and_then(|artifact| Self::from_artifact(&artifact, selector))
                .map_err(|error| usage(causes(&error).replace(&temporary, &name)));
        }
        if selector.run.is_some() {
            return Err(usage(format!("{name} is a single run: omit --run")));
        }
        if path.is_dir() {
            judging::use_known_file(Folder::Dir(path))?;
            let judgement = current_judgement(path)?;
            let mut original = Self::from_dir(path, name, Some(&judgement))?;
            original.copy_kept_state(path, &judgement)?;
            return Ok(Some(original));
        }
        Self::from_file(path, name).map(Some)
    }

    pub fn classify(&self, rerun: &Outcome, required: Likeness) -> Evidence {
        Evidence::of(&self.target, &self.outcome, rerun, required)
    }

    /// Makes a rerun that reproduced the failure be about it too, in its report and when it is repeated.
    pub fn mark(&self, rerun: &mut Outcome) -> anyhow::Result<()> {
        if let Some(dir) = &rerun.dir
            && pass_on(&self.target, dir)?
        {
            rerun.story = Some(judging::write_report(dir, &judging::read_verdict(dir)?)?);
        }
        Ok(())
    }

    /// A violation that was new when its target was stored may be a known bug now.
    fn update_known_bugs(&self, mut target: Target) -> Target {
        for wanted in &mut target.wanted {
            let current = self
                .outcome
                .shown
                .iter()
                .filter(|failure| wanted.likeness(failure) == Likeness::Same);
            if let Some(current) = current.min_by_key(|failure| failure.known != wanted.known) {
                wanted.known.clone_from(&current.known);
            }
        }
        target
    }

    fn new(name: String, plan: Plan) -> Self {
        Self {
            name: printable(&name),
            outcome: Outcome {
                verdict: Some(Verdict::Violated),
                ..Outcome::of(&plan)
            },
            plan,
            hits: HitCount { shown: 1, runs: 1 },
            test: None,
            requests: None,
            kept_state: None,
            target: Target::default(),
            base_store: None,
        }
    }

    fn from_artifact(
        artifact: &Artifact<'_>,
        selector: Selector<'_>,
    ) -> anyhow::Result<Option<Self>> {
        let choice = artifact.choose(selector)?;
        for note in &choice.notes {
            errln!("{}", printable(note));
        }
        let Some(run) = choice.run else {
            return Ok(None);
        };
        let dir = artifact.root.join(&run.dir);
        judging::use_known_file(Folder::Dir(&dir))?;
        let judgement = if artifact.is_extracted {
            let has_verdict = dir.join(VERDICT).exists();
            has_verdict
                .then(|| judging::read_verdict(&dir))
                .transpose()?
        } else {
            Some(current_judgement(&dir)?)
        };
        let name = Path::new(artifact.name).join(&run.dir);
        let mut original = Self::from_dir(&dir, name.display().to_string(), judgement.as_ref())?;
        original.hits = run.hits.unwrap_or(original.hits);
        original.base_store.clone_from(&run.base_store);
        // Comparisons before results 1.5 stored no target, but they kept a run of the base build.
        let target = Target::new(&original.outcome.shown, run.base_failures.clone());
        if !run.base_failures.is_empty()
            && !target.wanted.is_empty()
            && !dir.join(judging::TARGET).exists()
        {
            original.target = focus::narrow_by_rank(target);
        }
        let Some(judgement) = judgement else {
            return Ok(Some(original));
        };
        if !artifact.is_extracted {
            original.copy_kept_state(&dir, &judgement)?;
        } else if original.target.wants_crash_states() {
            // The records of all runs may exceed the limits of an archive.
            match archive::extract(Path::new(artifact.name), &KEPT_FILES) {
                Ok(Some(root)) => {
                    original.copy_kept_state(&root.path().join(&run.dir), &judgement)?;
                }
                Ok(None) => {}
                Err(error) => errln!("The kept crash state is not used: {}", causes(&error)),
            }
        }
        Ok(Some(original))
    }

    /// A kept state comes with the old records, in which any other failure would only seem to reproduce, or to be gone.
    fn copy_kept_state(&mut self, dir: &Path, judgement: &Judgement) -> anyhow::Result<()> {
        if !self.target.wants_crash_states() {
            return Ok(());
        }
        let copy = Temporary::create(tempfile::tempdir)?;
        copy_kept_files(dir, copy.path())?;
        if !copy.path().join(KEPT_STATE).is_file() {
            return Ok(());
        }
        let Some(recorded) = if_readable(Recorded::read(copy.path()).map_err(Into::into))? else {
            return Ok(());
        };
        let focused = focus::on_target(judgement, &self.target);
        let run = Run::of(&recorded, About::default());
        if let Some(record) = run.crash_states()
            && focus::kept_window(&focused, record).is_some()
        {
            self.kept_state = Some(Arc::new(copy));
        }
        Ok(())
    }

    fn from_dir(dir: &Path, name: String, judgement: Option<&Judgement>) -> anyhow::Result<Self> {
        let mut original = Self::new(name, judging::read_plan(dir)?);
        let stored = judging::read_target(Folder::Dir(dir))?;
        original.target = if let Some(judgement) = judgement {
            original.outcome = Outcome::of_judgement(&original.plan, judgement);
            let stored = stored.map(|target| original.update_known_bugs(target));
            focus::headline_target(judgement, stored)
        } else {
            stored.unwrap_or_default()
        };
        original.test = judging::read_test_record(Folder::Dir(dir))?;
        if original.plan.is_hunt() {
            original.requests = Some(replay::read(&dir.join(REQUESTS))?);
        }
        Ok(original)
    }

    /// Reads a `plan.toml`, or a report that embeds one.
    fn from_file(path: &Path, name: String) -> anyhow::Result<Self> {
        let limit = if name.ends_with(".toml") {
            limits::PLAN
        } else {
            limits::REPORT
        };
        let text = limit
            .read_text(path)
            .map_err(|error| usage(format!("cannot read {name}: {error}")))?;
        let plan = reports::plan_in(&text);
        if plan.is_none() && (text.trim_start().starts_with(['<', '{']) || !text.contains('=')) {
            return Err(usage(format!(
                "{name} contains no plan: pass a job's whole artifact, a run directory, or the report.html or plan.toml of a run"
            )));
        }
        let plan = Plan::from_toml(&name, plan.as_deref().unwrap_or(&text))?;
        let mut original = Self::new(name, plan);
        if let Some((verdict, broken)) = reports::verdict_in(&text) {
            original.outcome.verdict = Some(verdict);
            original.outcome.broken = broken;
            original.outcome.shown = reports::shown_in(&text);
            original.target = match reports::target_in(&text) {
                // Earlier releases embedded the failures of several bugs, and opened on the first.
                Some(target) if let Some(first) = target.wanted.first().cloned() => {
                    target.narrow_to(&first)
                }
                _ => own_target(&original.outcome),
            };
        }
        Ok(original)
    }
}

/// Stores a target with the judged rerun in `dir`, unless it follows from that run's verdict. Returns whether it did.
pub(crate) fn pass_on(target: &Target, dir: &Path) -> anyhow::Result<bool> {
    let judgement = judging::read_verdict(dir)?;
    let failures = Failure::with_failed_step(&judgement);
    let mut target = target.clone();
    if !target
        .relate(&failures, Likeness::Same)
        .contains(&Relation::Wanted)
    {
        // The rerun has at most a variant.
        target.wanted = target.select(&failures);
        target = focus::narrow_by_rank(target);
    }
    if target.wanted.is_empty() || target == focus::headline_target(&judgement, None) {
        return Ok(false);
    }
    judging::write_target(dir, &target)?;
    Ok(true)
}

fn is_run(dir: &Path) -> bool {
    dir.join(PLAN).is_file() || dir.join(format!("{PLAN}.gz")).is_file()
}

/// A run's stored verdict, updated with the current known-bug list.
fn current_judgement(dir: &Path) -> anyhow::Result<Judgement> {
    let today = || judging::judge(dir).map(|(judgement, _)| judgement);
    let stored = if_readable(judging::read_verdict(dir))?.map_or_else(today, Ok)?;
    // A violation that was new at the time may be a known bug now, and a rerun would report it as known.
    if stored.new > 0
        && let Some(today) = if_readable(today())?
        && today.verdict == stored.verdict
        && today.broken().next().is_some()
    {
        return Ok(today);
    }
    Ok(stored)
}

#[cfg(test)]
mod tests;
