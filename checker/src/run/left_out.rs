//! The responses that the linearizability check excluded, which the other checks must not use as evidence.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use super::Op;
use crate::history::{Bytes, OperationId};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ExcludedPart {
    /// Only the leases that a keys-only range omitted. The rest of the response is checked, and is evidence.
    Leases,
    /// Only the data that a write returned is excluded: previous key-values, and the range results of its transaction.
    /// The write keeps its position in the order and its effect.
    ReturnedData,
    /// A read is excluded for the keys that it returned. Its header and its success are still evidence.
    ReadData,
    /// The whole response is excluded, as if it had never arrived.
    Whole,
}

/// The responses and operations that were excluded from a history so that the rest could be checked.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LeftOut {
    pub(crate) answers: BTreeMap<OperationId, ExcludedPart>,
    /// The lease of each key and mod revision that a keys-only range returned without it.
    pub(crate) leases: BTreeMap<(Bytes, i64), i64>,
    /// The number of write responses that were excluded because their revisions contradict each other.
    pub(crate) writes: usize,
    pub(crate) phantoms: usize,
    pub(crate) from: Option<i64>,
    /// Operations at or after revision [`LeftOut::from`].
    pub(crate) beyond: HashSet<OperationId>,
    /// The time from which responses were not checked, if the check stopped early.
    pub(crate) unchecked_since: Option<u64>,
    /// Revisions that do not identify one write, because the responses of writes contradict each other.
    pub(crate) disputed: BTreeSet<i64>,
}

impl LeftOut {
    pub fn is_empty(&self) -> bool {
        self.answers.is_empty() && self.from.is_none()
    }

    /// The number of responses that were wholly or partly excluded.
    pub fn answers(&self) -> usize {
        self.answers.len()
    }

    /// Whether an operation's response was wholly or partly excluded, apart from leases that it omitted.
    pub fn contains(&self, id: OperationId) -> bool {
        self.answers.get(&id) > Some(&ExcludedPart::Leases)
    }

    /// Whether an operation's success or header revision may be what is wrong with its response.
    pub(crate) fn doubts(&self, id: OperationId) -> bool {
        self.contains(id) && self.answers[&id] != ExcludedPart::ReadData
    }

    /// Whether the key-values that an operation returned were found wrong, or were left unchecked after a violation.
    pub(crate) fn distrusts(&self, op: &Op<'_>) -> bool {
        self.contains(op.id) || self.is_unchecked(op.latest())
    }

    pub(crate) fn is_unchecked(&self, at: u64) -> bool {
        self.unchecked_since.is_some_and(|since| at >= since)
    }

    /// The revision from which nothing was checked, if contradictions made the rest of the history unusable.
    pub fn from(&self) -> Option<i64> {
        self.from
    }
}
