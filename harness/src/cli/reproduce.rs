//! `gauntlet reproduce`.

use checker::verdict::Exit;
use clap::Args as ClapArgs;
use runner::campaign::odds::HitCount;
use runner::campaign::{Jobs, Outcome, run};
use runner::run::progress::Progress;
use runner::system::console::outln;
use triage::rerun::{is_reproduced, verdict_with_guarantees};

use super::KnownBugs;
use super::rerun::RerunArgs;
use crate::cli::conclusion::{Conclusion, Coverage};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet reproduce runs/latest-violated
  gauntlet reproduce runs/latest-violated --attempts 20 --all
  gauntlet reproduce ~/Downloads/report.html

Exit codes: 0 an attempt reached the original verdict with one of the same findings, 1 no attempt did. If the \
original had a new violation, a known bug that violates the same guarantee does not count. A bare plan.toml \
has no verdict, so any violation counts. Real processes are not deterministic: the plan is the same, but the \
interleaving may differ.";

#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    #[command(flatten)]
    again: RerunArgs,
    /// Maximum number of runs.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    attempts: u64,
    /// Run all attempts, to measure the reproduction rate.
    #[arg(long)]
    all: bool,
    /// Number of parallel attempts, or auto for as many as the CPUs can sustain.
    #[arg(long, default_value = "1")]
    jobs: Jobs,
    #[command(flatten)]
    known: KnownBugs,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    args.known.read()?;
    let Some((ready, before)) = args.again.rerun().prepare()? else {
        return Ok(Conclusion::failure(Exit::NothingRan));
    };
    let (mut seen, mut strongest) = (HitCount::default(), Exit::Holds);
    let found = std::cell::Cell::new(false);
    let attempts = (1..=args.attempts).take_while(|_| args.all || !found.get());
    let make = |number: &mut u64| {
        let label = format!("attempt {number}/{}", args.attempts);
        ready.run(&Progress::new(&label, args.jobs != Jobs::These(1)))
    };
    let out = &ready.options.out;
    run(args.jobs, out, attempts, make, |number, outcome| {
        seen.runs += 1;
        if is_reproduced(&before, &outcome) {
            seen.shown += 1;
            found.set(true);
        }
        if !outcome.is_decided() {
            strongest = strongest.merge(outcome.exit());
        }
        outln!("attempt {number}: {}", summary_line(&outcome));
        Ok(None)
    })?;
    let (HitCount { shown, runs }, (low, high)) = (seen, seen.interval());
    outln!(
        "The verdict \"{}\" was reproduced in {shown} of {runs} attempts: the true rate is {low:.0} to {high:.0} %, with 95 % confidence",
        verdict_with_guarantees(&before)
    );
    let exit = match (shown, strongest) {
        (1.., _) => Exit::Holds,
        (0, Exit::Holds) => Exit::Violated,
        (0, other) => other,
    };
    Ok(Conclusion::new(exit, Coverage::some(runs, "attempt(s)")))
}

fn summary_line(outcome: &Outcome) -> String {
    if outcome.verdict.is_none() {
        return format!("no verdict: {}", outcome.why.as_deref().unwrap_or_default());
    }
    let known = match outcome.known.as_slice() {
        [] => String::new(),
        names if outcome.new > 0 => format!(", {} among it", names.join(", ")),
        names => format!(", known: {}", names.join(", ")),
    };
    let report = outcome.dir.as_ref().map(|dir| dir.join("report.html"));
    let verdict = verdict_with_guarantees(outcome);
    format!("{verdict}{known} {}", report.unwrap_or_default().display())
}
