//! Key ranges, and the ranges that a request reads or deletes.

use std::ops::{Bound, RangeBounds as _};

use crate::history::{Bytes, RangeRequest, Request, TxnOp};
use crate::model::bounds;

/// A key or a range of keys, in etcd's encoding.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyRange<'a> {
    pub key: &'a Bytes,
    pub end: &'a Bytes,
}

impl<'a> KeyRange<'a> {
    pub(crate) fn new(key: &'a Bytes, end: &'a Bytes) -> Self {
        Self { key, end }
    }

    pub(crate) fn contains(self, key: &Bytes) -> bool {
        bounds(self.key, self.end).is_some_and(|bounds| bounds.contains(key))
    }

    pub(crate) fn covers(self, part: KeyRange<'_>) -> bool {
        let (Some((_, end)), Some((_, part_end))) =
            (bounds(self.key, self.end), bounds(part.key, part.end))
        else {
            return false;
        };
        // No key is empty, so a range that starts at `\0` starts at the first key.
        let covers_start = self.key <= part.key || self.key.as_slice() == [0];
        covers_start
            && match (end, part_end) {
                (Bound::Unbounded, _) => true,
                (_, Bound::Unbounded) => false,
                (Bound::Excluded(end), Bound::Included(last)) => last < end,
                (
                    Bound::Included(end) | Bound::Excluded(end),
                    Bound::Included(last) | Bound::Excluded(last),
                ) => last <= end,
            }
    }

    pub(crate) fn overlaps(self, other: KeyRange<'_>) -> bool {
        self.contains(other.key) || other.contains(self.key)
    }
}

fn txn_ops(request: &Request) -> impl Iterator<Item = &TxnOp> {
    let txn = match request {
        Request::Txn(txn) => Some(txn),
        _ => None,
    };
    txn.into_iter().flat_map(|txn| txn.ops())
}

/// The range requests of a request, including those in both branches of a transaction.
pub(crate) fn reads(request: &Request) -> impl Iterator<Item = &RangeRequest> {
    let own = match request {
        Request::Range(range) => Some(range),
        _ => None,
    };
    own.into_iter()
        .chain(txn_ops(request).filter_map(|op| match op {
            TxnOp::Range(range) => Some(range),
            _ => None,
        }))
}

/// The ranges that a request may delete.
pub(crate) fn deletes(request: &Request) -> impl Iterator<Item = KeyRange<'_>> {
    let own = match request {
        Request::Delete(delete) => Some(delete),
        _ => None,
    };
    let in_txn = txn_ops(request).filter_map(|op| match op {
        TxnOp::Delete(delete) => Some(delete),
        _ => None,
    });
    let all = own.into_iter().chain(in_txn);
    all.map(|delete| KeyRange::new(&delete.key, &delete.range_end))
}

/// The ranges that the top-level comparisons of a transaction test.
pub(crate) fn compared(request: &Request) -> impl Iterator<Item = KeyRange<'_>> {
    let compares = match request {
        Request::Txn(txn) => txn.compare.as_slice(),
        _ => &[],
    };
    let compares = compares.iter();
    compares.map(|compare| KeyRange::new(&compare.key, &compare.range_end))
}

/// Whether a request may put or delete a key.
pub(crate) fn may_write(request: &Request, key: &Bytes) -> bool {
    request.puts().any(|put| put.key == *key) || deletes(request).any(|range| range.contains(key))
}

/// Whether a request writes regardless of the store's state.
pub(crate) fn is_unconditional_write(request: &Request) -> bool {
    let is_nested = |op: &TxnOp| matches!(op, TxnOp::Txn(_));
    request.writes() && compared(request).next().is_none() && !txn_ops(request).any(is_nested)
}
