//! Process stays up: a member exits or logs a fatal error only if the plan causes it, and a removed member exits.
//!
//! Evidence: process events, fatal log lines, membership and phases. The guarantee holds only if the run reached
//! [`Phase::Stop`] or the end of a segment; before that, an
//! exit may have gone unrecorded. An exit or fatal line is planned if a fault had
//! acted on that process and explains it. SIGTERM and a removal explain an exit, but not a crash. A failure that the
//! test machine caused, such as a full disk, or that a wrong command line may have caused makes the check inconclusive.
//! A new member that cannot get a current member list exits by design. That is reported, like every exit that a fault
//! allows, but is not a violation.
//!
//! A report of Go's race detector is a violation of its own. It explains no exit, since the process goes on running.
//!
//! Recordings from older gauntlet versions do not say which faults acted on a process. In those, a fatal line is
//! planned if the member was terminated shortly before or after logging it.

use std::collections::HashSet;

use super::allowed::{self, SHUTDOWN_NS};
use super::findings::{Findings, Rule};
use crate::history::data_race::{accesses, race_message, starts_race};
use crate::history::go_trace::{Frame, crash_traces, identifying_frames};
use crate::history::words::{and, count, moment};
use crate::history::{
    Cause, ExitObstacle, FaultRecord, How, LogLine, NoExit, ObservationRecord, Phase, ProcessEvent,
    ProcessEventKind, is_fatal_line, is_panic_line,
};
use crate::run::{Roster, Run};
use crate::verdict::{DATA_RACE, FailurePhase, Finding, FindingKind, constant_words};

/// A removed member can exit this long before the harness records the removal.
const REMOVAL_NS: u64 = 1_000_000_000;
const LINES_MAX: usize = 10;
const CALLERS_MAX: usize = 5;
const SIGKILL: i32 = 9;

pub(super) fn check(run: &Run<'_>, (): &(), findings: &mut Findings) {
    let roster = run.roster();
    let events: Vec<_> = run.all_processes().collect();
    let (races, lines): (Vec<_>, Vec<_>) = run
        .fatal_lines()
        .filter(|line| !run.awaits_exit(line))
        .partition(|line| starts_race(&line.line));
    let stopped = run.phase_at(Phase::Stop).is_some() || run.boundary().is_some();
    if stopped && events.is_empty() && lines.is_empty() && races.is_empty() {
        return findings.not_run("no process was observed in this run");
    }

    let exhaustion = run.exhaustion();
    let is_exhausted = |pid| exhaustion.iter().any(|exhaustion| exhaustion.pid == pid);
    if let Some(first) = exhaustion.first() {
        findings.inconclusive(Finding::of_exhaustion(first));
    }
    if let Some(why) = run
        .recorded
        .faults
        .list
        .iter()
        .find_map(FaultRecord::failed_start)
    {
        let mut reason = Finding::new(why, vec![]);
        let circumstances = &mut reason.facts.circumstances;
        circumstances.phase = Some(FailurePhase::Startup);
        circumstances.step = "start".into();
        circumstances.observed = constant_words(&reason.title);
        findings.inconclusive(reason);
        return findings.finish(String::new(), &[]);
    }
    let mut ends = 0;
    let mut allowed_exits = Vec::new();
    for event in run
        .new_processes()
        .filter(|event| event.event != ProcessEventKind::Started)
    {
        ends += 1;
        if let Some(cause) = event.excuse() {
            if let Some(remark) = excused(event, cause) {
                if remark.is_allowed_exit() {
                    allowed_exits.push(remark.title.clone());
                }
                findings.remark(remark);
            }
        } else if event.causes.is_empty() && event.planned
            || was_removed(&roster, &event.member, event.at) && !event.is_crash()
        {
            // Old records and those from other tools have no causes.
        } else if run.has_external_clients() && event.is_termination_request() {
            let (member, how) = (&event.member, how_it_ended(event));
            let title = format!(
                "{member} {how} at {}, from outside gauntlet",
                moment(event.at)
            );
            findings.remark(Finding::new(title, vec![]).about(&[member]).seen(event.at));
        } else if !is_exhausted(event.pid) {
            findings.add_violation(FindingKind::Exit, unplanned_exit(event, &lines));
        }
    }
    // Processes whose logger has reported a panic. Go's runtime then repeats the message in a line without a stack
    // trace.
    let mut panicking = Vec::new();
    for line in &lines {
        if was_removed(&roster, &line.member, line.at) && How::Removed.explains(&line.line)
            || reported_with_an_exit(line, &events)
            || line.pid.is_some_and(is_exhausted)
            || end_of(line, &events)
                .is_some_and(|end| end.is_failed_join() && end.logged(&line.line))
        {
            continue;
        }
        if in_planned_end(line, &events) {
            let title = format!(
                "{} logged a fatal line while the plan was stopping it",
                line.member
            );
            let crash = Finding::new(title, vec![line.line.clone()]);
            findings.remark(crash.about(&[&line.member]).seen(line.at));
        } else if !(line.line.starts_with("panic:") && panicking.contains(&line.pid)) {
            if line.pid.is_some() && line.line.contains(r#""level":"panic""#) {
                panicking.push(line.pid);
            }
            findings.add_violation(FindingKind::FatalLine, logged(line, &events));
        }
    }
    judge_races(&races, findings);
    let excused = judge_removals(run, findings);
    if !stopped {
        findings.inconclusive(Finding::new(
            "the run's records end before its members were stopped, so an exit may have gone unrecorded",
            vec![],
        ));
    }
    findings.judged(run.new_processes().count(), "process event");
    if run.earlier.end.is_some() {
        // A process that runs throughout a segment has no event in it.
        let is_inherited = |event: &&ProcessEvent| {
            event.event == ProcessEventKind::Started && event.at < run.segment_start()
        };
        findings.judged(
            run.processes().filter(is_inherited).count(),
            "running member",
        );
    }
    let figures = [
        ("process_ends", ends as u64),
        ("fatal_lines", (lines.len() + races.len()) as u64),
    ];
    let exits = count(ends, "process exit");
    let mut holds = vec![match allowed_exits.as_slice() {
        [] => format!("{exits}, all planned"),
        [first, ..] => format!(
            "{exits}, {} of them allowed after a fault: {first}",
            allowed_exits.len()
        ),
    }];
    holds.extend(excused);
    findings.finish(holds.join("; "), &figures)
}

/// Reports each data race once, whichever members had it.
fn judge_races(reports: &[&LogLine], findings: &mut Findings) {
    let mut seen = HashSet::new();
    for report in reports {
        let says = race_message(&report.line);
        if !seen.insert(says.clone()) {
            continue;
        }
        let mut title = format!(
            "{} reported a data race at {}",
            report.member,
            moment(report.at)
        );
        let mut explanation = Vec::new();
        let accesses = accesses(&report.line);
        if let [first, second] = accesses.as_slice() {
            title = format!("{title}, between {first} and {second}");
        }
        if !accesses.is_empty() {
            let places: Vec<_> = accesses
                .iter()
                .map(|access| format!("{access:#}"))
                .collect();
            explanation.push(format!("The race detector reported {}.", and(&places)));
        }
        for access in accesses.iter().filter(|access| access.frames.len() > 1) {
            let callers = access.frames.iter().skip(1).take(CALLERS_MAX);
            let callers: Vec<_> = callers.map(ToString::to_string).collect();
            explanation.push(format!(
                "Callers of the {}: {}",
                access.kind,
                callers.join(" < ")
            ));
        }
        let mut race = Finding::new(title, explanation)
            .accusing(&[&report.member])
            .seen(report.at);
        race.says = says;
        race.facts.data_race = true;
        findings.add_violation(Rule::new(FindingKind::FatalLine, DATA_RACE, ""), race);
    }
}

/// Reports members that kept running after their removal from the cluster. If a fault or a slow machine explains that,
/// it is only a remark; returns the titles of those remarks.
fn judge_removals(run: &Run<'_>, findings: &mut Findings) -> Vec<String> {
    let mut excused = Vec::new();
    for record in &run.recorded.observations.list {
        let ObservationRecord::NoExit(no_exit) = record else {
            continue;
        };
        let NoExit { at, member, .. } = no_exit;
        let excuse = match no_exit.obstacle {
            Some(ExitObstacle::SlowFsync) => {
                let finding = did_not_exit(no_exit).because("The plan delayed its fsync calls.");
                findings.add_violation(Rule::new(FindingKind::NoExit, "slow-fsync", ""), finding);
                continue;
            }
            None => {
                findings.add_violation(FindingKind::NoExit, did_not_exit(no_exit));
                continue;
            }
            Some(obstacle) => obstacle.describe(),
        };
        let title = format!("{member} did not exit after its removal and was killed: {excuse}");
        findings.remark(Finding::new(&title, vec![]).about(&[member]).seen(*at));
        excused.push(title);
    }
    excused
}

fn did_not_exit(no_exit: &NoExit) -> Finding {
    let NoExit { at, member, .. } = no_exit;
    let seconds = at.saturating_sub(no_exit.removed_at) / 1_000_000_000;
    let title = format!("{member} did not exit within {seconds} s of its removal from the cluster");
    let explanation = format!(
        "It was removed at {}, and logged its removal. The harness killed it at {}.",
        moment(no_exit.removed_at),
        moment(*at)
    );
    let finding = Finding::new(title, vec![explanation]);
    finding.accusing(&[member]).seen(*at)
}

fn was_removed(roster: &Roster<'_>, member: &str, at: u64) -> bool {
    roster
        .removed
        .get(member)
        .is_some_and(|removed| at + REMOVAL_NS >= *removed)
}

fn near(one: u64, other: u64) -> bool {
    one.abs_diff(other) <= SHUTDOWN_NS
}

/// The exit of the process that logged a line.
fn end_of<'a>(line: &LogLine, events: &[&'a ProcessEvent]) -> Option<&'a ProcessEvent> {
    let ends = events.iter().filter(|event| {
        event.event != ProcessEventKind::Started
            && event.member == line.member
            && line.pid == Some(event.pid)
    });
    // A long run reuses process IDs.
    ends.min_by_key(|end| end.at + SHUTDOWN_NS < line.at)
        .copied()
}

/// Whether a fatal log line belongs to an unplanned exit, and so is reported with that exit instead of by itself.
fn reported_with_an_exit(line: &LogLine, events: &[&ProcessEvent]) -> bool {
    let announces =
        |end: &ProcessEvent| !end.is_planned() && (near(end.at, line.at) || end.logged(&line.line));
    // A member that crashes at every start may be stopped in the middle of another such crash.
    let again = |end: &&ProcessEvent| {
        end.member == line.member
            && !end.is_planned()
            && end.at <= line.at
            && end.logged(&line.line)
    };
    match line.pid {
        Some(_) => {
            end_of(line, events).is_some_and(announces)
                || events.iter().copied().any(|end| again(&end))
        }
        None => events.iter().any(|event| {
            event.member == line.member
                && event.event != ProcessEventKind::Started
                && announces(event)
        }),
    }
}

/// Whether a fault that the plan had injected into the process explains this fatal log line.
fn in_planned_end(line: &LogLine, events: &[&ProcessEvent]) -> bool {
    if line.pid.is_none() {
        return in_shutdown(line, events);
    }
    end_of(line, events).is_some_and(|end| {
        // Neither a shutdown nor a kill makes a process log a fatal line.
        let only_ends_it = |cause: &Cause| is_shutdown(cause) || cause.how == How::Killed;
        end.is_planned() && end.logged(&line.line) && !end.excuse().is_some_and(only_ends_it)
            || allowed::of_exit(end).any(|excuse| {
                excuse.is_for(&line.member, FindingKind::FatalLine)
                    && excuse.lasts_at(line.at)
                    && excuse.cause.explains(&line.line)
            })
    })
}

/// Whether the plan was terminating the member when it logged the line.
fn in_shutdown(line: &LogLine, events: &[&ProcessEvent]) -> bool {
    events.iter().any(|event| {
        let terminated = match event.event {
            ProcessEventKind::Started => false,
            ProcessEventKind::Exited { .. } => true,
            ProcessEventKind::Signalled { signal } => signal != SIGKILL,
        };
        let restarted_between = events.iter().any(|start| {
            start.member == line.member
                && start.event == ProcessEventKind::Started
                && (line.at.min(event.at)..=line.at.max(event.at)).contains(&start.at)
        });
        event.member == line.member
            && event.is_planned()
            && terminated
            && near(event.at, line.at)
            && !restarted_between
    })
}

fn how_it_ended(event: &ProcessEvent) -> String {
    match event.event {
        ProcessEventKind::Started => "started".to_owned(),
        ProcessEventKind::Exited { code } => format!("exited with status {code}"),
        ProcessEventKind::Signalled { signal } => format!("was killed by signal {signal}"),
    }
}

/// The value of [`Circumstances::exit`](crate::verdict::Circumstances::exit).
pub(crate) fn describe_status(event: ProcessEventKind) -> String {
    match event {
        ProcessEventKind::Exited { code } => format!("status {code}"),
        ProcessEventKind::Signalled { signal } => format!("signal {signal}"),
        ProcessEventKind::Started => String::new(),
    }
}

fn is_shutdown(cause: &Cause) -> bool {
    matches!(cause.how, How::Stopped | How::Removed)
}

/// Describes what the plan did to a process. `None` if it simply killed it.
fn describe(cause: &Cause) -> Option<String> {
    let by = &cause.by;
    let what = match cause.how {
        How::Killed => return None,
        How::Stopped | How::Removed => format!("made it shut down ({by})"),
        How::Failed => format!("made its system calls fail ({by})"),
        How::Damaged => format!("flipped bits in data that it read ({by})"),
        How::FilesDamaged | How::RolledBack | How::StartedAfterRemoval => {
            format!("{} ({by})", cause.alteration()?)
        }
        How::Untraced => "had breakpoints in it when its tracer died".to_owned(),
        How::Unheard => "started it before every member had applied its MemberAdd".to_owned(),
        How::Panicked => format!("set a failpoint that panics ({by})"),
    };
    Some(what)
}

/// A remark that explains why a crash is not a violation.
fn excused(event: &ProcessEvent, cause: &Cause) -> Option<Finding> {
    if is_shutdown(cause) && (event.is_clean() || event.last_lines.is_empty()) {
        return None;
    }
    let why = if event.is_failed_join() {
        "because it could not join through a peer that lagged or was unreachable".to_owned()
    } else {
        format!("as the plan {}", describe(cause)?)
    };
    let title = format!(
        "{} {} at {}, {why}",
        event.member,
        how_it_ended(event),
        moment(event.at),
    );
    let lines = event.last_lines.iter().take(LINES_MAX);
    let mut crash = Finding::new(title, lines.cloned().collect());
    if !is_shutdown(cause) {
        crash.facts.circumstances.exit = describe_status(event.event);
        let fatal = event
            .last_lines
            .iter()
            .find(|line| is_fatal_line(line) || is_panic_line(line));
        crash.says = fatal.map(|line| fatal_message(line)).unwrap_or_default();
    }
    Some(crash.about(&[&event.member]).seen(event.at))
}

fn fatal_lines_of<'a>(exit: &ProcessEvent, lines: &[&'a LogLine]) -> Vec<&'a str> {
    lines
        .iter()
        .filter(|line| line.member == exit.member && near(line.at, exit.at))
        .filter(|line| line.pid.is_none_or(|pid| pid == exit.pid))
        .map(|line| line.line.as_str())
        .collect()
}

fn unplanned_exit(event: &ProcessEvent, lines: &[&LogLine]) -> Finding {
    let how = how_it_ended(event);
    let fatal = fatal_lines_of(event, lines);
    let panic = event.last_lines.iter().find(|line| is_panic_line(line));
    let logged = panic.or(event.last_lines.last()).map(String::as_str);
    let cause = fatal.first().copied().or(logged);
    let mut title = format!(
        "{} {how} at {}, which the plan did not cause",
        event.member,
        moment(event.at)
    );
    if let Some(cause) = cause {
        title = format!("{title}: {}", quote_message(&fatal_message(cause)));
    }
    let what = if event.causes.iter().any(is_shutdown) {
        "crashed instead of shutting down"
    } else {
        "exited unexpectedly: the plan neither killed nor terminated it then"
    };
    let mut explanation = vec![format!("Process {} of {} {what}.", event.pid, event.member)];
    explanation.extend(event.causes.iter().filter_map(|cause| {
        let cause_text = describe(cause)?;
        Some(format!(
            "By then the plan {cause_text}, at {}. That does not explain the exit.",
            moment(cause.at)
        ))
    }));
    let shown = fatal.iter().take(LINES_MAX);
    explanation.extend(shown.map(|line| format!("Fatal line: {line}")));
    let last = event.last_lines.iter().take(LINES_MAX);
    explanation.extend(last.map(|line| format!("Last lines: {line}")));
    let mut broken = Finding::new(title, explanation)
        .accusing(&[&event.member])
        .seen(event.at);
    broken.says = cause.map(fatal_message).unwrap_or_default();
    let lines = fatal
        .iter()
        .copied()
        .chain(event.last_lines.iter().map(String::as_str));
    set_site(&mut broken, lines, fatal.len() + LINES_MAX);
    broken
}

/// Sets a finding's [`site`], and notes if the first `shallow` lines do not suffice for it.
pub(super) fn set_site<'a>(
    finding: &mut Finding,
    lines: impl Iterator<Item = &'a str> + Clone,
    shallow: usize,
) {
    let facts = &mut finding.facts;
    facts.site = site(lines.clone());
    facts.circumstances.is_site_deep =
        !facts.site.is_empty() && site(lines.take(shallow)).is_empty();
}

/// The two innermost etcd functions of the first stack trace in these lines.
pub fn site<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    let traces = crash_traces(lines);
    let own = traces.iter().flatten().filter(|frame| frame.is_in_etcd());
    // The scheduler only re-raises panics.
    let symbols = own
        .map(Frame::symbol)
        .filter(|symbol| !symbol.starts_with("schedule."));
    symbols.take(2).collect::<Vec<_>>().join(" < ")
}

/// The frames that identify the crash or the fatal line of a finding of this check. Empty if it left no trace.
pub fn crash_frames(run: &Run<'_>, finding: &Finding) -> Vec<Frame> {
    let is_reported =
        |member: &String, at| finding.at == Some(at) && finding.members.contains(member);
    let mut fatal: Vec<_> = run.fatal_lines().collect();
    fatal.retain(|line| !starts_race(&line.line));
    let events: Vec<_> = run.all_processes().collect();
    let lines: Vec<_> = match events
        .iter()
        .find(|exit| is_reported(&exit.member, exit.at))
    {
        Some(exit) => {
            let last_lines = exit.last_lines.iter().map(String::as_str);
            let fatal = fatal_lines_of(exit, &fatal);
            fatal.into_iter().chain(last_lines).collect()
        }
        None => {
            let own = fatal
                .iter()
                .filter(|line| is_reported(&line.member, line.at));
            own.flat_map(|line| with_trace(line, &events)).collect()
        }
    };
    identifying_frames(crash_traces(lines))
}

/// A fatal line, and the stack trace that its process printed before it was killed.
fn with_trace<'a>(line: &'a LogLine, events: &[&'a ProcessEvent]) -> Vec<&'a str> {
    match end_of(line, events) {
        Some(end) if end.logged(&line.line) => end.last_lines.iter().map(String::as_str).collect(),
        _ => vec![&line.line],
    }
}

fn logged(line: &LogLine, events: &[&ProcessEvent]) -> Finding {
    let says = fatal_message(&line.line);
    let title = format!(
        "{} logged a fatal line at {}, and no planned exit explains it: {}",
        line.member,
        moment(line.at),
        quote_message(&says)
    );
    let mut found = Finding::new(title, vec![line.line.clone()]);
    found.facts.site = site(with_trace(line, events).into_iter());
    Finding {
        says,
        ..found.accusing(&[&line.member]).seen(line.at)
    }
}

/// Quotes a fatal message. The limit is generous, since an assertion's values come last.
pub(super) fn quote_message(message: &str) -> String {
    crate::history::words::quote_start(message, 1_000)
}

/// The message of a log line. For a JSON line, only the `msg`, `error` and `panic` fields.
pub fn fatal_message(line: &str) -> String {
    let Ok(fields) = serde_json::from_str::<serde_json::Value>(line) else {
        return line.to_owned();
    };
    let texts = ["msg", "error", "panic"].map(|name| fields[name].as_str());
    match texts.into_iter().flatten().collect::<Vec<_>>() {
        none if none.is_empty() => line.to_owned(),
        texts => texts.join(": "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_assertion_is_quoted_with_its_values() {
        let message = format!("{}: got 17, want 18", "assertion failed ".repeat(20));
        assert!(quote_message(&message).ends_with("got 17, want 18\""));
    }

    #[test]
    fn crash_site_is_read_from_plain_and_json_stack_traces() {
        let plain = [
            "panic: runtime error: invalid memory address",
            "goroutine 194 [running]:",
            "go.uber.org/zap.(*Logger).Panic(0x1, {0x2, 0x3})",
            "go.etcd.io/etcd/server/v3/auth.(*authStore).Check(0x1, {0x11e86b8?, 0x1})",
            "\tgo.etcd.io/etcd/server/v3@v3.7.4/auth/store.go:254 +0x39",
            "go.etcd.io/etcd/server/v3/etcdserver.apply(...)",
        ];
        let expected = "auth.(*authStore).Check < etcdserver.apply";
        assert_eq!(site(plain.into_iter()), expected);
        let stack = "go.etcd.io/etcd/pkg/v3/schedule.(*fifo).executeJob.func1\n\tgo.etcd.io/etcd/pkg/v3/schedule.go:2\n\
            runtime.gopanic\n\t/usr/lib/go\ngo.etcd.io/etcd/server/v3/auth.(*authStore).Check\n\tx\n\
            go.etcd.io/etcd/server/v3/etcdserver.apply\n\tx";
        let line = serde_json::json!({"msg": "execute job failed", "panic": "index out of range", "stacktrace": stack});
        let line = line.to_string();
        assert_eq!(site([line.as_str()].into_iter()), expected);
        assert_eq!(
            fatal_message(&line),
            "execute job failed: index out of range"
        );
        assert_eq!(site(std::iter::empty()), "");
        // Another goroutine did not crash.
        let other = [&plain[..3], &["", "goroutine 2 [select]:"], &plain[3..]].concat();
        assert_eq!(site(other.into_iter()), "");
        for (shallow, is_deep) in [(3, true), (4, false)] {
            let mut finding = Finding::default();
            set_site(&mut finding, plain.into_iter(), shallow);
            assert_eq!(finding.facts.site, expected);
            assert_eq!(finding.facts.circumstances.is_site_deep, is_deep);
        }
    }
}
