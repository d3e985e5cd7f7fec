//! `gauntlet shrink`.

use std::time::Duration;

use checker::verdict::Exit;
use clap::Args as ClapArgs;
use runner::campaign::Jobs;
use runner::system::console::{errln, outln};
use triage::shrink::shrink_with;

use super::KnownBugs;
use super::rerun::RerunArgs;
use super::run::duration;
use crate::cli::conclusion::{Conclusion, Coverage};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet shrink runs/latest-violated
  gauntlet shrink report.html --for 30m --jobs 4

Searches for the smallest plan that still violates the same guarantee: first fewer steps and clients, then \
fewer members, then less time. Runs are not deterministic, so each candidate is repeated until the result is \
statistically clear. Finally, each remaining fault is removed in turn to measure its effect.

Writes README.md, a page to paste into an issue, and reproduce.sh, which needs only etcd, bash and curl. The \
page states how often that script reproduced the failure.

Exit codes: 0 a plan was found and its run directory is printed, 1 the violation did not reproduce, 2 stopped \
by Ctrl-C or SIGTERM (the smallest plan so far is kept and printed), or no time was left for the search.";

#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    #[command(flatten)]
    again: RerunArgs,
    /// Time limit for the search, the runs of the script and the control runs together.
    #[arg(long = "for", value_name = "TIME", default_value = "15m", value_parser = duration)]
    time: Duration,
    /// Number of parallel runs, or auto for as many as the CPUs can sustain.
    #[arg(long, default_value = "auto")]
    jobs: Jobs,
    /// Print the result as JSON, and the progress on standard error.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    known: KnownBugs,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    args.known.read()?;
    let Some((ready, before)) = args.again.prepare()? else {
        return Ok(Conclusion::failure(Exit::NothingRan));
    };
    let print = |line: &str| {
        if args.json {
            errln!("{line}")
        } else {
            outln!("{line}")
        }
    };
    let shrunk = shrink_with(ready, &before, args.time, args.jobs, &print)?;
    if args.json {
        outln!("{}", serde_json::to_string(&shrunk)?);
    }
    let reproduced = "run(s) of the original plan that reproduced the violation";
    let coverage = Coverage::some(shrunk.original.reproduced, reproduced);
    Ok(Conclusion::new(Exit::of(shrunk.exit), coverage).already_stated())
}
