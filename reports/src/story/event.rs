//! Names the event after which a member went wrong: "m1 was killed at 2.48 s, just after defragmentation".
//!
//! The event is the last fault on that member before its recorded defect, or else before the first sign of the violation. If
//! the verdict names a bug that damages a member when it exits, the event is an exit. Otherwise it is an observation, not a
//! proof of the cause.
//! A kill is rarely enough to break a member, so the sentence also says what the member was doing.

use checker::history::DefectSymptom;
use checker::history::StepOutcome;
use checker::history::action_traits::{ProcessChange, Touches};
use checker::history::words::printable;
use checker::history::{FaultAction, How, ProcessEvent, ProcessEventKind};
use checker::verdict::{FindingKind, Guarantee};

use super::crashes::{JUST_AFTER_NS, Locator};
use super::guarantees::violations;
use super::violation::{Violation, defect_of, is_divergence};
use super::{Proof, Trigger};
use crate::clock::moment;
use crate::faults::FaultSpan;
use crate::faults::HitEffect;
use crate::recorded::Recorded;
use crate::{LogEntry, LogEvent};

/// A fault is mentioned only if it ended this shortly before the violation, unless it may have done lasting damage to a faulty member.
pub(super) const RECENT_NS: u64 = 5_000_000_000;

struct Event {
    member: String,
    from: u64,
    /// When the event's direct effect ended.
    until: u64,
    sentence: String,
}

/// Describes the last event on the violation's members before its first sign.
pub(super) fn before(
    recorded: &Recorded<'_>,
    violation: &Violation<'_>,
    logs: &[LogEntry],
) -> Option<(Trigger, String)> {
    // Log lines are counted at the end of the run, so its last fault says nothing about them.
    if violation.finding.finding_kind() == Some(FindingKind::LogLine) {
        return None;
    }
    let since = violation.since?;
    let wrong_response = violation.proof.as_ref().and_then(Proof::wrong_response);
    let is_blamed = !violation.odd.is_empty() || violation.leader.is_some();
    let guarantee = violation.check.guarantee;
    let is_lasting = violation.damaged_at.is_some()
        || is_divergence(guarantee)
        || matches!(guarantee, Guarantee::Live | Guarantee::Lease);
    let is_concerned = |member: &&&str| match wrong_response {
        // Of several faulty members, the event must be about the one that the proof shows.
        Some(request) if violation.odd.contains(&request.member) => request.member == **member,
        _ => violation.members.is_empty() || violation.members.iter().any(|name| name == **member),
    };
    recorded
        .members
        .iter()
        .filter(is_concerned)
        .filter_map(|member| {
            last_event(recorded, member, violation, since, logs)
                .or_else(|| last_cut_link(recorded, member, since))
        })
        .filter(|event| {
            let is_recent = since.saturating_sub(event.until) <= RECENT_NS;
            is_recent || is_blamed && is_lasting || has_diverged(recorded, &event.member)
        })
        .max_by_key(|event| event.from)
        .map(|event| {
            (
                Trigger {
                    member: event.member,
                    at: event.from,
                },
                event.sentence,
            )
        })
}

fn has_diverged(recorded: &Recorded<'_>, member: &String) -> bool {
    let mut findings = violations(recorded.report.judgement, Guarantee::Converges);
    findings.any(|finding| finding.odd.contains(member))
}

/// The earliest time at which routine maintenance can bear on the violation. A race needs it to overlap the requests or
/// the crash, whereas damaged data and hangs can be noticed much later.
fn window_start(violation: &Violation<'_>, since: u64) -> u64 {
    if matches!(
        violation.check.guarantee,
        Guarantee::Converges | Guarantee::Durable | Guarantee::Live | Guarantee::Limits
    ) {
        return 0;
    }
    let requests = violation.proof.iter().flat_map(|proof| &proof.requests);
    match requests.map(|request| request.from).min() {
        Some(first) => first.min(since),
        None => since.saturating_sub(JUST_AFTER_NS),
    }
}

fn last_event(
    recorded: &Recorded<'_>,
    member: &str,
    violation: &Violation<'_>,
    since: u64,
    logs: &[LogEntry],
) -> Option<Event> {
    let window_start = window_start(violation, since);
    let latest = violation.damaged_at.unwrap_or(since);
    let spans: Vec<_> = recorded
        .faults
        .iter()
        .filter(|span| span.from <= since && span.outcome != StepOutcome::Skipped)
        .filter(|span| span.from <= latest || span.trigger.is_some())
        .filter(|span| span.action == "compact" || span.targets.iter().any(|name| name == member))
        .collect();
    let exit = recorded
        .run
        .processes()
        .filter(|event| event.member == member && event.at <= latest)
        .filter(|event| event.event != ProcessEventKind::Started && event.is_planned())
        .last();
    let is_damaged_by_exit =
        defect_of(recorded, violation.finding).is_some_and(DefectSymptom::is_in_files);
    // A hit that kills can be recorded after the exit, so it counts only if nothing else happened.
    let step = spans
        .iter()
        .rev()
        .filter(|span| span.from <= latest)
        .filter(|span| {
            span.kind() != Some(FaultAction::Defragment)
                || span.until >= window_start
                || span.outcome != StepOutcome::Done
        })
        .find_map(|span| {
            Some((
                *span,
                effect(span)
                    .map(str::to_owned)
                    .or_else(|| describe_hold(span))?,
            ))
        });
    let (from, until, text) = match (exit, step) {
        (Some(exit), step)
            if is_damaged_by_exit || step.as_ref().is_none_or(|(span, _)| span.from < exit.at) =>
        {
            let restart = recorded.run.processes().find(|event| {
                event.member == member
                    && event.event == ProcessEventKind::Started
                    && event.at > exit.at
            });
            let restart = restart.map(|event| event.at).filter(|at| *at <= since);
            (
                exit.at,
                restart.unwrap_or(since),
                describe_exit(recorded, exit, &spans, restart),
            )
        }
        (_, Some((span, effect))) => (
            span.from,
            span.until,
            describe_step(span, &effect, &spans, since),
        ),
        (_, None) => {
            let (span, trigger) = spans
                .iter()
                .rev()
                .filter(|span| !span.is_of_delays())
                .find_map(|span| Some((span, span.trigger.as_ref()?)))?;
            let text = format!(
                "hit an injected fault at {} ({})",
                moment(span.from),
                printable(&trigger.to_string())
            );
            (span.from, span.until, text)
        }
    };
    // A revocation is decided before its proposer catches up.
    let has_snapshot = violation.revocation.is_none()
        && logs.iter().any(|entry| {
            entry.member == member
                && entry.event == Some(LogEvent::SnapshotInstalled)
                && (from..=since).contains(&entry.at)
        });
    let snapshot = if has_snapshot {
        ", then caught up from a snapshot"
    } else {
        ""
    };
    Some(Event {
        member: member.to_owned(),
        from,
        until,
        sentence: format!("{member} {text}{snapshot}."),
    })
}

/// The last cut of a link to `member`. The target of such a step is the sender.
fn last_cut_link(recorded: &Recorded<'_>, member: &str, since: u64) -> Option<Event> {
    let mut cuts = recorded
        .faults
        .iter()
        .rev()
        .filter(|span| span.kind() == Some(FaultAction::Cut) && span.from <= since);
    cuts.find_map(|span| {
        let (sender, _) = span.links.iter().find(|(_, receiver)| receiver == member)?;
        Some(Event {
            member: member.to_owned(),
            from: span.from,
            until: span.until,
            sentence: format!(
                "The link from {sender} to {member} was cut at {}.",
                moment(span.from)
            ),
        })
    })
}

/// What a fault did to the member itself, such as "was paused". `None` for a request that changed only the cluster's state.
fn effect(span: &FaultSpan<'_>) -> Option<&'static str> {
    let traits = span.traits?;
    let affects_member = !traits.is_request()
        || traits.process == ProcessChange::Starts
        || traits.touches(Touches::Database);
    if affects_member {
        span.phrase_at_start()
    } else {
        None
    }
}

/// Describes the start of a hold, such as "was held in wal.(*WAL).Save". `None` for any other step or hit.
fn describe_hold(span: &FaultSpan<'_>) -> Option<String> {
    span.hold()?;
    Some(printable(&span.trigger.as_ref()?.phrase()))
}

/// Describes a step, with the partition that it fell into and the end of a pause.
fn describe_step(
    step: &FaultSpan<'_>,
    effect: &str,
    spans: &[&FaultSpan<'_>],
    since: u64,
) -> String {
    let at = moment(step.from);
    let mut text = match step.outcome {
        StepOutcome::Interrupted => step.describe_interruption(),
        outcome if outcome.is_failure() => {
            format!(
                "was the target of a {} that began at {at} and failed",
                step.action
            )
        }
        _ => format!("{effect} at {at}"),
    };
    let is_cut = |span: &FaultSpan<'_>| span.kind() == Some(FaultAction::Cut);
    if !is_cut(step)
        && spans
            .iter()
            .any(|span| is_cut(span) && (span.from..span.until).contains(&step.from))
    {
        text += ", while it was cut off";
    }
    if step.kind() == Some(FaultAction::Pause) {
        let resume = spans
            .iter()
            .find(|span| span.action == "resume" && span.from > step.from);
        let resumed_at = resume.map_or(step.until, |span| span.from);
        if resumed_at <= since {
            text += &format!(", and resumed at {}", moment(resumed_at));
        }
    }
    text
}

fn describe_exit(
    recorded: &Recorded<'_>,
    exit: &ProcessEvent,
    spans: &[&FaultSpan<'_>],
    restart: Option<u64>,
) -> String {
    // An armed fault kills without a step of its own.
    let cause = spans
        .iter()
        .rfind(|span| span.from <= exit.at && effect(span).is_some())
        .filter(|span| span.until >= exit.at)
        .filter(|span| {
            !matches!(
                span.kind(),
                Some(FaultAction::Defragment | FaultAction::MemberAdd)
            )
        })
        // A lasting fault, such as a slow link, does not stop the member.
        .filter(|span| {
            span.ended.is_none_or(|ended| ended >= exit.at)
                || span.traits.is_some_and(|traits| traits.stops_target())
        });
    let how = cause
        .and_then(|span| effect(span))
        .unwrap_or_else(|| ended(exit));
    let says_restarted = cause.is_some_and(|span| {
        matches!(
            span.kind(),
            Some(FaultAction::RollingRestart | FaultAction::ForceNewCluster)
        )
    });
    let mut text = format!("{how} at {}", moment(exit.at));
    let addition = spans.iter().find(|span| {
        span.kind() == Some(FaultAction::MemberAdd) && has_interrupted(&exit.member, exit.at, span)
    });
    if let Some((step, phrase)) = addition.and_then(|step| Some((step, step.phrase_at_start()?))) {
        let conjunction = if restart.is_some() { "," } else { " and" };
        text = format!("{phrase} at {}{conjunction} {text}", moment(step.from));
    }
    let crash = Locator::new(recorded).locate(exit);
    let landing = crash
        .filter(|crash| crash.landing.is_some())
        .and_then(|crash| crash.describe_landing());
    if let Some(circumstance) = landing.or_else(|| circumstance(spans, exit.at)) {
        text += &format!(", {circumstance}");
    }
    if let Some(at) = restart
        && !says_restarted
    {
        text += &format!(", and restarted at {}", moment(at));
    }
    text
}

/// What a member was doing when it exited at `at`, outside any operation.
fn circumstance(spans: &[&FaultSpan<'_>], at: u64) -> Option<String> {
    let recent = || {
        spans
            .iter()
            .rev()
            .filter(|span| at.saturating_sub(span.until) <= JUST_AFTER_NS)
    };
    let activity = recent().filter(|span| span.from <= at).find_map(|span| {
        match (span.action, span.until >= at) {
            ("compact", _) => Some("just after a compaction was requested"),
            ("pause", true) => Some("while it was paused"),
            ("cut", true) => Some("while it was cut off"),
            _ => None,
        }
    });
    if let Some(activity) = activity {
        return Some(activity.to_owned());
    }
    let trigger = recent()
        .filter(|span| span.from.saturating_sub(at) <= JUST_AFTER_NS)
        .find_map(|span| span.trigger.as_ref())?;
    match trigger {
        HitEffect::Killed { place } => Some(printable(place)),
        HitEffect::Held { place } => Some(format!("just after it was held {}", printable(place))),
        HitEffect::Other(_) => None,
    }
}

/// Whether a member's exit at this time is what kept a step from finishing.
pub(super) fn has_interrupted(member: &String, at: u64, step: &FaultSpan<'_>) -> bool {
    let period = step.from..=step.until.saturating_add(JUST_AFTER_NS);
    step.outcome != StepOutcome::Done && step.targets.contains(member) && period.contains(&at)
}

/// Describes a process exit that a fault caused, but that is not a nemesis step itself: "panicked at a failpoint".
fn ended(end: &ProcessEvent) -> &'static str {
    match end.excuse().map(|cause| cause.how) {
        Some(How::Failed) => "exited after injected system call failures",
        Some(How::Damaged | How::FilesDamaged | How::RolledBack) => {
            "exited after its files were damaged"
        }
        Some(How::Removed | How::StartedAfterRemoval) => "exited after its removal",
        Some(How::Unheard) => "could not join",
        Some(How::Panicked) => "panicked at a failpoint",
        Some(How::Stopped) => "was stopped",
        Some(How::Killed)
            if end
                .excuse()
                .is_some_and(|cause| cause.by == "member_remove") =>
        {
            "kept running after its removal, so gauntlet killed it"
        }
        Some(How::Killed | How::Untraced) | None => "was killed",
    }
}
