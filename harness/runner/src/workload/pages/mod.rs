//! Reads a large range in pages at one revision, and reduces preloaded keys to a digest.

#[cfg(test)]
mod tests;

use std::time::Duration;

use checker::history::{
    Bytes, ErrorOrigin, KeySpan, KeyValue, Modelled, Outcome, Page, Preload, RangeRequest,
    RangeResponse, Request, Response,
};
use checker::run::error_text;
use client::recorder::Recorder;
use client::rpc::Session;

use crate::workload::preload::{ENTRY_OVERHEAD, Preloaded};

const PAGE_BYTES: u32 = 4 << 20;
const PAGE_KEYS_MAX: u32 = 4_096;

/// The limit of the first page of keys whose size is unknown. It then doubles while pages stay small.
const FIRST_PAGE_KEYS: u32 = 16;

/// How many corrupt values of preloaded keys one read records. Further ones are only marked in the digest.
const CORRUPT_VALUES_MAX: u32 = 20;

/// The number of keys of this size that fill a page.
fn keys_per_page(bytes: u32) -> u32 {
    (PAGE_BYTES / bytes.saturating_add(ENTRY_OVERHEAD)).clamp(1, PAGE_KEYS_MAX)
}

/// The number of preloaded keys in a page, which holds whole batches.
fn preloaded_per_page(preload: &Preload) -> u32 {
    let batch = preload.batch.max(1);
    (keys_per_page(preload.padding) / batch).max(1) * batch
}

/// The first key of each page of the preload, and the end of the last page. etcd counts all keys in a request's range
/// whatever its limit, so a page's range must end with the page.
pub(crate) fn page_bounds(preload: &Preload) -> Vec<Bytes> {
    let firsts = (0..preload.keys).step_by(preloaded_per_page(preload) as usize);
    let end = (preload.keys > 0).then(|| Bytes::from(Preload::PREFIX).prefix_end());
    firsts.map(Preload::key).chain(end).collect()
}

/// The state of one read in pages.
pub(crate) struct Scan<'a> {
    /// The ID under which the whole read is recorded.
    id: u64,
    preloaded: &'a Preloaded,
    /// The request for the next page, except for the end of its range.
    next: RangeRequest,
    /// The ends of the remaining parts of the range, last first.
    ends: Vec<Bytes>,
    /// The first page's header, and the count of all pages.
    total: Option<RangeResponse>,
    corrupt_values: u32,
}

impl<'a> Scan<'a> {
    /// `range` must have no limit, order or filter.
    pub(crate) fn new(id: u64, range: &RangeRequest, preloaded: &'a Preloaded) -> Self {
        let is_open = range.range_end.as_slice() == [0];
        let mut ends = page_bounds(&preloaded.layout);
        ends.retain(|end| *end > range.key && (is_open || *end < range.range_end));
        ends.push(range.range_end.clone());
        ends.reverse();
        let mut scan = Self {
            id,
            preloaded,
            next: range.clone(),
            ends,
            total: None,
            corrupt_values: 0,
        };
        scan.start_part(range.key.clone());
        scan
    }

    /// Reads and records all pages, each within `limit`. A successful outcome has no key-values.
    pub(crate) async fn run(
        mut self,
        session: &mut Session,
        recorder: &Recorder,
        limit: Duration,
    ) -> Outcome {
        while let Some(request) = self.next_request() {
            let response = match session.call(&Request::Range(request), limit).await {
                Outcome::Ok {
                    response: Response::Range(response),
                } => response,
                failed if self.total.is_none() => return failed,
                // The error may be about the pinned revision, which the recorded request does not have.
                failed => return incomplete(&error_text(&failed)),
            };
            let Some(page) = self.accept(response) else {
                return incomplete("a page announced more keys, but did not advance");
            };
            if let Err(error) = recorder.record_page(page).await {
                return incomplete(&error.to_string());
            }
        }
        self.finish()
    }

    fn next_request(&self) -> Option<RangeRequest> {
        Some(RangeRequest {
            range_end: self.ends.last()?.clone(),
            ..self.next.clone()
        })
    }

    fn start_part(&mut self, key: Bytes) {
        let layout = &self.preloaded.layout;
        let limit = layout
            .number(&key)
            .map_or(FIRST_PAGE_KEYS, |_| preloaded_per_page(layout));
        (self.next.key, self.next.limit) = (key, limit.into());
    }

    /// Advances past a response, and returns its record. `None` if the scan cannot advance.
    fn accept(&mut self, response: RangeResponse) -> Option<Page> {
        let RangeResponse {
            header,
            kvs,
            more,
            mut count,
        } = response;
        if self.next.revision == 0 {
            self.next.revision = header.revision;
        }
        if more {
            let last = kvs.last().filter(|last| last.key >= self.next.key)?;
            let largest = kvs.iter().map(|kv| kv.value.as_slice().len()).max()?;
            self.next.key = Bytes::from([last.key.as_slice(), &[0]].concat());
            self.next.limit = i64::from(keys_per_page(largest as u32)).min(2 * self.next.limit);
            count = kvs.len() as i64;
        } else if let Some(end) = self.ends.pop() {
            self.start_part(end);
        }
        let total = self.total.get_or_insert(RangeResponse {
            header,
            ..RangeResponse::default()
        });
        total.count = total.count.saturating_add(count);
        Some(self.digest(kvs))
    }

    fn digest(&mut self, kvs: Vec<KeyValue>) -> Page {
        let mut page = Page {
            of: self.id,
            ..Page::default()
        };
        // A digest cannot describe a wrong order.
        if !kvs.is_sorted_by(|left, right| left.key < right.key) {
            return Page { kvs, ..page };
        }
        for kv in kvs {
            match (self.span_of(&kv), page.digest.last_mut()) {
                (Some(span), Some(last)) if span == successor(last) => last.count += 1,
                (Some(span), _) => page.digest.push(span),
                (None, _) => page.kvs.push(kv),
            }
        }
        page
    }

    /// Describes a key-value as a span of one key. `None` if it must be recorded in full.
    fn span_of(&mut self, kv: &KeyValue) -> Option<KeySpan> {
        let Preloaded { layout, revision } = self.preloaded;
        let first = layout.number(&kv.key).filter(|_| kv.lease == 0)?;
        let corrupt = kv.value != layout.value(first, Modelled::Exact);
        if corrupt {
            let is_overwritten = kv.mod_revision > *revision;
            self.corrupt_values += u32::from(!is_overwritten);
            if is_overwritten || self.corrupt_values <= CORRUPT_VALUES_MAX {
                return None;
            }
        }
        Some(KeySpan {
            first,
            count: 1,
            create_revision: kv.create_revision,
            mod_revision: kv.mod_revision,
            version: kv.version,
            corrupt,
        })
    }

    fn finish(self) -> Outcome {
        let response = Response::Range(self.total.unwrap_or_default());
        Outcome::Ok { response }
    }
}

/// The one key that would extend a span.
fn successor(span: &KeySpan) -> KeySpan {
    KeySpan {
        first: span.numbers().end,
        count: 1,
        ..*span
    }
}

fn incomplete(why: &str) -> Outcome {
    Outcome::Error {
        code: tonic::Code::Unavailable as i32,
        message: format!("gauntlet: a read in pages is incomplete: {why}"),
        origin: ErrorOrigin::Client,
    }
}
