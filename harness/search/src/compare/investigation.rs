//! Retests the differences that one trial showed (its suspects) on fresh pairs of runs, and reports them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use checker::known::Failure;
use reports::quoted;
use reports::suite::comparison::{Difference, DifferenceKind, Effect, Status};
use runner::campaign::withheld;
use runner::judging;
use runner::system::output::write_own;

use crate::compare::builds::{BASE, Builds, NEW};
use crate::compare::changes::Changes;
use crate::compare::evidence::ErrorBudget;
use crate::compare::execution::Aim;
use crate::compare::harm::is_fault_in_any_release;
use crate::compare::id::DifferenceId;
use crate::compare::ledger::Ledger;
use crate::compare::observation::{Observation, RunStatus};
use crate::compare::pursuit::Pursuit;
use crate::compare::stories::Stories;
use crate::compare::suspect::{Suspect, stops_before};
use crate::compare::trial::Trial;

/// The files in a run directory that hold a derived scenario, and generated requests.
const SCENARIO_FILE: &str = "scenario.toml";
const REQUESTS_FILE: &str = "requests.jsonl";

/// One window of crash states, or `None` for all other violations of a run, which probably have one cause.
type PursuitKey = Option<DifferenceId>;

/// How a suspect is retested, given the ledger's open entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It is open, and probably a regression. It gets all remaining time.
    Pursued,
    /// It is open, but may be due to load or to a bug of both builds. Its plan is repeated while the search goes on.
    Rechecked,
    /// It does not rule out a pass.
    Optional,
}

/// A run, or a pair of runs, of one variant of a pursuit.
#[derive(Debug)]
pub(crate) struct Attempt {
    window: PursuitKey,
    variant: usize,
    pub(crate) is_rehearsal: bool,
}

impl Attempt {
    pub(crate) fn window(&self) -> Option<&DifferenceId> {
        self.window.as_ref()
    }

    fn is_for(&self, suspect: &Suspect) -> bool {
        suspect.kind() == DifferenceKind::Violation && window_of(suspect) == self.window
    }
}

fn window_of(suspect: &Suspect) -> PursuitKey {
    suspect.id.is_window().then(|| suspect.id.clone())
}

fn time_of(pair: &[Observation; 2]) -> Duration {
    pair[NEW].took.max(pair[BASE].took)
}

#[derive(Debug)]
pub(crate) struct Retest {
    number: u32,
    pub(crate) attempt: Option<Attempt>,
}

pub(crate) struct Investigation {
    pub(crate) trial: Arc<Trial>,
    /// The suspected differences that are neither confirmed nor dismissed yet.
    pub(crate) suspects: Vec<Suspect>,
    /// The pair of runs, one per build, in which the suspected differences were found.
    pub(crate) first_pair: [Observation; 2],
    stories: Stories,
    /// Whether a reported difference refers to the first pair's directories.
    is_reported: bool,
    /// The number of retests that have started.
    pub(crate) started: u32,
    recorded: u32,
    /// How long the latest pair of runs took.
    run_time: Duration,
    /// Pairs of runs that finished before a pair that started earlier. They wait here, because the order of evidence
    /// must not depend on how long runs take.
    finished: BTreeMap<u32, (Option<Attempt>, [Observation; 2])>,
    pursuits: BTreeMap<PursuitKey, Pursuit>,
    /// The directories of retests that kept a state of a window, if the first run kept that of another.
    examples: BTreeMap<DifferenceId, PathBuf>,
}

impl Investigation {
    pub(crate) fn new(trial: Arc<Trial>, first_pair: [Observation; 2]) -> Self {
        Self {
            trial,
            suspects: Vec::new(),
            run_time: time_of(&first_pair),
            first_pair,
            is_reported: false,
            stories: Stories::default(),
            started: 0,
            recorded: 0,
            finished: BTreeMap::new(),
            pursuits: BTreeMap::new(),
            examples: BTreeMap::new(),
        }
    }

    /// Lets retests go on after a crash, if one ended the base build's run before it could have one of these failures.
    pub(crate) fn outlast_crash_of_base(&mut self, suspects: &[Suspect]) {
        let [new, base] = &self.first_pair;
        let is_later =
            |suspect: &Suspect| suspect.effect == Effect::Worse && stops_before(base, new, suspect);
        if base.early_crash().is_some() && suspects.iter().any(is_later) {
            Arc::make_mut(&mut self.trial).outlasts_crashes = true;
        }
    }

    pub(crate) fn was_starved(&self) -> bool {
        self.first_pair.iter().any(|run| run.starved)
    }

    /// How long a retest is expected to take.
    pub(crate) fn run_time(&self) -> Duration {
        self.run_time
    }

    pub(crate) fn has_room(&self) -> bool {
        // Of the suspects that repeated most often, the first has the highest priority.
        let leading = self
            .suspects
            .iter()
            .rev()
            .max_by_key(|suspect| suspect.matches);
        let limit = leading.map_or(0, Suspect::parallel_retests);
        self.started - self.recorded < limit
    }

    /// Chooses how to make a violation repeat next. If `is_plain`, the trial is repeated as it was.
    pub(crate) fn attempt(
        &mut self,
        suspect: &Suspect,
        changes: &Changes,
        is_plain: bool,
    ) -> Attempt {
        let dir = self.first_pair[NEW].dir.as_deref();
        let pursuit = self
            .pursuits
            .entry(window_of(suspect))
            .or_insert_with(|| Pursuit::new(&self.trial, suspect, dir, changes));
        if is_plain {
            return Attempt {
                window: window_of(suspect),
                variant: pursuit.plain,
                is_rehearsal: false,
            };
        }
        let rehearsed = pursuit.start_rehearsal();
        Attempt {
            window: window_of(suspect),
            variant: rehearsed.unwrap_or_else(|| pursuit.best()),
            is_rehearsal: rehearsed.is_some(),
        }
    }

    pub(crate) fn variant(&self, attempt: Option<&Attempt>) -> (Arc<Trial>, Aim) {
        let Some(attempt) = attempt else {
            // Any of the crash states may have made the run hang, or their check inconclusive.
            let has_failure = self
                .suspects
                .iter()
                .any(|suspect| suspect.kind() == DifferenceKind::Failure);
            let aim = if has_failure && !self.trial.is_strict {
                Aim::Everything
            } else {
                Aim::Window(Box::default())
            };
            return (self.trial.clone(), aim);
        };
        let variant = &self.pursuits[&attempt.window].variants[attempt.variant];
        (variant.trial.clone(), variant.aim.clone())
    }

    pub(crate) fn start_pair(&mut self, attempt: Option<Attempt>) -> Retest {
        self.started += 1;
        Retest {
            number: self.started - 1,
            attempt,
        }
    }

    /// A rehearsal of the base build restarts the kept state, and succeeds if the base recovers.
    pub(crate) fn record_rehearsal(&mut self, attempt: &Attempt, build: usize, run: &Observation) {
        if build == BASE {
            return self.record_attempt(attempt, run.has_verdict() && !run.has_deviated(), run);
        }
        let mut has_repeated = false;
        for suspect in self
            .suspects
            .iter_mut()
            .filter(|suspect| attempt.is_for(suspect))
        {
            let is_hit = suspect.repetitions(run).next().is_some();
            suspect.rehearsals += 1;
            suspect.rehearsal_hits += u32::from(is_hit);
            has_repeated |= is_hit;
        }
        // The first test gets the largest share of the false-alarm rate.
        self.suspects
            .sort_by_key(|suspect| std::cmp::Reverse(suspect.rehearsal_hits));
        self.record_attempt(attempt, has_repeated, run);
    }

    fn record_attempt(&mut self, attempt: &Attempt, has_repeated: bool, run: &Observation) {
        if let Some(pursuit) = self.pursuits.get_mut(&attempt.window) {
            pursuit.record(attempt.variant, has_repeated, run.processor_time);
        }
    }

    /// Takes the directory of a retest of the new build, if it is the first to keep a state of a suspected window.
    pub(crate) fn take_example(&mut self, run: &mut Observation) {
        for suspect in self
            .suspects
            .iter_mut()
            .filter(|suspect| !suspect.signal.has_kept_state())
        {
            let kept = suspect
                .repetitions(run)
                .find(|signal| signal.has_kept_state())
                .cloned();
            if let Some(signal) = kept
                && let Some(dir) = run.dir.take()
            {
                suspect.signal = signal;
                self.examples.insert(suspect.id.clone(), dir);
            }
        }
    }

    /// Records a retest's pair of runs, and returns the suspected differences that are now confirmed or dismissed.
    pub(crate) fn record(
        &mut self,
        retest: Retest,
        pair: [Observation; 2],
        budget: &mut ErrorBudget,
        standings: &BTreeMap<DifferenceId, Standing>,
    ) -> Vec<Suspect> {
        self.run_time = time_of(&pair);
        self.finished.insert(retest.number, (retest.attempt, pair));
        let mut decided = Vec::new();
        while let Some((attempt, pair)) = self.finished.remove(&self.recorded) {
            self.recorded += 1;
            if pair.iter().any(|run| run.status == RunStatus::OutOfTime) {
                continue;
            }
            let is_plain = attempt.as_ref().is_none_or(|attempt| {
                attempt.window.is_none() && !self.variant(Some(attempt)).0.is_derived
            });
            let mut has_repeated = false;
            for suspect in &mut self.suspects {
                let is_aimed_at = attempt
                    .as_ref()
                    .is_some_and(|attempt| attempt.is_for(suspect));
                let matches = suspect.matches;
                if is_aimed_at || is_plain && !suspect.id.is_window() {
                    suspect.retest(&pair, budget, standings[&suspect.id] == Standing::Pursued);
                }
                has_repeated |= is_aimed_at && suspect.matches > matches;
            }
            if let Some(attempt) = &attempt {
                self.record_attempt(attempt, has_repeated, &pair[NEW]);
            }
            let is_decided = |suspect: &mut Suspect| {
                suspect.is_confirmed()
                    || suspect.is_dismissed() && standings[&suspect.id] == Standing::Optional
            };
            decided.extend(self.suspects.extract_if(.., is_decided));
        }
        decided
    }

    /// Describes a suspected difference, and keeps the run directories that the description refers to.
    pub(crate) fn report(
        &mut self,
        suspect: &Suspect,
        status: Status,
        builds: &Builds<'_>,
        shown_out: &Path,
        ledger: &Ledger,
    ) -> anyhow::Result<Difference> {
        if !std::mem::replace(&mut self.is_reported, true) {
            self.move_request_runs(builds)?;
            self.complete_run_dirs()?;
        }
        let withheld = self.withheld_dir(builds);
        let mut dirs = self.first_pair.each_ref().map(|run| run.dir.clone());
        if let Some(example) = self.examples.remove(&suspect.id) {
            judging::judge_and_write(&example, false)?;
            dirs[NEW] = Some(example);
        }
        let is_failure = suspect.effect == Effect::Worse && is_fault_in_any_release(&suspect.id);
        let story = match &dirs[NEW] {
            Some(dir) if is_failure => {
                let mut background = ledger.background(self.trial.plan);
                background.extend(self.later_failed_step(suspect)?);
                self.stories.describe(dir, suspect, status, background)?
            }
            _ => None,
        };
        // A story can quote the requests that were in flight.
        let story = if withheld.is_some() { None } else { story };
        let dirs = dirs.map(|dir| Some(dir?.strip_prefix(builds.out).ok()?.to_owned()));
        let file = |name: &str| {
            // An absolute path replaces `shown_out`.
            let dir = withheld
                .as_ref()
                .or(dirs[BASE].as_ref())
                .or(dirs[NEW].as_ref());
            shown_out
                .join(dir.unwrap_or(&PathBuf::new()))
                .join(name)
                .display()
                .to_string()
        };
        let input = match self.trial.workload.scenario() {
            _ if self.trial.derived_scenario().is_some() => file(SCENARIO_FILE),
            Some(scenario) => scenario.argument().to_owned(),
            None => file(REQUESTS_FILE),
        };
        let [new, base] = builds
            .subjects
            .each_ref()
            .map(|build| quoted(&build.pin.spec));
        let bug = String::from_iter(builds.bug.map(|bug| format!(" --bug {}", quoted(bug))));
        let flags: String = runner::campaign::typed_etcd_args(&builds.subjects[NEW].etcd_args)
            .map(|word| format!(" {}", quoted(&word)))
            .collect();
        // Only a search leads to a pursuit's variant again.
        let time = if self.trial.is_derived {
            " --for 3m"
        } else {
            ""
        };
        let (input, seed) = (quoted(&input), self.trial.seed);
        let [new_dir, base_dir] = dirs.map(|dir| Some(dir?.display().to_string()));
        Ok(Difference {
            id: suspect.id.to_string(),
            kind: suspect.kind(),
            effect: suspect.effect,
            status,
            summary: match &withheld {
                Some(dir) => format!("{} {}", suspect.summary(), withheld::explain(dir)),
                None => suspect.summary(),
            },
            new: suspect.describe_value(NEW),
            base: match self.trial.base_lacks.get() {
                Some(why) => format!("cannot run it: {why:.300}"),
                None => suspect.describe_value(BASE),
            },
            new_only: self.trial.is_new_only(),
            scenario: self.trial.name().to_owned(),
            seed: seed.to_string(),
            pairs: suspect.retests + 1,
            pairs_differing: suspect.matches + 1,
            command: format!(
                "gauntlet ci {input} --store {new} --against {base}{bug}{flags} --seed {seed}{time}"
            ),
            new_dir,
            base_dir,
            reason: None,
            by_design: false,
            story,
            variations: [&self.trial.variations[..], &self.trial.gates].concat(),
            related: None,
        })
    }

    /// Moves the first runs of a request sequence from the private directory to the job's output, unless one lost a member.
    fn move_request_runs(&mut self, builds: &Builds<'_>) -> anyhow::Result<()> {
        let Some(private) = builds.private else {
            return Ok(());
        };
        let is_harmful = self.first_pair.iter().any(Observation::has_lost_member);
        let root = if is_harmful {
            private.kept()
        } else {
            builds.out
        };
        for dir in self
            .first_pair
            .iter_mut()
            .filter_map(|run| run.dir.as_mut())
        {
            if let Ok(relative) = dir.strip_prefix(private.scratch()) {
                let moved = root.join(relative);
                withheld::move_dir(dir, &moved)?;
                *dir = moved;
            }
        }
        Ok(())
    }

    /// The directory of the new build's first run, if that is kept outside the job's output.
    fn withheld_dir(&self, builds: &Builds<'_>) -> Option<PathBuf> {
        let dir = self.first_pair[NEW].dir.as_ref()?;
        dir.starts_with(builds.private?.kept()).then(|| dir.clone())
    }

    /// A step that the base build fails, unless that keeps it from reaching the suspect's step.
    fn later_failed_step(&self, suspect: &Suspect) -> anyhow::Result<Option<Failure>> {
        let [new, base] = &self.first_pair;
        match &base.dir {
            Some(dir) if !stops_before(base, new, suspect) => {
                let failures = Failure::with_failed_step(&judging::read_verdict(dir)?);
                Ok(failures.into_iter().find(Failure::is_failed_step))
            }
            _ => Ok(None),
        }
    }

    /// Adds files for the user to the directories of the first pair of runs: the scenario or requests, and a report.
    fn complete_run_dirs(&self) -> anyhow::Result<()> {
        for run in &self.first_pair {
            let Some(dir) = &run.dir else {
                continue;
            };
            if let Some(scenario) = self.trial.derived_scenario() {
                write_own(&dir.join(SCENARIO_FILE), scenario.text.as_bytes())?;
            }
            if let Some(sequence) = self.trial.sequence() {
                // A run that ended early has stored only the requests that it sent.
                write_own(&dir.join(REQUESTS_FILE), sequence.text().as_bytes())?;
            }
            judging::judge_and_write(dir, false)?;
        }
        Ok(())
    }

    /// Deletes the run directories, unless a report refers to them.
    pub(crate) fn close(mut self) -> std::io::Result<()> {
        self.examples
            .values()
            .try_for_each(std::fs::remove_dir_all)?;
        if self.is_reported {
            return Ok(());
        }
        self.first_pair
            .iter_mut()
            .try_for_each(Observation::remove_dir)
    }
}
