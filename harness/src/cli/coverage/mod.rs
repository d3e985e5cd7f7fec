//! `gauntlet coverage`: what of etcd's code scenarios reach.

mod tally;

use std::path::{Path, PathBuf};
use std::time::{Instant, SystemTime};

use checker::verdict::Exit;
use failpoints::symbol::Symbols;
use reports::coverage::{html, text};
use scenarios::Scenario;

use super::campaign::{Cell, Jobs, drawn_seed, made, run, tidy};
use super::{KnownBugs, resolve, usage};
use crate::conclusion::{Conclusion, Coverage};
use crate::console::{errln, out};
use crate::install::{self, Block, Store};
use crate::output::{self, OutputKind};
use crate::subject::Subject;
use tally::Tally;

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet coverage --store etcd@3.7.4
  gauntlet coverage steady quota mine.toml --store etcd@3.6.17 --runs 3

The release is built here with Go's own coverage, once, and needs Go. OUT/coverage.html and
OUT/coverage.json have what all members of all runs reached: by package and function, the worst
first, and by scenario.

Exit code 0: measured. 1: measured, and a guarantee was violated in a way that no known bug explains;
the run is kept. 4: nothing ran.

Functions that no member can run, since nothing in the program calls them, do not count.";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Scenarios by name or by the path of a file [default: all].
    scenarios: Vec<String>,
    /// The release of etcd, for example etcd@3.7.4.
    #[arg(long)]
    store: String,
    /// Number of runs of each scenario.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    runs: u64,
    /// Number of runs at the same time; auto: as many as the processors have time for.
    #[arg(long, default_value = "auto")]
    jobs: Jobs,
    /// The first run's seed; the next runs count up from it. Drawn when not given.
    #[arg(long)]
    seed: Option<u64>,
    /// Directory for the page, and for run directories while they are needed.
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
    let out_dir = made(&args.out)?;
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

/// The build of a release that writes what it reached.
fn with_coverage(store: &str) -> anyhow::Result<String> {
    match Store::parse(store) {
        Ok(Store::Release(version)) if version.build.is_empty() => Ok(format!("{store}+cover")),
        Ok(Store::Release(version)) if version.build.as_str() == "cover" => Ok(store.to_owned()),
        Err(error) if store.starts_with("etcd@") => Err(error.into()),
        _ => Err(usage(format!(
            "--store {store}: coverage is measured of a release of etcd, which is built for it: write \
             etcd@VERSION, for example etcd@3.7.4"
        ))),
    }
}

/// Runs every scenario, and takes in what each run reached.
fn measure(
    args: &Args,
    scenarios: &[Scenario],
    subject: &Subject,
    out: &Path,
    tally: &mut Tally,
) -> anyhow::Result<Conclusion> {
    let first = args.seed.unwrap_or_else(drawn_seed);
    let runs = (0..args.runs).flat_map(|number| {
        (0..scenarios.len()).map(move |place| (place, first.wrapping_add(number)))
    });
    let make = |(place, seed): &mut (usize, u64)| {
        let outcome = Cell::new(&scenarios[*place], subject, *seed, out).run()?;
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
        |(place, _), (mut run, blocks)| {
            left -= 1;
            let name = &scenarios[place].name;
            if let Some(blocks) = &blocks {
                tally.add(place, blocks);
                measured += 1;
                errln!("gauntlet: {name} is measured, {left} runs left");
            } else {
                tally.did_not_run(place, run.why.as_deref().unwrap_or("it has no verdict"));
            }
            // What is new stays.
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

/// What the members of a run reached.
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
        assert_eq!(built("etcd@3.7.4").unwrap(), "etcd@3.7.4+cover");
        assert_eq!(built("etcd@3.7.4+cover").unwrap(), "etcd@3.7.4+cover");
        for other in ["etcd@3.7.4+race", "./etcd", "embedded"] {
            let error = built(other).unwrap_err();
            assert!(error.contains("for example etcd@3.7.4"), "{error}");
        }
        assert!(built("etcd@3.7.x").unwrap_err().contains("3.7.x"));
    }
}
