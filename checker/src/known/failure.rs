//! What went wrong in a run, in a form that can be compared between runs.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Likeness, Symptom};
use crate::history::is_default;
use crate::verdict::{Circumstances, FailurePhase, Finding, Guarantee, Judgement, Verdict};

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
    #[doc(hidden)]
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

    pub fn is_new(&self) -> bool {
        self.known.is_empty()
    }

    #[doc(hidden)]
    pub fn is_failed_step(&self) -> bool {
        self.kind[0] == FAILED_STEP
    }

    pub(super) fn is_crash(&self) -> bool {
        self.guarantee == Some(Guarantee::ProcessStaysUp)
    }

    pub(super) fn has_bug_of(&self, other: &Self) -> bool {
        self.known.iter().any(|bug| other.known.contains(bug))
    }

    pub(super) fn kind_with_field(&self) -> String {
        let [what, _, field] = &self.kind;
        format!("{what} {field}").trim_end().to_owned()
    }

    pub fn symptom(&self) -> Symptom {
        Symptom {
            by: self.guarantee.map_or("", Guarantee::name).to_owned(),
            call: self.kind[1].clone(),
            what: self.kind_with_field(),
            says: self.says.clone(),
            site: self.site.clone(),
        }
    }

    /// The symptom as IDs and a hunt's findings name it: with the phase and, for a crash without a stack trace, the exit.
    #[doc(hidden)]
    pub fn detailed_symptom(&self) -> Symptom {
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
        let mut symptom = self.symptom();
        if !details.is_empty() {
            symptom.what += &format!(" ({})", details.join(", "));
        }
        symptom
    }

    /// Whether two failures have the same symptom, known bugs and member role. A detail that either run did not record
    /// is ignored.
    pub fn is(&self, other: &Self) -> bool {
        // One known bug can crash in several functions.
        if self.is_new() {
            self.matches(other)
        } else {
            self.is_across_releases(other)
        }
    }

    /// As [`is`](Self::is), for runs of different releases, whose functions may have different names.
    pub fn is_across_releases(&self, other: &Self) -> bool {
        self.matches(&Self {
            site: String::new(),
            ..other.clone()
        })
    }

    fn matches(&self, other: &Self) -> bool {
        let same_bug = self.is_new() && other.is_new() || self.has_bug_of(other);
        let same_role = self.role == other.role || self.role.is_empty() || other.role.is_empty();
        self.likeness(other) == Likeness::Same && same_bug && same_role
    }
}

impl From<&Symptom> for Failure {
    fn from(symptom: &Symptom) -> Self {
        Self {
            guarantee: symptom.by.parse().ok(),
            kind: [symptom.what.clone(), symptom.call.clone(), String::new()],
            says: symptom.says.clone(),
            site: symptom.site.clone(),
            ..Self::default()
        }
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

    fn same(one: &Judgement, other: &Judgement) -> bool {
        Failure::of(one)[0].is(&Failure::of(other)[0])
    }

    #[test]
    fn runs_are_compared_by_findings_not_by_guarantee() {
        let crash = judged(&[("exit", "voter", "index 3 out of range at 0xc0", None)]);
        for (found, is_same) in [
            (
                ("exit", "voter", "index 7 out of range at 0xfe", None),
                true,
            ),
            (("exit", "", "", None), true),
            (("exit", "voter", "nil pointer", None), false),
            (("exit", "learner", "index 3 out of range", None), false),
            (("fatal-line", "voter", "index 3 out of range", None), false),
            (
                ("exit", "voter", "index 3 out of range", Some("etcd #1")),
                false,
            ),
        ] {
            assert_eq!(same(&crash, &judged(&[found])), is_same, "{found:?}");
        }
    }

    #[test]
    fn new_crashes_with_one_message_differ_by_function_except_across_releases() {
        let crash = |site: &str| {
            let mut run = judged(&[("exit", "", "panic: runtime error: nil pointer", None)]);
            run.checks[0].findings[0].facts.site = site.into();
            Failure::of(&run).remove(0)
        };
        assert!(!crash("wal.Save").is(&crash("auth.Check")));
        assert!(crash("wal.Save").is(&crash("")));
        assert!(crash("wal.Save").is_across_releases(&crash("storage/wal.Save")));
    }

    #[test]
    fn a_finding_attributed_by_scenario_is_not_new() {
        let found = [("exit", "voter", "", None)];
        let new = judged(&found);
        let mut known = judged(&found);
        known.new = 0;
        known.known = ["etcd #1", "etcd #2"]
            .map(|issue| Known {
                issue: issue.into(),
                likely: true,
                ..Known::default()
            })
            .into();
        assert!(!same(&new, &known));
        let one = judged(&[("exit", "voter", "", Some("etcd #2"))]);
        assert!(same(&known, &one), "one of those that it can be");
    }
}
