//! Converts the recorded nemesis steps to spans of time. [`landed`] selects the faults among them.

mod exposure;
mod hits;
mod interruptions;
mod landed;

use std::collections::BTreeSet;

use checker::history::action_traits::{ProcessChange, Role, Traits};
use checker::history::{FaultAction, HitKind, StepOutcome};
use checker::run::RecordedStep;
use scenarios::plan::{Act, Action, Arm, DelayThreads, Plan};

use crate::clock::moment;

pub(crate) use self::exposure::exposure;
pub(crate) use self::hits::{HitEffect, describe_place};
pub(crate) use self::interruptions::mark_interrupted;
pub(crate) use self::landed::{LandedFault, count_landed_since, landed};

/// The action name that is recorded for a skipped fault, such as a fault on watches when clients have none open.
pub const NO_EFFECT: &str = FaultAction::NoEffect.name();

/// A nemesis step, from its start until its effect ends.
#[derive(Clone, Debug)]
pub(crate) struct FaultSpan<'a> {
    pub(crate) step: usize,
    pub(crate) action: &'a str,
    pub(crate) targets: &'a [String],
    pub(crate) from: u64,
    /// When the step itself ended, if that was recorded.
    pub(crate) ended: Option<u64>,
    /// When the step's effect ended: the resume for a pause, the heal for a network cut.
    pub(crate) until: u64,
    pub(crate) outcome: StepOutcome,
    pub(crate) links: Vec<(String, String)>,
    pub(crate) hit: Option<HitKind>,
    pub(crate) file: Option<String>,
    pub(crate) detail: &'a str,
    /// For a hit, what the armed fault did.
    pub(crate) trigger: Option<HitEffect>,
    /// The plan's step that the record belongs to. `None` for a step that a test requested, or that healed.
    pub(crate) planned: Option<&'a Action>,
    /// `None` for an action of a later release.
    pub(crate) traits: Option<Traits>,
}

impl<'a> FaultSpan<'a> {
    pub(crate) fn kind(&self) -> Option<FaultAction> {
        FaultAction::from_name(self.action)
    }

    pub(crate) fn has_role(&self, role: Role) -> bool {
        self.traits.is_some_and(|traits| traits.role == role)
    }

    /// What the step did, such as "was paused". `None` unless the step itself is a fault.
    pub(crate) fn phrase(&self) -> Option<&'static str> {
        self.traits?.phrase()
    }

    /// Like [`Self::phrase`], for the time at which the step began. A member joins seconds later, or never.
    pub(crate) fn phrase_at_start(&self) -> Option<&'static str> {
        if self.kind() == Some(FaultAction::MemberAdd) {
            Some("began to join the cluster")
        } else {
            self.phrase()
        }
    }

    /// Completes a sentence about the target of a step that was interrupted.
    pub(crate) fn describe_interruption(&self) -> String {
        let at = moment(self.from);
        match self.phrase_at_start() {
            Some(phrase) if self.kind() == Some(FaultAction::MemberAdd) => {
                format!("{phrase} at {at}, but was interrupted")
            }
            _ => format!("was interrupted in a {} that began at {at}", self.action),
        }
    }

    /// Whether the step acted on the cluster, rather than waiting or being skipped.
    pub(crate) fn was_done(&self) -> bool {
        !matches!(self.outcome, StepOutcome::Skipped | StepOutcome::NoEffect)
            && !self.has_role(Role::Wait)
    }

    /// Whether the step's fault was injected, or may have been.
    pub(crate) fn is_in_effect(&self) -> bool {
        matches!(
            self.outcome,
            StepOutcome::Done | StepOutcome::Interrupted | StepOutcome::Open
        )
    }

    /// For a hit that holds a thread, its fault and the longest that the hold lasts, in nanoseconds.
    pub(crate) fn hold(&self) -> Option<(&'a Arm, u64)> {
        let Action::Arm(arm) = self.planned? else {
            return None;
        };
        match (&arm.act, self.hit?) {
            (Act::Hold { for_ms }, HitKind::Thread | HitKind::Failpoint) => {
                Some((arm, for_ms.saturating_mul(1_000_000)))
            }
            _ => None,
        }
    }

    /// Whether this is a `delay_threads` step, or its first hold.
    pub(crate) fn is_of_delays(&self) -> bool {
        matches!(self.planned, Some(Action::DelayThreads(_)))
    }

    /// Describes the step briefly, for example `kill m2`.
    pub(crate) fn words(&self) -> String {
        if let Some(trigger) = &self.trigger {
            return format!("{} {trigger}", self.targets.join(" "));
        }
        let words = format!("{} {}", self.action, self.targets.join(" "));
        words.replace('_', " ").trim_end().to_owned()
    }

    /// Whether the step keeps delaying threads from its first hit on. Only that hit has a span.
    fn delays_repeatedly(&self) -> bool {
        let spares_process = self
            .traits
            .is_some_and(|traits| traits.process == ProcessChange::Unchanged);
        matches!(
            self.kind(),
            Some(FaultAction::Gofail | FaultAction::DelayThreads)
        ) && spares_process
    }

    fn stops_any_of(&self, members: &[String]) -> bool {
        self.traits.is_some_and(|traits| traits.stops_target())
            && self.targets.iter().any(|target| members.contains(target))
    }

    /// Whether this step ends the effect of an earlier one.
    fn ends(&self, earlier: &Self) -> bool {
        let (Some(kind), Some(traits)) = (self.kind(), earlier.traits) else {
            return false;
        };
        match earlier.planned {
            Some(Action::DelayThreads(delays))
                if delays.fault == DelayThreads::OF_COMPARISON && kind == FaultAction::Heal =>
            {
                return false;
            }
            // A failpoint is set in one process.
            Some(Action::Gofail { .. }) if self.stops_any_of(earlier.targets) => return true,
            _ if kind == FaultAction::Heal => return true,
            _ => {}
        }
        if !traits.ended_by().contains(&kind) || self.outcome == StepOutcome::Skipped {
            return false;
        }
        match (self.planned, earlier.planned) {
            (Some(Action::Disarm { fault }), Some(armed)) => fault_name(armed) == Some(fault),
            (
                Some(Action::Gofail { failpoint, .. }),
                Some(Action::Gofail { failpoint: set, .. }),
            ) if failpoint != set => false,
            // A strobe returns to the earlier offset.
            (Some(Action::Clock(clock)), _) if clock.strobe_ms > 0 => false,
            _ => {
                let is_shared = |target| earlier.targets.contains(target);
                earlier.targets.is_empty() || self.targets.iter().any(is_shared)
            }
        }
    }
}

/// The name by which `disarm` refers to a step's fault.
fn fault_name(action: &Action) -> Option<&String> {
    match action {
        Action::Arm(arm) => Some(&arm.fault),
        Action::DelayThreads(delays) => Some(&delays.fault),
        Action::DiskFault(fault) => Some(&fault.fault),
        _ => None,
    }
}

/// A fault that no later step undoes lasts until `healed`. Without a plan, each step has its action's general row.
pub(crate) fn spans<'a>(
    plan: Option<&'a Plan>,
    steps: &[RecordedStep<'a>],
    healed: u64,
) -> Vec<FaultSpan<'a>> {
    let to_span = |step: &RecordedStep<'a>| {
        let planned = plan
            .and_then(|plan| plan.steps.get(step.index))
            .map(|planned| &planned.action);
        let traits = match planned {
            Some(action) if action.name() == step.action => Some(action.traits()),
            _ => step.kind().map(FaultAction::traits),
        };
        FaultSpan {
            step: step.index,
            action: step.action,
            targets: step.targets,
            from: step.first_at(),
            ended: step.ended,
            until: step.last_at(),
            outcome: step.outcome,
            links: step.links.clone(),
            hit: step.hit,
            file: step.file.clone(),
            detail: step.detail,
            trigger: None,
            planned,
            traits,
        }
    };
    let mut spans: Vec<_> = steps.iter().map(to_span).collect();
    for index in 0..spans.len() {
        spans[index].until = effect_end(&spans, index, healed);
        spans[index].trigger = HitEffect::of(&spans[index]);
    }
    spans
}

/// The stages of the `arm` steps that have a record of this action, and the failpoints of those that have no other location.
pub(crate) fn locations(plan: &Plan, spans: &[FaultSpan<'_>], action: &str) -> BTreeSet<String> {
    let spans = spans.iter().filter(|span| span.action == action);
    let names = spans.filter_map(|span| match &plan.steps.get(span.step)?.action {
        Action::Arm(arm) if arm.at.is_none() => arm.point.clone(),
        Action::Arm(arm) => Some(arm.stage()?.name.to_owned()),
        _ => None,
    });
    names.collect()
}

/// The stages at which the plan requires a hit, since they have a fault to themselves and no fallback.
pub(crate) fn required_stages(plan: &Plan) -> impl Iterator<Item = String> {
    plan.steps.iter().filter_map(|step| match &step.action {
        Action::Arm(arm)
            if !arm.optional && arm.act != Act::Report && arm.kill_stage().is_none() =>
        {
            (arm.stage()?.name == arm.fault).then(|| arm.fault.clone())
        }
        _ => None,
    })
}

fn effect_end(spans: &[FaultSpan<'_>], index: usize, healed: u64) -> u64 {
    let span = &spans[index];
    let own = span.ended.unwrap_or(healed).max(span.from);
    // What any other armed fault does is in the spans of its hits.
    let lasts = (span.phrase().is_some() || span.delays_repeatedly())
        && span
            .traits
            .is_some_and(|traits| !traits.ended_by().is_empty());
    if !lasts || !span.is_in_effect() {
        return own;
    }
    let end = spans[index + 1..].iter().find(|later| later.ends(span));
    end.map_or(healed, |later| later.from)
        .max(own.min(healed))
        .max(span.from)
}

#[cfg(test)]
mod tests {
    use checker::history::{FaultPhase, FaultRecord};
    use checker::run::pair_steps;

    use super::exposure::{Interval, exposure_between};
    use super::*;

    fn spans(records: &[FaultRecord], healed: u64) -> Vec<FaultSpan<'_>> {
        super::spans(None, &pair_steps(records, &[]), healed)
    }

    fn fault(step: usize, at: u64, action: &str, phase: FaultPhase) -> FaultRecord {
        FaultRecord::Fault {
            step,
            at,
            action: action.into(),
            targets: vec!["m2".into()],
            phase,
            detail: String::new(),
        }
    }

    #[test]
    fn requests_meet_an_armed_fault_only_from_its_hit() {
        let records = [
            fault(0, 10, "arm", FaultPhase::Begin),
            fault(0, 20, "arm", FaultPhase::End),
            fault(0, 50, "hit", FaultPhase::End),
        ];
        let requests = [(12, 14), (15, 25), (45, 55)];
        for (recorded, met) in [(2, 0), (3, 1)] {
            let spans = spans(&records[..recorded], 100);
            assert_eq!(exposure_between(&spans, &requests, 5).requests, met);
        }
    }

    #[test]
    fn every_lasting_fault_lasts_until_each_action_that_ends_it() {
        for action in FaultAction::ALL
            .iter()
            .filter(|action| action.traits().phrase().is_some())
        {
            for end in action.traits().ended_by() {
                let records = [
                    fault(0, 10, action.name(), FaultPhase::Begin),
                    fault(0, 11, action.name(), FaultPhase::End),
                    fault(1, 50, end.name(), FaultPhase::Begin),
                    fault(1, 51, end.name(), FaultPhase::End),
                ];
                let spans = spans(&records, 100);
                let first = &landed(&spans)[0];
                assert_eq!((first.from, first.until), (10, 50), "{action:?}");
                assert_eq!(exposure_between(&spans, &[(30, 31)], 0).requests, 1);
            }
        }
    }

    #[test]
    fn delays_last_from_their_first_hold_until_they_are_disarmed() {
        let records = [
            fault(0, 10, "delay_threads", FaultPhase::Begin),
            fault(0, 11, "delay_threads", FaultPhase::End),
            fault(0, 20, "hit", FaultPhase::End),
            fault(1, 50, "disarm", FaultPhase::Begin),
            fault(1, 51, "disarm", FaultPhase::End),
        ];
        let spans = spans(&records, 100);
        let delays = &landed(&spans)[0];
        assert_eq!((delays.from, delays.until), (20, 50));
    }

    #[test]
    fn a_change_of_membership_is_dated_by_the_end_of_its_step() {
        let records = [
            fault(0, 1_000_000_000, "member_remove", FaultPhase::Begin),
            fault(0, 5_000_000_000, "member_remove", FaultPhase::End),
        ];
        let spans = spans(&records, u64::MAX);
        assert_eq!(landed(&spans)[0].phrases(), ["m2 was removed at 5.00 s"]);
    }

    #[test]
    fn an_interrupted_step_and_a_join_are_dated_by_their_start() {
        for (action, outcome, expected) in [
            (
                "member_add",
                StepOutcome::Done,
                "began to join the cluster at 1.00 s",
            ),
            (
                "member_add",
                StepOutcome::Interrupted,
                "began to join the cluster at 1.00 s, but was interrupted",
            ),
            (
                "member_promote",
                StepOutcome::Interrupted,
                "was interrupted in a member_promote that began at 1.00 s",
            ),
        ] {
            let records = [
                fault(0, 1_000_000_000, action, FaultPhase::Begin),
                fault(0, 5_000_000_000, action, FaultPhase::End),
            ];
            let mut spans = spans(&records, u64::MAX);
            spans[0].outcome = outcome;
            assert_eq!(landed(&spans)[0].phrases(), [format!("m2 {expected}")]);
        }
    }

    #[test]
    fn a_pause_lasts_until_its_resume() {
        let faults = [
            fault(0, 10, "pause", FaultPhase::Begin),
            fault(0, 11, "pause", FaultPhase::End),
            fault(1, 50, "resume", FaultPhase::Begin),
            fault(1, 51, "resume", FaultPhase::End),
        ];
        let spans = spans(&faults, 100);
        assert_eq!(
            (spans[0].from, spans[0].ended, spans[0].until),
            (10, Some(11), 50)
        );
        assert_eq!((spans[1].from, spans[1].until), (50, 51));
    }

    #[test]
    fn only_requests_in_flight_during_a_fault_meet_it() {
        let steps = [
            (100, "sleep"),
            (200, "kill"),
            (300, "restart"),
            (900, "pause"),
        ];
        let records = steps.iter().enumerate().flat_map(|(step, (at, action))| {
            [(*at, FaultPhase::Begin), (at + 10, FaultPhase::End)]
                .map(|(at, phase)| fault(step, at, action, phase))
        });
        let records: Vec<_> = records.collect();
        let exposure = |requests: &[Interval]| {
            let spans = spans(&records, 1_000);
            let found = exposure_between(&spans, requests, 50);
            let met = found.faults.iter().filter(|(_, requests)| *requests > 0);
            (met.count(), found.requests)
        };
        assert_eq!(exposure(&[(90, 150), (400, 800)]), (0, 0));
        assert_eq!(exposure(&[(90, 150), (250, 260), (190, 205)]), (1, 2));
        // The restart ends at 310.
        assert_eq!(exposure(&[(305, 306), (360, 370), (361, 370)]), (1, 2));
        assert_eq!(exposure(&[(0, 950), (1, 2)]), (2, 1));
    }

    #[test]
    fn fault_that_is_never_undone_lasts_until_healing() {
        let cut = [
            fault(0, 10, "cut", FaultPhase::Begin),
            fault(0, 11, "cut", FaultPhase::End),
        ];
        assert_eq!(spans(&cut, 100)[0].until, 100);
        let open = [fault(0, 10, "defragment", FaultPhase::Begin)];
        assert_eq!(spans(&open, 100)[0].until, 100);
        assert_eq!(spans(&open, 100)[0].outcome, StepOutcome::Open);
        let skipped = [fault(0, 10, "pause", FaultPhase::Skipped)];
        assert_eq!(spans(&skipped, 100)[0].until, 10);
    }
}
