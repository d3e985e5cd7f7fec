//! The data of the picture of the whole run, which `assets/viewer/overview.js` draws.
//!
//! A crash, its restart and the first wrong response can be milliseconds apart, which leaves no room for labels. So
//! the main events are numbered, and their captions are text on the page.

use std::collections::HashSet;

use checker::history::{ErrorOrigin, FaultAction, Outcome, ProcessEventKind};
use checker::run::{Op, OperationId};
use serde::Serialize;

use super::us;
use crate::faults::{LandedFault, landed};
use crate::recorded::Recorded;
use crate::story::{CRASH_SENTENCES_MAX, Locator, faulty};
use crate::{Landing, Proof, Story, clock};

/// More steps or crashes than this could not be told apart.
const MARKS_MAX: usize = 5_000;
const DIVERGENCES_MAX: usize = 3;

#[derive(Debug, Serialize)]
pub(super) struct Overview<'a> {
    /// When each member was first started, or 0 if it was running before the first record.
    started: Vec<u64>,
    /// When each member was removed from the cluster.
    removed: Vec<Option<u64>>,
    steps: Vec<Step<'a>>,
    events: Vec<Event<'a>>,
}

/// An operation, or a fault that is not a crash.
#[derive(Debug, Serialize)]
struct Step<'a> {
    members: &'a [String],
    from: u64,
    until: u64,
    label: String,
    /// When the last crash inside the step was recorded, which can be just after the step failed.
    crash: Option<u64>,
}

#[derive(Debug, Serialize)]
struct Event<'a> {
    kind: EventKind,
    /// `None` if no single member is concerned.
    member: Option<&'a str>,
    at: u64,
    /// A sentence without a full stop. Crashes that landed alike share it, and its number.
    caption: Option<String>,
    /// The request that the caption is about.
    #[serde(skip)]
    request: Option<OperationId>,
}

/// The sentence about a numbered event.
pub(crate) struct Caption {
    pub(crate) kind: EventKind,
    pub(crate) text: String,
    pub(crate) request: Option<OperationId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EventKind {
    /// A crash that the plan caused.
    Crash,
    /// An exit that the plan did not cause.
    Exit,
    Divergence,
    /// The first wrong response or rejection, if the proof shows a later one.
    Onset,
    Violation,
}

impl<'a> Overview<'a> {
    pub(super) fn of(recorded: &Recorded<'a>, story: &'a Story, wrong: &[&'a Op<'a>]) -> Self {
        let started = recorded.members.iter().map(|name| {
            match recorded.run.processes().find(|event| event.member == *name) {
                Some(first) if first.event == ProcessEventKind::Started => us(first.at),
                _ => 0,
            }
        });
        let removed = recorded.run.roster().removed;
        let mut events = exits(recorded, story);
        events.extend(divergences(recorded, story));
        if let Some(violation) = violation(story) {
            if let Some(onset) = onset(&violation, wrong, &events) {
                events.retain(|event| event.kind != EventKind::Divergence || event.at != onset.at);
                events.push(onset);
            }
            events.push(violation);
        }
        events.retain(|event| event.at >= us(recorded.start));
        events.sort_by_key(|event| event.at);
        Self {
            started: started.collect(),
            removed: recorded
                .members
                .iter()
                .map(|name| removed.get(name).copied().map(us))
                .collect(),
            steps: steps(recorded, story),
            events,
        }
    }

    /// The captions, in the order of their numbers.
    pub(super) fn captions(&self) -> Vec<Caption> {
        let mut seen = HashSet::new();
        self.events
            .iter()
            .filter_map(|event| {
                Some(Caption {
                    kind: event.kind,
                    text: event.caption.clone()?,
                    request: event.request,
                })
            })
            .filter(|caption| seen.insert(caption.text.clone()))
            .collect()
    }
}

fn steps<'a>(recorded: &Recorded<'a>, story: &Story) -> Vec<Step<'a>> {
    let locator = Locator::new(recorded);
    let to_step = |fault: &LandedFault<'_, 'a>| {
        let span = fault.step;
        // An addition can outlast its step.
        let (from, until) = if span.kind() == Some(FaultAction::MemberAdd) {
            let addition = locator.addition(span)?;
            (addition.from, addition.until)
        } else {
            (fault.from, fault.until)
        };
        let period = from..=span.ended.unwrap_or(until);
        let is_inside = |landing: &Landing| {
            landing.is_during
                && span.targets.contains(&landing.member)
                && period.contains(&landing.from)
        };
        let crash = story
            .guarantees
            .crashes
            .iter()
            .rfind(|crash| crash.landing.as_ref().is_some_and(is_inside));
        Some(Step {
            members: fault.members(),
            from: us(from),
            until: us(until),
            label: if fault.is_interrupted() {
                format!("{} (interrupted)", fault.label())
            } else {
                fault.label()
            },
            crash: crash.map(|crash| us(crash.at)),
        })
    };
    // Crashes have marks of their own.
    landed(&recorded.faults)
        .iter()
        .filter(|fault| fault.until >= recorded.start && !fault.is_crash())
        .filter_map(to_step)
        .take(MARKS_MAX)
        .collect()
}

fn exits<'a>(recorded: &Recorded<'a>, story: &'a Story) -> Vec<Event<'a>> {
    let mut events = Vec::new();
    for (index, (sentence, group)) in story.crash_groups().enumerate() {
        let caption = (index < CRASH_SENTENCES_MAX).then_some(sentence);
        events.extend(group.into_iter().take(MARKS_MAX).map(|crash| Event {
            kind: EventKind::Crash,
            member: Some(&crash.member),
            at: us(crash.at),
            caption: caption.clone(),
            request: None,
        }));
    }
    events.extend(recorded.unplanned_ends().take(MARKS_MAX).map(|exit| Event {
        kind: EventKind::Exit,
        member: Some(&exit.member),
        at: us(exit.at),
        caption: None,
        request: None,
    }));
    events
}

fn divergences<'a>(recorded: &Recorded<'a>, story: &Story) -> Vec<Event<'a>> {
    let events = recorded.members.iter().copied().filter_map(|member| {
        let at = faulty::first_divergence(recorded, story, member)?;
        Some(Event {
            kind: EventKind::Divergence,
            member: Some(member),
            at: us(at),
            caption: Some(format!(
                "{member} was first seen to diverge at {}",
                clock::moment(at)
            )),
            request: None,
        })
    });
    events.take(DIVERGENCES_MAX).collect()
}

/// The violation that the first screen proves. Its mark is where the response arrived.
fn violation(story: &Story) -> Option<Event<'_>> {
    let proof = story.proofs().next().map(|(_, proof)| proof);
    let wrong = proof.and_then(Proof::wrong_response);
    let request = wrong.or_else(|| proof?.requests.last());
    let at = request
        .map(|request| request.until.unwrap_or(request.from))
        .or(story.since)?;
    let member = match proof {
        Some(proof) if proof.members().len() == 1 => request.map(|request| &request.member),
        Some(_) => wrong.map(|wrong| &wrong.member),
        None => story.odd.first(),
    };
    let caption = match wrong {
        Some(wrong) => format!("The violation above: {}'s result is wrong", wrong.member),
        None => "The violation above".to_owned(),
    };
    Some(Event {
        kind: EventKind::Violation,
        member: member.map(String::as_str),
        at: us(at),
        caption: Some(caption),
        request: None,
    })
}

/// The first wrong rejection by the violation's member or, unless its divergence has a mark, its first wrong response.
/// `None` if the proof is not later.
fn onset<'a>(
    violation: &Event<'_>,
    wrong: &[&'a Op<'a>],
    events: &[Event<'_>],
) -> Option<Event<'a>> {
    let member = violation.member?;
    let earlier = wrong
        .iter()
        .filter(|op| op.member == member && op.ret.is_some_and(|at| us(at) < violation.at));
    let is_rejection = |op: &Op<'_>| {
        matches!(
            op.outcome,
            Some(Outcome::Error {
                origin: ErrorOrigin::Server,
                ..
            })
        )
    };
    let first = earlier.min_by_key(|op| (!is_rejection(op), op.ret))?;
    let at = first.ret?;
    let has_diverged = events.iter().any(|event| {
        event.kind == EventKind::Divergence && event.member == Some(member) && event.at <= us(at)
    });
    let caption = if is_rejection(first) {
        format!(
            "{member} began to reject requests wrongly at {}",
            clock::moment(at)
        )
    } else if has_diverged {
        return None;
    } else {
        format!("{member} first responded wrongly at {}", clock::moment(at))
    };
    Some(Event {
        kind: EventKind::Onset,
        member: Some(first.member),
        at: us(at),
        caption: Some(caption),
        request: Some(first.id),
    })
}
