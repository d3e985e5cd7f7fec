//! Ranges, puts and deletes (applierV3backend in server/etcdserver/apply.go).

use api::pb::etcdserverpb::range_request::{SortOrder, SortTarget};
use api::pb::etcdserverpb::{self as pb};
use api::pb::mvccpb::KeyValue;

use crate::Error;
use crate::lease::Lessor;
use crate::mvcc::{RangeOptions, RangeResult, Store, WriteTxn};

pub(super) trait Read {
    fn range(&self, key: &[u8], end: &[u8], options: RangeOptions) -> Result<RangeResult, Error>;
}

impl Read for WriteTxn<'_> {
    fn range(&self, key: &[u8], end: &[u8], options: RangeOptions) -> Result<RangeResult, Error> {
        WriteTxn::range(self, key, end, options)
    }
}

impl Read for Store {
    fn range(&self, key: &[u8], end: &[u8], options: RangeOptions) -> Result<RangeResult, Error> {
        Store::range(self, key, end, options)
    }
}

/// A view of the store at a fixed revision, for a caller that reads more than once.
pub(super) struct Snapshot<'a> {
    pub(super) store: &'a Store,
    pub(super) rev: i64,
}

impl Read for Snapshot<'_> {
    fn range(&self, key: &[u8], end: &[u8], options: RangeOptions) -> Result<RangeResult, Error> {
        if options.rev > self.rev {
            return Err(Error::FutureRev);
        }
        let rev = if options.rev <= 0 {
            self.rev
        } else {
            options.rev
        };
        let mut result = self
            .store
            .range(key, end, RangeOptions { rev, ..options })?;
        result.rev = self.rev;
        Ok(result)
    }
}

pub(super) fn header_at(revision: i64) -> Option<pb::ResponseHeader> {
    Some(pb::ResponseHeader {
        revision,
        ..Default::default()
    })
}

pub(super) fn range(
    from: &impl Read,
    request: &pb::RangeRequest,
) -> Result<pb::RangeResponse, Error> {
    let filters = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    let sorted =
        request.sort_order() != SortOrder::None || request.sort_target() != SortTarget::Key;
    // Filtering and sorting need the whole range. Otherwise, read one extra pair to compute `more`.
    let limit = if sorted || filters.iter().any(|rev| *rev != 0) || request.limit <= 0 {
        0
    } else {
        request.limit.saturating_add(1)
    };
    let options = RangeOptions {
        limit,
        rev: request.revision,
        count_only: request.count_only,
    };
    let RangeResult {
        mut kvs,
        count,
        rev,
    } = from.range(&request.key, &request.range_end, options)?;
    if filters.iter().any(|rev| *rev != 0) {
        kvs.retain(|kv| is_within(request, kv));
    }
    sort(request, &mut kvs);
    let more = request.limit > 0 && kvs.len() as u64 > request.limit.unsigned_abs();
    if more {
        kvs.truncate(request.limit as usize);
    }
    if request.keys_only {
        for kv in &mut kvs {
            kv.value = Vec::new();
        }
    }
    Ok(pb::RangeResponse {
        header: header_at(rev),
        kvs,
        more,
        count,
    })
}

fn is_within(request: &pb::RangeRequest, kv: &KeyValue) -> bool {
    let least = |bound, rev| bound == 0 || rev >= bound;
    let most = |bound, rev| bound == 0 || rev <= bound;
    least(request.min_mod_revision, kv.mod_revision)
        && most(request.max_mod_revision, kv.mod_revision)
        && least(request.min_create_revision, kv.create_revision)
        && most(request.max_create_revision, kv.create_revision)
}

fn sort(request: &pb::RangeRequest, kvs: &mut [KeyValue]) {
    let target = request.sort_target();
    let order = match SortOrder::try_from(request.sort_order) {
        // Pairs are already in key order. Other targets are sorted in ascending order by default.
        Ok(SortOrder::None) if target == SortTarget::Key => return,
        Ok(SortOrder::None) => SortOrder::Ascend,
        Ok(order) => order,
        // As in etcd, an unknown sort order means no sorting.
        Err(_) => return,
    };
    kvs.sort_by(|a, b| {
        let ordering = match target {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.create_revision.cmp(&b.create_revision),
            SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
            SortTarget::Value => a.value.cmp(&b.value),
        };
        if order == SortOrder::Descend {
            ordering.reverse()
        } else {
            ordering
        }
    });
}

/// Executes a put. The caller has already checked that its lease exists.
pub(super) fn put(
    txn: &mut WriteTxn<'_>,
    request: &pb::PutRequest,
) -> Result<pb::PutResponse, Error> {
    let previous = if reuses_previous(request) || request.prev_kv {
        let found = txn.range(&request.key, &[], RangeOptions::default())?;
        found.kvs.into_iter().next()
    } else {
        None
    };
    if previous.is_none() && reuses_previous(request) {
        return Err(Error::KeyNotFound);
    }
    let existing = previous.as_ref();
    let value = existing
        .filter(|_| request.ignore_value)
        .map_or(&request.value, |kv| &kv.value);
    let lease = existing
        .filter(|_| request.ignore_lease)
        .map_or(request.lease, |kv| kv.lease);
    let revision = txn.put(&request.key, value, lease);
    Ok(pb::PutResponse {
        header: header_at(revision),
        prev_kv: previous.filter(|_| request.prev_kv),
    })
}

pub(super) fn delete_range(
    txn: &mut WriteTxn<'_>,
    request: &pb::DeleteRangeRequest,
) -> Result<pb::DeleteRangeResponse, Error> {
    let prev_kvs = if request.prev_kv {
        let all = RangeOptions::default();
        txn.range(&request.key, &request.range_end, all)?.kvs
    } else {
        Vec::new()
    };
    let (deleted, revision) = txn.delete_range(&request.key, &request.range_end);
    Ok(pb::DeleteRangeResponse {
        header: header_at(revision),
        deleted,
        prev_kvs,
    })
}

pub(super) fn reuses_previous(put: &pb::PutRequest) -> bool {
    put.ignore_value || put.ignore_lease
}

/// Rejects a put if its lease does not exist, or if it has `ignore_value` or `ignore_lease` and its key does not exist.
pub(super) fn check_put(
    from: &impl Read,
    lessor: &Lessor,
    put: &pb::PutRequest,
) -> Result<(), Error> {
    if reuses_previous(put) {
        let found = from.range(&put.key, &[], RangeOptions::default())?;
        if found.kvs.is_empty() {
            return Err(Error::KeyNotFound);
        }
    }
    check_lease(lessor, put)
}

pub(super) fn check_lease(lessor: &Lessor, put: &pb::PutRequest) -> Result<(), Error> {
    if put.lease == 0 || lessor.exists(put.lease) {
        Ok(())
    } else {
        Err(Error::LeaseNotFound)
    }
}
