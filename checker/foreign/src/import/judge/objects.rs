//! Checks each independent object of a history (such as one register) with the generic checker.

use super::accesses::Accesses;
use super::counterexample::{describe_stuck, describe_violation};
use super::observed::Observation;
use super::words::Describe;
use super::{Judged, Options, other_parts, report};
use crate::import::Objects;
use checker::verdict::{CheckReport, Finding, Verdict};
use linearizability::{Exhausted, Model, check_parts};

const ENGINE: &str = "frontier 1";

/// Checks each object separately: a history is linearizable if and only if each object's history is
/// (locality, Herlihy and Wing 1990).
pub(super) fn judge<M: Describe<Op: Observation + Accesses>>(
    model: &M,
    name: &'static str,
    all: &Objects<M::Op>,
    options: &Options<'_>,
) -> Judged {
    let mut parts: Vec<Vec<usize>> = vec![Vec::new(); all.names.len().max(1)];
    for (operation, object) in all.objects.iter().enumerate() {
        parts[*object as usize].push(operation);
    }
    if all
        .operations
        .iter()
        .all(|operation| operation.ret.is_none())
    {
        let why = "no operation has a result, so there is nothing to check".to_owned();
        return Judged::of(name, report(Verdict::NotRun, "none", why));
    }
    let defaults = linearizability::Options::default();
    let per_object = options
        .configurations_max
        .unwrap_or(defaults.configurations_max);
    let bounds = linearizability::Options {
        configurations_max: per_object.saturating_mul(parts.len() as u64),
        core_max: per_object.min(defaults.core_max),
        bytes_max: options.bytes_max,
        threads: options.threads,
        stop: options.stop,
        ..defaults
    };
    let independent = partition(model, all);
    let checked = check_parts(model, &all.operations, &independent, &bounds);
    let with_finding = |verdict, finding: Finding| CheckReport {
        findings: vec![finding.clone()],
        ..report(verdict, ENGINE, finding.title)
    };
    let mut report = match &checked.verdict {
        linearizability::Verdict::Holds { .. } => without_violation(all, &parts),
        linearizability::Verdict::Violated { witness } => {
            let finding = describe_violation(model, all, witness, checked.refutation.as_ref());
            let mut report = with_finding(Verdict::Violated, finding);
            let others = independent
                .iter()
                .filter(|part| !part.contains(&witness.operation));
            let bounds = linearizability::Options {
                configurations_max: per_object,
                ..bounds
            };
            other_parts::check(model, all, others, &bounds, &mut report);
            report
        }
        linearizability::Verdict::Inconclusive { reached, why } => {
            let total = all.operations.len();
            let on = checked
                .exhausted
                .map(|(index, _)| object_name(all, index))
                .unwrap_or_default();
            let title =
                format!("inconclusive{on} after ordering {reached} of {total} operations: {why}");
            let stuck = checked
                .stuck_at
                .map(|index| describe_stuck::<M>(all, index));
            let advice = checked.exhausted.map(|(_, limit)| advise(limit));
            with_finding(
                Verdict::Inconclusive,
                Finding::new(title, stuck.into_iter().chain(advice).collect()),
            )
        }
    };
    report.figures = vec![
        ("operations".to_owned(), all.operations.len() as u64),
        ("objects".to_owned(), parts.len() as u64),
        ("left out".to_owned(), all.left_out),
    ];
    Judged::of(name, report)
}

/// The model's independent parts of each object.
pub(super) fn partition<M: Model>(model: &M, all: &Objects<M::Op>) -> Vec<Vec<usize>> {
    let mut parts = Vec::new();
    for mut part in model.partition(&all.operations) {
        part.sort_by_key(|index| all.objects[*index]);
        let by_object = part.chunk_by(|left, right| all.objects[*left] == all.objects[*right]);
        parts.extend(by_object.map(<[usize]>::to_vec));
    }
    parts
}

fn advise(limit: Exhausted) -> String {
    let remedy = match limit {
        Exhausted::Configurations => "Raise that limit with --budget-configurations.",
        Exhausted::Bytes => "Raise that limit with --budget-bytes.",
        Exhausted::Stopped => "Allow more time with --timeout.",
        Exhausted::Overlap => "Record the history with fewer clients.",
    };
    format!("Neither an order nor a contradiction was found. {remedy}")
}

/// Builds the report on a linearizable history. The verdict is "holds" only if some operation revealed an object's
/// state.
fn without_violation<Op: Observation>(all: &Objects<Op>, parts: &[Vec<usize>]) -> CheckReport {
    let is_observed = |part: &&Vec<usize>| {
        let operations = part.iter().map(|index| &all.operations[*index]);
        let observations =
            operations.filter(|operation| operation.ret.is_some() && operation.op.observes_state());
        observations.count() >= Op::MINIMUM
    };
    let observed = parts.iter().filter(is_observed).count();
    let required = Op::REQUIRED;
    if observed == 0 {
        let why = format!("no violation could be detected: that needs {required}");
        return report(Verdict::NotRun, "none", why);
    }
    let count = all.operations.len();
    let objects = match parts.len() {
        1 => String::new(),
        many => format!(" on {many} independent objects"),
    };
    let unchecked = match parts.len() - observed {
        0 => String::new(),
        count => format!("; objects without {required}, and so not checked: {count}"),
    };
    let ignored = match all.left_out {
        0 => String::new(),
        count => format!("; ignored {count} that failed or cannot affect the verdict"),
    };
    let summary = format!(
        "{count} operations{objects} fit one order, which was replayed{ignored}{unchecked}"
    );
    report(Verdict::Holds, ENGINE, summary)
}

/// " on key K", if the object of this operation has a name.
pub(super) fn object_name<Op>(all: &Objects<Op>, operation: usize) -> String {
    match all.names.get(all.objects[operation] as usize) {
        Some(Some(name)) => format!(" on key {name}"),
        _ => String::new(),
    }
}
