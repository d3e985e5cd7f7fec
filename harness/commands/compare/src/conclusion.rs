//! Derives, from the record of a finished comparison, why it is not a pass although it has no regression.

use std::collections::BTreeSet;

use checker::history::words::{and, count};
use checker::verdict::Exit;
use reports::suite::Problem;
use reports::suite::comparison::record::{LedgerEntry, Resolution};
use reports::suite::comparison::{Comparison, Difference, Effect, Status};

use crate::Options;

/// The work that was left at the end, and that rules out a pass.
#[derive(Debug, Default)]
pub(crate) struct Unresolved {
    /// Probable regressions whose tests did not finish.
    pub(crate) tests: BTreeSet<String>,
    /// The names of the required trials that did not finish in time.
    pub(crate) trials: BTreeSet<String>,
}

pub(crate) fn problems(
    comparison: &Comparison,
    unresolved: &Unresolved,
    options: &Options<'_>,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    if comparison.differences.iter().any(Difference::is_regression) {
        return problems;
    }
    problems.extend(unresolved_problem(&comparison.failures, unresolved));
    if options.strict {
        problems.extend(change_problem(comparison));
    }
    problems.extend(coverage_problem(comparison, options));
    problems.extend(reach_problem(comparison, options));
    problems.extend(expectation_problem(comparison, options));
    problems
}

/// A sentence for each failure that only the new build had, and that retests cleared.
pub(crate) fn describe_cleared(entries: &[LedgerEntry]) -> BTreeSet<String> {
    let cleared = entries
        .iter()
        .filter(|entry| entry.resolution == Resolution::Cleared);
    let sentences = cleared.map(
        |LedgerEntry {
             scenario, failure, ..
         }| {
            let bug = failure
                .violation
                .as_ref()
                .and_then(|violation| violation.known.first());
            let name = bug.unwrap_or(&failure.id);
            format!("The new build had {name} in {scenario}, but passed most runs of that plan.")
        },
    );
    sentences.collect()
}

fn unresolved_problem(entries: &[LedgerEntry], unresolved: &Unresolved) -> Option<Problem> {
    let open = || {
        entries
            .iter()
            .filter(|entry| entry.resolution == Resolution::Open)
    };
    let mut tests = unresolved.tests.clone();
    tests.extend(open().map(|entry| entry.failure.id.clone()));
    let (title, message) = if open().any(|entry| !entry.failure.is_timed) {
        let message = "There were too few runs to prove that base lacks this. Pass a longer --for";
        ("rare violation", message.to_owned())
    } else if !tests.is_empty() {
        let message = format!(
            "The time was up while differences were retested. Pass a longer --for. Still open: {}",
            and(&tests)
        );
        ("unfinished test", message)
    } else if !unresolved.trials.is_empty() {
        let message = format!(
            "The time was up before {} finished, because a member hung or retests took their time. Pass a longer --for",
            and(&unresolved.trials)
        );
        ("unfinished suite", message)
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
    let (exit, title) = if has_nothing_run {
        (Exit::NothingRan, "nothing ran")
    } else if missing.is_empty() {
        return None;
    } else if options.strict {
        (Exit::NothingRan, "skipped scenarios")
    } else if 2 * missing.len() >= options.required.len() {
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
        "A step of {name} fails on both builds or is accepted, so its later expectations were not checked. Correct or \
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
