//! Decides which values of a pair of runs can be compared, and describes those that cannot.
//!
//! A run that crashed or ended early did less work, so its logs and measurements are not compared. It proves nothing
//! about the step of its crash or any later step. Nor does a run that goes on after a crash which the other build does
//! not have. These are not compared either:
//!
//! - a survey with an election, a timeout or a failed step, since the members may be in different states;
//! - times, random IDs, and values that vary between runs of the base build;
//! - responses after a write that only one build accepts, since the builds then hold different data;
//! - responses in a run in which only the base build violates a guarantee, since it may be the build that is wrong;
//! - the logs of a run in which a member's log cannot be read, since that log may contain errors;
//! - `/metrics` after a violation or a failed step, since the builds then get different requests.
//!
//! `results.json` lists the gaps in `coverage.skipped` and `coverage.not_checked`.

use std::collections::BTreeSet;

use checker::history::words::count;
use reports::suite::comparison::DifferenceKind;
use runner::sequence::Sequence;

use crate::compare::builds::{BASE, BUILD_NAMES, NEW};
use crate::compare::harm::is_fault_in_any_release;
use crate::compare::id::DifferenceId;
use crate::compare::observation::{Observation, RunStatus};

/// A build that never served differs from one that did only in the reason for that. Two such builds cannot be compared.
pub(crate) fn is_comparable(id: &DifferenceId, [new, base]: &[Observation; 2]) -> bool {
    match (new.never_served, base.never_served) {
        (false, false) => true,
        (true, false) => is_fault_in_any_release(id),
        (false, true) => id.kind() == DifferenceKind::Violation,
        (true, true) => false,
    }
}

/// After a violation or a failed step, gauntlet sends other requests and waits for other times, which counters reflect.
pub(crate) fn has_comparable_metrics(pair: &[Observation; 2]) -> bool {
    !pair.iter().any(Observation::has_deviated)
}

/// If only the base build violated a guarantee, its wrong responses are the likely reason for different ones.
pub(crate) fn has_comparable_responses(pair: &[Observation; 2]) -> bool {
    !pair[BASE]
        .violations()
        .any(|id| pair[NEW].value(id) == Some(0.0))
}

/// After a failed step, the members are not in the states that a survey names.
pub(crate) fn has_comparable_surveys(pair: &[Observation; 2]) -> bool {
    has_comparable_responses(pair) && !pair.iter().any(|run| run.has_kind(DifferenceKind::Failure))
}

/// Whether the pair can show that the new build is better in `id`. A run that fails earlier or differently also lacks
/// the base build's violation, and so does one whose check did not conclude.
pub(crate) fn can_show_improvement(id: &DifferenceId, [new, base]: &[Observation; 2]) -> bool {
    new.status == RunStatus::Decided
        && !new.has_kind(DifferenceKind::Failure)
        && new.violations().all(|id| base.value(id) == Some(1.0))
        && !new
            .undecided
            .iter()
            .any(|guarantee| id.is_violation_of(*guarantee))
}

/// The numbers of the base build's responses to generated requests that can be compared, and that cannot.
pub(crate) fn count_responses(pair: &[Observation; 2], sequence: &Sequence) -> [usize; 2] {
    let (Some(new), Some(base)) = (&pair[NEW].transcript, &pair[BASE].transcript) else {
        return [0, 0];
    };
    let lines = if has_comparable_responses(pair) {
        new.comparable_lines(base, sequence)
    } else {
        0
    };
    let compared = base.responses.range(..lines).count();
    [compared, base.responses.len() - compared]
}

/// A gap for each run whose logs cannot be read.
pub(crate) fn unreadable_logs(pair: &[Observation; 2]) -> Vec<String> {
    let mut gaps = Vec::new();
    for (run, name) in pair.iter().zip(BUILD_NAMES) {
        if let Some(error) = &run.log_error {
            gaps.push(format!(
                "logs (those of the {name} build cannot be read: {error})"
            ));
        }
    }
    gaps
}

/// What a pair of runs of a scenario did not check or compare, each with the reason.
pub(crate) fn gaps(pair: &[Observation; 2]) -> Vec<String> {
    let mut gaps = pair[NEW].not_checked.clone();
    if pair[BASE].status == RunStatus::Inconclusive {
        gaps.push("the base build's guarantees (its run was inconclusive)".into());
    }
    let mut ids = pair.iter().flat_map(|run| run.signals.keys());
    if !pair.iter().all(Observation::is_whole) {
        gaps.push("logs and measurements (a run crashed or ended early)".into());
    } else if !has_comparable_metrics(pair)
        && ids.any(|id| matches!(id, DifferenceId::MetricValue(_)))
    {
        gaps.push("values from /metrics (a run had a violation or a failure)".into());
    }
    gaps.extend(unreadable_logs(pair));
    if !pair.iter().any(Observation::has_survey) {
        return gaps;
    }
    if !has_comparable_responses(pair) {
        gaps.push("surveyed values (only the base build violated a guarantee)".into());
        return gaps;
    }
    for (run, name) in pair.iter().zip(BUILD_NAMES) {
        for (context, why) in &run.incomplete_surveys {
            gaps.push(format!("values of {context} ({why} on the {name} build)"));
        }
    }
    let [new, base] = pair
        .each_ref()
        .map(|run| BTreeSet::from_iter(run.facts.keys()));
    let lone = Vec::from_iter(new.symmetric_difference(&base));
    gaps.extend(lone.first().map(|example| {
        let cases = count(lone.len(), "surveyed case");
        format!("{cases} that only one build has (such as {example})")
    }));
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreadable_logs_have_no_counts_and_are_listed() {
        let run = tempfile::tempdir().unwrap();
        std::fs::create_dir(run.path().join("members")).unwrap();
        let mut pair: [Observation; 2] = Default::default();
        pair[NEW].add_logs(run.path());
        let id = DifferenceId::Log("lost".into());
        assert_eq!(pair[NEW].value(&id), None);
        assert_eq!(pair[BASE].value(&id), Some(0.0));
        assert_eq!(
            gaps(&pair),
            ["logs (those of the new build cannot be read: no member has a log)"]
        );
    }
}
