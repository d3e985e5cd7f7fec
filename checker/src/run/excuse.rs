//! The one form of every reason for which something wrong is not reported as a new violation.
//!
//! A known bug, an injected fault or another violation affects one part of the state, on some members, for some time.
//! An [`Excuse`] states all of these, has no defaults, and covers nothing else.

use std::collections::BTreeSet;

use crate::verdict::{Assumption, FindingKind, Guarantee};

#[derive(Clone, Debug)]
pub(crate) struct Excuse<Cause> {
    pub(crate) cause: Cause,
    pub(crate) members: Members,
    pub(crate) since: u64,
    /// When the cause was undone, if it was.
    pub(crate) until: Option<u64>,
    pub(crate) part: Part,
}

pub(crate) type Names = BTreeSet<String>;

#[derive(Clone, Debug)]
pub(crate) enum Members {
    All,
    Only(Names),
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

impl Members {
    pub(crate) fn one(member: &str) -> Self {
        Self::Only(Names::from([member.to_owned()]))
    }
}

impl<Cause> Excuse<Cause> {
    pub(crate) fn lasts_at(&self, at: u64) -> bool {
        at >= self.since && self.until.is_none_or(|until| at < until)
    }

    /// Whether the excuse names this kind of finding, and extends to the member.
    pub(crate) fn is_for(&self, member: &str, kind: FindingKind) -> bool {
        let has_member = match &self.members {
            Members::All => true,
            Members::Only(names) => names.contains(member),
        };
        has_member && matches!(&self.part, Part::Kinds(kinds) if kinds.contains(&kind))
    }
}
