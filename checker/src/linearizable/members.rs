//! Finds a member whose revisions diverge from the other members', and by how much.

use super::operation::{Operation, Operations, Role};
use crate::history::words::timestamp;

/// A member whose revisions are offset from those of all other members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RevisionOffset {
    pub member: String,
    /// When the first response that proves the offset arrived, in nanoseconds.
    pub since: u64,
    /// The lower bound of the offset, in revisions; negative if the member is behind. The next field is the upper
    /// bound.
    pub least: i64,
    pub most: i64,
    /// The number of the member's responses whose revision shows the offset.
    pub responses: usize,
}

/// The minimum number of responses needed to report that a member's revisions are offset from the others'.
const RESPONSES_MIN: usize = 3;

impl RevisionOffset {
    pub(super) fn sentence(&self) -> String {
        format!(
            "Every response of {} from {} on ({} of them) is {} {} those of the other members.",
            self.member,
            timestamp(self.since),
            self.responses,
            self.revisions(),
            if self.least > 0 { "ahead of" } else { "behind" },
        )
    }

    fn revisions(&self) -> String {
        let (a, b) = (self.least.abs(), self.most.abs());
        match (a.min(b), a.max(b)) {
            (1, 1) => "1 revision".to_owned(),
            (least, most) if least == most => format!("{least} revisions"),
            (least, most) => format!("{least} to {most} revisions"),
        }
    }
}

/// Looks for a revision offset in one of `suspects`, the members involved in every contradiction.
pub(super) fn shift(operations: &Operations, suspects: &[String]) -> Option<RevisionOffset> {
    let shifts = suspects
        .iter()
        .filter_map(|member| shift_of(operations, member));
    // If two members differ, report the one that is ahead: it holds data that the other lacks.
    shifts.max_by_key(|shift| (shift.least > 0, shift.responses))
}

fn shift_of(operations: &Operations, member: &str) -> Option<RevisionOffset> {
    let ordered = |op: &&Operation| matches!(op.role, Role::Write(_) | Role::Read(_));
    let of = |op: &Operation| op.order_revision().expect("a write or a read");
    let (mut own, others): (Vec<&Operation>, Vec<&Operation>) = operations
        .all
        .iter()
        .filter(ordered)
        .partition(|op| op.member == member);
    own.sort_by_key(|op| op.ret);
    let mut returned: Vec<(u64, i64)> = others.iter().map(|op| (op.ret, of(op))).collect();
    // The input is nearly sorted, which a stable sort exploits.
    returned.sort();
    for i in 1..returned.len() {
        returned[i].1 = returned[i].1.max(returned[i - 1].1);
    }
    // Before a write, the store is at least one revision lower.
    let below = |op: &Operation| of(op) - i64::from(matches!(op.role, Role::Write(_)));
    let mut called: Vec<(u64, i64)> = others.iter().map(|op| (op.call, below(op))).collect();
    called.sort();
    for i in (1..called.len()).rev() {
        called[i - 1].1 = called[i - 1].1.min(called[i].1);
    }

    let (mut least, mut most) = (i64::MIN, i64::MAX);
    let mut first_proof = None;
    for (later, op) in own.iter().rev().enumerate() {
        let before = returned
            .partition_point(|(ret, _)| *ret < op.call)
            .checked_sub(1);
        let after = called.get(called.partition_point(|(call, _)| *call <= op.ret));
        let at_least = after.map_or(i64::MIN, |(_, revision)| of(op) - revision);
        let at_most = before.map_or(i64::MAX, |i| below(op) - returned[i].1);
        if at_least.max(least) > at_most.min(most) {
            break;
        }
        (least, most) = (least.max(at_least), most.min(at_most));
        // With concurrent writes, a correct response fits a small offset too.
        if at_least > 0 || at_most < 0 {
            first_proof = Some((op.ret, later + 1));
        }
    }
    let bounded = least > 0 && most < i64::MAX || most < 0 && least > i64::MIN;
    let (since, responses) =
        first_proof.filter(|(_, responses)| bounded && *responses >= RESPONSES_MIN)?;
    Some(RevisionOffset {
        member: member.to_owned(),
        since,
        least,
        most,
        responses,
    })
}
