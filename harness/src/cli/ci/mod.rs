//! `gauntlet ci`: one command that guards a pipeline.

mod work;

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context as _;
use clap::ValueEnum;
use reports::suite::{self, Control, Suite, github};
use scenarios::Scenario;

use super::campaign::{Jobs, drawn_seed, made};
use super::run::duration;
use super::shard::Shard;
use super::{KnownBugs, hunt, resolve};
use crate::conclusion::{Conclusion, Coverage};
use crate::console::{out, outln};
use crate::run_dir::write_whole;
use crate::signals;
use crate::subject::EMBEDDED;
use work::{Board, Work};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet ci --suite smoke --store bin/etcd
  gauntlet ci --suite full --store etcd@3.5.37 --store etcd@3.7.4
  gauntlet ci --suite nightly --store etcd@3.6.17 --for 3h --out \"$ARTIFACTS\"
  gauntlet ci steady mine/*.toml --store bin/etcd --runs 5
  gauntlet ci --suite full --store cmd-file:mine.toml --known mine-known.toml --shard 2/4

Exit code 0: all is as the record of bugs says of these releases (`gauntlet list --bugs`): known
bugs showed, and nothing else. 1: something is new. 2: a scenario decided nothing. 3: a cluster
did not recover. 4: nothing ran, or, with --strict, not everything. 70: the harness failed, or did
not catch the bug that it plants each time to prove that it can. A run that violates a guarantee
counts, whatever later runs do.

docs/ci.md has this for GitHub, Prow, GitLab and Jenkins.";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Scenarios by name or by the path of a file, instead of a suite.
    #[arg(conflicts_with = "suite")]
    scenarios: Vec<String>,
    /// What to run: smoke (a minute), full (every scenario but lease-checkpoints), nightly (every scenario ten times, one
    /// of them for minutes, and a hunt for unknown bugs).
    #[arg(long, value_enum, default_value = "smoke")]
    suite: Choice,
    /// A store, as of `gauntlet run`. May be repeated.
    #[arg(long, default_value = EMBEDDED)]
    pub(super) store: Vec<String>,
    /// Number of runs of each scenario on each store [default: 1; nightly: 10].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    runs: Option<u64>,
    /// Go on with further seeds for this time, for example 3h. Every scenario runs once at least.
    #[arg(long = "for", value_name = "TIME", value_parser = duration, conflicts_with = "runs")]
    time: Option<Duration>,
    /// Number of runs at the same time; auto: as many as the processors have time for.
    #[arg(long, default_value = "auto")]
    pub(super) jobs: Jobs,
    /// Run this part of the suite only, for example 2/4 on the second of four machines; auto/4: the part that the
    /// system says which started them.
    #[arg(long, value_name = "I/N")]
    pub(super) shard: Option<Shard>,
    /// Put the directory of each run in which something is new there, as a .tar.gz.
    #[arg(long, value_name = "URL")]
    pub(super) upload: Option<String>,
    /// Exit with 4 where a scenario could not run here.
    #[arg(long)]
    strict: bool,
    /// The first run's seed; the next runs count up from it. Drawn when not given.
    #[arg(long)]
    seed: Option<u64>,
    /// Plant a known bug in the stores, in the scenarios that show it: to see the pipeline fail.
    #[arg(long, value_name = "ID")]
    bug: Option<String>,
    /// Directory for results.json, and for the runs in which something is new.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
    #[command(flatten)]
    known: KnownBugs,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    let (began, start) = (SystemTime::now(), Instant::now());
    signals::heed();
    args.known.read()?;
    let out_dir = made(&args.out)?;
    let subjects = args.store.iter().map(|spec| resolve(spec, &[]));
    let subjects = subjects.collect::<anyhow::Result<Vec<_>>>()?;
    let mut scenarios = super::scenarios(&args.scenarios)?;
    let mut name = args.scenarios.join(" ");
    if scenarios.is_empty() {
        name = format!("{:?}", args.suite).to_lowercase();
        scenarios = args.suite.scenarios();
    }
    // The rest is for the hunt.
    let hunts = args.scenarios.is_empty() && args.suite == Choice::Nightly;
    let of_suite = |time: Duration| if hunts { time * 2 / 3 } else { time };
    let mut work = Work {
        args,
        subjects: &subjects,
        scenarios: &scenarios,
        until: args.time.map(|time| start + of_suite(time)),
        first_seed: args.seed.unwrap_or_else(drawn_seed),
        out: &out_dir,
        board: Board::new(),
        suite: Suite {
            major: suite::MAJOR,
            minor: 0,
            build: crate::BUILD.into(),
            suite: match args.shard {
                Some(Shard { part, parts }) => format!("{name} {part}/{parts}"),
                None => name,
            },
            began: humantime::format_rfc3339_seconds(began).to_string(),
            took_ms: 0,
            exit: 0,
            control: Control::default(),
            stores: subjects.iter().map(work::store).collect(),
            cells: Vec::new(),
            ended: None,
            finds: Vec::new(),
        },
    };
    let _held = signals::held();
    work.run()?;
    let mut finished = work.suite;
    if hunts && finished.ended.is_none() {
        let time = args.time.map_or(HUNT, |time| time / 3);
        let (stores, upload, out) = (
            args.store.clone(),
            args.upload.clone(),
            out_dir.join("hunt"),
        );
        let hunt = hunt::Args::of_suite(stores, args.jobs, args.shard, upload, out, time);
        finished.finds = hunt::hunt(&hunt)?.new;
    }
    finished.took_ms = u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX);
    let cells = &finished.cells;
    let ran = cells
        .iter()
        .filter(|cell| cell.outcome != suite::Outcome::NotRun);
    let scenarios = Coverage::some_of(ran.count(), cells.len(), "scenario(s)");
    let conclusion = Conclusion::new(finished.exit_code(args.strict), scenarios);
    finished.exit = conclusion.exit().code();
    write(&finished, &args.out)?;
    let place = args.out.display().to_string();
    out(format_args!("{}", suite::text(&finished, &place)));
    Ok(conclusion)
}

/// Writes what pipelines pick up.
fn write(suite: &Suite, out: &Path) -> anyhow::Result<()> {
    let results = serde_json::to_vec_pretty(suite)?;
    write_whole(&out.join("results.json"), &results)?;
    write_whole(&out.join(suite::JUNIT_FILE), suite::junit(suite).as_bytes())?;
    write_whole(&out.join("index.html"), suite::html(suite).as_bytes())?;
    if let Some(path) = std::env::var_os("GITHUB_STEP_SUMMARY") {
        let file = File::options().append(true).create(true).open(&path);
        file.and_then(|mut file| file.write_all(github::summary(suite).as_bytes()))
            .with_context(|| format!("GITHUB_STEP_SUMMARY: {}", Path::new(&path).display()))?;
    }
    if std::env::var_os("GITHUB_ACTIONS").is_some() {
        for line in github::annotations(suite) {
            outln!("{line}");
        }
    }
    Ok(())
}

/// The scenarios of `smoke`: one of each kind of fault that stock binaries and most machines allow.
const SMOKE: [&str; 6] = [
    "steady",
    "random-kills",
    "partitions",
    "defrag-crash",
    "auth-stale-permissions",
    "watch-progress",
];

/// Scenarios that take minutes, while all others together take two: the nightly suite has them.
const SLOW: [&str; 1] = ["lease-checkpoints"];

/// How long the nightly suite hunts.
const HUNT: Duration = Duration::from_secs(600);

/// How long traffic takes in a long run.
const LONG_MS: u64 = 180_000;

/// A suite.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Choice {
    /// For every change: a minute at most.
    Smoke,
    /// Every scenario, but for those that take minutes.
    Full,
    /// Every scenario, again and again, and for minutes where its faults can go on.
    Nightly,
}

impl Choice {
    fn scenarios(self) -> Vec<Scenario> {
        let all = scenarios::library().iter();
        let has = |one: &&Scenario| match self {
            Self::Smoke => SMOKE.contains(&one.name.as_str()),
            Self::Full => !SLOW.contains(&one.name.as_str()),
            Self::Nightly => true,
        };
        all.filter(has).cloned().collect()
    }

    /// Runs of each scenario, where nobody says how many.
    fn runs(self) -> u64 {
        match self {
            Self::Smoke | Self::Full => 1,
            Self::Nightly => 10,
        }
    }

    /// How long traffic takes in every tenth run of a scenario whose faults can go on; as the scenario has it
    /// where there is nothing here.
    fn long_ms(self) -> Option<u64> {
        (self == Self::Nightly).then_some(LONG_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_smoked_is_there() {
        assert_eq!(Choice::Smoke.scenarios().len(), SMOKE.len());
    }
}
