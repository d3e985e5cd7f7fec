//! `gauntlet coverage`: measures which parts of etcd's code the scenarios execute.

use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime};

use checker::verdict::Exit;
use failpoints::symbol::Symbols;
use install::{self, Block, Store};
use reports::coverage::{html, text};
use runner::campaign::coverage::Tally;
use runner::campaign::{Cell, Jobs, create_output_dir, random_seed, resolve, run, tidy};
use runner::subject::Subject;
use runner::system::console::{errln, out};
use runner::system::output;
use runner::system::output::OutputKind;
use runner::system::usage::usage;
use scenarios::Scenario;

use super::KnownBugs;
use crate::cli::conclusion::{Conclusion, Coverage};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet coverage --store etcd@3.7.5
  gauntlet coverage steady quota mine.toml --store etcd@3.6.17 --runs 3

The release is built once from source with Go's coverage instrumentation, so Go is required. OUT/coverage.html \
and OUT/coverage.json combine all members of all runs. They list coverage by package and function, with the \
most uncovered statements first, and by scenario.

Exit codes: 0 coverage was measured, 1 it was measured and a run had a new violation (that run is kept), 4 \
nothing ran.

Functions that the etcd server never calls are not counted.";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Scenario names or files [default: all].
    scenarios: Vec<String>,
    /// The etcd release, for example etcd@3.7.5.
    #[arg(long)]
    store: String,
    /// Number of runs of each scenario.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    runs: u64,
    /// Number of parallel runs, or auto for as many as the CPUs can sustain.
    #[arg(long, default_value = "auto")]
    jobs: Jobs,
    /// Seed of the first run; later runs count up from it [default: random].
    #[arg(long)]
    seed: Option<u64>,
    /// Directory for the coverage report and for temporary run directories.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
    #[command(flatten)]
    known: KnownBugs,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    let (began, start) = (SystemTime::now(), Instant::now());
    args.known.read()?;
    let mut scenarios = super::scenarios(&args.scenarios)?;
    if scenarios.is_empty() {
        scenarios = scenarios::library().to_vec();
    }
    let files = [
        ("coverage.json", OutputKind::Results),
        ("coverage.html", OutputKind::Page),
    ];
    output::check_in(&args.out, &files)?;
    let store = with_coverage(&args.store)?;
    install::coverage_tool()
        .map_err(|missing| usage(format!("coverage is measured by Go's tools: {missing}")))?;
    let out_dir = create_output_dir(&args.out)?;
    let subject = resolve(&store, &[])?;

    let symbols = Symbols::open(&subject.program.binary)?;
    let linked = symbols.names().map(str::to_owned).collect();
    let mut tally = Tally::new(&scenarios, linked);
    let conclusion = measure(args, &scenarios, &subject, &out_dir, &mut tally)?;
    tidy(&out_dir, &scenarios);
    let name = args.store.replace('@', " ").replace("+cover", "");
    let coverage = tally.describe(&name, began, start.elapsed());
    let contents = [serde_json::to_string(&coverage)?, html(&coverage)];
    for ((name, kind), content) in files.into_iter().zip(contents) {
        output::write(&args.out.join(name), kind, content.as_bytes())?;
    }
    let place = args.out.display().to_string();
    out(format_args!("{}", text(&coverage, &place)));
    Ok(conclusion)
}

/// The `--store` value of a release's coverage-instrumented build.
fn with_coverage(store: &str) -> anyhow::Result<String> {
    let store = &runner::campaign::exact_spec(store)?;
    match Store::parse(store) {
        Ok(Store::Release(version)) if version.build.is_empty() => Ok(format!("{store}+cover")),
        Ok(Store::Release(version)) if version.build.as_str() == "cover" => Ok(store.to_owned()),
        Err(error) if store.starts_with("etcd@") => Err(error.into()),
        _ => Err(usage(format!(
            "--store {store}: coverage needs an etcd release that gauntlet can build; pass \
             etcd@VERSION, for example etcd@3.7.5"
        ))),
    }
}

fn measure(
    args: &Args,
    scenarios: &[Scenario],
    subject: &Subject,
    out: &Path,
    tally: &mut Tally,
) -> anyhow::Result<Conclusion> {
    let first = args.seed.unwrap_or_else(random_seed);
    let runs = (0..args.runs).flat_map(|number| {
        (0..scenarios.len()).map(move |index| (index, first.wrapping_add(number)))
    });
    let make = |(index, seed): &mut (usize, u64)| {
        let outcome = Cell::new(&scenarios[*index], subject, *seed, out).run()?;
        let blocks = outcome.dir.as_deref().map(reached).transpose()?;
        anyhow::Ok((outcome, blocks))
    };
    let total = args.runs * scenarios.len() as u64;
    let (mut exit, mut measured, mut left) = (Exit::Holds, 0, total);
    run(
        args.jobs,
        out,
        runs,
        make,
        |(index, _), (mut run, blocks)| {
            left -= 1;
            let name = &scenarios[index].name;
            if let Some(blocks) = &blocks {
                tally.add(index, blocks);
                measured += 1;
                errln!("gauntlet: {name} is measured, {left} runs left");
            } else {
                tally.did_not_run(index, run.why.as_deref().unwrap_or("it has no verdict"));
            }
            // Keep only runs with a new violation.
            match (&run.dir, run.exit()) {
                (Some(dir), Exit::Violated | Exit::Liveness) => {
                    exit = Exit::Violated;
                    let report = dir.join("report.html");
                    errln!(
                        "gauntlet: {name} violated a guarantee, and no known bug explains it: {}",
                        report.display()
                    );
                }
                _ => run.remove()?,
            }
            Ok(None)
        },
    )?;
    let runs = Coverage::some_of(measured, total, "run(s)");
    Ok(Conclusion::new(exit, runs))
}

/// The coverage blocks of all members of a run.
fn reached(run: &Path) -> anyhow::Result<Vec<Block>> {
    let mut dirs = Vec::new();
    for member in std::fs::read_dir(run.join("members"))? {
        let dir = member?.path().join("coverage");
        if dir.is_dir() {
            dirs.push(dir);
        }
    }
    install::reached(&dirs).map_err(anyhow::Error::msg)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_releases_are_built_with_coverage() {
        let built = |store| with_coverage(store).map_err(|error| error.to_string());
        assert_eq!(built("etcd@3.7.5").unwrap(), "etcd@3.7.5+cover");
        assert_eq!(built("etcd@3.7.5+cover").unwrap(), "etcd@3.7.5+cover");
        for other in ["etcd@3.7.5+race", "./etcd", "embedded"] {
            let error = built(other).unwrap_err();
            assert!(error.contains("for example etcd@3.7.5"), "{error}");
        }
        assert!(built("etcd@3.7.x").unwrap_err().contains("3.7.x"));
    }
}
