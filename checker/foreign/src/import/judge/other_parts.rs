//! Checks the remaining parts of a history, such as its other keys, once one part is known to be violated.

use checker::history::words::{count, verb};
use checker::verdict::{CheckReport, FINDINGS_MAX, Verdict};

use super::accesses::Accesses;
use super::counterexample::describe_violation;
use super::words::Describe;
use crate::import::Objects;
use linearizability::{Options, check_parts};

/// The verdict is already known, so a hard part must not delay it.
const CONFIGURATIONS_PER_OPERATION: u64 = 1_000;
const NAMES_MAX: usize = 10;

/// Adds a finding for each violated part to `report`, and says in its first finding what became of the parts.
pub(super) fn check<'a, M: Describe<Op: Accesses>>(
    model: &M,
    all: &Objects<M::Op>,
    parts: impl Iterator<Item = &'a Vec<usize>>,
    options: &Options<'_>,
    report: &mut CheckReport,
) {
    let mut total = 1;
    let mut inconclusive = 0;
    for part in parts {
        total += 1;
        let budget = CONFIGURATIONS_PER_OPERATION * part.len() as u64;
        let options = Options {
            configurations_max: options.configurations_max.min(budget),
            ..*options
        };
        match decide(model, all, part, &options) {
            linearizability::Verdict::Holds { .. } => {}
            linearizability::Verdict::Inconclusive { .. } => inconclusive += 1,
            linearizability::Verdict::Violated { .. } if report.findings.len() == FINDINGS_MAX => {
                report.findings_omitted += 1;
            }
            linearizability::Verdict::Violated { .. } => {
                // A finding needs the indexes of the whole history.
                let checked =
                    check_parts(model, &all.operations, std::slice::from_ref(part), &options);
                if let linearizability::Verdict::Violated { witness } = &checked.verdict {
                    let refutation = checked.refutation.as_ref();
                    let finding = describe_violation(model, all, witness, refutation);
                    report.findings.push(finding);
                } else {
                    report.findings_omitted += 1;
                }
            }
        }
    }
    let mut lines: Vec<_> = describe_extent(report, total).into_iter().collect();
    if inconclusive > 0 {
        report.rest = Some(Verdict::Inconclusive);
        lines.push(format!(
            "A short search did not decide {}, which may have {} too.",
            count(inconclusive, "other object"),
            verb(inconclusive, "a violation", "violations")
        ));
    }
    report.findings[0].explanation.extend(lines);
}

/// Checks a copy of one part, which takes no time in proportion to the whole history.
fn decide<M: Describe>(
    model: &M,
    all: &Objects<M::Op>,
    part: &[usize],
    options: &Options<'_>,
) -> linearizability::Verdict<M::State, M::Op> {
    let operations: Vec<_> = part
        .iter()
        .map(|index| all.operations[*index].clone())
        .collect();
    let options = Options {
        core_max: 0,
        ..*options
    };
    linearizability::check(model, &operations, &options)
}

/// `None` if only one part is violated.
fn describe_extent(report: &CheckReport, total: usize) -> Option<String> {
    let violated = report.findings.len() + report.findings_omitted as usize;
    if violated == 1 {
        return None;
    }
    let keys = report.findings.iter().flat_map(|finding| &finding.keys);
    let mut names: Vec<_> = keys.map(String::as_str).collect();
    // An object can have several parts.
    names.dedup();
    let list = match names.len() {
        0 => String::new(),
        1..=NAMES_MAX => format!(": {}", names.join(", ")),
        _ => format!(": {}, …", names[..NAMES_MAX].join(", ")),
    };
    Some(format!(
        "Violations were found in {violated} of {total} independent objects{list}."
    ))
}
