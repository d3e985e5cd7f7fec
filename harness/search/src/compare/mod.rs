//! Compares two builds of a store, and reports only what differs between them.
//!
//! - `changes` finds the functions and lines in which the `builds` differ, and `reach` ranks scenarios by them.
//! - `agenda` chooses each `trial`: a listed or generated scenario, or a request sequence, with a seed. The rule in `sources`
//!   divides the time among them.
//! - `execution` runs a trial, and `observation` reduces the run to values, each with an `id`. `comparable` decides which of
//!   them a pair of runs can compare, and `suspect` finds those that differ.
//! - `harm`, `noise` and `violations` say how serious and how credible a suspect is.
//! - An `investigation` retests a trial's suspects on fresh pairs, until the test in `evidence` decides. For a violation,
//!   a `pursuit` first makes it repeat, aimed at its `origin`, and `stories` describes it.
//! - `scheduler` divides the time between new trials and retests, and `pacing` keeps them from crowding the processors.
//!   It also judges the trials that only the new build can run.
//! - The `ledger` has every run, and decides which failures of the new build are open. The `conclusion` follows from it.
//!   `warnings` describes the other failures, and keeps their runs.

mod accept;
mod agenda;
mod builds;
mod changes;
mod comparable;
mod conclusion;
mod evidence;
mod execution;
mod failed_step;
mod function_fault;
mod harm;
mod id;
mod investigation;
mod ledger;
mod logs;
mod noise;
mod observation;
mod origin;
mod pacing;
mod pursuit;
mod reach;
mod scheduler;
mod sources;
mod stories;
mod suspect;
mod trial;
mod violations;
mod warnings;

use std::cell::RefCell;
use std::path::Path;
use std::time::{Duration, Instant};

use failpoints::process::ProcessorMeter;
use reports::suite::Problem;
use reports::suite::comparison::{Comparison, Difference};
use runner::campaign::running::Running;
use runner::campaign::shard::Shard;
use runner::campaign::withheld::PrivateDirs;
use runner::campaign::{self, Jobs};
use runner::run::{Controls, Interrupted};
use runner::sequence::Sequence;
use runner::subject::Subject;
use runner::system::deadline;
use scenarios::Scenario;

pub use self::accept::AcceptedDifferences;
pub use self::reach::reach_key;
use crate::compare::builds::Builds;
use crate::compare::changes::Changes;
use crate::compare::observation::{Observation, RunStatus};
use crate::compare::pacing::Pacing;
use crate::compare::scheduler::{Job, Scheduler};

/// The settings of a comparison.
pub struct Options<'a> {
    /// Scenarios that run `runs` times however little time there is.
    pub required: &'a [Scenario],
    pub runs: u64,
    /// Scenarios that run while there is time, or if nothing else has reached the change. They include other shards'.
    pub optional: &'a [Scenario],
    /// Request sequences that must run.
    pub sequences: &'a [Sequence],
    pub generates_requests: bool,
    pub start: Instant,
    /// How long to look for differences. If `None`, only the required scenarios and sequences run.
    pub time: Option<Duration>,
    pub seed: u64,
    pub jobs: Jobs,
    pub shard: Option<Shard>,
    /// Whether a required scenario that could not be compared, or a harmless change, prevents a pass.
    pub strict: bool,
    /// The ID of a known bug to plant in the new build.
    pub bug: Option<&'a str>,
    pub accepted: &'a AcceptedDifferences,
    /// The directory for runs: its canonical path, and the path to show in commands.
    pub out: &'a Path,
    pub shown_out: &'a Path,
    /// If `out` may be published, the directories for runs of request sequences.
    pub private: Option<&'a PrivateDirs>,
}

/// The state of a comparison after a run.
pub struct Progress<'a> {
    pub runs: u64,
    /// The name of the run's scenario.
    pub scenario: &'a str,
    /// Includes, as unconfirmed, the violations that are being retested.
    pub differences: &'a [Difference],
}

/// Compares the new build with the base build. Also returns the reasons why the result is not a pass even if it has no
/// regression. `save` gets the result so far whenever its differences, open failures or compared scenarios change.
pub fn compare(
    [new, base]: [Subject; 2],
    options: &Options<'_>,
    mut on_progress: impl FnMut(Progress<'_>),
    mut save: impl FnMut(Comparison, Vec<Problem>),
) -> anyhow::Result<(Comparison, Vec<Problem>)> {
    let new_alone = new.clone();
    let subjects = builds::equalize([new, base])?;
    let changes = Changes::between(&subjects);
    let builds = Builds {
        subjects,
        new_alone,
        changed_functions: changes.can_trace().then(|| changes.short_names()),
        bug: options.bug,
        out: options.out,
        private: options.private,
    };
    builds.check_bug()?;
    if !options.generates_requests && options.sequences.is_empty() && options.shard.is_none() {
        builds.check_reproduces_bug(options.required)?;
    }
    let scheduler = RefCell::new(Scheduler::new(options, &builds, changes));
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let pacing = RefCell::new(Pacing::new(options.jobs, processors));
    let jobs = std::iter::from_fn(|| {
        let now = Instant::now();
        if !pacing.borrow().has_room(now) {
            return None;
        }
        let job = scheduler.borrow_mut().next(now)?;
        let is_busy_cluster = job.trial.has_cluster() && !job.trial.is_survey();
        pacing.borrow_mut().start(is_busy_cluster, now);
        Some(job)
    });
    let execute = |job: &mut Job| {
        let _running = Running::start(job.trial.name());
        execute(job, &builds)
    };
    let mut saved = None;
    let end = campaign::run(options.jobs, options.out, jobs, execute, |job, run| {
        let (mut scheduler, trial) = (scheduler.borrow_mut(), job.trial.clone());
        pacing.borrow_mut().finish();
        scheduler.record(job, run)?;
        let differences = scheduler.progress();
        let open = scheduler.open_failures();
        let state = Some((
            differences.clone(),
            open.clone(),
            scheduler.coverage.scenarios.len(),
        ));
        if saved != state {
            saved = state;
            save(scheduler.result_so_far(), open);
        }
        on_progress(Progress {
            runs: scheduler.coverage.runs,
            scenario: trial.name(),
            differences: &differences,
        });
        Ok(None)
    });
    let mut problems = Vec::new();
    match end {
        Err(error) if error.is::<Interrupted>() => {
            problems.push(Problem::unfinished_comparison(&error.to_string()));
        }
        end => end?,
    }
    let (comparison, unresolved) = scheduler.into_inner().finish()?;
    tidy(options.out);
    if problems.is_empty() {
        problems = conclusion::problems(&comparison, &unresolved, options);
    }
    Ok((comparison, problems))
}

fn execute(job: &Job, builds: &Builds<'_>) -> anyhow::Result<Observation> {
    let start = Instant::now();
    let controls = Controls {
        deadline: job.deadline.clone(),
        focus: None,
        reach: job.reach.clone(),
    };
    let run = || match job.trial.run(builds, job.build, &job.aim, controls) {
        Err(error)
            if error
                .downcast_ref::<Interrupted>()
                .is_some_and(|ended| ended.signal == deadline::NAME) =>
        {
            // An abandoned check may still write to it.
            let _ = std::fs::remove_dir_all(error.downcast::<Interrupted>()?.dir);
            Ok(Observation {
                status: RunStatus::OutOfTime,
                ..Observation::default()
            })
        }
        result => result,
    };
    let meter = ProcessorMeter::default();
    let observation = meter.measure(run);
    Ok(Observation {
        reached: job.reach.as_ref().map(|probe| probe.reached()),
        took: start.elapsed(),
        processor_time: meter.total(),
        ..observation?
    })
}

/// A scenario's covering requests for one member, without the triggers of the base's known bugs. `None` if a build
/// cannot run the scenario.
pub fn covering_sequence(
    scenario: &Scenario,
    builds: &[Subject; 2],
    seed: u64,
    out: &Path,
) -> anyhow::Result<Option<Sequence>> {
    let [_, base] = builds::equalize(builds.clone())?;
    let mut cell = campaign::Cell::new(scenario, &base, seed, out);
    cell.overrides.members = Some(1);
    let run = cell.prepare()?;
    if !run.missing.is_empty() {
        return Ok(None);
    }
    Ok(Some(
        runner::run::requests::cover::Cover::of(&run.plan)?.sequence,
    ))
}

/// Removes the dangling links and the empty directories that deleted runs leave behind.
fn tidy(out: &Path) {
    campaign::tidy(out, &[]);
    let library = scenarios::library().iter();
    for name in library
        .map(|scenario| scenario.name.as_str())
        .chain(scenarios::SURVEYS.iter().copied())
        .chain(["hunt", trial::GENERATED])
    {
        for suffix in ["", "-hold", "-kill", "-fail"] {
            // Fails, as intended, if the directory contains a run.
            let _ = std::fs::remove_dir(out.join(format!("{name}{suffix}")));
        }
    }
}
