//! Checks each independent object of a history (such as one register) with the generic linearizability search.

use std::collections::HashSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use super::observed::Observation;
use super::words::Describe;
use super::{Judged, Options, report};
use crate::generic::{self, Operation, Witness, check};
use crate::import::Objects;
use crate::models::CasRegisterOp;
use checker::verdict::{CheckReport, Finding, Verdict};
use checker::zones;

const ENGINE: &str = "frontier 1";

/// The maximum number of operations that a report lists for a counterexample.
const LISTED_MAX: usize = 12;
const STATES_MAX: usize = 4;

/// Checks each object separately: a history is linearizable if and only if each object's history is
/// (locality, Herlihy and Wing 1990).
pub(super) fn judge<M: Describe<Op: Observation>>(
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
    let workers = options.threads.clamp(1, parts.len());
    let defaults = generic::Options::default();
    let bounds = generic::Options {
        configurations_max: options
            .configurations_max
            .unwrap_or(defaults.configurations_max),
        core_max: options
            .configurations_max
            .map_or(defaults.core_max, |max| max.min(defaults.core_max)),
        bytes_max: options.bytes_max / workers,
        threads: (options.threads / workers).max(1),
        stop: options.stop,
        ..defaults
    };
    let next = AtomicUsize::new(0);
    let is_violated = AtomicBool::new(false);
    let verdicts = Mutex::new(Vec::new());
    let work = || {
        while !is_violated.load(Ordering::Relaxed) {
            let object = next.fetch_add(1, Ordering::Relaxed);
            let Some(part) = parts.get(object) else { break };
            let history: Vec<_> = part.iter().map(|i| all.operations[*i].clone()).collect();
            let verdict = check(model, &history, &bounds);
            if matches!(verdict, generic::Verdict::Violated { .. }) {
                is_violated.store(true, Ordering::Relaxed);
            }
            if !matches!(verdict, generic::Verdict::Holds { .. }) {
                let mut verdicts = verdicts.lock().unwrap_or_else(|e| e.into_inner());
                verdicts.push((object, verdict));
            }
        }
    };
    if workers == 1 {
        work();
    } else {
        std::thread::scope(|scope| {
            for _ in 0..workers {
                scope.spawn(work);
            }
        });
    }
    let mut verdicts = verdicts.into_inner().unwrap_or_else(|e| e.into_inner());
    // Objects are started in order, so all those before a violated one have been checked.
    verdicts.sort_by_key(|(object, verdict)| {
        (
            !matches!(verdict, generic::Verdict::Violated { .. }),
            *object,
        )
    });
    let mut report = match verdicts.into_iter().next() {
        None => without_violation(all, &parts),
        Some((object, generic::Verdict::Violated { witness })) => {
            violated(model, all, &parts[object], object, &witness)
        }
        Some((object, generic::Verdict::Inconclusive { reached, why })) => {
            let total = parts[object].len();
            let on = object_name(all, object);
            let title =
                format!("inconclusive{on} after ordering {reached} of {total} operations: {why}");
            let mut report = report(Verdict::Inconclusive, ENGINE, title.clone());
            let advice = "Neither an order nor a contradiction was found. Raise the limits \
                          with --budget-configurations and --budget-bytes.";
            report
                .findings
                .push(Finding::new(title, vec![advice.to_owned()]));
            report
        }
        Some((_, generic::Verdict::Holds { .. })) => {
            unreachable!("objects that hold are not collected")
        }
    };
    report.figures = vec![
        ("operations".to_owned(), all.operations.len() as u64),
        ("objects".to_owned(), parts.len() as u64),
        ("left out".to_owned(), all.left_out),
    ];
    Judged::of(name, report)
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

fn object_name<Op>(all: &Objects<Op>, object: usize) -> String {
    match all.names.get(object) {
        Some(Some(name)) => format!(" on key {name}"),
        _ => String::new(),
    }
}

fn violated<M: Describe>(
    model: &M,
    all: &Objects<M::Op>,
    part: &[usize],
    object: usize,
    witness: &Witness<M::State, M::Op>,
) -> CheckReport {
    let values = &all.values;
    let describe = |index: usize, op: &M::Op, is_known: bool| {
        let origin = all.origins[part[index]];
        let what = M::describe(op, is_known, values);
        format!("{origin}: process {} {what}", origin.process)
    };
    let last = part[witness.operation];
    let on = object_name(all, object);
    let title = format!(
        "no order of the operations{on} explains how process {} {} ({})",
        all.origins[last].process,
        M::describe(&all.operations[last].op, true, values),
        all.origins[last]
    );
    let mut explanation = Vec::new();
    let (known, open): (Vec<_>, Vec<_>) = witness
        .core
        .iter()
        .partition(|core| core.operation.ret.is_some());
    explanation.push(match known.len() {
        1 => format!("This result cannot be true of a {}:", M::OBJECT),
        many => format!(
            "These {many} results cannot all be true of one {}:",
            M::OBJECT
        ),
    });
    let is_whole = witness
        .starts
        .iter()
        .all(|start| start.state == model.initial() && start.done.is_empty());
    if !is_whole {
        explanation.push("  for every order of the earlier operations, after which".to_owned());
        for start in &witness.starts {
            let state = M::state(&start.state, values);
            let done = start.done.iter().map(|&index| {
                let op = &all.operations[part[index]].op;
                format!("; {} took effect", describe(index, op, true))
            });
            explanation.push(format!("    {state}{}", done.collect::<String>()));
        }
    }
    for core in known.iter().take(LISTED_MAX) {
        explanation.push(format!(
            "  {}",
            describe(core.index, &core.operation.op, true)
        ));
    }
    if known.len() > LISTED_MAX {
        explanation.push(format!("  and {} more", known.len() - LISTED_MAX));
    }
    if !open.is_empty() {
        explanation.push(format!(
            "The contradiction remains whether or not these other operations ({}) took effect:",
            open.len()
        ));
        for core in open.iter().take(LISTED_MAX) {
            let recorded = &all.operations[part[core.index]];
            let line = describe(core.index, &recorded.op, recorded.ret.is_some());
            explanation.push(format!("  {line}"));
        }
        if open.len() > LISTED_MAX {
            explanation.push(format!("  and {} more", open.len() - LISTED_MAX));
        }
    }
    if !witness.is_minimal {
        explanation.push(
            "This counterexample may not be minimal: the shrinking budget was exhausted."
                .to_owned(),
        );
    }
    for survivor in witness.survivors.iter().take(STATES_MAX) {
        let state = M::state(&survivor.state, values);
        let mut pending_lines = Vec::new();
        for pending in survivor.pending.iter().take(STATES_MAX) {
            let index = pending.operation;
            let origin = all.origins[part[index]];
            let op = &all.operations[part[index]].op;
            let is_known = all.operations[part[index]].ret.is_some();
            let what = M::describe(op, is_known, values);
            let why = match pending.refusal {
                Some(_) => "does not fit",
                None => "fits, but leads to a dead end",
            };
            pending_lines.push(format!(
                "process {} {what} ({origin}) {why}",
                origin.process
            ));
        }
        explanation.push(format!(
            "After all earlier operations, {state}: {}.",
            pending_lines.join("; ")
        ));
    }
    if witness.survivors.len() > STATES_MAX {
        let more = witness.survivors.len() - STATES_MAX;
        explanation.push(format!("{more} more states were possible."));
    }
    let mut report = report(Verdict::Violated, ENGINE, title.clone());
    let mut finding = Finding::new(title, explanation);
    finding.operations = known.iter().map(|core| part[core.index] as u64).collect();
    finding.keys = all.names[object..]
        .iter()
        .take(1)
        .flatten()
        .map(ToString::to_string)
        .collect();
    report.findings.push(finding);
    report
}

/// Checks registers again with a second algorithm (`zones`), if they have only reads and writes of unique values. Both
/// algorithms are exact for these, so a disagreement is a bug in one of them.
pub(super) fn cross_check(all: &Objects<CasRegisterOp>, judged: &mut Judged) {
    let mut written: HashSet<(u32, i64)> = HashSet::new();
    let mut ineligible: HashSet<u32> = HashSet::new();
    for (operation, object) in all.operations.iter().zip(&all.objects) {
        let fits = match operation.op {
            CasRegisterOp::Read(_) => true,
            CasRegisterOp::Write(Some(value)) => written.insert((*object, value)),
            CasRegisterOp::Write(None) | CasRegisterOp::Cas { .. } => false,
        };
        if !fits {
            ineligible.insert(*object);
        }
    }
    let mut projected = Vec::new();
    let mut indices = Vec::new();
    for (index, (operation, object)) in all.operations.iter().zip(&all.objects).enumerate() {
        let Operation { op, call, ret } = *operation;
        let kind = match op {
            _ if ineligible.contains(object) => continue,
            CasRegisterOp::Read(value) => zones::Kind::Read(value),
            CasRegisterOp::Write(Some(value)) => zones::Kind::Write(value),
            CasRegisterOp::Write(None) | CasRegisterOp::Cas { .. } => continue,
        };
        let key = *object;
        projected.push(zones::Operation {
            key,
            kind,
            call,
            ret,
        });
        indices.push(index);
    }
    let zones::Checked { outcome, figures } = zones::check(&projected);
    let figure = ("registers cross-checked by zones".to_owned(), figures.keys);
    judged.report.figures.push(figure);
    let witnesses = match outcome {
        zones::Outcome::Holds => Vec::new(),
        zones::Outcome::Violated { witnesses } => witnesses,
    };
    let found = judged.report.findings.first();
    let judged_object = found
        .and_then(|finding| finding.operations.first())
        .map(|operation| all.objects[*operation as usize]);
    let objects: HashSet<u32> = witnesses
        .iter()
        .filter_map(|w| w.operations.first())
        .map(|at| projected[*at].key)
        .collect();
    let fault = match judged.report.verdict {
        Verdict::Holds if !witnesses.is_empty() => "holds",
        Verdict::Violated
            if judged_object.is_some_and(|o| !ineligible.contains(&o) && !objects.contains(&o)) =>
        {
            "violated"
        }
        Verdict::Inconclusive => {
            if let Some(witness) = witnesses.first() {
                let operations = witness.operations.iter().map(|at| indices[*at]);
                by_zones(all, operations.collect(), judged);
            }
            return;
        }
        _ => return,
    };
    let fault = format!(
        "{} reports \"{fault}\" for registers on which {} reports the opposite: please report this \
         with the file",
        judged.report.engine,
        zones::ENGINE
    );
    judged.report.verdict = Verdict::Inconclusive;
    judged.report.summary.clone_from(&fault);
    judged.fault = Some(fault);
}

/// Reports a violation that only the second algorithm (`zones`) found.
fn by_zones(all: &Objects<CasRegisterOp>, operations: Vec<usize>, judged: &mut Judged) {
    use crate::models::CasRegister;
    let describe = |index: &usize| {
        let origin = all.origins[*index];
        let operation = &all.operations[*index];
        let what = CasRegister::describe(&operation.op, operation.ret.is_some(), &all.values);
        format!("  {origin}: process {} {what}", origin.process)
    };
    let object = operations.first().map_or(0, |i| all.objects[*i] as usize);
    let title = format!(
        "no order of the operations{} explains these {} results",
        object_name(all, object),
        operations.len()
    );
    let mut finding = Finding::new(title.clone(), operations.iter().map(describe).collect());
    finding.operations = operations.into_iter().map(|i| i as u64).collect();
    judged.report.verdict = Verdict::Violated;
    judged.report.engine = zones::ENGINE.to_owned();
    judged.report.summary = title;
    judged.report.findings = vec![finding];
}
