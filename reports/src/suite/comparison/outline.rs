//! Decides how prominently reports show each difference.

use super::{Difference, Status};

/// The differences of a comparison, each in exactly one place.
#[derive(Default)]
pub(super) struct Outline<'a> {
    /// Violations and regressions, the most serious first. Reports show them in full.
    pub(super) findings: Vec<Finding<'a>>,
    /// Improvements, harmless changes and accepted differences. Reports show a line for each.
    pub(super) harmless: Vec<&'a Difference>,
    /// Differences that may be noise. Reports count them, or list them last.
    pub(super) unconfirmed: Vec<&'a Difference>,
}

/// A violation or regression, with the differences that are folded below it.
pub(super) struct Finding<'a> {
    pub(super) main: &'a Difference,
    pub(super) related: Vec<&'a Difference>,
}

impl<'a> Outline<'a> {
    pub(super) fn new(differences: &'a [Difference]) -> Self {
        let mut differences = Vec::from_iter(differences);
        differences.sort_by_key(|found| {
            (
                !found.is_finding(),
                found.related.is_some(),
                found.status,
                found.kind,
            )
        });
        let mut outline = Self::default();
        for difference in differences {
            let mut findings = outline.findings.iter_mut();
            if let Some(finding) = findings.find(|finding| finding.covers(difference)) {
                finding.related.push(difference);
            } else if difference.is_finding() {
                outline.findings.push(Finding {
                    main: difference,
                    related: Vec::new(),
                });
            } else if difference.status == Status::Unconfirmed {
                outline.unconfirmed.push(difference);
            } else {
                outline.harmless.push(difference);
            }
        }
        outline
            .findings
            .sort_by_key(|finding| (finding.main.kind, finding.main.status));
        outline
    }
}

impl Finding<'_> {
    /// Whether `other` is folded below this finding. Folding never hides a regression below an unconfirmed difference,
    /// or a violation below another kind of difference.
    fn covers(&self, other: &Difference) -> bool {
        let mut members = std::iter::once(&self.main).chain(&self.related);
        other.status != Status::Accepted
            && (self.main.is_regression() || !other.is_regression())
            && (self.main.is_new_violation() || !other.is_new_violation())
            && members
                .any(|member| member.id == other.id || other.related.as_ref() == Some(&member.id))
    }
}
