//! Runs one workload with one seed on either build, under equal conditions.

use std::path::Path;
use std::sync::OnceLock;

use hunter::sequence::{Sequence, Setup};
use hunter::session::HuntRunner;
use hunter::transcript::Transcript;
use install::FlagSet;
use runner::campaign::suite::no_scenario_for_bug;
use runner::campaign::{Cell, PreparedRun, planting};
use runner::cluster::Template;
use runner::run::Interrupted;
use runner::run::progress::Progress;
use runner::subject::Subject;
use runner::system::console::causes;
use scenarios::Scenario;
use scenarios::plan::StoreKind;
use toml::{Table, Value};

use crate::observation::Observation;
use crate::suspect::{BASE, NEW};

/// The name that reports show, instead of a scenario's name, for a sequence of generated requests.
pub(crate) const REQUESTS: &str = "generated requests";
/// The environment setting for members that keeps one paused thread from stopping their other threads.
const HOLD_ENVIRONMENT: [&str; 2] = ["GOMAXPROCS=8", "GOGC=off"];

#[derive(Clone, Debug)]
pub(crate) enum Workload {
    Scenario(Scenario),
    /// A scenario with an added fault in a changed function. That fault may upset the other steps, so only violations
    /// are compared.
    FunctionFault(Scenario),
    Requests(Sequence),
}

#[derive(Debug)]
pub(crate) struct Trial {
    pub(crate) workload: Workload,
    pub(crate) seed: u64,
    /// Whether the builds must be compared on this workload, however little time there is.
    pub(crate) is_required: bool,
    /// Whether the base build runs only if the new build reaches a changed function.
    pub(crate) is_probe: bool,
    prepared: OnceLock<Result<[PreparedRun; 2], String>>,
}

/// The builds, and what their runs have in common.
pub(crate) struct Builds<'a> {
    pub(crate) subjects: [Subject; 2],
    /// The ID of a known bug to plant in the new build.
    pub(crate) bug: Option<&'a str>,
    pub(crate) out: &'a Path,
}

impl Builds<'_> {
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
            workload,
            seed,
            is_required: false,
            is_probe: false,
            prepared: OnceLock::new(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        match &self.workload {
            Workload::Scenario(scenario) | Workload::FunctionFault(scenario) => &scenario.name,
            Workload::Requests(_) => REQUESTS,
        }
    }

    pub(crate) fn sequence(&self) -> Option<&Sequence> {
        match &self.workload {
            Workload::Requests(sequence) => Some(sequence),
            _ => None,
        }
    }

    /// Runs the workload on one build. Fails only if a signal interrupts it.
    pub(crate) fn run(&self, builds: &Builds<'_>, build: usize) -> anyhow::Result<Observation> {
        let result = match &self.workload {
            Workload::Scenario(scenario) => self.run_scenario(scenario, builds, build, false),
            Workload::FunctionFault(scenario) => self.run_scenario(scenario, builds, build, true),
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
        violations_only: bool,
    ) -> anyhow::Result<Observation> {
        let prepare = || prepare(scenario, self.seed, builds).map_err(|error| causes(&error));
        match self.prepared.get_or_init(prepare) {
            Ok(runs) => {
                let outcome = runs[build].run(&Progress::new("", true))?;
                Observation::of_outcome(&outcome, violations_only)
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
        Ok(Observation::of_transcript(transcript))
    }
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
    let (mut new, base) = (prepare(NEW)?, prepare(BASE)?);
    // A plan's traffic avoids the known bugs of its release. Those that only the new build has must not be avoided.
    new.plan.traffic = base.plan.traffic.clone();
    Ok([new, base])
}

/// A fault in a changed function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FunctionFault {
    HoldAtEntry,
    KillAtReturn,
    HoldAtReturn,
    KillAtEntry,
}

impl FunctionFault {
    pub(crate) const ALL: [Self; 4] = [
        Self::HoldAtEntry,
        Self::KillAtReturn,
        Self::HoldAtReturn,
        Self::KillAtEntry,
    ];

    /// Derives a scenario that first arms this fault. `None` if the scenario's other steps do not allow it.
    pub(crate) fn add_to(self, scenario: &Scenario, function: &str) -> Option<Scenario> {
        let (act, edge) = match self {
            Self::HoldAtEntry => ("hold", "entry"),
            Self::KillAtReturn => ("kill", "return"),
            Self::HoldAtReturn => ("hold", "return"),
            Self::KillAtEntry => ("kill", "entry"),
        };
        let settings = if act == "hold" {
            "target = \"all\"\nfor = \"50..300 ms\"\ntimes = 3"
        } else {
            "target = \"random\"\nhit = [1, 1, 2, 5, 20]"
        };
        let step = format!(
            "do = \"arm\"\nfault = \"changed function\"\nsymbol = {}\nedge = \"{edge}\"\nact = \"{act}\"\n\
             optional = true\n{settings}",
            Value::from(function)
        );
        let mut file: Table = scenario.text.parse().ok()?;
        // The original's expectations do not apply with another fault.
        file.retain(|key, _| !["limit", "expect", "tests", "issue"].contains(&key));
        file.insert("name".into(), format!("{}-{act}", scenario.name).into());
        let title = format!(
            "{}, with a {act} at the {edge} of {function}",
            scenario.title
        );
        file.insert("title".into(), title.into());
        let steps = file.entry("step").or_insert(Value::Array(Vec::new()));
        let steps = steps.as_array_mut()?;
        let is_setup = |step: &&Value| step.get("phase").and_then(Value::as_str) == Some("setup");
        let first = steps.iter().take_while(is_setup).count();
        steps.insert(first, Value::Table(step.parse().ok()?));
        let cluster = file.entry("cluster").or_insert(Value::Table(Table::new()));
        if act == "hold" {
            let environment = Value::from(HOLD_ENVIRONMENT.to_vec());
            cluster.as_table_mut()?.entry("env").or_insert(environment);
        }
        Scenario::parse("scenario.toml", &toml::to_string(&file).ok()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use scenarios::plan::Action;

    use super::*;

    #[test]
    fn a_fault_in_a_function_is_armed_before_a_scenarios_own_steps() {
        let scenario = scenarios::find("defrag-crash").unwrap();
        for fault in FunctionFault::ALL {
            let derived = fault.add_to(&scenario, "example.org/a.(*T).run").unwrap();
            let plan = scenarios::plan(&derived, 1, &Default::default()).unwrap();
            assert!(matches!(&plan.steps[0].action, Action::Arm(arm) if arm.optional));
            assert_eq!(plan.steps[1].action.name(), "defragment");
        }
    }
}
