//! The budget of a search: steps, bytes and a stop flag.

use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicBool, Ordering};

use super::Options;
use super::search::SLOTS_MAX;

/// The limit that ended a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exhausted {
    Configurations,
    Bytes,
    Stopped,
    Overlap,
}

impl Exhausted {
    pub(super) fn why(self) -> String {
        match self {
            Self::Configurations => "the budget of configurations was exhausted".into(),
            Self::Bytes => "the budget of bytes was exhausted".into(),
            Self::Stopped => "the check was stopped".into(),
            Self::Overlap => {
                format!("more than {SLOTS_MAX} operations are pending at the same time")
            }
        }
    }
}

/// The most that an allocator adds to a small allocation.
pub(super) const ALLOCATION_BYTES: usize = 32;

/// Counts the bytes that a value hashes.
struct ByteCounter(usize);

impl Hasher for ByteCounter {
    fn write(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }

    /// A collection hashes its length, and has an allocation.
    fn write_usize(&mut self, _: usize) {
        self.0 += 2 * ALLOCATION_BYTES;
    }

    /// A string ends with this byte.
    fn write_u8(&mut self, byte: u8) {
        self.0 += if byte == 0xff {
            2 * ALLOCATION_BYTES
        } else {
            1
        };
    }

    fn finish(&self) -> u64 {
        self.0 as u64
    }
}

/// Estimates a value's memory generously, since collections have up to twice the room that they use.
pub(super) fn estimate_bytes<T: Hash>(value: &T) -> usize {
    let mut counter = ByteCounter(0);
    if std::mem::needs_drop::<T>() {
        value.hash(&mut counter);
    }
    size_of::<T>() + 3 * counter.0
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

/// What one search may still use.
pub(super) struct Allowance<'a> {
    /// The number of search states that may still be created.
    pub(super) left: u64,
    pub(super) bytes_max: usize,
    pub(super) frontier_max: usize,
    stop: Option<&'a AtomicBool>,
}

pub(super) fn is_raised(stop: Option<&AtomicBool>) -> bool {
    stop.is_some_and(|stop| stop.load(Ordering::Relaxed))
}

impl<'a> Allowance<'a> {
    pub(super) fn new(options: &Options<'a>, configurations: u64) -> Self {
        Self {
            left: configurations,
            bytes_max: options.bytes_max,
            frontier_max: options.frontier_max,
            stop: options.stop,
        }
    }

    /// Counts comparisons with earlier search states, which take most of the time if many results are unknown.
    pub(super) fn charge_comparisons(&mut self, count: u64) {
        const PER_STATE: u64 = 8;
        self.left = self.left.saturating_sub(count / PER_STATE);
    }

    /// Counts one new search state. `bytes` is the search's current memory use, including imminent growth.
    pub(super) fn charge(&mut self, bytes: usize) -> Result<(), Exhausted> {
        if is_raised(self.stop) {
            return Err(Exhausted::Stopped);
        }
        if bytes > self.bytes_max {
            return Err(Exhausted::Bytes);
        }
        self.left = self.left.checked_sub(1).ok_or(Exhausted::Configurations)?;
        Ok(())
    }
}
