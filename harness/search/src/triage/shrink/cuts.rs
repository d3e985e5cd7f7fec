//! The large cuts, which are tried first: all episodes but one, and everything after the violation.
//!
//! An *episode* is a fault with the steps that prepare and undo it, or one round of a repeated scenario.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

use checker::known::Failure;
use checker::run::Recorded;
use checker::verdict::Judgement;
use scenarios::plan::{Action, Plan, Step, StepPhase};

/// Clients must outlast an episode, to notice what it did.
const TRAFFIC_MS_MIN: u64 = 2_000;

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
    let episodes = episodes(plan);
    let mut cuts = Vec::new();
    if episodes.len() > 1 {
        let last = episodes.len() - 1;
        let is_violated =
            |episode: &Range<usize>| onset.is_some_and(|onset| episode.end >= onset.steps_begun);
        let violated = episodes.iter().position(is_violated).unwrap_or(last);
        // Damage can be noticed only in the next episode.
        for kept in [violated, violated.checked_sub(1).unwrap_or(last)] {
            let others = (0..episodes.len()).filter(|index| *index != kept).collect();
            cuts.extend(without_episodes(plan, &others).map(|cut| (cut, "one episode")));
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

/// The steps of each episode. If a scenario does not declare rounds, each episode ends with a `heal`, or else begins with the first
/// fault that recurs.
fn episodes(plan: &Plan) -> Vec<Range<usize>> {
    let steps = &plan.steps;
    let indexes_of = |name| -> Vec<usize> {
        (0..steps.len())
            .filter(|&index| steps[index].action.name() == name)
            .collect()
    };
    let heals = indexes_of(Action::Heal.name());
    let starts: Vec<usize> = if !plan.rounds.is_empty() {
        [&[0], &plan.rounds[..]].concat()
    } else if heals.len() > 1 {
        let later = heals
            .iter()
            .map(|heal| heal + 1)
            .filter(|start| *start < steps.len());
        std::iter::once(0).chain(later).collect()
    } else {
        let faults = steps.iter().filter(|step| step.action.traits().is_fault());
        let mut recurring = faults.map(|step| indexes_of(step.action.name()));
        recurring
            .find(|indexes| indexes.len() > 1)
            .unwrap_or_default()
    };
    let ends = starts.iter().copied().skip(1).chain([steps.len()]);
    starts
        .iter()
        .zip(ends)
        .map(|(&start, end)| start..end)
        .collect()
}

pub(super) fn count_episodes(plan: &Plan) -> usize {
    episodes(plan).len()
}

/// Removes the episodes at these indexes, with their delays and their share of the traffic's time.
pub(super) fn without_episodes(plan: &Plan, removed: &BTreeSet<usize>) -> Option<Plan> {
    let episodes = episodes(plan);
    let steps = removed
        .iter()
        .filter_map(|index| episodes.get(*index).cloned())
        .flatten();
    let gone: BTreeSet<_> = steps
        .filter(|index| !is_setting(&plan.steps[*index]))
        .collect();
    let mut plan = plan.clone();
    for &index in &gone {
        plan.steps[index].after_us = 0;
    }
    let kept = episodes.len().saturating_sub(removed.len()).max(1);
    let time_ms = &mut plan.traffic.time_ms;
    let share_ms = time_ms.div_ceil(episodes.len().max(1) as u64) * kept as u64;
    *time_ms = share_ms.max(TRAFFIC_MS_MIN).min(*time_ms);
    plan.without_steps(&gone)
}

/// Whether a step applies to the whole run, and not to the episode in which it stands.
fn is_setting(step: &Step) -> bool {
    step.phase != StepPhase::Traffic
        || matches!(step.action, Action::DelayThreads(_) | Action::Swap { .. })
}

#[cfg(test)]
mod tests {
    use super::super::search::tests::two_crashes;
    use super::*;

    #[test]
    fn cuts_keep_one_episode_or_what_precedes_the_violation() {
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
                    (&steps[..3], 30_000),
                    (&steps[3..], 30_000),
                    (&steps[..2], 2_001)
                ]
            );
        }
    }
}
