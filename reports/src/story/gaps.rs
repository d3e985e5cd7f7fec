//! Lists what a run did not cover, most important first.
//!
//! Each item has the form `what (why)`. The report shows all of it. The terminal has one line, and omits the reasons
//! if they do not fit. A suite lists equal items of its runs once, so items have no counts that vary.

use std::collections::BTreeSet;

use checker::history::words::{and, printable};
use checker::history::{
    CrashStates, Effect, EffectKind, FaultAction, NoExit, ObservationRecord, Uncompared,
};
use checker::verdict::{Cases, Guarantee, Judgement, Verdict};
use scenarios::plan::{Action, Omission, Plan};

use crate::Report;

/// How many functions without a hold are named. The run's records have all of them.
const FUNCTIONS_MAX: usize = 5;

/// The start of a gap that has the cause and the remedy of something that the machine denied.
pub(crate) const DENIED: &str = "what this machine does not allow (";

/// The gaps that follow from the plan and the verdict alone.
pub(super) fn of_plan(plan: &Plan, judgement: &Judgement) -> Vec<String> {
    let mut gaps = Vec::new();
    for check in &judgement.checks {
        let is_planned = check.guarantee == Guarantee::Watch && !plan.traffic.watchers.is_empty();
        if is_planned && check.verdict == Verdict::NotRun {
            gaps.push(format!("watches ({})", check.summary));
        }
    }
    gaps.extend(
        plan.omissions(Omission::Part)
            .into_iter()
            .map(str::to_owned),
    );
    for denial in plan.omissions(Omission::Denied) {
        gaps.push(format!("{DENIED}{denial})"));
    }
    gaps.extend(crate::not_checked(judgement));
    if has_unjudged_expiry(plan, judgement) {
        gaps.push("the expiry of leases (none was seen to expire)".into());
    }
    for avoided in plan.omissions(Omission::Trigger) {
        gaps.push(avoided.replacen(" (", " (avoided because of ", 1));
    }
    for flag in plan.omissions(Omission::Flag) {
        gaps.push(format!("the flag {flag}"));
    }
    gaps
}

/// Whether clients took leases, and `lease` holds without having judged an expiry.
fn has_unjudged_expiry(plan: &Plan, judgement: &Judgement) -> bool {
    let is_expiry = |cases: &Cases| cases.what == checker::checks::LEASE_EXPIRATION;
    plan.traffic.profile.weights.lease_grant > 0
        && judgement.checks.iter().any(|check| {
            check.verdict == Verdict::Holds
                && check.coverage.not_judged.iter().any(is_expiry)
                && !check.coverage.judged.iter().any(is_expiry)
        })
}

/// The optional faults that were armed in vain, except for those that [`of_failpoints`] names.
fn missed_optional_faults<'a>(report: &Report<'a>) -> BTreeSet<&'a str> {
    let mut armed = BTreeSet::new();
    let mut hit = BTreeSet::new();
    for step in report.run.steps() {
        if let Some(Action::Arm(arm)) = report.plan.steps.get(step.index).map(|step| &step.action)
            && arm.optional
            && arm.point.is_none()
        {
            let names = if step.kind() == Some(FaultAction::Hit) {
                &mut hit
            } else {
                &mut armed
            };
            names.insert(arm.fault.as_str());
        }
    }
    &armed - &hit
}

/// The gaps that only the records show.
pub(super) fn of_records(report: &Report<'_>) -> Vec<String> {
    let run = report.run;
    let mut gaps = Vec::new();
    for kind in run.unimplemented().keys() {
        gaps.push(format!(
            "{kind} (rejected as not implemented; `gauntlet doctor` finds what to declare)"
        ));
    }
    // The request may have succeeded in an earlier segment.
    if run.carryover().is_none() {
        for (kind, _) in run.never_succeeded() {
            gaps.push(format!("{kind} (never succeeded for a client)"));
        }
        for fault in missed_optional_faults(report) {
            gaps.push(printable(&format!(
                "the optional fault {fault} (it was never hit)"
            )));
        }
    }
    for why in checker::checks::why_removed_members_are_uncompared(report.judgement) {
        gaps.push(format!("the data of removed members ({why})"));
    }
    for record in &run.recorded.observations.list {
        if let Some(gap) = of_record(record).filter(|gap| !gaps.contains(gap)) {
            gaps.push(gap);
        }
    }
    gaps.extend(run.crash_states().into_iter().flat_map(of_crash_states));
    gaps.extend(of_watch_options(report));
    gaps
}

/// The options that watchers choose at random, and that no watch with an event had.
fn of_watch_options(report: &Report<'_>) -> Vec<String> {
    let mut checks = report.judgement.checks.iter();
    let holds =
        checks.any(|check| check.guarantee == Guarantee::Watch && check.verdict == Verdict::Holds);
    // An earlier segment may have had such a watch.
    if !holds || report.plan.traffic.watchers.is_empty() || report.run.carryover().is_some() {
        return Vec::new();
    }
    let mut has_filter = false;
    let mut has_prev_kv = false;
    for watch in &report.run.watches {
        if watch
            .messages
            .iter()
            .any(|message| !message.response.events.is_empty())
        {
            has_filter |= watch.request.filter_put || watch.request.filter_delete;
            has_prev_kv |= watch.request.prev_kv;
        }
    }
    let mut gaps = Vec::new();
    if !has_filter {
        gaps.push("watch filters (no filtered watch got an event)".into());
    }
    if !has_prev_kv {
        gaps.push("previous values in events (no watch with prev_kv got an event)".into());
    }
    gaps
}

fn of_record(record: &ObservationRecord) -> Option<String> {
    match record {
        ObservationRecord::NeverHeld { functions, .. } => Some(describe_never_held(functions)),
        ObservationRecord::Effect(Effect {
            effect: EffectKind::LeftOut { part },
            ..
        }) => Some(printable(part)),
        ObservationRecord::NoExit(NoExit {
            obstacle: Some(obstacle),
            ..
        }) => Some(format!(
            "the exit of a removed member (gauntlet killed it: {})",
            obstacle.describe()
        )),
        _ => None,
    }
}

pub(crate) const UNREACHED_FAILPOINTS: &str = "failpoints that were not reached (";

/// Names the failpoints that were armed in vain. A stage that is missed has a fallback, or makes the run inconclusive.
pub(super) fn of_failpoints(plan: &Plan, missed: &[String]) -> Option<String> {
    let stages = plan.stages();
    let failpoints = missed
        .iter()
        .filter(|name| stages.iter().all(|stage| stage.name != *name));
    let names: Vec<_> = failpoints.map(|name| printable(name)).collect();
    (!names.is_empty()).then(|| format!("{UNREACHED_FAILPOINTS}{})", names.join(", ")))
}

fn describe_never_held(functions: &[String]) -> String {
    let mut names: Vec<_> = (functions.iter().take(FUNCTIONS_MAX))
        .map(|function| printable(function))
        .collect();
    if functions.len() > FUNCTIONS_MAX {
        names.push("other functions".into());
    }
    format!("delays in {} (no thread was held there)", and(&names))
}

fn of_crash_states(record: &CrashStates) -> Vec<String> {
    let mut gaps = Vec::new();
    if record.was_interrupted {
        gaps.push(format!(
            "crash states after the first {} (the run was interrupted)",
            record.restarted
        ));
    }
    if !record.ended_early.is_empty() && record.states > 1 {
        gaps.push(format!(
            "later crash states (none were derived {})",
            record.ended_early
        ));
    }
    if !record.without_commits.is_empty() {
        gaps.push(format!(
            "commits of the database ({})",
            record.without_commits
        ));
    }
    let without_data = Uncompared::NoData.to_string();
    if (record.not_compared.iter()).any(|(why, states)| *states > 0 && *why != without_data) {
        gaps.push("the data of some crash states (only the start could be checked)".into());
    }
    gaps
}
