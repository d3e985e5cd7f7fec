//! `gauntlet reproduce`.

pub(super) mod git_bisect;
mod tally;
mod test;

use std::cell::{Cell, RefCell};
use std::sync::atomic::Ordering;

use checker::history::words::{count, printable};
use checker::known::Likeness;
use checker::verdict::{Exit, Guarantee};
use clap::Args as ClapArgs;
use reports::rows;
use runner::campaign::odds::HitCount;
use runner::campaign::{Jobs, resolve, run, tidy};
use runner::judging;
use runner::run::Outcome;
use runner::run::progress::Progress;
use runner::system::console::{causes, errln, out_painted, outln, short_path};
use runner::system::usage::usage;
use search::triage::original::Original;
use search::triage::proof::{Evidence, FailureRate, parse_percentage};
use search::triage::rerun::{ATTEMPTS_DEFAULT, Repetition, has_failed};
use serde::Serialize;

use self::tally::{Expected, Goal, Tally};
use super::KnownBugs;
use super::rerun::RerunArgs;
use crate::cli::conclusion::{Conclusion, Coverage};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet reproduce artifact.zip --store bin/etcd
  gauntlet reproduce runs/latest-violated --runs 20 --all
  gauntlet reproduce artifact.zip --store bin/etcd --expect holds --rate 18/20
  gauntlet reproduce ~/Downloads/report.html

Exit codes: 0 an attempt had the failure of the original's headline, 1 no attempt did, 4 the failure cannot be rerun. \
The original's other failures do not count. A bare \
plan.toml has no verdict, so any violation counts. Real processes are not deterministic: the plan is the same, \
but the interleaving may differ.

With --expect, they suit `git bisect run`: 0 as expected, 1 not as expected, 125 the build cannot be judged, \
128 invalid flags or files, 130 interrupted. See docs/reproducing.md.";

const ATTEMPTS_MAX: u64 = 100_000;
/// The most runs with which the failure rate is measured.
const MEASURED_MAX: u64 = 30;
const MISS_CHANCE_DEFAULT: f64 = 0.01;

#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    #[command(flatten)]
    again: RerunArgs,
    /// Maximum number of runs [default: 5]. With --expect, the number of passes that rule out the failure.
    #[arg(long = "runs", alias = "attempts", value_name = "RUNS", value_parser = clap::value_parser!(u64).range(1..=ATTEMPTS_MAX))]
    attempts: Option<u64>,
    /// Continue after the failure reproduces, to measure the reproduction rate.
    #[arg(long, conflicts_with = "expect")]
    all: bool,
    /// Run until the failure reproduces or is ruled out, and exit with 0 if that is the expected result.
    #[arg(long, value_name = "VERDICT")]
    expect: Option<Expected>,
    /// How often a build with the bug fails: as --all measured it (6/20), or as a percentage (30%) [default: measured on
    /// the original build if it is on this machine, or else the rate in the job].
    #[arg(long, requires = "expect")]
    rate: Option<FailureRate>,
    /// The acceptable chance that a build with the bug passes every run [default: 1%].
    #[arg(long, value_name = "PERCENT", requires = "expect", conflicts_with = "attempts", value_parser = parse_percentage)]
    miss_chance: Option<f64>,
    /// Number of parallel runs, or auto for as many as the CPUs can sustain [default: 1; with --expect, auto].
    #[arg(long)]
    jobs: Option<Jobs>,
    /// Print only JSON on standard output, as one object.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    known: KnownBugs,
}

/// The object that `--json` prints.
#[derive(Default, Serialize)]
struct Report {
    run: Option<String>,
    #[serde(flatten)]
    tally: Tally,
    miss_chance: Option<f64>,
    /// How often the original build failed, if that was measured.
    #[serde(skip_serializing_if = "Option::is_none")]
    measured: Option<HitCount>,
    exit: u8,
    attempts: Vec<Attempt>,
}

#[derive(Serialize)]
struct Attempt {
    result: Evidence,
    #[serde(flatten)]
    outcome: Outcome,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    args.known.read()?;
    let mut report = Report::default();
    let exit = reproduce(args, &mut report)?;
    let conclusion = Conclusion::new(exit, Coverage::some(report.tally.runs(), "attempt(s)"));
    if args.json {
        report.exit = super::exit_status(conclusion.exit());
        outln!("{}", serde_json::to_string(&report)?);
    }
    Ok(conclusion.already_stated())
}

fn reproduce(args: &Args, report: &mut Report) -> anyhow::Result<Exit> {
    let Some(original) = args.again.load()? else {
        return Ok(Exit::NothingRan);
    };
    report.run = Some(original.name.clone());
    if let Some(record) = &original.test {
        return test::reproduce(args, &original, record, report);
    }
    let job_rate = FailureRate::of_job(original.hits);
    let (mut goal, rerun) = (args.goal(&original, job_rate)?, args.again.rerun());
    // In a bisection, a missing or broken binary is the commit's fault, and not a usage error.
    if let (Some(_), Some(store)) = (args.expect, rerun.store)
        && let Err(error) = resolve(store, &[])
    {
        errln!("gauntlet: this build cannot be judged: {}", causes(&error));
        return Ok(Exit::NothingRan);
    }
    let Some(mut repetition) = rerun.repetition(&original)?.if_runnable() else {
        return Ok(Exit::NothingRan);
    };
    if let Goal::Measure(_) = goal {
        repetition = repetition.without_kept_state();
    }
    let needs_rate = args.expect.is_some() && args.rate.is_none() && args.attempts.is_none();
    let mut is_measured = args.rate.is_some();
    if needs_rate && let Some(faulty) = rerun.on_original_build(&original, &repetition) {
        let hits = *report
            .measured
            .insert(measure_rate(args, &faulty, &original)?);
        if hits.shown == 0 {
            errln!(
                "gauntlet: the original build did not fail in {} runs here, so passes would prove nothing. Pass --rate or --runs to run anyway.",
                hits.runs
            );
            return Ok(Exit::NothingRan);
        }
        (goal, is_measured) = (args.goal(&original, FailureRate::Measured(hits))?, true);
    }
    args.announce(goal, &original, repetition.plants_bug(), is_measured);
    (report.tally, report.attempts) = run_attempts(args, goal, &repetition, &original)?;
    report.miss_chance = report.tally.miss_chance(goal);
    Ok(report.tally.exit(goal))
}

/// Runs the faulty build until as many runs have been made as the proof would then need.
fn measure_rate(args: &Args, faulty: &Repetition, original: &Original) -> anyhow::Result<HitCount> {
    errln!(
        "Measuring how often {} fails.",
        printable(&original.plan.tested_store().spec)
    );
    let (out, chance) = (
        args.again.rerun().out,
        args.miss_chance.unwrap_or(MISS_CHANCE_DEFAULT),
    );
    let (hits, mut started) = (Cell::new(HitCount { shown: 0, runs: 0 }), 0);
    let numbers = std::iter::from_fn(|| {
        let is_enough = started
            >= FailureRate::Measured(hits.get())
                .passes_needed(chance, MEASURED_MAX)
                .unwrap_or(MEASURED_MAX);
        started += u64::from(!is_enough);
        (!is_enough).then_some(started)
    });
    let progress = Progress::new("original build", args.json);
    let execute = |_: &mut u64| faulty.run(&Progress::new("", true));
    run(args.jobs(), out, numbers, execute, |number, mut outcome| {
        let (evidence, HitCount { shown, runs }) =
            (original.classify(&outcome, Likeness::Variant), hits.get());
        if evidence != Evidence::Inconclusive {
            hits.set(HitCount {
                shown: shown + u64::from(evidence == Evidence::Reproduced),
                runs: runs + 1,
            });
        }
        show_progress(&progress, &format!("run {number}"), &outcome);
        outcome.remove()?;
        tidy(out, &[]);
        Ok(None)
    })?;
    progress.finish();
    Ok(hits.get())
}

fn show_progress(progress: &Progress, status: &str, outcome: &Outcome) {
    progress.now(status);
    progress
        .counters()
        .ok
        .fetch_add(outcome.ops, Ordering::Relaxed);
}

/// Runs the attempts, and prints what they showed, even if an error or a signal ends them.
fn run_attempts(
    args: &Args,
    goal: Goal,
    repetition: &Repetition,
    original: &Original,
) -> anyhow::Result<(Tally, Vec<Attempt>)> {
    let before = &original.outcome;
    let out = args.again.rerun().out;
    let (tally, mut attempts, mut started) = (RefCell::new(Tally::default()), Vec::new(), 0);
    // This iterator resumes after `None` if an attempt in progress turns out inconclusive.
    let numbers = std::iter::from_fn(|| {
        let needs_more = tally.borrow().needs_more(goal, started);
        started += u64::from(needs_more);
        needs_more.then_some(started)
    });
    // A few attempts in a row each show their own phases. Many attempts share one progress line.
    let shows_phases = matches!(goal, Goal::Reproduce(_)) && args.jobs() == Jobs::These(1);
    let progress = Progress::new("", args.json || shows_phases);
    let is_quiet = args.json || !shows_phases;
    let execute =
        |number: &mut u64| repetition.run(&Progress::new(&format!("attempt {number}"), is_quiet));
    // The first attempt with each kind of evidence.
    let mut examples: Vec<Attempt> = Vec::new();
    let end = run(args.jobs(), out, numbers, execute, |number, mut outcome| {
        let result = match args.expect {
            Some(_) => original.classify(&outcome, Likeness::Variant),
            None => original.classify(&outcome, Likeness::Same),
        };
        if args.expect.is_some() && result == Evidence::Passed {
            outcome.remove()?;
            tidy(out, &[]);
        }
        if result == Evidence::Reproduced {
            original.mark(&mut outcome)?;
        }
        tally.borrow_mut().add(result, &outcome);
        let status = match tally.borrow().passes_left(goal) {
            Some(left) => format!("attempt {number}; {left} more must pass"),
            None => format!("attempt {number}"),
        };
        show_progress(&progress, &status, &outcome);
        if examples.iter().all(|example| example.result != result) {
            examples.push(Attempt {
                result,
                outcome: outcome.clone(),
            });
        }
        let outcome = outcome.in_brief();
        attempts.push(Attempt { result, outcome });
        Ok(None)
    });
    progress.finish();
    let tally = tally.into_inner();
    if !args.json && tally.runs() > 0 {
        print_examples(&examples);
        outln!("{}", tally.summary(goal, before));
    }
    end.map(|()| (tally, attempts))
}

impl Args {
    fn jobs(&self) -> Jobs {
        self.jobs.unwrap_or(if self.expect.is_some() {
            Jobs::AsFit
        } else {
            Jobs::These(1)
        })
    }

    /// `rate` is the failure rate to assume unless the user states one.
    fn goal(&self, original: &Original, rate: FailureRate) -> anyhow::Result<Goal> {
        let Some(expected) = self.expect else {
            let attempts = self.attempts.unwrap_or(ATTEMPTS_DEFAULT);
            return Ok(if self.all {
                Goal::Measure(attempts)
            } else {
                Goal::Reproduce(attempts)
            });
        };
        if !has_failed(&original.outcome) {
            return Err(usage(format!(
                "--expect: {} did not fail; pass a failed run",
                original.name
            )));
        }
        let rate = self.rate.unwrap_or(rate);
        let chance = self.miss_chance.unwrap_or(MISS_CHANCE_DEFAULT);
        let passes = self
            .attempts
            .or_else(|| rate.passes_needed(chance, ATTEMPTS_MAX));
        let passes = passes.ok_or_else(|| {
            usage(format!("{rate} needs more than {ATTEMPTS_MAX} runs: raise --miss-chance, or pass --rate or --runs"))
        })?;
        Ok(Goal::Decide {
            expected,
            passes,
            rate,
        })
    }

    fn announce(&self, goal: Goal, original: &Original, plants_bug: bool, is_measured: bool) {
        // The user of another build may expect the bug to be gone.
        if let Some(planted) = &original.plan.planted
            && (self.expect.is_some() || self.again.rerun().store.is_some())
        {
            let bug = printable(&planted.issue);
            if plants_bug {
                errln!("The plan plants bug {bug} in every attempt.");
            } else {
                errln!("This release already has bug {bug}, so it is not planted.");
            }
        }
        let Goal::Decide { passes, .. } = goal else {
            return;
        };
        errln!("{} must pass.", count(passes as usize, "run"));
        if !is_measured && self.attempts.is_none() {
            errln!(
                "To need fewer, measure the faulty build with --all --runs 20, and pass --rate."
            );
        }
    }
}

/// Prints the most telling attempt as `run` does, and a row for each other kind of attempt that did not pass.
fn print_examples(examples: &[Attempt]) {
    let mut has_printed_story = false;
    for (evidence, label) in [
        (Evidence::Reproduced, "Reproduced"),
        (Evidence::OtherFailure, "Also failed"),
        (Evidence::Inconclusive, "Inconclusive"),
    ] {
        let Some(Attempt { outcome, .. }) =
            examples.iter().find(|example| example.result == evidence)
        else {
            continue;
        };
        let report = outcome
            .dir
            .as_ref()
            .map(|dir| short_path(dir).join("report.html"));
        match (&outcome.story, report, &outcome.why) {
            (Some(story), Some(report), _) if !has_printed_story => {
                has_printed_story = true;
                let shrink =
                    shrink_command(outcome).map(|command| rows::command("Shrink it", &command));
                out_painted(&reports::terminal_text_before(
                    story,
                    &report.to_string_lossy(),
                    shrink.as_deref().unwrap_or_default(),
                ));
                if let Some(shrink) = shrink {
                    outln!("{shrink}");
                }
            }
            (_, _, Some(why)) => outln!("No verdict: {why}"),
            (_, Some(report), None) => outln!("{}", rows::path(label, &report)),
            (_, None, None) => {}
        }
    }
    // A pass is worth little if its crashes missed the operation.
    if let [only] = examples
        && only.result == Evidence::Passed
        && let Some(story) = &only.outcome.story
    {
        out_painted(&reports::steps_text(story));
    }
}

/// The usual next step after a reproduction. `shrink` takes no generated requests, and a crash state needs no plan.
fn shrink_command(outcome: &Outcome) -> Option<String> {
    let dir = outcome.dir.as_ref()?;
    let plan = judging::read_plan(dir).ok()?;
    if !has_failed(outcome) || plan.is_hunt() || outcome.broken.contains(&Guarantee::Recovers) {
        return None;
    }
    let dir = reports::quoted(&short_path(dir).to_string_lossy());
    Some(format!(
        "gauntlet shrink {dir}{}",
        reports::rerun_flags(&plan)
    ))
}
