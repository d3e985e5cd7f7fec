//! Recovers: after a crash at any point, a member starts, has the cluster's state, and has all that it acknowledged.
//!
//! Evidence: the harness's record of the [crash states](CrashStates) from which it restarted members. Each window of bad
//! states is one finding.

use super::findings::Findings;
use super::process_stays_up::{fatal_message, quote_message, site};
use crate::history::words::{count, moment};
use crate::history::{CrashStates, CrashWindow, FileOperation, is_fatal_line, is_panic_line};
use crate::run::Run;
use crate::verdict::{Finding, FindingKind, Gap, Kind};

pub(super) fn check(run: &Run<'_>, (): &(), findings: &mut Findings) {
    let Some(record) = run.crash_states() else {
        return findings.not_run("no crash states were derived in this run");
    };
    for window in &record.windows {
        let kind = Kind {
            what: window.problem.kind.clone(),
            field: window.problem.field.clone(),
            ..Kind::default()
        };
        findings.add_classified(Finding {
            kind: Some(kind),
            ..describe(window)
        });
    }
    if !record.inconclusive.is_empty() {
        findings.inconclusive(Finding::new(&record.inconclusive, vec![]));
    }
    findings.judged(record.restarted as usize, "crash state");
    findings.judged(record.promises as usize, "acknowledgement");
    for (why, states) in &record.not_judged {
        findings.not_judged(Gap::NothingToJudge, *states as usize, "crash state", why);
    }
    for (why, states) in &record.not_compared {
        findings.not_judged(
            Gap::NotExposed,
            *states as usize,
            "restarted member's state",
            why,
        );
    }
    for (why, what) in [
        (&record.without_promises, "kind of message"),
        (&record.ended_early, "later part"),
    ] {
        findings.not_judged(Gap::NotExposed, usize::from(!why.is_empty()), what, why);
    }
    let figures = [
        ("file_operations", record.operations),
        ("crash_states", record.states),
        ("restarted", record.restarted),
        ("second_crashes", record.second_crashes),
        (
            "bad_states",
            record.windows.iter().map(|window| window.bad_states).sum(),
        ),
    ];
    findings.finish(summarize(record), &figures);
}

fn summarize(record: &CrashStates) -> String {
    let states = count(record.states as usize, "state");
    let share = if record.restarted == record.states {
        "all".into()
    } else {
        format!("{} of the", record.restarted)
    };
    let mut summary = format!("members recovered from {share} {states} that a crash could leave");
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
    let CrashWindow {
        member,
        problem,
        first,
        last,
        ..
    } = window;
    let cause = problem
        .lines
        .iter()
        .find(|line| is_fatal_line(line) || is_panic_line(line));
    let says = cause
        .or(problem.lines.last())
        .map(|line| fatal_message(line))
        .unwrap_or_default();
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
        (_, "ahead") => "at a higher revision than the cluster".into(),
        (_, "behind") => "at a lower revision than the cluster".into(),
        (_, field) => format!("with the wrong {field}"),
    };
    let crash = window.crashes.first().map_or("crash", String::as_str);
    let when = match window.first_crash {
        Some(_) => "during its recovery".into(),
        None => format!("at {}", moment(first.at)),
    };
    let title = format!("a {crash} {when} would leave {member} {result}");
    let mut lines = vec![problem.text.clone()];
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
    lines.extend(
        problem
            .lines
            .iter()
            .take(10)
            .map(|line| format!("Last lines: {line}")),
    );
    let mut finding = Finding::new(title, lines)
        .accusing(&[member])
        .seen(window.at());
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
        (Some(FindingKind::EarlyResponse), _) => general(FindingKind::Lost, ""),
        (_, field @ ("ahead" | "behind")) => general(FindingKind::Revision, field),
        _ => None,
    };
    finding.facts.site = site(problem.lines.iter().map(String::as_str));
    Finding { says, ..finding }
}
