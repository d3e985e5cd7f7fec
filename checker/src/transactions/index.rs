//! An index of a history's keys and appended elements.

use super::{Operation, Status, Transaction};

pub(super) const NONE: u32 = u32::MAX;

#[derive(Clone, Copy, Debug)]
pub(super) struct Append {
    pub(super) key: u32,
    pub(super) element: u64,
    pub(super) transaction: u32,
    /// The append's index in the list of all appends, sorted by transaction, key and position in the transaction.
    sent: u32,
    /// Whether this is its transaction's last append to the key.
    pub(super) is_last: bool,
    pub(super) status: Status,
}

pub(super) struct Index {
    /// All keys, sorted. A key's index in this list is called its key number.
    pub(super) keys: Vec<u32>,
    /// For each key number, whether some element was appended to the key twice.
    pub(super) ambiguous: Vec<bool>,
    /// All appends, sorted by key number and element.
    pub(super) appends: Vec<Append>,
    /// For each key number, the index of its first append, followed by the total.
    starts: Vec<u32>,
    /// The append IDs, sorted by transaction, key and position in the transaction.
    own: Vec<u32>,
    /// For each transaction, the index of its first append in `own`, followed by the total.
    own_starts: Vec<u32>,
    /// A direct lookup table from key to key number; empty if the keys are too large.
    table: Vec<u32>,
}

impl Index {
    pub(super) fn of(transactions: &[Transaction]) -> Self {
        let operations = || transactions.iter().flat_map(|t| &t.operations);
        let mut keys: Vec<u32> = operations().map(key_of).collect();
        let count = keys.len();
        let largest = keys.iter().max().map_or(0, |key| *key as usize);
        let mut table = Vec::new();
        if largest <= 4 * count {
            let mut used = vec![false; largest + 1];
            keys.iter().for_each(|key| used[*key as usize] = true);
            keys = (0..)
                .zip(&used)
                .filter_map(|(k, used)| used.then_some(k))
                .collect();
            table = vec![NONE; largest + 1];
            for (number, key) in (0..).zip(&keys) {
                table[*key as usize] = number;
            }
        } else {
            keys.sort_unstable();
            keys.dedup();
        }
        let mut index = Self {
            ambiguous: vec![false; keys.len()],
            starts: vec![0; keys.len() + 1],
            appends: Vec::new(),
            own: Vec::new(),
            own_starts: vec![0],
            keys,
            table,
        };
        let mut appends = Vec::new();
        let mut groups = KeyGroups::default();
        for (number, transaction) in (0..).zip(transactions) {
            groups.each(&index, transaction, |key, places| {
                let from = appends.len();
                for place in places {
                    if let Operation::Append { element, .. } = transaction.operations[*place] {
                        appends.push(Append {
                            key,
                            element,
                            transaction: number,
                            sent: appends.len() as u32,
                            is_last: false,
                            status: transaction.status,
                        });
                    }
                }
                if let Some(last) = appends[from..].last_mut() {
                    last.is_last = true;
                }
            });
            index.own_starts.push(appends.len() as u32);
        }
        appends.sort_unstable_by_key(|a| (a.key, a.element, a.sent));
        index.own = vec![NONE; appends.len()];
        for (id, append) in (0..).zip(&appends) {
            index.own[append.sent as usize] = id;
            index.starts[append.key as usize + 1] += 1;
        }
        for key in 0..index.keys.len() {
            index.starts[key + 1] += index.starts[key];
        }
        for pair in appends.windows(2) {
            if (pair[0].key, pair[0].element) == (pair[1].key, pair[1].element) {
                index.ambiguous[pair[0].key as usize] = true;
            }
        }
        index.appends = appends;
        index
    }

    pub(super) fn number(&self, key: u32) -> u32 {
        match self.table.get(key as usize) {
            Some(number) => *number,
            None => self.keys.partition_point(|k| *k < key) as u32,
        }
    }

    /// The ID of the append of `element` to the key with this number.
    pub(super) fn find(&self, key: u32, element: u64) -> Option<u32> {
        let range = self.range(key);
        let from = range.start;
        let place = self.appends[range].binary_search_by_key(&element, |a| a.element);
        place.ok().map(|at| (from + at) as u32)
    }

    /// A transaction's appends to the key with this number, in order.
    pub(super) fn own(&self, transaction: u32, key: u32) -> &[u32] {
        let [from, to] = [0, 1].map(|next| self.own_starts[transaction as usize + next] as usize);
        let own = &self.own[from..to];
        let key_of = |id: &u32| self.appends[*id as usize].key;
        let first = own.partition_point(|id| key_of(id) < key);
        let count = own[first..].partition_point(|id| key_of(id) == key);
        &own[first..first + count]
    }

    /// The previous append by the same transaction to the same key.
    pub(super) fn before(&self, id: u32) -> Option<u32> {
        let append = &self.appends[id as usize];
        let before = self.own[append.sent.checked_sub(1)? as usize];
        let other = &self.appends[before as usize];
        let same = (other.transaction, other.key) == (append.transaction, append.key);
        same.then_some(before)
    }

    pub(super) fn range(&self, key: u32) -> std::ops::Range<usize> {
        self.starts[key as usize] as usize..self.starts[key as usize + 1] as usize
    }
}

pub(super) fn key_of(operation: &Operation) -> u32 {
    match operation {
        Operation::Append { key, .. } | Operation::Read { key, .. } => *key,
    }
}

#[derive(Default)]
pub(super) struct KeyGroups {
    places: Vec<(u32, usize)>,
    of_key: Vec<usize>,
}

impl KeyGroups {
    /// Calls `f` with each key number and the indices of the operations on that key.
    pub(super) fn each(
        &mut self,
        index: &Index,
        transaction: &Transaction,
        mut f: impl FnMut(u32, &[usize]),
    ) {
        let operations = transaction.operations.iter().enumerate();
        self.places.clear();
        self.places
            .extend(operations.map(|(at, op)| (index.number(key_of(op)), at)));
        self.places.sort_unstable();
        for group in self.places.chunk_by(|a, b| a.0 == b.0) {
            self.of_key.clear();
            self.of_key.extend(group.iter().map(|(_, at)| *at));
            f(group[0].0, &self.of_key);
        }
    }
}
