//! Runs a trial on one build.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::hunter::transcript::Transcript;
use checker::history::{CrashWindow, Loss, MissingSync};
use checker::verdict::Guarantee;
use failpoints::disk::Metadata;
use runner::campaign::resolution::WITHOUT_DELAYS;
use runner::campaign::{PreparedRun, runtime};
use runner::crash::{Focus, KeptResult};
use runner::run::progress::Progress;
use runner::run::{Controls, Interrupted, restart_kept};
use runner::sequence::Sequence;
use runner::system::console::causes;
use scenarios::{Scenario, bugs};

use crate::compare::builds::{Builds, left_out_shrink};
use crate::compare::observation::Observation;
use crate::compare::origin::Origin;
use crate::compare::suspect::Suspect;
use crate::compare::trial::{REQUESTS, Trial, Workload};

/// The most crash states of an optional trial. The rarest kinds come first, so another workload gains more than further states.
const OPTIONAL_STATES_MAX: u32 = 120;

/// What a run looks for. Most aims select the crash states that it restarts, if its plan has any.
#[derive(Clone, Debug)]
pub(crate) enum Aim {
    Everything,
    Window(Box<CrashWindow>),
    SyncsOtherThan(BTreeSet<MissingSync>),
    /// The deadlock in which goroutines waited in these functions.
    Deadlock(Vec<String>),
    /// An idle member that does not serve, as in this suspect's hang, which no blocked goroutines identify.
    Stall(Box<Suspect>),
    /// Only the state in this archive, which showed this suspect. The plan does not run.
    KeptState(PathBuf, Box<Suspect>),
}

impl Aim {
    /// A violation's deadlock, the states that are like its own, or a few of any kind.
    pub(crate) fn at(origin: &Origin) -> Self {
        if !origin.blocked.is_empty() {
            return Self::Deadlock(origin.blocked.clone());
        }
        Self::Window(origin.window.clone().unwrap_or_default())
    }

    pub(crate) fn is_kept_state(&self) -> bool {
        matches!(self, Self::KeptState(..))
    }
}

impl Trial {
    /// Runs the workload on one build. Fails only if a signal or its deadline interrupts it.
    pub(crate) fn run(
        &self,
        builds: &Builds<'_>,
        build: usize,
        aim: &Aim,
        controls: Controls,
    ) -> anyhow::Result<Observation> {
        let result = match &self.workload {
            Workload::Scenario(scenario)
            | Workload::FunctionFault(scenario)
            | Workload::ErrorFault(scenario)
            | Workload::Generated(scenario) => {
                self.run_scenario(scenario, builds, build, aim, controls)
            }
            Workload::Requests(sequence) => self.run_requests(sequence, builds, build, controls),
        };
        match result {
            Err(error) if !error.is::<Interrupted>() => Ok(Observation::failed(causes(&error))),
            result => result,
        }
    }

    fn run_scenario(
        &self,
        scenario: &Scenario,
        builds: &Builds<'_>,
        build: usize,
        aim: &Aim,
        controls: Controls,
    ) -> anyhow::Result<Observation> {
        match self.prepare(scenario, builds) {
            Ok(runs) => {
                let Some(mut run) = runs.get(build).cloned() else {
                    return Ok(Observation::skipped("only the new build can run it".into()));
                };
                if self.is_strict {
                    run.plan.cluster.crash_model = Metadata::Strict;
                }
                if !self.is_required && !self.is_derived {
                    let states = &mut run.plan.cluster.crash_states;
                    *states = OPTIONAL_STATES_MAX.min(*states);
                }
                if self.omits_delays {
                    run.plan.omit_delays(WITHOUT_DELAYS);
                }
                if self.outlasts_crashes {
                    run.plan.tests.push(Guarantee::Live);
                }
                run.options.controls = controls;
                run.options.controls.focus = match aim {
                    Aim::Everything => Some(Focus::Functions(
                        builds.changed_functions.clone().unwrap_or_default(),
                    )),
                    // The base build fails after most whole power losses under that model.
                    Aim::Window(window) if self.is_strict && window.lost.is_none() => {
                        let mut window = window.clone();
                        window.lost = Some(Loss::Nothing);
                        Some(Focus::Near(window))
                    }
                    Aim::Window(window) => Some(Focus::Near(window.clone())),
                    Aim::SyncsOtherThan(known) => Some(Focus::SyncsOtherThan(known.clone())),
                    Aim::Deadlock(blocked) => Some(Focus::Deadlock(blocked.clone())),
                    Aim::Stall(_) => Some(Focus::Deadlock(Vec::new())),
                    Aim::KeptState(archive, suspect) => {
                        return restart_state(&run, archive, suspect);
                    }
                };
                let outcome = run.run_unreported(&Progress::new("", true))?;
                let actions = run.plan.steps.iter().map(|step| &step.action);
                let faults = actions
                    .filter(|action| action.traits().is_fault() && outcome.faults_failed == 0)
                    .map(|action| action.name());
                let mut observation = Observation::of_outcome(&outcome, self, builds)?;
                if matches!(aim, Aim::Stall(_)) {
                    observation.note_stall()?;
                }
                observation.faults = faults.collect();
                observation
                    .not_checked
                    .extend(left_out_shrink(runs).map(str::to_owned));
                Ok(observation)
            }
            Err(why) => Ok(Observation::skipped(why.clone())),
        }
    }

    fn run_requests(
        &self,
        sequence: &Sequence,
        builds: &Builds<'_>,
        build: usize,
        controls: Controls,
    ) -> anyhow::Result<Observation> {
        let mut runner = builds.request_runner(build, sequence)?;
        runner.controls = controls;
        let (transcript, session) = Transcript::record(&runner, sequence, self.seed)?;
        let mut observation = Observation::of_session(&session, transcript)?;
        let pin = &builds.subjects[build].pin;
        for signal in observation.signals.values_mut() {
            let bug = signal.known_bug.as_deref().and_then(bugs::find_by_name);
            signal.only_resembles = bug.is_some_and(|bug| bug.may_hide_regression(pin, REQUESTS));
        }
        Ok(observation)
    }
}

fn restart_state(
    run: &PreparedRun,
    archive: &Path,
    suspect: &Suspect,
) -> anyhow::Result<Observation> {
    let progress = Progress::new("", true);
    let restarted =
        runtime()?.block_on(restart_kept(&run.plan, &run.options, &progress, archive))?;
    std::fs::remove_dir_all(restarted.dir)?;
    let signals = match restarted.result {
        KeptResult::Recovers => [].into(),
        KeptResult::FailsAsBefore(_) => [(suspect.id.clone(), suspect.signal.clone())].into(),
        KeptResult::Other => anyhow::bail!("the kept crash state had another result"),
    };
    Ok(Observation {
        signals,
        ..Observation::default()
    })
}
