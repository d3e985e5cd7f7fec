//! Sorts operations by revision: first the write that produced each revision, then the reads that saw it, by time.
//!
//! A revision of type `usize` is a [`slot`], which counts from the start state.

use super::calls::{Calls, NEVER, is_local};
use super::operation::{Operation, OperationId, Role};
use super::revisions::slot;
use crate::history::Request;

/// The parts of an operation that determine its position in the order.
pub(super) struct OrderedOp {
    pub id: OperationId,
    pub call: u64,
    pub ret: u64,
    pub role: Role,
    /// The [`slot`] of the highest revision that the response proves to exist, or 0.
    proven: usize,
}

impl OrderedOp {
    pub(super) fn of(op: &Operation<'_>, first: i64) -> Self {
        Self {
            id: op.id,
            call: op.call,
            ret: op.ret,
            role: op.role,
            proven: op
                .proves_revision()
                .map_or(0, |revision| slot(revision, first)),
        }
    }
}

/// A step of the order: an operation's index, or a revision that no acknowledged write produced.
#[derive(Clone, Copy)]
pub(super) enum OrderSlot {
    Op(u32),
    Gap,
}

pub(super) struct RevisionOrder {
    pub steps: Vec<OrderSlot>,
    /// Revisions that no acknowledged write produced.
    pub gaps: Vec<usize>,
    /// For each revision, the earliest return of any operation after its write. A write invoked later cannot have
    /// produced it.
    pub deadline: Vec<u64>,
}

/// A place in the order, as (revision, time), for an operation such as a compaction whose response does not fix one.
type Position = (usize, u64);

struct Floating {
    at: Position,
    op: u32,
}

/// Real-time bounds for each revision: the latest invocation among the operations ordered up to its write, and the
/// earliest return among the operations ordered from its write on.
struct TimeBounds {
    called: Vec<u64>,
    returned: Vec<u64>,
}

impl TimeBounds {
    /// The lowest and the highest revision at which real time allows an operation to take effect.
    fn window(&self, op: &OrderedOp) -> (usize, usize) {
        let last = self.called.len() - 2;
        let least = self.returned[1..=last].partition_point(|ret| *ret < op.call);
        let most = self.called[..=last].partition_point(|call| *call <= op.ret);
        (least.clamp(1, last), most.max(2) - 1)
    }
}

impl RevisionOrder {
    /// Sorts the operations by revision. Returns `None` if no order exists, or if finding one needs the exhaustive
    /// search.
    pub(super) fn of(
        ops: &[OrderedOp],
        calls: &Calls<'_>,
        foreign_compactions: bool,
    ) -> Option<Self> {
        let last = ops.iter().map(|op| op.proven).max()?.max(1);
        if last > 2 * ops.len() {
            return None;
        }
        let mut writer = vec![OrderSlot::Gap; last + 1];
        let mut deadline = vec![NEVER; last + 2];
        let mut times = TimeBounds {
            called: vec![0; last + 2],
            returned: vec![NEVER; last + 2],
        };
        let TimeBounds { called, returned } = &mut times;
        let mut floating = Vec::new();
        for (index, op) in (0..).zip(ops) {
            let at = op.proven;
            let mut bound = at;
            match op.role {
                Role::Write(_) => {
                    if at < 2 || !matches!(writer[at], OrderSlot::Gap) {
                        return None;
                    }
                    writer[at] = OrderSlot::Op(index);
                    called[at] = called[at].max(op.call);
                    bound = at - 1;
                }
                Role::Read(_) => called[at + 1] = called[at + 1].max(op.call),
                Role::Revoke(_) => {
                    called[at + 1] = called[at + 1].max(op.call);
                    bound = at - 1;
                }
                Role::Compaction(_) | Role::BareCompaction(_) => floating.push(index),
                // An unrecorded compaction may have caused the error.
                Role::SawCompacted(_) if foreign_compactions => {}
                Role::SawCompacted(_) if is_local(calls.get(op.id)?.request) => {}
                Role::SawCompacted(_) | Role::SawFuture(_) => floating.push(index),
                Role::LocalRead(_) | Role::Renewal(_) => {}
                Role::MaybeWrite | Role::MaybeCompaction(_) | Role::Nothing => {}
            }
            if at > 0 {
                returned[at] = returned[at].min(op.ret);
                deadline[bound] = deadline[bound].min(op.ret);
            }
        }
        for at in 1..called.len() {
            called[at] = called[at].max(called[at - 1]);
        }
        for at in (0..=last).rev() {
            deadline[at] = deadline[at].min(deadline[at + 1]);
            returned[at] = returned[at].min(returned[at + 1]);
        }
        // A real-time inversion cannot be fixed by any way of filling the gaps.
        let inverted = |op: &OrderedOp| match op.role {
            Role::Read(_) => returned[op.proven + 1] < op.call,
            Role::Write(_) => deadline[op.proven] < op.call,
            _ => false,
        };
        if ops.iter().any(inverted) {
            return None;
        }
        let floating = place_floating(ops, calls, &floating, &times)?;
        let is_gap = |revision: &usize| matches!(writer[*revision], OrderSlot::Gap);
        Some(Self {
            steps: sequence(ops, &writer, &floating),
            gaps: (2..=last).filter(is_gap).collect(),
            deadline,
        })
    }
}

/// Assigns a position to each operation without a revision: compactions, and errors about compacted or future
/// revisions. Each goes as early as real time allows, with a compaction after the reads that it would have made fail,
/// and an error after the compaction that caused it.
fn place_floating(
    ops: &[OrderedOp],
    calls: &Calls<'_>,
    floating: &[u32],
    times: &TimeBounds,
) -> Option<Vec<Floating>> {
    let first = calls.start.revision;
    let mut placed = Vec::with_capacity(floating.len());
    let (mut compactions, mut errors) = (Vec::new(), Vec::new());
    for index in floating {
        let op = &ops[*index as usize];
        let (least, most) = times.window(op);
        match (op.role, calls.get(op.id)?.request) {
            (Role::Compaction(_), Request::Compact { revision, .. }) => {
                compactions.push((*revision, *index, most.min(op.proven)));
            }
            (Role::BareCompaction(_), Request::Compact { revision, .. }) => {
                compactions.push((*revision, *index, most));
            }
            (Role::SawCompacted(revision), _) => errors.push((revision, *index, most)),
            // The store must not have reached the revision that the error calls future.
            (Role::SawFuture(revision), _) if slot(revision, first) > least => {
                placed.push(Floating {
                    at: (least, op.call),
                    op: *index,
                })
            }
            _ => return None,
        }
    }
    if compactions.is_empty() && errors.is_empty() {
        return Some(placed);
    }
    // An error that no acknowledged compaction explains must come from an indeterminate compaction.
    for (revision, _, most) in &errors {
        let covers = |to: i64, index: u32| {
            let least = times.window(&ops[index as usize]).0;
            to >= *revision && least.max(slot(to, first)) <= *most
        };
        if !compactions.iter().any(|(to, index, _)| covers(*to, *index)) {
            let unknown = (0..).zip(ops).filter_map(|(index, op)| match op.role {
                Role::MaybeCompaction(to) if covers(to, index) => Some((to, index, usize::MAX)),
                _ => None,
            });
            compactions.extend(unknown.min());
        }
    }
    compactions.sort_unstable();
    let pinned = pinned(calls);
    let mut before: Position = (1, 0);
    let mut causes = Vec::with_capacity(compactions.len());
    for (to, index, most) in compactions {
        let op = &ops[index as usize];
        let made = (slot(to, first), 0);
        // Reads of revisions that the compaction discards must precede it.
        let pins = pinned.partition_point(|(pin, _)| *pin < to);
        let last_pinned = pins.checked_sub(1).map_or((0, 0), |at| pinned[at].1);
        before = before
            .max(made)
            .max((times.window(op).0, 0))
            .max(last_pinned);
        before.1 = before.1.max(op.call);
        if before.0 > most {
            return None;
        }
        placed.push(Floating {
            at: before,
            op: index,
        });
        causes.push((to, before));
    }
    for (revision, index, _) in errors {
        let op = &ops[index as usize];
        let compacted = causes.partition_point(|(to, _)| *to < revision);
        let at = (times.window(op).0, op.call).max(causes.get(compacted)?.1);
        placed.push(Floating { at, op: index });
    }
    Some(placed)
}

/// Lists the revisions that linearizable ranges explicitly read at, ascending. Each comes with the position of the last
/// read at that revision or below: a compaction above the revision must come after that position.
fn pinned(calls: &Calls<'_>) -> Vec<(i64, Position)> {
    let mut pinned = Vec::new();
    for call in calls.aside() {
        let (op, _) = Operation::of(&call);
        let place = match op.role {
            Role::Read(revision) => (slot(revision, calls.start.revision), op.call),
            Role::Write(revision) => (slot(revision, calls.start.revision), 0),
            _ => continue,
        };
        op.each_pinned(|range, _| pinned.push((range.revision, place)));
    }
    pinned.sort_unstable();
    let mut last = (0, 0);
    for (_, place) in &mut pinned {
        last = last.max(*place);
        *place = last;
    }
    pinned
}

/// Builds the order: for each revision its write, then the other operations by time. Any time between an operation's
/// invocation and return preserves the real-time order.
fn sequence(ops: &[OrderedOp], writer: &[OrderSlot], floating: &[Floating]) -> Vec<OrderSlot> {
    let read = |op: &OrderedOp| matches!(op.role, Role::Read(_) | Role::Revoke(_));
    let reads = || (0..).zip(ops).filter(|(_, op)| read(op));
    let reads = || reads().map(|(index, op)| ((op.proven, op.call), index));
    let floating = || floating.iter().map(|floating| (floating.at, floating.op));
    // The index at which each revision's steps begin.
    let mut next = vec![0; writer.len() + 1];
    for ((revision, _), _) in reads().chain(floating()) {
        next[revision + 1] += 1;
    }
    for revision in 2..writer.len() {
        next[revision + 1] += next[revision] + 1;
    }
    let mut steps = vec![(0, OrderSlot::Gap); next[writer.len()]];
    for (revision, place) in writer.iter().enumerate().skip(2) {
        steps[next[revision]].1 = *place;
        next[revision] += 1;
    }
    for ((revision, moment), index) in reads().chain(floating()) {
        let slot = &mut next[revision];
        steps[*slot] = (moment, OrderSlot::Op(index));
        *slot += 1;
    }
    let mut start = 0;
    for (revision, end) in next[..writer.len()].iter().enumerate().skip(1) {
        // The write stays first within its revision.
        let after = start + usize::from(revision > 1);
        steps[after..*end].sort_by_key(|(moment, _)| *moment);
        start = *end;
    }
    steps.into_iter().map(|(_, place)| place).collect()
}
