//! Puts operations in the order of their revisions: the write that made each, then what saw it, by time.

use super::calls::{Calls, NEVER, is_local};
use super::operation::{Operation, OperationId, Role};
use crate::history::Request;

/// An operation, as far as its place goes.
pub(super) struct Placed {
    pub id: OperationId,
    pub call: u64,
    pub ret: u64,
    pub role: Role,
    /// The highest revision that it proves, or 0.
    proven: usize,
}

impl Placed {
    pub(super) fn of(op: &Operation<'_>) -> Self {
        let proven = op.proves_revision().unwrap_or(0);
        Self {
            id: op.id,
            call: op.call,
            ret: op.ret,
            role: op.role,
            proven: usize::try_from(proven).unwrap_or(usize::MAX),
        }
    }
}

/// A step of the order: an operation, by its place among all, or a revision that no acknowledged write made.
#[derive(Clone, Copy)]
pub(super) enum Place {
    Op(u32),
    Gap,
}

pub(super) struct Places {
    pub steps: Vec<Place>,
    /// Revisions that no acknowledged write made.
    pub gaps: Vec<usize>,
    /// By revision, the earliest return of everything after its write: what is called later cannot have made it.
    pub deadline: Vec<u64>,
}

/// A place for an operation that does not say its revision: after the write of a revision, and there its moment.
type Moment = (usize, u64);

struct Floating {
    at: Moment,
    op: u32,
}

/// By revision: the latest call up to its write, and the earliest return from its write on.
struct Times {
    called: Vec<u64>,
    returned: Vec<u64>,
}

impl Times {
    /// After the write of which revisions an operation can come, at least and at most.
    fn window(&self, op: &Placed) -> (usize, usize) {
        let last = self.called.len() - 2;
        let least = self.returned[1..=last].partition_point(|ret| *ret < op.call);
        let most = self.called[..=last].partition_point(|call| *call <= op.ret);
        (least.clamp(1, last), most.max(2) - 1)
    }
}

impl Places {
    /// None where no order is possible, or none is found without a search.
    pub(super) fn of(ops: &[Placed], calls: &Calls<'_>, foreign_compactions: bool) -> Option<Self> {
        let last = ops.iter().map(|op| op.proven).max()?.max(1);
        if last > 2 * ops.len() {
            return None;
        }
        let mut writer = vec![Place::Gap; last + 1];
        let mut deadline = vec![NEVER; last + 2];
        let mut times = Times {
            called: vec![0; last + 2],
            returned: vec![NEVER; last + 2],
        };
        let Times { called, returned } = &mut times;
        let mut floating = Vec::new();
        for (index, op) in (0..).zip(ops) {
            let at = op.proven;
            let mut bound = at;
            match op.role {
                Role::Write(_) => {
                    if at < 2 || !matches!(writer[at], Place::Gap) {
                        return None;
                    }
                    writer[at] = Place::Op(index);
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
                Role::Maybe | Role::MaybeCompaction(_) | Role::Nothing => {}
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
        // What no order can fix need not be tried.
        let inverted = |op: &Placed| match op.role {
            Role::Read(_) => returned[op.proven + 1] < op.call,
            Role::Write(_) => deadline[op.proven] < op.call,
            _ => false,
        };
        if ops.iter().any(inverted) {
            return None;
        }
        let floating = float(ops, calls, &floating, &times)?;
        let is_gap = |revision: &usize| matches!(writer[*revision], Place::Gap);
        Some(Self {
            steps: sequence(ops, &writer, &floating),
            gaps: (2..=last).filter(is_gap).collect(),
            deadline,
        })
    }
}

/// Finds a revision for each operation that does not say one: compactions, and errors that report compacted or
/// future revisions. Between what had returned before it was called and what was called after it had returned, each
/// comes as early as it can: a compaction after what it would have kept from succeeding, errors after their
/// compaction.
fn float(
    ops: &[Placed],
    calls: &Calls<'_>,
    floating: &[u32],
    times: &Times,
) -> Option<Vec<Floating>> {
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
            // The store must not have come to the revision that is in the future.
            (Role::SawFuture(revision), _) if revision > least as i64 => placed.push(Floating {
                at: (least, op.call),
                op: *index,
            }),
            _ => return None,
        }
    }
    if compactions.is_empty() && errors.is_empty() {
        return Some(placed);
    }
    // An error that no known compaction can have caused had one with unknown result.
    for (revision, _, most) in &errors {
        let covers = |to: i64, index: u32| {
            let least = times.window(&ops[index as usize]).0 as i64;
            to >= *revision && least.max(to) <= *most as i64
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
    let mut before: Moment = (1, 0);
    let mut causes = Vec::with_capacity(compactions.len());
    for (to, index, most) in compactions {
        let op = &ops[index as usize];
        let made = (usize::try_from(to).ok()?, 0);
        // Ranges pinned to what it discards come first.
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

/// For each pin of a range that has a place in the order, ascending: the last such place up to it.
fn pinned(calls: &Calls<'_>) -> Vec<(i64, Moment)> {
    let mut pinned = Vec::new();
    for call in calls.aside() {
        let (op, _) = Operation::of(&call);
        let place = match op.role {
            Role::Read(revision) => (revision as usize, op.call),
            Role::Write(revision) => (revision as usize, 0),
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

/// Everything in order: at each revision its write, then the rest by time. Any moment between call and return keeps
/// the order of what did not overlap.
fn sequence(ops: &[Placed], writer: &[Place], floating: &[Floating]) -> Vec<Place> {
    let read = |op: &Placed| matches!(op.role, Role::Read(_) | Role::Revoke(_));
    let reads = || (0..).zip(ops).filter(|(_, op)| read(op));
    let reads = || reads().map(|(index, op)| ((op.proven, op.call), index));
    let floating = || floating.iter().map(|floating| (floating.at, floating.op));
    // Where the steps of each revision begin.
    let mut next = vec![0; writer.len() + 1];
    for ((revision, _), _) in reads().chain(floating()) {
        next[revision + 1] += 1;
    }
    for revision in 2..writer.len() {
        next[revision + 1] += next[revision] + 1;
    }
    let mut steps = vec![(0, Place::Gap); next[writer.len()]];
    for (revision, place) in writer.iter().enumerate().skip(2) {
        steps[next[revision]].1 = *place;
        next[revision] += 1;
    }
    for ((revision, moment), index) in reads().chain(floating()) {
        let slot = &mut next[revision];
        steps[*slot] = (moment, Place::Op(index));
        *slot += 1;
    }
    let mut start = 0;
    for (revision, end) in next[..writer.len()].iter().enumerate().skip(1) {
        // The write keeps its place before all others.
        let after = start + usize::from(revision > 1);
        steps[after..*end].sort_by_key(|(moment, _)| *moment);
        start = *end;
    }
    steps.into_iter().map(|(_, place)| place).collect()
}
