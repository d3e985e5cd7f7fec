//! Best-first search, for histories that have too many legal orders to track them all, although finding one is easy.
//!
//! Each return of an operation has a *column*: the search states that have reached it, and a queue of their untried
//! successors, the most plausible first. An order is plausible if it follows the operations' times, explains pending
//! reads, and needs few operations with unknown results.
//!
//! The search works on the last column for as long as it advances. When it is stuck, the mistake is probably recent, but
//! may be old. Depth-first search would try every order after the mistake before it undoes it. This search gives the same
//! effort to the last 1, 2, 4, … events, and doubles that effort until it advances. No successor is ever dropped, so the
//! history is violated if all queues are empty.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::budget::{Allowance, Exhausted, vec_bytes};
use super::configuration::{Antichain, Configuration};
use super::machine::{Machine, SearchResult};
use super::plan::Event;
use super::tables::{NONE, Number};

/// How many of the search states that got furthest into the history are kept to explain a violation.
const FURTHEST_MAX: usize = 64;

// Costs only order the search. They are roughly multiples of the logarithm of how unlikely a choice is.

/// The cost of using an operation with an unknown result.
const UNKNOWN_COST: i64 = 16;
/// The cost of trying a later place for an operation that has already fitted as a read. Most such operations are reads.
const REPLACEMENT_COST: i64 = 100;
/// The credit for each pending operation that has fitted as a read.
const READ_CREDIT: i64 = 10;

/// The fewest successors that are tried in a column at a time.
const QUOTA_MIN: usize = 2;

/// The untried successors of one search state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Task {
    /// The cost of the next successor, less the credit for pending reads.
    priority: Reverse<i64>,
    /// The search state's position in its column. Of equally plausible states, the latest goes first.
    position: u32,
    /// The next operation to try: an index into the column's writes, and then into the classes of unknown operations.
    cursor: u32,
    /// The number of legal successors before the cursor.
    rank: u32,
    /// The cost of the order that led to the search state.
    cost: i64,
}

struct Column<const W: usize> {
    states: Antichain<W>,
    queue: BinaryHeap<Task>,
    /// The pending writes, the most plausible first. Empty until the column is served.
    writes: Vec<Number>,
}

impl<const W: usize> Column<W> {
    fn bytes(&self) -> usize {
        // The queue may be about to double.
        let queue = 2 * self.queue.capacity() * size_of::<Task>();
        size_of::<Self>() + self.states.bytes() + queue + vec_bytes(&self.writes)
    }
}

struct BestFirst<'m, 'a, const W: usize> {
    machine: &'m mut Machine<'a, W>,
    /// The columns by event, up to the last one that was reached.
    columns: Vec<Option<Box<Column<W>>>>,
    column_bytes: usize,
    /// No column before this event has work left.
    oldest: usize,
    /// A search state that has passed all events.
    finished: Option<Configuration<W>>,
    furthest: usize,
    /// The operation at which the search states that got furthest were stuck.
    stuck_at: Number,
    at_furthest: Vec<Configuration<W>>,
}

/// Searches for a legal order, starting from the states that the breadth-first search has reached.
pub(super) fn search_from<const W: usize>(
    machine: &mut Machine<W>,
    frontier: Vec<Configuration<W>>,
    allowance: &mut Allowance,
) -> SearchResult {
    let start = machine.at;
    let mut search = BestFirst {
        machine,
        columns: Vec::new(),
        column_bytes: 0,
        oldest: start,
        finished: None,
        furthest: start,
        stuck_at: NONE,
        at_furthest: Vec::new(),
    };
    for configuration in frontier {
        let unknown = i64::from(search.machine.used.total(configuration.used));
        search.advance(start, configuration, unknown * UNKNOWN_COST);
    }
    let result = search.run(allowance);
    let machine = search.machine;
    machine.seek(search.furthest);
    match (search.finished, result) {
        (Some(end), _) => SearchResult::Order(machine.trace.path(end.trace)),
        (None, Ok(())) => {
            SearchResult::DeadEnd(machine.dead_end(search.stuck_at, &search.at_furthest))
        }
        (None, Err(why)) => machine.exhausted(why),
    }
}

impl<const W: usize> BestFirst<'_, '_, W> {
    fn run(&mut self, allowance: &mut Allowance) -> Result<(), Exhausted> {
        let mut effort = QUOTA_MIN;
        while self.finished.is_none() && self.drop_completed_columns() {
            let end = self.columns.len();
            let mut distance = 1;
            while effort / distance >= QUOTA_MIN && !self.has_passed(end) {
                let first = end.saturating_sub(distance).max(self.oldest);
                for event in first..end {
                    self.serve(event, effort / distance, end, allowance)?;
                }
                if first == self.oldest {
                    break;
                }
                distance *= 2;
            }
            effort = if self.has_passed(end) {
                QUOTA_MIN
            } else {
                effort.saturating_mul(2)
            };
        }
        Ok(())
    }

    fn has_passed(&self, end: usize) -> bool {
        self.columns.len() > end || self.finished.is_some()
    }

    /// Frees the first columns if they have no work left, since nothing can reach them again. Returns whether any remain.
    fn drop_completed_columns(&mut self) -> bool {
        while let Some(column) = self.columns.get_mut(self.oldest) {
            if let Some(completed) = column.take_if(|column| column.queue.is_empty()) {
                self.column_bytes -= completed.bytes();
            }
            if column.is_some() {
                return true;
            }
            self.oldest += 1;
        }
        false
    }

    /// Tries up to `quota` successors in one column, unless the search gets past the event `end`.
    fn serve(
        &mut self,
        event: usize,
        quota: usize,
        end: usize,
        allowance: &mut Allowance,
    ) -> Result<(), Exhausted> {
        for _ in 0..quota {
            if self.has_passed(end) {
                break;
            }
            let Some(column) = &mut self.columns[event] else {
                break;
            };
            let Some(task) = column.queue.pop() else {
                break;
            };
            let Some(from) = column.states.get(task.position as usize) else {
                continue;
            };
            self.machine.seek(event);
            let bytes = self.column_bytes + vec_bytes(&self.columns);
            allowance.charge(self.machine.bytes() + bytes)?;
            if let Some((by, next, cost)) = self.next_successor(event, task, from) {
                let comparisons = self.visit(event, from, by, next, cost);
                allowance.charge_comparisons(comparisons);
            }
        }
        Ok(())
    }

    /// Returns a task's next successor with its cost, and queues the rest of the task.
    fn next_successor(
        &mut self,
        event: usize,
        mut task: Task,
        from: Configuration<W>,
    ) -> Option<(Number, Configuration<W>, i64)> {
        let machine = &mut *self.machine;
        let column = self.columns[event].as_mut()?;
        if column.writes.is_empty() {
            self.column_bytes -= column.bytes();
            column.writes.extend(machine.pending_writes());
            column
                .writes
                .sort_unstable_by_key(|number| machine.plan.likely_order(event, *number));
            self.column_bytes += column.bytes();
        }
        let known = column.writes.len() as u32;
        let all = known + machine.classes.len() as u32;
        let is_unknown = task.cursor >= known;
        let last = if is_unknown { all } else { known };
        let mut found = None;
        while found.is_none() && task.cursor < last {
            found = match column.writes.get(task.cursor as usize) {
                Some(&write) => machine.apply_write(from, write),
                // A recent timeout is more likely to explain a response than an old one.
                None => machine.apply_unknown(from, (all - 1 - task.cursor) as usize),
            };
            task.cursor += 1;
        }
        let cost = task.cost + choice_cost(task.rank, is_unknown);
        task.rank = if task.cursor == known {
            0
        } else {
            task.rank + 1
        };
        if task.cursor < all {
            let next_cost = task.cost + choice_cost(task.rank, task.cursor >= known);
            task.priority = Reverse(next_cost - credit(&from));
            column.queue.push(task);
        }
        found.map(|(by, next)| (by, next, cost))
    }

    /// Adds a successor to the search. Returns the number of comparisons with earlier search states.
    fn visit(
        &mut self,
        event: usize,
        from: Configuration<W>,
        by: Number,
        mut next: Configuration<W>,
        cost: i64,
    ) -> u64 {
        if !self.machine.settle(&mut next) {
            return 0;
        }
        next.trace = self.machine.place(from.trace, by);
        let slot = self.machine.plan.returning_slot(event);
        let (is_kept, comparisons) = if from.done.has(slot) && !next.applied.has(slot) {
            // The predecessor has already passed this event.
            self.add(event, next, cost)
        } else {
            self.advance(event, next, cost)
        };
        if !is_kept {
            self.machine.trace.pop();
        }
        comparisons
    }

    /// Advances a search state through the history's events, up to the first return of an operation that has not taken
    /// effect in it. Returns whether anything refers to the state, and the number of comparisons.
    fn advance(
        &mut self,
        start: usize,
        mut configuration: Configuration<W>,
        cost: i64,
    ) -> (bool, u64) {
        let plan = self.machine.plan;
        let mut is_kept = false;
        let mut comparisons = 0;
        for (event, &what) in plan.events.iter().enumerate().skip(start) {
            match what {
                Event::Call(number) if plan.is_unknown(number) => {}
                Event::Call(number) => {
                    self.machine.settle_one(&mut configuration, number);
                    if self.machine.is_dead(&configuration, number) {
                        self.record_progress(event, configuration, number);
                        return (is_kept, comparisons);
                    }
                }
                Event::Return(number) => {
                    let slot = plan.slot(number);
                    let is_done = configuration.done.has(slot);
                    if !is_done {
                        self.record_progress(event, configuration, number);
                    }
                    if self.machine.may_take_effect(&configuration, number) {
                        let cost = if is_done {
                            cost + REPLACEMENT_COST
                        } else {
                            cost
                        };
                        let (is_new, compared) = self.add(event, configuration, cost);
                        is_kept |= is_new;
                        comparisons += compared;
                        if !(is_new && is_done) {
                            return (is_kept, comparisons);
                        }
                    }
                    configuration.release(slot);
                }
            }
        }
        self.finished = Some(configuration);
        (true, comparisons)
    }

    /// Adds a search state to a column. Returns whether it is new there, and the number of comparisons.
    fn add(&mut self, event: usize, configuration: Configuration<W>, cost: i64) -> (bool, u64) {
        if self.columns.len() <= event {
            self.columns.resize_with(event + 1, || None);
        }
        let slot = &mut self.columns[event];
        self.column_bytes -= slot.as_ref().map_or(0, |column| column.bytes());
        let column = slot.get_or_insert_with(|| {
            Box::new(Column {
                states: Antichain::new(),
                queue: BinaryHeap::new(),
                writes: Vec::new(),
            })
        });
        let position = column.states.len() as u32;
        let is_new = column.states.insert(configuration, &self.machine.used);
        if is_new {
            column.queue.push(Task {
                priority: Reverse(cost - credit(&configuration)),
                position,
                cursor: 0,
                rank: 0,
                cost,
            });
        }
        self.column_bytes += column.bytes();
        (is_new, column.states.comparisons)
    }

    /// Records the furthest event of the history that the search has reached, and the search states at that event.
    fn record_progress(&mut self, event: usize, configuration: Configuration<W>, number: Number) {
        if event > self.furthest || self.at_furthest.is_empty() {
            self.furthest = event;
            self.at_furthest.clear();
        } else if event < self.furthest || self.at_furthest.len() == FURTHEST_MAX {
            return;
        }
        self.at_furthest.push(configuration);
        self.stuck_at = number;
    }
}

/// The cost of choosing an operation over `rank` more plausible ones of its kind.
fn choice_cost(rank: u32, is_unknown: bool) -> i64 {
    let of_rank = 2 * i64::from((rank + 1).saturating_pow(2).ilog2());
    if is_unknown {
        UNKNOWN_COST + of_rank
    } else {
        of_rank
    }
}

/// A pending operation that fitted without changing the state is evidence for the order.
fn credit<const W: usize>(configuration: &Configuration<W>) -> i64 {
    READ_CREDIT * i64::from(configuration.done.without(&configuration.applied).len())
}
