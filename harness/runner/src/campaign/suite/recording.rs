//! Turns the outcome of each run into a row of the suite's results, and keeps or removes the run's directory.

use checker::verdict::{Exit, Guarantee};
use reports::suite::{self, Control, Outcome as Rating, PartKind, Run, Store, Suite, UnknownPart};
use reports::{Story, quoted};
use scenarios::plan::StoreKind;

use super::{Next, Work};
use crate::run::{Outcome, remove_data};
use crate::subject::{Subject, gate_name};

impl Work<'_> {
    /// Adds a run to the results of its scenario and store. Keeps the run directory only for a new violation, a harness
    /// failure, an inconclusive run, or the first reproduction of a known bug. The first run that `is_doubted` for a
    /// resemblance may yet fail the scenario, and is kept too.
    pub(super) fn record(
        &mut self,
        index: usize,
        next: &Next<'_>,
        mut outcome: Outcome,
        is_doubted: bool,
        save: &mut dyn FnMut(&Suite),
    ) -> anyhow::Result<()> {
        let executed = &next.cell;
        let mut run = to_result(&outcome, next);
        let store = &mut self.suite.stores[self.suite.cells[index].store];
        note_tested(&mut store.unknown, &run, outcome.story.as_ref());
        let bugs = match &outcome.story {
            Some(story) if run.has_only_known_bugs() => story.bugs.as_slice(),
            _ => &[],
        };
        let is_first_of_bug =
            is_doubted || bugs.iter().any(|bug| self.suite.run_of_bug(bug).is_none());
        let cell = &mut self.suite.cells[index];
        let has_stages = |story: &Story| cell.learns_stages_from(story);
        if is_first_of_bug || outcome.story.as_ref().is_some_and(has_stages) {
            run.story.clone_from(&outcome.story);
        }
        let has_failed = is_final_surprise(run.outcome);
        let is_first_failure = has_failed && !is_final_surprise(cell.outcome);
        let earlier_outcome = cell.outcome;
        for bug in outcome.story.iter().flat_map(|story| &story.bugs) {
            if !cell.bugs.iter().any(|listed| listed.name == bug.name) {
                cell.bugs.push(bug.clone());
            }
        }
        let keep = is_first_of_bug
            || [Rating::New, Rating::Failed, Rating::Undecided].contains(&run.outcome);
        if let (true, Some(dir)) = (keep, &outcome.dir) {
            // A withheld run is not in the job's output.
            let within = dir.strip_prefix(self.out).ok();
            run.dir = within.map(|within| within.display().to_string());
            if is_first_of_bug && run.has_only_known_bugs() {
                // Preallocated WALs would add hundreds of megabytes to the artifact of a job that passes.
                remove_data(dir)?;
            }
        } else {
            outcome.remove()?;
        }
        if !(is_skipped(&run) && cell.runs.iter().any(is_skipped)) {
            cell.runs.push(run);
        }
        cell.outcome = suite::Cell::outcome_of(&cell.runs);
        if keep || cell.outcome != earlier_outcome {
            save(&self.suite);
        }
        if is_first_failure {
            self.announce_failure(index, &outcome);
        }
        if has_failed && let Some(dir) = &outcome.dir {
            self.uploader.send(dir, &self.suite.cells[index].scenario);
        }
        self.board.show(&self.suite.cells, executed.subject, index);
        Ok(())
    }

    /// Announces a scenario's first failure on a store, unless the summary is about to follow.
    fn announce_failure(&self, index: usize, outcome: &Outcome) {
        let cell = &self.suite.cells[index];
        let is_last_run = self.until.is_none() && self.board.finished + 1 >= self.board.all;
        if is_last_run {
            return;
        }
        let mut line = format!(
            "! {} failed on {}",
            cell.scenario, self.suite.stores[cell.store].short
        );
        if let Some(dir) = &outcome.dir {
            line += &format!(": {}", dir.display());
        }
        self.board.notice(&line);
    }
}

/// Marks the unknown gates that a conclusive run flipped, and the unknown failpoints that it reached.
fn note_tested(parts: &mut [UnknownPart], run: &Run, story: Option<&Story>) {
    if matches!(
        run.outcome,
        Rating::Undecided | Rating::NotRun | Rating::Failed
    ) {
        return;
    }
    for part in parts {
        part.tested |= match part.kind {
            PartKind::Gate => run.gates.iter().any(|flip| gate_name(flip) == part.name),
            PartKind::Failpoint => {
                story.is_some_and(|story| story.guarantees.reached.contains(&part.name))
            }
            PartKind::Rpc | PartKind::Field => false,
        };
    }
}

pub(super) fn is_skipped(run: &Run) -> bool {
    run.outcome == Rating::NotRun
}

/// Whether a run fails the suite regardless of later runs. A missing expected bug does not: it may still reproduce.
pub(super) fn is_final_surprise(outcome: Rating) -> bool {
    matches!(outcome, Rating::New | Rating::Failed)
}

/// Records whether the planted bug was detected, and deletes the run directory.
pub(super) fn record_control(mut outcome: Outcome, control: &mut Control) -> std::io::Result<()> {
    control.runs += u64::from(!outcome.is_skipped());
    control.caught |= outcome.exit() == Exit::Violated;
    let why = outcome.why.take().unwrap_or(outcome.sentence.clone());
    control.why = (!control.caught).then_some(why);
    outcome.remove()
}

pub fn store(subject: &Subject) -> Store {
    let pin = &subject.pin;
    let (name, short) = match pin.kind {
        StoreKind::Etcd if pin.spec.contains('/') => {
            let file = pin.spec.rsplit('/').next().unwrap_or(&pin.spec);
            (format!("etcd {} ({})", pin.version, pin.spec), file.into())
        }
        StoreKind::Etcd => (format!("etcd {}", pin.version), pin.version.clone()),
        StoreKind::Embedded => ("the embedded store".into(), pin.spec.clone()),
        StoreKind::Command => (pin.called(), pin.program().unwrap_or(pin.spec.clone())),
    };
    Store {
        spec: pin.spec.clone(),
        name,
        short,
        etcd_args: subject.etcd_args.clone(),
        unknown: Vec::new(),
        resemblances: Vec::new(),
    }
}

pub(super) fn to_result(outcome: &Outcome, next: &Next<'_>) -> Run {
    let cell = &next.cell;
    let missing = &outcome.missing_bugs;
    let result = match outcome.exit() {
        Exit::Holds | Exit::Known if !missing.is_empty() => Rating::Absent,
        Exit::Holds => Rating::Passed,
        Exit::Known => Rating::Known,
        Exit::Violated | Exit::Liveness => Rating::New,
        Exit::Inconclusive => Rating::Undecided,
        Exit::NothingRan => Rating::NotRun,
        _ => Rating::Failed,
    };
    // The story's command restarts a crash state from the run directory, which may be deleted.
    let may_lose_state = result != Rating::New && outcome.broken.contains(&Guarantee::Recovers);
    let command = match &outcome.story {
        Some(story) if !may_lose_state => story.command.clone(),
        _ => {
            let typed: Vec<_> = cell.typed().iter().map(|word| quoted(word)).collect();
            let scenario = typed.join(" ");
            let store = quoted(&cell.subject.pin.spec);
            let seed = &outcome.seed;
            Some(format!(
                "gauntlet run {scenario} --store {store} --seed {seed}"
            ))
        }
    };
    let missing = if result == Rating::Absent {
        &missing[..]
    } else {
        &[]
    };
    let summary = if missing.is_empty() {
        outcome.why.clone().unwrap_or(outcome.sentence.clone())
    } else {
        let bugs = Vec::from_iter(missing.iter().map(|bug| format!("{bug}: {}", bug.title)));
        format!("An expected bug did not reproduce: {}.", bugs.join("; "))
    };
    Run {
        seed: outcome.seed.clone(),
        outcome: result,
        exit: outcome.exit,
        summary,
        broken: outcome.broken.iter().map(ToString::to_string).collect(),
        missing: missing.iter().map(|bug| bug.id.clone()).collect(),
        unchecked_limits: outcome
            .story
            .as_ref()
            .is_some_and(|story| story.unchecked_limits),
        not_checked: (outcome.story.iter())
            .flat_map(|story| story.not_covered.clone())
            .collect(),
        stale: (outcome.story.iter())
            .flat_map(|story| story.stale.clone())
            .collect(),
        changed: (outcome.story.iter())
            .flat_map(|story| story.changed.clone())
            .collect(),
        denied: outcome.denied.clone(),
        time_to_verdict_ms: outcome.time_to_verdict_ms,
        command,
        gates: next.gates.clone(),
        planted: cell.bug.map(str::to_owned),
        dir: None,
        story: outcome.story.clone().filter(|story| {
            result == Rating::New || result == Rating::Passed && !story.allowed_exits.is_empty()
        }),
    }
}
