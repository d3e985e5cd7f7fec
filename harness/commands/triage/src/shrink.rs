//! Finds the smallest plan that still violates the same guarantee.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use checker::verdict::{Exit, Verdict};
use failpoints::process::Temporary;
use runner::campaign::odds::{HitCount, Rate, SURE};
use runner::campaign::{Jobs, Outcome, PreparedRun, run};
use runner::run::progress::Progress;
use runner::run::run_dir::point;
use runner::run::{Interrupted, judging};
use runner::system::console::outln;
use runner::system::usage::usage;
use scenarios::plan::Plan;

use crate::rerun::{is_reproduced, reproduce_command, verdict_with_guarantees};

/// The maximum number of runs of the original plan. A failure that needs more is too rare to shrink.
const ORIGINAL_MAX: u64 = 30;

/// The original plan is not run again after this many reproductions.
const ORIGINAL_SHOWN: u64 = 10;

/// The number of runs with and without each fault, when the shrunk plan is tested for which faults matter.
const COMPARISON_RUNS_MAX: u64 = 20;

/// Why a search stopped early: `None` for the time limit, or an error, which may be an interruption by a signal.
type EarlyStop = Option<anyhow::Error>;

/// Describes an interruption, as in `ended by Ctrl-C`. Any other error is returned unchanged.
fn signal(error: anyhow::Error) -> anyhow::Result<String> {
    match error.downcast_ref() {
        Some(Interrupted { signal, .. }) => Ok(format!("ended by {signal}")),
        None => Err(error),
    }
}

/// Runs candidate plans, and checks whether they reproduce the original failure.
struct PlanTester<'a> {
    /// The original plan.
    ready: &'a PreparedRun,
    before: &'a Outcome,
    jobs: Jobs,
    deadline: Instant,
}

impl PlanTester<'_> {
    /// Runs a plan until `enough` returns true, at most `most` times. A run without a verdict does not count as a
    /// reproduction. Stores the directory of the first reproducing run in `kept`, even if an error follows.
    fn runs(
        &self,
        plan: &Plan,
        most: u64,
        enough: impl Fn(HitCount) -> bool,
        kept: &mut Option<PathBuf>,
    ) -> Result<HitCount, EarlyStop> {
        let seen = Cell::new(HitCount::default());
        let runs = (0..most).take_while(|_| !enough(seen.get()) && Instant::now() < self.deadline);
        let ready = PreparedRun {
            plan: plan.clone(),
            ..self.ready.clone()
        };
        let make = |_: &mut u64| ready.run(&Progress::new("", true));
        let note = |_, mut outcome: Outcome| {
            let shows = is_reproduced(self.before, &outcome);
            let HitCount { shown, runs } = seen.get();
            let (shown, runs) = (shown + u64::from(shows), runs + 1);
            seen.set(HitCount { shown, runs });
            if shows && kept.is_none() {
                *kept = outcome.dir.take();
            }
            outcome.remove()?;
            Ok(None)
        };
        run(self.jobs, &ready.options.out, runs, make, note)?;
        let seen = seen.get();
        if enough(seen) || seen.runs == most {
            Ok(seen)
        } else {
            Err(None)
        }
    }
}

/// Shrinks the plan of a violated run for at most `time`, prints each step of the search, and keeps a run of the smallest
/// plan. Returns the exit code, and the number of runs of the original plan that reproduced the violation.
pub fn shrink(
    mut ready: PreparedRun,
    before: &Outcome,
    time: Duration,
    jobs: Jobs,
) -> anyhow::Result<(Exit, u64)> {
    let verdict_text = verdict_with_guarantees(before);
    if before.verdict != Some(Verdict::Violated) {
        return Err(usage(format!(
            "the run's verdict is {verdict_text}: there is no violation to shrink"
        )));
    }
    let mut plan = ready.plan.clone();
    plan.drawn = vec![("shrunk".to_owned(), format!("from {}", size(&plan)))];
    // Runs go to a scratch directory, since only one of them is kept.
    let out = ready.options.out.clone();
    let scratch = Temporary::create(|| tempfile::TempDir::with_prefix_in(".shrink-", &out))?;
    ready.options.out = scratch.path().to_owned();
    let tester = PlanTester {
        ready: &ready,
        before,
        jobs,
        deadline: Instant::now() + time,
    };
    let mut found = None;
    let enough = |seen: HitCount| seen.shown >= ORIGINAL_SHOWN;
    let original = match tester.runs(&plan, ORIGINAL_MAX, enough, &mut found) {
        Ok(seen) if seen.shown > 0 => seen,
        Ok(HitCount { runs, .. }) => {
            outln!("{verdict_text} did not reproduce in {runs} runs: there is nothing to shrink");
            return Ok((Exit::Violated, 0));
        }
        Err(early) => {
            let up = || Ok("the time is up, pass a longer --for".to_owned());
            let why = early.map_or_else(up, signal)?;
            match &found {
                Some(run) => {
                    outln!(
                        "{why}: {verdict_text} reproduced, but shrinking stopped before it tried a smaller plan"
                    );
                    keep(run, &plan, &out)?;
                }
                None => outln!(
                    "{why}: the search stopped before {verdict_text} reproduced, so no run is saved"
                ),
            }
            return Ok((Exit::Inconclusive, 0));
        }
    };
    outln!("{}: {verdict_text} in {original}", size(&plan));
    let rate = Rate::of(original);
    let (least, end) = smallest(plan, |smaller, change| {
        let mut run = None;
        let enough = |seen| rate.is_sustained(seen).is_some();
        let seen = tester.runs(smaller, rate.runs_max(), enough, &mut run)?;
        let kept = rate.is_sustained(seen) == Some(true);
        if kept {
            std::mem::swap(&mut found, &mut run);
        }
        if let Some(run) = run {
            std::fs::remove_dir_all(run).map_err(anyhow::Error::from)?;
        }
        let still = if kept { "still" } else { "no longer" };
        outln!("  {change}: {still}, {} of {}", seen.shown, seen.runs);
        Result::<_, EarlyStop>::Ok(kept)
    });
    let run = found.context("no run of the smallest plan was kept")?;
    let end = match end {
        Err(None) => {
            outln!("the time is up: a smaller plan may exist");
            Ok(())
        }
        end => end,
    };
    let exit = match end.and_then(|()| print_fault_effects(&tester, &least)) {
        Err(Some(error)) => {
            outln!("{}: a smaller plan may exist", signal(error)?);
            Exit::Inconclusive
        }
        Ok(()) | Err(None) => {
            let sure = 100.0 * SURE;
            outln!(
                "repeated runs decided, with {sure:.0} % confidence, whether each smaller plan reproduces the violation about as often as the original"
            );
            Exit::Holds
        }
    };
    keep(&run, &least, &out)?;
    Ok((exit, original.shown))
}

/// Moves a run into the output directory, and prints its plan and how to reproduce it.
fn keep(run: &Path, plan: &Plan, out: &Path) -> anyhow::Result<()> {
    let parent = out.join(&plan.scenario);
    std::fs::create_dir_all(&parent)?;
    let dir = parent.join(run.file_name().unwrap_or_default());
    std::fs::rename(run, &dir)
        .with_context(|| format!("cannot move {} to {}", run.display(), dir.display()))?;
    // Regenerate the report, which contains the directory's path.
    judging::judge_and_write(&dir, false)?;
    for link in ["latest", "latest-violated"] {
        point(out, link, &dir);
    }
    outln!("\nsmallest plan: {}", size(plan));
    outln!("plan: {}", dir.join("plan.toml").display());
    outln!("reproduce: {}", reproduce_command(&dir, plan));
    Ok(())
}

/// Prints the plan's reproduction rate with all its faults, and without each one. This has its own deadline, because
/// the deadline for shrinking may already have passed.
fn print_fault_effects(tester: &PlanTester<'_>, plan: &Plan) -> Result<(), EarlyStop> {
    let tester = PlanTester {
        deadline: Instant::now() + Duration::from_secs(600),
        ..*tester
    };
    let count = |plan: &Plan| match tester.runs(plan, COMPARISON_RUNS_MAX, |_| false, &mut None) {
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

/// A kind of plan element that can be removed: its name, a function that counts them, and one that removes some.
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

const HALVINGS: usize = 6;

/// Shrinks a plan as long as `shows` reports that the failure reproduces. An error stops the search, and is returned with
/// the smallest plan so far.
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

/// Tries removing elements of one kind in chunks: halves, then quarters, and so on down to single elements.
fn fewer<E>(
    plan: &mut Plan,
    (name, count, without): Part,
    shows: &mut impl FnMut(&Plan, &str) -> Result<bool, E>,
) -> Result<(), E> {
    let mut size = count(plan).div_ceil(2);
    while size > 0 {
        let mut end = count(plan);
        // Start from the end: late steps are less likely to matter.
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
    fn shrinking_keeps_only_what_the_failure_needs() {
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
