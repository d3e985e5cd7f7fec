//! Runs candidate plans within a deadline, and counts the runs that reproduce the original failure.

use std::cell::RefCell;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Instant;

use runner::campaign::exit_code::exit_of;
use runner::campaign::odds::HitCount;
use runner::campaign::{Jobs, Outcome, run, runtime};
use runner::run::progress::Progress;
use runner::run::{Interrupted, RunOptions, judging, phases, record};
use runner::system::console::{causes, errln};
use runner::workload::admin::Admin;
use scenarios::plan::Plan;

use crate::rerun::is_reproduced;

pub(super) struct PlanTester<'a> {
    pub(super) options: RunOptions,
    pub(super) before: &'a Outcome,
    pub(super) jobs: Jobs,
    pub(super) progress: Progress,
}

/// The runs of one plan.
pub(super) struct Trial {
    pub(super) plan: Plan,
    pub(super) seen: HitCount,
    /// The directory of the first run that reproduced the failure.
    pub(super) run: Option<PathBuf>,
}

impl Trial {
    pub(super) fn of(plan: Plan) -> Self {
        Self {
            plan,
            seen: HitCount::default(),
            run: None,
        }
    }
}

impl PlanTester<'_> {
    /// Runs the trials' plans in turn, each at most `most` times, until all have `enough` runs or the deadline passes.
    /// A run that the deadline cuts short is not counted. The trials keep their results even if an error follows.
    pub(super) fn run(
        &self,
        label: &str,
        trials: &mut [Trial],
        most: u64,
        deadline: Instant,
        enough: impl Fn(HitCount) -> bool,
    ) -> anyhow::Result<()> {
        let progress = &self.progress;
        progress.now(label);
        let (count, trials) = (trials.len(), RefCell::new(trials));
        let is_open =
            || Instant::now() < deadline && !trials.borrow().iter().all(|trial| enough(trial.seen));
        let runs = (0..most).flat_map(|_| 0..count).take_while(|_| is_open());
        let runs = runs.map(|index| (index, trials.borrow()[index].plan.clone()));
        let execute = |(_, plan): &mut (usize, Plan)| self.run_once(plan, deadline);
        let mut finished = 0;
        let note = |(index, _): (usize, Plan), outcome: Option<Outcome>| {
            let Some(mut outcome) = outcome else {
                return Ok(None);
            };
            let trial = &mut trials.borrow_mut()[index];
            trial.seen.runs += 1;
            if is_reproduced(self.before, &outcome) {
                trial.seen.shown += 1;
                trial.run = trial.run.take().or_else(|| outcome.dir.take());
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
        run(self.jobs, &self.options.out, runs, execute, note)
    }

    /// Runs a plan. `None` if the deadline came first. A harness failure is an outcome without a verdict.
    fn run_once(&self, plan: &Plan, deadline: Instant) -> anyhow::Result<Option<Outcome>> {
        let quiet = Progress::new("", true);
        let in_time = async |admin: &Admin| {
            tokio::time::timeout_at(deadline.into(), phases(plan, admin, &quiet)).await?
        };
        let recorded = runtime()?.block_on(record(plan, &self.options, &quiet, in_time));
        let judged = recorded.and_then(|recorded| {
            let judgement = judging::judgement(&recorded.dir)?;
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
