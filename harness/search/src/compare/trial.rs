//! A trial is one workload with one seed, which both builds run, or the new build alone if the base cannot.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use runner::campaign::PreparedRun;
use runner::sequence::Sequence;
use runner::system::console::causes;
use scenarios::Scenario;
use scenarios::plan::{Action, Plan};

use crate::compare::builds::{Builds, NEW};
use crate::compare::origin::Origin;
use crate::compare::sources::Source;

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

#[derive(Clone, Debug)]
pub(crate) struct Trial {
    pub(crate) workload: Workload,
    pub(crate) seed: u64,
    /// The names of the variations that were applied to the scenario.
    pub(crate) variations: Vec<String>,
    /// The flags that flip feature gates which only the new build has.
    pub(crate) gates: Vec<String>,
    /// Why only the new build runs it. Unless it has gates, this is known only once a run has been prepared.
    pub(crate) base_lacks: OnceLock<String>,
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
    /// Whether its runs go on after a new crash.
    pub(crate) outlasts_crashes: bool,
    /// Whether a pursuit has changed the plans.
    pub(crate) is_derived: bool,
    /// Whether it has changed more than the steps that follow a window.
    pub(crate) is_variant: bool,
    /// Whether it repeats a plan without its delays.
    pub(crate) omits_delays: bool,
    /// The number under which the ledger has the runs of this trial, and of those derived from it. Set when it starts.
    pub(crate) plan: u64,
    /// The plan of the workload's scenario, before it is adapted to a build.
    outline: OnceLock<Option<Plan>>,
    prepared: OnceLock<Result<Vec<PreparedRun>, String>>,
}

impl Trial {
    pub(crate) fn new(workload: Workload, seed: u64) -> Self {
        Self {
            label: workload.name().to_owned(),
            variations: Vec::new(),
            gates: Vec::new(),
            base_lacks: OnceLock::new(),
            source: None,
            rows: Vec::new(),
            workload,
            seed,
            is_required: false,
            is_probe: false,
            is_strict: false,
            outlasts_crashes: false,
            is_derived: false,
            is_variant: false,
            omits_delays: false,
            plan: 0,
            outline: OnceLock::new(),
            prepared: OnceLock::new(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        self.workload.name()
    }

    pub(crate) fn is_new_only(&self) -> bool {
        self.base_lacks.get().is_some()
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

    /// The same trial without its delays.
    pub(crate) fn without_delays(&self) -> Arc<Self> {
        Arc::new(Self {
            omits_delays: true,
            ..self.clone()
        })
    }

    /// The same plan for the base build, without the gates that only the new build has.
    pub(crate) fn without_gates(&self) -> Arc<Self> {
        Arc::new(Self {
            gates: Vec::new(),
            base_lacks: OnceLock::new(),
            prepared: OnceLock::new(),
            ..self.clone()
        })
    }

    pub(crate) fn has_delays(&self) -> bool {
        self.outline().is_some_and(Plan::has_delays)
    }

    /// The trial up to the step and the second that follow a violation. `None` if it ends there anyway.
    pub(crate) fn until(&self, origin: &Origin) -> Option<Arc<Self>> {
        self.derive(|plan| {
            let later = origin.step.map_or(1, |step| step + 2)..plan.steps.len();
            let time_ms = origin.traffic_ms.map_or(u64::MAX, |ms| ms + 1_000);
            if later.is_empty() && time_ms >= plan.traffic.time_ms {
                return None;
            }
            let mut shorter = plan.without_steps(&later.collect())?;
            shorter.traffic.time_ms = time_ms.min(plan.traffic.time_ms);
            Some(shorter)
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
        self.has_added_fault() && self.has_delays()
    }

    fn outline(&self) -> Option<&Plan> {
        let generate =
            || scenarios::plan(self.workload.scenario()?, self.seed, &Default::default()).ok();
        self.outline.get_or_init(generate).as_ref()
    }

    /// What the trial does: its calls, or its operations, steps and settings. They are named like the generator's rows.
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
            .map(|(operation, _)| format!("operation:{}", operation.name()));
        let steps = plan
            .steps
            .iter()
            .map(|step| format!("step:{}", step.action.name()));
        let mut features: BTreeSet<_> = operations.chain(steps).collect();
        features.extend(self.variations.iter().chain(&plan.cluster.flags).cloned());
        features.insert(format!("members:{}", plan.cluster.members));
        features.extend(plan.auth.is_some().then(|| "setting:auth".to_owned()));
        features.into_iter().collect()
    }

    pub(crate) fn is_survey(&self) -> bool {
        self.outline().is_some_and(Plan::has_survey)
    }

    pub(crate) fn has_cluster(&self) -> bool {
        self.outline().is_some_and(|plan| plan.cluster.members > 1)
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
            || self.has_delays()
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

    /// The runs of the scenario by build, without the base's if it cannot run it. Otherwise the reason why nothing runs.
    pub(crate) fn prepare(
        &self,
        scenario: &Scenario,
        builds: &Builds<'_>,
    ) -> &Result<Vec<PreparedRun>, String> {
        let alone = || {
            let run = builds.prepare_alone(scenario, self.seed, &self.gates);
            run.map(|run| vec![run]).map_err(|error| causes(&error))
        };
        self.prepared.get_or_init(|| {
            if self.is_new_only() {
                return alone();
            }
            let why = match builds.prepare(scenario, self.seed) {
                Ok(pair) => return Ok(pair.into()),
                Err(error) => causes(&error),
            };
            // Sound builds fail under the strict model too, so only a difference means anything.
            if self.is_strict {
                return Err(why);
            }
            let runs = alone()?;
            self.base_lacks.get_or_init(|| why);
            Ok(runs)
        })
    }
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
