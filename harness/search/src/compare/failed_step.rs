//! Relates a run's first failed or missed step to the exits that were recorded while it ran.

use checker::history::StepOutcome;
use checker::history::{FaultAction, ObservationRecord, ProcessEventKind};
use checker::run::Recorded;

pub(crate) struct FailedStep<'a> {
    pub(crate) step: usize,
    pub(crate) action: &'a str,
    pub(crate) detail: &'a str,
    outcome: StepOutcome,
    targets: &'a [String],
    began: u64,
    failed: u64,
    observations: &'a [ObservationRecord],
}

impl<'a> FailedStep<'a> {
    pub(crate) fn first(recorded: &'a Recorded) -> Option<Self> {
        let failed = recorded.steps().into_iter().filter(|step| {
            // These say why the whole run ended early.
            let is_end = matches!(
                step.kind(),
                Some(FaultAction::Run | FaultAction::FailedStart | FaultAction::Heal)
            );
            step.outcome.is_failure() || step.outcome == StepOutcome::Skipped && !is_end
        });
        let step = failed.min_by_key(|step| step.ended)?;
        Some(Self {
            step: step.index,
            action: step.action,
            detail: step.detail,
            outcome: step.outcome,
            targets: step.targets,
            began: step.first_at(),
            failed: step.last_at(),
            observations: &recorded.observations.list,
        })
    }

    /// Whether the step's fault was never hit, or its anchor is stale, which leaves every check inconclusive.
    pub(crate) fn is_missed_step(&self) -> bool {
        self.outcome == StepOutcome::Skipped
    }

    /// Whether the store rejected the step's last request, which a busy machine does not cause.
    pub(crate) fn was_rejected(&self) -> bool {
        self.outcome == StepOutcome::Rejected
    }

    /// Whether this member exited unexpectedly during the step, or had done so and the step needed it. A step without
    /// targets may need any member.
    pub(crate) fn met_exit_of(&self, member: &str) -> bool {
        let is_needed = self.targets.is_empty() || self.targets.iter().any(|name| name == member);
        let events = self.observations.iter().filter_map(|record| match record {
            ObservationRecord::Process(event) if event.member == member => Some(event),
            _ => None,
        });
        let last = events
            .filter(|event| event.at <= self.failed)
            .max_by_key(|event| event.at);
        last.is_some_and(|event| {
            !event.planned
                && event.event != ProcessEventKind::Started
                && (is_needed || self.began <= event.at)
        })
    }
}

#[cfg(test)]
mod tests {
    use checker::run::Records;
    use serde_json::{from_value, json};

    use super::*;

    /// A step on m1 that begins at 10 and fails at 20.
    fn record(observation: ObservationRecord) -> Recorded {
        let faults = [(10, "begin"), (20, "failed")].map(|(at, phase)| {
            json!({"type": "fault", "step": 0, "at": at, "action": "defragment", "targets": ["m1"], "phase": phase})
        });
        Recorded {
            faults: Records::whole(from_value(json!(faults)).unwrap()),
            observations: Records::whole(vec![observation]),
            ..Recorded::default()
        }
    }

    #[test]
    fn a_fault_that_was_never_hit_is_a_failure_unless_a_step_failed_before() {
        for (missed_at, expected) in [(15, ("arm", true)), (25, ("defragment", false))] {
            let phase = json!({"type": "phase", "at": 0, "phase": "traffic"});
            let mut recorded = record(from_value(phase).unwrap());
            let missed = json!({"type": "fault", "step": 1, "at": missed_at, "action": "arm", "targets": [], "phase": "skipped"});
            recorded.faults.list.push(from_value(missed).unwrap());
            let failed = FailedStep::first(&recorded).unwrap();
            assert_eq!((failed.action, failed.is_missed_step()), expected);
        }
    }

    #[test]
    fn an_exit_explains_only_a_step_that_met_it() {
        for (member, at, expected) in [
            ("m1", 5, true),
            ("m2", 15, true),
            ("m2", 5, false),
            ("m1", 25, false),
        ] {
            let event = ProcessEventKind::Exited { code: 2 };
            let exit = json!({"type": "process", "at": at, "member": member, "pid": 1, "event": event, "planned": false});
            let recorded = record(from_value(exit).unwrap());
            let failed = FailedStep::first(&recorded).unwrap();
            assert_eq!(failed.met_exit_of(member), expected, "{member} {at}");
        }
    }
}
