//! Builds a total order of all operations: first the chain of revisions, then the operations without an exact revision
//! (compactions, and errors about compacted or future revisions), each at its earliest possible position.
//!
//! An operation's earliest time is the latest invocation among itself and all operations that must precede it. An order
//! exists if and only if no operation's earliest time is after its return, and no operation must precede itself.

use super::calls::is_local;
use super::candidates::Step;
use super::leases::{Leases, lease_of};
use super::operation::{CallResult, Op, Operations, Role};
use super::revisions::Revisions;
use super::search::Placement;
use crate::history::Request;

/// A position in the total order of operations.
#[derive(Clone, Copy, Debug)]
struct Node {
    /// The earliest time at which this operation can take effect, and the operation whose invocation determines that
    /// time.
    earliest: (u64, Option<Op>),
    step: Step,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Conflict {
    /// `later` returned before `earlier` was invoked, but must come after it.
    RealTime { earlier: Op, later: Op },
    /// `read` succeeded at a revision that `compaction` removed, although the read must come after the compaction: the
    /// read's header revision is higher than the compaction's.
    ReadBelowCompaction { read: Op, compaction: Op },
    /// A compaction was acknowledged at a revision above the store's.
    CompactionOfFuture { compaction: Op, header: i64 },
    /// Two compactions at one revision were acknowledged.
    CompactedTwice { first: Op, second: Op },
    /// An error says that `revision` is compacted, but no compaction can have reached it by then.
    NeverCompacted { error: Op, revision: i64 },
}

#[derive(Clone, Copy, Debug)]
pub(super) enum LayoutError {
    Conflict(Conflict),
    /// A compaction with unknown result may have been applied beyond the last known revision.
    BeyondLast,
}

struct Compaction {
    op: Op,
    revision: i64,
    /// The revision in the compaction's response header, or `i64::MAX` if unknown. The compaction took effect before
    /// the next revision was written.
    header: i64,
    earliest: (u64, Option<Op>),
    after: usize,
}

struct PinnedRead {
    revision: i64,
    op: Op,
    at: i64,
    earliest: (u64, Option<Op>),
    node: usize,
}

pub(super) struct Layout<'a, 's> {
    operations: &'s Operations<'a>,
    revisions: &'s Revisions,
    leases: &'s Leases,
    /// Whether the store may be compacted by something other than the recorded clients.
    foreign_compactions: bool,
    chain: Vec<Node>,
    /// For each revision, the length of the order up to and including the write that produced it.
    through_write: Vec<usize>,
    earliest_write: Vec<(u64, Option<Op>)>,
    pins: Vec<PinnedRead>,
    compactions: Vec<Compaction>,
}

/// Orders all operations, given the write that produced each revision. With `None`, orders only the operations whose
/// position does not depend on indeterminate writes.
pub(super) fn lay_out(
    operations: &Operations,
    revisions: &Revisions,
    leases: &Leases,
    placement: Option<&Placement>,
    foreign_compactions: bool,
) -> Result<Vec<Step>, LayoutError> {
    let size = revisions.writer.len();
    let mut layout = Layout {
        operations,
        revisions,
        leases,
        foreign_compactions,
        chain: Vec::new(),
        through_write: vec![0; size],
        earliest_write: vec![(0, None); size],
        pins: Vec::new(),
        compactions: Vec::new(),
    };
    layout.compactions().map_err(LayoutError::Conflict)?;
    layout.chain(placement).map_err(LayoutError::Conflict)?;
    let floating = layout.floating()?;
    Ok(layout.merge(floating))
}

impl Layout<'_, '_> {
    /// Sorts the acknowledged compactions by target revision, which is their only valid order.
    fn compactions(&mut self) -> Result<(), Conflict> {
        for (op, operation) in self.operations.all.iter().enumerate() {
            let (revision, header) = match (operation.role, operation.request) {
                (Role::Compaction(header), Request::Compact { revision, .. }) => {
                    (*revision, header)
                }
                (Role::BareCompaction(_), Request::Compact { revision, .. }) => {
                    (*revision, i64::MAX)
                }
                _ => continue,
            };
            if revision > header {
                return Err(Conflict::CompactionOfFuture {
                    compaction: op,
                    header,
                });
            }
            self.compactions.push(Compaction {
                op,
                revision,
                header,
                earliest: (0, None),
                after: 0,
            });
        }
        self.compactions
            .sort_by_key(|compaction| compaction.revision);
        for pair in self.compactions.windows(2) {
            if pair[0].revision == pair[1].revision {
                return Err(Conflict::CompactedTwice {
                    first: pair[0].op,
                    second: pair[1].op,
                });
            }
        }
        let mut header = i64::MAX;
        for compaction in self.compactions.iter_mut().rev() {
            header = header.min(compaction.header);
            compaction.header = header;
            if header < compaction.revision {
                // A later compaction, to a higher revision, was acknowledged before this revision existed.
                return Err(Conflict::CompactionOfFuture {
                    compaction: compaction.op,
                    header,
                });
            }
        }
        Ok(())
    }

    fn chain(&mut self, placement: Option<&Placement>) -> Result<(), Conflict> {
        let all = &self.operations.all;
        let last = self.revisions.last;
        let size = self.revisions.writer.len();
        let mut reads: Vec<Vec<Op>> = vec![Vec::new(); size];
        let mut futures: Vec<Vec<Op>> = vec![Vec::new(); size];
        for (op, operation) in all.iter().enumerate() {
            let lease = matches!(
                operation.request,
                Request::LeaseGrant { .. } | Request::LeaseRevoke { .. }
            );
            match operation.role {
                Role::Read(r) | Role::Revoke(r) if r <= last && (!lease || placement.is_none()) => {
                    reads[self.revisions.slot(r)].push(op);
                }
                Role::SawFuture(p) if p <= last => futures[self.revisions.slot(p)].push(op),
                _ => {}
            }
        }
        let mut between = placement
            .map_or(&[][..], |placement| &placement.between)
            .iter()
            .peekable();
        let mut latest: (u64, Option<Op>) = (0, None);
        let mut compaction = 0;
        for revision in self.revisions.first..=last {
            let at = self.revisions.slot(revision);
            for op in &futures[at] {
                latest = latest.max((all[*op].call, Some(*op)));
            }
            let write = match placement {
                Some(placement) => placement.writes[at],
                None => self.revisions.writer[at].map(Step::Op),
            };
            if let Some(step) = write {
                latest = self.not_before(latest, step);
                self.place(step, latest, revision)?;
            }
            self.through_write[at] = self.chain.len();
            self.earliest_write[at] = latest;
            let mut here: Vec<Node> = Vec::new();
            while let Some((_, step)) = between.next_if(|(r, _)| *r == revision) {
                let mut earliest = self.not_before(latest, *step);
                // Operations on one lease keep their order.
                if let Some(before) = here
                    .iter()
                    .rfind(|n| self.lease(n.step) == self.lease(*step))
                {
                    earliest = earliest.max(before.earliest);
                }
                here.push(Node {
                    earliest,
                    step: *step,
                });
            }
            for op in &reads[at] {
                let step = Step::Op(*op);
                here.push(Node {
                    earliest: self.not_before(latest, step),
                    step,
                });
            }
            here.sort_by_key(|node| node.earliest.0);
            for node in here {
                latest = latest.max(node.earliest);
                self.place(node.step, node.earliest, revision)?;
            }
            while compaction < self.compactions.len()
                && self.compactions[compaction].header.min(last) == revision
            {
                latest = latest.max(self.place_compaction(compaction, revision)?);
                compaction += 1;
            }
        }
        Ok(())
    }

    /// The earliest time at which `step` can take effect if it must not precede the time in `latest`. Also returns the
    /// operation that imposes this bound.
    fn not_before(&self, latest: (u64, Option<Op>), step: Step) -> (u64, Option<Op>) {
        let all = &self.operations.all;
        latest.max(match step {
            Step::Op(op) => (all[op].call, Some(op)),
            Step::Expiry { lease, grant } => (
                self.leases
                    .earliest_expiry(lease, grant.map(|grant| &all[grant]), latest.0),
                grant.or(latest.1),
            ),
            Step::Skip => latest,
        })
    }

    fn lease(&self, step: Step) -> Option<i64> {
        match step {
            Step::Op(op) => lease_of(&self.operations.all[op]),
            Step::Expiry { lease, .. } => Some(lease),
            Step::Skip => None,
        }
    }

    fn place(&mut self, step: Step, earliest: (u64, Option<Op>), at: i64) -> Result<(), Conflict> {
        let node = self.chain.len();
        self.chain.push(Node { earliest, step });
        let Step::Op(op) = step else { return Ok(()) };
        let operation = &self.operations.all[op];
        self.in_time(op, earliest)?;
        let mut lowest = None;
        operation.each_pinned(|range, _| {
            lowest = Some(lowest.map_or(range.revision, |lowest: i64| lowest.min(range.revision)));
        });
        if let Some(revision) = lowest {
            self.pins.push(PinnedRead {
                revision,
                op,
                at,
                earliest,
                node,
            });
        }
        Ok(())
    }

    fn in_time(&self, op: Op, earliest: (u64, Option<Op>)) -> Result<(), Conflict> {
        match earliest {
            (time, Some(earlier)) if time > self.operations.all[op].ret => {
                Err(Conflict::RealTime { earlier, later: op })
            }
            _ => Ok(()),
        }
    }

    /// The bounds that already placed operations impose on a compaction to `revision`: its earliest time, and the
    /// number of those operations that must precede it.
    fn before_compaction(&self, revision: i64) -> ((u64, Option<Op>), usize) {
        let at = self.revisions.slot(revision);
        let mut earliest = self.earliest_write[at];
        let mut after = self.through_write[at];
        for pin in self.pins.iter().filter(|pin| pin.revision < revision) {
            earliest = earliest.max(pin.earliest);
            after = after.max(pin.node + 1);
        }
        for other in self
            .compactions
            .iter()
            .take_while(|other| other.revision <= revision)
        {
            earliest = earliest.max(other.earliest);
            after = after.max(other.after);
        }
        (earliest, after)
    }

    fn place_compaction(&mut self, index: usize, at: i64) -> Result<(u64, Option<Op>), Conflict> {
        let Compaction {
            op,
            revision,
            header,
            ..
        } = self.compactions[index];
        debug_assert!(revision <= header && header.min(self.revisions.last) <= at);
        let (before, after) = self.before_compaction(revision);
        let earliest = before.max((self.operations.all[op].call, Some(op)));
        self.in_time(op, earliest)?;
        self.compactions[index].earliest = earliest;
        self.compactions[index].after = after;
        Ok(earliest)
    }

    /// Places compactions, and errors about compacted or future revisions, among the other operations. Returns (number
    /// of preceding operations, earliest time, tie-breaker, operation) for each.
    fn floating(&self) -> Result<Vec<(usize, u64, i64, Op)>, LayoutError> {
        self.pins_respect_compactions()
            .map_err(LayoutError::Conflict)?;
        let all = &self.operations.all;
        let mut floating = Vec::new();
        for c in &self.compactions {
            let after = self.after(c.earliest.0).max(c.after);
            floating.push((after, c.earliest.0, c.revision, c.op));
        }
        let mut taken: Vec<Op> = Vec::new();
        for (index, op) in all.iter().enumerate() {
            match op.role {
                Role::SawFuture(_) => {
                    floating.push((self.after(op.call), op.call, i64::MAX, index));
                }
                Role::SawCompacted(revision) => {
                    let Some(cause) = self.cause(index, revision)? else {
                        continue;
                    };
                    let (time, after) = cause.place;
                    if let Some(maybe) = cause.maybe
                        && !taken.contains(&maybe)
                    {
                        taken.push(maybe);
                        floating.push((after, time, cause.revision, maybe));
                    }
                    if !is_local(op.request) {
                        let time = time.max(op.call);
                        floating.push((after.max(self.after(time)), time, i64::MAX, index));
                    }
                }
                Role::LocalRead(_)
                | Role::Compaction(_)
                | Role::BareCompaction(_)
                | Role::Renewal(_) => {
                    if let Some(revision) = op.proves_revision() {
                        let at = self.revisions.slot(revision);
                        self.in_time(index, self.earliest_write[at])
                            .map_err(LayoutError::Conflict)?;
                    }
                }
                _ => {}
            }
        }
        Ok(floating)
    }

    fn pins_respect_compactions(&self) -> Result<(), Conflict> {
        for pin in &self.pins {
            let further = self
                .compactions
                .partition_point(|c| c.revision <= pin.revision);
            if let Some(c) = self.compactions.get(further)
                && c.header < pin.at
            {
                return Err(Conflict::ReadBelowCompaction {
                    read: pin.op,
                    compaction: c.op,
                });
            }
        }
        Ok(())
    }

    /// The number of operations in the order that can take effect before `time`.
    fn after(&self, time: u64) -> usize {
        self.chain.partition_point(|node| node.earliest.0 < time)
    }

    /// Finds a compaction to `revision` or higher that can have caused a "compacted" error.
    fn cause(&self, error: Op, revision: i64) -> Result<Option<CompactionCause>, LayoutError> {
        if self.foreign_compactions {
            return Ok(None);
        }
        let all = &self.operations.all;
        let by = all[error].ret;
        let known = self.compactions.iter().find(|c| c.revision >= revision);
        if let Some(c) = known.filter(|c| c.earliest.0 <= by) {
            let place = (c.earliest.0, self.after(c.earliest.0).max(c.after));
            return Ok(Some(CompactionCause {
                place,
                maybe: None,
                revision: c.revision,
            }));
        }
        let mut beyond = false;
        for (index, op) in all.iter().enumerate() {
            let Role::MaybeCompaction(to) = op.role else {
                continue;
            };
            if to < revision || op.call > by {
                continue;
            }
            if to > self.revisions.last {
                beyond = true;
                continue;
            }
            let (before, after) = self.before_compaction(to);
            let time = before.0.max(op.call);
            if time <= by {
                let place = (time, after.max(self.after(time)));
                return Ok(Some(CompactionCause {
                    place,
                    maybe: Some(index),
                    revision: to,
                }));
            }
        }
        Err(if beyond {
            LayoutError::BeyondLast
        } else {
            LayoutError::Conflict(Conflict::NeverCompacted { error, revision })
        })
    }

    fn merge(&self, mut floating: Vec<(usize, u64, i64, Op)>) -> Vec<Step> {
        floating.sort_unstable();
        let mut floating = floating.into_iter().peekable();
        let mut order = Vec::new();
        let mut furthest = i64::MIN;
        for placed in 0..=self.chain.len() {
            while let Some((_, _, _, op)) = floating.next_if(|(after, ..)| *after <= placed) {
                let operation = &self.operations.all[op];
                if let Request::Compact { revision, .. } = operation.request
                    && !matches!(operation.seen, CallResult::NoEffect { .. })
                {
                    // An indeterminate compaction has no effect if a compaction at least as high precedes it.
                    if operation.role == Role::MaybeCompaction(*revision) && *revision <= furthest {
                        continue;
                    }
                    furthest = furthest.max(*revision);
                }
                order.push(Step::Op(op));
            }
            order.extend(self.chain.get(placed).map(|node| node.step));
        }
        order
    }
}

struct CompactionCause {
    /// The compaction's earliest time, and the number of ordered operations that precede it.
    place: (u64, usize),
    /// The compaction request, if its outcome is unknown; `None` if it was acknowledged.
    maybe: Option<Op>,
    revision: i64,
}
