//! Checks reads of transactions against their own appends and against each other.

use super::index::{Index, KeyGroups, NONE};
use super::{Anomaly, AnomalyList, Operation, Status, Transaction};

/// A transaction's read of a key, excluding its own appends.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExternalRead<'a> {
    pub(super) key: u32,
    pub(super) transaction: u32,
    pub(super) elements: &'a [u64],
    /// Whether the transaction also appended to the key.
    pub(super) appends: bool,
}

/// The order of a key's elements, as the longest read of that key shows it.
#[derive(Clone, Debug)]
pub(super) struct Order<'a> {
    pub(super) elements: &'a [u64],
    pub(super) reader: u32,
    /// The append that wrote each element of the list.
    pub(super) appends: Vec<u32>,
    /// Whether all reads agree with this order, and each element was appended exactly once.
    pub(super) sound: bool,
}

pub(super) struct Reads<'a> {
    /// For each transaction, whether it took effect.
    pub(super) committed: Vec<bool>,
    pub(super) external: Vec<ExternalRead<'a>>,
    /// The order of each key's elements, indexed by key number.
    pub(super) orders: Vec<Order<'a>>,
    /// For each append, its position in its key's order.
    pub(super) places: Vec<u32>,
}

struct ReadsBuilder<'a, 'f> {
    index: &'a Index,
    reads: Reads<'a>,
    queue: Vec<u32>,
    /// For each append, whether it has already been reported as aborted but read.
    aborted_read: Vec<bool>,
    found: &'f mut AnomalyList,
}

impl<'a> Reads<'a> {
    /// Processes the committed transactions, then those with an unknown result whose elements turn out to have been
    /// read.
    pub(super) fn of(
        transactions: &'a [Transaction],
        index: &'a Index,
        found: &mut AnomalyList,
    ) -> Self {
        let orders = index.ambiguous.iter().map(|ambiguous| Order {
            elements: &[],
            reader: NONE,
            appends: Vec::new(),
            sound: !ambiguous,
        });
        let mut builder = ReadsBuilder {
            reads: Reads {
                committed: transactions
                    .iter()
                    .map(|t| t.status == Status::Committed)
                    .collect(),
                external: Vec::new(),
                orders: orders.collect(),
                places: vec![NONE; index.appends.len()],
            },
            queue: Vec::new(),
            aborted_read: vec![false; index.appends.len()],
            index,
            found,
        };
        let mut groups = KeyGroups::default();
        for (number, transaction) in (0..).zip(transactions) {
            if transaction.status == Status::Committed {
                builder.transaction(&mut groups, number, transaction);
            }
        }
        while let Some(number) = builder.queue.pop() {
            builder.transaction(&mut groups, number, &transactions[number as usize]);
        }
        builder.reads
    }
}

impl<'a> ReadsBuilder<'a, '_> {
    fn transaction(&mut self, groups: &mut KeyGroups, number: u32, transaction: &'a Transaction) {
        let index = self.index;
        groups.each(index, transaction, |key, places| {
            let mut own = Vec::new();
            let mut before: Option<&[u64]> = None;
            let mut consistent = true;
            for place in places {
                let elements = match &transaction.operations[*place] {
                    Operation::Append { element, .. } => {
                        own.push(*element);
                        continue;
                    }
                    Operation::Read { elements, .. } => elements.as_slice(),
                };
                let base = elements.strip_suffix(own.as_slice());
                let as_expected = match (before, base) {
                    (None, base) => base.is_some(),
                    (Some(before), base) => base == Some(before),
                };
                if !as_expected {
                    consistent = false;
                    break;
                }
                before = base;
                self.observe(number, key, elements);
            }
            if !consistent {
                self.found.add(Anomaly::Internal {
                    transaction: number as usize,
                    key: index.keys[key as usize],
                });
            }
            if let Some(elements) = before {
                self.reads.external.push(ExternalRead {
                    key,
                    transaction: number,
                    elements,
                    appends: !index.own(number, key).is_empty(),
                });
            }
        });
    }

    /// Compares a list that was read with the longest list read from that key so far, and keeps the longer. One must be
    /// a prefix of the other.
    fn observe(&mut self, reader: u32, key: u32, elements: &'a [u64]) {
        if self.index.ambiguous[key as usize] {
            return;
        }
        let order = &self.reads.orders[key as usize];
        let known = order.elements;
        if known.starts_with(elements) {
            return;
        }
        if elements.starts_with(known) {
            self.reads.orders[key as usize].elements = elements;
            self.reads.orders[key as usize].reader = reader;
            for element in &elements[known.len()..] {
                let append = self.element(reader, key, *element);
                let order = &mut self.reads.orders[key as usize];
                if append != NONE {
                    let place = &mut self.reads.places[append as usize];
                    if *place != NONE {
                        order.sound = false;
                        self.duplicate(reader, key, *element);
                    } else {
                        *place = order.appends.len() as u32;
                    }
                }
                self.reads.orders[key as usize].appends.push(append);
            }
            return;
        }
        let at = known
            .iter()
            .zip(elements)
            .take_while(|(a, b)| a == b)
            .count();
        if order.sound {
            self.found.add(Anomaly::IncompatibleOrder {
                key: self.index.keys[key as usize],
                readers: [order.reader as usize, reader as usize],
                place: at,
                elements: [known[at], elements[at]],
            });
        }
        self.reads.orders[key as usize].sound = false;
        for element in &elements[at..] {
            self.element(reader, key, *element);
        }
        let mut sorted = elements.to_vec();
        sorted.sort_unstable();
        if let Some(twice) = sorted.windows(2).find(|pair| pair[0] == pair[1]) {
            self.duplicate(reader, key, twice[0]);
        }
    }

    fn duplicate(&mut self, reader: u32, key: u32, element: u64) {
        self.found.add(Anomaly::DuplicateElements {
            reader: reader as usize,
            key: self.index.keys[key as usize],
            element,
        });
    }

    /// Finds the append of an element that was read, and reports it if it is missing or aborted.
    fn element(&mut self, reader: u32, key: u32, element: u64) -> u32 {
        let name = self.index.keys[key as usize];
        let Some(id) = self.index.find(key, element) else {
            self.reads.orders[key as usize].sound = false;
            self.found.add(Anomaly::UnwrittenRead {
                reader: reader as usize,
                key: name,
                element,
            });
            return NONE;
        };
        let append = &self.index.appends[id as usize];
        match append.status {
            Status::Committed => {}
            Status::Unknown => {
                let committed = &mut self.reads.committed[append.transaction as usize];
                if !*committed {
                    *committed = true;
                    self.queue.push(append.transaction);
                }
            }
            Status::Aborted => {
                if !std::mem::replace(&mut self.aborted_read[id as usize], true) {
                    self.found.add(Anomaly::AbortedRead {
                        writer: append.transaction as usize,
                        reader: reader as usize,
                        key: name,
                        element,
                    });
                }
            }
        }
        id
    }
}
