//! The part of a violation's context that the harness recorded: faults, restarts and Status responses.

use std::collections::{BTreeMap, BTreeSet};

use checker::history::action_traits::{Role, Touches};
use checker::history::words::{and, verb};
use checker::history::{
    FaultAction, ProcessEvent, ProcessEventKind, Request, Response, StatusResponse, StepOutcome,
};
use checker::run::Class;
use scenarios::plan::{Act, Action};

use super::{ContextEvent, Focus, Relevance};
use crate::faults::{FaultSpan, landed};
use crate::recorded::Recorded;
use crate::story::crashes::JUST_AFTER_NS;
use crate::{LogEntry, clip, clock};

/// Earlier repetitions of an event are routine.
const REPETITIONS_MAX: usize = 2;

const RESTARTED: &str = "was started again";

/// The steps and process events up to the violation.
pub(super) fn events(
    recorded: &Recorded<'_>,
    focus: &Focus<'_>,
    logs: &[LogEntry],
) -> Vec<ContextEvent> {
    let mut fired = BTreeSet::new();
    let spans = recorded
        .faults
        .iter()
        .filter(|span| span.trigger.is_none() || fired.insert((span.step, span.targets)));
    let last_fault = (landed(&recorded.faults).iter())
        .filter(|fault| {
            fault.from <= focus.onset && fault.members().iter().any(|member| focus.includes(member))
        })
        .map(|fault| fault.from)
        .max();
    let steps = spans.filter_map(|span| step(recorded, span, focus, last_fault.unwrap_or(0)));
    let restarts = focus
        .members
        .iter()
        .flat_map(|member| restarts(recorded, member, focus, logs));
    let mut events = Vec::from_iter(
        steps
            .chain(restarts)
            .filter(|event| event.at <= focus.end()),
    );
    let mut repetitions = BTreeMap::new();
    for event in events.iter_mut().rev() {
        let count = repetitions
            .entry((event.members.clone(), event.text.clone()))
            .or_insert(0);
        *count += 1;
        if *count > REPETITIONS_MAX {
            event.relevance = Relevance::Routine;
        }
    }
    events
}

/// The consistent index that a restarted process read from its database. etcd logs it since 3.6.
fn restored_index<'a>(
    recorded: &Recorded<'_>,
    restart: &ProcessEvent,
    logs: &'a [LogEntry],
) -> Option<&'a str> {
    let exits = recorded
        .run
        .processes()
        .filter(|event| event.member == restart.member && event.event != ProcessEventKind::Started);
    let (earlier, later): (Vec<_>, Vec<_>) =
        exits.map(|exit| exit.at).partition(|at| *at <= restart.at);
    let (from, until) = (*earlier.last()?, later.first().copied().unwrap_or(u64::MAX));
    let lifetime = logs[logs.partition_point(|entry| entry.at <= from)..]
        .iter()
        .take_while(|entry| entry.at < until);
    lifetime
        .filter(|entry| entry.member == restart.member)
        .find(|entry| entry.message == "restore consistentIndex")?
        .fields
        .strip_prefix("index=")
}

/// `last_fault` is when the last fault before the violation began on a member in focus.
fn step(
    recorded: &Recorded<'_>,
    span: &FaultSpan<'_>,
    focus: &Focus<'_>,
    last_fault: u64,
) -> Option<ContextEvent> {
    let only_arms = matches!(
        span.kind(),
        Some(FaultAction::Arm | FaultAction::DelayThreads)
    );
    // The end of a fault is part of the fault's own event.
    let ends_fault = span
        .traits
        .is_some_and(|traits| matches!(traits.role, Role::Undo(_)));
    // `holds` selects the holds that matter, and the first one seldom does.
    let is_first_hold = span.is_of_delays() && span.trigger.is_some();
    if !span.was_done() || only_arms || ends_fault || is_first_hold {
        return None;
    }
    let text = match (&span.trigger, span.phrase_at_start(), span.outcome) {
        (Some(trigger), ..) => match file_name(span) {
            Some(file) => format!("{} on {file}", trigger.phrase()),
            None => trigger.phrase(),
        },
        (.., outcome) if outcome.is_failure() => {
            format!("began step {}, which failed", span.action)
        }
        (.., StepOutcome::Interrupted) => {
            format!("began step {}, which was interrupted", span.action)
        }
        (_, Some(effect), _) if span.targets.len() == 1 => effect.to_owned(),
        _ if span.targets.is_empty() => format!("step {}", span.action),
        _ => {
            let was = verb(span.targets.len(), "was the target", "were the targets");
            format!("{was} of step {}", span.action)
        }
    };
    let is_target = span.targets.iter().any(|target| focus.includes(target));
    let is_recent = last_fault.saturating_sub(span.until) <= JUST_AFTER_NS && !span.is_of_delays();
    let relevance = if is_target && is_recent && span.trigger.is_some() {
        Relevance::Severe
    } else if is_target
        || (span.from..=span.until).contains(&focus.onset)
        || changes_state_during_fault(recorded, span, focus)
    {
        Relevance::Distinctive
    } else if span.targets.is_empty() || span.trigger.is_some() {
        Relevance::Ordinary
    } else {
        Relevance::Routine
    };
    let exit = killed_at(recorded, span);
    Some(ContextEvent {
        at: exit.unwrap_or(span.from),
        members: span.targets.to_vec(),
        text,
        detail: if exit.is_some() && span.trigger.is_none() {
            String::new()
        } else {
            step_detail(recorded, span)
        },
        relevance,
        ..ContextEvent::default()
    })
}

/// Whether a step changed alarms or permissions while a fault on a member in focus lasted.
fn changes_state_during_fault(
    recorded: &Recorded<'_>,
    span: &FaultSpan<'_>,
    focus: &Focus<'_>,
) -> bool {
    let changes_state = span.traits.is_some_and(|traits| {
        traits.touches_any(&[Touches::Alarms, Touches::Accounts]) && traits.is_request()
    });
    changes_state
        && recorded.faults.iter().any(|fault| {
            (fault.from..fault.until).contains(&span.from)
                && fault.targets.iter().any(|target| focus.includes(target))
        })
}

/// The file on which an armed system call was hit.
fn file_name<'s>(span: &'s FaultSpan<'_>) -> Option<&'s str> {
    span.file.as_ref()?.rsplit('/').next()
}

/// When the target of a step or an armed fault that kills it exited. The exit can be recorded after the step's end, and
/// before or after the hit.
fn killed_at(recorded: &Recorded<'_>, span: &FaultSpan<'_>) -> Option<u64> {
    let mut exits = recorded.run.processes().filter(|event| {
        span.targets.contains(&event.member) && event.event != ProcessEventKind::Started
    });
    let planned = recorded.report.plan.steps.get(span.step);
    let exit = match (span.kind()?, planned.map(|step| &step.action)) {
        (FaultAction::Kill | FaultAction::Terminate, _) => {
            let period = span.from..=span.ended?.max(span.until);
            exits.find(|exit| period.contains(&exit.at))
        }
        (FaultAction::Hit, Some(Action::Arm(arm))) if arm.act == Act::Kill => exits
            // Older runs do not record the cause of an exit.
            .filter(|exit| {
                exit.is_planned() && exit.excuse().is_none_or(|cause| cause.by == arm.fault)
            })
            .min_by_key(|exit| exit.at.abs_diff(span.from)),
        _ => None,
    };
    exit.map(|exit| exit.at)
}

/// A step's duration and result. For an armed fault, its first and last records.
fn step_detail(recorded: &Recorded<'_>, span: &FaultSpan<'_>) -> String {
    let label = if span.ended == Some(span.until) {
        "step ended at"
    } else {
        "until"
    };
    let until = (span.until > span.from).then(|| format!("{label} {}", clock::moment(span.until)));
    let later = recorded
        .faults
        .iter()
        .rev()
        .take_while(|later| span.trigger.is_some() && later.from > span.from);
    let last = later
        .filter(|later| later.step == span.step)
        .find(|later| later.targets == span.targets);
    let last = last.map(|last| format!("at {}, {}", clock::moment(last.from), last.detail));
    let parts = until
        .as_deref()
        .into_iter()
        .chain(Some(span.detail).filter(|detail| !detail.is_empty()))
        .chain(last.as_deref());
    // A step that fails because of a crash quotes the member's log, line by line.
    let text = Vec::from_iter(parts).join("; ");
    clip(&text.split_whitespace().collect::<Vec<_>>().join(" "))
}

/// A member's restarts, and the exits that no step describes.
fn restarts(
    recorded: &Recorded<'_>,
    member: &str,
    focus: &Focus<'_>,
    logs: &[LogEntry],
) -> Vec<ContextEvent> {
    let own = recorded
        .run
        .processes()
        .filter(|event| event.member == member && event.at <= focus.end());
    let own: Vec<_> = own.skip(1).collect();
    let starts = own
        .iter()
        .filter(|event| event.event == ProcessEventKind::Started);
    let latest_starts: Vec<_> = starts
        .rev()
        .take(REPETITIONS_MAX)
        .map(|event| event.at)
        .collect();
    let events = own.iter().filter_map(|event| {
        let (text, relevance) = match event.event {
            ProcessEventKind::Started if !latest_starts.contains(&event.at) => {
                (RESTARTED.into(), Relevance::Routine)
            }
            ProcessEventKind::Started => {
                let mut text = RESTARTED.to_owned();
                if let Some(index) = restored_index(recorded, event, logs) {
                    text += &format!(", with consistent index {index}");
                }
                (text, Relevance::Distinctive)
            }
            ProcessEventKind::Exited { code } => {
                (format!("exited with code {code}"), Relevance::Ordinary)
            }
            ProcessEventKind::Signalled { .. } if event.is_planned() => return None,
            ProcessEventKind::Signalled { signal } => {
                (format!("was killed by signal {signal}"), Relevance::Severe)
            }
        };
        Some(ContextEvent {
            at: event.at,
            members: vec![member.into()],
            text,
            relevance,
            ..ContextEvent::default()
        })
    });
    events.collect()
}

/// The last put that one of `members` acknowledged before `at`.
pub(in crate::story) fn last_write(
    recorded: &Recorded<'_>,
    members: &[&str],
    at: u64,
) -> Option<ContextEvent> {
    let puts = recorded.run.ops.iter().filter(|op| {
        matches!(op.request, Request::Put(_))
            && op.class == Class::Ok
            && members.contains(&op.member)
    });
    let responses = puts.filter_map(|op| Some((op.ret?, op.member)));
    let (at, member) = responses.filter(|(time, _)| *time <= at).max()?;
    Some(ContextEvent {
        at,
        members: vec![member.into()],
        text: "acknowledged its last put".into(),
        relevance: Relevance::Distinctive,
        ..ContextEvent::default()
    })
}

/// A member's Status response, and when it arrived.
pub(super) struct MemberStatus<'a> {
    member: &'a str,
    at: u64,
    response: &'a StatusResponse,
}

/// Each member's Status response that is nearest to the violation. The members in focus come first.
pub(super) fn nearest_statuses<'a>(
    recorded: &Recorded<'a>,
    focus: &Focus<'_>,
) -> Vec<MemberStatus<'a>> {
    let mut members = recorded.members.clone();
    members.sort_by_key(|member| !focus.includes(member));
    let statuses = members.into_iter().filter_map(|member| {
        let own = recorded.run.asked().filter(|asked| asked.member == member);
        let responses = own.filter_map(|asked| match asked.outcome.response()? {
            // A store without Raft reports no index.
            Response::Status(response) if response.raft_index > 0 => Some(MemberStatus {
                member,
                at: asked.until,
                response,
            }),
            _ => None,
        });
        // A response from before a restart says little about the new process.
        let earlier = recorded
            .run
            .processes()
            .filter(|event| event.member == member && event.at <= focus.at);
        let started = earlier.last().map_or(0, |event| event.at);
        responses.min_by_key(|status| (status.at < started, status.at.abs_diff(focus.at)))
    });
    statuses.collect()
}

impl MemberStatus<'_> {
    pub(super) fn describe(&self, reference: u64) -> String {
        let when = clock::relative(self.at, reference);
        format!(
            "{}, {when}: {}.",
            self.member,
            describe_status(self.response)
        )
    }

    /// The types of the active alarms, from errors such as `memberID:1 alarm:NOSPACE`.
    fn alarms(&self) -> BTreeSet<&str> {
        let errors = self.response.errors.iter();
        errors
            .filter_map(|error| Some(error.split_once("alarm:")?.1.trim()))
            .collect()
    }
}

/// An event for each member whose Status response has an alarm that another member's lacks. Such an alarm may exist
/// only in memory, where the comparison of the databases does not find it.
pub(super) fn alarm_differences(statuses: &[MemberStatus<'_>]) -> Vec<ContextEvent> {
    let mut events = Vec::new();
    for status in statuses {
        for alarm in status.alarms() {
            let without = statuses
                .iter()
                .filter(|other| !other.alarms().contains(alarm));
            let without = Vec::from_iter(without.map(|other| other.member));
            events.extend((!without.is_empty()).then(|| ContextEvent {
                at: status.at,
                members: vec![status.member.into()],
                text: format!(
                    "reported the alarm {} in Status, unlike {}",
                    clip(alarm),
                    and(&without)
                ),
                relevance: Relevance::Severe,
                ..ContextEvent::default()
            }));
        }
    }
    events
}

fn describe_status(status: &StatusResponse) -> String {
    let role = match status.leader {
        0 => "without a leader",
        _ if status.learner => "learner",
        leader if leader == status.header.member_id => "leader",
        _ => "follower",
    };
    let (term, applied) = (status.header.raft_term, status.raft_applied_index);
    let lag = match status.raft_index.saturating_sub(applied) {
        0 => "no apply lag".into(),
        lag => format!(
            "{lag} committed {} not yet applied",
            verb(lag as usize, "entry", "entries")
        ),
    };
    let errors = String::from_iter(
        status
            .errors
            .iter()
            .map(|error| format!(", reports {}", clip(error.trim()))),
    );
    format!("{role} in term {term}, applied index {applied}, {lag}{errors}")
}
