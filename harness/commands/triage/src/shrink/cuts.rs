//! The large cuts, which are tried first: all rounds but one, and everything after the violation.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

use checker::known::Failure;
use checker::run::Recorded;
use checker::verdict::Judgement;
use scenarios::plan::{Plan, StepPhase};

/// How far a run had come at its first violation.
#[derive(Clone, Copy)]
pub(super) struct Onset {
    pub(super) steps_begun: usize,
    pub(super) at_ms: u64,
}

impl Onset {
    /// `None` if no violation has a time.
    pub(super) fn read(dir: &Path, judgement: &Judgement) -> anyhow::Result<Option<Self>> {
        let times = Failure::each(judgement).filter_map(|(_, finding)| finding.at);
        let Some(first) = times.min() else {
            return Ok(None);
        };
        let recorded = Recorded::read(dir)?;
        let begun = recorded
            .steps()
            .into_iter()
            .filter(|step| step.began.is_some_and(|at| at <= first))
            .map(|step| step.index + 1);
        Ok(Some(Self {
            steps_begun: begun.max().unwrap_or(0),
            at_ms: first / 1_000_000,
        }))
    }
}

/// Alternative cuts of `plan`, largest first, each with its description.
pub(super) fn large_cuts(plan: &Plan, onset: Option<Onset>) -> Vec<(Plan, &'static str)> {
    let rounds = rounds(plan);
    let mut cuts = Vec::new();
    if let [first, .., last] = &rounds[..] {
        let violated =
            onset.and_then(|onset| rounds.iter().find(|round| round.end >= onset.steps_begun));
        for round in [last, violated.unwrap_or(first)] {
            cuts.extend(only_round(plan, &rounds, round).map(|cut| (cut, "one round")));
        }
    }
    if let Some(onset) = onset
        && let Some(mut cut) = plan.without_steps(&(onset.steps_begun..plan.steps.len()).collect())
    {
        // The violation may come later in another run.
        cut.traffic.time_ms = plan.traffic.time_ms.min(2 * onset.at_ms + 1);
        cuts.push((cut, "nothing after the violation"));
    }
    cuts
}

/// The steps of each round. If a scenario spells out its rounds, each begins with the first fault that recurs.
fn rounds(plan: &Plan) -> Vec<Range<usize>> {
    let steps = &plan.steps;
    let starts: Vec<usize> = if plan.rounds.is_empty() {
        let indexes_of = |name| {
            (0..steps.len())
                .filter(|&index| steps[index].action.name() == name)
                .collect()
        };
        let faults = steps.iter().filter(|step| step.action.traits().is_fault());
        faults
            .map(|step| indexes_of(step.action.name()))
            .find(|indexes: &Vec<usize>| indexes.len() > 1)
            .unwrap_or_default()
    } else {
        [&[0], &plan.rounds[..]].concat()
    };
    let ends = starts.iter().copied().skip(1).chain([steps.len()]);
    starts
        .iter()
        .zip(ends)
        .map(|(&start, end)| start..end)
        .collect()
}

/// Removes the other rounds, with their delays and their share of the traffic's time.
fn only_round(plan: &Plan, rounds: &[Range<usize>], kept: &Range<usize>) -> Option<Plan> {
    let gone: BTreeSet<_> = (rounds[0].start..plan.steps.len())
        .filter(|index| !kept.contains(index) && plan.steps[*index].phase == StepPhase::Traffic)
        .collect();
    let mut plan = plan.clone();
    for &index in &gone {
        plan.steps[index].after_us = 0;
    }
    plan.rounds.clear();
    plan.traffic.time_ms = plan.traffic.time_ms.div_ceil(rounds.len() as u64);
    plan.without_steps(&gone)
}

#[cfg(test)]
mod tests {
    use super::super::search::tests::two_crashes;
    use super::*;

    #[test]
    fn cuts_keep_one_round_or_what_precedes_the_violation() {
        let mut plan = two_crashes();
        plan.traffic.time_ms = 60_000;
        let onset = Onset {
            steps_begun: 2,
            at_ms: 1_000,
        };
        for declared in [vec![], vec![3]] {
            plan.rounds = declared;
            let cuts = large_cuts(&plan, Some(onset));
            let kept: Vec<_> = cuts
                .iter()
                .map(|(cut, _)| (&cut.steps[..], cut.traffic.time_ms))
                .collect();
            let steps = &plan.steps;
            assert_eq!(
                kept,
                [
                    (&steps[3..], 30_000),
                    (&steps[..3], 30_000),
                    (&steps[..2], 2_001)
                ]
            );
        }
    }
}
