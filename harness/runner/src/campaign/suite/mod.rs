//! Executes a suite's runs in parallel, and records the result of each.
//!
//! A new violation is never retried, because a later pass would not disprove it. An inconclusive scenario is retried
//! alone, since a busy machine is the usual cause. A different bug does not make up for a missed one. A failure
//! that only resembles a known bug gets [`reruns`], among the other runs.
//!
//! Each parallel run needs 512 MiB of free memory, and waits until the disk has 800 MiB for it. A known bug's run is
//! kept without the members' data directories, so that the artifact stays small. The nightly suite extends one of each
//! scenario's ten runs to three minutes, and spends the last third of `--for` on its hunt.

mod display;
mod gates;
mod recording;
mod reruns;
mod resemblances;
pub(crate) mod split;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use checker::verdict::Exit;
use reports::suite::{self, Control, Outcome as Rating, PartKind, Suite, UnknownPart};
use scenarios::plan::STAGES;
use scenarios::{Overrides, Scenario, ScenarioOrigin, bugs};

pub use self::display::ProgressDisplay;
use self::gates::{Flips, run_flipped};
pub use self::recording::store;
use self::recording::{is_final_surprise, is_skipped, record_control};
use self::reruns::{References, Reruns};
use crate::campaign::combinations::Variation;
use crate::campaign::exit_code::exit_of;
use crate::campaign::resolution::{Rerun, WITHOUT_DELAYS};
use crate::campaign::running::Running;
use crate::campaign::shard::Shard;
use crate::campaign::upload::Uploader;
use crate::campaign::withheld::PrivateDirs;
use crate::campaign::{Cell, Jobs, PreparedRun, run, tidy};
use crate::run::progress::Progress;
use crate::run::{Interrupted, Outcome, Reporting};
use crate::subject::{self, EMBEDDED, Subject};
use crate::system::console::causes;
use crate::system::usage::usage;

/// The positive control: a bug that is planted to verify that gauntlet detects it, and the scenario to plant it in.
const CONTROL: (&str, &str) = ("14685", "defrag-crash");
const CONTROL_RUNS: u64 = 2;
/// The maximum number of extra runs, made one at a time, of a scenario that was inconclusive or did not reproduce its
/// expected bug.
const FURTHER_RUNS: u64 = 2;

/// One in this many runs of a scenario has extended traffic, starting with its second run.
const LONG_EVERY: u64 = 10;

pub struct SuiteOptions<'a> {
    /// Runs of each scenario on each store, if there is no time limit.
    pub runs: u64,
    pub extra: Extra,
    pub jobs: Jobs,
    pub shard: Option<Shard>,
    pub bug: Option<&'a str>,
    pub long_ms: Option<u64>,
}

pub struct Work<'a> {
    pub options: SuiteOptions<'a>,
    pub subjects: &'a [Subject],
    pub scenarios: &'a [Scenario],
    /// With `--for`, the time after which no extra run starts.
    pub until: Option<Instant>,
    pub first_seed: u64,
    pub out: &'a Path,
    /// If `out` may be published, the directories for runs of generated requests.
    pub private: Option<&'a PrivateDirs>,
    pub suite: Suite,
    pub board: ProgressDisplay,
    pub uploader: &'a mut Uploader,
}

/// The additional runs of a suite, besides running each scenario with consecutive seeds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extra {
    Nothing,
    /// Each storm gets as many runs as its row has seeds.
    RepeatStorms,
    /// Likewise, and any other scenario gets further runs until each of its stages has had its turn.
    CoverStages,
    /// Each combination of a nemesis and a workload has seeds of its own, and some of its runs mix two releases.
    VaryCombinations,
}

struct Planned<'a> {
    cell: Cell<'a>,
    variation: Variation,
    store: usize,
    /// The traffic duration of a long run, if the scenario's faults can repeat.
    long_ms: Option<u64>,
    /// Whether the scenario has large data. Its runs would starve others, so they are made alone.
    is_large: bool,
}

/// A run to execute.
struct Next<'a> {
    cell: Cell<'a>,
    /// The index of its scenario-and-store pair in the suite. `None` for the positive control, which checks that a planted bug
    /// is detected.
    index: Option<usize>,
    /// Set if it repeats a run whose failure resembles a known bug.
    rerun: Option<Rerun>,
    /// For a rerun, the gates that the repeated run flipped. A reference may lack some.
    repeated_gates: Option<Vec<String>>,
    /// After the run, whether its plan delays threads.
    has_delays: bool,
    /// The feature gates to flip. After the run, those that were flipped.
    gates: Vec<String>,
}

impl<'a> Next<'a> {
    fn new(index: Option<usize>, cell: Cell<'a>) -> Self {
        Self {
            cell,
            index,
            rerun: None,
            repeated_gates: None,
            has_delays: false,
            gates: Vec::new(),
        }
    }
}

impl<'a> Work<'a> {
    /// Runs the suite. `save` gets the results so far whenever a run is kept, or changes its scenario's outcome.
    pub fn run(&mut self, save: &mut dyn FnMut(&Suite)) -> anyhow::Result<()> {
        let extra = self.options.extra;
        let mut planned = self.planned()?;
        if extra == Extra::VaryCombinations {
            vary_combinations(&mut planned)?;
        }
        let embedded = subject::resolve(EMBEDDED, &[], &mut |_| {})?;
        let scenario = scenarios::find(CONTROL.1)?;
        let runs = match self.until {
            Some(_) => 1,
            None => self.options.runs,
        };
        self.suite.cells = planned.iter().map(Planned::unrun).collect();
        self.suite.control = Control {
            bug: bugs::named(CONTROL.0),
            scenario: CONTROL.1.into(),
            ..Control::default()
        };
        let flips = self
            .subjects
            .iter()
            .map(|subject| Flips::of(subject, self.out));
        let flips = flips.collect::<anyhow::Result<Vec<_>>>()?;
        let mut extra_runs = Vec::new();
        // For each store, the most runs that any of its scenarios gets.
        let mut most_runs = vec![if self.until.is_some() { u64::MAX } else { runs }; flips.len()];
        for (index, planned) in planned.iter().enumerate() {
            let scenario = planned.cell.scenario;
            let mut needed = match (extra, &scenario.origin) {
                (Extra::RepeatStorms | Extra::CoverStages, ScenarioOrigin::Storm(storm)) => {
                    storm.seeds
                }
                (Extra::CoverStages, _) => runs_for_all_stages(scenario)?,
                _ => runs,
            };
            if matches!(extra, Extra::RepeatStorms | Extra::CoverStages) {
                needed = needed.max(flips[planned.store].runs_needed(&scenario.name));
            }
            most_runs[planned.store] = needed.max(most_runs[planned.store]);
            extra_runs.extend((runs..needed).map(|number| (number, index)));
        }
        for (store, flips) in flips.iter().enumerate() {
            self.announce_unknown(
                store,
                |gate| flips.has_gate(gate, most_runs[store]),
                &planned,
            );
        }
        self.board.all = runs * planned.len() as u64 + extra_runs.len() as u64;

        let (out, until, first_seed) = (self.out, self.until, self.first_seed);
        let control = |number: u64| {
            let mut cell = Cell::new(&scenario, &embedded, 1 + number, out);
            cell.bug = Some(CONTROL.0);
            Next::new(None, cell)
        };
        let usual = |number: u64, index: usize| {
            let seed = planned[index]
                .variation
                .shift(first_seed.wrapping_add(number));
            Next {
                gates: flips[planned[index].store].of_run(number).to_vec(),
                ..Next::new(Some(index), planned[index].with_seed(seed))
            }
        };
        let has_time = |time_ms: &u64| {
            let over = Instant::now() + Duration::from_millis(*time_ms);
            until.is_none_or(|until| over < until)
        };
        let next = |number: u64, index: usize| {
            let long_ms = planned[index].long_ms;
            let long_ms = long_ms.filter(|_| number % LONG_EVERY == 1);
            let mut next = usual(number, index);
            next.cell.overrides.time_ms = long_ms.filter(has_time);
            next
        };
        let (large, small): (Vec<_>, Vec<_>) =
            (0..planned.len()).partition(|index| planned[*index].is_large);
        // Large scenarios fill the time only if there are no others.
        let (alone, repeated, jobs) = if small.is_empty() {
            (small, large, Jobs::These(1))
        } else {
            (large, small, self.options.jobs)
        };
        let of_all = |number| repeated.iter().map(move |index| next(number, *index));
        // There is nothing to repeat if the shard is empty or every scenario is skipped.
        let can_repeat = std::cell::Cell::new(!planned.is_empty());
        let references = References::new(self.subjects);
        let reruns = Reruns::new(&planned, &references);
        let of_alone = |number| alone.iter().map(move |index| usual(number, *index));
        self.execute(
            Jobs::These(1),
            (0..runs).flat_map(of_alone),
            &reruns,
            &can_repeat,
            save,
        )?;
        let in_time = || can_repeat.get() && until.is_some_and(|until| Instant::now() < until);
        let further = (runs..).take_while(|_| in_time()).flat_map(of_all);
        let further = further.take_while(|_| in_time());
        let all = std::iter::once(control(0)).chain((0..runs).flat_map(of_all));
        let all = all.chain(
            extra_runs
                .into_iter()
                .map(|(number, index)| usual(number, index)),
        );
        if self.suite.ended.is_none() {
            self.execute(jobs, all.chain(further), &reruns, &can_repeat, save)?;
        }

        for number in 1..=FURTHER_RUNS {
            if self.suite.ended.is_some() {
                break;
            }
            let again = !self.suite.control.caught && number < CONTROL_RUNS;
            let mut runs = Vec::from_iter(again.then(|| control(number)));
            for (index, cell) in self.suite.cells.iter().enumerate() {
                for (number, gates) in (cell.runs.len() as u64..).zip(gates_to_retry(cell)) {
                    runs.push(Next {
                        gates: gates.to_vec(),
                        ..usual(number, index)
                    });
                }
            }
            self.board.all = self.board.finished + runs.len() as u64;
            self.execute(Jobs::These(1), runs, &reruns, &can_repeat, save)?;
        }
        self.conclude_resemblances(&reruns);
        self.board.bar.finish_and_clear();
        tidy(self.out, self.scenarios);
        for planned in &planned {
            tidy(self.out, planned.variation.mixed.as_slice());
        }
        Ok(())
    }

    /// Notes and prints what a store has that gauntlet does not know.
    fn announce_unknown(
        &mut self,
        store: usize,
        will_flip: impl Fn(&str) -> bool,
        planned: &[Planned<'_>],
    ) {
        let tries_failpoints = |planned: &Planned<'_>| {
            planned.store == store
                && planned
                    .cell
                    .scenario
                    .combination()
                    .is_some_and(|combination| combination.tries_all_failpoints())
        };
        let will_test = |part: &UnknownPart| match part.kind {
            PartKind::Gate => will_flip(&part.name),
            PartKind::Failpoint => planned.iter().any(tries_failpoints),
            PartKind::Rpc | PartKind::Field => false,
        };
        self.suite.stores[store].unknown = self.subjects[store].unknown_parts();
        for line in self.suite.stores[store].announce_unknown(will_test) {
            self.board.notice(&line);
        }
    }

    /// The scenario-and-store pairs that this shard runs, the longest-running first.
    fn planned(&self) -> anyhow::Result<Vec<Planned<'a>>> {
        let mut cells = Vec::new();
        let mut rejected = None;
        let mut expects_bug = false;
        for (scenario, store) in split::order(self.scenarios, self.subjects.len())? {
            let mut cell = Cell::new(scenario, &self.subjects[store], self.first_seed, self.out);
            if self.options.bug.is_some() {
                cell.bug = self.options.bug;
                let ready = cell.prepare();
                // A combination is written for no bug, and so may catch any.
                let is_combination = scenario.combination().is_some();
                let can_catch =
                    |ready: &PreparedRun| is_combination || !ready.plan.expect.is_empty();
                if !ready
                    .as_ref()
                    .is_ok_and(|ready| can_catch(ready) && !ready.already_present)
                {
                    cell.bug = None;
                }
                expects_bug |= ready.as_ref().is_ok_and(can_catch);
                rejected = ready.err().or(rejected);
            }
            cells.push((cell, store));
        }
        if let Some(error) = rejected
            && cells.iter().all(|(cell, _)| cell.bug.is_none())
        {
            return Err(error);
        }
        if let Some(id) = self.options.bug.filter(|_| !expects_bug) {
            return Err(no_scenario_for_bug(id));
        }
        let mut planned = Vec::new();
        for (cell, store) in split::take(cells, self.options.shard) {
            let plan = scenarios::plan(cell.scenario, self.first_seed, &Overrides::default())?;
            planned.push(Planned {
                is_large: plan.traffic.has_large_preload(),
                long_ms: self.long(cell.scenario)?,
                cell,
                variation: Variation::default(),
                store,
            });
        }
        Ok(planned)
    }

    /// The traffic duration of a scenario's long run, or `None` if the suite has no long runs or the faults cannot repeat.
    fn long(&self, scenario: &Scenario) -> Result<Option<u64>, scenarios::Error> {
        let Some(long_ms) = self.options.long_ms else {
            return Ok(None);
        };
        let overrides = Overrides {
            time_ms: Some(long_ms),
            ..Overrides::default()
        };
        let plan = scenarios::plan(scenario, self.first_seed, &overrides)?;
        Ok((!plan.rounds.is_empty()).then_some(long_ms))
    }

    /// Executes these runs and the reruns that they need, and records their outcomes. Clears `can_repeat` once every scenario
    /// has been skipped on every store.
    fn execute<'c>(
        &mut self,
        jobs: Jobs,
        runs: impl IntoIterator<Item = Next<'c>>,
        reruns: &Reruns<'c>,
        can_repeat: &std::cell::Cell<bool>,
        save: &mut dyn FnMut(&Suite),
    ) -> anyhow::Result<()> {
        let mut runs = runs.into_iter().fuse();
        let runs = std::iter::from_fn(|| reruns.pop().or_else(|| runs.next()));
        let references = reruns.references;
        let private = self.private;
        let execute = |next: &mut Next<'c>| outcome_of(next, references, private);
        let end = run(jobs, self.out, runs, execute, |next, outcome| {
            match next.index {
                Some(index) => self.record_with_reruns(index, &next, outcome, reruns, save)?,
                None => record_control(outcome, &mut self.suite.control)?,
            }
            self.uploader.retry_if_due();
            let mut runs = self.suite.cells.iter().map(|cell| &cell.runs);
            can_repeat.set(runs.any(|runs| runs.is_empty() || !runs.iter().all(is_skipped)));
            Ok(None)
        });
        match end {
            Err(error) if error.is::<Interrupted>() => self.suite.ended = Some(error.to_string()),
            end => end?,
        }
        Ok(())
    }
}

/// The flipped gates of each further run that a scenario needs. A pass with other gates does not make up for an
/// inconclusive run.
fn gates_to_retry(cell: &suite::Cell) -> Vec<&[String]> {
    if is_final_surprise(cell.outcome) {
        return Vec::new();
    }
    let mut is_judged = BTreeMap::new();
    for run in &cell.runs {
        *is_judged.entry(&run.gates[..]).or_default() |= run.outcome != Rating::Undecided;
    }
    is_judged.retain(|_, is_judged: &mut bool| !*is_judged);
    if is_judged.is_empty() && matches!(cell.outcome, Rating::Undecided | Rating::Absent) {
        return vec![&[]];
    }
    is_judged.into_keys().collect()
}

fn vary_combinations(planned: &mut [Planned<'_>]) -> Result<(), scenarios::Error> {
    let mut can_mix = BTreeMap::new();
    for planned in planned {
        if let Some(combination) = planned.cell.scenario.combination() {
            let can_mix = can_mix
                .entry(planned.store)
                .or_insert_with(|| planned.cell.can_mix_releases());
            planned.variation = Variation::of(combination, *can_mix)?;
        }
    }
    Ok(())
}

/// The number of consecutive seeds after which a scenario's stages repeat. No list is longer than the table of stages.
fn runs_for_all_stages(scenario: &Scenario) -> Result<u64, scenarios::Error> {
    let stages =
        |seed| scenarios::plan(scenario, seed, &Overrides::default()).map(|plan| plan.stages());
    let first = stages(0)?;
    let mut runs = 1;
    while runs < STAGES.len() as u64 && stages(runs)? != first {
        runs += 1;
    }
    Ok(runs)
}

/// The error for a `--bug` that would have no effect, because none of the chosen scenarios reproduces the bug.
pub fn no_scenario_for_bug(id: &str) -> anyhow::Error {
    let example = bugs::find(id).and_then(|bug| bug.shown_by());
    let hint = String::from_iter(example.map(|name| format!("; try {name}")));
    usage(format!(
        "--bug {id}: none of these scenarios reproduces it{hint}"
    ))
}

impl Planned<'_> {
    fn with_seed(&self, seed: u64) -> Cell<'_> {
        self.variation.apply(Cell {
            seed,
            ..self.cell.clone()
        })
    }

    fn unrun(&self) -> suite::Cell {
        suite::Cell {
            scenario: self.cell.scenario.name.clone(),
            title: self.cell.scenario.title.clone(),
            store: self.store,
            outcome: Rating::NotRun,
            bugs: Vec::new(),
            runs: Vec::new(),
        }
    }
}

/// Runs one scenario on one store. Every error except an interruption by a signal becomes an outcome.
fn outcome_of<'c>(
    next: &mut Next<'c>,
    references: &'c References<'c>,
    private: Option<&PrivateDirs>,
) -> anyhow::Result<Outcome> {
    let _running = Running::start(&next.cell.scenario.name);
    if next.rerun.is_some_and(|rerun| rerun.is_of_reference)
        && let Err(why) = references.substitute(next)
    {
        return Ok(Outcome {
            exit: Exit::NothingRan.code(),
            why: Some(why),
            ..Outcome::default()
        });
    }
    let cell = &mut next.cell;
    let is_built_in = cell.scenario.is_built_in();
    let has_delays = std::cell::Cell::new(false);
    let outcome = run_flipped(cell, &mut next.gates, |mut ready| {
        has_delays.set(ready.plan.has_delays());
        if next.rerun.is_some_and(|rerun| rerun.omits_delays) {
            ready.plan.omit_delays(WITHOUT_DELAYS);
        }
        ready.options.allows_stale = is_built_in;
        match private {
            Some(private) if ready.plan.has_generated_requests() => {
                ready.execute_privately(private)
            }
            _ => ready.execute(&Progress::new("", true), Reporting::UnlessPassed),
        }
    });
    next.has_delays = has_delays.get();
    match outcome {
        Err(error) if !error.is::<Interrupted>() => Ok(Outcome {
            scenario: cell.scenario.name.clone(),
            seed: cell.seed.to_string(),
            exit: exit_of(&error).code(),
            why: Some(causes(&error)),
            ..Outcome::default()
        }),
        // The control's records have a planted bug, and must not pass for those of the user's store.
        Err(mut error) if next.index.is_none() => {
            if let Some(interrupted) = error.downcast_mut::<Interrupted>() {
                let dir = std::mem::replace(&mut interrupted.dir, cell.out.to_owned());
                std::fs::remove_dir_all(dir)?;
            }
            Err(error)
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_scenarios_with_lists_of_stages_need_further_runs() {
        for (name, runs) in [
            ("random-kills", 1),
            ("defrag-crash", 2),
            ("auth-member-crash", 6),
        ] {
            assert_eq!(
                runs_for_all_stages(&scenarios::find(name).unwrap()).unwrap(),
                runs
            );
        }
    }

    #[test]
    fn an_inconclusive_run_is_retried_with_its_own_gates() {
        let retries = |defaults: &[&str], flipped: &[&str]| {
            let run = |outcome: &&str, gates: &[&str]| {
                let run = serde_json::json!({"seed": "1", "outcome": outcome, "exit": 0, "summary": "", "time_to_verdict_ms": 0, "gates": gates});
                serde_json::from_value(run).unwrap()
            };
            let mut runs: Vec<suite::Run> =
                defaults.iter().map(|outcome| run(outcome, &[])).collect();
            runs.extend(flipped.iter().map(|outcome| run(outcome, &["A=false"])));
            let cell = suite::Cell {
                scenario: String::new(),
                title: String::new(),
                store: 0,
                outcome: suite::Cell::outcome_of(&runs),
                bugs: Vec::new(),
                runs,
            };
            let gates = gates_to_retry(&cell).into_iter();
            gates.map(|gates| gates.concat()).collect::<Vec<_>>()
        };
        assert_eq!(retries(&["kept"], &["undecided"]), ["A=false"]);
        assert_eq!(retries(&["undecided"], &["kept"]), [""]);
        assert_eq!(retries(&["undecided"], &["undecided"]), ["", "A=false"]);
        assert_eq!(retries(&["absent"], &[]), [""]);
        assert!(retries(&["kept"], &["undecided", "kept"]).is_empty());
        assert!(retries(&["new"], &["undecided"]).is_empty());
    }

    #[test]
    fn the_embedded_store_has_a_failpoint_for_every_stage() {
        for stage in &STAGES {
            assert!(store::failpoint::NAMES.contains(&stage.point), "{stage:?}");
        }
    }
}
