//! Schedules the reruns that a suite's [`Resemblances`] need, and turns their resolutions into the suite's result.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::OnceLock;

use checker::known::Target;
use checker::verdict::Exit;
use reports::focus;
use reports::suite::{self, Outcome as Rating, Problem, Resemblance, Suite};

use super::recording::{is_final_surprise, to_result};
use super::resemblances::{Case, PlanId, Resemblances};
use super::{Next, Planned, Work};
use crate::campaign::resolution::{self, Resolution};
use crate::judging;
use crate::run::Outcome;
use crate::subject::{Subject, gate_name};
use crate::system::console::causes;

/// The reference of each store, which is installed when a run first needs it.
pub(super) struct References<'a>(Vec<(&'a Subject, OnceLock<Result<Subject, String>>)>);

impl<'a> References<'a> {
    pub(super) fn new(builds: &'a [Subject]) -> Self {
        Self(
            builds
                .iter()
                .map(|build| (build, OnceLock::new()))
                .collect(),
        )
    }

    /// Moves a run to the reference of its store, without the flags and gates that the reference lacks.
    pub(super) fn substitute<'c>(&'c self, next: &mut Next<'c>) -> Result<(), String> {
        let mut stores = self.0.iter();
        let (build, reference) = stores
            .find(|(build, _)| std::ptr::eq(*build, next.cell.subject))
            .expect("a rerun is on one of the suite's stores");
        let find = || resolution::find_reference(build).map_err(|error| causes(&error));
        let reference = reference.get_or_init(find).as_ref()?;
        next.cell.subject = reference;
        next.cell.overrides.etcd_args = reference.etcd_args.clone();
        next.gates
            .retain(|flip| reference.pin.gates.contains_key(gate_name(flip)));
        Ok(())
    }
}

/// The index of a scenario-and-store pair, and the gates that its runs flipped.
pub(super) type Group = (usize, Vec<String>);

pub(super) struct Reruns<'a> {
    planned: &'a [Planned<'a>],
    pub(super) references: &'a References<'a>,
    groups: RefCell<BTreeMap<Group, Resemblances>>,
    queue: RefCell<VecDeque<Next<'a>>>,
}

impl<'a> Reruns<'a> {
    pub(super) fn new(planned: &'a [Planned<'a>], references: &'a References<'a>) -> Self {
        Self {
            planned,
            references,
            groups: RefCell::default(),
            queue: RefCell::default(),
        }
    }

    pub(super) fn pop(&self) -> Option<Next<'a>> {
        self.queue.borrow_mut().pop_front()
    }
}

impl Work<'_> {
    /// Records a run, and queues the reruns that are due. A rerun counts as a run of its scenario only if it shows something new.
    pub(super) fn record_with_reruns(
        &mut self,
        index: usize,
        next: &Next<'_>,
        mut outcome: Outcome,
        reruns: &Reruns<'_>,
        save: &mut dyn FnMut(&Suite),
    ) -> anyhow::Result<()> {
        let gates = next.repeated_gates.as_ref().unwrap_or(&next.gates);
        let mut groups = reruns.groups.borrow_mut();
        let group = groups.entry((index, gates.clone())).or_default();
        let plan = PlanId {
            seed: next.cell.seed,
            time_ms: next.cell.overrides.time_ms,
        };
        let position = self.suite.cells[index].runs.len();
        let is_doubted = group.add(plan, next.rerun, next.has_delays, &outcome, position);
        let is_news = next.rerun.is_none_or(|rerun| {
            let has_failed = is_final_surprise(to_result(&outcome, next).outcome);
            !rerun.is_of_reference && (is_doubted || has_failed)
        });
        if is_news {
            self.record(index, next, outcome, is_doubted, save)?;
        } else {
            outcome.remove()?;
            self.board.show(&self.suite.cells, next.cell.subject, index);
        }
        self.fail_if_worse(index, group, save)?;
        if self.has_failed() {
            // More runs would not change the job's result.
            reruns.queue.borrow_mut().clear();
            return Ok(());
        }
        for (plan, rerun) in group.take_due() {
            let mut cell = reruns.planned[index].with_seed(plan.seed);
            cell.overrides.time_ms = plan.time_ms;
            reruns.queue.borrow_mut().push_back(Next {
                rerun: Some(rerun),
                repeated_gates: Some(gates.clone()),
                gates: gates.clone(),
                ..Next::new(Some(index), cell)
            });
            self.board.all += 1;
        }
        Ok(())
    }

    fn has_failed(&self) -> bool {
        let mut cells = self.suite.cells.iter();
        cells.any(|cell| is_final_surprise(cell.outcome))
    }

    fn describe(&self, index: usize, group: &Resemblances, case: &Case) -> String {
        let build = &self.subjects[self.suite.cells[index].store];
        let reference = resolution::name_reference(build);
        group.evidence(case).describe(&reference)
    }

    /// Turns the first run of a failure that the reference has far less often into a new violation, and rewrites its report.
    fn fail_if_worse(
        &mut self,
        index: usize,
        group: &Resemblances,
        save: &mut dyn FnMut(&Suite),
    ) -> anyhow::Result<()> {
        let mut cases = group.cases.iter();
        let Some(case) = cases.find(|case| group.resolve(case) == Resolution::Worse) else {
            return Ok(());
        };
        let reason = self.describe(index, group, case);
        let cell = &mut self.suite.cells[index];
        if is_final_surprise(cell.outcome) {
            return Ok(());
        }
        let run = &mut cell.runs[case.first_run];
        run.outcome = Rating::New;
        run.exit = Exit::Violated.code();
        if let Some(dir) = run.dir.as_ref().map(|dir| self.out.join(dir)) {
            let target = Target {
                wanted: vec![case.failure.clone()],
                ..Target::default()
            };
            let verdict = judging::read_verdict(&dir)?;
            let verdict = match target.finding(&verdict) {
                Some(finding) => focus::on(&verdict, finding),
                None => verdict,
            };
            judging::write_target(&dir, &target)?;
            let story = judging::write_report(&dir, &focus::as_regression(&verdict, &reason))?;
            run.summary.clone_from(&story.sentence);
            run.story = Some(story);
            self.uploader.send(&dir, &cell.scenario);
        }
        cell.outcome = suite::Cell::outcome_of(&cell.runs);
        save(&self.suite);
        Ok(())
    }

    /// Turns the first run of a failure that stays open into an inconclusive run, which reproduces no known bug.
    fn mark_inconclusive(&mut self, index: usize, case: &Case) {
        let cell = &mut self.suite.cells[index];
        let run = &mut cell.runs[case.first_run];
        if run.outcome == Rating::New {
            return;
        }
        run.outcome = Rating::Undecided;
        run.exit = Exit::Inconclusive.code();
        run.summary = format!(
            "a failure resembles {}, and repeats have not ruled out a regression",
            case.bug
        );
        cell.outcome = cell.outcome.min(Rating::Undecided);
        let name = case.bug.trim_start_matches("etcd ");
        cell.bugs.retain(|bug| bug.name != name);
    }

    /// Notes why each resemblance passes. One that is still open makes the job inconclusive, unless that has failed anyway.
    pub(super) fn conclude_resemblances(&mut self, reruns: &Reruns<'_>) {
        let mut listed = BTreeSet::new();
        for ((index, _), group) in reruns.groups.borrow().iter() {
            let cases = group.cases.iter();
            let mut cases: Vec<_> = cases.map(|case| (group.resolve(case), case)).collect();
            // A bug is listed with its worst failure.
            cases.sort_by_key(|(resolution, _)| std::cmp::Reverse(*resolution));
            for (resolution, case) in cases {
                if resolution == Resolution::Open {
                    self.mark_inconclusive(*index, case);
                }
                if !listed.insert((*index, case.bug.clone(), resolution >= Resolution::Open)) {
                    continue;
                }
                let reason = self.describe(*index, group, case);
                let cell = &self.suite.cells[*index];
                if resolution < Resolution::Open {
                    let passed = Resemblance {
                        bug: case.bug.clone(),
                        scenario: cell.scenario.clone(),
                        reason,
                    };
                    self.suite.stores[cell.store].resemblances.push(passed);
                } else if !self.has_failed() && self.suite.ended.is_none() {
                    let message = resolution::describe_open(
                        &format!("A failure in {}", cell.scenario),
                        &case.bug,
                        &reason,
                        group.reference_problem.as_deref(),
                    );
                    let problem =
                        Problem::new(Exit::Inconclusive, "resembles a known bug", &message);
                    self.suite.problems.push(problem);
                }
            }
        }
    }
}
