//! Selects the preloaded keys that the checks must see: each key that some record treats differently from the key
//! before it.

use std::ops::Range;

use hashbrown::HashSet;

use super::batch_start;
use crate::history::{
    Asked, Bytes, KeyValue, Modelled, ObservationRecord, Preload, RangeRequest, Record, Request,
    Response, TxnOp, TxnRequest,
};
use crate::run::Recorded;

/// Returns the preload with the keys that these records need added to its modelled keys.
pub(super) fn select(earlier: &Preload, recorded: &Recorded) -> Preload {
    let mut selection = Selection {
        preload: Preload {
            keys: earlier.keys.min(Preload::KEYS_MAX),
            digested: 0,
            ..earlier.clone()
        },
        exact_ranges: HashSet::new(),
    };
    if earlier.keys > 0 {
        selection.add_records(recorded);
    }
    selection.preload
}

struct Selection {
    preload: Preload,
    /// The ranges that were already added, since traffic repeats them.
    exact_ranges: HashSet<Range<u32>>,
}

impl Selection {
    fn add_records(&mut self, recorded: &Recorded) {
        for record in &recorded.history.list {
            match record {
                Record::Invoke(invoke) => self.add_request(&invoke.request),
                Record::Watch(delivery) => {
                    self.add_returned(delivery.response.events.iter().map(|event| &event.kv));
                }
                _ => {}
            }
        }
        for record in &recorded.observations.list {
            match record {
                ObservationRecord::Asked(asked) => self.add_asked(asked),
                ObservationRecord::Page(page) => {
                    self.add_returned(&page.kvs);
                    for span in &page.digest {
                        self.split_around(span.numbers());
                    }
                }
                _ => {}
            }
        }
    }

    fn add_asked(&mut self, asked: &Asked) {
        if let Some(first) = batch_start(&self.preload, asked) {
            return self.split_around(self.preload.batch_from(first));
        }
        match &asked.request {
            // The response names every key that it depends on.
            Request::Range(range)
                if RangeRequest {
                    revision: 0,
                    ..range.clone()
                }
                .is_plain() =>
            {
                self.split_around(self.numbers(&range.key, &range.range_end));
                if let Some(Response::Range(response)) = asked.outcome.response() {
                    self.add_returned(&response.kvs);
                }
            }
            request => self.add_request(request),
        }
    }

    fn add_request(&mut self, request: &Request) {
        match request {
            Request::Range(range) => self.add_exact(&range.key, &range.range_end),
            Request::Put(put) => self.add_exact(&put.key, &Bytes::EMPTY),
            Request::Delete(delete) => self.add_exact(&delete.key, &delete.range_end),
            Request::Txn(txn) => self.add_txn(txn),
            Request::Watch(watch) => self.split_around(self.numbers(&watch.key, &watch.range_end)),
            _ => {}
        }
    }

    fn add_txn(&mut self, txn: &TxnRequest) {
        for compare in &txn.compare {
            self.add_exact(&compare.key, &compare.range_end);
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                TxnOp::Range(range) => self.add_exact(&range.key, &range.range_end),
                TxnOp::Put(put) => self.add_exact(&put.key, &Bytes::EMPTY),
                TxnOp::Delete(delete) => self.add_exact(&delete.key, &delete.range_end),
                TxnOp::Txn(inner) => self.add_txn(inner),
            }
        }
    }

    fn add_returned<'a>(&mut self, kvs: impl IntoIterator<Item = &'a KeyValue>) {
        for kv in kvs {
            self.add_exact(&kv.key, &Bytes::EMPTY);
        }
    }

    fn add_exact(&mut self, key: &Bytes, end: &Bytes) {
        let numbers = self.numbers(key, end);
        if !numbers.is_empty() && self.exact_ranges.insert(numbers.clone()) {
            self.split_around(numbers.clone());
            let exact = numbers.map(|number| (number, Modelled::Exact));
            self.preload.modelled.extend(exact);
        }
    }

    /// Ensures that no key represents keys both inside and outside of this range.
    fn split_around(&mut self, numbers: Range<u32>) {
        for number in [numbers.start, numbers.end] {
            if !numbers.is_empty() && number < self.preload.keys {
                let entry = self.preload.modelled.entry(number);
                entry.or_insert(Modelled::Representative);
            }
        }
    }

    /// The numbers of the preloaded keys in a request's range.
    fn numbers(&self, key: &Bytes, end: &Bytes) -> Range<u32> {
        match end.as_slice() {
            [] => self
                .preload
                .number(key)
                .map_or(0..0, |number| number..number + 1),
            [0] => self.count_below(key)..self.preload.keys,
            _ => self.count_below(key)..self.count_below(end),
        }
    }

    fn count_below(&self, key: &Bytes) -> u32 {
        let (mut low, mut high) = (0, self.preload.keys);
        while low < high {
            let middle = low.midpoint(high);
            if Preload::key(middle) < *key {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }
}
