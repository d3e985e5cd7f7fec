//! Runs candidate plans within a deadline, and counts the runs that reproduce the original failure.

use std::cell::RefCell;
use std::path::PathBuf;
use std::slice;
use std::sync::atomic::Ordering;
use std::thread::available_parallelism;
use std::time::Instant;

use checker::known::{Likeness, Target};
use runner::campaign::exit_code::exit_of;
use runner::campaign::odds::HitCount;
use runner::campaign::{Jobs, run, runtime};
use runner::crash::Focus;
use runner::judging;
use runner::run::progress::Progress;
use runner::run::{Interrupted, Outcome, RunOptions, record_before};
use runner::system::console::{causes, errln};
use scenarios::plan::Plan;

use super::reference::Reference;
use crate::triage::proof::Evidence;

/// The build on which a plan runs.
#[derive(Clone, Copy)]
pub(super) enum Build<'a> {
    Tested,
    Reference(&'a RunOptions),
}

pub(super) struct PlanTester<'a> {
    pub(super) options: RunOptions,
    pub(super) before: &'a Outcome,
    pub(super) target: Target,
    pub(super) jobs: Jobs,
    pub(super) progress: Progress,
}

/// The runs of one plan.
pub(super) struct Trial {
    pub(super) plan: Plan,
    pub(super) seen: HitCount,
    passed: u64,
    /// The runs in `seen` that say nothing about the failure.
    inconclusive: u64,
    /// The directory of the first run that reproduced the failure.
    pub(super) run: Option<PathBuf>,
}

impl Trial {
    pub(super) fn of(plan: Plan) -> Self {
        Self {
            plan,
            seen: HitCount::default(),
            passed: 0,
            inconclusive: 0,
            run: None,
        }
    }

    /// The count without the inconclusive runs, which do not show that the failure is gone.
    pub(super) fn conclusive(&self) -> HitCount {
        HitCount {
            runs: self.seen.runs - self.inconclusive,
            ..self.seen
        }
    }

    pub(super) fn discard(self) -> anyhow::Result<()> {
        Ok(self.run.map_or(Ok(()), std::fs::remove_dir_all)?)
    }
}

impl PlanTester<'_> {
    /// What a run says about the original failure. Shrinking classifies runs nowhere else.
    fn classify(&self, build: Build<'_>, now: &Outcome) -> Evidence {
        let required = match build {
            Build::Tested => Likeness::Same,
            Build::Reference(_) => Likeness::Variant,
        };
        Evidence::of(&self.target, self.before, now, required)
    }

    /// The options with the program on which this plan's members start. That changes if the plan loses its upgrade.
    pub(super) fn options_for(&self, plan: &Plan) -> RunOptions {
        let mut options = self.options.clone();
        if let Some(program) = options.swaps.get(&plan.store.spec) {
            options.program = program.clone();
        }
        options
    }

    /// Like [`run`](Self::run), for one plan on the build under test.
    pub(super) fn run_plan(
        &self,
        label: &str,
        plan: &Plan,
        most: u64,
        deadline: Instant,
        enough: impl Fn(HitCount) -> bool,
    ) -> anyhow::Result<Trial> {
        let mut trial = Trial::of(plan.clone());
        self.run(
            label,
            Build::Tested,
            slice::from_mut(&mut trial),
            most,
            deadline,
            |trials| enough(trials[0].seen),
        )?;
        Ok(trial)
    }

    /// Whether the reference passes each of `runs` runs of a plan. `None` if the deadline came first.
    pub(super) fn passes_on(
        &self,
        reference: &Reference,
        plan: &Plan,
        runs: u64,
        deadline: Instant,
    ) -> anyhow::Result<Option<bool>> {
        let ready = reference.prepare(plan, &self.options.out)?;
        if !ready.missing.is_empty() {
            return Ok(Some(false));
        }
        let mut trial = Trial::of(ready.plan);
        let has_missed = |trial: &Trial| trial.passed < trial.seen.runs;
        let build = Build::Reference(&ready.options);
        self.run(
            &reference.name,
            build,
            slice::from_mut(&mut trial),
            runs,
            deadline,
            |trials| has_missed(&trials[0]),
        )?;
        let has_passed = trial.passed == runs;
        let is_decided = has_passed || has_missed(&trial);
        trial.discard()?;
        Ok(is_decided.then_some(has_passed))
    }

    /// Runs the trials' plans in turn, each at most `most` times, until they have `enough` runs or the deadline passes.
    /// A run that the deadline cuts short is not counted. The trials keep their results even if an error follows.
    pub(super) fn run(
        &self,
        label: &str,
        build: Build<'_>,
        trials: &mut [Trial],
        most: u64,
        deadline: Instant,
        enough: impl Fn(&[Trial]) -> bool,
    ) -> anyhow::Result<()> {
        let progress = &self.progress;
        progress.now(label);
        // A recorded run needs little processor time at first, and all of it later. More of them would only finish later.
        let is_recorded = trials
            .iter()
            .any(|trial| trial.plan.cluster.crash_states > 0);
        let jobs = match self.jobs {
            Jobs::AsFit if is_recorded => {
                Jobs::These(available_parallelism().map_or(1, usize::from))
            }
            jobs => jobs,
        };
        let (count, trials) = (trials.len(), RefCell::new(trials));
        let is_open = || Instant::now() < deadline && !enough(&trials.borrow());
        let runs = (0..most).flat_map(|_| 0..count).take_while(|_| is_open());
        let runs = runs.map(|index| (index, trials.borrow()[index].plan.clone()));
        let execute = |(_, plan): &mut (usize, Plan)| self.run_once(build, plan, deadline);
        let mut finished = 0;
        let note = |(index, _): (usize, Plan), outcome: Option<Outcome>| {
            let Some(mut outcome) = outcome else {
                return Ok(None);
            };
            let trial = &mut trials.borrow_mut()[index];
            trial.seen.runs += 1;
            match self.classify(build, &outcome) {
                Evidence::Reproduced => {
                    trial.seen.shown += 1;
                    trial.run = trial.run.take().or_else(|| outcome.dir.take());
                }
                Evidence::Passed => trial.passed += 1,
                Evidence::Inconclusive => trial.inconclusive += 1,
                Evidence::OtherFailure => {}
            }
            finished += 1;
            progress.now(&format!("{label}, run {}", finished + 1));
            progress
                .counters()
                .ok
                .fetch_add(outcome.ops, Ordering::Relaxed);
            outcome.remove()?;
            Ok(None)
        };
        run(jobs, &self.options.out, runs, execute, note)
    }

    /// Runs a plan. `None` if the deadline came first. A harness failure is an outcome without a verdict.
    fn run_once(
        &self,
        build: Build<'_>,
        plan: &Plan,
        deadline: Instant,
    ) -> anyhow::Result<Option<Outcome>> {
        let mut options = match build {
            Build::Tested => self.options_for(plan),
            Build::Reference(options) => options.clone(),
        };
        options.controls.focus = Focus::of_target(&self.target);
        let quiet = Progress::new("", true);
        let recorded = runtime()?.block_on(record_before(plan, &options, &quiet, deadline));
        let judged = recorded.and_then(|recorded| {
            let judgement = judging::judgement(&recorded.dir)?;
            // Classifying a run reads what its checks covered.
            std::fs::write(
                recorded.dir.join("verdict.json"),
                serde_json::to_vec_pretty(&judgement)?,
            )?;
            Ok(Outcome {
                ops: recorded.operations,
                dir: Some(recorded.dir),
                ..Outcome::of_judgement(plan, &judgement)
            })
        });
        match judged {
            Ok(outcome) => Ok(Some(outcome)),
            Err(error) if error.is::<Interrupted>() => Err(error),
            Err(_) if Instant::now() >= deadline => Ok(None),
            Err(error) => {
                errln!("gauntlet: a run has no verdict: {}", causes(&error));
                Ok(Some(Outcome::without(
                    plan,
                    exit_of(&error),
                    causes(&error),
                )))
            }
        }
    }
}
