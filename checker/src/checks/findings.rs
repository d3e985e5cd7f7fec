//! The findings of a check.

use crate::verdict::{CheckReport, FINDINGS_MAX, Finding, FindingKind, Guarantee, Kind, Verdict};

/// The findings of a check so far. Proofs come before hindrances, hindrances before remarks.
#[derive(Default)]
pub(super) struct Findings {
    broken: Vec<Finding>,
    undecided: Vec<Finding>,
    remarks: Vec<Finding>,
}

impl Findings {
    /// Adds a violation of the guarantee.
    pub(super) fn broken(&mut self, kind: FindingKind, finding: Finding) {
        self.broken_in(kind, "", finding);
    }

    /// Adds a violation that concerns one field of a response.
    pub(super) fn broken_in(&mut self, kind: FindingKind, field: &str, mut finding: Finding) {
        finding.kind = Some(Kind {
            field: field.to_owned(),
            ..Kind::new(kind)
        });
        self.broken.push(finding);
    }

    /// Whether there is a proof.
    pub(super) fn is_broken(&self) -> bool {
        !self.broken.is_empty()
    }

    /// Adds a reason why the guarantee, or a part of it, could not be judged.
    pub(super) fn undecided(&mut self, finding: Finding) {
        self.undecided.push(finding);
    }

    /// Adds a remark, which changes no verdict.
    pub(super) fn remark(&mut self, finding: Finding) {
        self.remarks.push(finding);
    }

    /// Violated if anything is broken, else inconclusive if anything is undecided, else it holds, for
    /// which `holds` is the summary.
    fn verdict(&self, holds: String) -> (Verdict, String) {
        let (verdict, decisive) = match (self.broken.as_slice(), self.undecided.as_slice()) {
            ([], []) => return (Verdict::Holds, holds),
            ([], undecided) => (Verdict::Inconclusive, undecided),
            (broken, _) => (Verdict::Violated, broken),
        };
        let first = &decisive[0].title;
        let summary = match decisive.len() - 1 {
            0 => first.clone(),
            more => format!("{first} (and {more} more)"),
        };
        (verdict, summary)
    }

    /// The outcome of the check: `holds` is its summary where nothing is broken or undecided.
    pub(super) fn found(self, holds: String, figures: &[(&str, u64)]) -> Found {
        let figures = figures.iter();
        Found::Judged {
            findings: self,
            holds,
            figures: figures
                .map(|(name, figure)| ((*name).to_owned(), *figure))
                .collect(),
        }
    }
}

pub(super) enum Found {
    /// The check does not apply to the run, for this reason.
    NotRun(&'static str),
    Judged {
        findings: Findings,
        /// The summary if the guarantee held.
        holds: String,
        figures: Vec<(String, u64)>,
    },
}

impl Found {
    pub(super) fn report(self, guarantee: Guarantee, engine: &str) -> CheckReport {
        let mut report = CheckReport {
            guarantee,
            verdict: Verdict::NotRun,
            engine: engine.to_owned(),
            summary: String::new(),
            rest: None,
            findings: Vec::new(),
            findings_omitted: 0,
            coverage: Default::default(),
            figures: Vec::new(),
        };
        match self {
            Self::NotRun(why) => {
                report.summary = why.to_owned();
                report.findings.push(Finding::new(why, vec![]));
            }
            Self::Judged {
                findings,
                holds,
                figures,
            } => {
                (report.verdict, report.summary) = findings.verdict(holds);
                let rest = match findings.undecided.is_empty() {
                    true => Verdict::Holds,
                    false => Verdict::Inconclusive,
                };
                report.rest = (report.verdict == Verdict::Violated).then_some(rest);
                report.findings = [findings.broken, findings.undecided, findings.remarks].concat();
                report.figures = figures;
            }
        }
        report.findings_omitted = report.findings.len().saturating_sub(FINDINGS_MAX) as u64;
        report.findings.truncate(FINDINGS_MAX);
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_remarks_pushes_out_no_proof_and_is_counted() {
        let mut findings = Findings::default();
        for _ in 0..FINDINGS_MAX + 7 {
            findings.remark(Finding::new("remark", vec![]));
        }
        findings.broken(FindingKind::Late, Finding::new("proof", vec![]));
        let report = findings
            .found(String::new(), &[])
            .report(Guarantee::Live, "test");
        assert_eq!(report.verdict, Verdict::Violated);
        assert_eq!(report.findings[0].title, "proof");
        assert_eq!(report.findings.len(), FINDINGS_MAX);
        assert_eq!(report.findings_omitted, 8);
    }
}
