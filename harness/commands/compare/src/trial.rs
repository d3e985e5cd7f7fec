//! Runs one workload with one seed on either build, under equal conditions.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use checker::history::{CrashWindow, Loss, MissingSync};
use failpoints::disk::Metadata;
use hunter::sequence::{Sequence, Setup};
use hunter::session::HuntRunner;
use hunter::transcript::Transcript;
use install::FlagSet;
use runner::campaign::suite::no_scenario_for_bug;
use runner::campaign::{Cell, PreparedRun, planting, runtime};
use runner::cluster::Template;
use runner::crash::{Focus, KeptResult, with_focus};
use runner::run::progress::Progress;
use runner::run::{Interrupted, restart_kept};
use runner::subject::{SHRINK_LEFT_OUT, Subject};
use runner::system::console::causes;
use scenarios::Scenario;
use scenarios::plan::{Action, Plan, StoreKind};

use crate::agenda::Source;
use crate::observation::Observation;
use crate::origin::Origin;
use crate::suspect::{BASE, NEW, Suspect};

/// The name that reports show, instead of a scenario's name, for a sequence of generated requests.
pub(crate) const REQUESTS: &str = "generated requests";
/// The name of a generated scenario.
pub(crate) const GENERATED: &str = "generated";
/// Typical times to start and check a cluster, and to execute a step.
const SETUP_TIME: Duration = Duration::from_secs(3);
const STEP_TIME: Duration = Duration::from_millis(300);
const COMPOSED_STEP_TIME: Duration = Duration::from_millis(50);
const STATE_TIME: Duration = Duration::from_millis(30);

#[derive(Clone, Debug)]
pub(crate) enum Workload {
    Scenario(Scenario),
    /// A scenario with an added fault in a changed function. That fault may upset the other steps, so only violations
    /// are compared.
    FunctionFault(Scenario),
    /// The same, with a call that fails in order to reach a changed error path.
    ErrorFault(Scenario),
    /// A scenario that was composed at random. Its steps may fail, so only violations are compared.
    Generated(Scenario),
    Requests(Sequence),
}

impl Workload {
    pub(crate) fn scenario(&self) -> Option<&Scenario> {
        match self {
            Self::Scenario(scenario)
            | Self::FunctionFault(scenario)
            | Self::ErrorFault(scenario)
            | Self::Generated(scenario) => Some(scenario),
            Self::Requests(_) => None,
        }
    }

    fn name(&self) -> &str {
        self.scenario().map_or(REQUESTS, |scenario| &scenario.name)
    }
}

/// The crash states that a run restarts, if its plan has any.
#[derive(Clone, Debug)]
pub(crate) enum Aim {
    Everything,
    Window(Box<CrashWindow>),
    SyncsOtherThan(BTreeSet<MissingSync>),
    /// Only the state in this archive, which showed this suspect. The plan does not run.
    KeptState(PathBuf, Box<Suspect>),
}

impl Aim {
    /// The states that are like those of a violation, or a few of any kind.
    pub(crate) fn at(origin: &Origin) -> Self {
        Self::Window(origin.window.clone().unwrap_or_default())
    }

    pub(crate) fn is_kept_state(&self) -> bool {
        matches!(self, Self::KeptState(..))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Trial {
    pub(crate) workload: Workload,
    pub(crate) seed: u64,
    /// The names of the variations that were applied to the scenario.
    pub(crate) variations: Vec<String>,
    /// `None` for a trial that runs only because it is required.
    pub(crate) source: Option<Source>,
    /// The rows of a generator that it has.
    pub(crate) rows: Vec<String>,
    /// The name under which the changed code that this trial reaches is recorded.
    pub(crate) label: String,
    /// Whether the builds must be compared on this workload, however little time there is.
    pub(crate) is_required: bool,
    /// Whether the base build runs only if the new build fails, or reaches changed code that is worth comparing.
    pub(crate) is_probe: bool,
    /// Whether the strict model of the disk replaces the scenario's.
    pub(crate) is_strict: bool,
    /// Whether a pursuit has changed the plans.
    pub(crate) is_derived: bool,
    /// Whether it has changed more than the steps that follow a window.
    pub(crate) is_variant: bool,
    /// The number under which the ledger has the runs of this trial, and of those derived from it. Set when it starts.
    pub(crate) plan: u64,
    /// The plan of the workload's scenario, before it is adapted to a build.
    outline: OnceLock<Option<Plan>>,
    prepared: OnceLock<Result<[PreparedRun; 2], String>>,
}

/// The builds, and what their runs have in common.
pub(crate) struct Builds<'a> {
    pub(crate) subjects: [Subject; 2],
    /// The ID of a known bug to plant in the new build.
    pub(crate) bug: Option<&'a str>,
    pub(crate) out: &'a Path,
    /// The functions that differ, named as in call stacks. `None` if either build has no symbols.
    pub(crate) changed_functions: Option<BTreeSet<String>>,
}

impl Builds<'_> {
    /// The builds' minor releases, such as `3.7`, if both are etcd and these differ.
    pub(crate) fn different_minor_releases(&self) -> Option<[String; 2]> {
        let [new, base] = self.subjects.each_ref().map(|subject| {
            let release = subject.pin.release()?;
            Some(format!("{}.{}", release.major, release.minor))
        });
        Some([new?, base?]).filter(|[new, base]| new != base)
    }

    /// Fails if the bug cannot be planted in the new build.
    pub(crate) fn check_bug(&self) -> anyhow::Result<()> {
        let sequence = Sequence {
            setup: Setup::of(1, 1),
            lines: Vec::new(),
        };
        self.request_runner(NEW, &sequence).map(drop)
    }

    /// Fails if a bug is to be planted that none of the scenarios reproduces, since the comparison would then pass.
    pub(crate) fn check_reproduces_bug(&self, scenarios: &[Scenario]) -> anyhow::Result<()> {
        let Some(id) = self.bug else {
            return Ok(());
        };
        let reproduces = |scenario: &Scenario| {
            let mut cell = Cell::new(scenario, &self.subjects[NEW], 1, self.out);
            cell.bug = self.bug;
            cell.prepare().is_ok_and(|run| !run.plan.expect.is_empty())
        };
        if scenarios.iter().any(reproduces) {
            return Ok(());
        }
        Err(no_scenario_for_bug(id))
    }

    fn request_runner(&self, build: usize, sequence: &Sequence) -> anyhow::Result<HuntRunner> {
        let mut runner = HuntRunner::new(self.subjects[build].clone(), self.out.to_owned());
        if let (NEW, Some(bug)) = (build, self.bug) {
            let mut plan = runner.plan(sequence, 1)?;
            planting::plant(&mut plan, bug)?;
            runner.planted = plan.planted;
        }
        Ok(runner)
    }
}

/// Makes the builds run under the same conditions: without the features that either lacks, and with etcd's assertions
/// in both if either is a custom build.
pub(crate) fn equalize(mut subjects: [Subject; 2]) -> anyhow::Result<[Subject; 2]> {
    let mut without = subjects[NEW].without.clone();
    without.merge(&subjects[BASE].without);
    let is_own = |subject: &Subject| {
        let flags = subject.program.arguments.flag_set();
        flags.is_some_and(FlagSet::is_own_build)
    };
    let has_own_build = subjects.iter().any(is_own);
    let mut areas = subjects[NEW].pin.conforming_areas().to_vec();
    areas.retain(|area| subjects[BASE].pin.conforming_areas().contains(area));
    for subject in &mut subjects {
        subject.pin.conforms.retain(|area| areas.contains(area));
        subject.pin.without = without.names();
        subject.without = without.clone();
        if let (StoreKind::Etcd, Some(release)) = (subject.pin.kind, subject.pin.release())
            && has_own_build
            && !is_own(subject)
        {
            let flags = FlagSet::of_binary(&subject.program.binary, &release, true);
            subject.program.arguments = Template::with_flags("etcd {etcd_flags}", &flags)?.1;
        }
    }
    Ok(subjects)
}

impl Trial {
    pub(crate) fn new(workload: Workload, seed: u64) -> Self {
        Self {
            label: workload.name().to_owned(),
            variations: Vec::new(),
            source: None,
            rows: Vec::new(),
            workload,
            seed,
            is_required: false,
            is_probe: false,
            is_strict: false,
            is_derived: false,
            is_variant: false,
            plan: 0,
            outline: OnceLock::new(),
            prepared: OnceLock::new(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        self.workload.name()
    }

    /// A trial with both plans changed. `None` if that fails, or this trial has not run.
    pub(crate) fn derive(&self, change: impl Fn(&Plan) -> Option<Plan>) -> Option<Arc<Self>> {
        let mut trial = self.clone();
        let runs = trial.prepared.get_mut()?.as_mut().ok()?;
        for run in &mut *runs {
            run.plan = change(&run.plan)?;
        }
        trial.outline = Some(runs[NEW].plan.clone()).into();
        trial.is_derived = true;
        trial.is_variant = true;
        Some(Arc::new(trial))
    }

    /// The trial up to the step that follows a violation's. `None` if it ends there anyway.
    pub(crate) fn until(&self, origin: &Origin) -> Option<Arc<Self>> {
        self.derive(|plan| {
            let later = origin.step.map_or(1, |step| step + 2)..plan.steps.len();
            if later.is_empty() {
                None
            } else {
                plan.without_steps(&later.collect())
            }
        })
    }

    /// Later steps can reveal other violations, but they cannot affect a window of crash states.
    pub(crate) fn until_window(self: &Arc<Self>, origin: &Origin) -> Arc<Self> {
        let shortened = origin.window.as_ref().and_then(|_| self.until(origin));
        let Some(mut shortened) = shortened else {
            return self.clone();
        };
        Arc::make_mut(&mut shortened).is_variant = self.is_variant;
        shortened
    }

    fn has_added_step(&self) -> bool {
        matches!(
            self.workload,
            Workload::FunctionFault(_) | Workload::ErrorFault(_) | Workload::Generated(_)
        )
    }

    /// Whether the comparison has made the scenario harsher, so that only violations are compared.
    pub(crate) fn has_added_fault(&self) -> bool {
        self.has_added_step() || self.is_strict || self.is_derived
    }

    pub(crate) fn has_added_delays(&self) -> bool {
        self.has_added_fault() && self.outline().is_some_and(Plan::has_delays)
    }

    fn outline(&self) -> Option<&Plan> {
        let generate =
            || scenarios::plan(self.workload.scenario()?, self.seed, &Default::default()).ok();
        self.outline.get_or_init(generate).as_ref()
    }

    /// What the trial does: its calls, or its operations, steps and settings.
    pub(crate) fn features(&self) -> Vec<String> {
        let Some(plan) = self.outline() else {
            return self
                .rows
                .iter()
                .cloned()
                .chain([self.label.clone()])
                .collect();
        };
        let weights = plan.traffic.profile.weights.entries().into_iter();
        let operations = weights
            .filter(|(_, weight)| *weight > 0 && !plan.traffic.clients.is_empty())
            .map(|(operation, _)| format!("operation {}", operation.name()));
        let steps = plan.steps.iter().map(|step| step.action.name().to_owned());
        let mut features: BTreeSet<_> = operations.chain(steps).collect();
        features.extend(self.variations.iter().chain(&plan.cluster.flags).cloned());
        features.insert(format!("members {}", plan.cluster.members));
        features.insert(format!("auth {}", plan.auth.is_some()));
        features.into_iter().collect()
    }

    pub(crate) fn is_survey(&self) -> bool {
        self.outline().is_some_and(Plan::has_survey)
    }

    pub(crate) fn has_power_loss(&self) -> bool {
        self.outline().is_some_and(|plan| {
            plan.steps
                .iter()
                .any(|step| matches!(step.action, Action::PowerLoss(_)))
        })
    }

    pub(crate) fn has_crash_states(&self) -> bool {
        self.outline()
            .is_some_and(|plan| plan.cluster.crash_states > 0)
    }

    /// Whether only violations and failures are compared, so that the base build need not run unless the new one has any.
    pub(crate) fn is_search(&self) -> bool {
        self.has_added_fault()
            || self.has_crash_states()
            || self.outline().is_some_and(Plan::has_delays)
            || self
                .workload
                .scenario()
                .is_some_and(scenarios::overlaps::is_overlap)
    }

    /// The scenario, if it exists in no file because it was derived from another.
    pub(crate) fn derived_scenario(&self) -> Option<&Scenario> {
        if self.has_added_step() || !self.variations.is_empty() {
            self.workload.scenario()
        } else {
            None
        }
    }

    pub(crate) fn planned_time(&self) -> Duration {
        match self.workload.scenario() {
            Some(_) => self.outline().map_or(Duration::ZERO, time_of_plan),
            None => SETUP_TIME,
        }
    }

    pub(crate) fn sequence(&self) -> Option<&Sequence> {
        match &self.workload {
            Workload::Requests(sequence) => Some(sequence),
            _ => None,
        }
    }

    /// Runs the workload on one build. Fails only if a signal or its deadline interrupts it.
    pub(crate) fn run(
        &self,
        builds: &Builds<'_>,
        build: usize,
        aim: &Aim,
    ) -> anyhow::Result<Observation> {
        let result = match &self.workload {
            Workload::Scenario(scenario)
            | Workload::FunctionFault(scenario)
            | Workload::ErrorFault(scenario)
            | Workload::Generated(scenario) => self.run_scenario(scenario, builds, build, aim),
            Workload::Requests(sequence) => self.run_requests(sequence, builds, build),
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
    ) -> anyhow::Result<Observation> {
        let prepare = || prepare(scenario, self.seed, builds).map_err(|error| causes(&error));
        match self.prepared.get_or_init(prepare) {
            Ok(runs) => {
                let mut run = runs[build].clone();
                if self.is_strict {
                    run.plan.cluster.crash_model = Metadata::Strict;
                }
                let focus = match aim {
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
                    Aim::KeptState(archive, suspect) => {
                        return restart_state(&run, archive, suspect);
                    }
                };
                let outcome = with_focus(focus, || run.run_unreported(&Progress::new("", true)))?;
                let steps = run.plan.steps.iter().map(|step| step.action.about());
                let faults = steps
                    .filter(|action| {
                        !action.quiet && action.after.is_none() && outcome.faults_failed == 0
                    })
                    .map(|action| action.name);
                let mut observation = Observation::of_outcome(&outcome, self, builds)?;
                observation.faults = faults.collect();
                observation
                    .not_checked
                    .extend(left_out_shrink(runs.each_ref()).map(str::to_owned));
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
    ) -> anyhow::Result<Observation> {
        let runner = builds.request_runner(build, sequence)?;
        let transcript = Transcript::record(&runner, sequence, self.seed)?;
        Observation::of_transcript(transcript)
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

/// Generates both builds' plans. Fails if either build cannot run the scenario.
fn prepare(
    scenario: &Scenario,
    seed: u64,
    builds: &Builds<'_>,
) -> anyhow::Result<[PreparedRun; 2]> {
    let prepare = |build: usize| {
        let mut cell = Cell::new(scenario, &builds.subjects[build], seed, builds.out);
        cell.bug = builds.bug.filter(|_| build == NEW);
        let run = cell.prepare()?;
        anyhow::ensure!(run.missing.is_empty(), "{}", run.missing.join("; "));
        Ok(run)
    };
    let mut new = prepare(NEW)?;
    let mut base = prepare(BASE)?;
    // A plan's traffic avoids the known bugs of its release. Those that only the new build has must not be avoided.
    new.plan.traffic = base.plan.traffic.clone();
    if left_out_shrink([&new, &base]).is_some() {
        new.plan.cluster.shrink = false;
        base.plan.cluster.shrink = false;
    }
    Ok([new, base])
}

/// The note of a plan whose build cannot have its constants shrunk.
fn left_out_shrink(runs: [&PreparedRun; 2]) -> Option<&str> {
    runs.into_iter()
        .flat_map(|run| run.plan.left_out())
        .find(|note| *note == SHRINK_LEFT_OUT)
}

/// Estimates how long a run takes on an idle machine. Zero if the scenario has no plan.
pub(crate) fn planned_time(scenario: &Scenario, seed: u64) -> Duration {
    scenarios::plan(scenario, seed, &Default::default())
        .map_or(Duration::ZERO, |plan| time_of_plan(&plan))
}

fn time_of_plan(plan: &Plan) -> Duration {
    let step_time = if plan.is_composed() {
        COMPOSED_STEP_TIME
    } else {
        STEP_TIME
    };
    let steps = plan
        .steps
        .iter()
        .map(|step| Duration::from_micros(step.after_us) + step_time);
    SETUP_TIME
        + STATE_TIME * plan.cluster.crash_states
        + Duration::from_millis(plan.traffic.time_ms).max(steps.sum())
}
