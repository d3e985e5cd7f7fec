//! Converts log lines, faults, process events and Raft entries to rows.

use checker::history::HitKind;
use checker::history::{ProcessEvent, ProcessEventKind};
use scenarios::plan::{Act, Action};

use super::row::{Kind, Row, RowId, Severity, truncate};
use crate::faults::FaultSpan;
use crate::recorded::Recorded;
use crate::{LogEntry, LogLevel, RaftEntry, clip};

/// The maximum length of a log line's message or fields, which can hold a stack trace.
const LOG_CHARS: usize = 8_000;

pub(super) fn log_row(index: usize, line: &LogEntry) -> Row<'_> {
    let id = RowId(Kind::Log, index as u64);
    let message = truncate(line.message.clone(), LOG_CHARS);
    let mut row = Row::new(id, line.at, &line.member, message);
    let level = line.level.label();
    let caller = line.caller.as_deref().unwrap_or_default();
    row.result = truncate(format!("{level} {caller}\n{}", line.fields), LOG_CHARS);
    if line.level >= LogLevel::Error {
        row.severity = Severity::Error;
        row.extra().mark = Some(level.into());
    } else if line.level == LogLevel::Warn {
        row.severity = Severity::Warning;
    }
    if let Some(event) = &line.event {
        row.extra().mark = Some(event.label().into());
    }
    row
}

/// The plan's steps, and the starts and exits of processes.
pub(super) fn fault_rows<'a>(recorded: &Recorded<'a>) -> Vec<Row<'a>> {
    let mut ids = (0..).map(|number| RowId(Kind::Fault, number));
    let mut rows: Vec<_> = recorded
        .faults
        .iter()
        .zip(&mut ids)
        .map(|(fault, id)| step_row(recorded, fault, id))
        .collect();
    rows.extend(recorded.run.processes().zip(ids).map(process_row));
    rows
}

fn step_row<'a>(recorded: &Recorded<'_>, fault: &FaultSpan<'a>, id: RowId) -> Row<'a> {
    let mut row = Row::new(
        id,
        fault.from,
        fault.targets.join(" "),
        clip(&fault.words()),
    );
    row.until = Some(fault.until);
    row.result = fault.outcome.words().to_owned();
    if !fault.detail.is_empty() {
        row.result = clip(&format!("{}; {}", row.result, fault.detail));
    }
    row.extra().mark = step_mark(recorded, fault);
    row
}

/// The label on the timeline. It starts with the action, to which it is shortened. Arming a fault does nothing yet.
fn step_mark(recorded: &Recorded<'_>, fault: &FaultSpan<'_>) -> Option<String> {
    if !fault.was_done() || fault.action == "arm" || fault.hit == Some(HitKind::Release) {
        return None;
    }

    let planned = recorded
        .report
        .plan
        .steps
        .get(fault.step)
        .map(|step| &step.action);
    let action = match planned {
        Some(Action::Clock(clock)) => {
            return Some(clip(&format!("{} {}", fault.words(), clock.describe())));
        }
        _ if fault.trigger.is_none() => return Some(clip(&fault.words())),
        Some(Action::Arm(arm)) if arm.act.kills() => "kill",
        Some(Action::Arm(arm)) if matches!(arm.act, Act::Hold { .. }) => "hold",
        _ => "hit",
    };
    Some(clip(&format!("{action} {}", fault.targets.join(" "))))
}

fn process_row((event, id): (&ProcessEvent, RowId)) -> Row<'_> {
    let text = match event.event {
        ProcessEventKind::Started => "process started".into(),
        ProcessEventKind::Exited { code } => format!("process exited with code {code}"),
        ProcessEventKind::Signalled { signal } => format!("process killed by signal {signal}"),
    };
    let mut row = Row::new(id, event.at, &event.member, text);
    row.result = format!("pid {}", event.pid);
    if event.event != ProcessEventKind::Started && !event.is_planned() {
        row.severity = Severity::Error;
        row.result += ", unplanned";
        row.extra().mark = Some(format!("{} exited", event.member));
    } else if let Some(cause) = event.excuse() {
        row.result += &format!(", by {}", clip(&cause.by));
    }
    row
}

/// An entry without a time is listed beside its predecessor, or at `fallback` if no entry has a time.
pub(super) fn raft_rows(entries: &[RaftEntry], fallback: u64) -> Vec<Row<'_>> {
    let mut at = entries
        .iter()
        .find_map(|entry| entry.at)
        .unwrap_or(fallback);
    let rows = entries.iter().zip(0..).map(|(entry, number)| {
        at = entry.at.unwrap_or(at);
        let text = format!("entry {}, term {}", entry.index, entry.term);
        let mut row = Row::new(RowId(Kind::Raft, number), at, entry.members.join(" "), text);
        row.result = clip(&entry.text);
        row.extra().untimed = entry.at.is_none();
        if entry.is_divergent {
            row.severity = Severity::Error;
            row.text += ", divergent";
        }
        row
    });
    rows.collect()
}
