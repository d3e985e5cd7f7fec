//! Describes the crash states of a run in plain words.
//!
//! A file operation is named by what it does to which kind of file, and by the innermost caller that says why: "the commit
//! in defrag". A window lies between the operation that makes a crash harmful, and the one that makes it harmless again.

mod commands;

use checker::history::words::{count, printable};
use checker::history::{CrashStates, CrashWindow, FileOperation};
use checker::verdict::FindingKind;

pub use self::commands::kept_state_commands;
use crate::clock::moment;
use crate::grouped;

/// Says how many states were restarted.
pub(crate) fn summary(record: &CrashStates) -> String {
    let share = match (record.restarted, record.states) {
        (1, 1) => return "The kept crash state was restarted.".into(),
        (restarted, states) if restarted == states => "All".into(),
        (restarted, _) => format!("{} of the", grouped(restarted)),
    };
    let shapes = match (record.restarted_shapes, record.shapes) {
        (_, 0) => String::new(),
        (restarted, shapes) if restarted == shapes => {
            format!(", covering all {} shapes", grouped(shapes))
        }
        (restarted, shapes) => format!(
            ", covering {} of {} shapes",
            grouped(restarted),
            grouped(shapes)
        ),
    };
    format!(
        "{share} {} states that a crash could leave were restarted{shapes}.",
        grouped(record.states)
    )
}

fn file(operation: &FileOperation) -> String {
    let path = operation.path_pattern();
    match path.as_str() {
        "" | "." => "the data directory",
        "member/snap/db" => "the database",
        "member/snap/*.snap" => "a snapshot file",
        "member/snap/*.snap.db" | "member/snap/*" => "a received snapshot",
        "member/snap" => "the snapshot directory",
        "member/wal" | "member/wal.tmp" => "the WAL directory",
        _ if path.starts_with("member/snap/db.tmp") => "the database's copy",
        _ if path.starts_with("member/wal") => "a WAL file",
        other => other,
    }
    .into()
}

/// The caller's name without its package and type.
fn caller(operation: &FileOperation) -> Option<&str> {
    operation.caller()?.rsplit('.').next()
}

/// Names an operation: "the commit in defrag", or "a write to a WAL file" if it has no telling caller.
pub(crate) fn event(operation: &FileOperation) -> String {
    let action = action(operation);
    match caller(operation) {
        Some(caller) => format!("the {action} in {caller}"),
        None => format!("a {action}"),
    }
}

fn action(operation: &FileOperation) -> String {
    let file = file(operation);
    match operation.verb.as_str() {
        "write" | "sync" if operation.path == "member/snap/db" => "commit".into(),
        _ if operation.changes_data() => format!("write to {file}"),
        verb @ ("sync" | "rename") => format!("{verb} of {file}"),
        "remove" => format!("removal of {file}"),
        _ => format!("creation of {file}"),
    }
}

/// Whether the member acknowledged something before it synced it. Such a window is recorded as the one operation before
/// the acknowledgement, however much later the sync is.
fn is_early_acknowledgement(window: &CrashWindow) -> bool {
    use FindingKind::{EarlyResponse, LostEntries, LostVote};
    let kind = FindingKind::from_name(&window.problem.kind);
    matches!(kind, Some(EarlyResponse | LostEntries | LostVote))
        && window.is_exact
        && window.lost.is_none()
        && window.first == window.last
}

/// The first operation after a window at which a crash was seen to be harmless, if the window's end is known.
pub(crate) fn end(window: &CrashWindow) -> Option<&FileOperation> {
    if !window.is_exact || is_early_acknowledgement(window) {
        return None;
    }
    let mut later = window
        .around
        .iter()
        .filter(|operation| operation.number > window.last.number);
    later.find(|operation| operation.is_bad == Some(false))
}

/// Says when a crash is harmful: "between the commit in defrag and the commit in Snapshot".
pub(crate) fn span(window: &CrashWindow) -> String {
    let first = event(&window.first);
    let end = end(window).unwrap_or(&window.last);
    if is_early_acknowledgement(window) {
        "between the acknowledgement and its sync".into()
    } else if end.number == window.first.number {
        format!("right after {first}")
    } else if event(end) == first {
        format!("between {first} and a later one")
    } else if caller(end).is_none() {
        format!("between {first} and a later {}", action(end))
    } else {
        format!("between {first} and {}", event(end))
    }
}

/// Says what is wrong, and which function did it or when a crash has that result.
pub(crate) fn about(window: &CrashWindow, record: Option<&CrashStates>) -> String {
    let text = &window.problem.text;
    printable(&match FindingKind::from_name(&window.problem.kind) {
        _ if !window.is_about_crash() => text.clone(),
        // The rows say more than what the restarted member served.
        Some(FindingKind::WrongRecovery) if !window.wrong_rows.is_empty() => {
            format!("{} {}", window.wrong_rows, when_harmful(window))
        }
        Some(FindingKind::WrongRecovery)
            if record.is_some_and(|record| may_misread(window, record)) =>
        {
            format!(
                "{text} {} recovers wrongly from {}, from {} to {}, although no earlier commit was found to have wrong rows.",
                window.member,
                count(window.bad_states as usize, "crash state"),
                moment(window.first.at),
                moment(window.last.at)
            )
        }
        _ => format!(
            "{text}{} {}",
            where_it_crashed(window),
            when_harmful(window)
        ),
    })
}

/// Whether a member recovers wrongly for long from files that seem sound. The operations at such a window's ends explain nothing.
fn may_misread(window: &CrashWindow, record: &CrashStates) -> bool {
    const LONG_NS: u64 = 1_000_000_000;
    let is_earlier_wrong_commit = |other: &CrashWindow| {
        other.member == window.member
            && !other.wrong_rows.is_empty()
            && other.first.at <= window.first.at
    };
    window.lost_change().is_none()
        && window.first_crash.is_none()
        && window.last.at.saturating_sub(window.first.at) > LONG_NS
        && record.commits > 0
        && !record.windows.iter().any(is_earlier_wrong_commit)
}

/// A sentence after a space, if the restarted member left a stack trace.
fn where_it_crashed(window: &CrashWindow) -> String {
    let site = checker::checks::crash_site(window.problem.lines.iter().map(String::as_str));
    match site.split(" < ").next() {
        None | Some("") => String::new(),
        Some(function) => format!(" It failed in {function}."),
    }
}

/// The rows that a member first committed wrongly.
pub(crate) fn first_wrong_rows(record: &CrashStates, members: &[String]) -> Option<String> {
    let own = (record.windows.iter())
        .filter(|window| members.contains(&window.member) && !window.wrong_rows.is_empty());
    let first = own.min_by_key(|window| window.crashed_at())?;
    Some(printable(&first.wrong_rows))
}

fn when_harmful(window: &CrashWindow) -> String {
    let again = if window.first_crash.is_some() {
        " again while it recovers,"
    } else {
        ""
    };
    let loss = match window.lost_change() {
        Some(change) if change.changes_data() => {
            format!(", and loses unsynced writes to {}", file(change))
        }
        Some(change) => format!(", and loses {}", event(change)),
        None => String::new(),
    };
    let model = if window.needs_strict_model {
        " (only under the strict disk model)"
    } else {
        ""
    };
    format!(
        "It goes wrong if {} crashes{again} {}{loss}{model}.",
        window.member,
        span(window)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_window_without_a_wrong_commit_is_described_by_its_times() {
        let mut window = CrashWindow {
            member: "m1".into(),
            ..CrashWindow::default()
        };
        window.problem.kind = FindingKind::WrongRecovery.name().into();
        window.bad_states = 9;
        window.last.at = 5_000_000_000;
        let mut record = CrashStates::default();
        assert!(about(&window, Some(&record)).contains("It goes wrong if m1 crashes"));
        record.commits = 1;
        assert!(about(&window, Some(&record)).contains("recovers wrongly from 9 crash states"));
        window.last.at = 1_000;
        assert!(about(&window, Some(&record)).contains("It goes wrong if m1 crashes"));
    }

    #[test]
    fn an_operation_is_named_by_its_kind_of_file_and_its_first_telling_caller() {
        for (call, expected) in [
            (
                "write member/snap/db backend.(*backend).defrag",
                "the commit in defrag",
            ),
            ("sync member/snap/db backend.(*backend).run", "a commit"),
            (
                "write member/snap/db mvcc.End.deferwrap1 mvcc.End lease.Revoke",
                "the commit in Revoke",
            ),
            (
                "rename member/wal/01-2f.wal wal.(*WAL).cut",
                "the rename of a WAL file in cut",
            ),
            ("remove tables/0042.sst", "a removal of tables/*.sst"),
        ] {
            let mut words = call.split(' ').map(String::from);
            let operation = FileOperation {
                verb: words.next().unwrap(),
                path: words.next().unwrap(),
                functions: words.collect(),
                ..FileOperation::default()
            };
            assert_eq!(event(&operation), expected);
        }
    }
}
