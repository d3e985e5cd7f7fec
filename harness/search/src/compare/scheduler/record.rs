//! Describes a finished run for the ledger.

use std::time::Duration;

use reports::suite::comparison::record::{Build, RecordedFailure, RunEnd, RunPurpose, RunRecord};

use super::{Job, Scheduler};
use crate::compare::harm::is_fault_in_any_release;
use crate::compare::id::DifferenceId;
use crate::compare::observation::{Observation, RunStatus, Signal};
use crate::compare::trial::Trial;

impl Scheduler<'_> {
    pub(super) fn describe_run(
        &self,
        job: &Job,
        purpose: RunPurpose,
        aimed_at: Option<&DifferenceId>,
        run: &Observation,
    ) -> RunRecord {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let failures = run
            .signals
            .iter()
            .filter(|(id, _)| is_fault_in_any_release(id));
        RunRecord {
            build: [Build::New, Build::Base][job.build],
            scenario: job.trial.name().to_owned(),
            seed: job.trial.seed.to_string(),
            plan: job.trial.plan,
            is_variant: job.trial.is_variant,
            has_delays: job.trial.has_delays(),
            omits_delays: job.trial.omits_delays,
            aimed_at: aimed_at.and_then(DifferenceId::violation).cloned(),
            pair: job.pair,
            purpose,
            start_ms: millis(job.start),
            duration_ms: millis(run.took),
            end: match run.status {
                RunStatus::Decided | RunStatus::Inconclusive if run.never_served => {
                    RunEnd::NotStarted
                }
                RunStatus::Decided | RunStatus::Inconclusive => RunEnd::Judged,
                RunStatus::Failed(_) => RunEnd::Failed,
                RunStatus::Skipped(_) => RunEnd::Skipped,
                RunStatus::OutOfTime => RunEnd::Stopped,
            },
            unchecked: run.undecided.clone(),
            failures: failures
                .map(|(id, signal)| self.describe_failure(&job.trial, id, signal))
                .collect(),
        }
    }

    /// Whether a violation matches a known bug: one of the base build or, without a run of the base, one of the new build.
    pub(super) fn has_listed_cause(&self, trial: &Trial, signal: &Signal) -> bool {
        self.base_violations.has_bug_of(signal) || trial.is_new_only() && signal.known_bug.is_some()
    }

    fn describe_failure(
        &self,
        trial: &Trial,
        id: &DifferenceId,
        signal: &Signal,
    ) -> RecordedFailure {
        let mut violation = id.violation().cloned();
        if let Some(violation) = &mut violation {
            violation.known.extend(signal.known_bug.clone());
        }
        RecordedFailure {
            id: id.to_string(),
            violation,
            is_timed: signal.is_timeout,
            has_listed_cause: self.has_listed_cause(trial, signal),
            only_resembles: signal.only_resembles,
            is_accepted: self.reason_to_accept(trial, id).is_some(),
        }
    }
}
