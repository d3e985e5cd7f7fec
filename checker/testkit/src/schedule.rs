//! The event queue of a simulated store.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Moment {
    /// This client sends a request.
    Call(u32),
    /// The operation with this index takes effect.
    Effect(usize),
    /// The lease expires, unless it was renewed and is no longer due at this time.
    Expiry { lease: i64, due: u64 },
}

/// Events in order of time. Events with equal times keep their order of insertion.
#[derive(Default)]
pub(crate) struct Schedule {
    queue: BinaryHeap<Reverse<(u64, u64, Moment)>>,
    inserted: u64,
}

impl Schedule {
    pub(crate) fn push(&mut self, time: u64, moment: Moment) {
        self.inserted += 1;
        self.queue.push(Reverse((time, self.inserted, moment)));
    }

    pub(crate) fn pop(&mut self) -> Option<(u64, Moment)> {
        let Reverse((time, _, moment)) = self.queue.pop()?;
        Some((time, moment))
    }
}
