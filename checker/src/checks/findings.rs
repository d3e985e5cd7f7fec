//! Collects the findings and the coverage of a check, and derives its verdict.

use crate::verdict::{
    CheckReport, Coverage, Finding, FindingKind, Guarantee, Kind, Verdict, sort_by_harm,
    truncate_findings,
};

#[derive(Default)]
pub(super) struct Findings {
    broken: Vec<Finding>,
    inconclusive: Vec<Finding>,
    remarks: Vec<Finding>,
    coverage: Coverage,
}

impl Findings {
    pub(super) fn add_violation(&mut self, kind: FindingKind, finding: Finding) {
        self.add_field_violation(kind, "", finding);
    }

    /// Adds a violation that concerns one field of a response.
    pub(super) fn add_field_violation(&mut self, kind: FindingKind, field: &str, finding: Finding) {
        let kind = Kind {
            field: field.to_owned(),
            ..Kind::new(kind)
        };
        self.add_classified(kind, finding);
    }

    /// Adds a violation whose kind may also name a request and its options.
    pub(super) fn add_classified(&mut self, kind: Kind, mut finding: Finding) {
        finding.kind = Some(kind);
        self.broken.push(finding);
    }

    pub(super) fn violations(&self) -> &[Finding] {
        &self.broken
    }

    /// Adds a violation, or counts it as a repetition of an earlier one with the same kind and field.
    pub(super) fn add_or_count(
        &mut self,
        kind: FindingKind,
        field: &str,
        describe: impl FnOnce() -> Finding,
    ) {
        let is_same = |other: &Kind| other.what == kind.name() && other.field == field;
        match self
            .broken
            .iter_mut()
            .find(|finding| finding.kind.as_ref().is_some_and(is_same))
        {
            Some(first) => first.more += 1,
            None => self.add_field_violation(kind, field, describe()),
        }
    }

    pub(super) fn has_violation(&self) -> bool {
        !self.broken.is_empty()
    }

    /// Adds a reason why the guarantee, or a part of it, could not be judged.
    pub(super) fn inconclusive(&mut self, finding: Finding) {
        self.inconclusive.push(finding);
    }

    pub(super) fn remark(&mut self, finding: Finding) {
        self.remarks.push(finding);
    }

    /// Adds `count` to the number of cases that the check judged. A check that judged none cannot report that its
    /// guarantee holds. `what` names a case, as a singular noun.
    pub(super) fn judged(&mut self, count: usize, what: &str) {
        self.coverage.add_judged(count, what);
    }

    /// Counts cases that the check cannot judge from the run's records. They appear in the summary and change no
    /// verdict; use [`Self::inconclusive`] if an unjudged case must prevent the verdict "holds".
    pub(super) fn not_judged(&mut self, count: usize, what: &str, why: &str) {
        self.coverage.add_not_judged(count, what, why);
    }

    /// Returns the verdict and the summary. `holds` is the summary if the guarantee holds.
    fn verdict(&self, holds: String) -> (Verdict, String) {
        let (verdict, decisive) = match (self.broken.as_slice(), self.inconclusive.as_slice()) {
            ([], []) => return self.coverage.verdict(holds),
            ([], inconclusive) => (Verdict::Inconclusive, inconclusive),
            (broken, _) => (Verdict::Violated, broken),
        };
        let first = &decisive[0].title;
        let summary = match decisive.len() - 1 {
            0 => first.clone(),
            more => format!("{first} (and {more} more)"),
        };
        (verdict, summary)
    }

    pub(super) fn finish(self, holds: String, figures: &[(&str, u64)]) -> CheckResult {
        let figures = figures.iter();
        CheckResult::Judged {
            findings: self,
            holds,
            figures: figures
                .map(|(name, figure)| ((*name).to_owned(), *figure))
                .collect(),
        }
    }
}

pub(super) enum CheckResult {
    /// The check does not apply to the run, for this reason.
    NotRun(&'static str),
    Judged {
        findings: Findings,
        holds: String,
        figures: Vec<(String, u64)>,
    },
}

impl CheckResult {
    pub(super) fn report(self, guarantee: Guarantee, engine: &str) -> CheckReport {
        let mut report = CheckReport {
            guarantee,
            verdict: Verdict::NotRun,
            engine: engine.to_owned(),
            summary: String::new(),
            rest: None,
            findings: Vec::new(),
            findings_omitted: 0,
            coverage: Coverage::default(),
            figures: Vec::new(),
        };
        match self {
            Self::NotRun(why) => report.summary = why.to_owned(),
            Self::Judged {
                mut findings,
                holds,
                figures,
            } => {
                sort_by_harm(&mut findings.broken, false);
                (report.verdict, report.summary) = findings.verdict(holds);
                let rest = if findings.inconclusive.is_empty() {
                    Verdict::Holds
                } else {
                    Verdict::Inconclusive
                };
                report.rest = (report.verdict == Verdict::Violated).then_some(rest);
                report.findings =
                    [findings.broken, findings.inconclusive, findings.remarks].concat();
                report.figures = figures;
                report.coverage = findings.coverage;
            }
        }
        if report.verdict == Verdict::NotRun {
            let reason = Finding::new(&report.summary, vec![]);
            report.findings.insert(0, reason);
        }
        report.findings_omitted = truncate_findings(&mut report.findings);
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::FINDINGS_MAX;

    #[test]
    fn check_holds_only_with_coverage_and_reports_what_it_skipped() {
        let report = |judged| {
            let mut findings = Findings::default();
            findings.judged(judged, "read");
            findings.not_judged(1, "read", "no response");
            findings.not_judged(2, "read", "no response");
            findings.not_judged(0, "write", "no response");
            let found = findings.finish("reads are correct".to_owned(), &[]);
            found.report(Guarantee::Serializable, "test")
        };
        let holds = report(4);
        assert_eq!(holds.verdict, Verdict::Holds);
        let summary = "reads are correct; not judged: 3 reads (no response)";
        assert_eq!(holds.summary, summary);
        assert_eq!(holds.coverage.judged[0].count, 4);
        let empty = report(0);
        assert_eq!(empty.verdict, Verdict::NotRun);
        assert!(!empty.summary.contains("correct"), "{}", empty.summary);
        assert_eq!(empty.coverage.not_judged[0].count, 3);
    }

    #[test]
    fn excess_remarks_are_counted_and_never_displace_a_violation() {
        let mut findings = Findings::default();
        for _ in 0..FINDINGS_MAX + 7 {
            findings.remark(Finding::new("remark", vec![]));
        }
        findings.add_violation(FindingKind::Late, Finding::new("proof", vec![]));
        let report = findings
            .finish(String::new(), &[])
            .report(Guarantee::Live, "test");
        assert_eq!(report.verdict, Verdict::Violated);
        assert_eq!(report.findings[0].title, "proof");
        assert_eq!(report.findings.len(), FINDINGS_MAX);
        assert_eq!(report.findings_omitted, 8);
    }
}
