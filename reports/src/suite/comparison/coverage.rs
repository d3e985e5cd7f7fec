//! Says what a comparison covered and what it did not: in a line each, and in detail.

use std::collections::BTreeSet;

use checker::history::words::count;

use super::outline::Outline;
use super::{Coverage, Results};
use crate::suite::rows;
use crate::{clock, grouped};

/// Every comparison of a whole suite leaves parts of more scenarios unchecked, so only its details list those.
const PARTLY_CHECKED_MAX: usize = 4;

fn borrow_pairs<'a>(
    pairs: impl IntoIterator<Item = &'a (String, String)>,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    pairs
        .into_iter()
        .map(|(scenario, note)| (scenario.as_str(), note.as_str()))
}

impl Coverage {
    /// The scenarios on which the new build was judged, with or without the base.
    pub fn tested_scenarios(&self) -> BTreeSet<&String> {
        let new_only = self.new_only.iter().map(|(name, _)| name);
        let with_base = self.scenarios.iter().chain(&self.searched);
        with_base.chain(new_only).collect()
    }

    /// What the new build ran alone, and why.
    pub(super) fn describe_new_only(&self) -> Vec<String> {
        let scenarios = self.new_only.iter();
        scenarios
            .map(|(name, why)| format!("{name}: {why}"))
            .chain(self.new_gates.iter().cloned())
            .collect()
    }

    /// Each stale anchor of the new build once, with its reason and its scenarios.
    pub fn stale_anchors(&self) -> Vec<String> {
        rows::describe_stale(borrow_pairs(&self.stale))
    }

    /// What the comparison did not check, one sentence each: whole scenarios, and parts of the others.
    pub(crate) fn omissions(&self) -> Vec<String> {
        self.skipped
            .iter()
            .map(|(name, why)| format!("{name} was not compared: {}.", why.trim_end_matches('.')))
            .chain(self.stale_anchors().into_iter().map(rows::as_omission))
            .chain(rows::not_checked(borrow_pairs(&self.not_checked)))
            .collect()
    }
}

impl Results {
    /// For example, `7 of 9 changed lines, 27 scenarios, 79 runs in 3 min`.
    pub(super) fn covered(&self) -> String {
        let coverage = &self.comparison.coverage;
        let mut parts = Vec::new();
        parts.extend(self.comparison.reach().share());
        if let scenarios @ 1.. = coverage.tested_scenarios().len() {
            let alone = match coverage.new_only.len() {
                0 => String::new(),
                alone => format!(" ({alone} on new alone)"),
            };
            parts.push(count(scenarios, "scenario") + &alone);
        }
        if let gates @ 1.. = coverage.new_gates.len() {
            parts.push(count(gates, "new gate"));
        }
        parts.push(count(coverage.runs as usize, "run"));
        let took = clock::about(self.suite.took_ms.saturating_mul(1_000_000));
        format!("{} in {took}", parts.join(", "))
    }

    /// A few words for each kind of gap.
    pub(super) fn not_covered(&self) -> Vec<String> {
        let coverage = &self.comparison.coverage;
        let mut gaps = Vec::new();
        gaps.extend(self.comparison.describe_unreached());
        let scenarios: BTreeSet<_> = coverage.not_checked.iter().map(|(name, _)| name).collect();
        let partly_checked = if scenarios.len() <= PARTLY_CHECKED_MAX {
            coverage.not_checked.as_slice()
        } else {
            &[]
        };
        gaps.extend(rows::summarize_gaps(
            borrow_pairs(&coverage.skipped),
            borrow_pairs(partly_checked),
        ));
        if let unconfirmed @ 1.. = Outline::new(&self.comparison.differences).unconfirmed.len() {
            gaps.push(count(unconfirmed, "unconfirmed difference"));
        }
        gaps
    }

    /// What was compared, and how far the result can be trusted, one sentence each.
    pub(super) fn coverage_details(&self) -> Vec<String> {
        let coverage = &self.comparison.coverage;
        let amounts = [
            (
                "Scenarios run on both builds",
                coverage.scenarios.len() as u64,
            ),
            (
                "Scenarios run on new alone, which had no new violation",
                coverage.searched.len() as u64,
            ),
            (
                "Scenarios that only new can run",
                coverage.new_only.len() as u64,
            ),
            (
                "Scenarios that reached no changed function",
                coverage.probed.len() as u64,
            ),
            ("Variations of scenarios", coverage.variations.len() as u64),
            (
                "Responses to generated requests compared",
                coverage.responses,
            ),
            ("Other values compared exactly", coverage.values),
            ("Searches for missing syncs", coverage.strict_searches),
            (
                "Searches with delays or a kill near the change",
                coverage.function_faults,
            ),
            (
                "Attempts to reach changed error handling",
                coverage.error_faults,
            ),
            ("Runs that retested a difference", coverage.retests),
            ("Differences that did not repeat", coverage.dismissed),
            (
                "Possible differences that there was no time to retest",
                coverage.not_retested,
            ),
        ];
        let mut sentences: Vec<_> = amounts
            .into_iter()
            .filter(|(_, amount)| *amount > 0)
            .map(|(label, amount)| format!("{label}: {}.", grouped(amount)))
            .collect();
        sentences.push(format!("Time: {}.", rows::took(&self.suite)));
        let percent = 100.0 * self.comparison.false_alarm_rate;
        sentences.push(format!(
            "At most {percent} % of comparisons of equal builds report a regression."
        ));
        sentences.extend(
            coverage
                .warnings
                .iter()
                .map(|warning| format!("Warning: {warning}")),
        );
        sentences
    }
}
