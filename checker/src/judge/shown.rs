//! Summarises a run's findings, to compare it with another.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::history::ObservationRecord;
use crate::run::Run;
use crate::verdict::{CheckReport, Finding, Guarantee, Judgement, Verdict};

/// What a proof comes to, whichever keys, revisions, members and times it is about.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Shown {
    pub guarantee: Option<Guarantee>,
    /// What is wrong, with which request, and in which field of its answer.
    pub kind: [String; 3],
    /// The known bugs that it is one of; none where it is new.
    pub known: Vec<String>,
    /// What the member in the wrong is, where that is known.
    pub role: String,
    /// The last words of a process in its log, without numbers; nothing where it is unknown.
    pub says: String,
}

impl Shown {
    /// Everything that a run showed, each once.
    pub fn of(judgement: &Judgement) -> Vec<Self> {
        let shown = Self::each(judgement).map(|(shown, _)| shown);
        BTreeSet::from_iter(shown).into_iter().collect()
    }

    /// What each proof comes to.
    pub fn each(judgement: &Judgement) -> impl Iterator<Item = (Self, &Finding)> {
        let likely = judgement.known.iter().filter(|known| known.likely);
        let likely: Vec<_> = match judgement.new {
            0 => likely.map(|known| known.issue.clone()).collect(),
            _ => Vec::new(),
        };
        let broken = judgement.checks.iter();
        let broken = broken.filter(|check| check.verdict == Verdict::Violated);
        let proofs = broken.flat_map(|check| {
            let proofs = check.findings.iter();
            proofs.filter_map(|finding| Some((check.guarantee, finding, finding.kind.as_ref()?)))
        });
        proofs.map(move |(guarantee, finding, kind)| {
            let shown = Self {
                guarantee: Some(guarantee),
                kind: [&kind.what, &kind.request, &kind.field].map(Clone::clone),
                known: match &finding.issue {
                    Some(issue) => vec![issue.clone()],
                    None => likely.clone(),
                },
                role: finding.role.clone(),
                says: without_numbers(&finding.says),
            };
            (shown, finding)
        })
    }

    /// Whether this is new: no known bug.
    pub fn is_new(&self) -> bool {
        self.known.is_empty()
    }

    /// Whether both are the same, as far as is known. This is what commands go by that look for something
    /// again: `reproduce`, `shrink` and `bisect`.
    pub fn is(&self, other: &Self) -> bool {
        let compatible =
            |one: &String, two: &String| one == two || one.is_empty() || two.is_empty();
        (self.guarantee, &self.kind) == (other.guarantee, &other.kind)
            && (self.is_new() && other.is_new()
                || self.known.iter().any(|bug| other.known.contains(bug)))
            && compatible(&self.role, &other.role)
            && compatible(&self.says, &other.says)
    }
}

/// Addresses, indexes and lengths differ from run to run.
fn without_numbers(text: &str) -> String {
    let words = text.split_whitespace();
    let words = words.filter(|word| !word.contains(|c: char| c.is_ascii_digit()));
    words.collect::<Vec<_>>().join(" ")
}

/// Notes what the members in the wrong are: voters, learners or newcomers.
pub(super) fn note_roles(run: &Run<'_>, checks: &mut [CheckReport]) {
    let proofs = checks.iter_mut().flat_map(|check| &mut check.findings);
    for finding in proofs.filter(|finding| finding.kind.is_some()) {
        finding.role = role(run, finding).unwrap_or_default().to_owned();
    }
}

fn role(run: &Run<'_>, finding: &Finding) -> Option<&'static str> {
    let until = finding.at.unwrap_or(u64::MAX);
    let mut lists = run
        .recorded
        .observations
        .list
        .iter()
        .filter_map(|record| match record {
            ObservationRecord::Membership { at, members } if *at <= until => Some(members),
            _ => None,
        });
    let (first, last) = (lists.clone().next()?, lists.next_back()?);
    let role = |name: &String| {
        let member = last.iter().find(|member| member.name == *name)?;
        Some(match first.iter().any(|member| member.name == *name) {
            _ if member.learner => "learner",
            true => "voter",
            false => "newcomer",
        })
    };
    let mut roles = finding.odd.iter().map(role);
    let one = roles.next()??;
    roles.all(|role| role == Some(one)).then_some(one)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::{Kind, Known};

    /// A verdict by findings: their kind, role, last words and known bug.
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
        Shown::of(one)[0].is(&Shown::of(other)[0])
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
    fn what_a_bug_of_the_scenario_explains_is_not_new() {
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
