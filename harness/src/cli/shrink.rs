//! `gauntlet shrink`.

use std::time::Duration;

use checker::verdict::Exit;
use clap::Args as ClapArgs;
use runner::campaign::Jobs;
use runner::system::console::{errln, outln};
use search::triage::shrink::{ReferenceStores, shrink};

use super::KnownBugs;
use super::rerun::RerunArgs;
use super::run::duration;
use crate::cli::conclusion::{Conclusion, Coverage};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet shrink runs/latest-violated
  gauntlet shrink report.html --for 30m --jobs 4

Searches for the smallest plan that repeatedly has the same failure: first fewer steps, then fewer clients \
and members, then less time. The plan must pass on a build that passes the original. Without such a build, it keeps \
all that its expectations and limits may depend on. Finally, each remaining kind of fault is removed in turn to \
measure its effect.

If the failure needs delays, they are narrowed to a few source lines. Writes README.md, a page about the \
run's headline to paste into an issue. Also writes reproduce.sh, which needs only etcd, bash and curl, if that script has reproduced the failure.

Exit codes: 0 a plan was found and its run directory is printed, 1 the violation did not reproduce, 2 stopped \
by Ctrl-C or SIGTERM (the smallest plan so far is kept and printed), or no time was left for the search.";

#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    #[command(flatten)]
    again: RerunArgs,
    /// A build without the bug, on which the smaller plan must pass [default: the comparison's base, or an installed
    /// release with the fix].
    #[arg(long, value_name = "STORE")]
    against: Option<String>,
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
    let Some(original) = args.again.load()? else {
        return Ok(Conclusion::failure(Exit::NothingRan));
    };
    let Some(ready) = args.again.rerun().prepare_plan(&original)? else {
        return Ok(Conclusion::failure(Exit::NothingRan));
    };
    let print = |line: &str| {
        if args.json {
            errln!("{line}")
        } else {
            outln!("{line}")
        }
    };
    let stores = ReferenceStores {
        against: args.against.as_deref(),
        base: original.base_store.as_deref(),
        allowed: args.again.rerun().allowed,
    };
    let shrunk = shrink(
        ready,
        &original.outcome,
        &original.target,
        stores,
        args.time,
        args.jobs,
        &print,
    )?;
    if args.json {
        outln!("{}", serde_json::to_string(&shrunk)?);
    }
    let reproduced = "run(s) of the original plan that reproduced the violation";
    let coverage = Coverage::some(shrunk.original.reproduced, reproduced);
    Ok(Conclusion::new(Exit::of(shrunk.exit), coverage).already_stated())
}
