//! Describes a violation of an object's history, with the lines of its file.

use checker::history::words::count;
use checker::verdict::Finding;

use super::accesses::Accesses;
use super::objects::object_name;
use super::words::Describe;
use crate::import::Objects;
use linearizability::{Anomaly, RESULTS_MAX, Refutation, Start, Subject, Survivor, Witness};

const STATES_MAX: usize = 4;

/// How many of the pending operations that a start state includes are named.
const APPLIED_MAX: usize = 3;

pub(super) fn describe_stuck<M: Describe>(all: &Objects<M::Op>, operation: usize) -> String {
    let writer = Writer::<M> {
        all,
        failed: operation,
    };
    format!(
        "The search was stuck at {}",
        writer.line(operation).trim_start()
    )
}

pub(super) fn describe_violation<M: Describe<Op: Accesses>>(
    model: &M,
    all: &Objects<M::Op>,
    witness: &Witness<M::State, M::Op>,
    refutation: Option<&Refutation>,
) -> Finding {
    let writer = Writer::<M> {
        all,
        failed: witness.operation,
    };
    let with_results = witness
        .core
        .iter()
        .filter(|core| core.operation.ret.is_some());
    let mut cited: Vec<_> = with_results.map(|core| core.index).collect();
    let is_initial =
        |start: &Start<M::State>| start.state == model.initial() && start.done.is_empty();
    let is_whole = witness.starts.iter().all(is_initial);

    let mut lines = Vec::new();
    match refutation {
        // A reader can check its rule against the file, but not the states in which a counterexample starts.
        Some(refutation) if refutation.cited.len() + refutation.context.len() > RESULTS_MAX => {
            cited.clone_from(&refutation.cited);
            lines.extend(writer.results(&cited, &[]));
            if !refutation.context.is_empty() {
                let others = count(refutation.context.len(), "earlier operation");
                lines.push(format!(
                    "The results of {others} rule out every other explanation."
                ));
            }
        }
        _ => {
            let starts = if is_whole { &[][..] } else { &witness.starts };
            let starts: Vec<_> = starts
                .iter()
                .flat_map(|start| writer.start(model, start))
                .collect();
            lines.extend(writer.results(&cited, &starts));
            let optional = witness.optional_operations();
            let others: Vec<_> = optional.iter().map(|core| core.index).collect();
            lines.extend(writer.others(&others, RESULTS_MAX.saturating_sub(cited.len())));
            if !witness.is_minimal && refutation.is_none() {
                lines.push(
                    "This counterexample may not be minimal: the shrinking budget was exhausted."
                        .into(),
                );
            }
        }
    }
    if let Some(refutation) = refutation {
        let name_of = |value| all.values.atom(value).to_string();
        lines.push(match refutation.subject {
            Subject::Value(Some(value)) if all.values.is_second_copy(value) => {
                format!(
                    "The value {} was duplicated: one read returned it twice.",
                    name_of(value)
                )
            }
            _ => refutation.describe(name_of),
        });
        if let Some(later) = find_missing_value(all, witness.operation, refutation) {
            lines.push(format!(
                "That result is stale, since a later one has the value: {} ({}).",
                writer.action(later),
                all.origins[later]
            ));
        }
    } else if is_whole {
        // Start states already describe what the earlier operations lead to.
        let survivors = witness.survivors.iter().take(STATES_MAX);
        lines.extend(survivors.map(|survivor| writer.survivor(survivor)));
        if witness.survivors.len() > STATES_MAX {
            lines.push(format!(
                "{} more states were possible.",
                witness.survivors.len() - STATES_MAX
            ));
        }
    }

    let last = witness.operation;
    let title = format!(
        "no order of the operations{} explains how {} ({})",
        object_name(all, last),
        writer.action(last),
        all.origins[last]
    );
    let mut finding = Finding::new(title, lines);
    // The page marks the last one.
    cited.sort_by_key(|index| *index == last);
    finding.operations = cited.into_iter().map(|index| index as u64).collect();
    if let Some(Some(name)) = all.names.get(all.objects[last] as usize) {
        finding.keys.push(name.to_string());
    }
    finding
}

/// The first operation after `failed` that sees the value which `failed` missed, unless that was written again.
fn find_missing_value<Op: Accesses>(
    all: &Objects<Op>,
    failed: usize,
    refutation: &Refutation,
) -> Option<usize> {
    let (Anomaly::Missing, Subject::Value(Some(value))) = (refutation.anomaly, &refutation.subject)
    else {
        return None;
    };
    let earlier = refutation.cited.iter().filter(|index| **index != failed);
    let missing = earlier
        .map(|index| &all.operations[*index].op)
        .flat_map(|op| [op.written(), op.read()].concat())
        .find(|(_, other)| other == value)?;
    let stale = &all.operations[failed];
    let of_object = || {
        let operations = all.operations.iter().enumerate();
        operations.filter(|(index, _)| all.objects[*index] == all.objects[failed])
    };
    let (index, later) = of_object().find(|(_, later)| {
        Some(later.call) > stale.ret && later.ret.is_some() && later.op.read().contains(&missing)
    })?;
    let writes: Vec<_> = of_object()
        .filter(|(_, write)| Some(write.call) <= later.ret && write.op.written().contains(&missing))
        .map(|(_, write)| write.ret.is_some_and(|ret| ret < stale.call))
        .collect();
    let is_rewritten = writes.len() > 1 && writes.iter().any(|has_ended| !has_ended);
    (!is_rewritten).then_some(index)
}

struct Writer<'a, M: Describe> {
    all: &'a Objects<M::Op>,
    /// The operation that the headline names.
    failed: usize,
}

impl<M: Describe> Writer<'_, M> {
    fn action(&self, index: usize) -> String {
        let operation = &self.all.operations[index];
        let what = M::describe(&operation.op, operation.ret.is_some(), &self.all.values);
        format!("process {} {what}", self.all.origins[index].process)
    }

    fn line(&self, index: usize) -> String {
        format!("  {}: {}", self.all.origins[index], self.action(index))
    }

    /// Lists the results that are nearest to the anomaly.
    fn results(&self, cited: &[usize], starts: &[String]) -> Vec<String> {
        let mut lines = vec![match cited.len() {
            1 => format!("This result cannot be true of a {}:", M::OBJECT),
            many => format!(
                "These {many} results cannot all be true of one {}:",
                M::OBJECT
            ),
        }];
        if !starts.is_empty() {
            lines.push("  for every order of the earlier operations, after which".into());
            lines.extend_from_slice(starts);
        }
        let omitted = cited.len().saturating_sub(RESULTS_MAX);
        let is_listed = |position: usize| position >= omitted || cited[position] == self.failed;
        let listed: Vec<_> = (0..cited.len()).filter(|at| is_listed(*at)).collect();
        if listed.len() < cited.len() {
            let others = count(cited.len() - listed.len(), "earlier result");
            lines.push(format!("  {others}, and"));
        }
        lines.extend(listed.iter().map(|position| self.line(cited[*position])));
        lines
    }

    /// Describes a start state, with the pending operations that it has used up.
    fn start(&self, model: &M, start: &Start<M::State>) -> Vec<String> {
        let operations = &self.all.operations;
        let would_explain_failure = |index: usize| {
            let next = model.step(&start.state, &operations[index].op);
            next.is_some_and(|state| model.accepts(&state, &operations[self.failed].op))
        };
        let mut done = start.done.clone();
        done.sort_by_cached_key(|index| !would_explain_failure(*index));
        let mut lines = vec![format!("    {}", M::state(&start.state, &self.all.values))];
        if !done.is_empty() {
            lines[0] += ", and these have taken effect, so they cannot do so again:";
        }
        let named = done.iter().take(APPLIED_MAX);
        lines.extend(named.map(|index| format!("    {}", self.line(*index))));
        if done.len() > APPLIED_MAX {
            lines.push(format!("      and {} more", done.len() - APPLIED_MAX));
        }
        lines
    }

    /// Mentions the writes whose results do not matter, and lists them if there is room.
    fn others(&self, others: &[usize], room: usize) -> Vec<String> {
        const REMAINS: &str = "The contradiction remains whether or not";
        match others.len() {
            0 => Vec::new(),
            many if many > room => vec![format!(
                "{REMAINS} the remaining operations ({many}) took effect."
            )],
            few => {
                let mut lines = vec![format!(
                    "{REMAINS} these other operations ({few}) took effect:"
                )];
                lines.extend(others.iter().map(|index| self.line(*index)));
                lines
            }
        }
    }

    fn survivor(&self, survivor: &Survivor<M::State>) -> String {
        let mut attempts = Vec::new();
        for pending in survivor.pending.iter().take(STATES_MAX) {
            let why = match pending.refusal {
                Some(_) => "does not fit",
                None => "fits, but leads to a dead end",
            };
            let index = pending.operation;
            attempts.push(format!(
                "{} ({}) {why}",
                self.action(index),
                self.all.origins[index]
            ));
        }
        let state = M::state(&survivor.state, &self.all.values);
        format!(
            "After all earlier operations, {state}: {}.",
            attempts.join("; ")
        )
    }
}
