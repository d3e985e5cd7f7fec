//! The one definition of a run's faults: what is counted, named, drawn, and met by requests.
//!
//! A step is a fault if its row says so and it took effect. An armed fault takes effect at its first hit.

use std::collections::BTreeMap;

use checker::history::action_traits::{ProcessChange, Role};
use checker::history::words::{and, printable};
use checker::history::{FaultAction, StepOutcome};

use scenarios::plan::{Action, Shape};

use super::{FaultSpan, HitEffect};
use crate::clock::moment;

#[derive(Debug)]
pub(crate) struct LandedFault<'s, 'a> {
    pub(crate) step: &'s FaultSpan<'a>,
    /// The first hit, if the step armed a fault.
    pub(crate) hit: Option<&'s FaultSpan<'a>>,
    /// When it began to disturb the cluster.
    pub(crate) from: u64,
    pub(crate) until: u64,
}

impl<'s, 'a> LandedFault<'s, 'a> {
    /// The members that it affected. Empty for a fault of the whole cluster.
    pub(crate) fn members(&self) -> &'a [String] {
        if self.splits_cluster() {
            return &[];
        }
        match self.hit {
            Some(hit) if !self.step.is_of_delays() => hit.targets,
            _ => self.step.targets,
        }
    }

    /// Whether it cuts links among other members than its target.
    fn splits_cluster(&self) -> bool {
        matches!(self.step.planned, Some(Action::Cut(cut)) if !matches!(cut.shape, Shape::Isolate | Shape::OneWay))
    }

    /// Whether it is reported as a crash, with its own line and mark.
    pub(crate) fn is_crash(&self) -> bool {
        match self.hit {
            Some(hit) => matches!(hit.trigger, Some(HitEffect::Killed { .. })),
            None => {
                self.step
                    .traits
                    .is_some_and(|traits| traits.process == ProcessChange::Kills)
                    || self.step.kind() == Some(FaultAction::PowerCycle)
            }
        }
    }

    /// A word or two for a picture.
    pub(crate) fn label(&self) -> String {
        match self.hit.and_then(|hit| hit.trigger.as_ref()) {
            Some(HitEffect::Held { .. }) => "hold".into(),
            Some(_) if self.step.kind() == Some(FaultAction::Arm) => "hit".into(),
            _ => self.step.action.replace('_', " "),
        }
    }

    /// Whether the step ended before its operation did.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.hit.is_none() && self.step.outcome != StepOutcome::Done && !self.is_crash()
    }

    /// The time that [`Self::phrases`] names. A lasting change that the store must accept, such as a removal, has taken
    /// effect only at the end of its step. The step of an addition can end before the member has joined.
    pub(crate) fn took_effect_at(&self) -> u64 {
        if self.is_interrupted() || self.step.kind() == Some(FaultAction::MemberAdd) {
            return self.from;
        }
        match (self.step.traits, self.step.ended) {
            (Some(traits), Some(ended)) if traits.is_request() && traits.switches_state() => ended,
            _ => self.from,
        }
    }

    /// A phrase for each member, such as `m1 was cut off at 0.95 s`.
    pub(crate) fn phrases(&self) -> Vec<String> {
        let at = moment(self.took_effect_at());
        let members = self.members();
        if self.step.kind() == Some(FaultAction::RollingRestart) && members.len() > 1 {
            let members = printable(&and(members));
            return vec![format!("{members} were restarted in turn from {at}")];
        }
        let what = match self.hit.and_then(|hit| hit.trigger.as_ref()) {
            Some(effect) => format!("{} at {at}", effect.phrase()),
            None if self.splits_cluster() => format!("was partitioned at {at}"),
            None if self.is_interrupted() => self.step.describe_interruption(),
            None => format!(
                "{} at {at}",
                self.step.phrase_at_start().unwrap_or_default()
            ),
        };
        if members.is_empty() {
            return vec![format!("the cluster {what}")];
        }
        let phrases = members
            .iter()
            .map(|member| printable(&format!("{member} {what}")));
        phrases.collect()
    }
}

/// The faults that took effect, in that order.
pub(crate) fn landed<'s, 'a>(spans: &'s [FaultSpan<'a>]) -> Vec<LandedFault<'s, 'a>> {
    let mut faults: Vec<LandedFault<'s, 'a>> = Vec::new();
    // By the index in the plan: the step that armed a fault, and the fault's place in `faults` once it has been hit.
    let mut armed: BTreeMap<usize, (&FaultSpan<'a>, Option<usize>)> = BTreeMap::new();
    for (index, span) in spans.iter().enumerate() {
        if span.has_role(Role::ArmedFault) {
            armed.insert(span.step, (span, None));
        } else if span.kind() == Some(FaultAction::Hit) {
            let Some((step, place)) = armed.get_mut(&span.step) else {
                continue;
            };
            let place = *place.get_or_insert_with(|| {
                faults.push(LandedFault {
                    step,
                    hit: Some(span),
                    from: span.from,
                    until: span.from,
                });
                faults.len() - 1
            });
            faults[place].until = match span.hold() {
                Some((_, longest)) => end_of_hold(spans, span, longest),
                None if step.delays_repeatedly() => step.until.max(span.until),
                None => span.until,
            };
        } else if span.phrase().is_some() && has_taken_effect(span, &spans[index + 1..]) {
            faults.push(LandedFault {
                step: span,
                hit: None,
                from: span.from,
                until: span.until,
            });
        }
    }
    faults
}

fn has_taken_effect(span: &FaultSpan<'_>, later: &[FaultSpan<'_>]) -> bool {
    if !span.outcome.is_failure() {
        return span.outcome.is_as_planned() && span.outcome != StepOutcome::NoEffect;
    }
    // Earlier releases record an operation that a kill has interrupted as failed.
    let mut meanwhile = later.iter().take_while(|other| other.from <= span.until);
    // A power cycle fails if a member does not start again, after all were killed.
    span.kind() == Some(FaultAction::PowerCycle)
        || meanwhile.any(|other| other.stops_any_of(span.targets))
}

/// A hold ends after its time, or with its process. If a step ends it earlier, that has a hit record of its own.
fn end_of_hold(spans: &[FaultSpan<'_>], hit: &FaultSpan<'_>, longest: u64) -> u64 {
    let deadline = hit.from.saturating_add(longest);
    let later = &spans[spans.partition_point(|span| span.from <= hit.from)..];
    let mut meanwhile = later.iter().take_while(|span| span.from < deadline);
    let stop = meanwhile.find(|span| span.stops_any_of(hit.targets));
    stop.map_or(deadline, |span| span.from)
}

/// The number of faults, without those that a segment which began at `start` has inherited.
pub(crate) fn count_landed_since(spans: &[FaultSpan<'_>], start: u64) -> u64 {
    let faults = landed(spans);
    faults.iter().filter(|fault| fault.from >= start).count() as u64
}
