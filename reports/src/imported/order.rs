//! Finds each operation's place in the order that the page draws, and the model's states around it.
//!
//! Each independent part of a history, such as a key, has its own order. It ends where the operation that fits nowhere
//! returns. The order is replayed on one state, of which each step keeps two short descriptions.
//! `assets/viewer/order.js` turns the positions into points in time.

use std::sync::atomic::Ordering;

use linearizability::{Model, Operation, Options, order_before};
use serde::Serialize;

use crate::shorten;

const STATE_CHARS_MAX: usize = 240;
/// The number of characters shown before the first difference between two long states.
const CONTEXT_CHARS: usize = 60;
/// The search budget for a part beside the violated one. The check may not have decided that part.
const CONFIGURATIONS_PER_OPERATION: u64 = 1_000;

#[derive(Clone, Debug, Serialize)]
pub struct Placement {
    part: usize,
    /// The operation that fits nowhere has a step only if the order uses its effect without its result.
    step: Option<Step>,
    /// For the operation that fits nowhere, the state at the end of the order.
    end: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
struct Step {
    position: usize,
    before: String,
    after: String,
    /// Whether the result is ignored, since it was not known before the violation.
    pending: bool,
}

impl Placement {
    pub(super) fn is_end(&self) -> bool {
        self.end.is_some()
    }

    /// The length of the descriptions, in bytes.
    pub(crate) fn size(&self) -> usize {
        let step = self.step.as_ref();
        step.map_or(0, |step| step.before.len() + step.after.len())
            + self.end.as_ref().map_or(0, String::len)
    }
}

pub struct Replay<'a, M: Model, D> {
    pub model: &'a M,
    pub history: &'a [Operation<M::Op>],
    /// The index of the operation that fits nowhere; `None` for a pass.
    pub impossible: Option<usize>,
    /// Describes a state, or the part of it that matters to an operation.
    pub describe: D,
    pub options: Options<'a>,
}

impl<M: Model, D: Fn(&M::State, &M::Op) -> String> Replay<'_, M, D> {
    /// Searches for the order of each part of `objects`, and records it in `listed`. A part whose order is not found
    /// gets no placements.
    pub fn search(&self, objects: &[Vec<usize>], listed: &mut [super::Operation]) {
        let mut parts: Vec<Vec<usize>> = Vec::new();
        for object in objects {
            for part in self.model.partition(&self.select(object)) {
                parts.push(part.into_iter().map(|at| object[at]).collect());
            }
        }
        // The violated part comes first, so that no other uses up the time.
        parts.sort_by_cached_key(|part| self.impossible_in(part).is_none());
        let time = self.violation_time().unwrap_or(u64::MAX);
        for (number, part) in parts.iter().enumerate() {
            if self.is_stopped() {
                return;
            }
            let impossible = self.impossible_in(part);
            let mut options = self.options;
            options.core_max = 0;
            if impossible != self.impossible {
                let budget = CONFIGURATIONS_PER_OPERATION * part.len() as u64;
                options.configurations_max = options.configurations_max.min(budget);
            }
            let Some(order) = order_before(self.model, &self.select(part), time, &options) else {
                continue;
            };
            let order: Vec<usize> = order.into_iter().map(|at| part[at]).collect();
            if let Some(state) = self.record(number, &order, listed)
                && let Some(index) = impossible
            {
                let end = (self.describe)(&state, &self.history[index].op);
                let placement = listed[index].placement.get_or_insert(Placement {
                    part: number,
                    step: None,
                    end: None,
                });
                placement.end = Some(crate::clip(&end));
            }
        }
    }

    /// Replays the order of one part into `listed`. Returns the last state, unless the replay was stopped or rejected.
    pub(super) fn record(
        &self,
        part: usize,
        order: &[usize],
        listed: &mut [super::Operation],
    ) -> Option<M::State> {
        let mut state = self.model.initial();
        for (position, &index) in order.iter().enumerate() {
            let Operation { op, ret, .. } = &self.history[index];
            let pending = self.violation_time().is_some_and(|time| *ret >= Some(time))
                && !self.model.is_read_only(op);
            let forgotten = pending.then(|| self.model.forget(op));
            let before = (self.describe)(&state, op);
            if self.is_stopped()
                || !self
                    .model
                    .apply(&mut state, forgotten.as_ref().unwrap_or(op))
            {
                return None;
            }
            let [before, after] = abbreviate(&before, &(self.describe)(&state, op));
            let step = Some(Step {
                position,
                before,
                after,
                pending,
            });
            listed[index].placement = Some(Placement {
                part,
                step,
                end: None,
            });
        }
        Some(state)
    }

    fn select(&self, indexes: &[usize]) -> Vec<Operation<M::Op>> {
        indexes
            .iter()
            .map(|index| self.history[*index].clone())
            .collect()
    }

    fn impossible_in(&self, part: &[usize]) -> Option<usize> {
        self.impossible.filter(|index| part.contains(index))
    }

    fn violation_time(&self) -> Option<u64> {
        self.history[self.impossible?].ret
    }

    fn is_stopped(&self) -> bool {
        self.options
            .stop
            .is_some_and(|stop| stop.load(Ordering::Relaxed))
    }
}

/// Shortens two states so that their first difference stays visible.
fn abbreviate(before: &str, after: &str) -> [String; 2] {
    let common = before
        .chars()
        .zip(after.chars())
        .take_while(|(a, b)| a == b)
        .count();
    [before, after].map(|text| {
        if before == after || common + CONTEXT_CHARS <= STATE_CHARS_MAX {
            return shorten(text, STATE_CHARS_MAX);
        }
        let rest: String = text
            .chars()
            .skip(common - CONTEXT_CHARS)
            .take(STATE_CHARS_MAX + 1)
            .collect();
        format!("…{}", shorten(&rest, STATE_CHARS_MAX))
    })
}
