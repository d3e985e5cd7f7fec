//! WAL entries and the requests in them.

use std::collections::BTreeSet;

use api::pb::etcdserverpb::TxnRequest;
use api::pb::etcdserverpb::request_op::Request;
use api::pb::storagepb::InternalRequest;
use prost::Message as _;

/// A raft entry in the WAL.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    pub term: u64,
    pub index: u64,
    /// Whether the entry is a membership change rather than a request.
    pub is_change: bool,
    pub(crate) data: Vec<u8>,
}

impl Entry {
    /// Decodes a v3 request: keys, leases, alarms or auth. Returns `None` for other entries, such as the v2 requests
    /// of releases before 3.6, which have no header.
    pub fn request(&self) -> Option<InternalRequest> {
        let request = InternalRequest::decode(self.data.as_slice()).ok()?;
        (!self.is_change && request.header.is_some()).then_some(request)
    }

    /// Whether the entry is a request that gauntlet's models of etcd do not cover, so that its effect is unknown.
    pub(crate) fn is_unmodelled(&self) -> bool {
        let txn = self.request().and_then(|request| request.txn);
        txn.is_some_and(|txn| TxnWrites::of(&txn).is_none())
    }
}

/// The keys that a transaction may put, and the ranges that it may delete.
#[derive(Default)]
struct TxnWrites<'t> {
    puts: BTreeSet<&'t [u8]>,
    deletes: Vec<(&'t [u8], &'t [u8])>,
}

impl<'t> TxnWrites<'t> {
    /// Collects the writes of both branches of a transaction. `None` if it may modify a key more than once, which
    /// etcd's API does not allow.
    fn of(txn: &'t TxnRequest) -> Option<Self> {
        let mut both = Self::default();
        for branch in [&txn.success, &txn.failure] {
            let mut earlier = Self::default();
            for request in branch.iter().flat_map(|operation| &operation.request) {
                let mut own = Self::default();
                match request {
                    Request::RequestPut(put) => _ = own.puts.insert(&put.key),
                    Request::RequestDeleteRange(delete) => {
                        own.deletes.push((&delete.key, &delete.range_end));
                    }
                    Request::RequestTxn(nested) => own = Self::of(nested)?,
                    Request::RequestRange(_) => {}
                }
                if own.affects_puts_of(&earlier) || earlier.affects_puts_of(&own) {
                    return None;
                }
                earlier.extend(own);
            }
            both.extend(earlier);
        }
        Some(both)
    }

    fn extend(&mut self, other: Self) {
        self.puts.extend(other.puts);
        self.deletes.extend(other.deletes);
    }

    fn affects_puts_of(&self, other: &Self) -> bool {
        let has_put = |(start, end): &(&'t [u8], &'t [u8])| {
            let first = other.puts.range(*start..).next();
            first.is_some_and(|key| is_in_range(key, start, end))
        };
        !self.puts.is_disjoint(&other.puts) || self.deletes.iter().any(has_put)
    }
}

/// Whether a key is in a range in etcd's notation.
pub(crate) fn is_in_range(key: &[u8], start: &[u8], end: &[u8]) -> bool {
    match end {
        [] => key == start,
        [0] => key >= start,
        _ => start <= key && key < end,
    }
}
