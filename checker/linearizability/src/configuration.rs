//! Search states ("configurations"), and sets that keep only those that no other state makes redundant.

use std::collections::HashMap;

use super::budget::{table_bytes, vec_bytes};
use super::tables::{BuildFastHasher, NONE, UsedCounts};

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Slots<const W: usize>([u64; W]);

impl<const W: usize> Slots<W> {
    pub(super) const EMPTY: Self = Self([0; W]);

    pub(super) fn has(&self, slot: u32) -> bool {
        self.0[slot as usize / 64] >> (slot % 64) & 1 == 1
    }

    pub(super) fn insert(&mut self, slot: u32) {
        self.0[slot as usize / 64] |= 1 << (slot % 64);
    }

    pub(super) fn remove(&mut self, slot: u32) {
        self.0[slot as usize / 64] &= !(1 << (slot % 64));
    }

    pub(super) fn without(&self, other: &Self) -> Self {
        Self(std::array::from_fn(|i| self.0[i] & !other.0[i]))
    }

    pub(super) fn len(&self) -> u32 {
        self.0.iter().map(|word| word.count_ones()).sum()
    }

    pub(super) fn is_subset(&self, other: &Self) -> bool {
        self.without(other) == Self::EMPTY
    }

    pub(super) fn iter(self) -> impl Iterator<Item = u32> {
        (0..).zip(self.0).flat_map(|(word, mut bits): (u32, u64)| {
            std::iter::from_fn(move || {
                (bits != 0).then(|| {
                    let bit = bits.trailing_zeros();
                    bits &= bits - 1;
                    64 * word + bit
                })
            })
        })
    }
}

/// A search state: the result of a legal order of all operations that have returned so far.
#[derive(Clone, Copy, Debug)]
pub(super) struct Configuration<const W: usize> {
    pub(super) state: u32,
    /// The operations with unknown results that have taken effect in this state, as an index into [`UsedCounts`].
    pub(super) used: u32,
    /// The order of operations that led to this state, as an index into [`Trace`](super::tables::Trace).
    pub(super) trace: u32,
    /// Pending operations that have a place in the order.
    pub(super) done: Slots<W>,
    /// The writes among them whose place is final. The others fitted somewhere without changing the state, so each may
    /// still take effect later instead.
    pub(super) applied: Slots<W>,
}

impl<const W: usize> Configuration<W> {
    /// Frees the slot of an operation that has returned.
    pub(super) fn release(&mut self, slot: u32) {
        self.done.remove(slot);
        self.applied.remove(slot);
    }
}

/// A set of search states (configurations) in which none dominates another, that is, makes it redundant.
///
/// Two configurations are comparable only if they have the same model state and have applied the same pending writes.
/// One then dominates if it has applied all of the other's reads, and no more operations with unknown results.
pub(super) struct Antichain<const W: usize> {
    all: Vec<Entry<W>>,
    /// A hash index over the search states, by model state and applied writes. Built only for larger sets.
    heads: HashMap<(u32, Slots<W>), u32, BuildFastHasher>,
    /// The number of comparisons that the latest insertion made.
    pub(super) comparisons: u64,
}

struct Entry<const W: usize> {
    configuration: Configuration<W>,
    /// The next search state with the same key in the hash index.
    next: u32,
    dominated: bool,
}

/// Up to this many search states, a linear scan is faster than a hash table.
const SCAN_MAX: usize = 8;

/// If the hash index has grown beyond this capacity, it is freed instead of being reused for the history's next event.
const REUSE_MAX: usize = 1 << 10;

impl<const W: usize> Antichain<W> {
    pub(super) fn new() -> Self {
        Self {
            all: Vec::new(),
            heads: HashMap::default(),
            comparisons: 0,
        }
    }

    pub(super) fn clear(&mut self) {
        self.all.clear();
        if self.heads.capacity() > REUSE_MAX {
            self.heads = HashMap::default();
        } else if !self.heads.is_empty() {
            self.heads.clear();
        }
    }

    fn key(configuration: &Configuration<W>) -> (u32, Slots<W>) {
        (configuration.state, configuration.applied)
    }

    /// Adds a search state, unless one in the set makes it redundant. Returns whether it was added.
    pub(super) fn insert(&mut self, new: Configuration<W>, used: &UsedCounts) -> bool {
        let key = Self::key(&new);
        let by_table = self.all.len() >= SCAN_MAX;
        if by_table && self.heads.is_empty() {
            self.fill_table();
        }
        let head = self.heads.get(&key).copied().unwrap_or(NONE);
        let mut at = if by_table { head } else { 0 };
        self.comparisons = 0;
        while (at as usize) < self.all.len() {
            self.comparisons += 1;
            let is_peer = by_table || Self::key(&self.all[at as usize].configuration) == key;
            let entry = &mut self.all[at as usize];
            if is_peer && !entry.dominated {
                let old = &entry.configuration;
                if new.done.is_subset(&old.done) && used.is_within(old.used, new.used) {
                    return false;
                }
                if old.done.is_subset(&new.done) && used.is_within(new.used, old.used) {
                    entry.dominated = true;
                }
            }
            at = if by_table { entry.next } else { at + 1 };
        }
        if by_table {
            self.heads.insert(key, self.all.len() as u32);
        }
        self.all.push(Entry {
            configuration: new,
            next: head,
            dominated: false,
        });
        true
    }

    fn fill_table(&mut self) {
        for at in 0..self.all.len() {
            let key = Self::key(&self.all[at].configuration);
            let next = self.heads.insert(key, at as u32).unwrap_or(NONE);
            self.all[at].next = next;
        }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// The search state at a position, unless a later one has made it redundant.
    pub(super) fn get(&self, position: usize) -> Option<Configuration<W>> {
        let entry = &self.all[position];
        (!entry.dominated).then_some(entry.configuration)
    }

    pub(super) fn configurations(&self) -> impl Iterator<Item = Configuration<W>> {
        let live = self.all.iter().filter(|entry| !entry.dominated);
        live.map(|entry| entry.configuration)
    }

    pub(super) fn bytes(&self) -> usize {
        let (len, capacity) = (self.heads.len(), self.heads.capacity());
        vec_bytes(&self.all) + table_bytes::<((u32, Slots<W>), u32)>(len, capacity)
    }
}
