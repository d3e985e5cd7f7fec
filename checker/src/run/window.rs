//! How old the state may be that a request saw.

use hashbrown::HashMap;

use super::{Op, OperationId, Run, Selection};
use crate::history::Request;

/// A request saw every change that completed before `from`, and none that began after `until`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    pub(crate) from: u64,
    pub(crate) until: u64,
    /// The request itself, which does not see its own change.
    pub(crate) request: Option<OperationId>,
    /// A request whose change it also saw.
    pub(crate) applied: Option<OperationId>,
}

impl Window {
    pub(crate) fn between(from: u64, until: u64) -> Self {
        Self {
            from,
            until,
            request: None,
            applied: None,
        }
    }

    /// The window of a decision that is made in the order of the Raft log.
    pub(crate) fn linearizable(op: &Op<'_>) -> Self {
        Self {
            request: Some(op.id),
            ..Self::between(op.call, op.ret.unwrap_or(u64::MAX))
        }
    }
}

/// Bounds the age of each member's local state by the linearizable requests that the same process has served.
#[derive(Debug, Default)]
pub(crate) struct LocalWindows {
    /// Ordered by both `call` and `ret`.
    barriers: HashMap<String, Vec<Barrier>>,
    /// The starts and exits of each member's processes, in order.
    restarts: HashMap<String, Vec<u64>>,
}

/// A response that shows that a member had applied every change that completed before `call`.
#[derive(Debug)]
struct Barrier {
    call: u64,
    ret: u64,
    id: OperationId,
    member_id: Option<u64>,
}

impl LocalWindows {
    pub(crate) fn of(run: &Run<'_>) -> Self {
        let mut windows = Self::default();
        // Others may restart its members, and an endpoint may be a load balancer.
        if run.shares_cluster() {
            return windows;
        }
        for event in run.all_processes() {
            windows
                .restarts
                .entry_ref(event.member.as_str())
                .or_default()
                .push(event.at);
        }
        windows
            .restarts
            .values_mut()
            .for_each(|times| times.sort_unstable());
        for op in run
            .all_ops()
            .filter(|op| op.response().is_some() && is_barrier(op.request))
        {
            let barrier = Barrier {
                call: op.call,
                ret: op.latest(),
                id: op.id,
                member_id: member_id(op),
            };
            windows
                .barriers
                .entry_ref(op.member)
                .or_default()
                .push(barrier);
        }
        for barriers in windows.barriers.values_mut() {
            barriers.sort_by_key(|barrier| barrier.ret);
            barriers.dedup_by(|later, earlier| later.call <= earlier.call);
        }
        windows
    }

    /// Keeps each member's last barrier and, with auth, the barrier before each open watch.
    pub(crate) fn select_precedents(run: &Run<'_>, selection: &mut Selection<'_>) {
        let windows = run.local_windows();
        let members = run.roster().members().into_iter();
        selection.keep(members.filter_map(|member| Some(windows.barriers.get(member)?.last()?.id)));
        if run.auth_was_on() {
            let open = run.watches.iter().filter(|watch| watch.op.ret.is_none());
            selection.keep(open.filter_map(|watch| windows.window(&watch.op).applied));
        }
    }

    /// The window of a decision that a member makes from its local state.
    pub(crate) fn window(&self, op: &Op<'_>) -> Window {
        let barrier = self.last_barrier(op);
        Window {
            from: barrier.map_or(0, |barrier| barrier.call),
            applied: barrier.map(|barrier| barrier.id),
            ..Window::linearizable(op)
        }
    }

    fn last_barrier(&self, op: &Op<'_>) -> Option<&Barrier> {
        let barriers = self.barriers.get(op.member)?;
        let barrier =
            barriers[..barriers.partition_point(|barrier| barrier.ret < op.call)].last()?;
        let is_same_member = member_id(op).is_none_or(|id| Some(id) == barrier.member_id);
        (self.is_same_process(barrier.call, op) && is_same_member).then_some(barrier)
    }

    /// Whether the member that received a request ran without a restart from `since` until it responded.
    pub(crate) fn is_same_process(&self, since: u64, op: &Op<'_>) -> bool {
        let restarts = self.restarts.get(op.member).map_or(&[][..], Vec::as_slice);
        let next = restarts.get(restarts.partition_point(|at| *at < since));
        next.is_none_or(|at| op.ret.is_some_and(|ret| ret < *at))
    }
}

/// Whether a member responds to this request only once it has applied all entries that were committed before.
fn is_barrier(request: &Request) -> bool {
    match request {
        Request::Range(range) => !range.serializable,
        Request::LeaseGrant { .. }
        | Request::LeaseRevoke { .. }
        | Request::Compact { .. }
        | Request::Auth(_)
        | Request::Authenticate { .. } => true,
        _ => request.writes(),
    }
}

fn member_id(op: &Op<'_>) -> Option<u64> {
    Some(op.response()?.header()?.member_id).filter(|id| *id != 0)
}
