//! `gauntlet ci`: runs a suite of scenarios, or compares two builds, in a CI pipeline.

mod against;
mod publish;

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use checker::verdict::Exit;
use clap::ValueEnum;
use reports::suite::{self, Control, Problem, Scope, Store, Suite};
use runner::campaign::exit_code::exit_of;
use runner::campaign::shard::Shard;
use runner::campaign::suite::{Extra, ProgressDisplay, SuiteOptions, Work, store as store_summary};
use runner::campaign::upload::Uploader;
use runner::campaign::withheld::PrivateDirs;
use runner::campaign::{Jobs, create_output_dir, random_seed, resolve};
use runner::subject::{EMBEDDED, Subject};
use runner::system::console::causes;
use runner::system::usage::usage;
use runner::system::{output, signals};
use scenarios::combination::Combination;
use scenarios::overlaps::is_overlap;
use scenarios::plan::StoreKind;
use scenarios::workloads::is_workload;
use scenarios::{Scenario, smoke};
use search::hunter::find::HuntFinding;
use search::hunter::schedule::{By, HuntOptions};

use self::publish::JobFiles;
use super::combination::{CombinationArgs, crashes_at_stages};
use super::run::{EtcdArgs, duration};
use super::{KnownBugs, hunt};
use crate::cli::conclusion::Conclusion;

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet ci --store bin/etcd --against etcd@3.7.5 --for 10m
  gauntlet ci --suite smoke --store bin/etcd
  gauntlet ci --suite full --store etcd@3.5.37 --store etcd@3.7.5
  gauntlet ci --suite explore --store etcd@3.7.5+gofail
  gauntlet ci --suite nightly --store etcd@3.6.17 --for 3h --out \"$ARTIFACTS\"
  gauntlet ci steady mine/*.toml --store bin/etcd --runs 5
  gauntlet ci --suite full --store cmd-file:mine.toml --known mine-known.toml --shard 2/4

Exit codes: 0 the results match the known-bug list (`gauntlet list --bugs`), 1 a new violation or an expected \
bug that did not reproduce, 2 inconclusive, interrupted, or reduced by the machine, 3 a cluster did not recover, 4 nothing ran on a \
store (with --strict: a scenario was skipped), 70 gauntlet or an upload failed. A violation fails the suite \
even if later runs pass.

With --against: 0 no regression, 1 the build is worse than the base, 2 a violation is unconfirmed or too little \
was compared, 4 nothing could be compared. Bugs that both builds have are not reported. Harmless changes are \
listed, and fail only with --strict. The --known file can accept differences with [[accept]]. docs/comparing.md \
describes the comparison.

docs/ci-systems.md has examples for GitHub, Prow, GitLab and Jenkins.";

#[derive(Debug, clap::Args)]
#[command(
    mut_arg("nemesis", |arg| arg.help("With --suite explore: run only these nemeses, each by itself").conflicts_with("scenarios")),
    mut_arg("workload", |arg| arg.help("With --suite explore: run only these workloads").conflicts_with("scenarios"))
)]
pub(super) struct Args {
    /// Scenario names or files to run instead of a suite.
    #[arg(conflicts_with = "suite")]
    scenarios: Vec<String>,
    /// The suite to run.
    #[arg(long, value_enum, default_value = "smoke")]
    suite: SuiteName,
    #[command(flatten)]
    combination: CombinationArgs,
    /// A store to test, as for `gauntlet run`. May be repeated.
    #[arg(long, default_value = EMBEDDED)]
    pub(super) store: Vec<String>,
    /// Compare --store with this base build, and report only what differs. With --for, the remaining time is spent
    /// on the scenarios that are most likely to exercise the changed lines.
    #[arg(long, value_name = "STORE", requires = "store")]
    against: Option<String>,
    #[command(flatten)]
    etcd: EtcdArgs,
    /// Number of runs of each scenario on each store [default: 1; nightly: 10].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    runs: Option<u64>,
    /// Keep running with new seeds for this long, for example 3h. Every scenario runs at least once.
    #[arg(long = "for", value_name = "TIME", value_parser = duration, conflicts_with = "runs")]
    time: Option<Duration>,
    /// Number of parallel runs, or auto for as many as the CPUs can sustain.
    #[arg(long, default_value = "auto")]
    pub(super) jobs: Jobs,
    /// Run one part of the suite, for example 2/4 on the second of four machines. auto/4 reads the CI job's index.
    #[arg(long, value_name = "I/N")]
    pub(super) shard: Option<Shard>,
    #[command(flatten)]
    upload: super::upload::Args,
    /// Exit with 4 if a scenario could not run here. With --against, also fail on harmless changes.
    #[arg(long)]
    strict: bool,
    /// Let the job pass although this machine denies something that it needs, such as ptrace or FUSE, or although a
    /// shard ran nothing on one of its stores.
    #[arg(long)]
    allow_reduced: bool,
    /// Seed of the first run; later runs count up from it [default: random].
    #[arg(long)]
    seed: Option<u64>,
    /// Plant a known bug in the scenarios that reproduce it and in every combination of a nemesis and a workload, to verify that the pipeline fails.
    #[arg(long, value_name = "ID")]
    bug: Option<String>,
    /// Directory for results.json, for failed and inconclusive runs, and for one run of each known bug.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
    /// Declare that --out is never published, so that it may hold requests that crash a cluster, and passwords in --store.
    #[arg(long)]
    private_out: bool,
    /// The name under which the pipeline offers --out for download, for the `gauntlet reproduce` command in summaries
    /// and reports [default: --out].
    #[arg(long, value_name = "NAME")]
    artifact: Option<PathBuf>,
    /// Print results.json instead of the summary.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    known: KnownBugs,
}

impl Args {
    /// The directories for generated requests, unless `--out` may hold them.
    fn private_dirs(&self) -> anyhow::Result<Option<PrivateDirs>> {
        if self.private_out {
            return Ok(None);
        }
        let dirs = PrivateDirs::create().map_err(|error| usage(causes(&error)))?;
        Ok(Some(dirs))
    }
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    // Even the results of a job that fails to start name its stores.
    let mut published = args
        .store
        .iter()
        .chain(&args.against)
        .chain(&args.etcd.etcd_args);
    if !args.private_out && published.any(|text| deploy::secrets::has_literal_password(text)) {
        return Err(usage(
            "--store, --against or --etcd-arg has a password, which the job's output would show: write {env.NAME} in a command, or \
             pass --private-out",
        ));
    }
    let suite = empty_suite(args, SystemTime::now());
    let mut files = JobFiles::new(args, suite.clone());
    run_job(args, suite, &mut files).inspect_err(|error| files.save_error(error))
}

fn run_job(args: &Args, suite: Suite, files: &mut JobFiles<'_>) -> anyhow::Result<Conclusion> {
    let start = files.start;
    let mut uploader = Uploader::new(&args.upload.options(), args.shard)?;
    let out_dir = create_output_dir(&args.out)?;
    reports::artifact::offer(&out_dir, args.artifact.as_deref());
    output::check_in(&args.out, &publish::REPORT_FILES)?;
    let hunts =
        args.scenarios.is_empty() && args.suite == SuiteName::Nightly && args.against.is_none();
    if hunts {
        output::check_in(&args.out.join("hunt"), &hunt::STATE_FILES)?;
    }
    files.save(&suite);
    args.known.read()?;
    if !args.combination.is_empty() && args.suite != SuiteName::Explore {
        return Err(usage(
            "--nemesis and --workload select a part of the suite explore; add --suite explore",
        ));
    }
    if let Some(base) = &args.against {
        return against::main(args, base, suite, &out_dir, files, uploader);
    }
    let subjects = args
        .store
        .iter()
        .map(|spec| resolve(spec, &[])?.with_etcd_args(&args.etcd.etcd_args))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let mut scenarios = super::scenarios(&args.scenarios)?;
    if scenarios.is_empty() {
        scenarios = args.suite.scenarios_for(&subjects);
        scenarios.extend(args.suite.combinations(&args.combination)?);
        if args.suite == SuiteName::Nightly {
            scenarios.extend_from_slice(scenarios::large_scenarios());
        }
    }
    let generates_requests = hunts || scenarios.iter().any(|scenario| scenario.generates_requests);
    let private = if generates_requests {
        args.private_dirs()?
    } else {
        None
    };
    // The hunt gets the last third of the time.
    let of_suite = |time: Duration| if hunts { time * 2 / 3 } else { time };
    let has_default_runs = args.runs.is_none() && args.time.is_none();
    let extra = match args.suite {
        SuiteName::Full if has_default_runs => Extra::CoverStages,
        SuiteName::Smoke if has_default_runs => Extra::RepeatStorms,
        SuiteName::Explore | SuiteName::Nightly => Extra::VaryCombinations,
        SuiteName::Smoke | SuiteName::Full => Extra::Nothing,
    };
    let mut work = Work {
        options: SuiteOptions {
            runs: args.runs.unwrap_or_else(|| args.suite.runs()),
            extra,
            jobs: args.jobs,
            shard: args.shard,
            bug: args.bug.as_deref(),
            long_ms: args.suite.long_ms(),
        },
        subjects: &subjects,
        scenarios: &scenarios,
        until: args.time.map(|time| start + of_suite(time)),
        first_seed: args.seed.unwrap_or_else(random_seed),
        out: &out_dir,
        private: private.as_ref(),
        board: ProgressDisplay::default(),
        uploader: &mut uploader,
        suite: Suite {
            stores: subjects.iter().map(store_summary).collect(),
            scope: Some(scope(args, scenarios.len() * subjects.len())),
            ..suite
        },
    };
    let _held = signals::held();
    let result = work.run(&mut |suite| files.save(suite));
    let mut suite = work.suite;
    files.save(&suite);
    result?;
    if hunts && suite.ended.is_none() {
        add_hunt(args, &out_dir, private, &mut uploader, &mut suite, files);
        files.save(&suite);
    }
    suite.took_ms = millis(start.elapsed());
    if let Err(error) = uploader.finish() {
        let problem = Problem::new(Exit::HarnessFault, "upload", &causes(&error));
        suite.problems.push(problem);
    }
    files.publish(suite)
}

/// A suite result without runs, whose stores are not resolved yet.
fn empty_suite(args: &Args, began: SystemTime) -> Suite {
    let name = if args.scenarios.is_empty() {
        format!("{:?}", args.suite).to_lowercase()
    } else {
        args.scenarios.join(" ")
    };
    let store = |spec: &String| Store {
        spec: spec.clone(),
        name: spec.clone(),
        short: spec.clone(),
        ..Store::default()
    };
    Suite {
        major: suite::MAJOR,
        minor: suite::MINOR,
        build: runner::BUILD.into(),
        suite: match args.shard {
            Some(Shard { part, parts }) => format!("{name} {part}/{parts}"),
            None => name,
        },
        began: humantime::format_rfc3339_seconds(began).to_string(),
        took_ms: 0,
        exit: 0,
        control: Control::default(),
        stores: args.store.iter().chain(&args.against).map(store).collect(),
        cells: Vec::new(),
        ended: None,
        finds: Vec::new(),
        find_dirs: Vec::new(),
        hunt: None,
        scope: Some(scope(args, 0)),
        problems: Vec::new(),
    }
}

fn scope(args: &Args, cells: usize) -> Scope {
    let shard = args.shard;
    let artifact = args.artifact.as_ref().unwrap_or(&args.out);
    Scope {
        shard: shard.map(|shard| format!("{}/{}", shard.part, shard.parts)),
        cells,
        time_ms: args.time.map(millis),
        strict: args.strict,
        allow_reduced: args.allow_reduced,
        artifact: Some(artifact.display().to_string()),
    }
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Runs the nightly hunt and adds its result to the suite. If the hunt fails or stops early, the suite fails, but its
/// other results are kept.
fn add_hunt(
    args: &Args,
    out: &Path,
    private: Option<PrivateDirs>,
    uploader: &mut Uploader,
    suite: &mut Suite,
    files: &mut JobFiles<'_>,
) {
    let time = args.time.map_or(HUNT, |time| time / 3);
    let options = HuntOptions {
        private,
        stores: args.store.clone(),
        etcd_args: args.etcd.etcd_args.clone(),
        time,
        out: out.join("hunt"),
        seed: None,
        jobs: args.jobs,
        by: By::ALL.to_vec(),
        forget: Vec::new(),
        bug: None,
        shard: args.shard,
        shrink_known: false,
    };
    let mut save = |findings| {
        set_findings(suite, findings);
        files.save(suite);
    };
    let summary = match hunt::hunt(&options, hunt::KnownFindings::Discard, uploader, &mut save) {
        Ok(summary) => summary,
        Err(error) => {
            let message = format!("The hunt failed: {}", causes(&error));
            let problem = Problem::new(exit_of(&error), "hunt", &message);
            return suite.problems.push(problem);
        }
    };
    set_findings(suite, summary.new);
    let exit = summary.conclusion.exit();
    if !summary.open.is_empty() {
        let describe = |text: &String| Problem::new(Exit::Inconclusive, "hunt", text);
        suite.problems.extend(summary.open.iter().map(describe));
    } else if !matches!(exit, Exit::Holds | Exit::Violated) {
        let message = format!(
            "The hunt tested nothing or stopped early, after {}",
            summary.covered
        );
        suite.problems.push(Problem::new(exit, "hunt", &message));
    }
    suite.hunt = Some(summary.covered);
}

fn set_findings(suite: &mut Suite, findings: Vec<HuntFinding>) {
    (suite.find_dirs, suite.finds) = findings
        .into_iter()
        .map(|finding| (format!("hunt/finds/{}", finding.name), finding.title))
        .unzip();
}

/// How long the nightly suite hunts.
const HUNT: Duration = Duration::from_secs(600);

const LONG_MS: u64 = 180_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum SuiteName {
    /// For every change; takes about five minutes on two cores.
    Smoke,
    /// Every scenario except the slowest, states-* and overlap-*, and a crash at each stage.
    Full,
    /// Every nemesis under every workload.
    Explore,
    /// All of full and explore and the slowest scenarios, repeatedly, with long runs of those whose faults can repeat, and a hunt for unknown bugs.
    Nightly,
}

pub(super) fn is_suite(name: &str) -> bool {
    SuiteName::from_str(name, true).is_ok()
}

impl SuiteName {
    /// The suite's scenarios from the library.
    fn scenarios(self) -> Vec<Scenario> {
        let all = scenarios::library().iter();
        let has = |scenario: &&Scenario| match self {
            Self::Smoke => smoke::contains(&scenario.name),
            // `recovery` has their events.
            _ if is_workload(scenario) => false,
            // The storms find more races.
            _ if is_overlap(scenario) => false,
            Self::Full => !scenarios::SLOW.contains(&scenario.name.as_str()),
            Self::Explore => false,
            Self::Nightly => true,
        };
        all.filter(has).cloned().collect()
    }

    /// The suite's scenarios that combine a nemesis with a workload.
    fn combinations(self, selection: &CombinationArgs) -> Result<Vec<Scenario>, scenarios::Error> {
        let combinations = match self {
            Self::Smoke => Vec::new(),
            Self::Full => crashes_at_stages(),
            Self::Explore | Self::Nightly => selection.grid(),
        };
        combinations.iter().map(Combination::scenario).collect()
    }

    /// Like [`Self::scenarios`], but `smoke` does not look for etcd's fixed bugs in other stores.
    fn scenarios_for(self, subjects: &[Subject]) -> Vec<Scenario> {
        let is_other = |subject: &Subject| {
            subject.pin.kind == StoreKind::Command && subject.pin.wrapped_etcd.is_empty()
        };
        let mut scenarios = self.scenarios();
        if self == Self::Smoke && subjects.iter().all(is_other) {
            scenarios.retain(|scenario| !smoke::is_added(&scenario.name));
        }
        scenarios
    }

    /// The default number of runs per scenario.
    fn runs(self) -> u64 {
        match self {
            Self::Smoke | Self::Full | Self::Explore => 1,
            Self::Nightly => 10,
        }
    }

    /// The traffic duration for every tenth run of a scenario whose faults can repeat. `None` keeps the scenario's own.
    fn long_ms(self) -> Option<u64> {
        (self == Self::Nightly).then_some(LONG_MS)
    }
}

/// The name of each suite, with its scenarios.
#[cfg(test)]
pub(super) fn suites() -> [(&'static str, Vec<Scenario>); 3] {
    [
        ("smoke", SuiteName::Smoke.scenarios()),
        ("full", SuiteName::Full.scenarios()),
        (
            "nightly",
            [
                &SuiteName::Nightly.scenarios()[..],
                scenarios::large_scenarios(),
            ]
            .concat(),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smoke_has_its_core_the_storms_and_the_scenarios_of_each_fixed_data_bug() {
        use scenarios::bugs::{NEWEST, Severity, record};
        let newest = NEWEST.last().unwrap();
        let mut expected: std::collections::BTreeSet<_> = record()
            .iter()
            .filter(|bug| bug.severity == Severity::Data && !bug.releases.affects(newest))
            .flat_map(|bug| bug.scenarios.iter().map(String::as_str))
            .collect();
        assert!(expected.contains("auth-txn-read"));
        expected.extend(smoke::CORE);
        let names = scenarios::library().iter().map(|all| all.name.as_str());
        expected.extend(names.filter(|name| name.starts_with("storm-")));
        let suite = SuiteName::Smoke.scenarios();
        assert_eq!(
            expected,
            suite
                .iter()
                .map(|scenario| scenario.name.as_str())
                .collect()
        );
        for scenario in &suite {
            let cluster = scenarios::plan(scenario, 1, &Default::default())
                .unwrap()
                .cluster;
            let needs_root =
                cluster.disk.is_some() || cluster.network == scenarios::plan::Network::Namespaces;
            assert!(!needs_root, "{}", scenario.name);
        }
    }

    /// The issues are those of `Regression()` in etcd's `tests/robustness/scenarios/scenarios.go`.
    #[test]
    fn the_suite_that_replaces_etcds_regression_tests_has_a_scenario_for_each() {
        let page = include_str!("../../../../docs/etcd-robustness.md");
        let (_, row) = page.split_once("TestRobustnessRegression` | ").unwrap();
        let command = row.split('`').nth(1).unwrap();
        let (_, rest) = command.split_once("--suite ").unwrap();
        let suite = SuiteName::from_str(rest.split(' ').next().unwrap(), false).unwrap();
        let names: Vec<_> = suite
            .scenarios()
            .into_iter()
            .map(|scenario| scenario.name)
            .collect();
        for id in [
            "13766", "14370", "14685", "15220", "15271", "17529", "17780", "18089", "19179",
            "20221",
        ] {
            let bug = scenarios::bugs::find(id).unwrap();
            assert!(
                bug.scenarios.iter().any(|name| names.contains(name)),
                "{id}"
            );
        }
    }

    #[test]
    fn smoke_reproduces_the_bugs_of_the_readme_on_both_stores() {
        for id in ["14685", "14571"] {
            let bug = scenarios::bugs::find(id).unwrap();
            for names in [&bug.scenarios[..], bug.switched_on()] {
                assert!(names.iter().any(|name| smoke::contains(name)), "{id}");
            }
        }
    }
}
