//! Finds deletes that no watch delivered and no response lists: those of expired and revoked leases, of range deletes, and
//! of writes with an unknown outcome.
//!
//! A key that was put at one revision and is gone at a later one was deleted in between. A watch that has passed all
//! revisions that can hold the delete has missed it. Source: `lessor.Revoke` in etcd's `lease/lessor.go` deletes a lease's
//! keys through the watchable store.

use std::collections::BTreeMap;

use hashbrown::{HashMap, HashSet};
use serde::{Deserialize, Serialize};

use super::delivered::Deliveries;
use super::known_events::{EventIndex, Origin};
use super::properties::{self};
use super::{CarriedWatches, first_past};
use crate::history::{Bytes, EventKind, KeyValue, RangeRequest, Request, Response};
use crate::model::in_range;
use crate::run::{Class, Op, OptionalRule, Run, Watch};
use crate::verdict::{Assumption, Finding};

/// A put after which the key may have been deleted without a known event.
struct OpenPut<'a> {
    key: &'a Bytes,
    revision: i64,
    lease: i64,
    origin: Origin<'a>,
    /// The revision of the key's next known event.
    next: i64,
    /// The first revision at which the key is known to be gone, with the evidence.
    gone: Option<(i64, Origin<'a>)>,
}

impl<'a> OpenPut<'a> {
    fn mark_gone(&mut self, revision: i64, evidence: Origin<'a>) {
        if self.revision < revision && revision < self.gone.map_or(self.next, |(known, _)| known) {
            self.gone = Some((revision, evidence));
        }
    }
}

struct VanishedKey<'a> {
    put: OpenPut<'a>,
    evidence: Origin<'a>,
    /// The first and the last revision that can hold the delete.
    first: i64,
    last: i64,
}

/// A [`VanishedKey`] of an earlier segment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct UnseenDelete {
    key: Bytes,
    put_at: i64,
    lease: i64,
    first: i64,
    last: i64,
}

impl UnseenDelete {
    /// `None` if the delete has become known.
    fn restore(&self, known_events: &EventIndex<'_>) -> Option<VanishedKey<'_>> {
        let (first, last, no_end) = (self.first, self.last, Bytes::EMPTY);
        let is_known = known_events
            .within(&self.key, &no_end, (first, last))
            .any(|(.., fact)| fact.kind == EventKind::Delete);
        let put = OpenPut {
            key: &self.key,
            revision: self.put_at,
            lease: self.lease,
            origin: Origin::Earlier,
            next: i64::MAX,
            gone: None,
        };
        (!is_known).then_some(VanishedKey {
            put,
            evidence: Origin::Earlier,
            first,
            last,
        })
    }
}

/// Ordered by key.
pub(super) struct VanishedKeys<'a>(Vec<VanishedKey<'a>>);

impl<'a> VanishedKeys<'a> {
    /// `known_events` must include the events of all watches.
    pub(super) fn of(
        run: &Run<'a>,
        earlier: &'a CarriedWatches,
        known_events: &EventIndex<'a>,
    ) -> Self {
        let mut puts = open_puts(known_events);
        apply_absences(run, &mut puts);
        if run.applies(OptionalRule::RevokedKeys) {
            apply_revocations(run, &mut puts);
        }
        // The nearest revision in each direction that may have unknown events. Many keys can share a long search.
        let mut nearest = HashMap::new();
        let mut skip_complete = |from: i64, step: i64| {
            let (mut revision, mut passed) = (from, Vec::new());
            while known_events.is_complete(revision) {
                passed.push((revision, step));
                revision = nearest
                    .get(&(revision, step))
                    .copied()
                    .unwrap_or(revision.wrapping_add(step));
            }
            nearest.extend(passed.into_iter().map(|search| (search, revision)));
            revision
        };
        let mut keys = Vec::from_iter(puts.into_iter().filter_map(|put| {
            let (gone, evidence) = put.gone?;
            let earliest = match put.origin {
                Origin::Start => known_events.initial_revision.saturating_add(1),
                // A transaction can put a key and delete it again.
                _ => put.revision,
            };
            let (first, last) = (skip_complete(earliest, 1), skip_complete(gone, -1));
            (first <= last).then_some(VanishedKey {
                put,
                evidence,
                first,
                last,
            })
        }));
        let earlier = earlier.unseen_deletes.iter();
        keys.extend(earlier.filter_map(|delete| delete.restore(known_events)));
        keys.sort_by_key(|key| (key.put.key, key.put.revision, key.last));
        keys.dedup_by_key(|key| (key.put.key, key.put.revision));
        Self(keys)
    }

    /// The deletes from revision `floor` on, for the next segment.
    pub(super) fn since(&self, floor: i64) -> Vec<UnseenDelete> {
        let recent = self.0.iter().filter(|key| key.first >= floor);
        recent
            .map(|key| UnseenDelete {
                key: key.put.key.clone(),
                put_at: key.put.revision,
                lease: key.put.lease,
                first: key.first,
                last: key.last,
            })
            .collect()
    }

    pub(super) fn judge(
        &self,
        watch: &Watch<'_>,
        delivered: &mut Deliveries<'_>,
        known_events: &EventIndex<'_>,
    ) {
        let request = watch.request;
        // A watch that is already known to have skipped events needs no further evidence.
        let is_judged = !request.filter_delete && !delivered.breaches.has_wrong_events();
        let Some((low, high)) = delivered
            .judged_revisions(known_events)
            .filter(|_| is_judged)
        else {
            return;
        };
        let start = request.first_key();
        let later = self.0[self.0.partition_point(|key| *key.put.key < start)..].iter();
        let watched = later.take_while(|key| in_range(key.put.key, &start, &request.range_end));
        let mut missed = Vec::from_iter(watched.filter(|key| low <= key.first && key.last <= high));
        missed.sort_by_key(|key| (key.first, key.put.revision));
        for key in missed {
            let (property, (past, at)) = match first_past(&delivered.event_steps, key.last) {
                (0, _) => (
                    properties::BOOKMARKABLE,
                    first_past(&delivered.progress_steps, key.last),
                ),
                step if key.first == request.start_revision => (properties::RESUMABLE, step),
                step => (properties::RELIABLE, step),
            };
            delivered.breaches.add(
                property.assuming(Assumption::IntactData),
                key.describe(past).seen(at),
            );
        }
    }
}

impl VanishedKey<'_> {
    fn describe(&self, past: i64) -> Finding {
        let OpenPut {
            key,
            revision,
            lease,
            origin,
            ..
        } = self.put;
        let (first, last) = (self.first, self.last);
        let when = if first == last {
            format!("at revision {last}")
        } else {
            format!("between revisions {first} and {last}")
        };
        let lease = if lease == 0 {
            String::new()
        } else {
            format!(" with lease {lease:x}")
        };
        let explanation = vec![
            format!(
                "According to {}, the key was put at revision {revision}{lease}.",
                origin.words()
            ),
            format!(
                "According to {}, it was gone by revision {last}.",
                self.evidence.words()
            ),
        ];
        let mut found = Finding::new(
            format!("went on to revision {past} without the delete of {key} {when}"),
            explanation,
        )
        .citing(origin.source().into_iter().chain(self.evidence.source()))
        .of_revisions(&[first, past])
        .of_key(key);
        found.facts.missing = Some(EventKind::Delete);
        found
    }
}

/// The puts that are followed by neither a known delete nor a known update of the same key, by revision.
fn open_puts<'a>(known_events: &EventIndex<'a>) -> Vec<OpenPut<'a>> {
    let all = Bytes::from([0]);
    let mut events = known_events.within(&all, &all, (0, i64::MAX)).peekable();
    let mut puts = Vec::new();
    while let Some((revision, key, fact)) = events.next() {
        let next = events.peek().filter(|(_, other, _)| *other == key);
        let is_closed = next.is_some_and(|(.., next)| {
            next.kind == EventKind::Delete || next.create.is_some_and(|create| create <= revision)
        });
        if fact.kind == EventKind::Put && !is_closed {
            puts.push(OpenPut {
                key,
                revision,
                lease: fact.lease.unwrap_or(0),
                origin: fact.origin,
                next: next.map_or(i64::MAX, |(revision, ..)| *revision),
                gone: None,
            });
        }
    }
    puts.sort_by_key(|put| put.revision);
    puts
}

/// A response that shows all keys of a range at one revision.
struct Listing<'o, 'a> {
    op: &'o Op<'a>,
    revision: i64,
    range: (&'a Bytes, &'a Bytes),
    /// Ordered by key.
    kvs: &'a [KeyValue],
}

impl<'o, 'a> Listing<'o, 'a> {
    fn of(op: &'o Op<'a>) -> Option<Self> {
        let (revision, range, kvs) = match (op.request, op.response()?) {
            (Request::Delete(delete), Response::Delete(response)) => (
                response.header.revision,
                (&delete.key, &delete.range_end),
                &[][..],
            ),
            (
                Request::Range(
                    range @ RangeRequest {
                        serializable: false,
                        count_only: false,
                        ..
                    },
                ),
                Response::Range(response),
            ) if !response.more
                && !range.is_filtered()
                && response.count == response.kvs.len() as i64
                && response.kvs.is_sorted_by_key(|kv| &kv.key) =>
            {
                let revision = if range.revision > 0 {
                    range.revision
                } else {
                    response.header.revision
                };
                (revision, (&range.key, &range.range_end), &response.kvs[..])
            }
            _ => return None,
        };
        Some(Self {
            op,
            revision,
            range,
            kvs,
        })
    }
}

/// Marks the keys that reads and deletes show to be gone.
fn apply_absences<'a>(run: &Run<'a>, puts: &mut [OpenPut<'a>]) {
    let trusted = run.ops.iter().filter(|op| !run.left_out.distrusts(op));
    let mut listings = Vec::from_iter(trusted.filter_map(Listing::of));
    listings.sort_by_key(|listing| listing.revision);
    let mut later = puts.iter_mut().peekable();
    let (mut live, mut absent) = (BTreeMap::new(), Vec::new());
    for Listing {
        op,
        revision,
        range: (start, end),
        kvs,
    } in listings
    {
        while let Some(put) = later.next_if(|put| put.revision < revision) {
            live.insert(put.key, put);
        }
        let covered = live
            .range::<Bytes, _>(start..)
            .take_while(|(key, _)| in_range(key, start, end));
        let closed = covered.filter(|(key, put)| {
            put.next <= revision || kvs.binary_search_by_key(*key, |kv| &kv.key).is_err()
        });
        absent.extend(closed.map(|(key, _)| *key));
        for put in absent.drain(..).filter_map(|key| live.remove(key)) {
            put.mark_gone(revision, Origin::Answer(*op));
        }
    }
}

/// Marks the keys of revoked leases as gone, unless a put with an unknown outcome may have detached them.
fn apply_revocations<'a>(run: &Run<'a>, puts: &mut [OpenPut<'a>]) {
    let mut revocations = BTreeMap::new();
    let mut uncertain = HashSet::new();
    for op in &run.ops {
        if let (Request::LeaseRevoke { id }, Some(revision)) = (op.request, op.revision()) {
            revocations.insert((*id, revision), op);
        } else if !matches!(op.class, Class::Ok | Class::Definite) {
            uncertain.extend(op.request.puts().map(|put| &put.key));
        }
    }
    for put in puts
        .iter_mut()
        .filter(|put| put.lease != 0 && !uncertain.contains(put.key))
    {
        if let Some(((_, revision), op)) = revocations
            .range((put.lease, put.revision)..=(put.lease, i64::MAX))
            .next()
        {
            put.mark_gone(*revision, Origin::Write(**op));
        }
    }
}
