//! Finds the smallest plan that still has a run's failure, and writes its issue page.
//!
//! `search` proposes smaller plans, and `judge` tests them. A smaller plan must not accuse a sound store: it passes on
//! a `reference` build or, if there is none, keeps the `premises` of its expectations.

mod controls;
mod cuts;
mod delays;
mod judge;
mod page;
mod premises;
mod reference;
mod search;
mod tester;
mod text;

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::slice;
use std::time::{Duration, Instant};

use crate::hunter::issue::{Issue, PAGE, SCRIPT, ScriptRuns};
use anyhow::Context as _;
use checker::history::words::count;
use checker::known::{Failure, Target};
use checker::verdict::{Exit, Verdict};
use failpoints::process::Temporary;
use reports::{focus, reproduce_elsewhere, rows};
use runner::campaign::odds::HitCount;
use runner::campaign::{Jobs, PreparedRun};
use runner::judging;
use runner::run::progress::Progress;
use runner::run::run_dir::point;
use runner::run::{Interrupted, Outcome, RunOptions, put_away};
use runner::system::console::short_path;
use runner::system::signals;
use runner::system::usage::usage;
use scenarios::plan::{Note, Plan};
use serde::Serialize;

use self::cuts::Onset;
use self::delays::{HeldLine, Narrowed};
use self::judge::{REPRODUCTIONS, RunJudge, runs_to_rule_out};
use self::reference::Reference;
pub use self::reference::ReferenceStores;
use self::search::Stop;
use self::tester::{Build, PlanTester, Trial};
use crate::triage::original::pass_on;
use crate::triage::rerun::{
    ATTEMPTS_DEFAULT, has_failed, reproduce_command, verdict_with_guarantees,
};

/// The maximum number of runs of the original plan. A failure that needs more is too rare to shrink.
const ORIGINAL_MAX: u64 = 30;

/// The original plan is first run with at most this many crash states, since their restarts can take most of its time.
const FEW_CRASH_STATES: u32 = 40;

/// The maximum number of control runs with and without each fault.
const CONTROL_RUNS_MAX: u64 = 20;

/// The percentage of the time limit by which each phase ends. The original plan runs on until it has reproduced.
const ORIGINAL_END: u32 = 10;
const SINGLE_RUNS_END: u32 = 62;
const SEARCH_END: u32 = 74;
const CONTROL_END: u32 = 85;
const REFERENCE_END: u32 = 91;
const SCRIPT_END: u32 = 98;

/// How long the smallest plan and its page may take to save after a signal. A second signal exits at once.
const SAVE_LIMIT: Duration = Duration::from_secs(60);

/// The result of shrinking, as `--json` prints it.
#[derive(Debug, Default, Serialize)]
pub struct Shrunk {
    pub exit: u8,
    pub original: PlanRate,
    smallest: Option<PlanRate>,
    /// Whether the search tried every candidate.
    complete: bool,
    /// Whether any candidate replaced the original plan.
    #[serde(skip)]
    is_smaller: bool,
    /// The reference build, which passed both the original and the smallest plan.
    passes_on: Option<String>,
    /// The name of that build for the issue page, without a local path.
    #[serde(skip)]
    reference_release: Option<String>,
    /// The builds that did not pass the original plan.
    #[serde(skip)]
    unfit_references: Vec<String>,
    /// Whether candidates were skipped because there is no reference.
    #[serde(skip)]
    lacked_reference: bool,
    controls: Vec<PlanRate>,
    /// The few lines at which a hold makes the failure more likely.
    held_lines: Vec<HeldLine>,
    dir: Option<PathBuf>,
    page: Option<PathBuf>,
    script: Option<PathBuf>,
    script_runs: Option<ScriptRuns>,
    /// The parts of the plan that a script cannot perform.
    script_omits: Vec<String>,
}

/// How often a plan reproduced the failure.
#[derive(Debug, Default, Serialize)]
pub struct PlanRate {
    plan: String,
    pub reproduced: u64,
    runs: u64,
}

impl PlanRate {
    fn new(plan: String, seen: HitCount) -> Self {
        Self {
            plan,
            reproduced: seen.shown,
            runs: seen.runs,
        }
    }
}

impl fmt::Display for PlanRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (shown, runs) = (self.reproduced, self.runs);
        if runs == 0 {
            write!(f, "{}: no run finished in time", self.plan)
        } else {
            write!(f, "{}: {}", self.plan, HitCount { shown, runs })
        }
    }
}

/// Shrinks the plan of a failed run, and keeps a run of the smallest plan with its issue page, all within `time`.
/// `stores` are further builds that may pass the original plan. Passes each line for the user to `print`.
pub fn shrink(
    ready: PreparedRun,
    before: &Outcome,
    target: &Target,
    stores: ReferenceStores<'_>,
    time: Duration,
    jobs: Jobs,
    print: &dyn Fn(&str),
) -> anyhow::Result<Shrunk> {
    if !has_failed(before) {
        let verdict = before.verdict_name();
        return Err(usage(format!(
            "the run's verdict is {verdict}: there is no violation to shrink"
        )));
    }
    let references = stores.resolve(&ready.plan, &target.wanted)?;
    let _held = signals::held();
    let _deferred = signals::defer_exit(SAVE_LIMIT);
    let PreparedRun {
        mut plan, options, ..
    } = ready;
    plan.shrunk = true;
    plan.clear_choices();
    plan.notes
        .push(Note::chosen("shrunk", format!("from {}", size(&plan))));
    // Runs go to a scratch directory, since only one of them is kept.
    let scratch =
        Temporary::create(|| tempfile::TempDir::with_prefix_in(".shrink-", &options.out))?;
    let in_scratch = RunOptions {
        out: scratch.path().to_owned(),
        ..options.clone()
    };
    let start = format!(
        "Shrinking {} for at most {} s: {}",
        plan.scenario,
        time.as_secs(),
        verdict_with_guarantees(before)
    );
    print(&reports::wrap_words(&start, 80).join("\n"));
    let mut shrinker = Shrinker {
        tester: PlanTester {
            options: in_scratch,
            before,
            target: target.clone(),
            jobs,
            progress: Progress::new("", false),
        },
        start: Instant::now(),
        time,
        print,
        interruption: None,
        narrowed: None,
        result: Shrunk::default(),
    };
    shrinker.result.exit = shrinker.run(plan, &references, &options)?.code();
    Ok(shrinker.result)
}

/// Runs the phases of shrinking, and collects their results.
struct Shrinker<'a> {
    tester: PlanTester<'a>,
    start: Instant,
    time: Duration,
    print: &'a dyn Fn(&str),
    /// The signal or alarm that stopped a run.
    interruption: Option<&'static str>,
    narrowed: Option<Narrowed>,
    result: Shrunk,
}

impl Shrinker<'_> {
    fn run(
        &mut self,
        plan: Plan,
        references: &[Reference],
        options: &RunOptions,
    ) -> anyhow::Result<Exit> {
        let mut best = self.reproduce(plan)?;
        if best.run.is_none() && best.seen.runs == ORIGINAL_MAX {
            self.print_result(&[format!("✕ The violation did not reproduce in {ORIGINAL_MAX} runs, so there is nothing to shrink.")]);
            return Ok(Exit::Violated);
        }
        if best.run.is_none() {
            let runs = count(best.seen.runs as usize, "run");
            let headline =
                format!("? The violation has not reproduced in {runs}, so no run is kept.");
            self.print_result(&[headline, rows::note(&self.stop_reason())]);
            return Ok(Exit::Inconclusive);
        }
        self.choose_target(&mut best)?;
        let has_time = Instant::now() < self.deadline(SEARCH_END);
        let original = best.plan.clone();
        let mut reference = None;
        let end = self
            .choose_reference(&original, references)
            .and_then(|chosen| {
                reference = chosen;
                self.search(&mut best, reference)
            });
        match end {
            Ok(()) => self.result.complete = true,
            Err(Stop::OutOfTime) => {}
            Err(Stop::Error(error)) => self.note_interruption(Err(error))?,
        }
        if let Some(narrowed) = self.narrowed.take() {
            let end = self.confirm_lines(narrowed);
            self.note_interruption(end)?;
        }
        while let Some(control) = self.run_controls(&mut best)? {
            std::mem::replace(&mut best, control).discard()?;
        }
        if let Some(reference) = reference {
            let end = self.confirm_reference(reference, &best.plan);
            self.note_interruption(end)?;
        }
        self.result.is_smaller = best.plan != original;
        self.result.smallest = Some(PlanRate::new(size(&best.plan), best.seen));
        let dir = keep(&best, options)?;
        pass_on(&self.tester.target, &dir)?;
        // The page takes long on a busy machine, and the process may be killed meanwhile.
        let mut lines = self.result.lines(&self.stop_reason());
        lines.push(rows::path("Plan", &short_path(&dir).join("plan.toml")));
        self.print_result(&lines);
        put_away(&dir, options, Verdict::Violated)?;
        self.write_issue(&best, &dir)?;
        Ok(if has_time && self.interruption.is_none() {
            Exit::Holds
        } else {
            Exit::Inconclusive
        })
    }

    /// The end of a phase. After an interruption, it has passed.
    fn deadline(&self, percent: u32) -> Instant {
        let percent = if self.interruption.is_some() {
            0
        } else {
            percent
        };
        self.start + self.time / 100 * percent
    }

    /// Records an interruption, and returns any other error.
    fn note_interruption(&mut self, end: anyhow::Result<()>) -> anyhow::Result<()> {
        if let Err(error) = end {
            self.interruption = Some(error.downcast::<Interrupted>()?.signal);
        }
        Ok(())
    }

    fn stop_reason(&self) -> String {
        match self.interruption {
            Some(signal) => format!("The search was stopped by {signal}."),
            None => "The search ran out of time. Pass a longer --for to finish it.".into(),
        }
    }

    fn print_result(&self, lines: &[String]) {
        self.tester.progress.finish();
        for line in lines.iter().flat_map(|row| row.lines()) {
            (self.print)(line);
        }
    }

    /// The restarts follow a run and do not change it, so a plan with fewer of them still counts as the original.
    fn reproduce(&mut self, plan: Plan) -> anyhow::Result<Trial> {
        if plan.cluster.crash_states > FEW_CRASH_STATES {
            let mut quicker = plan.clone();
            quicker.cluster.crash_states = FEW_CRASH_STATES;
            let trial = self.run_original(quicker, REPRODUCTIONS)?;
            if trial.run.is_some() {
                return Ok(trial);
            }
        }
        self.run_original(plan, ORIGINAL_MAX)
    }

    fn run_original(&mut self, plan: Plan, runs_max: u64) -> anyhow::Result<Trial> {
        let mut trial = Trial::of(plan);
        let soon = self.deadline(ORIGINAL_END);
        let deadline = self.deadline(SCRIPT_END);
        let enough = |trials: &[Trial]| {
            let seen = trials[0].seen;
            seen.shown >= REPRODUCTIONS || (seen.shown > 0 && Instant::now() >= soon)
        };
        let end = self.tester.run(
            "original plan",
            Build::Tested,
            slice::from_mut(&mut trial),
            runs_max,
            deadline,
            enough,
        );
        self.note_interruption(end)?;
        self.result.original = PlanRate::new(size(&trial.plan), trial.seen);
        Ok(trial)
    }

    /// A bare plan has no verdict, so any violation has counted so far. From now on, only the headline of its first
    /// failed run does.
    fn choose_target(&mut self, original: &mut Trial) -> anyhow::Result<()> {
        if let Some(run) = &original.run
            && self.tester.target.wanted.is_empty()
        {
            self.tester.target = focus::headline_target(&judging::read_verdict(run)?, None);
            // The other failed runs may have had another failure.
            original.seen.runs -= original.seen.shown - 1;
            original.seen.shown = 1;
            self.result.original = PlanRate::new(size(&original.plan), original.seen);
        }
        Ok(())
    }

    /// The first of these builds that passes the original plan.
    fn choose_reference<'r>(
        &mut self,
        plan: &Plan,
        references: &'r [Reference],
    ) -> Result<Option<&'r Reference>, Stop> {
        for reference in references {
            let passes = self
                .tester
                .passes_on(reference, plan, 1, self.deadline(SEARCH_END))?;
            if passes.ok_or(Stop::OutOfTime)? {
                return Ok(Some(reference));
            }
            self.result.unfit_references.push(reference.name.clone());
        }
        Ok(None)
    }

    /// Replaces `best`, which is the original plan, with each smaller plan that fails repeatedly.
    fn search(&mut self, best: &mut Trial, reference: Option<&Reference>) -> Result<(), Stop> {
        let mut plan = best.plan.clone();
        let run = best
            .run
            .as_ref()
            .context("no run of the original plan was kept")?;
        let judgement = focus::only_target(&judging::read_verdict(run)?, &self.tester.target);
        let onset = Onset::read(run, &judgement)?;
        premises::drop_unrelated_claims(&mut plan, &Failure::of(&judgement));
        let mut suspects = BTreeSet::new();
        if plan.has_delays() {
            delays::list_held_lines(&mut plan, run)?;
            if let Some(onset) = onset {
                suspects = delays::lines_before(run, onset.at_ms)?;
            }
        }
        let mut judge = RunJudge {
            tester: &self.tester,
            reference,
            original: &plan,
            original_hits: best.seen,
            deadline: self.deadline(SEARCH_END),
            single_runs_deadline: self.deadline(SINGLE_RUNS_END),
            best,
            lacked_reference: false,
            narrowed: None,
        };
        let end = search::search(&plan, onset, &suspects, &mut judge);
        self.result.lacked_reference = judge.lacked_reference;
        self.narrowed = judge.narrowed;
        end
    }

    /// Names the lines if the plan fails more often with their delays than without. Otherwise the search has followed failures
    /// that had nothing to do with them.
    fn confirm_lines(&mut self, narrowed: Narrowed) -> anyhow::Result<()> {
        let Some(plain) = search::without_delays(&narrowed.plan) else {
            return Ok(());
        };
        let mut trials = [narrowed.plan, plain].map(Trial::of);
        let is_confirmed = |trials: &[Trial]| {
            delays::fails_more_often(trials[0].conclusive(), trials[1].conclusive())
        };
        let end = self.tester.run(
            "with and without the delayed lines",
            Build::Tested,
            &mut trials,
            CONTROL_RUNS_MAX,
            self.deadline(SCRIPT_END),
            is_confirmed,
        );
        if is_confirmed(&trials) {
            self.result.held_lines = narrowed.lines;
        }
        trials.into_iter().try_for_each(Trial::discard)?;
        end
    }

    /// The result names the reference only once that has passed the smallest plan too.
    fn confirm_reference(&mut self, reference: &Reference, plan: &Plan) -> anyhow::Result<()> {
        let deadline = self.deadline(REFERENCE_END);
        if self.tester.passes_on(reference, plan, 1, deadline)? == Some(true) {
            self.result.passes_on = Some(reference.name.clone());
            self.result.reference_release = Some(reference.describe());
        }
        Ok(())
    }

    /// Tests the script, and writes the page into the directory of the kept run.
    fn write_issue(&mut self, best: &Trial, dir: &Path) -> anyhow::Result<()> {
        let plan = &best.plan;
        let (judgement, _) = judging::judge_and_write(dir, false)?;
        let judgement = focus::only_target(&judgement, &self.tester.target);
        let mut issue = Issue::new(plan, dir, &judgement)?;
        self.try_script(plan, &mut issue)?;
        let summary = self.result.describe_search();
        let command = reproduce_command(short_path(dir), plan);
        let elsewhere = reproduce_elsewhere("report.html", plan) + &attempts_flag(best.seen);
        issue.write(best.seen, &summary, &elsewhere)?;
        let script = match issue.script_runs() {
            Ok(runs) if !runs.has_reproduced() => format!("none, because it {runs}"),
            Ok(runs) if self.result.script_omits.is_empty() => format!("{SCRIPT} {runs}"),
            Ok(runs) => format!("{SCRIPT} omits a part of the plan, and {runs}"),
            Err(why) => format!("none, because {why}"),
        };
        self.print_result(&[
            rows::labelled("Script", &script),
            rows::path("Issue page", &short_path(dir).join(PAGE)),
            rows::command("Reproduce", &command),
        ]);
        self.result.script = Some(dir.join(SCRIPT)).filter(|path| path.exists());
        self.result.page = Some(dir.join(PAGE));
        self.result.dir = Some(dir.to_owned());
        Ok(())
    }

    fn try_script(&mut self, plan: &Plan, issue: &mut Issue<'_>) -> anyhow::Result<()> {
        self.tester.progress = Progress::new("", false);
        self.tester.progress.now(SCRIPT);
        self.result.script_omits = issue.omissions();
        issue.try_script(
            &self.tester.options_for(plan).program.binary,
            self.deadline(SCRIPT_END),
        )?;
        self.result.script_runs = issue.script_runs().ok().cloned();
        Ok(())
    }

    /// Measures the plan's reproduction rate without each of its faults, and with all of them. Stops at a control that
    /// fails repeatedly, and returns it.
    fn run_controls(&mut self, best: &mut Trial) -> anyhow::Result<Option<Trial>> {
        let plan = &best.plan;
        let without = controls::control_plans(plan)
            .into_iter()
            .filter(|(_, control)| premises::keeps_failed_step(&self.tester.target, plan, control))
            .map(|(label, control)| (label, Trial::of(control)));
        let whole = ("with all steps".to_owned(), Trial::of(plan.clone()));
        let (labels, mut trials): (Vec<_>, Vec<_>) = without.chain([whole]).unzip();
        let end = self.tester.run(
            "control runs",
            Build::Tested,
            &mut trials,
            CONTROL_RUNS_MAX,
            self.deadline(CONTROL_END),
            |trials| controls::find_adoptable(plan, trials).is_some(),
        );
        self.note_interruption(end)?;
        if let Some(index) = controls::find_adoptable(plan, &trials) {
            return Ok(Some(trials.swap_remove(index)));
        }
        if let Some(whole) = trials.last() {
            best.seen.shown += whole.seen.shown;
            best.seen.runs += whole.seen.runs;
        }
        for (label, trial) in labels.into_iter().zip(trials) {
            let control = PlanRate::new(label, trial.conclusive());
            self.result.controls.push(control);
        }
        Ok(None)
    }
}

/// Gives `reproduce` enough attempts for a plan that does not always fail.
fn attempts_flag(seen: HitCount) -> String {
    let attempts = runs_to_rule_out(seen);
    if seen.shown == seen.runs || attempts <= ATTEMPTS_DEFAULT {
        return String::new();
    }
    format!(" --runs {attempts}")
}

/// Moves a trial's run into the output directory, and returns its new path.
fn keep(trial: &Trial, options: &RunOptions) -> anyhow::Result<PathBuf> {
    let run = trial
        .run
        .as_ref()
        .context("no run of the smallest plan was kept")?;
    let parent = options.out.join(&trial.plan.scenario);
    std::fs::create_dir_all(&parent)?;
    let dir = parent.join(run.file_name().unwrap_or_default());
    std::fs::rename(run, &dir)
        .with_context(|| format!("cannot move {} to {}", run.display(), dir.display()))?;
    point(&options.out, "latest", &dir);
    Ok(dir)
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
        "{steps}; {clients} client{}, {members} member{}, {seconds:.1} s of traffic",
        s(clients as u64),
        s(members.into())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rarer_failure_gets_more_attempts() {
        let flag = |shown, runs| attempts_flag(HitCount { shown, runs });
        assert_eq!(flag(3, 3), "");
        assert_eq!(flag(19, 20), "");
        assert_eq!(flag(2, 5), " --runs 10");
        assert_eq!(flag(1, 30), " --runs 72");
    }
}
