//! WAL entries, and a WAL that is loaded entirely into memory. [`Wal`] streams the entries from disk instead.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use api::pb::etcdserverpb::TxnRequest;
use api::pb::etcdserverpb::request_op::Request;
use api::pb::storagepb::InternalRequest;
use prost::Message as _;

use crate::{Error, Wal, WalEnd};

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
    pub fn is_unmodelled(&self) -> bool {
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

/// The content of a WAL.
#[derive(Debug, Default)]
pub struct Log {
    /// The entries by index, without those that a later term overwrote.
    pub entries: BTreeMap<u64, Entry>,
    /// The commit index.
    pub commit: u64,
    pub term: u64,
    /// The index of the latest snapshot record.
    pub snapshot: u64,
    /// The cluster was restored from a snapshot, so the database has data that no entry wrote.
    pub restored: bool,
    pub member_id: u64,
    pub cluster_id: u64,
    /// The first damaged record. As in etcd, nothing after it is read.
    pub damage: Option<Error>,
    /// The last record is incomplete, as after a crash. etcd repairs this on startup.
    pub torn: bool,
}

impl Log {
    /// Reads the WAL files in a directory, in order.
    /// Fails if there are none, or one cannot be opened. Damage is reported in [`Log::damage`] instead.
    pub fn open(dir: &Path) -> Result<Self, Error> {
        let wal = Wal::open(dir)?;
        let entries = wal.entries(0..=wal.last());
        let entries = entries.map(|entry| entry.map(|entry| (entry.index, entry)));
        let is_damaged = matches!(wal.end, WalEnd::Corrupt | WalEnd::FlippedLength)
            || wal.commit_after_end > wal.last();
        Ok(Self {
            entries: entries.collect::<Result<_, _>>()?,
            commit: wal.commit,
            term: wal.term,
            snapshot: wal.snapshots.last().map_or(0, |record| record.index),
            restored: wal.is_restored(),
            member_id: wal.member_id,
            cluster_id: wal.cluster_id,
            torn: !is_damaged && matches!(wal.end, WalEnd::Torn | WalEnd::Truncated),
            damage: wal.end_error.filter(|_| is_damaged),
        })
    }

    /// The index of the last entry, or 0.
    pub fn last(&self) -> u64 {
        self.entries.keys().next_back().copied().unwrap_or(0)
    }

    pub fn first(&self) -> u64 {
        self.entries.keys().next().copied().unwrap_or(0)
    }
}
