//! The part of a violation's context that comes from comparing the members' logs.

use std::collections::{BTreeMap, BTreeSet};

use checker::history::Phase;
use checker::history::words::and;
use checker::verdict::Guarantee;

use super::{ContextEvent, Focus, Relevance, SECOND};
use crate::recorded::Recorded;
use crate::{LogEntry, LogEvent, LogLevel, StackFrame, clip, clock};

/// Parts of the source locations or messages of the warnings that follow any restart, partition or overload.
const ROUTINE: [&str; 17] = [
    "rafthttp",
    "etcdhttp",
    "/health",
    "cluster_util.go",
    "etcdmain/config.go",
    "failed to reach the peer",
    "cannot get the version",
    "ReadIndex",
    "read index",
    "request stats",
    "send out heartbeat",
    "likely overloaded",
    "grpc",
    "file permission",
    "setting up serving",
    "simple token is not",
    "unrecognized environment variable",
];

/// Parts of the source locations or messages with which a member explains why it requests an alarm.
const ALARM_REASONS: [&str; 3] = ["corrupt.go", "quota", "mismatched hashes"];

const PANICS_MAX: usize = 3;

/// A message that is logged more often is usual for the run, unless it sets faulty members apart from sound ones.
const UNUSUAL_TIMES_MAX: usize = 10;

/// The entries of all members that have the same [kind](LogEntry::kind), in the order of time.
#[derive(Default)]
struct Group<'a> {
    entries: Vec<&'a LogEntry>,
    members: BTreeSet<&'a str>,
}

/// The state changes before the violation, the errors, and the warnings that set the members apart.
pub(super) fn events(
    recorded: &Recorded<'_>,
    focus: &Focus<'_>,
    logs: &[LogEntry],
) -> Vec<ContextEvent> {
    let mut groups: BTreeMap<_, Group<'_>> = BTreeMap::new();
    let is_notable = |entry: &&LogEntry| entry.event.is_some() || entry.level >= LogLevel::Warn;
    for entry in logs.iter().filter(is_notable) {
        let group = groups.entry((entry.event, entry.kind())).or_default();
        group.entries.push(entry);
        group.members.insert(&entry.member);
    }
    let reason = alarm_reason(logs, focus);
    let mut events = Vec::new();
    for ((event, _), group) in &groups {
        let own_reason = reason.filter(|reason| group.entries.contains(reason));
        let selected = match (event, own_reason) {
            (Some(event), _) => group.select_changes(*event, recorded, focus),
            (None, Some(reason)) => vec![(reason, Relevance::Severe)],
            (None, None) => Vec::from_iter(group.select_warning(recorded, focus)),
        };
        let distinct = selected
            .into_iter()
            .filter(|(entry, _)| !repeats_fatal(entry, logs));
        events
            .extend(distinct.map(|(entry, relevance)| group.describe(recorded, entry, relevance)));
    }
    events
}

impl<'a> Group<'a> {
    /// Whether some members logged this message and others never did, and all of the former are in focus.
    fn is_distinctive(&self, recorded: &Recorded<'_>, focus: &Focus<'_>) -> bool {
        let is_everyone = self.members.len() > 1 && self.members.len() >= recorded.members.len();
        !is_everyone && self.members.iter().all(|member| focus.includes(member))
    }

    fn is_unusual(&self, recorded: &Recorded<'_>, focus: &Focus<'_>) -> bool {
        self.entries.len() <= UNUSUAL_TIMES_MAX
            || focus.has_sound_peers && self.is_distinctive(recorded, focus)
    }

    /// Selects the cluster's first alarm, its last election, or else each member's last change of this kind.
    fn select_changes(
        &self,
        event: LogEvent,
        recorded: &Recorded<'_>,
        focus: &Focus<'_>,
    ) -> Vec<(&'a LogEntry, Relevance)> {
        let candidates = || {
            self.entries
                .iter()
                .copied()
                .filter(|entry| entry.at <= focus.end())
        };
        let order = |entry: &&LogEntry| (entry.at > focus.at, entry.at.abs_diff(focus.at));
        let last_of = |member: &&str| {
            candidates()
                .filter(|entry| entry.member == *member)
                .min_by_key(order)
        };
        let entries = match event {
            LogEvent::Alarm => Vec::from_iter(candidates().next()),
            LogEvent::Election => Vec::from_iter(candidates().min_by_key(order)),
            _ => Vec::from_iter(focus.members.iter().filter_map(last_of)),
        };
        let has_crashed = |entry: &LogEntry| {
            recorded
                .unplanned_ends()
                .any(|exit| exit.member == entry.member)
        };
        let relevance = |entry: &LogEntry| match event {
            LogEvent::Alarm => Relevance::Severe,
            LogEvent::SnapshotInstalled | LogEvent::Defragmentation => Relevance::Distinctive,
            LogEvent::WalPurged if has_crashed(entry) => Relevance::Severe,
            _ if is_during_setup(recorded, entry) => Relevance::Routine,
            _ if !self.is_unusual(recorded, focus) => Relevance::Ordinary,
            LogEvent::Compaction if self.is_distinctive(recorded, focus) => Relevance::Distinctive,
            _ => Relevance::Ordinary,
        };
        Vec::from_iter(entries.into_iter().map(|entry| (entry, relevance(entry))))
    }

    /// Selects the first entry of an error, or else the entry nearest to the onset. Selects nothing for a warning that
    /// several members logged, including sound ones.
    fn select_warning(
        &self,
        recorded: &Recorded<'_>,
        focus: &Focus<'_>,
    ) -> Option<(&'a LogEntry, Relevance)> {
        let distance = |entry: &LogEntry| entry.at.abs_diff(focus.onset);
        let order = |entry: &LogEntry| {
            if entry.level == LogLevel::Error {
                entry.at
            } else {
                distance(entry)
            }
        };
        let entries = self.entries.iter().copied();
        let entry = entries.min_by_key(|entry| {
            (
                !focus.includes(&entry.member),
                is_during_setup(recorded, entry),
                order(entry),
            )
        })?;
        let is_distinctive = self.is_distinctive(recorded, focus);
        let is_late = entry.at > focus.at.saturating_add(2 * SECOND);
        let is_due_to_holds =
            recorded.report.plan.has_delays() && entry.message.contains("took too long");
        let is_routine = !self.is_unusual(recorded, focus)
            || is_due_to_holds
            || mentions(entry, &ROUTINE)
            || is_during_setup(recorded, entry);
        let relevance = match entry.level {
            LogLevel::Fatal => Relevance::Severe,
            LogLevel::Error if is_routine => Relevance::Routine,
            LogLevel::Error if is_distinctive || self.members.len() == 1 => Relevance::Severe,
            LogLevel::Error => Relevance::Ordinary,
            _ if !is_distinctive && self.members.len() > 1 => return None,
            _ if is_routine || is_late => Relevance::Routine,
            _ if is_distinctive => Relevance::Distinctive,
            _ if distance(entry) < SECOND => Relevance::Ordinary,
            _ => Relevance::Routine,
        };
        Some((entry, relevance))
    }

    fn describe(
        &self,
        recorded: &Recorded<'_>,
        entry: &LogEntry,
        relevance: Relevance,
    ) -> ContextEvent {
        let mut logged_by = match self.members.len() {
            1 => format!("only {}", entry.member),
            _ => and(&self.members),
        };
        if entry.fields.contains("error=") {
            logged_by += " with this error";
        }
        if self.entries.len() > self.members.len() {
            let (count, first) = (self.entries.len(), clock::moment(self.entries[0].at));
            logged_by += &format!(", {count} times from {first}");
        }
        let mut detail = name_members(recorded, entry.split_fields().0);
        if entry.event == Some(LogEvent::Alarm) && detail.contains("from=") {
            detail += " (the member that the alarm is about)";
        }
        ContextEvent {
            at: entry.at,
            members: vec![entry.member.clone()],
            text: name_members(recorded, &entry.message),
            detail,
            level: Some(entry.level),
            caller: entry.caller.as_deref().map(clip),
            logged_by,
            relevance,
            is_only_for_report: false,
        }
    }
}

/// Whether an event is a log message that mentions nothing that the violated guarantee is about. Unless the bug is known,
/// any error may be a clue.
pub(super) fn is_off_topic(event: &ContextEvent, guarantee: Guarantee, is_known_bug: bool) -> bool {
    use Guarantee as G;
    let topics: &[&str] = match guarantee {
        G::Converges
        | G::Durable
        | G::Linearizable
        | G::Serializable
        | G::RefusedHasNoEffect
        | G::Errors
        | G::Headers => &[
            "revision",
            "hash",
            "compact",
            "snapshot",
            "consistent",
            "corrupt",
            "wal",
            "lease",
            "permission",
        ],
        G::AuthConsistent | G::Permitted => &["auth", "token", "permission", "user", "role"],
        G::Lease | G::Locks => &["lease"],
        G::Watch => &["watch", "compact", "snapshot"],
        G::Membership => &["member", "conf"],
        G::Quota => &["quota", "alarm", "space"],
        // Anything can precede an outage.
        G::Live | G::ProcessStaysUp | G::Recovers | G::Limits => return false,
    };
    let text = event.text.to_lowercase();
    let is_on_topic =
        text.contains("failed to apply") || topics.iter().any(|topic| text.contains(topic));
    match event.level {
        Some(LogLevel::Warn) => !is_on_topic && event.relevance != Relevance::Severe,
        Some(LogLevel::Error) => !is_on_topic && is_known_bug,
        _ => false,
    }
}

/// Whether an event adds nothing to the frames of a crash: it repeats the panic, or is a purge and the crash is not about the WAL.
pub(super) fn is_superseded_by(frames: &[StackFrame], event: &ContextEvent) -> bool {
    let is_purge = event
        .caller
        .as_ref()
        .is_some_and(|caller| caller.contains("purge.go"));
    let is_about_wal = frames
        .iter()
        .any(|frame| frame.function.to_lowercase().contains("wal"));
    !frames.is_empty() && (event.level == Some(LogLevel::Fatal) || is_purge && !is_about_wal)
}

fn mentions(entry: &LogEntry, parts: &[&str]) -> bool {
    let mut texts = entry.caller.iter().chain([&entry.message]);
    texts.any(|text| parts.iter().any(|part| text.contains(part)))
}

fn is_during_setup(recorded: &Recorded<'_>, entry: &LogEntry) -> bool {
    let mut phases = recorded.phases.iter();
    phases.any(|(at, phase)| *phase == Phase::Traffic && entry.at < *at)
}

/// The most severe report of corruption or of a full database in the seconds before the first alarm.
fn alarm_reason<'a>(logs: &'a [LogEntry], focus: &Focus<'_>) -> Option<&'a LogEntry> {
    let alarm = logs
        .iter()
        .find(|entry| entry.event == Some(LogEvent::Alarm) && entry.at <= focus.end())?;
    let period = alarm.at.saturating_sub(2 * SECOND)..=alarm.at;
    let reasons = logs
        .iter()
        .filter(|entry| period.contains(&entry.at) && mentions(entry, &ALARM_REASONS));
    reasons.max_by_key(|entry| entry.level)
}

/// Whether this is Go's `panic:` line for a message that the member's logger has already written.
fn repeats_fatal(entry: &LogEntry, logs: &[LogEntry]) -> bool {
    entry
        .message
        .strip_prefix("panic: ")
        .is_some_and(|message| {
            logs.iter().any(|other| {
                other.level == LogLevel::Fatal
                    && other.member == entry.member
                    && other.message == message
            })
        })
}

/// Omits the data directory from the paths of members' files.
pub(in crate::story) fn shorten_paths(text: &str) -> String {
    let shorten = |word: &str| {
        let start = word.find('/')?;
        let end = word.rfind("/member/").filter(|end| *end > start)?;
        Some(format!("{}…{}", &word[..start], &word[end..]))
    };
    let words = text
        .split(' ')
        .map(|word| shorten(word).unwrap_or_else(|| word.to_owned()));
    words.collect::<Vec<_>>().join(" ")
}

/// Replaces member IDs with names, and shortens the paths of members' files.
fn name_members(recorded: &Recorded<'_>, text: &str) -> String {
    let text = shorten_paths(text);
    // A short ID cannot be distinguished from other numbers.
    let members = recorded
        .known
        .values()
        .filter(|member| member.id > u64::from(u32::MAX));
    clip(&members.fold(text, |text, member| {
        text.replace(&format!("{:x}", member.id), &member.name)
    }))
}

/// The stack trace of each crashed member that is nearest to the violation.
pub(super) fn panics(focus: &Focus<'_>, logs: &[LogEntry]) -> Vec<LogEntry> {
    let has_trace =
        |entry: &&LogEntry| entry.level == LogLevel::Fatal && !entry.split_fields().1.is_empty();
    let mut panics = Vec::from_iter(logs.iter().filter(has_trace));
    panics.sort_by_key(|entry| entry.at.abs_diff(focus.at));
    let mut members = BTreeSet::new();
    panics.retain(|entry| members.insert(&entry.member));
    panics.into_iter().take(PANICS_MAX).cloned().collect()
}
