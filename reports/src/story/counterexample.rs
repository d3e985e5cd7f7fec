//! Selects the requests that show that a history is not linearizable, if the headline is about another guarantee.
//!
//! A diverged member's clients usually saw such a history, and its two or three requests are the clearest proof. It
//! opens the first screen only if it shows the headline's anomaly: the same bug, on the same member, and not before that
//! member was damaged.

use checker::judge::DefectiveMember;
use checker::verdict::{Finding, Guarantee};

use super::guarantees::violations;
use super::violation::Violation;
use super::{Blame, DatabaseEvidence, Proof, proof};
use crate::recorded::Recorded;

pub(super) struct Counterexample<'a> {
    pub(super) finding: &'a Finding,
    pub(super) proof: Proof,
    /// Whether it shows a known bug that does not explain the headline.
    pub(super) is_unrelated: bool,
    /// Whether it comes before the headline's own proof.
    pub(super) is_first: bool,
}

impl<'a> Counterexample<'a> {
    pub(super) fn of(recorded: &Recorded<'a>, headline: &Violation<'a>) -> Option<Self> {
        // A revocation is itself what fits no order.
        if headline.check.guarantee == Guarantee::Linearizable || headline.revocation.is_some() {
            return None;
        }
        let judgement = recorded.report.judgement;
        let defects = DefectiveMember::all_of(judgement);
        let is_sound = |member: &String| defects.iter().all(|defect| defect.member != *member);
        let mut findings: Vec<_> = violations(judgement, Guarantee::Linearizable)
            .filter(|finding| finding.cited().next().is_some())
            .collect();
        // Of equal ones, the clearest sets the headline's member against a sound one.
        findings.sort_by_key(|finding| {
            (
                finding.issue != headline.finding.issue,
                !finding.observations.is_empty(),
                finding.cited().count(),
                !finding.members.iter().any(is_sound),
            )
        });
        findings
            .into_iter()
            .find_map(|finding| Self::of_finding(recorded, headline, finding))
    }

    /// `None` if the finding would contradict the headline's account.
    fn of_finding(
        recorded: &Recorded<'a>,
        headline: &Violation<'a>,
        finding: &'a Finding,
    ) -> Option<Self> {
        let databases = DatabaseEvidence::default();
        let blame = Blame::of(recorded, Guarantee::Linearizable, finding, &databases);
        let mut proof = proof::of(
            recorded,
            Guarantee::Linearizable,
            finding,
            &blame,
            &databases,
        )?;
        let other_bug = finding
            .issue
            .as_ref()
            .filter(|issue| Some(*issue) != headline.finding.issue.as_ref());
        if let Some(issue) = other_bug {
            proof.lead += &format!(" This is {issue}, which does not explain the headline.");
        } else if !is_about_headline(&proof, headline) {
            return None;
        }
        let is_about_data = matches!(
            headline.check.guarantee,
            Guarantee::Converges | Guarantee::Durable
        );
        Some(Self {
            finding,
            proof,
            is_unrelated: other_bug.is_some(),
            is_first: other_bug.is_none() && is_about_data,
        })
    }
}

fn is_about_headline(proof: &Proof, headline: &Violation<'_>) -> bool {
    let is_blamed = |member: &str| headline.odd.iter().any(|odd| odd == member);
    let has_member = match (
        proof.wrong_response(),
        headline.proof.as_ref().and_then(Proof::wrong_response),
    ) {
        (Some(own), Some(other)) => own.member == other.member,
        _ if headline.odd.is_empty() => true,
        (Some(own), None) => is_blamed(&own.member),
        (None, _) => proof.members().into_iter().any(is_blamed),
    };
    has_member && proof.completed_at() >= headline.damaged_at
}
