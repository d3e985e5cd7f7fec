//! The budget of a search: steps, bytes and a stop flag.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::Options;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exhausted {
    Configurations,
    Bytes,
    Stopped,
    /// Another independently checked part of the history (such as another key) is not linearizable, so the result of
    /// this search is not needed.
    Moot,
}

impl Exhausted {
    pub(super) fn why(self) -> &'static str {
        match self {
            Self::Configurations => "the budget of configurations was exhausted",
            Self::Bytes => "the budget of bytes was exhausted",
            Self::Stopped => "the check was stopped",
            Self::Moot => "another part is violated",
        }
    }
}

/// The maximum number of insertions into the search's tables between two checks of the memory budget.
const CHECK_INTERVAL: usize = 4;

/// The bytes that a vector uses, including a reallocation that may happen before the next budget check.
pub(super) fn vec_bytes<T>(vec: &Vec<T>) -> usize {
    let held = vec.capacity() * size_of::<T>();
    let grows = vec.capacity() - vec.len() < CHECK_INTERVAL;
    held + if grows {
        held.max(CHECK_INTERVAL * size_of::<T>())
    } else {
        0
    }
}

/// The bytes that a hash table uses, including a reallocation that may happen before the next budget
/// check. During a reallocation, both the old and the new table exist.
pub(super) fn table_bytes<Entry>(len: usize, capacity: usize) -> usize {
    // `hashbrown` has one control byte per entry, and keeps one bucket in eight free.
    let held = capacity * 8 / 7 * (size_of::<Entry>() + 1);
    let grows = capacity - len < CHECK_INTERVAL;
    held + if grows {
        2 * held.max(CHECK_INTERVAL * size_of::<Entry>())
    } else {
        0
    }
}

/// The limits on search states and memory, shared by the searches of all independent parts of one history.
pub(super) struct Budget<'a> {
    configurations: AtomicU64,
    pub(super) bytes_per_part: usize,
    pub(super) frontier_max: usize,
    pub(super) moot: AtomicBool,
    stop: Option<&'a AtomicBool>,
}

/// The number of search states that a thread reserves from the shared budget at a time.
const RESERVE_BATCH: u64 = 256;

impl<'a> Budget<'a> {
    pub(super) fn new(options: &Options<'a>, configurations: u64, parts_at_a_time: usize) -> Self {
        Self {
            configurations: AtomicU64::new(configurations),
            bytes_per_part: options.bytes_max / parts_at_a_time.max(1),
            frontier_max: options.frontier_max,
            moot: AtomicBool::new(false),
            stop: options.stop,
        }
    }

    pub(super) fn left(&self) -> u64 {
        self.configurations.load(Ordering::Relaxed)
    }

    fn reserve(&self) -> Result<u64, Exhausted> {
        if self.stop.is_some_and(|stop| stop.load(Ordering::Relaxed)) {
            return Err(Exhausted::Stopped);
        }
        if self.moot.load(Ordering::Relaxed) {
            return Err(Exhausted::Moot);
        }
        let take = |left: u64| Some(left.saturating_sub(RESERVE_BATCH));
        let before = self
            .configurations
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, take)
            .unwrap_or(0);
        match before.min(RESERVE_BATCH) {
            0 => Err(Exhausted::Configurations),
            reserved => Ok(reserved),
        }
    }
}

pub(super) struct Allowance<'a, 'b> {
    pub(super) budget: &'a Budget<'b>,
    reserved: u64,
    /// The number of search states that may still be created under the current limit.
    limit: u64,
}

impl<'a, 'b> Allowance<'a, 'b> {
    pub(super) fn new(budget: &'a Budget<'b>) -> Self {
        Self {
            budget,
            reserved: 0,
            limit: u64::MAX,
        }
    }

    /// Runs `f`, which may create at most `limit` search states.
    pub(super) fn with_limit<T>(&mut self, limit: u64, f: impl FnOnce(&mut Self) -> T) -> T {
        self.limit = limit;
        let value = f(self);
        self.limit = u64::MAX;
        value
    }

    /// Counts one new search state against the budget. `bytes` is the search's current memory use, including imminent
    /// growth.
    pub(super) fn charge(&mut self, bytes: usize) -> Result<(), Exhausted> {
        if bytes > self.budget.bytes_per_part {
            return Err(Exhausted::Bytes);
        }
        if self.limit == 0 {
            return Err(Exhausted::Configurations);
        }
        self.limit -= 1;
        if self.reserved == 0 {
            self.reserved = self.budget.reserve()?;
        }
        self.reserved -= 1;
        Ok(())
    }
}

impl Drop for Allowance<'_, '_> {
    fn drop(&mut self) {
        self.budget
            .configurations
            .fetch_add(self.reserved, Ordering::Relaxed);
    }
}
