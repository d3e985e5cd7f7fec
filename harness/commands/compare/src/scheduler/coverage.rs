//! Records what a pair of runs compared, and what it could not.

use checker::history::words::count;
use reports::suite::comparison::DifferenceKind;

use super::Scheduler;
use crate::observation::{Observation, RunStatus};
use crate::suspect::{BASE, NEW};
use crate::trial::{Trial, Workload};

impl Scheduler<'_> {
    /// Records a limit or expectation that the base build fails, and the expectations that a failure kept from being checked.
    pub(super) fn note_failed_limits(&mut self, name: &str, pair: &[Observation; 2]) {
        let coverage = &mut self.coverage;
        let [new, base] = pair.each_ref().map(Observation::unexplained_limit);
        let mut warn = |start: String, rest: &str| {
            if !coverage
                .warnings
                .iter()
                .any(|warning| warning.starts_with(&start))
            {
                coverage.warnings.push(format!("{start}{rest}."));
            }
        };
        if let Some(failure) = base {
            warn(format!("The base build fails {name}: "), &failure.text);
        }
        let skipped = pair[NEW].skipped_expectations as usize;
        let Some(failure) = new.filter(|_| skipped > 0) else {
            return;
        };
        let steps = count(skipped, "later step");
        warn(
            format!("Not checked in {name}, after a failed expectation: "),
            &steps,
        );
        if base.is_some() && coverage.incomplete.iter().all(|(other, _)| other != name) {
            coverage
                .incomplete
                .push((name.to_owned(), failure.text.clone()));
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
                self.agenda.retry(trial);
                Some(format!("a run failed: {why}"))
            }
            (RunStatus::Inconclusive, _) if !trial.has_added_fault() => {
                self.agenda.retry(trial);
                let mut signals = pair[NEW].signals.values();
                let failure = signals.find(|signal| signal.kind == DifferenceKind::Failure);
                let why = String::from_iter(failure.map(|failure| format!(". {}", failure.text)));
                Some(if pair[BASE].status == RunStatus::Inconclusive {
                    format!("the runs of both builds were inconclusive{why}")
                } else {
                    format!("the new build's run was inconclusive{why}")
                })
            }
            _ => None,
        };
        let coverage = &mut self.coverage;
        if reason.is_none() {
            let shared = pair[BASE]
                .facts
                .iter()
                .filter_map(|(context, base)| Some((base, pair[NEW].facts.get(context)?)));
            let equal = shared.flat_map(|(base, new)| {
                base.iter()
                    .filter(|(id, value)| new.get(*id) == Some(value))
            });
            coverage.values += equal.count() as u64;
            coverage.variations.extend(trial.variations.iter().cloned());
            coverage.variations.sort();
            coverage.variations.dedup();
        }
        match (&trial.workload, reason) {
            (Workload::ErrorFault(_), reason) => {
                coverage.error_faults += u64::from(reason.is_none())
            }
            (Workload::FunctionFault(_), reason) => {
                coverage.function_faults += u64::from(reason.is_none())
            }
            (Workload::Requests(_), None) => {
                let transcripts = pair.iter().filter_map(|run| run.transcript.as_ref());
                let responses = transcripts
                    .map(|transcript| transcript.responses.len())
                    .min();
                coverage.responses += responses.unwrap_or(0) as u64;
                coverage.sequences += 1;
            }
            (Workload::Scenario(_), None) if !coverage.scenarios.contains(&name) => {
                coverage.scenarios.push(name)
            }
            (_, Some(why)) if coverage.skipped.iter().all(|(other, _)| *other != name) => {
                coverage.skipped.push((name, format!("{why:.600}")));
            }
            _ => {}
        }
    }
}
