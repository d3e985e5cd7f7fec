//! Runs scenarios against stores in parallel, and passes each outcome to the caller as soon as its run finishes.

mod combinations;
pub mod coverage;
pub mod exit_code;
pub mod journal;
pub mod odds;
mod parts;
pub mod planting;
pub mod resolution;
pub mod running;
pub mod selftest;
pub mod shard;
pub mod suite;
pub mod upload;
pub mod withheld;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use anyhow::Context as _;
use checker::verdict::Exit;
use scenarios::bugs::Planting;
use scenarios::plan::{Action, Omission, Plan};
use scenarios::stores::{Feature, Without};
use scenarios::{Overrides, Scenario, ScenarioOrigin};

use crate::campaign::exit_code::{exit_of, store_error};
use crate::campaign::planting::plant;
use crate::cluster::environment::Topology;
use crate::cluster::launcher::launcher;
use crate::cluster::{Program, Unfit, absent_location, check_faults};
use crate::run::progress::Progress;
use crate::run::{Controls, Interrupted, Outcome, Reporting, RunOptions, capabilities, footprint};
use crate::subject::{self, Subject};
use crate::system::capacity::{Capacity, SAMPLE, has_disk_space};
use crate::system::console::{causes, errln};
use crate::system::signals;
use crate::system::usage::usage;

/// Warnings about the requests of a scenario's steps, such as a key that was probably meant as text.
pub fn request_warnings(scenario: &Scenario) -> Vec<scenarios::Problem> {
    scenario.locate(0, |plan| {
        let mut warnings = crate::nemesis::check_calls(plan).warnings;
        for (_, warning) in &mut warnings {
            warning.message.insert_str(0, "warning: ");
        }
        warnings
    })
}

/// One run to make: a scenario, a store, and the seed that generates the plan.
#[derive(Clone, Debug)]
pub struct Cell<'a> {
    pub scenario: &'a Scenario,
    pub subject: &'a Subject,
    pub seed: u64,
    pub out: &'a Path,
    /// The ID of a known bug to plant in the store.
    pub bug: Option<&'a str>,
    pub overrides: Overrides,
}

impl<'a> Cell<'a> {
    pub fn new(scenario: &'a Scenario, subject: &'a Subject, seed: u64, out: &'a Path) -> Self {
        Self {
            scenario,
            subject,
            seed,
            out,
            bug: None,
            overrides: Overrides {
                etcd_args: subject.etcd_args.clone(),
                ..Overrides::default()
            },
        }
    }

    pub fn run(&self) -> anyhow::Result<Outcome> {
        self.prepare()?.run(&Progress::new("", true))
    }

    /// Generates the plan. Installs the releases that its steps swap members to, which may take minutes.
    pub fn prepare(&self) -> anyhow::Result<PreparedRun> {
        match &self.scenario.origin {
            ScenarioOrigin::File => self.prepare_scenario(),
            ScenarioOrigin::Recovery(recovery) => self.prepare_recovery(recovery),
            ScenarioOrigin::Storm(storm) => self.prepare_storm(storm),
            ScenarioOrigin::Combination(combination) => self.prepare_combination(combination),
        }
    }

    /// The scenario and the flags with which `gauntlet run` makes a job's run.
    fn typed(&self) -> Vec<String> {
        let time = self.overrides.time_ms.map(Duration::from_millis);
        let mut words = vec![self.scenario.argument().to_owned()];
        words.extend(time.map(typed_time));
        words.extend(typed_etcd_args(&self.overrides.etcd_args));
        words
    }

    fn prepare_scenario(&self) -> anyhow::Result<PreparedRun> {
        let mut plan = self.plan()?;
        let errors = crate::nemesis::check_calls(&plan).errors;
        if !errors.is_empty() {
            return Err(self.scenario.reject(&plan, &errors).into());
        }
        for step in &mut plan.steps {
            if let Action::Swap { store, .. } | Action::Downgrade { store } = &mut step.action {
                *store = exact_spec(store)?;
            }
        }
        plan.build = crate::BUILD.into();
        // Hunts and comparisons compose scenarios that `run` does not know.
        let typed = self.typed();
        if typed[0] != plan.scenario || typed.len() > 1 && scenarios::find(&plan.scenario).is_ok() {
            plan.typed = typed;
        }
        plan.store = self.subject.pin.clone();
        let has_topology = self.subject.program.arguments.topology().is_some();
        let is_swap = |action: &Action| matches!(action, Action::Swap { .. });
        let bound = if has_topology && plan.steps.iter().any(|step| is_swap(&step.action)) {
            Err("the scenario changes the members' release".to_owned())
        } else {
            plan.bind_releases(&self.subject.pin, &combinations::can_install)
        };
        let start = match bound {
            Ok(spec) if spec == self.subject.pin.spec => self.subject.clone(),
            Ok(spec) => resolve_release(&spec, self.subject)?,
            Err(why) => {
                // A skipped run must not hide a wrong ID.
                if let Some(bug) = self.bug {
                    plant(&mut plan, bug)?;
                }
                let program = self.subject.program.clone();
                let mut ready = PreparedRun::new(plan, program, BTreeMap::new(), self.out)?;
                ready.missing.insert(0, why);
                return Ok(ready);
            }
        };
        plan.store = start.pin;
        let (swaps, lacking) = pin_swaps(&mut plan, Some(self.subject))?;
        let planting = self.bug.map(|bug| plant(&mut plan, bug)).transpose()?;
        let mut without = start.without;
        without.merge(&lacking);
        let mut missing = without.fit(&mut plan);
        missing.extend(plan.leap());
        missing.extend(subject::unknown_flags(&plan));
        let programs = || std::iter::once(&start.program).chain(swaps.values());
        missing.extend(self.fit_flags(&mut plan, programs())?);
        if plan.cluster.crash_states > 0 && !has_only_local_members(&start.program) {
            missing.push("crash states need a store that keeps all its data in its members' directories on this machine".into());
        }
        subject::enable_assertions(&mut plan, programs());
        plan.avoid_known_bugs();
        // Without local members there is no binary to look into, and faults at functions are skipped below.
        let checked =
            has_local_members(&start.program).then(|| check_faults(&plan, &start.program.binary));
        match checked.unwrap_or(Ok(())) {
            Ok(()) => {}
            Err(Unfit::Store(why)) => missing.push(why),
            Err(Unfit::Step(step, why)) => {
                return Err(scenarios::refuse_step(self.scenario, &plan, step, why).into());
            }
        }
        let mut ready = PreparedRun::new(plan, start.program, swaps, self.out)?;
        ready.missing.splice(..0, missing);
        ready.already_present = planting == Some(Planting::AlreadyPresent);
        Ok(ready)
    }

    /// Returns a reason to skip the run for each flag that the plan needs and a binary rejects. If the user wrote the
    /// flag, that is a usage error.
    fn fit_flags<'p>(
        &self,
        plan: &mut Plan,
        programs: impl IntoIterator<Item = &'p Program>,
    ) -> anyhow::Result<Vec<String>> {
        let is_stated = |field: &str| {
            let prefix = format!("cluster.{field}");
            let mut paths = self.overrides.set.iter().map(|(path, _)| path);
            self.scenario.states_cluster_field(field) || paths.any(|path| path.starts_with(&prefix))
        };
        let mut reasons = Vec::new();
        for missing in subject::fit_flags(plan, programs, is_stated) {
            let mut library = scenarios::library().iter();
            let in_own_file = plan.cluster.all_flags().any(|flag| *flag == missing.flag)
                && Path::new(&self.scenario.file).is_file()
                && library.all(|scenario| scenario.text != self.scenario.text);
            // The store under test accepts a job's flags, so only another release of an upgrade can reject one.
            let is_given = self.overrides.etcd_args.contains(&missing.flag)
                && !self.subject.etcd_args.contains(&missing.flag);
            if in_own_file || is_given {
                return Err(usage(missing.message));
            }
            reasons.push(missing.message);
        }
        Ok(reasons)
    }

    /// Generates the unpinned plan, with the store's own number of members if it has one and the scenario allows it.
    fn plan(&self) -> Result<Plan, scenarios::Error> {
        let overrides = &self.overrides;
        let topology = self.subject.program.arguments.topology();
        let single = self.subject.without.lacks(Feature::Clusters).then_some(1);
        let members = single.or(topology.and_then(Topology::members));
        if members.is_some() && overrides.members.is_none() {
            let fitted = Overrides {
                store_members: members,
                ..overrides.clone()
            };
            if let Ok(plan) = scenarios::plan(self.scenario, self.seed, &fitted) {
                return Ok(plan);
            }
        }
        scenarios::plan(self.scenario, self.seed, overrides)
    }
}

fn has_local_members(program: &Program) -> bool {
    let topology = program.arguments.topology();
    topology.is_none_or(|topology| {
        topology
            .deployment()
            .is_some_and(|file| file.remote.is_none())
    })
}

fn has_only_local_members(program: &Program) -> bool {
    let deployment = program
        .arguments
        .topology()
        .and_then(|topology| topology.deployment());
    has_local_members(program) && deployment.is_none_or(|file| file.services.is_empty())
}

/// Finds or installs the release that an upgrade starts from, and disables the features that `tested` lacks.
fn resolve_release(spec: &str, tested: &Subject) -> anyhow::Result<Subject> {
    let found = subject::resolve(spec, &tested.pin.without, &mut |line| errln!("{line}"));
    found.with_context(|| {
        format!(
            "cannot get {spec}, the release from which the scenario upgrades to {}",
            tested.pin.spec
        )
    })
}

/// Finds, installs and pins the binaries that steps swap members to, and returns the features that any of them lacks.
/// `resolved` is a store that need not be looked up again.
pub fn pin_swaps(
    plan: &mut Plan,
    resolved: Option<&Subject>,
) -> anyhow::Result<(BTreeMap<String, Program>, Without)> {
    let mut programs = BTreeMap::new();
    let mut lacking = Without::default();
    plan.swaps.clear();
    for step in &plan.steps {
        if let Action::Swap { store, .. } = &step.action
            && !programs.contains_key(store)
        {
            let found = match resolved {
                Some(subject) if subject.pin.spec == *store => subject.clone(),
                _ => resolve(store, &[])?,
            };
            plan.swaps.push(found.pin);
            programs.insert(store.clone(), found.program);
            lacking.merge(&found.without);
        }
    }
    Ok((programs, lacking))
}

/// A plan together with the programs and options needed to run it.
#[derive(Clone, Debug)]
pub struct PreparedRun {
    pub plan: Plan,
    pub options: RunOptions,
    /// Requirements that the store or the machine does not meet. If there are any, the run is skipped.
    pub missing: Vec<String>,
    /// The entries of `missing` that the machine is responsible for.
    denied: Vec<String>,
    /// Whether the store already has the known bug that the run was asked to plant (deliberately reintroduce).
    pub already_present: bool,
    /// For a combination, the scenario file with the seed's choices, as adapted to the store.
    pub composed: Option<String>,
}

impl PreparedRun {
    /// Prepares a run. `plan` must be pinned to these programs, and the output directory must exist.
    pub fn new(
        mut plan: Plan,
        program: Program,
        swaps: BTreeMap<String, Program>,
        out: &Path,
    ) -> anyhow::Result<Self> {
        let launcher = launcher();
        let mut missing = subject::fit_topology(&mut plan, &program);
        let mut denied = Vec::new();
        if missing.is_empty() {
            missing = capabilities::missing_in_store(&plan);
            denied = capabilities::denied(&plan, Some(&program.binary), &launcher);
        }
        if has_local_members(&program) {
            missing.extend(footprint::quota_shortage(&plan));
            denied.extend(footprint::shortages(&plan, out));
            if let Some(denial) = capabilities::denied_stages(&plan, &program.binary, &launcher) {
                plan.note_denied(denial);
            }
        }
        missing.extend_from_slice(&denied);
        Ok(Self {
            missing,
            denied,
            already_present: false,
            composed: None,
            plan,
            options: RunOptions {
                program,
                swaps,
                launcher,
                out: std::fs::canonicalize(out)?,
                keep_data: false,
                typed: true,
                private: false,
                first_port: None,
                allows_stale: false,
                controls: Controls::default(),
            },
        })
    }

    /// The cause and the remedy of everything with which the machine skips or reduces this run. Empty if the store
    /// cannot make the run on any machine.
    pub fn denials(&self) -> Vec<String> {
        if !self.missing.iter().all(|why| self.denied.contains(why)) {
            return Vec::new();
        }
        let of_parts = self
            .plan
            .omissions(Omission::Denied)
            .into_iter()
            .map(str::to_owned);
        self.denied.iter().cloned().chain(of_parts).collect()
    }

    /// The locations of the plan's faults that the build lacks. The run reports them as stale.
    pub fn absent_locations(&self) -> BTreeSet<String> {
        let absent = self
            .plan
            .steps
            .iter()
            .filter_map(|step| match &step.action {
                Action::Arm(arm) => {
                    absent_location(arm, &self.plan.store, &self.options.program.binary)
                }
                _ => None,
            });
        absent.map(|stale| stale.anchor).collect()
    }

    /// Runs the plan. A harness failure is returned as an outcome; an interruption by a signal is returned as an error.
    pub fn run(&self, progress: &Progress) -> anyhow::Result<Outcome> {
        self.execute(progress, Reporting::Full)
    }

    /// Like [`run`](Self::run), but writes only the verdict and the measurements. If the run is kept,
    /// [`judge_and_write`](crate::judging::judge_and_write) adds its report.
    pub fn run_unreported(&self, progress: &Progress) -> anyhow::Result<Outcome> {
        self.execute(progress, Reporting::WithoutReport)
    }

    fn execute(&self, progress: &Progress, reporting: Reporting) -> anyhow::Result<Outcome> {
        if !self.missing.is_empty() {
            let missing = self.missing.join("; ");
            return Ok(Outcome {
                denied: self.denials(),
                ..Outcome::without(&self.plan, Exit::NothingRan, missing)
            });
        }
        let run = crate::run::run(&self.plan, &self.options, progress, reporting);
        let result = runtime()?.block_on(run);
        progress.finish();
        match result {
            Ok(outcome) => Ok(Outcome {
                denied: self.denials(),
                ..outcome
            }),
            Err(error) if exit_of(&error) == Exit::Inconclusive => Err(error),
            Err(error) => Ok(Outcome {
                as_expected: Some(false),
                ..Outcome::without(&self.plan, exit_of(&error), causes(&error))
            }),
        }
    }
}

pub fn median(times: impl IntoIterator<Item = u64>) -> u64 {
    let mut times = Vec::from_iter(times);
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or(0)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Jobs {
    These(usize),
    /// Runs as many scenarios in parallel as the CPUs can sustain, and at least one per CPU. With more, starved members
    /// would hold needless elections and miss the timing that a scenario depends on.
    AsFit,
}

const JOBS_MAX: usize = 64;

impl FromStr for Jobs {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.parse() {
            _ if text == "auto" => Ok(Self::AsFit),
            Ok(jobs @ 1..=JOBS_MAX) => Ok(Self::These(jobs)),
            _ => Err(format!("expected auto, or a number from 1 to {JOBS_MAX}")),
        }
    }
}

/// Calls `execute` on each cell in order, `jobs` at a time. `done` receives each result as soon as it is ready, and may
/// return a follow-up cell, which runs before the remaining cells. Results are not retained.
///
/// After the first error or a signal, no new run starts, and runs in progress finish and are passed to `done`. For a signal
/// the error is [`Interrupted`], and interrupted runs are not passed to `done`.
pub fn run<T: Send, R: Send>(
    jobs: Jobs,
    out: &Path,
    cells: impl IntoIterator<Item = T>,
    execute: impl Fn(&mut T) -> anyhow::Result<R> + Sync,
    mut done: impl FnMut(T, R) -> anyhow::Result<Option<T>>,
) -> anyhow::Result<()> {
    let (sender, results) = mpsc::channel();
    let (mut cells, mut next) = (cells.into_iter(), VecDeque::new());
    let (mut capacity, mut under_way, mut end) = (Capacity::new(), 0, Ok(()));
    let free_space = || crate::cluster::free_bytes(out).unwrap_or(u64::MAX);
    let free_at_start = free_space();
    let mut has_room = |running| match jobs {
        _ if !has_disk_space(running, free_at_start, free_space()) => false,
        Jobs::These(jobs) => running < jobs,
        Jobs::AsFit => running < JOBS_MAX && capacity.has_room(running),
    };
    thread::scope(|scope| {
        loop {
            while end.is_ok() && has_room(under_way) {
                if let Some(signal) = signals::received() {
                    let dir = out.to_owned();
                    end = Err(Interrupted { signal, dir }.into());
                    break;
                }
                let Some(mut cell) = next.pop_front().or_else(|| cells.next()) else {
                    break;
                };
                let (sender, execute) = (sender.clone(), &execute);
                scope.spawn(move || {
                    let result = catch_unwind(AssertUnwindSafe(|| execute(&mut cell)));
                    sender.send((cell, result))
                });
                under_way += 1;
            }
            if under_way == 0 {
                return;
            }
            let Ok((cell, result)) = results.recv_timeout(SAMPLE) else {
                continue;
            };
            under_way -= 1;
            let result = result.unwrap_or_else(|panic| resume_unwind(panic));
            match result.and_then(|result| done(cell, result)) {
                Ok(further) => next.extend(further),
                Err(error) => end = std::mem::replace(&mut end, Ok(())).and(Err(error)),
            }
        }
    });
    end
}

/// Creates the `--out` directory if needed, and returns its canonical path.
pub fn create_output_dir(out: &Path) -> anyhow::Result<PathBuf> {
    if out.exists() && !out.is_dir() {
        let out = out.display();
        return Err(usage(format!(
            "--out {out}: this is not a directory; pass a directory or a new path"
        )));
    }
    std::fs::create_dir_all(out)
        .and_then(|()| std::fs::canonicalize(out))
        .map_err(|error| usage(format!("--out {}: {error}", out.display())))
}

/// Cleans up after deleted runs: removes dangling `latest` links and empty scenario directories.
pub fn tidy(out: &Path, scenarios: &[Scenario]) {
    for link in ["latest", "latest-violated"] {
        let link = out.join(link);
        if !link.exists() && crate::run::run_dir::is_run_link(&link) {
            let _ = std::fs::remove_file(link);
        }
    }
    for scenario in scenarios {
        // Fails, as intended, if the directory still contains a run.
        let _ = std::fs::remove_dir(out.join(&scenario.name));
    }
}

pub fn random_seed() -> u64 {
    use std::hash::{BuildHasher as _, RandomState};
    RandomState::new().hash_one(std::process::id())
}

/// Replaces a branch, such as `etcd@3.5`, with its newest release. An unknown branch is a usage error.
pub fn exact_spec(spec: &str) -> anyhow::Result<String> {
    install::exact_spec(spec).map_err(|error| usage(format!("{spec}: {error}")))
}

pub fn resolve(spec: &str, without: &[String]) -> anyhow::Result<Subject> {
    scenarios::stores::Without::of_names(without)
        .map_err(|error| usage(format!("--without: {error}")))?;
    subject::resolve(spec, without, &mut |line| errln!("{line}")).map_err(|error| {
        if error.is_usage() {
            usage(format!("--store: {error}"))
        } else if error.is_crash() {
            store_error(Exit::Violated, error.to_string())
        } else {
            error.into()
        }
    })
}

pub fn runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    Ok(crate::system::runtime(2)?)
}

pub fn typed_time(time: Duration) -> String {
    format!("--for={}", humantime::format_duration(time)).replace(' ', "")
}

pub fn typed_etcd_args(flags: &[String]) -> impl Iterator<Item = String> {
    flags.iter().map(|flag| format!("--etcd-arg={flag}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cell_runs_with_any_number_of_jobs() {
        let out = Path::new(".");
        for jobs in [Jobs::These(1), Jobs::These(3), Jobs::AsFit] {
            let mut seen = Vec::new();
            let done = |number, result| {
                seen.push(result);
                Ok((number < 10).then_some(number + 10))
            };
            run(jobs, out, 0..5, |number| Ok(*number), done).unwrap();
            seen.sort_unstable();
            assert_eq!(seen, [0, 1, 2, 3, 4, 10, 11, 12, 13, 14], "{jobs:?}");
        }
        let failed = run(
            Jobs::These(2),
            out,
            0..,
            |number| Ok(*number),
            |_, number| {
                anyhow::ensure!(number < 10, "ten");
                Ok(None)
            },
        );
        assert_eq!(failed.unwrap_err().to_string(), "ten");
    }
}
