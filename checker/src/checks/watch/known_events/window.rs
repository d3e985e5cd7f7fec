//! The recent events and compactions that a segment passes on, for watches that lag or start in the past.

use std::collections::HashSet;

use serde::{Deserialize, Serialize};

use super::{EventIndex, Fact, Origin};
use crate::history::{Bytes, Event, EventKind, KeyValue, StartState};
use crate::run::keep_last;

/// The number of events that are kept if no watch lags further behind.
const EVENTS_MIN: usize = 4_096;
const EVENTS_MAX: usize = 32_768;

/// The total size of the values that are kept. Of other values, only the size is.
const VALUE_BYTES_MAX: usize = 1 << 20;

const COMPACTIONS_MAX: usize = 1_024;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct EventWindow {
    /// From this revision on, `events` has every known event, and thus every delivered one.
    pub floor: i64,
    /// Newest first.
    events: Vec<KeptEvent>,
    /// The revisions whose events an acknowledged write accounts for.
    complete: Vec<i64>,
    /// The largest total size of one revision's values.
    revision_bytes: usize,
    /// The send times and revisions of compactions.
    compactions: Vec<(u64, i64)>,
    unrecorded_compactions: i64,
    rewrites: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct KeptEvent {
    revision: i64,
    key: Bytes,
    kind: EventKind,
    value: Option<Bytes>,
    size: usize,
    lease: Option<i64>,
    create: Option<i64>,
    version: Option<i64>,
}

/// What an [`EventIndex`] knows about the revisions of earlier segments, apart from their events.
#[derive(Debug, Default)]
pub(crate) struct SealedRevisions {
    /// See [`EventWindow::floor`].
    pub floor: i64,
    /// The highest revision of earlier segments. The requests that wrote those revisions are no longer known.
    pub last: i64,
    pub(super) complete: HashSet<i64>,
    revision_bytes: usize,
}

impl SealedRevisions {
    /// An upper bound on the size of the values in these revisions that are no longer known.
    pub(crate) fn forgotten_bytes(&self, (low, high): (i64, i64)) -> usize {
        let revisions = high.saturating_add(1).min(self.floor).saturating_sub(low);
        self.revision_bytes
            .saturating_mul(revisions.max(0) as usize)
    }
}

impl<'a> EventIndex<'a> {
    pub(super) fn resume(&mut self, window: &'a EventWindow, start: &'a StartState) {
        let newest = window.events.first().map_or(0, |event| event.revision);
        self.sealed = SealedRevisions {
            floor: window.floor,
            last: newest.max(start.revision),
            complete: window.complete.iter().copied().collect(),
            revision_bytes: window.revision_bytes,
        };
        self.rewrites |= window.rewrites;
        self.unrecorded_compactions = window.unrecorded_compactions;
        for &(call, revision) in &window.compactions {
            self.add_compaction(revision, call, None);
        }
        for kv in &start.keys {
            self.insert(kv.mod_revision, &kv.key, Fact::shown(kv, Origin::Start));
        }
        for event in &window.events {
            let fact = Fact {
                kind: event.kind,
                value: event.value.as_ref(),
                size: event.size,
                lease: event.lease,
                create: event.create,
                version: event.version,
                origin: Origin::Earlier,
            };
            self.insert(event.revision, &event.key, fact);
        }
    }

    /// The window for a segment that starts at revision `start`. `due` has the next event of each lagging watch, which
    /// is kept however old it is.
    pub(crate) fn window(&self, start: i64, due: &HashSet<(i64, &Bytes)>) -> EventWindow {
        let all = Bytes::from([0]);
        let mut events = Vec::from_iter(self.within(&all, &all, (0, i64::MAX)));
        events.sort_by_key(|(revision, ..)| std::cmp::Reverse(*revision));
        let floor_for = |count: usize| {
            events
                .get(count)
                .map_or(0, |(revision, ..)| revision.saturating_add(1))
        };
        let floor = due
            .iter()
            .map(|(revision, _)| *revision)
            .fold(floor_for(EVENTS_MIN), i64::min)
            .max(floor_for(EVENTS_MAX))
            .min(start.saturating_add(1))
            .max(
                self.disputed
                    .last()
                    .map_or(0, |last| last.saturating_add(1)),
            )
            .max(self.sealed.floor);
        let revision_bytes = events
            .chunk_by(|a, b| a.0 == b.0)
            .map(|events| events.iter().map(|(.., fact)| fact.size).sum())
            .fold(self.sealed.revision_bytes, usize::max);
        events.retain(|(revision, key, _)| *revision >= floor || due.contains(&(*revision, *key)));
        let mut complete = Vec::from_iter(events.iter().map(|(revision, ..)| *revision));
        complete.dedup();
        complete.retain(|revision| *revision >= floor && self.is_complete(*revision));
        let mut compactions = Vec::from_iter(
            self.compacted_at
                .iter()
                .map(|(revision, (call, _))| (*call, *revision)),
        );
        let forgotten = keep_last(&mut compactions, COMPACTIONS_MAX).pop();
        EventWindow {
            floor,
            events: keep_events(&events),
            complete,
            revision_bytes,
            compactions,
            unrecorded_compactions: forgotten
                .map_or(0, |(_, revision)| revision)
                .max(self.unrecorded_compactions),
            rewrites: self.rewrites,
        }
    }

    /// A key's last event in these revisions of earlier segments, if it is certain which that is. It has no value.
    pub(crate) fn last_sealed_event(&self, key: &Bytes, (low, high): (i64, i64)) -> Option<Event> {
        let mut facts = self.keys.get(key)?.range(..=(high, EventKind::Delete));
        let (&(revision, _), fact) = facts.next_back()?;
        let is_last = match fact.origin {
            Origin::Start => self.sealed.floor <= self.initial_revision.saturating_add(1),
            Origin::Earlier => revision >= self.sealed.floor,
            _ => false,
        };
        let is_rewritten = facts
            .next_back()
            .is_some_and(|((other, _), _)| *other == revision);
        (is_last && !is_rewritten && revision >= low).then(|| Event {
            kind: fact.kind,
            kv: KeyValue {
                key: key.clone(),
                mod_revision: revision,
                create_revision: fact.create.unwrap_or(0),
                version: fact.version.unwrap_or(0),
                ..KeyValue::default()
            },
            prev_kv: None,
        })
    }
}

fn keep_events(events: &[(i64, &Bytes, &Fact<'_>)]) -> Vec<KeptEvent> {
    let mut room = VALUE_BYTES_MAX;
    let kept = events.iter().map(|&(revision, key, fact)| {
        let value = fact.value.filter(|_| fact.size <= room);
        room -= value.map_or(0, |_| fact.size);
        KeptEvent {
            revision,
            key: key.clone(),
            kind: fact.kind,
            value: value.cloned(),
            size: fact.size,
            lease: fact.lease,
            create: fact.create,
            version: fact.version,
        }
    });
    kept.collect()
}
