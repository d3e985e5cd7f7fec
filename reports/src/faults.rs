//! Converts the recorded nemesis steps to spans of time, and relates them to client requests.

use std::collections::{BTreeMap, BTreeSet};

use checker::history::{FaultAction, HitKind, StepOutcome};
use checker::run::{RecordedStep, Run};
use scenarios::plan::{Act, Action, Arm, Edge, Place, Plan, about};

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
    /// What an armed fault did when it fired, such as `killed in backend.defragdb`.
    pub(crate) trigger: Option<String>,
}

impl FaultSpan<'_> {
    pub(crate) fn kind(&self) -> Option<FaultAction> {
        FaultAction::from_name(self.action)
    }

    /// A step that follows another, such as a restart, ends a fault and is not one itself.
    pub(crate) fn is_fault(&self) -> bool {
        self.outcome != StepOutcome::NoEffect
            && about(self.action).is_some_and(|action| !action.quiet && action.after.is_none())
    }

    /// Whether the step acted on the cluster, rather than waiting or being skipped.
    pub(crate) fn was_done(&self) -> bool {
        !matches!(self.outcome, StepOutcome::Skipped | StepOutcome::NoEffect)
            && !matches!(
                self.kind(),
                Some(FaultAction::Sleep | FaultAction::WaitCaughtUp)
            )
    }

    /// Whether the step's fault was injected, or may have been.
    pub(crate) fn is_in_effect(&self) -> bool {
        matches!(
            self.outcome,
            StepOutcome::Done | StepOutcome::Interrupted | StepOutcome::Open
        )
    }

    /// For a hit that holds a thread, its fault and the longest that the hold lasts, in nanoseconds.
    pub(crate) fn hold<'p>(&self, plan: &'p Plan) -> Option<(&'p Arm, u64)> {
        let Action::Arm(arm) = &plan.steps.get(self.step)?.action else {
            return None;
        };
        match (&arm.act, self.hit?) {
            (Act::Hold { for_ms }, HitKind::Thread | HitKind::Failpoint) => {
                Some((arm, for_ms.saturating_mul(1_000_000)))
            }
            _ => None,
        }
    }

    /// Describes the step briefly, for example `kill m2`.
    pub(crate) fn words(&self) -> String {
        if let Some(trigger) = &self.trigger {
            return format!("{} {trigger}", self.targets.join(" "));
        }
        let words = format!("{} {}", self.action, self.targets.join(" "));
        words.replace('_', " ").trim_end().to_owned()
    }
}

/// A fault that no later step undoes lasts until `healed`.
pub(crate) fn spans<'a>(steps: &[RecordedStep<'a>], healed: u64) -> Vec<FaultSpan<'a>> {
    let to_span = |step: &RecordedStep<'a>| FaultSpan {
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
    };
    let mut spans: Vec<_> = steps.iter().map(to_span).collect();
    for index in 0..spans.len() {
        spans[index].until = effect_end(&spans, index, healed);
    }
    spans
}

/// Sets [`FaultSpan::trigger`] for each armed fault that fired.
pub(crate) fn describe_triggers(plan: &Plan, spans: &mut [FaultSpan<'_>]) {
    for span in spans
        .iter_mut()
        .filter(|span| span.kind() == Some(FaultAction::Hit))
    {
        span.trigger = match plan.steps.get(span.step).map(|step| &step.action) {
            Some(Action::Arm(arm)) => Some(describe_trigger(span, arm)),
            Some(Action::Gofail { failpoint, .. }) => {
                Some(format!("reached failpoint {failpoint}"))
            }
            Some(Action::DelayThreads(_)) => Some("had its threads delayed".into()),
            Some(Action::DiskFault(_)) => Some("had a disk fault".into()),
            _ => None,
        };
    }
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

/// Describes the location at which an armed fault fired in `hit`, such as `in backend.defragdb`.
pub(crate) fn describe_place(hit: &FaultSpan<'_>, arm: &Arm) -> String {
    let (preposition, place) = place_with_preposition(hit, arm);
    format!("{preposition} {place}")
}

fn place_with_preposition(hit: &FaultSpan<'_>, arm: &Arm) -> (&'static str, String) {
    let is_failpoint = arm.point.is_some() && hit.hit == Some(HitKind::Failpoint);
    let (preposition, place) = match arm.at.as_ref().filter(|_| !is_failpoint) {
        Some(
            Place::Symbol {
                symbol: names,
                edge,
            }
            | Place::Syscall {
                call: names, edge, ..
            },
        ) => (
            if *edge == Edge::Entry {
                "in"
            } else {
                "at the end of"
            },
            names.join(" or "),
        ),
        None => (
            "at",
            format!("failpoint {}", arm.point.as_ref().unwrap_or(&arm.fault)),
        ),
    };
    let caller = arm
        .called_from
        .iter()
        .filter(|_| !is_failpoint)
        .map(|caller| format!(", called from {caller}"));
    (preposition, place + &String::from_iter(caller))
}

fn describe_trigger(hit: &FaultSpan<'_>, arm: &Arm) -> String {
    let (preposition, place) = place_with_preposition(hit, arm);
    match &arm.act {
        Act::Kill => format!("killed {preposition} {place}"),
        Act::Hold { .. } => format!("held {preposition} {place}"),
        Act::Skip { .. } => format!("skipped {place}"),
        Act::Report => format!("reached {place}"),
        Act::Fail { errno } => format!("got {errno} from {place}"),
        Act::Short { .. } => format!("had a short {place}"),
    }
}

/// The number of nemesis steps whose fault took effect. A fault that waits at a breakpoint or failpoint counts once it
/// triggers. An optional disk fault does not count, since it may never have affected an operation.
pub(crate) fn count_effective(plan: &Plan, spans: &[FaultSpan<'_>]) -> u64 {
    let took_effect = |span: &&FaultSpan<'_>| match plan.steps.get(span.step).map(|s| &s.action) {
        // The step fails if a member does not start again, after all were killed.
        Some(Action::PowerCycle { .. }) if span.outcome.is_failure() => true,
        _ if !span.outcome.is_as_planned() || span.outcome == StepOutcome::NoEffect => false,
        None => false,
        Some(Action::Arm(arm)) => {
            matches!(span.kind(), Some(FaultAction::Hit | FaultAction::Kill))
                && arm.act != Act::Report
        }
        Some(Action::Gofail { .. } | Action::DelayThreads(_)) => {
            span.kind() == Some(FaultAction::Hit)
        }
        Some(Action::DiskFault(fault)) => !fault.optional,
        Some(
            Action::MemberRemove { .. } | Action::AlarmRaise { .. } | Action::CorruptAlarm { .. },
        ) => true,
        Some(action) => !action.about().effect.is_empty(),
    };
    let steps = spans.iter().filter(took_effect).map(|span| span.step);
    steps.collect::<BTreeSet<_>>().len() as u64
}

/// Like [`count_effective`], without the faults that a segment which began at `start` has inherited.
pub(crate) fn count_effective_since(plan: &Plan, spans: &[FaultSpan<'_>], start: u64) -> u64 {
    let inherited = &spans[..spans.partition_point(|span| span.from < start)];
    count_effective(plan, spans) - count_effective(plan, inherited)
}

fn effect_end(spans: &[FaultSpan<'_>], index: usize, healed: u64) -> u64 {
    let span = &spans[index];
    let own = span.ended.unwrap_or(healed).max(span.from);
    match about(span.action).and_then(|row| row.until) {
        Some(undo) if span.is_in_effect() => spans[index + 1..]
            .iter()
            .find(|later| {
                later.kind() == Some(FaultAction::Heal)
                    || later.action == undo
                        && later
                            .targets
                            .iter()
                            .any(|target| span.targets.contains(target))
            })
            .map_or(healed, |later| later.from)
            .max(own.min(healed))
            .max(span.from),
        _ => own,
    }
}

/// Requests this long after a member's recovery still count as affected by the fault. A client that could not connect
/// during the outage sent nothing then, and notices it only when it reconnects.
const AFTERMATH_NS: u64 = 1_000_000_000;

/// Counts how many client requests were in flight during a run's faults.
pub(crate) struct FaultExposure<'s, 'a> {
    /// The faults that took effect, each with the number of requests that were in flight during it.
    pub(crate) faults: Vec<(&'s FaultSpan<'a>, usize)>,
    /// The number of requests that were in flight during any fault. An open watch counts as in flight.
    pub(crate) requests: usize,
}

pub(crate) fn exposure<'s, 'a>(run: &Run<'_>, spans: &'s [FaultSpan<'a>]) -> FaultExposure<'s, 'a> {
    // A request without a recorded end proves no more than that it was sent.
    let requests = run
        .traffic()
        .iter()
        .map(|op| (op.call, op.ret.unwrap_or(op.call)));
    exposure_between(spans, &Vec::from_iter(requests), AFTERMATH_NS)
}

fn exposure_between<'s, 'a>(
    spans: &'s [FaultSpan<'a>],
    requests: &[Interval],
    aftermath: u64,
) -> FaultExposure<'s, 'a> {
    // An armed fault disturbs nothing before its first hit.
    let mut hits: BTreeMap<usize, Interval> = BTreeMap::new();
    for hit in spans
        .iter()
        .filter(|span| span.kind() == Some(FaultAction::Hit))
    {
        hits.entry(hit.step).or_insert((hit.from, hit.until)).1 = hit.until;
    }
    let is_arm = |span: &FaultSpan<'_>| span.action == "arm";
    let disturbing = spans
        .iter()
        .filter(|span| span.outcome.is_as_planned() && span.is_fault())
        .filter(|span| !is_arm(span) || hits.contains_key(&span.step));
    let interval = |fault: &FaultSpan<'_>| {
        if is_arm(fault) {
            let (first, last) = hits[&fault.step];
            return (first, last.saturating_add(aftermath));
        }
        let next = spans.get(spans.partition_point(|span| span.from < fault.until));
        let undo = next.filter(|span| span.from == fault.until);
        let end = undo.and_then(|span| span.ended).unwrap_or(fault.until);
        (fault.from, end.saturating_add(aftermath))
    };
    let intervals: Vec<_> = disturbing.clone().map(interval).collect();
    let faults = disturbing.zip(count_overlaps(&intervals, requests));
    let overlaps = count_overlaps(requests, &intervals);
    FaultExposure {
        faults: faults.collect(),
        requests: overlaps.iter().filter(|faults| **faults > 0).count(),
    }
}

/// A start and an end, in nanoseconds since the start of the run.
type Interval = (u64, u64);

/// For each of `intervals`, the number of `others` that overlap it.
fn count_overlaps(intervals: &[Interval], others: &[Interval]) -> Vec<usize> {
    let (mut starts, mut ends): (Vec<_>, Vec<_>) = others.iter().copied().unzip();
    starts.sort_unstable();
    ends.sort_unstable();
    let count = |(start, end): &Interval| {
        let started = starts.partition_point(|other| other <= end);
        started.saturating_sub(ends.partition_point(|other| other < start))
    };
    intervals.iter().map(count).collect()
}

#[cfg(test)]
mod tests {
    use checker::history::{FaultPhase, FaultRecord};
    use checker::run::pair_steps;

    use super::*;

    fn spans(records: &[FaultRecord], healed: u64) -> Vec<FaultSpan<'_>> {
        super::spans(&pair_steps(records, &[]), healed)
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
