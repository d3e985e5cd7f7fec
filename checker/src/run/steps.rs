//! Pairs the records of the plan's steps, as [`pairing`](super::pairing) does those of requests.
//!
//! A step has a record of its start, unless it could not begin, and one of its end, unless the run was cut short. Further
//! records under the same index are steps of their own: each hit of an armed fault, and the note that it was never hit.

use hashbrown::HashMap;

use super::{Recorded, Run, released};
use crate::history::{
    EffectKind, FaultAction, FaultPhase, FaultRecord, HitKind, ObservationRecord, StepOutcome,
    StepResult,
};

/// One step of a run, or one hit of an armed fault. Times are in nanoseconds since the start of the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedStep<'a> {
    /// The position in the plan, from 0.
    pub index: usize,
    pub action: &'a str,
    pub targets: &'a [String],
    /// `None` for a hit, and for a step that could not begin.
    pub began: Option<u64>,
    /// `None` only if the outcome is [`StepOutcome::Open`].
    pub ended: Option<u64>,
    pub outcome: StepOutcome,
    /// The sender and the receiver of each link that a network fault affected.
    pub links: Vec<(String, String)>,
    pub hit: Option<HitKind>,
    /// The path of the file on which an armed system call was hit.
    pub file: Option<String>,
    /// A description for people. Decide nothing by it.
    pub detail: &'a str,
    /// The position of the step's last record among the fault records.
    pub(crate) position: usize,
}

impl RecordedStep<'_> {
    pub fn kind(&self) -> Option<FaultAction> {
        FaultAction::from_name(self.action)
    }

    /// The times of the step's records.
    pub fn times(&self) -> impl Iterator<Item = u64> + use<> {
        self.began.into_iter().chain(self.ended)
    }

    /// The time of the step's first record.
    pub fn first_at(&self) -> u64 {
        self.began.or(self.ended).unwrap_or_default()
    }

    /// The time of the step's last record.
    pub fn last_at(&self) -> u64 {
        self.ended.or(self.began).unwrap_or_default()
    }

    /// When the step ended, unless it failed or was skipped.
    pub fn completed(&self) -> Option<u64> {
        if self.outcome.is_as_planned() {
            self.ended
        } else {
            None
        }
    }

    pub fn has_target(&self, member: &str) -> bool {
        self.targets.iter().any(|target| target == member)
    }
}

/// The steps in the order of their first records. `observations` have their results.
pub fn pair_steps<'a>(
    faults: impl IntoIterator<Item = &'a FaultRecord>,
    observations: &[ObservationRecord],
) -> Vec<RecordedStep<'a>> {
    let results = recorded_results(observations);
    let mut steps: Vec<RecordedStep<'a>> = Vec::new();
    let mut open: Vec<usize> = Vec::new();
    for (position, record) in faults.into_iter().enumerate() {
        let FaultRecord::Fault {
            step: index,
            at,
            action,
            targets,
            phase,
            detail,
        } = record
        else {
            continue;
        };
        let result = match results.get(&(*index, *at)) {
            Some(result) if result.outcome.phase() == *phase => (*result).clone(),
            _ => released::step_result(action, *phase, detail),
        };
        let has_begun = *phase == FaultPhase::Begin;
        let mut step = RecordedStep {
            index: *index,
            action: released::planned_action(action, detail),
            targets,
            began: has_begun.then_some(*at),
            ended: (!has_begun).then_some(*at),
            outcome: result.outcome,
            links: result.links,
            hit: result.hit,
            file: result.file,
            detail,
            position,
        };
        if has_begun {
            open.push(steps.len());
            steps.push(step);
            continue;
        }
        // Steps outside the plan share an index, and may overlap.
        let start = (0..open.len())
            .filter(|place| {
                let start = &steps[open[*place]];
                (start.index, start.action) == (step.index, step.action)
            })
            .max_by_key(|place| steps[open[*place]].targets == step.targets);
        let Some(place) = start else {
            steps.push(step);
            continue;
        };
        let start = &mut steps[open.remove(place)];
        step.began = start.began;
        if step.targets.is_empty() {
            step.targets = start.targets;
        }
        if step.detail.is_empty() {
            step.detail = start.detail;
        }
        *start = step;
    }
    steps
}

/// The results by step and time.
fn recorded_results(observations: &[ObservationRecord]) -> HashMap<(usize, u64), &StepResult> {
    let mut results = HashMap::new();
    for record in observations {
        if let ObservationRecord::Effect(effect) = record
            && let EffectKind::EndedStep { step, result } = &effect.effect
        {
            results.insert((*step, effect.at), result);
        }
    }
    results
}

impl Recorded {
    /// Pairs the steps' records. [`Run::steps`] has them already.
    pub fn steps(&self) -> Vec<RecordedStep<'_>> {
        pair_steps(&self.faults.list, &self.observations.list)
    }
}

impl<'a> Run<'a> {
    /// The steps of this segment, in the order of their first records. Those of a round that began earlier are included.
    pub fn steps(&self) -> &[RecordedStep<'a>] {
        &self.steps
    }

    /// The steps that are remembered from earlier segments, followed by [`Self::steps`]. The former have only a start, and
    /// their indexes refer to earlier plans.
    pub(crate) fn all_steps(&self) -> impl DoubleEndedIterator<Item = &RecordedStep<'a>> {
        self.earlier.steps.iter().chain(&self.steps)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Effect;

    fn record(at: u64, action: &str, target: &str, phase: FaultPhase, detail: &str) -> FaultRecord {
        FaultRecord::Fault {
            step: 0,
            at,
            action: action.into(),
            targets: vec![target.into()],
            phase,
            detail: detail.into(),
        }
    }

    #[test]
    fn overlapping_steps_of_one_index_keep_their_own_ends() {
        let faults = [
            record(1, "restart", "m1", FaultPhase::Begin, ""),
            record(2, "restart", "m2", FaultPhase::Begin, ""),
            record(3, "hit", "m2", FaultPhase::End, ""),
            record(4, "restart", "m1", FaultPhase::Failed, ""),
        ];
        let steps = pair_steps(&faults, &[]);
        let found: Vec<_> = steps
            .iter()
            .map(|step| (step.began, step.ended, step.outcome))
            .collect();
        let expected = [
            (Some(1), Some(4), StepOutcome::Failed),
            (Some(2), None, StepOutcome::Open),
            (None, Some(3), StepOutcome::Done),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn a_recorded_result_replaces_the_detail() {
        let faults = [record(5, "cut", "m1", FaultPhase::End, "m1→m2")];
        let result = StepResult::new(StepOutcome::Interrupted);
        let effect = Effect::new(5, "m1", EffectKind::EndedStep { step: 0, result });
        let steps = pair_steps(&faults, &[ObservationRecord::Effect(effect)]);
        assert_eq!(steps[0].outcome, StepOutcome::Interrupted);
        assert_eq!(steps[0].links, []);
    }

    #[test]
    fn the_details_of_older_runs_are_converted() {
        let faults = [
            record(1, "cut", "m1", FaultPhase::End, "m1↔m2, m1→m3"),
            record(
                2,
                "defragment",
                "m3",
                FaultPhase::End,
                "m3 exited before it responded",
            ),
            record(
                3,
                "hit",
                "m1",
                FaultPhase::End,
                "sync: hit 1, thread 7, /data/0.wal",
            ),
            record(4, "hit", "m1", FaultPhase::End, "sync: hit 2"),
            record(
                5,
                "hit",
                "m1",
                FaultPhase::End,
                "sync: held for 5 ms while other threads ran",
            ),
            record(
                6,
                "no_effect",
                "m1",
                FaultPhase::End,
                "expire_leases: no lease",
            ),
        ];
        let steps = pair_steps(&faults, &[]);
        let links = [("m1", "m2"), ("m2", "m1"), ("m1", "m3")];
        assert_eq!(
            steps[0].links,
            links.map(|(from, to)| (from.to_owned(), to.to_owned()))
        );
        assert_eq!(steps[1].outcome, StepOutcome::Interrupted);
        assert_eq!(steps[2].file.as_deref(), Some("/data/0.wal"));
        let hits: Vec<_> = steps.iter().filter_map(|step| step.hit).collect();
        assert_eq!(
            hits,
            [HitKind::Thread, HitKind::Failpoint, HitKind::Release]
        );
        assert_eq!(
            (steps[5].action, steps[5].outcome),
            ("expire_leases", StepOutcome::NoEffect)
        );
    }
}
