//! Derives, from the record of a finished comparison, why it is not a pass although it has no regression.

use std::collections::BTreeSet;

use checker::history::words::{and, count};
use checker::verdict::{Exit, Guarantee};
use reports::suite::Problem;
use reports::suite::comparison::record::{Build, LedgerEntry, RecordedFailure, Resolution};
use reports::suite::comparison::{ChangedFunctions, Comparison, Difference, Effect, Status};
use scenarios::bugs::{self, ACCEPTED_BUG};

use crate::compare::id::MISSED_STEP;
use crate::compare::{AcceptedDifferences, Options};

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
        problems.extend(Problem::of_stale_anchors(
            comparison.coverage.stale_anchors().len(),
        ));
    }
    if let Some(problem) = unresolved_problem(comparison, unresolved) {
        // Retests have taken the time of other trials, so the coverage says nothing more.
        problems.push(problem);
        return problems;
    }
    problems.extend(
        coverage_problem(comparison, options).or_else(|| reach_problem(comparison, options)),
    );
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
    // No retest can confirm these, so more time would not help.
    let resembled = open()
        .filter(|entry| entry.failure.has_listed_cause)
        .find_map(|entry| bugs::find_by_name(entry.failure.violation.as_ref()?.known.first()?));
    let unconfirmable = comparison.differences.iter().find(|found| {
        (found.new_only || found.id.starts_with(MISSED_STEP))
            && open().any(|entry| entry.failure.id == found.id)
    });
    let (title, message) = if let Some(found) = unconfirmable {
        let message = format!(
            "{} is inconclusive: {} Correct the scenario or the build, or accept \"{}\" in the --known file",
            found.scenario, found.summary, found.id
        );
        ("inconclusive scenario", message)
    } else if open().any(has_base_stopped) {
        let message = "Base fails the same plan in another way, so its runs cannot show whether it has this too. Read the report";
        ("rare violation", message.to_owned())
    } else if open().any(|entry| entry.failure.violation.is_some()) {
        let mut message =
            "There were too few runs to prove that base lacks this. Pass a longer --for".to_owned();
        if let Some(bug) = resembled {
            message += &format!(
                ", or accept \"{ACCEPTED_BUG}{}\" in the --known file",
                bug.id
            );
        }
        ("rare violation", message)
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
    let tested = coverage.tested_scenarios();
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

/// If the runs have not tested the change, its largest function that never ran and is not accepted. Start-up code tests
/// a change only if the change has nothing else.
pub(crate) fn untested_function<'a>(
    functions: &'a ChangedFunctions,
    accepted: &AcceptedDifferences,
) -> Option<&'a str> {
    if functions.ran_beyond_startup {
        return None;
    }
    let mut names = functions.never_ran.iter().map(|found| found.name.as_str());
    names.find(|name| accepted.reason(&format!("unreached:{name}"), "").is_none())
}

fn reach_problem(comparison: &Comparison, options: &Options<'_>) -> Option<Problem> {
    let functions = &comparison.functions;
    let name = untested_function(functions, options.accepted)?;
    let what_ran = if functions.reached.is_empty() {
        "No run reached a changed function, so the change was not tested"
    } else {
        "The change was not tested beyond the code that runs at every start"
    };
    let search = if options.generates_requests {
        "Pass a longer --for, add"
    } else {
        "Add"
    };
    let message = format!(
        "{what_ran}. {search} a scenario that reaches it, or accept \"unreached:{name}\" in the --known file"
    );
    Some(Problem::new(
        Exit::Inconclusive,
        "change not reached",
        &message,
    ))
}
