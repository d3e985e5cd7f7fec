//! What was different about the faulty members: their faults, state and log messages around a violation.
//!
//! Everything here is an observation from the run's records and files. The known-bug list is not used.

mod holds;
mod logged;
mod records;

use checker::history::LogLine;
use checker::history::words::and;
use checker::verdict::{FindingKind, Guarantee};
use serde::{Deserialize, Serialize};

pub(super) use self::logged::shorten_paths;
pub(super) use self::records::last_write;
use super::Story;
use super::violation::Violation;
use crate::recorded::Recorded;
use crate::{LogEntry, LogLevel, MemberFiles, StackGroup};

const SECOND: u64 = 1_000_000_000;
/// The number of events that the report shows without a click, and the number that it has in all.
const PROMINENT_MAX: usize = 14;
const EVENTS_MAX: usize = 40;
const KEY_EVENTS_MAX: usize = 2;
const STACK_GROUPS_MAX: usize = 150;

/// The circumstances of a violation.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Context {
    pub heading: String,
    /// When the violation was first observed, in nanoseconds since the start of the run.
    pub at: u64,
    /// What was observed at `at`, such as "the process failed".
    pub symptom: String,
    /// The events around `at`, most relevant first.
    pub events: Vec<ContextEvent>,
    /// Each member's role and apply lag near `at`, as sentences. The faulty members come first.
    pub states: Vec<String>,
    /// How the members' databases compare at the end of the run, apart from their keys. Added by the harness.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stored_state: Vec<String>,
    /// The fatal log entries that have a stack trace.
    pub panics: Vec<LogEntry>,
    pub stacks: Vec<StackGroup>,
    /// The number of log entries that were not considered, because of the size limit.
    pub omitted_log_lines: usize,
}

/// A fault, a process event or a log message.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContextEvent {
    pub at: u64,
    /// Empty if the event concerns the whole cluster.
    pub members: Vec<String>,
    pub text: String,
    /// The fields of a log message, or the result of a step.
    pub detail: String,
    /// The level and source location of a log message.
    pub level: Option<LogLevel>,
    pub caller: Option<String>,
    /// Which members logged the message during the run, and how often: "only m4, 193 times".
    pub logged_by: String,
    pub relevance: Relevance,
    /// Whether a summary omits this event, because [`Story::about`] tells it or it is about something else.
    #[serde(skip)]
    is_only_for_report: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Relevance {
    /// An error, an alarm, a fault inside a function, or the purge of a crashed member's WAL file.
    Severe,
    /// An event that sets a member apart from the others.
    Distinctive,
    #[default]
    Ordinary,
    /// An event that is also common in runs that pass.
    Routine,
}

impl Context {
    /// The events to show at once and the remaining events, both in the order of time.
    pub(crate) fn split_events(&self) -> [Vec<&ContextEvent>; 2] {
        let first = self.events.iter().take(PROMINENT_MAX);
        let prominent = first.take_while(|event| event.relevance < Relevance::Routine);
        let (prominent, rest) = self.events.split_at(prominent.count());
        [by_time(prominent), by_time(rest)]
    }

    /// The most telling events that the summary omits, in the order of time: severe events, and warnings that only the
    /// faulty members logged. Warnings after `until` cannot explain the violation.
    pub(crate) fn key_events(&self, until: u64) -> Vec<&ContextEvent> {
        let events = self.events.iter().filter(|event| match event.relevance {
            _ if event.is_only_for_report => false,
            Relevance::Severe => true,
            Relevance::Distinctive => event.level == Some(LogLevel::Warn) && event.at <= until,
            Relevance::Ordinary | Relevance::Routine => false,
        });
        by_time(events.take(KEY_EVENTS_MAX))
    }
}

fn by_time<'a>(events: impl IntoIterator<Item = &'a ContextEvent>) -> Vec<&'a ContextEvent> {
    let mut events = Vec::from_iter(events);
    events.sort_by_key(|event| event.at);
    events
}

impl ContextEvent {
    /// Describes the event in one line, without its time and detail.
    pub(crate) fn summary(&self) -> String {
        let (members, text) = (self.members.join(", "), &self.text);
        let caller = self.caller.iter().map(|caller| format!(" ({caller})"));
        if self.level.is_some() {
            // A message whose only field is a path says little without it.
            let is_path = self.detail.starts_with("path=") && !self.detail.contains(' ');
            let path = is_path.then(|| format!(" {}", self.detail));
            let rest = String::from_iter(path.into_iter().chain(caller));
            format!("{members} logged \"{text}\"{rest}")
        } else {
            format!("{members} {text}").trim_start().to_owned()
        }
    }
}

/// The members and the time that a context describes.
struct Focus<'a> {
    members: Vec<&'a str>,
    /// Whether the members are known to be faulty, and there are sound ones to compare them with.
    has_sound_peers: bool,
    at: u64,
    /// When the trouble began. Earlier than `at` for unavailability, which is reported only after a long wait.
    onset: u64,
}

impl Focus<'_> {
    /// The latest time of a relevant event. An event can be recorded or logged shortly after its effect is visible.
    fn end(&self) -> u64 {
        self.at.saturating_add(SECOND / 4)
    }

    fn includes(&self, member: &str) -> bool {
        self.members.contains(&member)
    }
}

impl Story {
    /// The members' Raft state, unless a crash already explains why the cluster did not recover.
    pub(crate) fn telling_raft_states(&self) -> Option<&crate::RaftStates> {
        match (&self.proof, &self.context) {
            (None, Some(context))
                if context.symptom == symptom(Guarantee::ProcessStaysUp, None) =>
            {
                None
            }
            _ => self.raft.as_ref(),
        }
    }

    pub(super) fn set_context(
        &mut self,
        recorded: &Recorded<'_>,
        violation: &Violation<'_>,
        files: &MemberFiles,
    ) {
        let mut context = describe(recorded, violation, files);
        let frames = self.top_frames();
        for event in &mut context.events {
            event.is_only_for_report = self.tells(event)
                || logged::is_superseded_by(frames, event)
                || logged::is_off_topic(
                    event,
                    violation.check.guarantee,
                    violation.finding.issue.is_some() || recorded.report.plan.planted.is_some(),
                );
        }
        self.context = Some(context);
        if let ([member], Some(since)) = (violation.odd.as_slice(), violation.since) {
            self.log = lines_around(&files.logs, member, since);
        }
    }

    /// Whether [`Story::about`] has this fault, or quotes this log message.
    fn tells(&self, event: &ContextEvent) -> bool {
        if event.level.is_some() {
            return self
                .about
                .contains(event.text.trim_start_matches("panic: "));
        }
        let trigger = self.guarantees.trigger.as_ref();
        trigger.is_some_and(|trigger| {
            trigger.at == event.at && event.members.contains(&trigger.member)
        })
    }
}

fn describe(recorded: &Recorded<'_>, violation: &Violation<'_>, files: &MemberFiles) -> Context {
    let check = violation.check;
    let kind = violation.finding.finding_kind();
    let is_liveness =
        check.guarantee == Guarantee::Live && kind != Some(FindingKind::NeverSucceeds);
    let named = &violation.members;
    let mut members = recorded.members.clone();
    members.retain(|member| named.is_empty() || named.iter().any(|name| name == member));
    let dated = violation.since.or(violation.finding.at);
    let at = dated.unwrap_or(recorded.end);
    let last_write = records::last_write(recorded, &members, at).filter(|_| is_liveness);
    let onset = last_write.as_ref().map_or(at, |write| write.at);
    let focus = Focus {
        has_sound_peers: !violation.odd.is_empty() && members.len() < recorded.members.len(),
        members,
        at,
        onset,
    };

    let statuses = records::nearest_statuses(recorded, &focus);
    let mut events = records::events(recorded, &focus, &files.logs);
    events.extend(records::alarm_differences(&statuses));
    events.extend(holds::events(recorded, violation));
    events.extend(last_write);
    events.extend(logged::events(recorded, &focus, &files.logs));
    if violation.crash_window.is_some() {
        // A crash state depends only on what its member did before. The run itself went on, and nothing in it is suspect.
        events.retain(|event| {
            event.at <= at && event.members.iter().any(|name| focus.includes(name))
        });
        for event in &mut events {
            event.members.retain(|name| focus.includes(name));
            event.text = event.text.replace("were the targets", "was a target");
            event.relevance = event.relevance.max(Relevance::Ordinary);
        }
    }
    events.sort_by_key(|event| (event.relevance, event.at.abs_diff(onset)));
    events.truncate(EVENTS_MAX);
    let has_crash = recorded
        .report
        .judgement
        .broken()
        .any(|broken| broken == Guarantee::ProcessStaysUp);
    Context {
        heading: heading(recorded, violation, &focus),
        at,
        symptom: match dated {
            Some(_) if violation.finding.facts.data_race => "the race detector reported it",
            Some(_) => symptom(check.guarantee, kind),
            None => "the end of the run",
        }
        .into(),
        events,
        states: Vec::from_iter(statuses.iter().map(|status| status.describe(at))),
        stored_state: Vec::new(),
        panics: if has_crash {
            logged::panics(&focus, &files.logs)
        } else {
            Vec::new()
        },
        stacks: Vec::from_iter(files.stacks.iter().take(STACK_GROUPS_MAX).cloned()),
        omitted_log_lines: files.omitted_log_lines,
    }
}

fn heading(recorded: &Recorded<'_>, violation: &Violation<'_>, focus: &Focus<'_>) -> String {
    if focus.members.is_empty() || focus.members.len() == recorded.members.len() {
        "What happened in the cluster".into()
    } else if violation.odd.is_empty() || violation.crash_window.is_some() {
        format!("What happened on {}", and(&focus.members))
    } else {
        format!("What was different about {}", and(&focus.members))
    }
}

fn symptom(guarantee: Guarantee, kind: Option<FindingKind>) -> &'static str {
    match guarantee {
        Guarantee::Live if kind == Some(FindingKind::NeverSucceeds) => {
            "the first failure on a healthy member"
        }
        Guarantee::Live => "the outage was first observed",
        Guarantee::ProcessStaysUp => "the process failed",
        Guarantee::Recovers => "a crash would have left a bad state",
        Guarantee::Limits => "the limit or expectation was judged",
        _ => "the first sign of the violation",
    }
}

/// Up to 24 of a member's log lines before `at` and 8 after it, within 2 s.
fn lines_around(logs: &[LogEntry], member: &str, at: u64) -> Vec<LogLine> {
    let is_near = |entry: &&LogEntry| entry.member == member && entry.at.abs_diff(at) <= 2 * SECOND;
    let near = Vec::from_iter(logs.iter().filter(is_near));
    let before = near.partition_point(|entry| entry.at <= at);
    let entries = near.iter().take(before + 8).skip(before.saturating_sub(24));
    let lines = entries.map(|entry| LogLine {
        at: entry.at,
        since: None,
        pid: None,
        member: member.to_owned(),
        line: crate::clip(format!("{} {}", entry.message, entry.split_fields().0).trim_end()),
    });
    lines.collect()
}
