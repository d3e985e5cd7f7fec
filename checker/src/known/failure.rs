//! What went wrong in a run, in a form that can be compared between runs.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::checks::crash_message;
use crate::history::{CrashProblem, is_default};
use crate::verdict::{
    Circumstances, FailurePhase, Finding, FindingKind, Guarantee, Judgement, Verdict,
    constant_words,
};

const FAILED_STEP: &str = "failed-step";

/// A violation in a form that can be compared between runs: without keys, revisions, members and times, but with the
/// known bugs to which it is attributed.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Failure {
    /// `None` for a step that failed.
    pub guarantee: Option<Guarantee>,
    /// The kind of finding, the request, and the wrong field of its response.
    pub kind: [String; 3],
    /// The known bugs that may have caused this failure; empty if it is new.
    pub known: Vec<String>,
    /// The role of the faulty member, if known.
    pub role: String,
    /// The last log message of a crashed process, without numbers; empty if unknown.
    pub says: String,
    /// The functions in which the process crashed, innermost first; empty if unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub site: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub circumstances: Circumstances,
}

impl Failure {
    pub fn of(judgement: &Judgement) -> Vec<Self> {
        let failure = Self::each(judgement).map(|(failure, _)| failure);
        BTreeSet::from_iter(failure).into_iter().collect()
    }

    /// The violations, and the first step that failed if that kept a guarantee from being tested.
    pub fn with_failed_step(judgement: &Judgement) -> Vec<Self> {
        let findings = judgement.checks.iter().flat_map(|check| &check.findings);
        let step = findings
            .map(|finding| &finding.facts.circumstances)
            .find(|circumstances| !circumstances.step.is_empty());
        let mut failures = Self::of(judgement);
        failures.extend(step.map(|circumstances| Self {
            kind: [FAILED_STEP, &circumstances.step, ""].map(str::to_owned),
            circumstances: circumstances.clone(),
            ..Self::default()
        }));
        failures
    }

    /// Converts each violation of a run to a [`Failure`].
    pub fn each(judgement: &Judgement) -> impl Iterator<Item = (Self, &Finding)> {
        let likely = judgement.known.iter().filter(|known| known.likely);
        let likely: Vec<_> = match judgement.new {
            0 => likely.map(|known| known.issue.clone()).collect(),
            _ => Vec::new(),
        };
        let broken = judgement
            .checks
            .iter()
            .filter(|check| check.verdict == Verdict::Violated);
        let proofs = broken.flat_map(|check| {
            let proofs = check.findings.iter();
            proofs.filter_map(|finding| Some((check.guarantee, finding, finding.kind.as_ref()?)))
        });
        proofs.map(move |(guarantee, finding, kind)| {
            let failure = Self {
                guarantee: Some(guarantee),
                kind: [&kind.what, &kind.request, &kind.field].map(Clone::clone),
                known: match &finding.issue {
                    Some(issue) => vec![issue.clone()],
                    None => likely.clone(),
                },
                role: finding.role.clone(),
                says: without_numbers(&finding.says),
                site: finding.facts.site.clone(),
                circumstances: finding.facts.circumstances.clone(),
            };
            (failure, finding)
        })
    }

    /// The failure of one bad crash state. It is equal for all states of a window.
    pub fn of_crash_state(problem: &CrashProblem) -> Self {
        let mut failure = Self {
            guarantee: Some(Guarantee::Recovers),
            kind: [problem.kind.clone(), String::new(), problem.field.clone()],
            ..Self::default()
        };
        // The last log line of a member that hangs is arbitrary.
        if problem.kind != FindingKind::RecoveryHang.name() {
            failure.says = constant_words(&crash_message(problem));
        }
        failure
    }

    pub fn is_new(&self) -> bool {
        self.known.is_empty()
    }

    pub fn is_failed_step(&self) -> bool {
        self.kind[0] == FAILED_STEP
    }

    pub fn is_crash(&self) -> bool {
        self.guarantee == Some(Guarantee::ProcessStaysUp)
    }

    pub fn is_hang(&self) -> bool {
        self.guarantee == Some(Guarantee::Live)
    }

    /// The request with the wrong response, or empty.
    pub fn request(&self) -> &str {
        &self.kind[1]
    }

    pub(super) fn has_bug_of(&self, other: &Self) -> bool {
        self.known.iter().any(|bug| other.known.contains(bug))
    }

    pub fn kind_with_field(&self) -> String {
        let [what, _, field] = &self.kind;
        format!("{what} {field}").trim_end().to_owned()
    }

    /// The kind as IDs and a hunt's findings name it: with the phase and, for a crash without a stack trace, the exit.
    pub fn detailed_kind(&self) -> String {
        let Circumstances {
            phase,
            exit,
            is_silent,
            ..
        } = &self.circumstances;
        let mut details = Vec::new();
        if *phase == Some(FailurePhase::Startup) {
            details.push("at startup".to_owned());
        }
        if self.is_crash() && self.site.is_empty() && phase.is_some() {
            if *phase == Some(FailurePhase::Shutdown) {
                details.push("at shutdown".to_owned());
            }
            details.push(exit.clone());
            if !is_silent {
                details.push(format!("{:.100}", self.says));
            }
        }
        details.retain(|detail| !detail.is_empty());
        let mut kind = self.kind_with_field();
        if !details.is_empty() {
            kind += &format!(" ({})", details.join(", "));
        }
        kind
    }
}

/// Removes numbers from a log message, because addresses, indexes and lengths differ from run to run.
fn without_numbers(text: &str) -> String {
    let words = text
        .split_whitespace()
        .filter(|word| !word.contains(|c: char| c.is_ascii_digit()));
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::known::Likeness;
    use crate::verdict::{CheckReport, Kind, Known};

    /// Builds a verdict from findings, each specified by its kind, role, last log message and known bug.
    fn judged(found: &[(&str, &str, &str, Option<&str>)]) -> Judgement {
        let finding = |(what, role, says, issue): &(&str, &str, &str, Option<&str>)| Finding {
            kind: Some(Kind {
                what: (*what).into(),
                ..Kind::default()
            }),
            role: (*role).into(),
            says: (*says).into(),
            issue: issue.map(Into::into),
            ..Finding::default()
        };
        let empty = r#"{"major": 1, "minor": 0, "build": "", "options": [], "complete": true, "verdict": "violated",
            "exit": 1, "guarantee": null, "checks": [], "operations": []}"#;
        Judgement {
            checks: vec![CheckReport {
                guarantee: Guarantee::ProcessStaysUp,
                verdict: Verdict::Violated,
                engine: String::new(),
                summary: String::new(),
                rest: None,
                findings: found.iter().map(finding).collect(),
                findings_omitted: 0,
                coverage: Default::default(),
                figures: Vec::new(),
            }],
            new: found.iter().filter(|(.., issue)| issue.is_none()).count() as u64,
            ..Judgement::read(empty.as_bytes()).unwrap()
        }
    }

    fn failure(found: (&str, &str, &str, Option<&str>)) -> Failure {
        Failure::of(&judged(&[found])).remove(0)
    }

    #[test]
    fn runs_are_compared_by_findings_not_by_guarantee() {
        let crash = failure(("exit", "voter", "index 3 out of range at 0xc0", None));
        for (kind, says, is_same) in [
            ("exit", "index 7 out of range at 0xfe", true),
            ("exit", "", true),
            ("exit", "nil pointer", false),
            ("fatal-line", "index 3 out of range at 0xc0", false),
        ] {
            let likeness = crash.likeness(&failure((kind, "voter", says, None)));
            assert_eq!(likeness == Likeness::Same, is_same, "{kind} {says}");
        }
    }

    #[test]
    fn a_finding_attributed_by_scenario_is_not_new() {
        let mut known = judged(&[("exit", "voter", "", None)]);
        assert!(Failure::of(&known)[0].is_new());
        known.new = 0;
        known.known = ["etcd #1", "etcd #2"]
            .map(|issue| Known {
                issue: issue.into(),
                likely: true,
                ..Known::default()
            })
            .into();
        let known = Failure::of(&known).remove(0);
        assert!(!known.is_new());
        assert!(known.has_bug_of(&failure(("exit", "voter", "", Some("etcd #2")))));
    }
}
