//! Decides a queue whose dequeued values were each enqueued once.
//!
//! Such a history is linearizable unless a value is dequeued twice or before its enqueue, one value overtakes another, or the
//! queue is found empty although some value is present at every moment of that call.
//!
//! Dequeues with unknown results can have taken only values that no result names. The earlier such a value was enqueued,
//! the earlier it has to leave, so they get the unknown dequeues in the order of their calls. An enqueue with an unknown
//! result is needed only if its value was dequeued.

use std::collections::HashMap;

use super::{Anomaly, Decision, NEVER, Refutation, refuted};
use crate::Operation;
use crate::models::QueueOp;
use crate::tables::BuildFastHasher;

/// A value, with the earliest and latest times at which it can enter and leave the queue.
struct Item {
    value: i64,
    enqueue: usize,
    /// The dequeue that returned the value, or that it was given. `None` if the value stays.
    dequeue: Option<usize>,
    enters_from: u64,
    enters_by: u64,
    leaves_from: u64,
    leaves_by: u64,
}

impl Item {
    fn take(&mut self, number: usize, dequeue: &Operation<QueueOp>) {
        self.dequeue = Some(number);
        self.leaves_from = dequeue.call.max(self.enters_from);
        self.leaves_by = dequeue.ret.unwrap_or(NEVER);
        self.enters_by = self.enters_by.min(self.leaves_by);
    }

    /// Whether a dequeue's result names the value.
    fn is_claimed(&self) -> bool {
        self.leaves_by != NEVER
    }
}

struct Items<'a> {
    operations: &'a [&'a Operation<QueueOp>],
    /// Sorted by `enters_by`.
    all: Vec<Item>,
}

pub(crate) fn decide(operations: &[&Operation<QueueOp>]) -> Option<Decision> {
    let mut all = Vec::new();
    // `None` stands for several enqueues.
    let mut positions: HashMap<i64, Option<u32>, BuildFastHasher> = HashMap::default();
    for (enqueue, operation) in operations.iter().enumerate() {
        if let QueueOp::Enqueue(value) = operation.op {
            let position = Some(all.len() as u32);
            positions
                .entry(value)
                .and_modify(|other| *other = None)
                .or_insert(position);
            all.push(Item {
                value,
                enqueue,
                dequeue: None,
                enters_from: operation.call,
                enters_by: operation.ret.unwrap_or(NEVER),
                leaves_from: NEVER,
                leaves_by: NEVER,
            });
        }
    }
    let mut unknown = Vec::new();
    let mut empties = Vec::new();
    for (number, operation) in operations.iter().enumerate() {
        match (operation.op, operation.ret) {
            (QueueOp::Enqueue(_), _) | (QueueOp::DequeueEmpty, None) => {}
            (QueueOp::DequeueEmpty, Some(_)) => empties.push(number),
            (QueueOp::DequeueUnknown, None) => unknown.push(number),
            (QueueOp::DequeueUnknown, Some(_)) | (QueueOp::Dequeue(_), None) => return None,
            (QueueOp::Dequeue(value), Some(ret)) => {
                let Some(&position) = positions.get(&value) else {
                    return refuted(Anomaly::Unwritten, Some(value), [number]);
                };
                let item = &mut all[position? as usize];
                if ret < item.enters_from {
                    return refuted(Anomaly::Unwritten, Some(value), [number]);
                }
                if let Some(other) = item.dequeue {
                    return refuted(Anomaly::Duplicated, Some(value), [other, number]);
                }
                item.take(number, operation);
            }
        }
    }
    all.retain(|item| item.dequeue.is_some() || operations[item.enqueue].ret.is_some());
    all.sort_by_key(|item| item.enters_by);
    unknown.sort_by_key(|number| operations[*number].call);
    for (item, number) in all
        .iter_mut()
        .filter(|item| item.dequeue.is_none())
        .zip(unknown)
    {
        item.take(number, operations[number]);
    }
    Some(match (Items { operations, all }).order(empties) {
        Ok(order) => Decision::Order(order),
        Err(refutation) => Decision::Refuted(refutation),
    })
}

impl Items<'_> {
    /// The moments at which the queue is empty divide the history into periods. Each value passes through the queue in the
    /// first period in which it can leave.
    fn order(&self, empties: Vec<usize>) -> Result<Vec<usize>, Refutation> {
        let sequence = self.sequence()?;
        let empties = self.place_empties(empties)?;
        let mut periods = vec![Vec::new(); empties.len() + 1];
        for position in sequence {
            let item = &self.all[position];
            periods[empties.partition_point(|(at, _)| *at < item.leaves_from)].push(item);
        }
        let mut order = Vec::with_capacity(self.operations.len());
        for (period, items) in periods.iter().enumerate() {
            // In the last period, a value has to leave only if a result names it or a later value.
            let staying = items
                .iter()
                .rev()
                .take_while(|item| period == empties.len() && !item.is_claimed());
            let leaving = items.len() - staying.count();
            let mut left = 0;
            for (entered, item) in items.iter().enumerate() {
                while left < entered.min(leaving) && items[left].leaves_from < item.enters_from {
                    order.extend(items[left].dequeue);
                    left += 1;
                }
                order.push(item.enqueue);
            }
            order.extend(items[left..leaving].iter().filter_map(|item| item.dequeue));
            order.extend(empties.get(period).map(|(_, number)| *number));
        }
        Ok(order)
    }

    /// Orders the values. A value can be next once no other has to enter or to leave before it.
    fn sequence(&self) -> Result<Vec<usize>, Refutation> {
        let all = &self.all;
        let sorted = |time: fn(&Item) -> u64| {
            let mut times: Vec<_> = all.iter().map(time).zip(0..).collect();
            times.sort_unstable();
            times.into_iter().peekable()
        };
        let mut earliest = [
            sorted(|item| item.enters_from),
            sorted(|item| item.leaves_from),
        ];
        let mut latest = [sorted(|item| item.enters_by), sorted(|item| item.leaves_by)];
        // At how many of the queue's two ends each value is free to be next.
        let mut free_ends = vec![0u8; all.len()];
        let mut sequence = Vec::with_capacity(all.len());
        while sequence.len() < all.len() {
            let ordered = sequence.len();
            let [entering, leaving] = latest.each_mut().map(|times| {
                while times
                    .next_if(|(_, position): &(u64, usize)| free_ends[*position] == 2)
                    .is_some()
                {}
                *times.peek().expect("a value is left")
            });
            for (times, (deadline, _)) in earliest.iter_mut().zip([entering, leaving]) {
                while let Some((_, position)) = times.next_if(|(from, _)| *from <= deadline) {
                    free_ends[position] += 1;
                    if free_ends[position] == 2 {
                        sequence.push(position);
                    }
                }
            }
            if sequence.len() == ordered {
                let overtaker = all[leaving.1].dequeue.expect("it has a deadline");
                return Err(self.refute(overtaker, &[entering.1]));
            }
        }
        Ok(sequence)
    }

    /// For each dequeue that found nothing, the first moment of its call at which no value has to be present.
    fn place_empties(&self, mut empties: Vec<usize>) -> Result<Vec<(u64, usize)>, Refutation> {
        empties.sort_by_key(|number| self.operations[*number].call);
        let mut items = self.all.iter().peekable();
        let mut placed = Vec::with_capacity(empties.len());
        let mut at = 0;
        for number in empties {
            at = at.max(self.operations[number].call);
            while let Some(item) = items.next_if(|item| item.enters_by < at) {
                at = at.max(item.leaves_from);
            }
            if self.operations[number].ret < Some(at) {
                return Err(self.refute(number, &self.cover(self.operations[number])));
            }
            placed.push((at, number));
        }
        Ok(placed)
    }

    /// The fewest values that keep the queue from being empty during a call.
    fn cover(&self, empty: &Operation<QueueOp>) -> Vec<usize> {
        let mut positions = Vec::new();
        let mut at = empty.call;
        let mut from = 0;
        while Some(at) <= empty.ret {
            let entered = self.all.partition_point(|item| item.enters_by < at);
            let longest = (from..entered)
                .rev()
                .max_by_key(|position| self.all[*position].leaves_from);
            let longest = longest.expect("the call is covered");
            positions.push(longest);
            at = self.all[longest].leaves_from;
            from = entered;
        }
        positions
    }

    /// A dequeue has skipped the values at these ascending positions.
    fn refute(&self, dequeue: usize, skipped: &[usize]) -> Refutation {
        let value = self.all[skipped[skipped.len() - 1]].value;
        let mut refutation = Refutation::new(Anomaly::Skipped, Some(value), [dequeue]);
        refutation.culprit = Some(dequeue);
        for item in skipped.iter().map(|position| &self.all[*position]) {
            refutation.cited.push(item.enqueue);
            refutation.cited.extend(item.dequeue);
        }
        // Only the other results show that no dequeue is left for a value that none returned.
        if let Some(&last) = skipped
            .iter()
            .rfind(|position| !self.all[**position].is_claimed())
        {
            let rivals = self.all[..last].iter().filter(|item| !item.is_claimed());
            refutation.context.extend(rivals.map(|item| item.enqueue));
            let claims = self.all.iter().filter_map(|item| item.dequeue);
            let is_earlier = |number: &usize| {
                Some(self.operations[*number].call) <= self.operations[dequeue].ret
            };
            refutation.context.extend(claims.filter(is_earlier));
        }
        refutation
    }
}
