//! Evaluates range requests: selection, order and counts.
//!
//! A range is sorted before its limit applies, in ascending order if it has a sort target but no order. Ties may come
//! in any order.

use std::ops::Bound;
use std::rc::Rc;

use super::answer::{RangeAnswer, compare, numbers_agree};
use super::{Answer, Refusal, Store};
use history::{Bytes, KeyValue, RangeRequest, RangeResponse, SortOrder, SortTarget};

/// The bounds of a key range, as in etcd: an empty `end` selects one key, and `\0` is unbounded.
pub fn bounds<'a>(key: &'a Bytes, end: &'a Bytes) -> Option<(Bound<&'a Bytes>, Bound<&'a Bytes>)> {
    let start = Bound::Included(key);
    match end.as_slice() {
        [] => Some((start, start)),
        [0] => Some((start, Bound::Unbounded)),
        _ if end <= key => None,
        _ => Some((start, Bound::Excluded(end))),
    }
}

impl Store {
    pub(crate) fn select(&self, key: &Bytes, end: &Bytes) -> Vec<Rc<KeyValue>> {
        if end.is_empty() {
            return self.live.get(key).cloned().into_iter().collect();
        }
        let Some(bounds) = bounds(key, end) else {
            return Vec::new();
        };
        self.live
            .range::<Bytes, _>(bounds)
            .map(|(_, kv)| kv.clone())
            .collect()
    }

    fn select_at(&self, key: &Bytes, end: &Bytes, revision: i64) -> Option<Vec<Rc<KeyValue>>> {
        let past = self.past.as_ref()?;
        let Some(bounds) = bounds(key, end) else {
            return Some(Vec::new());
        };
        let version_at = |versions: &Vec<(i64, Option<Rc<KeyValue>>)>| {
            let newer = versions.partition_point(|(at, _)| *at <= revision);
            newer
                .checked_sub(1)
                .and_then(|last| versions[last].1.clone())
        };
        Some(
            past.range::<Bytes, _>(bounds)
                .filter_map(|(_, versions)| version_at(versions))
                .collect(),
        )
    }

    pub(crate) fn range(&self, request: &RangeRequest) -> Result<Answer, Refusal> {
        if request.revision > self.revision {
            return Err(Refusal::FutureRevision);
        }
        if request.revision > 0 && request.revision < self.compacted {
            return Err(Refusal::Compacted);
        }
        Ok(self.range_at(request))
    }

    /// Evaluates a range whose revision is already validated, possibly after a write in the same transaction.
    pub(crate) fn range_at(&self, request: &RangeRequest) -> Answer {
        let newest = request.revision <= 0 || (request.revision == self.revision && !self.dirty);
        if newest {
            return Answer::Range(self.range_now(request));
        }
        match self.select_at(&request.key, &request.range_end, request.revision) {
            Some(kvs) => Answer::Range(self.finish(request, kvs)),
            None => Answer::Elsewhen {
                revision: request.revision,
            },
        }
    }

    /// Evaluates a range at its requested revision, ignoring compaction. `None` if the store does not keep old
    /// versions.
    pub fn read_past(&self, request: &RangeRequest) -> Option<RangeAnswer> {
        let kvs = self.select_at(&request.key, &request.range_end, request.revision)?;
        Some(self.finish(request, kvs))
    }

    pub(crate) fn range_now(&self, request: &RangeRequest) -> RangeAnswer {
        self.finish(request, self.select(&request.key, &request.range_end))
    }

    fn finish(&self, request: &RangeRequest, kvs: Vec<Rc<KeyValue>>) -> RangeAnswer {
        RangeAnswer {
            partial: self.partial,
            ..finish(request, kvs)
        }
    }
}

fn finish(request: &RangeRequest, mut kvs: Vec<Rc<KeyValue>>) -> RangeAnswer {
    let count = i64::try_from(kvs.len()).unwrap_or(i64::MAX);
    let mut answer = RangeAnswer {
        kvs: Vec::new(),
        kept: 0,
        count,
        sorted_by: request.sort_target,
        keys_only: request.keys_only,
        partial: false,
    };
    if request.count_only {
        return answer;
    }
    let within =
        |value: i64, min: i64, max: i64| (min == 0 || value >= min) && (max == 0 || value <= max);
    kvs.retain(|kv| {
        within(
            kv.mod_revision,
            request.min_mod_revision,
            request.max_mod_revision,
        ) && within(
            kv.create_revision,
            request.min_create_revision,
            request.max_create_revision,
        )
    });
    let limit = usize::try_from(request.limit)
        .ok()
        .filter(|limit| *limit > 0);
    match (request.sort_target, request.sort_order) {
        (SortTarget::Key, SortOrder::None | SortOrder::Ascend) => {}
        (target, SortOrder::Descend) => kvs.sort_by(|a, b| compare(target, b, a)),
        (target, _) => kvs.sort_by(|a, b| compare(target, a, b)),
    }
    answer.kept = kvs.len().min(limit.unwrap_or(usize::MAX));
    answer.kvs = kvs;
    answer
}

impl Store {
    /// A fast check that a single-key read returned the current key-value. `false` does not prove a mismatch; that
    /// requires [`Store::apply`], which builds the whole response.
    pub(crate) fn plainly_shows(&self, request: &RangeRequest, response: &RangeResponse) -> bool {
        let one = request.range_end.is_empty() && request.is_plain() && !response.more;
        one && match (self.get(&request.key), &response.kvs[..]) {
            (None, []) => response.count == 0,
            (Some(own), [kv]) => {
                response.count == 1
                    && own.key == kv.key
                    && own.value == kv.value
                    && numbers_agree(own, kv, self.partial)
            }
            _ => false,
        }
    }
}

/// Whether a key is in a range. An empty `end` selects one key; an `end` of `\0` selects every key from `start` on.
#[inline]
pub fn in_range(key: &Bytes, start: &Bytes, end: &Bytes) -> bool {
    if end.is_empty() {
        return key == start;
    }
    key >= start && (end.as_slice() == [0] || key < end)
}
