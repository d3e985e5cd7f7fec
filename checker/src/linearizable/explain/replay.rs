//! Explains violations found by replaying the whole order.

use super::super::layout::Conflict;
use super::super::operation::Role;
use super::super::search::{Mismatch, Reason};
use super::branch::describe_wrong_branch;
use super::{Explainer, mark_wrong_key, push_once, what};
use crate::history::{Bytes, EventKind};
use crate::linearizable::operation::Op;
use crate::model::{Difference, DifferenceKind, Refusal, Side, WrongBranch};
use crate::verdict::{Finding, FindingKind, Kind};

fn finding_kind(kind: DifferenceKind) -> FindingKind {
    match kind {
        DifferenceKind::Count => FindingKind::Count,
        DifferenceKind::More => FindingKind::More,
        DifferenceKind::Presence => FindingKind::Presence,
        DifferenceKind::Content => FindingKind::Content,
        DifferenceKind::Order => FindingKind::Order,
        DifferenceKind::Previous => FindingKind::Previous,
        DifferenceKind::Deleted => FindingKind::Deleted,
        DifferenceKind::Refusal => FindingKind::Refusal,
        DifferenceKind::Branch => FindingKind::Branch,
        DifferenceKind::Shape => FindingKind::Shape,
        DifferenceKind::LimitBeforeSort => FindingKind::LimitBeforeSort,
    }
}

impl Explainer<'_, '_> {
    /// Explains a response that etcd could never send.
    pub(in super::super) fn malformed(&self, op: Op, why: &str) -> Finding {
        let title = format!("the response to {} {why}", self.name(op));
        let lines = vec![
            format!("{}.", self.full(op)),
            "This is not a valid response in the etcd API, so it is treated as missing.".to_owned(),
        ];
        let mut finding = self.finding(title, lines, &[op]);
        finding.kind = Some(self.kind(FindingKind::Shape, op, None, None, ""));
        finding
    }

    /// Explains why a compaction, or an error about a compacted or future revision, has no valid position in the order.
    pub(in super::super) fn conflict(&self, conflict: Conflict) -> Finding {
        let (kind, accused) = match conflict {
            Conflict::RealTime { later, .. } => (FindingKind::RealTime, later),
            Conflict::ReadBelowCompaction { read, .. } => (FindingKind::ReadCompacted, read),
            Conflict::CompactionOfFuture { compaction, .. } => {
                (FindingKind::FutureCompaction, compaction)
            }
            Conflict::CompactedTwice { second, .. } => (FindingKind::CompactedTwice, second),
            Conflict::NeverCompacted { error, .. } => (FindingKind::NeverCompacted, error),
        };
        let mut finding = self.describe(conflict);
        finding.kind = Some(self.kind(kind, accused, None, None, ""));
        finding
    }

    fn describe(&self, conflict: Conflict) -> Finding {
        match conflict {
            Conflict::RealTime { earlier, later } => {
                let (first, second) = (self.name(earlier), self.name(later));
                let title = format!("{first} must come before {second}, but was invoked after it");
                let lines = vec![
                    format!("{second} was {}.", self.times(later)),
                    format!("{first} was {}.", self.times(earlier)),
                    self.why_first(earlier, later),
                ];
                self.finding(title, lines, &[later, earlier])
            }
            Conflict::ReadBelowCompaction { read, compaction } => {
                let title = format!("{} read a compacted revision", self.name(read));
                let lines = vec![
                    format!("{} was acknowledged.", self.full(compaction)),
                    format!(
                        "It was acknowledged at a lower revision than {} returned, so it came \
                         first, and the read had to be rejected.",
                        self.full(read)
                    ),
                ];
                self.finding(title, lines, &[compaction, read])
            }
            Conflict::CompactionOfFuture { compaction, header } => {
                let name = self.name(compaction);
                let title = format!("{name} was acknowledged when the store was at {header}");
                let lines = vec![
                    format!("{} was acknowledged.", self.full(compaction)),
                    format!(
                        "At revision {header} it had to fail, because its target was a future revision."
                    ),
                ];
                self.finding(title, lines, &[compaction])
            }
            Conflict::CompactedTwice { first, second } => {
                let title = format!("{} was acknowledged twice", what(self.op(first).request));
                let lines = vec![
                    format!("{} was acknowledged.", self.full(first)),
                    format!("{} was acknowledged too.", self.full(second)),
                    "The second compaction should have been rejected.".to_owned(),
                ];
                self.finding(title, lines, &[first, second])
            }
            Conflict::NeverCompacted { error, revision } => {
                let title = format!(
                    "wrong error: {} was rejected as compacted",
                    self.name(error)
                );
                let lines = vec![
                    format!(
                        "{} returned an error saying that its revision is compacted.",
                        self.full(error)
                    ),
                    format!(
                        "No compaction to revision {revision} or above can have been applied by \
                         then."
                    ),
                ];
                self.finding(title, lines, &[error])
            }
        }
    }

    fn why_first(&self, earlier: Op, later: Op) -> String {
        match (self.op(earlier).role, self.op(later).role) {
            (Role::SawFuture(revision), _) => format!(
                "The error said that revision {revision} is in the future, but it already existed."
            ),
            (_, Role::Compaction(_) | Role::BareCompaction(_)) => {
                "The request read a revision that had already been compacted.".to_owned()
            }
            (_, Role::LocalRead(revision)) => format!(
                "The serializable read returned revision {revision}, which cannot have existed yet."
            ),
            _ => "The operation that was invoked later has the earlier revision.".to_owned(),
        }
    }

    /// Explains why replaying the order on the model failed. `choices` is the number of revisions without an
    /// acknowledged write for which the search had several candidates.
    pub(in super::super) fn mismatch(&self, mismatch: &Mismatch, choices: usize) -> Finding {
        let revision = mismatch.revision;
        // A request without a response was only the search's guess, so its failure proves nothing about it.
        let is_guess = mismatch
            .op
            .is_some_and(|op| self.op(op).response().is_none());
        let (op, why) = if is_guess {
            (&None, &Reason::Unfilled { tried: 1 })
        } else {
            (&mismatch.op, &mismatch.why)
        };
        let mut finding = match (op, why) {
            (Some(op), Reason::Overwrites(shown)) => self.unseen_write(*shown, *op, revision),
            (Some(op), Reason::Answer(difference, _, branch)) => {
                self.wrong_response(*op, revision, difference, branch.as_deref())
            }
            (Some(op), Reason::Refused(refusal)) => self.wrong_success(*op, revision, *refusal),
            (Some(op), Reason::NoEffect) => self.simple(
                *op,
                format!("{} made revision {revision} without changing a key", self.name(*op)),
                format!(
                    "In the state at revision {} it changes nothing, so it must not make a revision.",
                    revision - 1
                ),
            ),
            (Some(op), Reason::OneTooMany { key, before }) => self.simple(
                *op,
                format!("only {} can have made revision {revision}", self.name(*op)),
                format!(
                    "The versions of {key} observed up to revision {before} leave no room \
                     for another put of it."
                ),
            ),
            (Some(op), Reason::Effect) => self.simple(
                *op,
                format!("{} made no revision, though keys were attached", self.name(*op)),
                format!(
                    "At revision {revision} the lease still held keys; their deletion had to make \
                     a revision."
                ),
            ),
            (None, _) | (_, Reason::Unfilled { .. }) => self.unfilled(revision, why),
        };
        let (kind, key, field) = match why {
            Reason::Answer(difference, ..) => {
                let kind = finding_kind(difference.kind);
                (kind, difference.key.as_ref(), difference.field())
            }
            Reason::Overwrites(_) => (FindingKind::LostWrite, None, ""),
            Reason::Refused(_) => (FindingKind::WrongSuccess, None, ""),
            Reason::NoEffect => (FindingKind::NoEffect, None, ""),
            Reason::Effect => (FindingKind::NoRevision, None, ""),
            Reason::OneTooMany { .. } | Reason::Unfilled { .. } => {
                (FindingKind::PhantomRevision, None, "")
            }
        };
        let accused = op.unwrap_or_else(|| self.must_exist(revision).2);
        let wrong = match why {
            Reason::Answer(difference, part, _) => (*part, difference.answered.key_value()),
            _ => (None, None),
        };
        finding.kind = Some(match why {
            // Here `op` is the write that another response lacks, so its request says nothing about the fault.
            Reason::Overwrites(_) => Kind::new(kind),
            _ => self.kind_in(kind, accused, key, wrong, field),
        });
        let stale = match why {
            Reason::Overwrites(shown) => Some(shown.op),
            Reason::Answer(difference, ..) => {
                op.filter(|op| self.lacks_write(*op, revision, difference))
            }
            _ => None,
        };
        let previous = match why {
            Reason::Overwrites(shown) => self.stale_previous(*shown),
            _ => None,
        };
        if let Some(specific) = previous.or_else(|| self.stale_kind(stale?).map(Kind::new)) {
            finding.facts.general_kind = finding.kind.replace(specific);
        }
        if choices > 0 {
            finding.explanation.push(format!(
                "Every other assignment of the writes with unknown result to the revisions without \
                 an acknowledged write fails here or earlier ({choices} revisions had alternatives)."
            ));
        }
        finding
    }

    fn simple(&self, op: Op, title: String, line: String) -> Finding {
        self.finding(title, vec![format!("{}.", self.full(op)), line], &[op])
    }

    fn unfilled(&self, revision: i64, why: &Reason) -> Finding {
        let (title, first, op) = self.must_exist(revision);
        let tried = if let Reason::Unfilled { tried } = why {
            *tried
        } else {
            0
        };
        let line = if tried == 0 {
            format!("No request explains revision {revision}.")
        } else {
            format!(
                "No request explains revision {revision}. Each write without a response, and each lease that \
                 can have expired, would contradict some response."
            )
        };
        let mut finding = self.finding(title, vec![first, line], &[op]);
        push_once(&mut finding.revisions, revision);
        finding
    }

    fn wrong_response(
        &self,
        op: Op,
        revision: i64,
        difference: &Difference,
        branch: Option<&WrongBranch<'_>>,
    ) -> Finding {
        let name = self.name(op);
        let of = difference
            .key
            .as_ref()
            .map_or(String::new(), |key| format!(" of {key}"));
        let Difference {
            kind,
            expected,
            answered,
            ..
        } = difference;
        let title = match kind {
            DifferenceKind::Count => format!("wrong count: {name} counted {answered}"),
            DifferenceKind::Deleted => format!("wrong count of deleted keys: {name}: {answered}"),
            DifferenceKind::More => format!("wrong `more`: {name} says {answered}"),
            DifferenceKind::Presence if *expected == Side::KeyValue(None) => {
                format!("unexpected key: {name} wrongly returned a key-value{of}")
            }
            DifferenceKind::Presence => {
                format!("a key is missing: {name} returned no key-value{of}")
            }
            DifferenceKind::Content => format!("wrong key-value{of}: {name}"),
            DifferenceKind::Order
                if self.stale_kind(op).is_some() && self.lacks_write(op, revision, difference) =>
            {
                format!("a key is missing: {name} returned no key-value{of}")
            }
            DifferenceKind::Order => format!("wrong order: {name}"),
            DifferenceKind::LimitBeforeSort => format!("limit applied before sorting: {name}"),
            DifferenceKind::Previous => format!("wrong previous key-value{of}: {name}"),
            DifferenceKind::Branch if branch.is_some_and(|branch| branch.is_nested) => {
                format!("wrong branch: a transaction within {name} took {answered}")
            }
            DifferenceKind::Branch => format!("wrong branch: {name} took {answered}"),
            DifferenceKind::Refusal => format!("success instead of an error: {name}"),
            DifferenceKind::Shape => format!("wrong kind of response: {name}"),
        };
        let made_it = self.op(op).role == Role::Write(revision);
        let at = if made_it { revision - 1 } else { revision };
        let mut lines = vec![format!(
            "{} is checked at revision {revision}.",
            self.full(op)
        )];
        let mut ops = vec![op];
        if let Some((made, writer)) = difference
            .key
            .as_ref()
            .and_then(|key| self.last_put(key, at))
        {
            lines.push(format!(
                "{} was the last acknowledged put{of} up to that point, at revision {made}.",
                self.full(writer)
            ));
            if writer != op {
                ops.insert(0, writer);
            }
        }
        lines.push(format!("The response is {answered}."));
        lines.push(match branch {
            Some(branch) if *kind == DifferenceKind::Branch => describe_wrong_branch(branch, at),
            _ => describe_expected(difference, at),
        });
        let mut finding = self.finding(title, lines, &ops);
        finding.members = vec![self.op(op).member.to_owned()];
        let lacks = *kind == DifferenceKind::Presence && *expected != Side::KeyValue(None);
        finding.facts.missing = lacks.then_some(EventKind::Put);
        push_once(&mut finding.revisions, revision);
        if let Some(key) = &difference.key {
            mark_wrong_key(&mut finding, key.to_string());
        }
        finding
    }

    fn wrong_success(&self, op: Op, revision: i64, refusal: Refusal) -> Finding {
        let words = refusal.words();
        let title = format!("{} succeeded, but {words}", self.name(op));
        let lines = vec![
            format!("{} succeeded at revision {revision}.", self.full(op)),
            format!("In the state at that point, {words}, so it had to return an error."),
        ];
        self.finding(title, lines, &[op])
    }

    fn last_put(&self, key: &Bytes, revision: i64) -> Option<(i64, Op)> {
        let puts = &self.facts.keys.get(key)?.puts;
        let after = puts.partition_point(|(made, _)| *made <= revision);
        after.checked_sub(1).map(|last| puts[last])
    }
}

fn describe_expected(difference: &Difference, at: i64) -> String {
    let expected = &difference.expected;
    let rule = match difference.kind {
        DifferenceKind::Count | DifferenceKind::Deleted => format!("the count must be {expected}"),
        DifferenceKind::More => format!("`more` must be {expected}"),
        DifferenceKind::Order => format!("the requested order has {expected} in this place"),
        DifferenceKind::Presence if *expected == Side::KeyValue(None) => {
            "the key is absent, or the request does not select it".into()
        }
        _ => return format!("The writes up to revision {at} leave {expected}."),
    };
    format!("After the writes up to revision {at}, {rule}.")
}
