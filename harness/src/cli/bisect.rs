//! `gauntlet bisect`.

use std::path::{Path, PathBuf};

use checker::verdict::Exit;
use install::{Options, Wanted};
use runner::system::console::outln;
use runner::system::usage::usage;
use search::triage::bisect::{BisectResult, Bisection, Test, bisect_stored};
use search::triage::rerun::Rerun;
use semver::Version;

use super::rerun::StoredRunArgs;
use crate::cli::conclusion::{Conclusion, Coverage};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet bisect defrag-snapshot --from 3.5.0 --to 3.5.37
  gauntlet bisect auth-txn-read --from 3.6 --to 3.7
  gauntlet bisect artifact.zip --from 3.6.0 --to 3.6
  gauntlet bisect hunt/finds/NAME/requests.jsonl --from 3.6.0 --to 3.6

Runs the scenario on the --from and --to releases. If only one of them violates a guarantee, bisect installs \
releases in between and reports the first that behaves like --to. One violation marks a release as affected. A \
release that passes is rerun, up to --runs times, until a missed violation is unlikely. The result states that chance. A \
release that cannot be installed is skipped and listed in the result.

Releases are ordered by version. Branches get their fixes separately, so bisect each of them.

Exit codes: 0 a release was found, 4 both ends behave alike or the scenario cannot run.";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// A scenario name (see `gauntlet list`), a scenario file, the requests.jsonl of a hunt's finding, or a failed run
    /// or artifact as for `gauntlet reproduce`.
    scenario: String,
    /// The older release, for example 3.5.0, or 3.5 for the newest patch of that branch.
    #[arg(long, value_name = "VERSION")]
    from: Wanted,
    /// The newer release.
    #[arg(long, value_name = "VERSION")]
    to: Wanted,
    /// Maximum number of runs per release.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    runs: u64,
    /// Seed of the first run on each release [default: 1].
    #[arg(long)]
    seed: Option<u64>,
    #[command(flatten)]
    stored: StoredRunArgs,
    /// Parent directory for run directories.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
    /// Print only JSON on standard output, as one object.
    #[arg(long)]
    json: bool,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    let test = read_test(args)?;
    let options = Options::from_env()?;
    let older = args.from.release(&options)?;
    let newer = args.to.release(&options)?;
    if older >= newer {
        return Err(usage(format!(
            "--from {older} --to {newer}: --from must be the older release"
        )));
    }
    let Some(result) = bisect(args, test, &options, [&older, &newer])? else {
        return Ok(Conclusion::failure(Exit::NothingRan));
    };
    if args.json {
        outln!("{}", serde_json::to_string(&result)?);
    } else {
        outln!("{}", result.text());
    }
    let releases = &result.releases;
    let tested = releases.iter().filter(|t| t.passed_over.is_none());
    let coverage = Coverage::some_of(tested.count(), releases.len(), "release(s) tried");
    Ok(Conclusion::new(Exit::of(result.exit), coverage).already_stated())
}

/// Reads the scenario or the requests. Returns `None` if the argument is a stored run instead.
fn read_test(args: &Args) -> anyhow::Result<Option<Test>> {
    let path = Path::new(&args.scenario);
    let is_test_file = path
        .extension()
        .is_some_and(|end| end == "toml" || end == "jsonl");
    match Test::named(&args.scenario, super::scenario) {
        Err(_) if path.exists() && (!is_test_file || path.ends_with("plan.toml")) => {
            match args.seed {
                Some(_) => Err(usage(
                    "--seed: a stored run has its own seed; omit the flag",
                )),
                None => Ok(None),
            }
        }
        Ok(_) if args.stored.run.is_some() || !args.stored.allow_command.is_empty() => Err(usage(
            "--run and --allow-command apply only to a stored run; omit them",
        )),
        test => test.map(Some),
    }
}

/// Bisects with the test or else the stored run. Returns `None` if there is no run to repeat.
fn bisect(
    args: &Args,
    test: Option<Test>,
    options: &Options,
    ends: [&Version; 2],
) -> anyhow::Result<Option<BisectResult>> {
    let print = |row: &str| {
        if !args.json {
            outln!("{row}");
        }
    };
    if let Some(test) = test {
        let bisection = Bisection {
            name: &args.scenario,
            test,
            runs: args.runs,
            seed: args.seed.unwrap_or(1),
            out: &args.out,
        };
        return bisection.run(options, ends, print).map(Some);
    }
    let rerun = Rerun {
        path: Path::new(&args.scenario),
        store: None,
        anyway: true,
        allowed: &args.stored.allow_command,
        out: &args.out,
    };
    let original = rerun.load(args.stored.run.as_deref())?;
    original
        .map(|original| bisect_stored(&rerun, &original, args.runs, options, ends, print))
        .transpose()
}
