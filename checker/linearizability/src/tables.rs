//! Tables that search states refer to by index: model states, counts of applied unknown-result operations, and orders.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash, Hasher};

use super::Model;
use super::budget::{table_bytes, vec_bytes};

/// A fast multiplicative hash. Tables compare whole keys, so a collision only costs time.
#[derive(Clone, Copy, Default)]
pub(super) struct FastHasher(u64);

#[derive(Clone, Copy, Default)]
pub(super) struct BuildFastHasher;

impl BuildHasher for BuildFastHasher {
    type Hasher = FastHasher;

    fn build_hasher(&self) -> FastHasher {
        FastHasher(0)
    }
}

impl Hasher for FastHasher {
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.write_u64(u64::from_le_bytes(*word));
        }
        for byte in rest {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u64(&mut self, word: u64) {
        self.0 = (self.0.rotate_left(23) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn write_u32(&mut self, word: u32) {
        self.write_u64(u64::from(word));
    }

    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }

    fn finish(&self) -> u64 {
        self.0 ^ (self.0 >> 32)
    }
}

/// The sentinel for "no index", such as the end of a hash chain, or the predecessor of an order's first step.
pub(super) const NONE: u32 = u32::MAX;

pub(super) struct States<S> {
    all: Vec<S>,
    /// For each model state, the index of the next state with the same hash.
    next: Vec<u32>,
    heads: HashMap<u64, u32, BuildFastHasher>,
    heap_bytes: usize,
}

impl<S: Eq + Hash> States<S> {
    pub(super) fn new() -> Self {
        Self {
            all: Vec::new(),
            next: Vec::new(),
            heads: HashMap::default(),
            heap_bytes: 0,
        }
    }

    pub(super) fn intern(&mut self, state: S, model: &impl Model<State = S>) -> u32 {
        let hash = BuildFastHasher.hash_one(&state);
        let head = self.heads.get(&hash).copied().unwrap_or(NONE);
        let mut at = head;
        while at != NONE {
            if self.all[at as usize] == state {
                return at;
            }
            at = self.next[at as usize];
        }
        let number = self.all.len() as u32;
        self.heap_bytes += model.bytes(&state).saturating_sub(size_of::<S>());
        self.all.push(state);
        self.next.push(head);
        self.heads.insert(hash, number);
        number
    }

    pub(super) fn get(&self, number: u32) -> &S {
        &self.all[number as usize]
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn capacity(&self) -> usize {
        self.heads.capacity()
    }

    pub(super) fn bytes(&self) -> usize {
        let heads = table_bytes::<(u64, u32)>(self.heads.len(), self.heads.capacity());
        self.heap_bytes + vec_bytes(&self.all) + vec_bytes(&self.next) + heads
    }
}

impl<S: Eq + Hash> States<S> {
    /// Keeps only the states that `named` refers to, and updates those indexes.
    pub(super) fn retain(&mut self, named: &mut [u32], model: &impl Model<State = S>) {
        let mut renamed = vec![NONE; self.all.len()];
        for number in &*named {
            renamed[*number as usize] = 0;
        }
        let mut kept = 0;
        for (number, renamed) in renamed.iter_mut().enumerate() {
            if *renamed != NONE {
                *renamed = kept as u32;
                self.all.swap(kept, number);
                kept += 1;
            }
        }
        for number in named {
            *number = renamed[*number as usize];
        }
        self.all.truncate(kept);
        self.next.clear();
        self.heads.clear();
        self.heap_bytes = 0;
        for (number, state) in (0..).zip(&self.all) {
            let head = self.heads.insert(BuildFastHasher.hash_one(state), number);
            self.next.push(head.unwrap_or(NONE));
            self.heap_bytes += model.bytes(state).saturating_sub(size_of::<S>());
        }
    }
}

/// Interned lists that say how many operations with unknown results a search state has applied. Identical operations
/// form a class, and each list entry is (class, count).
pub(super) struct UsedCounts {
    /// The entries of all lists, each sorted by class.
    entries: Vec<(u32, u32)>,
    lists: Vec<UsedList>,
    heads: HashMap<u64, u32, BuildFastHasher>,
}

#[derive(Clone, Copy)]
struct UsedList {
    start: usize,
    len: u32,
    /// The sum of the counts.
    total: u32,
    /// The sum of a hash for each applied operation, which is the same in whatever order they were added.
    hash: u64,
    /// The index of the next list with the same hash.
    next: u32,
}

impl UsedCounts {
    /// Creates the table, in which index 0 is the empty list.
    pub(super) fn new() -> Self {
        let empty = UsedList {
            start: 0,
            len: 0,
            total: 0,
            hash: 0,
            next: NONE,
        };
        Self {
            entries: Vec::new(),
            lists: vec![empty],
            heads: HashMap::default(),
        }
    }

    fn get(&self, used: u32) -> &[(u32, u32)] {
        let list = &self.lists[used as usize];
        &self.entries[list.start..][..list.len as usize]
    }

    pub(super) fn total(&self, used: u32) -> u32 {
        self.lists[used as usize].total
    }

    pub(super) fn count(&self, used: u32, class: u32) -> u32 {
        let list = self.get(used);
        match list.binary_search_by_key(&class, |entry| entry.0) {
            Ok(at) => list[at].1,
            Err(_) => 0,
        }
    }

    pub(super) fn plus_one(&mut self, used: u32, class: u32) -> u32 {
        let old = self.lists[used as usize];
        let start = self.entries.len();
        self.entries
            .extend_from_within(old.start..old.start + old.len as usize);
        let at = start + self.entries[start..].partition_point(|entry| entry.0 < class);
        if self.entries.get(at).is_none_or(|entry| entry.0 != class) {
            self.entries.insert(at, (class, 0));
        }
        self.entries[at].1 += 1;
        let hash = old
            .hash
            .wrapping_add(BuildFastHasher.hash_one(self.entries[at]));
        let head = self.heads.get(&hash).copied().unwrap_or(NONE);
        let mut candidate = head;
        while candidate != NONE {
            if *self.get(candidate) == self.entries[start..] {
                self.entries.truncate(start);
                return candidate;
            }
            candidate = self.lists[candidate as usize].next;
        }
        let number = self.lists.len() as u32;
        self.heads.insert(hash, number);
        self.lists.push(UsedList {
            start,
            len: (self.entries.len() - start) as u32,
            total: old.total + 1,
            hash,
            next: head,
        });
        number
    }

    /// Whether count list `a` has, for every group of identical unknown-result operations, no higher count than list
    /// `b`.
    pub(super) fn is_within(&self, a: u32, b: u32) -> bool {
        if a == b || self.total(a) >= self.total(b) {
            return a == b;
        }
        // Lists tend to differ in their latest classes.
        let mut rest = self.get(b).iter().rev();
        self.get(a).iter().rev().all(|&(class, count)| {
            let found = rest.find(|entry| entry.0 <= class);
            found.is_some_and(|entry| entry.0 == class && count <= entry.1)
        })
    }

    pub(super) fn bytes(&self) -> usize {
        let heads = table_bytes::<(u64, u32)>(self.heads.len(), self.heads.capacity());
        // A list has many entries, so they may be about to double at any time.
        let entries = 2 * self.entries.capacity() * size_of::<(u32, u32)>();
        entries + vec_bytes(&self.lists) + heads
    }
}

/// One step of an order: the operation that took effect, the history event at which it did, and the previous step.
#[derive(Clone, Copy, Debug)]
pub(super) struct TraceNode {
    pub(super) before: u32,
    pub(super) number: Number,
    pub(super) event: u32,
}

pub(super) struct Trace {
    all: Vec<TraceNode>,
}

impl Trace {
    pub(super) fn new() -> Self {
        Self { all: Vec::new() }
    }

    pub(super) fn push(&mut self, placed: TraceNode) -> u32 {
        self.all.push(placed);
        self.all.len() as u32 - 1
    }

    /// Removes the latest step, to which nothing may refer.
    pub(super) fn pop(&mut self) {
        self.all.pop();
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn bytes(&self) -> usize {
        vec_bytes(&self.all)
    }

    pub(super) fn path(&self, end: u32) -> Vec<TraceNode> {
        let mut path = Vec::new();
        let mut at = end;
        while at != NONE {
            let placed = self.all[at as usize];
            path.push(placed);
            at = placed.before;
        }
        path.reverse();
        path
    }

    /// Frees every step that is not part of an order ending at one of `ends`, and updates those indexes.
    pub(super) fn retain<'n>(&mut self, ends: impl Iterator<Item = &'n mut u32>) {
        let mut renamed = vec![NONE; self.all.len()];
        let mut ends: Vec<_> = ends.collect();
        for end in &ends {
            let mut at = **end;
            while at != NONE && renamed[at as usize] == NONE {
                renamed[at as usize] = 0;
                at = self.all[at as usize].before;
            }
        }
        let mut kept = 0;
        for at in 0..self.all.len() {
            if renamed[at] != NONE {
                renamed[at] = kept as u32;
                let placed = self.all[at];
                let before = match placed.before {
                    NONE => NONE,
                    before => renamed[before as usize],
                };
                self.all[kept] = TraceNode { before, ..placed };
                kept += 1;
            }
        }
        self.all.truncate(kept);
        for end in &mut ends {
            if **end != NONE {
                **end = renamed[**end as usize];
            }
        }
    }
}

/// An operation's index within the part of the history that is being searched.
pub(super) type Number = u32;
