//! The limits of one search.

use std::sync::atomic::{AtomicBool, Ordering};

use super::Options;

#[derive(Clone, Copy)]
pub(super) struct Budget<'a> {
    steps_max: u64,
    /// The steps that earlier searches have taken.
    spent: u64,
    pub bytes_max: usize,
    stop: Option<&'a AtomicBool>,
}

impl<'a> Budget<'a> {
    pub(super) fn of(options: &Options<'a>) -> Self {
        Self {
            steps_max: options.steps_max,
            spent: 0,
            bytes_max: options.bytes_max,
            stop: options.stop,
        }
    }

    /// What is left of this budget after a search of `steps` steps.
    pub(super) fn after(self, steps: u64) -> Self {
        Self {
            spent: self.spent + steps,
            ..self
        }
    }

    /// This budget, with at most `steps` steps left.
    pub(super) fn at_most(self, steps: u64) -> Self {
        Self {
            steps_max: self.steps_max.min(self.spent.saturating_add(steps)),
            ..self
        }
    }

    /// The reason to end a search that has taken this many steps and holds this many bytes.
    pub(super) fn exceeded(&self, steps: u64, bytes: usize) -> Option<String> {
        if self.spent + steps > self.steps_max {
            return Some(format!(
                "more than {} steps were needed (for a history file, raise --budget-configurations)",
                self.steps_max
            ));
        }
        if bytes > self.bytes_max {
            return Some(format!(
                "more than {} bytes were needed (for a history file, raise --budget-bytes)",
                self.bytes_max
            ));
        }
        let is_stopped = self.stop.is_some_and(|stop| stop.load(Ordering::Relaxed));
        is_stopped.then(|| "the search reached its time limit (--timeout of gauntlet check), or was interrupted".to_owned())
    }
}
