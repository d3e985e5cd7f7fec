//! `gauntlet shrink`: the smallest plan that still breaks the same guarantee.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use checker::verdict::{Exit, Verdict};
use clap::Args as ClapArgs;
use scenarios::plan::Plan;

use super::campaign::{Jobs, Outcome, Ready, run};
use super::odds::{Count, Rate, SURE};
use super::rerun::{Again, is_reproduced};
use super::run::duration;
use super::{KnownBugs, reproduce, usage};
use crate::conclusion::{Conclusion, Coverage};
use crate::console::outln;
use crate::judging;
use crate::progress::Progress;
use crate::run::Interrupted;
use crate::run_dir::point;

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet shrink runs/latest-violated
  gauntlet shrink report.html --for 30m --jobs 4

It looks for the smallest plan that still violates the same guarantee: the fewest steps and clients,
then members, then the shortest time. Runs are noisy, so each smaller plan is run until it is
clear whether it still does. In the end each fault that is left is taken out once more, and the
counts say what it matters. Exit code 0: a plan was found, and its run directory is printed. 1:
the guarantee was not violated again. 2: it was ended by Ctrl-C or SIGTERM; the smallest plan until
then is kept and printed.";

#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    #[command(flatten)]
    again: Again,
    /// Time to search for; what is found by then is given.
    #[arg(long = "for", value_name = "TIME", default_value = "15m", value_parser = duration)]
    time: Duration,
    /// Number of runs at the same time, or auto: as many as the processors have time for.
    #[arg(long, default_value = "auto")]
    jobs: Jobs,
    #[command(flatten)]
    known: KnownBugs,
}

/// Runs of the original, at most: one that shows it less often is not worth the wait.
const ORIGINAL_MAX: u64 = 30;

/// Those that show it, after which there is no need for more.
const ORIGINAL_SHOWN: u64 = 10;

/// Runs with and without each fault, at the end.
const COMPARISON_RUNS_MAX: u64 = 20;

/// Why a search ends early: the time is up, or else an error, which may be that somebody ended it.
type Early = Option<anyhow::Error>;

/// `ended by Ctrl-C`; an error that is anything else is handed back.
fn signal(error: anyhow::Error) -> anyhow::Result<String> {
    match error.downcast_ref() {
        Some(Interrupted { signal, .. }) => Ok(format!("ended by {signal}")),
        None => Err(error),
    }
}

/// Where plans are tried, and what they have to show.
struct Lab<'a> {
    /// The original.
    ready: &'a Ready,
    before: &'a Outcome,
    jobs: Jobs,
    deadline: Instant,
}

impl Lab<'_> {
    /// Runs a plan until enough is seen of it, or as often as it may. A run without a verdict shows nothing.
    /// The first one that shows it is left where `kept` then says, however this ends.
    fn runs(
        &self,
        plan: &Plan,
        most: u64,
        enough: impl Fn(Count) -> bool,
        kept: &mut Option<PathBuf>,
    ) -> Result<Count, Early> {
        let seen = Cell::new(Count::default());
        let runs = (0..most).take_while(|_| !enough(seen.get()) && Instant::now() < self.deadline);
        let ready = Ready {
            plan: plan.clone(),
            ..self.ready.clone()
        };
        let make = |_: &mut u64| ready.run(&Progress::new("", true));
        let note = |_, mut outcome: Outcome| {
            let shows = is_reproduced(self.before, &outcome);
            let Count { shown, runs } = seen.get();
            let (shown, runs) = (shown + u64::from(shows), runs + 1);
            seen.set(Count { shown, runs });
            if shows && kept.is_none() {
                *kept = outcome.dir.take();
            }
            outcome.remove()?;
            Ok(None)
        };
        run(self.jobs, &ready.options.out, runs, make, note)?;
        let seen = seen.get();
        match enough(seen) || seen.runs == most {
            true => Ok(seen),
            false => Err(None),
        }
    }
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    args.known.read()?;
    let Some((mut ready, before)) = args.again.ready()? else {
        return Ok(Conclusion::failure(Exit::NothingRan));
    };
    let verdict_text = reproduce::with_broken(&before);
    if before.verdict != Some(Verdict::Violated) {
        return Err(usage(format!(
            "the run's verdict is {verdict_text}: there is no violation to shrink"
        )));
    }
    let mut plan = ready.plan.clone();
    plan.drawn = vec![("shrunk".to_owned(), format!("from {}", size(&plan)))];
    // Of all the runs one is kept.
    let out = ready.options.out.clone();
    let scratch = tempfile::Builder::new()
        .prefix(".shrink-")
        .tempdir_in(&out)?;
    ready.options.out = scratch.path().to_owned();
    let lab = Lab {
        ready: &ready,
        before: &before,
        jobs: args.jobs,
        deadline: Instant::now() + args.time,
    };
    let mut found = None;
    let enough = |seen: Count| seen.shown >= ORIGINAL_SHOWN;
    let original = match lab.runs(&plan, ORIGINAL_MAX, enough, &mut found) {
        Ok(seen) if seen.shown > 0 => seen,
        Ok(Count { runs, .. }) => {
            outln!("{verdict_text} did not come back in {runs} runs: there is nothing to go by");
            return Ok(Conclusion::failure(Exit::Violated));
        }
        Err(early) => {
            let up = || Ok("the time is up, give more by --for".to_owned());
            let why = early.map_or_else(up, signal)?;
            match &found {
                Some(run) => {
                    outln!("{why}: {verdict_text} reproduced, and nothing smaller was tried");
                    keep(run, &plan, &out)?;
                }
                None => outln!("{why}: {verdict_text} had not reproduced, and nothing is saved"),
            }
            return Ok(Conclusion::failure(Exit::Inconclusive));
        }
    };
    outln!("{}: {verdict_text} in {original}", size(&plan));
    let rate = Rate::of(original);
    let (least, end) = smallest(plan, |smaller, change| {
        let mut run = None;
        let enough = |seen| rate.is_sustained(seen).is_some();
        let seen = lab.runs(smaller, rate.runs_max(), enough, &mut run)?;
        let kept = rate.is_sustained(seen) == Some(true);
        if kept {
            std::mem::swap(&mut found, &mut run);
        }
        if let Some(run) = run {
            std::fs::remove_dir_all(run).map_err(anyhow::Error::from)?;
        }
        let still = if kept { "still" } else { "no longer" };
        outln!("  {change}: {still}, {} of {}", seen.shown, seen.runs);
        Result::<_, Early>::Ok(kept)
    });
    let run = found.context("no run of the smallest plan was kept")?;
    let end = match end {
        Err(None) => {
            outln!("the time is up: a smaller plan may do, too");
            Ok(())
        }
        end => end,
    };
    let exit = match end.and_then(|()| print_what_matters(&lab, &least)) {
        Err(Some(error)) => {
            outln!("{}: a smaller plan may do, too", signal(error)?);
            Exit::Inconclusive
        }
        Ok(()) | Err(None) => {
            let sure = 100.0 * SURE;
            outln!("each change was decided with {sure:.0} % confidence");
            Exit::Holds
        }
    };
    keep(&run, &least, &out)?;
    let reproduced = "run(s) of the original plan that reproduced the violation";
    let coverage = Coverage::some(original.shown, reproduced);
    Ok(Conclusion::new(exit, coverage))
}

/// Moves a run to where run directories go, and names it with its plan.
fn keep(run: &Path, plan: &Plan, out: &Path) -> anyhow::Result<()> {
    let parent = out.join(&plan.scenario);
    std::fs::create_dir_all(&parent)?;
    let dir = parent.join(run.file_name().unwrap_or_default());
    std::fs::rename(run, &dir)
        .with_context(|| format!("cannot move {} to {}", run.display(), dir.display()))?;
    // Its pages name the place.
    judging::judge_and_write(&dir, false)?;
    for link in ["latest", "latest-violated"] {
        point(out, link, &dir);
    }
    outln!("\nsmallest plan: {}", size(plan));
    outln!("plan: {}", dir.join("plan.toml").display());
    outln!("reproduce: {}", reproduce::command(&dir, plan));
    Ok(())
}

/// Counts how often the plan shows it whole, and without each of its faults. Time that was set for the
/// search does not end this: without it nothing is printed.
fn print_what_matters(lab: &Lab<'_>, plan: &Plan) -> Result<(), Early> {
    let lab = Lab {
        deadline: Instant::now() + Duration::from_secs(600),
        ..*lab
    };
    let count = |plan: &Plan| match lab.runs(plan, COMPARISON_RUNS_MAX, |_| false, &mut None) {
        Ok(seen) => Ok(seen.to_string()),
        Err(None) => Ok("not counted: it took too long".to_owned()),
        Err(error) => Err(error),
    };
    outln!("\n{}: {}", size(plan), count(plan)?);
    for (index, step) in plan.steps.iter().enumerate() {
        let name = step.action.name();
        if !step.action.about().quiet
            && let Some(without) = plan.without_steps(&[index].into())
        {
            outln!("  without the {name}: {}", count(&without)?);
        }
    }
    Ok(())
}

fn size(plan: &Plan) -> String {
    let names: Vec<_> = plan.steps.iter().map(|step| step.action.name()).collect();
    let steps = match names.len() {
        0 => "no faults".to_owned(),
        1..=6 => names.join(", "),
        many => format!("{many} steps"),
    };
    let (clients, members) = (plan.traffic.clients.len(), plan.cluster.members);
    let seconds = plan.traffic.time_ms as f64 / 1e3;
    let s = |count: u64| if count == 1 { "" } else { "s" };
    format!(
        "{steps}; {clients} client{}, {members} member{}, {seconds:.1} s",
        s(clients as u64),
        s(members.into())
    )
}

/// What a plan can have less of: its name, how many there are, and the plan without some of them.
type Part = (
    &'static str,
    fn(&Plan) -> usize,
    fn(&Plan, &BTreeSet<usize>) -> Option<Plan>,
);

const STEPS: Part = ("steps", |plan| plan.steps.len(), Plan::without_steps);
const CLIENTS: Part = (
    "clients",
    |plan| plan.traffic.clients.len(),
    Plan::without_clients,
);

/// Halvings of a plan's time, at most.
const HALVINGS: usize = 6;

/// Makes a plan smaller for as long as `shows` says that it still shows the same. An error, which ends
/// the search, goes with the smallest plan that was found.
fn smallest<E>(
    mut plan: Plan,
    mut shows: impl FnMut(&Plan, &str) -> Result<bool, E>,
) -> (Plan, Result<(), E>) {
    let mut search = || {
        fewer(&mut plan, STEPS, &mut shows)?;
        fewer(&mut plan, CLIENTS, &mut shows)?;
        for members in [1, 3] {
            let change = format!("{members} of {} members", plan.cluster.members);
            if members < plan.cluster.members
                && let Some(smaller) = plan.with_members(members)
                && shows(&smaller, &change)?
            {
                plan = smaller;
                break;
            }
        }
        for _ in 0..HALVINGS {
            let sooner = plan.in_half_the_time();
            if !shows(&sooner, "half the time")? {
                break;
            }
            plan = sooner;
        }
        Ok(())
    };
    let end = search();
    (plan, end)
}

/// Leaves out parts of a kind: halves, quarters, and so on to single ones.
fn fewer<E>(
    plan: &mut Plan,
    (name, count, without): Part,
    shows: &mut impl FnMut(&Plan, &str) -> Result<bool, E>,
) -> Result<(), E> {
    let mut size = count(plan).div_ceil(2);
    while size > 0 {
        let mut end = count(plan);
        // From the last to the first: what is late is more often without effect.
        while end > 0 {
            let start = end.saturating_sub(size);
            let before = count(plan);
            if let Some(smaller) = without(plan, &(start..end).collect())
                && count(&smaller) < before
                && shows(&smaller, &format!("{} of {before} {name}", count(&smaller)))?
            {
                *plan = smaller;
            }
            end = start.min(count(plan));
        }
        size = if size == 1 { 0 } else { size.div_ceil(2) };
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use scenarios::{Overrides, find, plan};

    use super::*;

    #[test]
    fn only_what_matters_is_left() {
        let plan = plan(&find("defrag-crash").unwrap(), 7, &Overrides::default()).unwrap();
        let mut asked = 0;
        let (least, end) = smallest(plan.clone(), |plan, _| {
            asked += 1;
            let mut names = plan.steps.iter().map(|step| step.action.name());
            let both = names.any(|name| name == "defragment") && names.any(|name| name == "kill");
            Result::<_, ()>::Ok(both && plan.cluster.members == 3 && plan.traffic.time_ms > 500)
        });
        assert_eq!(end, Ok(()));
        let names: Vec<_> = least.steps.iter().map(|step| step.action.name()).collect();
        assert_eq!(names, ["defragment", "kill"]);
        assert_eq!((least.traffic.clients.len(), least.cluster.members), (1, 3));
        assert!((500..=1_250).contains(&least.traffic.time_ms));
        assert!(asked < 30, "{asked}");

        let (same, end) = smallest(plan.clone(), |_, _| Err("no time"));
        assert_eq!((same, end), (plan, Err("no time")));
    }
}
