//! Checks an imported etcd history for linearizability by revision order, cross-checks the result with the zone
//! algorithm (which ignores revisions), and checks the history's watches.

use std::collections::HashSet;

use super::{Judged, Options, implied, make_inconclusive, regardless, sources};
use crate::import::EtcdHistory;
use checker::checks;
use checker::history::{Outcome, Record};
use checker::linearizable::{self, LeftOut, OperationId, OrderStep};
use checker::run::{About, Run};
use checker::verdict::{CheckReport, Finding, Guarantee, Verdict};
use checker::zones;

pub(super) fn judge(history: &EtcdHistory, options: &Options<'_>) -> Judged {
    let defaults = linearizable::Options::default();
    let bounds = linearizable::Options {
        steps_max: options.configurations_max.unwrap_or(defaults.steps_max),
        bytes_max: options.bytes_max,
        // A plain file does not say whether the store compacts by itself; a robustness report does.
        foreign_compactions: !history.is_partial,
        stop: options.stop,
        partial: history.is_partial,
        ..defaults
    };
    let observations = &history.recorded.observations.list;
    let (mut report, rest) = linearizable::report(history.records(), observations, &bounds);
    report
        .figures
        .push(("left out".to_owned(), history.left_out));

    let cross = zones::cross_check(history.records(), observations);
    report.figures.extend(cross.named_figures());
    let mut fault = None;
    if report.verdict == Verdict::Holds
        && let Some(violation) = cross.violations.first()
    {
        let text = format!(
            "{} rejects what {} accepts: {}; please report this with the file",
            zones::ENGINE,
            report.engine,
            violation.title
        );
        report.verdict = Verdict::Inconclusive;
        report.summary.clone_from(&text);
        report.findings.clone_from(&cross.violations);
        fault = Some(text);
    }
    if report.verdict == Verdict::Holds && !history.persisted.is_empty() {
        persisted(history, &bounds, &mut report);
    }
    if report.verdict == Verdict::Violated
        && !history.is_whole
        && !options.is_whole
        && !regardless::is_violated(history.records())
    {
        may_lack_writes(&mut report);
    }
    if report.verdict == Verdict::Holds && !history.records().iter().any(is_success) {
        report.verdict = Verdict::NotRun;
        report.summary = "no violation could be detected: that needs a successful request".into();
    }
    let left_out = rest.map_or_else(LeftOut::default, |rest| rest.left_out);
    let run = run_of(history, left_out);
    let mut watches =
        checks::one(&run, Guarantee::Watch).filter(|report| report.verdict != Verdict::NotRun);
    if history.is_partial && report.verdict == Verdict::Holds {
        let is_whole = options.is_whole || history.is_whole && history.cut.is_none();
        if let Some(watches) = &mut watches {
            check_implied_states(&run, &bounds, is_whole, watches);
        }
        if let Some(finding) = implied::omitted_number(&run) {
            make_violated(&mut report, vec![finding]);
        }
    }
    for report in [&mut report].into_iter().chain(&mut watches) {
        sources::name(history, report);
    }
    Judged {
        model: "etcd",
        report,
        watches,
        fault,
    }
}

fn is_success(record: &Record) -> bool {
    matches!(record, Record::Return(end) if matches!(end.outcome, Outcome::Ok { .. }))
}

/// The run whose watch events are checked against the responses, except those in `left_out`. Compactions that the file
/// does not record are tolerated.
fn run_of(history: &EtcdHistory, left_out: LeftOut) -> Run<'_> {
    let about = About {
        foreign_compactions: true,
        partial: true,
        ..About::default()
    };
    let mut run = Run::of(&history.recorded, about);
    run.left_out = left_out;
    run
}

/// Checks what a report's watches imply about the store's state, unless they are already known to be wrong.
fn check_implied_states(
    run: &Run<'_>,
    bounds: &linearizable::Options<'_>,
    is_whole: bool,
    watches: &mut CheckReport,
) {
    if watches.verdict == Verdict::Violated {
        return;
    }
    let why = match implied::violations(run, bounds) {
        Ok(findings) if findings.is_empty() => return,
        Ok(findings) if is_whole => return make_violated(watches, findings),
        Ok(findings) => format!(
            "the report may lack requests; if nothing is missing, pass --whole: {}",
            findings[0].title
        ),
        Err(why) => format!("the search for an order that fits the events was inconclusive: {why}"),
    };
    make_inconclusive(watches, why);
}

/// `findings` must not be empty.
fn make_violated(report: &mut CheckReport, findings: Vec<Finding>) {
    report.verdict = Verdict::Violated;
    report.summary.clone_from(&findings[0].title);
    report.findings.splice(0..0, findings);
}

/// Checks that the linearization includes every request that etcd's robustness test marked as `Persisted`.
fn persisted(history: &EtcdHistory, bounds: &linearizable::Options<'_>, report: &mut CheckReport) {
    let observations = &history.recorded.observations.list;
    let outcome = linearizable::check(history.records(), observations, bounds);
    let linearizable::Outcome::Holds { order } = outcome else {
        return make_inconclusive(report, "a second search did not find an order".to_owned());
    };
    let placed: HashSet<u64> = order
        .iter()
        .filter_map(|step| match step {
            OrderStep::Operation(OperationId::History(id)) => Some(*id),
            _ => None,
        })
        .collect();
    let missing = history.persisted.iter().filter(|id| !placed.contains(id));
    let missing: Vec<_> = missing.filter_map(|id| history.place(*id)).collect();
    if let Some(first) = missing.first() {
        let why = format!(
            "{} requests that are marked as persisted are not in the order found, the first at \
              {first}: another order may include them",
            missing.len()
        );
        make_inconclusive(report, why);
    }
}

/// Makes a violation inconclusive if requests that are missing from the file could explain it.
fn may_lack_writes(report: &mut CheckReport) {
    let gaps = report.figures.iter().find(|(name, _)| name == "gaps");
    let gaps = gaps.map_or(0, |(_, gaps)| *gaps);
    if gaps == 0 {
        return;
    }
    let contradiction = report.summary.clone();
    report.verdict = Verdict::Inconclusive;
    report.summary = format!(
        "{gaps} revisions have no acknowledged put, delete or transaction in this file, and the \
         file may lack requests: pass the run directory or report directory, or pass --whole \
         if nothing is missing"
    );
    if let Some(finding) = report.findings.first_mut() {
        finding
            .explanation
            .insert(0, format!("If nothing is missing: {contradiction}."));
        finding.title.clone_from(&report.summary);
    }
}
