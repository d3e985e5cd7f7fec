//! Derives, from the record of a finished comparison, why it is not a pass although it has no regression.

use std::collections::BTreeSet;

use checker::history::words::{and, count};
use checker::verdict::{Exit, Guarantee};
use reports::suite::Problem;
use reports::suite::comparison::record::{Build, LedgerEntry, RecordedFailure, Resolution};
use reports::suite::comparison::{Comparison, Difference, Effect, Status};

use crate::Options;

/// `unresolved` are the IDs of the probable regressions whose tests did not finish.
pub(crate) fn problems(
    comparison: &Comparison,
    unresolved: &BTreeSet<String>,
    options: &Options<'_>,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    if comparison.differences.iter().any(Difference::is_regression) {
        return problems;
    }
    if options.strict {
        problems.extend(change_problem(comparison));
    }
    if let Some(problem) = unresolved_problem(comparison, unresolved) {
        // Retests have taken the time of other trials, so the coverage says nothing more.
        problems.push(problem);
        return problems;
    }
    problems.extend(coverage_problem(comparison, options));
    problems.extend(reach_problem(comparison, options));
    problems.extend(expectation_problem(comparison, options));
    problems
}

fn unresolved_problem(comparison: &Comparison, unresolved: &BTreeSet<String>) -> Option<Problem> {
    let open = || {
        let entries = comparison.failures.iter();
        entries.filter(|entry| entry.resolution == Resolution::Open)
    };
    let stops_run = |failure: &RecordedFailure| {
        let guarantee = failure.violation.as_ref().and_then(|found| found.guarantee);
        matches!(
            guarantee,
            None | Some(Guarantee::ProcessStaysUp | Guarantee::Limits)
        )
    };
    let has_base_stopped = |entry: &LedgerEntry| {
        let runs = comparison.runs.iter();
        let mut of_base = runs
            .filter(|run| run.build == Build::Base && run.plan == entry.plan)
            .peekable();
        of_base.peek().is_some() && of_base.all(|run| run.failures.iter().any(stops_run))
    };
    let mut ids = unresolved.clone();
    ids.extend(open().map(|entry| entry.failure.id.clone()));
    let (title, message) = if open().any(has_base_stopped) {
        let message = "Base fails the same plan in another way, so its runs cannot show whether it has this too. Read the report";
        ("rare violation", message.to_owned())
    } else if open().any(|entry| entry.failure.violation.is_some()) {
        let message = "There were too few runs to prove that base lacks this. Pass a longer --for";
        ("rare violation", message.to_owned())
    } else if !ids.is_empty() {
        let message = format!(
            "There were too few retests to decide on {}. Pass a longer --for",
            and(&ids)
        );
        ("unfinished test", message)
    } else {
        return None;
    };
    Some(Problem::new(Exit::Inconclusive, title, &message))
}

/// Returns a problem if a harmless change is confirmed and not accepted.
fn change_problem(comparison: &Comparison) -> Option<Problem> {
    let mut differences = comparison.differences.iter();
    let change = differences
        .find(|found| (found.status, found.effect) == (Status::Confirmed, Effect::Changed))?;
    let message = format!(
        "With --strict, a harmless change also fails the comparison. Accept {} in the --known file if it is intended",
        change.id
    );
    Some(Problem::new(Exit::Violated, "changed", &message))
}

/// Returns a problem if too few scenarios were compared. A pass needs more than half of the required scenarios, and
/// with `--strict` all of them.
fn coverage_problem(comparison: &Comparison, options: &Options<'_>) -> Option<Problem> {
    let coverage = &comparison.coverage;
    let required = options.required.iter().map(|scenario| &scenario.name);
    let tested = [&coverage.scenarios[..], &coverage.searched].concat();
    let missing = Vec::from_iter(required.filter(|name| !tested.contains(name)));
    let has_nothing_run = tested.is_empty() && coverage.sequences == 0;
    if has_nothing_run && options.required.is_empty() && options.shard.is_some() {
        let message = "This shard has no scenario. Use fewer shards";
        return Some(Problem::new(Exit::NothingRan, "nothing ran", message));
    }
    let counts = |name: &str| !(options.generates_requests && scenarios::smoke::is_added(name));
    let counted = options
        .required
        .iter()
        .filter(|scenario| counts(&scenario.name));
    let counted_missing = missing.iter().filter(|name| counts(name));
    let (exit, title) = if has_nothing_run {
        (Exit::NothingRan, "nothing ran")
    } else if missing.is_empty() {
        return None;
    } else if options.strict {
        (Exit::NothingRan, "skipped scenarios")
    } else if 2 * counted_missing.count() >= counted.count().max(1) {
        (Exit::Inconclusive, "too little coverage")
    } else {
        return None;
    };
    let mut skipped = coverage.skipped.iter();
    let first = skipped.find(|(name, _)| missing.is_empty() || missing.contains(&name));
    let example = first.map(|(name, why)| format!(". {name}: {why}"));
    let message = format!(
        "{} of {} could not be compared{}",
        missing.len(),
        count(options.required.len(), "scenario"),
        example.unwrap_or_default()
    );
    Some(Problem::new(exit, title, &message))
}

/// A pass needs the expectations of the required scenarios to have been checked.
fn expectation_problem(comparison: &Comparison, options: &Options<'_>) -> Option<Problem> {
    let is_required = |name: &String| {
        options
            .required
            .iter()
            .any(|scenario| scenario.name == *name)
    };
    let mut incomplete = comparison.coverage.incomplete.iter();
    let is_waived = |name: &String| {
        options
            .accepted
            .reason("unreached:expectations", name)
            .is_some()
    };
    let (name, failure) = incomplete.find(|(name, _)| is_required(name) && !is_waived(name))?;
    let message = format!(
        "A step of {name} fails, so its later expectations were not checked. Correct or \
         remove it, or accept \"unreached:expectations\": {failure}"
    );
    Some(Problem::new(
        Exit::Inconclusive,
        "expectations not checked",
        &message,
    ))
}

/// Returns a problem if a whole suite ran without executing any of the changed code, which prevents a pass.
fn reach_problem(comparison: &Comparison, options: &Options<'_>) -> Option<Problem> {
    let functions = &comparison.functions;
    let is_accepted = |name: &String| {
        let id = format!("unreached:{name}");
        options.accepted.reason(&id, "").is_some()
    };
    let is_partial = !options.generates_requests || options.shard.is_some();
    if is_partial || !functions.reached.is_empty() || functions.not_reached.iter().all(is_accepted)
    {
        return None;
    }
    let message = format!(
        "No run reached a changed function, so the change was not tested. Pass a longer --for, add a scenario, or accept \
         \"unreached:{}\" in the --known file",
        functions
            .not_reached
            .iter()
            .find(|name| !is_accepted(name))?
    );
    Some(Problem::new(
        Exit::Inconclusive,
        "change not reached",
        &message,
    ))
}
