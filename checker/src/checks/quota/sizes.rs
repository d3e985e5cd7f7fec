//! Tells from Status responses when a member was over its quota.

use std::collections::HashMap;

use super::OutOfSpaceProof;
use crate::history::{MaintenanceRequest, Request, Response};
use crate::run::{Op, OptionalRule, Run};

/// The members' database sizes over time, used to tell when a member was over its quota.
#[derive(Default)]
pub(super) struct Sizes<'a> {
    /// The quota of each member in `by_member`.
    quotas: HashMap<&'a str, i64>,
    /// Each member's Status responses and database sizes, in order of time.
    by_member: HashMap<&'a str, Vec<(&'a Op<'a>, i64)>>,
    /// The time spans in which each member's database can have shrunk.
    smaller: HashMap<&'a str, Vec<(u64, u64)>>,
}

impl<'a> Sizes<'a> {
    /// Collects the database sizes of the members that reached the quota.
    pub(super) fn of(run: &'a Run<'a>) -> Self {
        if !run.applies(OptionalRule::QuotaSize) {
            return Self::default();
        }
        if run.about.quota.is_none() && run.flag_sets().all(|flags| flags.quota().is_none()) {
            return Self::default();
        }
        let mut sizes = Self::default();
        // Of earlier segments, only a defragmentation that is still pending matters.
        for op in run
            .all_ops()
            .filter(|op| op.response().is_none() || !run.was_judged(op))
        {
            match (op.request, op.response()) {
                (_, Some(Response::Status(status))) => {
                    let by_member = sizes.by_member.entry(op.member).or_default();
                    by_member.push((op, status.db_size));
                }
                (Request::Maintenance(MaintenanceRequest::Defragment), _) => {
                    let smaller = sizes.smaller.entry(op.member).or_default();
                    smaller.push((op.call, op.latest()));
                }
                _ => {}
            }
        }
        for process in run.processes() {
            let smaller = sizes.smaller.entry(&process.member).or_default();
            smaller.push((process.at, process.at));
        }
        sizes.by_member.retain(|member, statuses| {
            let Some(quota) = run.quota_of(member) else {
                return false;
            };
            sizes.quotas.insert(member, quota);
            statuses.iter().any(|(_, size)| *size >= quota)
        });
        for by_member in sizes.by_member.values_mut() {
            by_member.sort_by_key(|(op, _)| op.latest());
        }
        sizes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_member.is_empty()
    }

    /// Evidence that a member's database was over the quota throughout a request: Status reported it over the quota
    /// both before and after the request, and nothing shrank it in between.
    pub(super) fn during(&self, op: &Op<'_>) -> Option<OutOfSpaceProof<'a>> {
        let by_member = self.by_member.get(op.member)?;
        let quota = *self.quotas.get(op.member)?;
        let answered = op.ret?;
        let (before, after) =
            by_member.split_at(by_member.partition_point(|(status, _)| status.latest() < op.call));
        let (shown, size) = before.last()?;
        let (next, then) = after.iter().find(|(status, _)| status.call > answered)?;
        let mut smaller = self.smaller.get(op.member).into_iter().flatten();
        let whole = !smaller.any(|(from, to)| *from <= next.latest() && *to >= shown.call);
        (whole && (*size).min(*then) >= quota).then_some(OutOfSpaceProof::Size(shown, *size, quota))
    }
}
