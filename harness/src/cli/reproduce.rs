//! `gauntlet reproduce`.

use std::path::Path;

use checker::verdict::Exit;
use clap::Args as ClapArgs;
use reports::quoted;
use scenarios::plan::Plan;

use super::KnownBugs;
use super::campaign::{Jobs, Outcome, run};
use super::odds::Count;
use super::rerun::{Again, is_reproduced, leave};
use crate::conclusion::{Conclusion, Coverage};
use crate::console::outln;
use crate::progress::Progress;

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet reproduce runs/latest-violated
  gauntlet reproduce runs/latest-violated --attempts 20 --all
  gauntlet reproduce ~/Downloads/report.html

Exit code 0: an attempt reached the verdict that the run had, by one of the same findings: where the
run showed something new, a known bug that violates the same guarantee is not the same. 1: none did. A plan.toml alone has no verdict: any violation counts. Real processes are not
deterministic: the plan is the same, the interleaving need not be.";

#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    #[command(flatten)]
    again: Again,
    /// Number of runs at most.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    attempts: u64,
    /// Make every attempt, to measure how often the verdict comes back.
    #[arg(long)]
    all: bool,
    /// Number of attempts at the same time, or auto: as many as the processors have time for.
    #[arg(long, default_value = "1")]
    jobs: Jobs,
    #[command(flatten)]
    known: KnownBugs,
}

/// The command that runs a plan again, for a user who has just named everything in it.
pub(super) fn command(dir: &Path, plan: &Plan) -> String {
    let dir = dir.display().to_string();
    format!(
        "gauntlet reproduce {}{}",
        quoted(&dir),
        leave(&plan.needs_consent())
    )
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    args.known.read()?;
    let Some((ready, before)) = args.again.ready()? else {
        return Ok(Conclusion::failure(Exit::NothingRan));
    };
    let (mut seen, mut strongest) = (Count::default(), Exit::Holds);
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
        outln!("attempt {number}: {}", in_a_line(&outcome));
        Ok(None)
    })?;
    let (Count { shown, runs }, (low, high)) = (seen, seen.interval());
    outln!(
        "{} reproduced in {shown} of {runs} attempts: with 95 % confidence, in {low:.0} to {high:.0} % of all",
        with_broken(&before)
    );
    let exit = match (shown, strongest) {
        (1.., _) => Exit::Holds,
        (0, Exit::Holds) => Exit::Violated,
        (0, other) => other,
    };
    Ok(Conclusion::new(exit, Coverage::some(runs, "attempt(s)")))
}

/// Its verdict, and the guarantees that it broke.
pub(super) fn with_broken(outcome: &Outcome) -> String {
    let names: Vec<_> = outcome.broken.iter().map(|one| one.name()).collect();
    match names.is_empty() {
        true => outcome.verdict_name().to_owned(),
        false => format!("{} ({})", outcome.verdict_name(), names.join(", ")),
    }
}

fn in_a_line(outcome: &Outcome) -> String {
    if outcome.verdict.is_none() {
        return format!("no verdict: {}", outcome.why.as_deref().unwrap_or_default());
    }
    let known = match outcome.known.as_slice() {
        [] => String::new(),
        names if outcome.new > 0 => format!(", {} among it", names.join(", ")),
        names => format!(", known: {}", names.join(", ")),
    };
    let report = outcome.dir.iter().map(|dir| dir.join("report.html"));
    let report = report.map(|path| path.display().to_string());
    let report: String = report.collect();
    format!("{}{known} {report}", with_broken(outcome))
}
