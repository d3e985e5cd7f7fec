//! The leader that a member knew during a request.

use hashbrown::HashMap;

use crate::history::{Response, StatusResponse};
use crate::run::{Op, Run};

/// Each member's Status responses, in order of time.
pub(crate) struct Leaders<'a>(HashMap<&'a str, Vec<(&'a Op<'a>, &'a StatusResponse)>>);

impl<'a> Leaders<'a> {
    pub(crate) fn of(run: &'a Run<'a>) -> Self {
        let mut statuses: HashMap<_, Vec<_>> = HashMap::new();
        for op in &run.ops {
            if let Some(Response::Status(status)) = op.response() {
                statuses.entry(op.member).or_default().push((op, &**status));
            }
        }
        statuses
            .values_mut()
            .for_each(|statuses| statuses.sort_by_key(|(op, _)| op.ret));
        Self(statuses)
    }

    /// The ID of the member that received a request, and its leader, if the leader was the same throughout.
    ///
    /// Status reports the term of the last applied entry, which lags behind an election. The term therefore counts as
    /// unchanged only if the member later applied an entry of that term that had not been committed before.
    pub(crate) fn during(&self, op: &Op<'_>) -> Option<(u64, u64)> {
        let (statuses, ret) = (self.0.get(op.member)?, op.ret?);
        let (before, after) =
            statuses.split_at(statuses.partition_point(|(status, _)| status.latest() < op.call));
        let (_, first) = before.last()?;
        let view = |status: &StatusResponse| {
            (
                status.header.member_id,
                status.leader,
                status.header.raft_term,
            )
        };
        let unchanged = after
            .iter()
            .take_while(|(_, status)| view(status) == view(first));
        let mut later = unchanged.filter(|(status, _)| status.call > ret);
        let committed = later.next()?.1.raft_index;
        let has_advanced = later.any(|(_, status)| status.raft_applied_index > committed);
        (has_advanced && first.leader != 0).then_some((first.header.member_id, first.leader))
    }

    /// Whether the member that received a request was certainly the leader throughout.
    pub(crate) fn is_leader(&self, op: &Op<'_>) -> bool {
        self.during(op)
            .is_some_and(|(member, leader)| member == leader)
    }
}
