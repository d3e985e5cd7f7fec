//! Indexes a history by revision: the write that produced each revision, its time bounds, and the gaps.

use super::calls::NEVER;
use super::operation::{Op, Operations, Role};

/// An index of the history's revisions, from `first` to `last`. Its vectors are indexed by [`Revisions::slot`].
pub(super) struct Revisions {
    /// The revision of the start state.
    pub first: i64,
    /// The last revision to check, normally the highest that any response shows. If the history has too few writes to
    /// produce that many revisions, this is the first revision that the writes cannot account for.
    pub last: i64,
    /// The acknowledged write that produced each revision; the one with the lowest ID if several claim it.
    pub writer: Vec<Option<Op>>,
    /// For each revision, the time by which its write must have been invoked: the earliest return of any operation that
    /// is ordered after that write.
    pub deadline: Vec<u64>,
    /// For each revision, the earliest return of its write or of any operation after that write.
    pub deadline_with: Vec<u64>,
    /// For each revision, the latest invocation time of any operation that is ordered before that revision's write.
    pub started: Vec<u64>,
    /// Acknowledged revocations with their revisions, sorted.
    pub revokes: Vec<(i64, Op)>,
    /// Writes that share a revision, as (revision, first write, other write).
    pub duplicates: Vec<(i64, Op, Op)>,
}

impl Revisions {
    pub(super) fn of(operations: &Operations) -> Self {
        let all = &operations.all;
        let start = operations.start;
        let first = start.revision;
        let proven = all
            .iter()
            .filter_map(|op| op.proves_revision())
            .max()
            .unwrap_or(first)
            .max(first);
        let fillers = all
            .iter()
            .filter(|op| may_change(op.role, op.request))
            .count()
            + start.leases.len()
            + start.dropped.count;
        let last =
            proven.min(first.saturating_add(fillers as i64 + operations.spare_revisions + 1));
        let size = slot(last, first) + 1;

        let mut writer = vec![None; size];
        let mut writes = Vec::new();
        let mut revokes = Vec::new();
        let mut deadline = vec![NEVER; size];
        let mut deadline_with = vec![NEVER; size];
        let mut started = vec![0; size];
        for (index, op) in all.iter().enumerate() {
            let Some(proven) = op.proves_revision() else {
                continue;
            };
            let at = slot(proven.min(last), first);
            match op.role {
                Role::Write(r) => {
                    writes.push((r, index));
                    if r > first && r <= last {
                        writer[at].get_or_insert(index);
                    }
                }
                Role::Revoke(r) => revokes.push((r, index)),
                _ => {}
            }
            // A write, or a revocation that may be a write, bounds only earlier revisions.
            let made_it =
                at > 1 && matches!(op.role, Role::Write(r) | Role::Revoke(r) if r <= last);
            let bounded = if made_it { at - 1 } else { at };
            deadline[bounded] = deadline[bounded].min(op.ret);
            deadline_with[at] = deadline_with[at].min(op.ret);
            if op.order_revision().is_some() && at + 1 < size {
                started[at + 1] = started[at + 1].max(op.call);
            }
        }
        for at in (1..size.saturating_sub(1)).rev() {
            deadline[at] = deadline[at].min(deadline[at + 1]);
            deadline_with[at] = deadline_with[at].min(deadline_with[at + 1]);
        }
        for at in 1..size {
            started[at] = started[at].max(started[at - 1]);
        }
        revokes.sort_unstable();
        writes.sort_unstable();
        let mut duplicates = Vec::new();
        for same in writes.chunk_by(|a, b| a.0 == b.0) {
            let (revision, first) = same[0];
            duplicates.extend(same[1..].iter().map(|(_, other)| (revision, first, *other)));
        }
        Self {
            first,
            last,
            writer,
            deadline,
            deadline_with,
            started,
            revokes,
            duplicates,
        }
    }

    /// The earliest return of any operation at a revision above `revision`.
    pub(super) fn before_next_write(&self, revision: i64) -> u64 {
        let next = slot(revision + 1, self.first);
        self.deadline_with.get(next).copied().unwrap_or(NEVER)
    }

    pub(super) fn revokes_at(&self, revision: i64) -> &[(i64, Op)] {
        let start = self.revokes.partition_point(|(r, _)| *r < revision);
        let end = self.revokes.partition_point(|(r, _)| *r <= revision);
        &self.revokes[start..end]
    }

    pub(super) fn gaps(&self) -> impl Iterator<Item = i64> {
        (self.first + 1..=self.last).filter(|revision| self.is_gap(*revision))
    }

    /// Whether a revision after the start state has no acknowledged write.
    pub(super) fn is_gap(&self, revision: i64) -> bool {
        revision > self.first && revision <= self.last && self.writer[self.slot(revision)].is_none()
    }

    /// Converts a revision, clamped to `first..=last`, to an index.
    pub(super) fn slot(&self, revision: i64) -> usize {
        slot(revision.min(self.last), self.first)
    }
}

/// Converts a revision to an index: 1 for the start revision `first` and all earlier ones.
pub(super) fn slot(revision: i64, first: i64) -> usize {
    usize::try_from(revision.max(first) - first + 1).unwrap_or(usize::MAX)
}

/// Whether an operation may have produced a revision, directly or (for a grant) through its lease's expiry.
fn may_change(role: Role, request: &crate::history::Request) -> bool {
    matches!(role, Role::Write(_) | Role::Revoke(_) | Role::MaybeWrite)
        || matches!(request, crate::history::Request::LeaseGrant { .. }) && role != Role::Nothing
}
