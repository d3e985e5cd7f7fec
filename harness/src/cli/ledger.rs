//! `gauntlet ledger`.

use std::path::PathBuf;

use runner::campaign::Jobs;
use runner::system::console::outln;
use search::triage::ledger::{Options, measure};

use super::KnownBugs;
use crate::cli::conclusion::{Conclusion, Coverage};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet ledger
  gauntlet ledger --bug 14685 --runs 20
  gauntlet ledger --jobs 8 --page /tmp/ledger.md

For each bug that has a scenario, runs that scenario on the last affected release, the first fixed release and \
the newest release of each branch, if they can be installed. Each finished run is appended to \
OUT/ledger.jsonl, so the same command resumes after an interruption.

Exit codes: 0 every bug reproduced on exactly the releases that the known-bug list names, 1 a bug did not, 2 a \
row is inconclusive.";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Measure only these bugs.
    #[arg(long, value_name = "ID", num_args = 1..)]
    bug: Vec<String>,
    /// Number of runs of each scenario on each release.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    runs: u64,
    /// Number of parallel runs, or auto for as many as the CPUs can sustain.
    #[arg(long, default_value = "auto")]
    jobs: Jobs,
    /// The Markdown report to write.
    #[arg(long, value_name = "FILE", default_value = "LEDGER.md")]
    page: PathBuf,
    /// Directory for ledger.jsonl and for temporary run directories.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
    #[command(flatten)]
    known: KnownBugs,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    args.known.read()?;
    let summary = measure(&Options {
        bugs: &args.bug,
        runs: args.runs,
        jobs: args.jobs,
        out: &args.out,
        page: &args.page,
    })?;
    let (rows, wrong, path) = (summary.rows, summary.wrong, args.page.display());
    outln!("{rows} rows, {wrong} not as recorded; {path}");
    let coverage = Coverage::all_of(summary.decided, rows, "row(s)");
    Ok(Conclusion::new(summary.exit, coverage))
}
