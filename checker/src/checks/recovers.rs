//! Recovers: after a crash at any point, a member starts, has the cluster's state, and has all that it acknowledged.
//!
//! Evidence: the harness's record of the [crash states](CrashStates) from which it restarted members. Each window of bad
//! states, wrong commit and missing sync is one finding, unless the machine or the way of restarting explains it. The guarantee holds only if every
//! chosen state was compared with the cluster, or has a [tolerated reason](gap_of).

use super::findings::Findings;
use super::process_stays_up::{fatal_message, quote_message, set_site};
use crate::history::words::{count, moment};
use crate::history::{
    CrashProblem, CrashStates, CrashWindow, FileOperation, MachineProblem, Uncompared,
    is_fatal_line, is_panic_line,
};
use crate::run::{Run, released};
use crate::verdict::{Finding, FindingKind, Gap, Kind, WindowIdentity};

/// The number of a member's log lines that run directories before format 1.13 have for a bad state.
const SHALLOW_LINES: usize = 24;

const COMMIT_RULE: &str = "After a crash, etcd applies the entries after its consistent index again, so all commits at \
    one index must have the same rows.";

const SNAPSHOT_RULE: &str = "A member that restarts from a snapshot, or receives it, counts its quorum by that snapshot's voters.";

pub(super) fn check(run: &Run<'_>, (): &(), findings: &mut Findings) {
    let Some(record) = run.crash_states() else {
        return findings.not_run("no crash states were derived in this run");
    };
    for (index, window) in record.windows.iter().enumerate() {
        if let Some(reason) = find_other_cause(window) {
            findings.inconclusive(reason);
            continue;
        }
        let kind = Kind {
            what: window.problem.kind.clone(),
            field: window.problem.field.clone(),
            ..Kind::default()
        };
        let mut finding = Finding {
            kind: Some(kind),
            ..describe(window)
        };
        if finding.crash_window(record) != Some(window) {
            finding.facts.window = Some(index);
        }
        findings.add_classified(finding);
    }
    if !record.inconclusive.is_empty() {
        findings.inconclusive(Finding::new(&record.inconclusive, vec![]));
    }
    // A sample of any size can prove a violation, but only the whole sample allows a pass.
    if record.was_interrupted && record.windows.is_empty() {
        let states = count(record.restarted as usize, "crash state");
        let why = format!("the run was interrupted after restarts from {states}");
        findings.inconclusive(Finding::new(why, vec![]));
    }
    findings.judged(record.restarted as usize, "crash state");
    findings.judged(record.promises as usize, "acknowledgement");
    findings.judged(record.commits as usize, "commit");
    findings.judged(record.renames as usize, "rename");
    for harmless in &record.harmless_syncs {
        let title = "a missing sync did no harm when its state was restarted";
        findings.remark(Finding::new(title, vec![harmless.clone()]));
    }
    let uncompared = if record.uncompared.is_empty() {
        &released::uncompared_states(record)
    } else {
        &record.uncompared
    };
    let mut with_data = record.restarted;
    for (reason, states) in uncompared {
        let what = if reason.has_started() {
            "restarted member's state"
        } else {
            "crash state"
        };
        findings.not_judged(gap_of(reason), *states as usize, what, &reason.to_string());
        if *reason == Uncompared::NoData {
            with_data = with_data.saturating_sub(*states);
        }
    }
    let is_explained = !record.inconclusive.is_empty()
        || record.was_interrupted
        || uncompared
            .iter()
            .any(|(reason, _)| !gap_of(reason).is_tolerated());
    if with_data == 0 && !is_explained {
        let why = if record.states == 0 {
            "no member wrote to its data directory"
        } else {
            "no restarted member had any data: restart more crash states"
        };
        findings.inconclusive(Finding::new(why, vec![]));
    }
    for (why, what) in [
        (&record.without_promises, "kind of message"),
        (&record.without_commits, "kind of commit"),
        (&record.ended_early, "later part"),
    ] {
        findings.not_judged(Gap::NotExposed, usize::from(!why.is_empty()), what, why);
    }
    if record.compares_only_keys {
        let why = "leases and accounts are compared after a restart only on etcd";
        findings.not_judged(Gap::NotExposed, 2, "state component", why);
    }
    let mut figures = vec![
        ("file_operations", record.operations),
        ("crash_states", record.states),
        ("restarted", record.restarted),
        ("second_crashes", record.second_crashes),
        (
            "bad_states",
            record.windows.iter().map(|window| window.bad_states).sum(),
        ),
    ];
    if record.shapes > 0 {
        figures.extend([
            ("shapes", record.shapes),
            ("restarted_shapes", record.restarted_shapes),
            ("commits", record.commits),
        ]);
    }
    findings.finish(summarize(record), &figures);
}

fn gap_of(reason: &Uncompared) -> Gap {
    match reason {
        Uncompared::NoData | Uncompared::Removed => Gap::NothingToJudge,
        Uncompared::DoesNotServeAlone | Uncompared::KeysNotRecorded => Gap::NotExposed,
        _ => Gap::Missing,
    }
}

/// Why a window's failure need not be the result of a crash.
fn find_other_cause(window: &CrashWindow) -> Option<Finding> {
    let member = &window.member;
    if let Some(control) = &window.failed_control {
        let title = format!(
            "{member} fails when it is restarted on its own, even from an intact directory, so its crash states were not judged"
        );
        let mut lines = vec![control.text.clone()];
        if !control.lines.is_empty() {
            lines.push(format!(
                "It logged {}.",
                quote_message(&crash_message(control))
            ));
        }
        return Some(Finding::new(title, lines));
    }
    let problem = window
        .problem
        .lines
        .iter()
        .find_map(|line| MachineProblem::in_log_line(line))?;
    let reason = Uncompared::Machine { problem };
    Some(Finding::new(
        format!("{member} could not be restarted: {reason}"),
        vec![],
    ))
}

/// The message with which a restarted member exited, or else its last log line.
pub fn crash_message(problem: &CrashProblem) -> String {
    let cause = problem
        .lines
        .iter()
        .find(|line| is_fatal_line(line) || is_panic_line(line));
    cause
        .or(problem.lines.last())
        .map(|line| fatal_message(line))
        .unwrap_or_default()
}

fn summarize(record: &CrashStates) -> String {
    let states = count(record.states as usize, "state");
    let share = if record.restarted == record.states {
        "all".into()
    } else {
        format!("{} of the", record.restarted)
    };
    let mut summary = format!("members recovered from {share} {states} that a crash could leave");
    if record.shapes > 0 {
        let shapes = count(record.shapes as usize, "shape");
        summary += &format!(
            ", which cover {} of their {shapes}",
            record.restarted_shapes
        );
    }
    if !record.shrunk.is_empty() {
        summary += &format!("; shrunk: {}", record.shrunk.join(", "));
    }
    summary
}

fn operation(operation: &FileOperation) -> String {
    let FileOperation {
        number, verb, path, ..
    } = operation;
    let mut text = format!(
        "operation {number} at {}, {verb} {path}",
        moment(operation.at)
    );
    if !operation.functions.is_empty() {
        text += &format!(" in {}", operation.functions.join(" < "));
    }
    text
}

fn describe(window: &CrashWindow) -> Finding {
    let mut finding = match FindingKind::from_name(&window.problem.kind) {
        Some(FindingKind::WrongCommit) => describe_disagreement(window, "rows", COMMIT_RULE),
        Some(FindingKind::WrongSnapshot) => describe_disagreement(window, "members", SNAPSHOT_RULE),
        Some(FindingKind::MissingSync) => describe_missing_sync(window),
        _ => describe_crash(window),
    };
    finding.facts.circumstances.window = Some(Box::new(WindowIdentity::of(window)));
    finding.seen(window.at())
}

/// Describes something that a member has saved, and that differs from what others have. `what` names it in the plural.
fn describe_disagreement(window: &CrashWindow, what: &str, rule: &str) -> Finding {
    let CrashWindow {
        member, problem, ..
    } = window;
    let index = problem.index.unwrap_or_default();
    let lines = vec![
        problem.text.clone(),
        format!("It was saved by {}.", operation(&window.first)),
    ];
    let finding = match &window.tied_with {
        Some(other) => {
            let title = format!("{member} saved other {what} than {other} at index {index}");
            Finding::new(title, lines).about(&[member, other])
        }
        None => {
            let title = format!("{member} saved the wrong {what} at index {index}");
            Finding::new(title, lines).accusing(&[member])
        }
    };
    finding.by_rule(rule)
}

fn describe_missing_sync(window: &CrashWindow) -> Finding {
    let member = &window.member;
    let change = window.lost_change().unwrap_or(&window.first);
    let title = if change.changes_data() {
        format!("{member} relies on {}", change.change())
    } else {
        format!("{member} does not sync {}", change.change())
    };
    let mut lines = vec![window.problem.text.clone()];
    lines.push(format!(
        "This happened {}.",
        count(window.bad_states as usize, "time")
    ));
    lines.push(format!("Not synced: {}.", operation(change)));
    lines.push(format!("Relies on it: {}.", operation(&window.last)));
    lines.extend(last_lines(&window.problem));
    Finding::new(title, lines).accusing(&[member])
}

fn last_lines(problem: &CrashProblem) -> impl Iterator<Item = String> {
    let lines = problem.lines.iter().take(10);
    lines.map(|line| format!("Last lines: {line}"))
}

fn describe_crash(window: &CrashWindow) -> Finding {
    let CrashWindow {
        member,
        problem,
        first,
        last,
        ..
    } = window;
    let says = crash_message(problem);
    let result = match (
        FindingKind::from_name(&problem.kind),
        problem.field.as_str(),
    ) {
        (Some(FindingKind::CannotRecover), _) => {
            format!("unable to start: {}", quote_message(&says))
        }
        (Some(FindingKind::RecoveryHang), _) => "unable to serve".into(),
        (Some(FindingKind::LostVote), _) => "without a vote that it has sent".into(),
        (Some(FindingKind::LostEntries), _) => {
            "without entries that it has acknowledged to the leader".into()
        }
        (Some(FindingKind::EarlyResponse), _) => "without a write that it has acknowledged".into(),
        (_, "identity") => "without its data".into(),
        (_, "ahead") => "at a higher revision than the cluster".into(),
        (_, "behind") => "at a lower revision than the cluster".into(),
        (_, field) => format!("with the wrong {field}"),
    };
    let crash = window.crashes.first().map_or("crash", String::as_str);
    let at = moment(window.crashed_at());
    let cause = match &window.first_crash {
        Some((earlier, _)) => format!("a {earlier} at {at} and a {crash} during the recovery"),
        None => format!("a {crash} at {at}"),
    };
    let title = format!("{cause} would leave {member} {result}");
    let mut lines = vec![problem.text.clone()];
    if !window.wrong_rows.is_empty() {
        lines.push(window.wrong_rows.clone());
    }
    lines.extend(window.describe_loss());
    if let Some((crash, before)) = &window.first_crash {
        lines.push(format!(
            "This takes two crashes. The first is a {crash} after {}.",
            operation(before)
        ));
    }
    let (found, crashes) = (
        count(window.bad_states as usize, "bad state"),
        window.crashes.join(", "),
    );
    let wider = if window.is_exact {
        ""
    } else {
        " The window may be wider."
    };
    lines.push(format!("Found {found} ({crashes}).{wider}"));
    lines.push(format!("First bad state: after {}.", operation(first)));
    if last.number != first.number {
        lines.push(format!("Last bad state: after {}.", operation(last)));
    }
    lines.extend(last_lines(problem));
    let mut finding = Finding::new(title, lines).accusing(&[member]);
    // Signatures that describe the result of a real crash match this one too.
    let general = |kind: FindingKind, field: &str| {
        Some(Kind {
            what: kind.name().into(),
            field: field.into(),
            ..Kind::default()
        })
    };
    finding.facts.general_kind = match (
        FindingKind::from_name(&problem.kind),
        problem.field.as_str(),
    ) {
        (Some(FindingKind::CannotRecover), _) => general(FindingKind::Exit, ""),
        (Some(FindingKind::EarlyResponse), "") => general(FindingKind::Lost, ""),
        (_, field @ ("ahead" | "behind")) => general(FindingKind::Revision, field),
        _ => None,
    };
    set_site(
        &mut finding,
        problem.lines.iter().map(String::as_str),
        SHALLOW_LINES,
    );
    Finding { says, ..finding }
}
