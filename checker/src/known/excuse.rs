//! Decides whether an [`Excuse`] covers a violation.

use super::members::{self, Names};
use crate::history::Request;
use crate::run::Run;
pub(crate) use crate::run::{Excuse, Part};
use crate::verdict::{Finding, Guarantee};

/// What became of a violation when the run was judged without its damaged members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejudged {
    Remains,
    Gone,
    /// It does not follow from responses, or no check of this crate found it. Only its members and its time can tell.
    Impossible,
}

/// A finding that violates a guarantee.
pub(crate) struct Violation<'f> {
    pub(crate) guarantee: Guarantee,
    pub(crate) finding: &'f Finding,
    pub(crate) rejudged: Rejudged,
    /// The groups of members whose wrong state would explain the finding. Any one group suffices.
    suspects: Vec<Names>,
    /// When the proof was complete. A message about a write becomes wrong only when the write is lost.
    proven_at: u64,
    /// The member and the send time of each cited request whose response depends on that member's data.
    responses: Vec<(Names, u64)>,
}

impl<'f> Violation<'f> {
    pub(crate) fn new(
        run: &Run<'_>,
        guarantee: Guarantee,
        finding: &'f Finding,
        rejudged: Rejudged,
    ) -> Self {
        let mut suspects = members::suspects(run, finding);
        suspects.extend(members::indirect_suspects(run, guarantee, finding));
        let cited = finding.cited().filter_map(|id| run.op(id));
        let responses =
            cited.filter(|op| op.response().is_some() && !matches!(op.request, Request::Watch(_)));
        // A finding without a time is about the final state.
        let proven_at = responses
            .filter_map(|op| op.ret)
            .fold(finding.at.unwrap_or(u64::MAX), u64::max);
        Self {
            guarantee,
            finding,
            rejudged,
            suspects,
            proven_at,
            responses: run
                .responses_from_data(finding)
                .map(|op| (Names::from([op.member.to_owned()]), op.call))
                .collect(),
        }
    }
}

impl<Cause> Excuse<Cause> {
    pub(crate) fn covers(&self, violation: &Violation<'_>) -> bool {
        // A response that was wrong while the cause lasted may be contradicted only later.
        let was_affected =
            |(member, at): &(Names, u64)| self.lasts_at(*at) && self.members.include(member);
        (self.lasts_at(violation.proven_at) || violation.responses.iter().any(was_affected))
            && violation
                .suspects
                .iter()
                .any(|group| self.members.include(group))
            && self
                .part
                .is_observed_by(violation.guarantee, violation.finding)
    }
}

impl Part {
    fn is_observed_by(&self, guarantee: Guarantee, finding: &Finding) -> bool {
        match self {
            Self::Assumed(assumption) => guarantee.assumes(*assumption, finding),
            Self::Guarantees(guarantees) => guarantees.contains(&guarantee),
            Self::Kinds(kinds) => finding
                .finding_kind()
                .is_some_and(|kind| kinds.contains(&kind)),
        }
    }
}
