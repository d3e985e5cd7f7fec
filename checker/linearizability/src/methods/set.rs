//! Decides a set that only grows.
//!
//! Sorted by size, each read of the whole set must contain the previous one. An element then appears just before the first
//! read that has it: after the call of one of its adds, and before any of them returns. Placing everything as early as
//! that allows meets every deadline that any order can meet.

use std::collections::BTreeSet;

use super::{Anomaly, Decision, NEVER, refuted};
use crate::Operation;
use crate::models::SetOp;

/// A time, with the operation whose call or return it is.
type Bound = (u64, usize);

struct Element {
    value: i64,
    /// The number of reads that lack the element.
    level: usize,
    first_add: Option<Bound>,
    /// The latest call that found the element absent.
    last_miss: Option<Bound>,
    /// The earliest return of an add, or of a query that found the element.
    deadline: Option<Bound>,
    appears_at: u64,
}

/// The order of operations that are placed at the same time and level.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Absent,
    Appears,
    Present,
    Read,
}

struct WholeRead<'a> {
    number: usize,
    elements: &'a BTreeSet<i64>,
}

pub(crate) fn decide(operations: &[&Operation<SetOp>]) -> Option<Decision> {
    let mut history = Elements::collect(operations)?;
    history
        .assign_levels()
        .or_else(|| history.place_elements())
        .or_else(|| Some(Decision::Order(history.order())))
}

struct Elements<'a> {
    operations: &'a [&'a Operation<SetOp>],
    /// By size, and then by call time.
    reads: Vec<WholeRead<'a>>,
    /// By value.
    all: Vec<Element>,
    /// Each add or query that has a result, with the position of its element.
    mentions: Vec<(usize, usize)>,
    /// The time, level, rank and number of each operation that has been placed.
    placed: Vec<(u64, usize, Rank, usize)>,
}

fn lower(bound: &mut Option<Bound>, other: Bound) {
    *bound = Some(bound.map_or(other, |bound| bound.min(other)));
}

impl<'a> Elements<'a> {
    /// `None` if an element is removed.
    fn collect(operations: &'a [&'a Operation<SetOp>]) -> Option<Self> {
        let mut history = Self {
            operations,
            reads: Vec::new(),
            all: Vec::new(),
            mentions: Vec::new(),
            placed: Vec::with_capacity(operations.len()),
        };
        let mut by_value = Vec::new();
        for (number, operation) in operations.iter().enumerate() {
            match &operation.op {
                SetOp::Remove(_) => return None,
                SetOp::Read(_) | SetOp::Contains(..) if operation.ret.is_none() => {}
                SetOp::Read(elements) => history.reads.push(WholeRead { number, elements }),
                SetOp::Add(value) | SetOp::Contains(value, _) => by_value.push((*value, number)),
            }
        }
        by_value.sort();
        for (value, number) in by_value {
            history.mention(value, number);
        }
        history
            .reads
            .sort_by_key(|read| (read.elements.len(), operations[read.number].call));
        for element in &mut history.all {
            element.level = history.reads.len();
        }
        Some(history)
    }

    fn position(&self, value: i64) -> Option<usize> {
        self.all
            .binary_search_by_key(&value, |element| element.value)
            .ok()
    }

    /// Values must be mentioned in ascending order.
    fn mention(&mut self, value: i64, number: usize) {
        if self.all.last().is_none_or(|last| last.value != value) {
            self.all.push(Element {
                value,
                level: 0,
                first_add: None,
                last_miss: None,
                deadline: None,
                appears_at: NEVER,
            });
        }
        let position = self.all.len() - 1;
        let element = &mut self.all[position];
        let operation = self.operations[number];
        if let SetOp::Add(_) = operation.op {
            lower(&mut element.first_add, (operation.call, number));
        }
        let Some(ret) = operation.ret else { return };
        self.mentions.push((number, position));
        if let SetOp::Contains(_, false) = operation.op {
            element.last_miss = element.last_miss.max(Some((operation.call, number)));
        } else {
            lower(&mut element.deadline, (ret, number));
        }
    }

    /// Finds the first read that has each element, or a violation.
    fn assign_levels(&mut self) -> Option<Decision> {
        let mut previous = &BTreeSet::new();
        for (level, read) in self.reads.iter().enumerate() {
            let mut added = 0;
            for value in read.elements.difference(previous) {
                let Some(position) = self.position(*value) else {
                    return refuted(Anomaly::Unwritten, Some(*value), [read.number]);
                };
                self.all[position].level = level;
                added += 1;
            }
            if previous.len() + added != read.elements.len() {
                return self.refute_reads(&self.reads[level - 1], read);
            }
            previous = read.elements;
        }
        None
    }

    /// Explains two reads that fit no order. If one lacks an element that was known to be present, that says most.
    fn refute_reads(&self, smaller: &WholeRead, larger: &WholeRead) -> Option<Decision> {
        for (lacking, other) in [(smaller, larger), (larger, smaller)] {
            let call = self.operations[lacking.number].call;
            let other_return = self.operations[other.number]
                .ret
                .map(|ret| (ret, other.number));
            for value in other.elements.difference(lacking.elements) {
                let deadline = self
                    .position(*value)
                    .and_then(|position| self.all[position].deadline);
                if let Some((_, earlier)) = deadline
                    .into_iter()
                    .chain(other_return)
                    .find(|(ret, _)| *ret < call)
                {
                    return refuted(Anomaly::Missing, Some(*value), [earlier, lacking.number]);
                }
            }
        }
        let value = larger.elements.difference(smaller.elements).next();
        refuted(
            Anomaly::Reordered,
            value.copied(),
            [smaller.number, larger.number],
        )
    }

    /// Places the reads and the first add of each element, or finds a violation.
    fn place_elements(&mut self) -> Option<Decision> {
        let mut by_level: Vec<_> = self
            .all
            .iter()
            .map(|element| element.level)
            .zip(0..)
            .collect();
        by_level.sort_unstable();
        let mut by_level = by_level.into_iter().peekable();
        // The latest call that precedes the current level, and the level at which it does.
        let mut now: Option<(Bound, usize)> = None;
        for level in 0..=self.reads.len() {
            let read = self.reads.get(level).map(|read| read.number);
            let mut next = now;
            while let Some((_, position)) =
                by_level.next_if(|(own, _): &(usize, usize)| *own == level)
            {
                let element = &mut self.all[position];
                let read_return =
                    read.map(|read| (self.operations[read].ret.unwrap_or(NEVER), read));
                let Some((deadline, seen_by)) =
                    element.deadline.into_iter().chain(read_return).min()
                else {
                    continue;
                };
                let value = Some(element.value);
                let Some(add) = element.first_add.filter(|(call, _)| *call <= deadline) else {
                    return refuted(Anomaly::Unwritten, value, [seen_by]);
                };
                let own = element.last_miss.map_or(add, |miss| miss.max(add));
                if own.0 > deadline {
                    return refuted(Anomaly::Missing, value, [seen_by, own.1]);
                }
                if let Some(((call, source), source_level)) = now
                    && call > deadline
                {
                    return refuted(
                        Anomaly::Missing,
                        value,
                        [seen_by, source, self.reads[source_level].number],
                    );
                }
                element.appears_at = now.map_or(own.0, |((call, _), _)| call.max(own.0));
                self.placed
                    .push((element.appears_at, level, Rank::Appears, add.1));
                next = next.max(Some((own, level)));
            }
            let Some(read) = read else { break };
            now = next.max(Some(((self.operations[read].call, read), level)));
            let ((call, source), source_level) = now?;
            if self.operations[read].ret < Some(call) {
                return match self.operations[source].op {
                    SetOp::Add(value) => refuted(Anomaly::Unwritten, Some(value), [read]),
                    SetOp::Contains(value, _) => {
                        refuted(Anomaly::Missing, Some(value), [read, source])
                    }
                    _ => self.refute_reads(&self.reads[source_level], &self.reads[level]),
                };
            }
            self.placed.push((call, level, Rank::Read, read));
        }
        None
    }

    /// Adds the queries and repeated adds to the operations that have been placed.
    fn order(mut self) -> Vec<usize> {
        for (number, position) in self.mentions {
            let element = &self.all[position];
            let call = self.operations[number].call;
            if let SetOp::Contains(_, false) = self.operations[number].op {
                self.placed
                    .push((call, element.level, Rank::Absent, number));
            } else if element.first_add != Some((call, number)) {
                self.placed.push((
                    call.max(element.appears_at),
                    element.level,
                    Rank::Present,
                    number,
                ));
            }
        }
        self.placed.sort();
        self.placed.into_iter().map(|(.., number)| number).collect()
    }
}
