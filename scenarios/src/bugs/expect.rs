//! Derives a scenario's expectations from the known-bug list.

use std::collections::BTreeSet;

use checker::verdict::Guarantee;
use semver::Version;

use super::{Bug, ETCD, Range, record};
use crate::plan::{Expectation, ExpectedVerdict};

/// The expected verdicts of a scenario, by release: `violated` if a bug reproduces in nearly every run, else `holds`.
pub fn expectations(scenario: &str) -> Vec<Expectation> {
    expectations_of(scenario, false)
}

/// Like [`expectations`]. If the scenario is a user's file with the name of a built-in one (`shadows_built_in`), only
/// the bugs from the user's known-bug file count.
pub(crate) fn expectations_of(scenario: &str, shadows_built_in: bool) -> Vec<Expectation> {
    let is_scenario = |name: &String| name == scenario;
    let shown: Vec<_> = record()
        .iter()
        .filter(|bug| bug.store == ETCD && bug.can_name(shadows_built_in))
        .filter(|bug| bug.scenarios.iter().chain(&bug.sometimes).any(is_scenario))
        .collect();
    let ranges = shown.iter().flat_map(|bug| bug.releases.ranges());
    let bounds: BTreeSet<&Version> = ranges
        .flat_map(|range| std::iter::once(&range.from).chain(&range.to))
        .collect();
    let mut after = bounds.iter().skip(1);
    let mut rows = Vec::new();
    for from in &bounds {
        let between = Range {
            from: (*from).clone(),
            to: after.next().map(|to| (*to).clone()),
        };
        let present: Vec<_> = shown
            .iter()
            .filter(|bug| bug.releases.affects(from))
            .collect();
        if present.is_empty() {
            continue;
        }
        let (always, sometimes): (Vec<&Bug>, Vec<&Bug>) = present
            .into_iter()
            .partition(|bug| bug.scenarios.iter().any(is_scenario));
        rows.push(match always.as_slice() {
            [] => holds(between.requirement(), &sometimes),
            always => violated(between.requirement(), always),
        });
    }
    rows.push(holds("*".into(), &[]));
    rows
}

fn violated(versions: String, bugs: &[&Bug]) -> Expectation {
    let reasons: Vec<_> = bugs
        .iter()
        .map(|bug| format!("{bug}: {}", bug.title))
        .collect();
    let broken: BTreeSet<Guarantee> = bugs.iter().flat_map(|bug| &bug.breaks).copied().collect();
    Expectation {
        versions,
        bug: Vec::new(),
        verdict: ExpectedVerdict::Violated,
        guarantees: broken
            .into_iter()
            .map(|guarantee| guarantee.name().into())
            .collect(),
        because: reasons.join("; "),
    }
}

fn holds(versions: String, sometimes: &[&Bug]) -> Expectation {
    let names: Vec<_> = sometimes.iter().map(|bug| bug.name()).collect();
    Expectation {
        versions,
        bug: Vec::new(),
        verdict: ExpectedVerdict::Holds,
        guarantees: Vec::new(),
        because: if names.is_empty() {
            "no known bug reproduces in this scenario".into()
        } else {
            format!(
                "{} can reproduce in this scenario, but not in every run",
                names.join(" and ")
            )
        },
    }
}
