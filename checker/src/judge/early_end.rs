//! Detects a run that stopped before the end of its plan. Known bugs cannot explain all of such a run, since the skipped part
//! might have had a new violation.

use super::planned;
use crate::history::StepOutcome;
use crate::history::{FaultAction, ObservationRecord, Purpose};
use crate::run::RecordedStep;
use crate::run::{Names, Run};
use crate::verdict::{CheckReport, Guarantee, Judgement, Verdict};

/// The key in [`Judgement::options`] under which the reason for an early end is recorded.
pub(super) const EARLY_END: &str = "early_end";

/// Why an expectation is skipped once a step has failed or another expectation was not met.
pub const AFTER_FAILURE: &str = "an earlier step failed";

/// A clause that says why the judged run ended early, if it did.
pub fn early_end(judgement: &Judgement) -> Option<&str> {
    super::listed_option(judgement, EARLY_END)
}

/// Whether a violation leaves a state from which a long run cannot go on.
pub(crate) fn shows_damage(check: &CheckReport) -> bool {
    let is_unordered =
        check.guarantee == Guarantee::Linearizable && check.rest != Some(Verdict::Holds);
    check.verdict == Verdict::Violated && (check.guarantee.is_of_state() || is_unordered)
}

/// The value of [`early_end`] for a run whose checks have these results. Known bugs have `damaged` these members.
pub(super) fn find(run: &Run<'_>, checks: &[CheckReport], damaged: &Names) -> Option<String> {
    if let Some(why) = run.steps().iter().find_map(skipped_rest) {
        return Some(why.to_owned());
    }
    let is_hang = |record: &ObservationRecord| matches!(record, ObservationRecord::Hang(_));
    let is_sealed = run.boundary().is_some();
    let cause = if run.recorded.observations.list.iter().any(is_hang) {
        "a member hung while it started or stopped"
    } else if !is_sealed && planned::has_given_up(run) {
        "its last steps were skipped after one failed"
    } else if !damaged.is_empty() && skips_expectation_beyond(run, damaged) {
        "expectations on sound members were skipped after one failed"
    } else if is_sealed && run.boundary_reads(Purpose::Boundary).is_empty() {
        "no member served a read at the end of a segment"
    } else if is_sealed && (!damaged.is_empty() || checks.iter().any(shows_damage)) {
        "a segment ended with damaged data or members"
    } else {
        return None;
    };
    Some(format!("the run ended early, since {cause}"))
}

/// The runner's reason, if it recorded that it skipped the rest of the run.
fn skipped_rest<'a>(step: &RecordedStep<'a>) -> Option<&'a str> {
    use FaultAction::{FailedStart, Heal, Run, Traffic};
    let is_rest = matches!(step.kind()?, Run | Traffic | Heal | FailedStart);
    (is_rest && step.outcome == StepOutcome::Skipped).then_some(step.detail)
}

/// When a step first failed, or an expectation was first not met. The runner skips all later expectations.
fn first_failure(run: &Run<'_>) -> Option<u64> {
    let failed = run
        .steps()
        .iter()
        .filter(|step| step.outcome.is_failure())
        .map(RecordedStep::last_at);
    let observations = run.recorded.observations.list.iter();
    let unmet = observations.filter_map(|record| match record {
        ObservationRecord::Expectation(expectation) if !expectation.met => Some(expectation.at),
        _ => None,
    });
    failed.chain(unmet).min()
}

fn skips_expectation_beyond(run: &Run<'_>, damaged: &Names) -> bool {
    let Some(failed_at) = first_failure(run) else {
        return false;
    };
    let skipped = run.unchecked_steps();
    run.steps().iter().any(|step| {
        step.last_at() >= failed_at
            && skipped.contains_key(&step.index)
            && !step.targets.iter().all(|name| damaged.contains(name))
    })
}
