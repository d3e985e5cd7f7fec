//! The one form of every reason for which a violation is not reported as new.
//!
//! A known bug, injected damage or another violation makes one part of the state wrong, on some members, from some time on.
//! An [`Excuse`] states all of these, has no defaults, and covers nothing else.

use super::members::{self, Members, Names};
use crate::history::Request;
use crate::run::Run;
use crate::verdict::{Assumption, Finding, FindingKind, Guarantee};

#[derive(Clone, Debug)]
pub(crate) struct Excuse<Cause> {
    pub(crate) cause: Cause,
    pub(crate) members: Members,
    pub(crate) since: u64,
    /// When the cause was undone, if it was.
    pub(crate) until: Option<u64>,
    pub(crate) part: Part,
}

/// The part of the state that a cause makes wrong, defined by the rules that observe it.
#[derive(Clone, Debug)]
pub(crate) enum Part {
    /// The rules that rest on this assumption.
    Assumed(Assumption),
    /// The rules that report these kinds of finding.
    Kinds(Vec<FindingKind>),
    /// All rules of these guarantees.
    Guarantees(Vec<Guarantee>),
}

/// A finding that violates a guarantee.
pub(crate) struct Violation<'f> {
    pub(crate) guarantee: Guarantee,
    pub(crate) finding: &'f Finding,
    /// The groups of members whose wrong state would explain the finding. Any one group suffices.
    suspects: Vec<Names>,
    /// When the proof was complete. A message about a write becomes wrong only when the write is lost.
    proven_at: u64,
}

impl<'f> Violation<'f> {
    pub(crate) fn new(run: &Run<'_>, guarantee: Guarantee, finding: &'f Finding) -> Self {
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
            suspects,
            proven_at,
        }
    }
}

impl<Cause> Excuse<Cause> {
    pub(crate) fn covers(&self, violation: &Violation<'_>) -> bool {
        let at = violation.proven_at;
        at >= self.since
            && self.until.is_none_or(|until| at < until)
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
