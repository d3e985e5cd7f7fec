//! Records what a pair of runs compared, and what it could not.

use std::collections::BTreeMap;

use checker::history::words::count;
use checker::measure::limits::AFTER_FAILURE;
use checker::verdict::Guarantee;
use reports::suite::comparison::DifferenceKind;

use super::{Job, Scheduler};
use crate::compare::builds::{BASE, BUILD_NAMES, NEW};
use crate::compare::comparable;
use crate::compare::harm::is_fault_in_any_release;
use crate::compare::id::DifferenceId;
use crate::compare::observation::{Observation, RunStatus};
use crate::compare::trial::{REQUESTS, Trial, Workload};

/// What was left out of the scenarios and request sequences that were compared.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// For each scenario, the gaps of its most complete pair of runs.
    by_scenario: BTreeMap<String, Vec<String>>,
    responses: usize,
}

impl Gaps {
    pub(super) fn add(&mut self, scenario: &str, gaps: Vec<String>) {
        let known = self.by_scenario.get(scenario);
        if known.is_none_or(|known| gaps.len() < known.len()) {
            self.by_scenario.insert(scenario.to_owned(), gaps);
        }
    }

    /// Lists each gap with its scenario. `unstable` counts the surveyed values on which the base build's runs disagree.
    pub(super) fn into_notes(self, unstable: usize) -> Vec<(String, String)> {
        let by_scenario = self.by_scenario.into_iter();
        let mut notes = Vec::from_iter(by_scenario.flat_map(|(name, gaps)| {
            gaps.into_iter()
                .map(move |gap| (name.clone(), format!("{gap:.600}")))
        }));
        for (name, number, noun, why) in [
            (
                REQUESTS,
                self.responses,
                "response",
                "a write had different outcomes, or only the base build violated a guarantee",
            ),
            ("surveys", unstable, "value", "not stable on the base build"),
        ] {
            notes.extend(
                (number > 0).then(|| (name.into(), format!("{} ({why})", count(number, noun)))),
            );
        }
        notes
    }
}

/// Says which builds never served and why.
fn why_unserved(pair: &[Observation; 2]) -> String {
    let unserved = pair
        .iter()
        .zip(BUILD_NAMES)
        .filter(|(run, _)| run.never_served);
    let reasons = Vec::from_iter(unserved.map(|(run, name)| {
        let why = run
            .signals
            .iter()
            .find(|(id, _)| is_fault_in_any_release(id));
        let why = String::from_iter(why.map(|(_, signal)| format!(": {:.260}", signal.text)));
        format!("the {name} build did not start{why}")
    }));
    reasons.join("; ")
}

/// Why a pair of runs that both have a verdict does not compare their scenario, if it does not.
fn why_incomplete(pair: &[Observation; 2]) -> Option<String> {
    let has_survey = pair.iter().any(Observation::has_survey);
    let failures = pair.each_ref().map(|run| {
        let mut signals = run.signals.iter();
        let failure = signals.find(|(id, _)| id.kind() == DifferenceKind::Failure);
        failure.map(|(_, failure)| format!(". {}", failure.text))
    });
    let why = failures.iter().flatten().next().map_or("", String::as_str);
    let shares_context = || {
        pair[NEW]
            .facts
            .keys()
            .any(|context| pair[BASE].facts.contains_key(context))
    };
    Some(
        match pair
            .each_ref()
            .map(|run| run.status == RunStatus::Inconclusive)
        {
            [true, true] => format!("the runs of both builds were inconclusive{why}"),
            [true, false] => format!("the new build's run was inconclusive{why}"),
            _ if !has_survey => return None,
            [false, true] => format!("the base build's run was inconclusive{why}"),
            _ if !why.is_empty() => format!("the surveyed values were not compared{why}"),
            _ if shares_context() => return None,
            _ => format!(
                "no case was surveyed on both builds. Missing: {}",
                comparable::gaps(pair).join("; ")
            ),
        },
    )
}

impl Scheduler<'_> {
    /// Records a guarantee, limit or expectation that the base build fails, and the expectations that a failure kept from being checked.
    pub(super) fn note_failed_limits(&mut self, trial: &Trial, pair: &[Observation; 2]) {
        let [new, base] = pair;
        let name = trial.name();
        if let Some(failure) = base.unexplained_limit().or(base.unexplained_violation()) {
            self.warn(
                format!("The base build fails {name}: "),
                &failure.text,
                base,
            );
        }
        // After an early crash, the scenario runs again to its end.
        if !trial.is_required || new.early_crash().is_some() && !trial.outlasts_crashes {
            return;
        }
        let incomplete = &mut self.coverage.incomplete;
        if new.skipped_expectations > 0 && incomplete.iter().all(|(other, _)| other != name) {
            let failures = new
                .signals
                .iter()
                .filter(|(id, _)| is_fault_in_any_release(id));
            let first = failures.min_by_key(|(id, _)| {
                !id.is_violation_of(Guarantee::Limits)
                    && !matches!(id, DifferenceId::StepFailure(_))
            });
            let text = first.map_or(AFTER_FAILURE, |(_, failure)| &failure.text);
            incomplete.push((name.to_owned(), text.to_owned()));
            let start = format!("After a failed step, a run of {name} did not check ");
            self.warn(
                start,
                &count(new.skipped_expectations as usize, "later step"),
                new,
            );
        }
    }

    /// Adds a warning about a run, unless one has the same start.
    fn warn(&mut self, start: String, rest: &str, run: &Observation) {
        let warnings = &mut self.coverage.warnings;
        if !warnings.iter().any(|warning| warning.starts_with(&start)) {
            let citation = self.failed_runs.cite(run.dir.as_deref());
            warnings.push(format!("{start}{rest}.{citation}"));
        }
    }

    /// Records what a run reached and, if it executed changed code of the new build, its faults.
    pub(super) fn count_run(&mut self, job: &Job, run: &Observation) {
        self.coverage.runs += u64::from(!matches!(run.status, RunStatus::Skipped(_)));
        self.exported[job.build].extend(run.metrics().cloned());
        if job.build == NEW {
            let with_scenario = |anchor: &String| (job.trial.name().to_owned(), anchor.clone());
            self.coverage
                .stale
                .extend(run.stale.iter().map(with_scenario));
        }
        if let Some(reached) = &run.reached {
            self.changes.record(&job.trial.label, job.build, reached);
        }
        if job.build == NEW && self.changes.has_reached_change(run.hit_counts().keys()) {
            self.search_reaches_change |= job.trial.is_search();
            self.agenda.have_states_met_change |= run.crash_states > 0;
            let coverage = &mut self.coverage;
            coverage.crash_states += run.crash_states;
            coverage
                .faults
                .extend(run.faults.iter().map(ToString::to_string));
            coverage.faults.sort();
            coverage.faults.dedup();
        }
    }

    /// Records a search in which the new build had no violation, so that the base build did not run.
    pub(super) fn count_search(&mut self, trial: &Trial, run: &Observation) {
        let (coverage, name) = (&mut self.coverage, trial.name().to_owned());
        match trial.workload {
            Workload::ErrorFault(_) => coverage.error_faults += 1,
            Workload::FunctionFault(_) => coverage.function_faults += 1,
            _ if trial.is_strict => coverage.strict_searches += 1,
            Workload::Generated(_) => {
                coverage.function_faults += u64::from(trial.has_added_delays())
            }
            _ => {
                let mut gaps = run.not_checked.clone();
                // Whoever names a scenario expects it to be compared in full.
                if !trial.is_search() || !self.options.generates_requests {
                    gaps.push("logs and measurements (the base build did not run)".into());
                }
                self.gaps.add(&name, gaps);
                coverage
                    .searched
                    .extend((!coverage.searched.contains(&name)).then_some(name));
            }
        }
    }

    fn retry(&mut self, trial: &Trial, pair: &[Observation; 2]) {
        if pair.iter().all(|run| self.clock.allows_retest(run.took)) {
            self.agenda.retry(trial);
        }
    }

    pub(super) fn count_coverage(&mut self, trial: &Trial, pair: &[Observation; 2]) {
        let name = trial.name().to_owned();
        let reason = match (&pair[NEW].status, &pair[BASE].status) {
            (RunStatus::Skipped(why), _) | (_, RunStatus::Skipped(why)) => {
                self.agenda.exclude(trial);
                Some(why.clone())
            }
            (RunStatus::Failed(why), _) | (_, RunStatus::Failed(why)) => {
                self.retry(trial, pair);
                Some(format!("a run failed: {why}"))
            }
            _ if pair.iter().any(|run| run.never_served) => {
                self.retry(trial, pair);
                Some(why_unserved(pair))
            }
            _ if trial.has_added_fault() => None,
            _ => {
                let reason = why_incomplete(pair);
                if reason.is_some() || pair.iter().any(|run| !run.incomplete_surveys.is_empty()) {
                    self.retry(trial, pair);
                }
                reason
            }
        };
        let coverage = &mut self.coverage;
        if reason.is_none() && comparable::has_comparable_surveys(pair) {
            let shared = pair[BASE]
                .facts
                .iter()
                .filter_map(|(context, base)| Some((base, pair[NEW].facts.get(context)?)));
            let equal = shared.flat_map(|(base, new)| {
                base.iter()
                    .filter(|(id, value)| new.get(*id) == Some(value))
            });
            coverage.values += equal.count() as u64;
        }
        if reason.is_none() {
            coverage.variations.extend(trial.variations.iter().cloned());
            coverage.variations.sort();
            coverage.variations.dedup();
        }
        match (&trial.workload, reason) {
            (_, reason) if trial.is_strict => {
                coverage.strict_searches += u64::from(reason.is_none())
            }
            (Workload::ErrorFault(_), reason) => {
                coverage.error_faults += u64::from(reason.is_none())
            }
            (Workload::FunctionFault(_), reason) => {
                coverage.function_faults += u64::from(reason.is_none())
            }
            (Workload::Generated(_), reason) => {
                coverage.function_faults += u64::from(reason.is_none() && trial.has_added_delays())
            }
            (Workload::Requests(sequence), None) => {
                let [compared, left_out] = comparable::count_responses(pair, sequence);
                coverage.responses += compared as u64;
                coverage.sequences += 1;
                self.gaps.responses += left_out;
                self.gaps.add(&name, comparable::unreadable_logs(pair));
            }
            (Workload::Scenario(_), None) => {
                self.gaps.add(&name, comparable::gaps(pair));
                if !coverage.scenarios.contains(&name) {
                    coverage.scenarios.push(name);
                }
            }
            (_, Some(why)) if coverage.skipped.iter().all(|(other, _)| *other != name) => {
                coverage.skipped.push((name, format!("{why:.600}")));
            }
            _ => {}
        }
    }
}
