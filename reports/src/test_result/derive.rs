//! Derives the result of `gauntlet test` from a run's `test.json` and its history of requests.

use checker::history::StepOutcome;
use checker::history::words::{Detail, answer, count, request};
use checker::history::{FaultAction, Outcome, Phase, Request};
use checker::run::Op;
use checker::verdict::Exit;
use scenarios::plan::Event;

use super::{
    CommandEnd, MetFault, STORE_EXIT, TestOutcome, TestRecord, TestResult, TestRun, is_store_fault,
};
use crate::faults::{self, FaultSpan};
use crate::{Report, clip, clock};

/// The maximum number of in-flight or failed requests that a test's result lists.
const REQUESTS_MAX: usize = 5;

impl TestResult {
    /// Derives a test's result from one run. [`store`](Self::store) stays empty until
    /// [`Story::lead_with`](crate::Story::lead_with) sets it.
    pub fn of(record: &TestRecord, report: &Report<'_>) -> Self {
        let clients = checker::harm::check(report.run, &record.baseline);
        let run = summarize_run(record, report, &clients);
        let runs: Vec<_> = record.other_runs.iter().chain([&run]).collect();
        let has_served = report.run.phase_at(Phase::Traffic).is_some();
        let outcome = match decide(record, &runs) {
            outcome if has_served || outcome == TestOutcome::Interrupted => outcome,
            _ => TestOutcome::NoRequests,
        };
        let store_faults = runs.iter().map(|run| run.store_exit);
        let store_faults = store_faults
            .filter(|exit| is_store_fault(*exit))
            .map(Exit::of);
        let exit = match store_faults.reduce(Exit::merge) {
            Some(exit) => exit,
            None if outcome.is_failure() => Exit::CommandFailed,
            None if Exit::of(run.store_exit) == Exit::HarnessFault => Exit::HarnessFault,
            None if !has_served => Exit::Inconclusive,
            None => outcome.exit(),
        };
        let mut limits = record.omitted.clone();
        let ineffective = runs.iter().flat_map(|run| &run.ineffective);
        let skipped = runs.iter().flat_map(|run| &run.skipped_checks);
        for why in ineffective.chain(&clients.report.limits).chain(skipped) {
            if !limits.contains(why) {
                limits.push(why.clone());
            }
        }
        let was_stopped = matches!(outcome, TestOutcome::TimedOut | TestOutcome::Interrupted);
        let has_failed = matches!(outcome, TestOutcome::TimedOut | TestOutcome::Failed);
        let (headline, hint) = match &record.end {
            _ if has_served && has_failed && lacks_gateway(report) => (
                headline(record, outcome, &runs),
                "The store lacks the protocol that your command used, so the command may be correct.",
            ),
            _ if has_served => (
                headline(record, outcome, &runs),
                hint(record, outcome, &run),
            ),
            CommandEnd::Unknown => (
                "The store did not start, so your command did not run.".into(),
                "",
            ),
            end => (format!("A cluster did not start. Your command {end}."), ""),
        };
        Self {
            outcome,
            exit: exit.code(),
            headline,
            hint: hint.into(),
            command: record.command.clone(),
            scenario: record.scenario.clone(),
            again: record.again.clone(),
            other_runs: record.other_runs.clone(),
            waiting_for: if was_stopped {
                waiting_for(record, report)
            } else {
                Vec::new()
            },
            failed_requests: if has_failed {
                failed_requests(record, report)
            } else {
                Vec::new()
            },
            limits,
            store: String::new(),
            run,
        }
    }
}

fn summarize_run(
    record: &TestRecord,
    report: &Report<'_>,
    clients: &checker::harm::ClientCheck,
) -> TestRun {
    let run = report.run;
    let healed = run.phase_at(Phase::Heal).unwrap_or(u64::MAX);
    let spans = faults::spans(Some(report.plan), run.steps(), healed);
    let mut exposure = faults::exposure(run, &spans);
    for (span, requests) in &mut exposure.faults {
        if *requests == 0 && span.from < record.ended_at && is_triggered_by_write(span, report) {
            *requests = 1;
            exposure.requests += 1;
        }
    }
    let describe = |(span, requests): &(&FaultSpan<'_>, usize)| {
        let step = report.plan.steps.get(span.step);
        let is_client_fault = step.is_some_and(|step| step.action.is_client_fault());
        let effect = if is_client_fault { span.detail } else { "" };
        MetFault {
            action: span.action.to_owned(),
            members: span.targets.to_vec(),
            at: span.from,
            requests: *requests as u64,
            requested: step.is_none(),
            effect: effect.to_owned(),
        }
    };
    // A client that cannot connect sends no request, but may fail because of that.
    let has_passed = matches!(
        record.end,
        CommandEnd::Exited { code: 0 } | CommandEnd::Unknown
    );
    // A fault can also damage the store while no request is in flight.
    let has_failed = !has_passed || report.judgement.broken().next().is_some();
    let met = exposure
        .faults
        .iter()
        .filter(|(span, requests)| *requests > 0 || has_failed && span.from < record.ended_at);
    let ineffective = spans.iter().filter_map(|span| {
        let why = span.detail;
        match span.outcome {
            outcome if outcome.is_failure() => Some(format!("{} failed: {why}", span.action)),
            StepOutcome::NoEffect => {
                let is_repetition = spans.iter().any(|earlier| {
                    earlier.from < span.from
                        && earlier.action == span.action
                        && earlier.outcome != StepOutcome::NoEffect
                });
                let which = if is_repetition { "a later " } else { "" };
                Some(format!("No effect of {which}{why}"))
            }
            _ => None,
        }
    });
    TestRun {
        dir: report.dir.to_owned(),
        end: record.end.clone(),
        took_ms: record.ended_at.saturating_sub(record.started_at) / 1_000_000,
        requests: run.traffic().len() as u64,
        requests_in_faults: exposure.requests as u64,
        faults: met.map(describe).collect(),
        findings: clients.report.findings.clone(),
        notes: clients.report.notes.clone(),
        skipped_checks: clients.skipped.clone(),
        ineffective: ineffective.collect(),
        store_exit: store_exit(report).code(),
        violation: None,
    }
}

/// Whether a fault is triggered by a write. The fault then counts as affecting that write, although the history records
/// the write as complete.
fn is_triggered_by_write(span: &FaultSpan<'_>, report: &Report<'_>) -> bool {
    let when = report
        .plan
        .steps
        .get(span.step)
        .and_then(|step| step.when.as_ref());
    span.kind() == Some(FaultAction::LoseResponse)
        || when
            .is_some_and(|when| matches!(when.event, Event::Revision { .. } | Event::Writes { .. }))
}

/// The exit code that follows from the store's checks alone, without the result of the user's command that
/// [`TestResult::amend`] adds.
fn store_exit(report: &Report<'_>) -> Exit {
    let judgement = report.judgement;
    let kept = judgement
        .options
        .iter()
        .find(|(name, _)| name == STORE_EXIT);
    Exit::of(
        kept.and_then(|(_, exit)| exit.parse().ok())
            .unwrap_or(judgement.exit),
    )
}

fn decide(record: &TestRecord, runs: &[&TestRun]) -> TestOutcome {
    let any = |has: fn(&TestRun) -> bool| runs.iter().any(|run| has(run));
    match record.end {
        CommandEnd::TimedOut { .. } => TestOutcome::TimedOut,
        CommandEnd::Interrupted { .. } => TestOutcome::Interrupted,
        CommandEnd::Signalled { .. } => TestOutcome::Failed,
        CommandEnd::Exited { code } if code != 0 => TestOutcome::Failed,
        _ if record.strict && any(|run| !run.findings.is_empty()) => TestOutcome::ClientFindings,
        _ if !any(|run| run.requests > 0) => TestOutcome::NoRequests,
        _ if !record.is_baseline && !any(|run| !run.faults.is_empty()) => TestOutcome::NoFaultMet,
        _ if record.strict && any(|run| !run.skipped_checks.is_empty()) => {
            TestOutcome::ChecksSkipped
        }
        _ => TestOutcome::Passed,
    }
}

fn headline(record: &TestRecord, outcome: TestOutcome, runs: &[&TestRun]) -> String {
    let total = |of: fn(&TestRun) -> usize| runs.iter().map(|run| of(run)).sum::<usize>();
    let (faults, findings) = (
        total(|run| run.faults.len()),
        total(|run| run.findings.len()),
    );
    let under = |faults: usize| match faults {
        0 => "without faults".to_owned(),
        _ => format!("under {}", count(faults, "fault")),
    };
    let subject = match record.end {
        CommandEnd::Unknown => "Your clients",
        _ => "Your command",
    };
    let end = &record.end;
    match outcome {
        TestOutcome::NoRequests => format!("{subject} sent no requests to this cluster."),
        TestOutcome::NoFaultMet => "No request met a fault.".into(),
        TestOutcome::ChecksSkipped => format!(
            "{subject} {end} {}, but could not be checked for every mistake.",
            under(faults)
        ),
        TestOutcome::Interrupted => format!("{subject} {end}."),
        TestOutcome::Failed | TestOutcome::TimedOut => {
            let faults = runs.last().map_or(0, |run| run.faults.len());
            format!("{subject} {end} {}.", under(faults))
        }
        TestOutcome::Passed | TestOutcome::ClientFindings if findings > 0 => {
            let mistakes = count(findings, "mistake");
            format!("{subject} {end} {}, but made {mistakes}.", under(faults))
        }
        TestOutcome::Passed | TestOutcome::ClientFindings => {
            format!("{subject} {end} {}.", under(faults))
        }
    }
}

fn lacks_gateway(report: &Report<'_>) -> bool {
    use checker::history::{ClientEventKind, MISSING_GATEWAY};
    let mut events = report.run.client_events();
    events.any(|record| matches!(&record.event, ClientEventKind::Unmodelled { what, .. } if what == MISSING_GATEWAY))
}

fn hint(record: &TestRecord, outcome: TestOutcome, run: &TestRun) -> &'static str {
    match outcome {
        TestOutcome::NoFaultMet => {
            "Nothing was tested. Choose a scenario with faults that apply to your command, lower --after, or request \
             faults with `gauntlet fault`."
        }
        TestOutcome::NoRequests | TestOutcome::Failed
            if run.requests == 0 && !record.is_fixture =>
        {
            "No request arrived. Does the command use ETCD_ENDPOINTS? If it starts its own etcd, pass --envtest."
        }
        TestOutcome::ChecksSkipped => {
            "--strict passes only if every check for mistakes ran. Avoid what the limits name, or omit --strict."
        }
        TestOutcome::Passed if !run.findings.is_empty() => "With --strict, mistakes fail the test.",
        _ => "",
    }
}

fn describe_request(op: &Op<'_>) -> String {
    let (at, text) = (clock::moment(op.call), request(op.request, Detail::SHORT));
    clip(&format!("{at}  {text} on {}", op.member))
}

/// Describes what the user's command was waiting for when gauntlet stopped it: its in-flight requests (or else its last
/// request), and its processes.
fn waiting_for(record: &TestRecord, report: &Report<'_>) -> Vec<String> {
    let stopped = record.ended_at;
    let ago = |at: u64| format!("{:.1} s", stopped.saturating_sub(at) as f64 / 1e9);
    let sent = || report.run.traffic().iter().filter(|op| op.call <= stopped);
    let in_flight: Vec<_> = sent()
        .filter(|op| op.ret.is_none_or(|at| at >= stopped))
        .collect();
    let describe = |op: &&Op<'_>| {
        let mut watches = report.run.watches.iter();
        let state = match watches.find(|watch| watch.op.id == op.id) {
            Some(watch) => {
                let times = watch.messages.iter().map(|message| message.at);
                let last = times.filter(|at| *at < stopped).max();
                format!("open, and silent for {}", ago(last.unwrap_or(op.call)))
            }
            None => format!("no response for {}", ago(op.call)),
        };
        format!("{}: {state}", describe_request(op))
    };
    let mut lines: Vec<_> = in_flight.iter().take(REQUESTS_MAX).map(describe).collect();
    if in_flight.len() > REQUESTS_MAX {
        lines.push(format!("and {} more", in_flight.len() - REQUESTS_MAX));
    }
    if in_flight.is_empty() {
        lines.push(match sent().next_back() {
            Some(last) => format!(
                "No request was in flight. The last was sent {} earlier.",
                ago(last.call)
            ),
            None => "No request had been sent.".into(),
        });
    }
    if !record.processes.is_empty() {
        lines.push(clip(&format!("Processes: {}", record.processes.join(", "))));
    }
    lines
}

/// Describes the last requests that failed while the user's command ran.
fn failed_requests(record: &TestRecord, report: &Report<'_>) -> Vec<String> {
    // A watch that is open when its process exits ends with an error, too.
    const EXIT_MARGIN_NS: u64 = 100_000_000;
    let has_failed = |op: &&Op<'_>| {
        let margin = if matches!(op.request, Request::Watch(_)) {
            EXIT_MARGIN_NS
        } else {
            0
        };
        matches!(op.outcome, Some(Outcome::Error { .. }))
            && op.ret.is_some_and(|at| at + margin <= record.ended_at)
    };
    let failed: Vec<_> = report.run.traffic().iter().filter(has_failed).collect();
    let omitted = failed.len().saturating_sub(REQUESTS_MAX);
    let earlier = (omitted > 0).then(|| count(omitted, "earlier request"));
    let describe = |op: &&Op<'_>| {
        let outcome = clip(&answer(op.outcome, Detail::SHORT));
        format!("{}: {outcome}", describe_request(op))
    };
    earlier
        .into_iter()
        .chain(failed[omitted..].iter().map(describe))
        .collect()
}
