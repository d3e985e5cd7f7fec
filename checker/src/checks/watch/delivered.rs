//! Checks one watch's messages against each other, and against the events known from writes, reads and other watches.

use std::collections::{HashMap, HashSet};
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::carried::WatchState;
use super::known_events::{Contradiction, Difference, EventIndex, Fact, MemberRevisions, Origin};
use super::properties::{self, content, describe_event};
use super::wants;
use crate::checks::findings::{Findings, Rule};
use crate::history::words::{quote, timestamp};
use crate::history::{Bytes, Event, EventKind, KeyValue, WatchDelivery, WatchResponse};
use crate::model::in_range;
use crate::run::{About, OperationId, Watch};
use crate::verdict::Finding;

/// How far a watch has got.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Position {
    /// The lowest and highest revision at which the watch can have started.
    pub(super) start: Option<RangeInclusive<i64>>,
    /// Revision and time of the first event.
    pub(super) first: Option<(i64, u64)>,
    /// Revision and time of the event with the highest revision.
    pub(super) highest: Option<(i64, u64)>,
    /// The highest revision of a progress notification, and its arrival time.
    pub(super) progress: Option<(i64, u64)>,
    /// The client has asked to cancel the watch. etcd then forgets its options, even for events that are still queued.
    is_canceling: bool,
    /// For the latest message that had events: the revision of its last event, and its arrival time.
    ended_with: Option<(i64, u64)>,
    /// Whether the latest message with events was a fragment, so that more events of its last revision will follow.
    unfinished: bool,
    /// Whether any event had a previous key-value.
    pub(super) has_previous: bool,
}

impl Position {
    /// The highest revision whose events have all been delivered, and the arrival time.
    pub(super) fn complete(&self) -> Option<(i64, u64)> {
        let (highest, at) = self.highest?;
        Some((highest - i64::from(self.unfinished), at))
    }

    /// The first and last revision of which the watch must have delivered every event.
    pub(super) fn passed(&self) -> Option<(i64, i64)> {
        let low = match (&self.start, self.first) {
            (Some(start), Some((first, _))) => first.clamp(*start.start(), *start.end()),
            (Some(start), None) => *start.end(),
            (None, first) => first?.0,
        };
        Some((low, self.complete().max(self.progress)?.0))
    }

    /// The revision after which the watch's next event is due.
    pub(super) fn reported(&self) -> Option<i64> {
        let last = self
            .highest
            .max(self.progress)
            .map_or(i64::MIN, |(revision, _)| revision);
        Some(last.max(self.start.as_ref()?.end() - 1))
    }
}

#[derive(Default)]
pub(super) struct Deliveries<'a> {
    pub(super) breaches: Findings,
    pub(super) position: Position,
    /// The position at the start of this segment.
    pub(super) resumed: Position,
    pub(super) events: HashSet<(i64, &'a Bytes, EventKind)>,
    /// Every value that `highest` has had.
    pub(super) event_steps: Vec<(i64, u64)>,
    /// Every value that `progress` has had.
    pub(super) progress_steps: Vec<(i64, u64)>,
    pub(super) bookmarks: u64,
    /// The number of times that the watch was canceled as compacted and this could not be checked against the recorded
    /// compactions.
    pub(super) compactions_not_judged: usize,
    /// The number of events that lack the requested previous key-value, but for which the store may have had a valid
    /// reason to omit it.
    pub(super) previous_excused: usize,
    last_of: HashMap<&'a Bytes, &'a Event>,
}

impl<'a> Deliveries<'a> {
    /// Checks a watch's messages in order, and adds their events to `known_events`.
    pub(super) fn of(
        watch: &Watch<'a>,
        earlier: &'a WatchState,
        known_events: &mut EventIndex<'a>,
        reached: &MemberRevisions<'a>,
        about: &About,
    ) -> Self {
        let mut position = earlier.position.clone();
        // A requested revision is read anew, since it may have been renumbered.
        let implicit = position.start.filter(|_| watch.request.start_revision <= 0);
        position.start = implicit.or_else(|| reached.start_of(watch));
        let fragment = earlier.fragment.iter();
        let mut delivered = Self {
            events: fragment
                .map(|(revision, key, kind)| (*revision, key, *kind))
                .collect(),
            event_steps: Vec::from_iter(position.highest),
            progress_steps: Vec::from_iter(position.progress),
            resumed: position.clone(),
            position,
            ..Self::default()
        };
        for message in &watch.messages {
            let response = &message.response;
            delivered.position.is_canceling |= response.meanwhile.taken_back > 0;
            if response.canceled {
                delivered.canceled(watch, message, known_events);
            } else if !response.created && response.events.is_empty() {
                delivered.bookmark(message);
            }
            delivered.whole(response, message.at);
            delivered.ahead(watch, message, reached);
            for event in &response.events {
                delivered.event(watch, event, message.at, known_events);
                delivered.compare(watch, event, message.at, known_events, about);
            }
        }
        delivered
    }

    /// The part of [`Position::passed`] for which every event that the watch delivered is among the known events.
    pub(super) fn judged_revisions(&self, known_events: &EventIndex<'_>) -> Option<(i64, i64)> {
        let (low, high) = self.position.passed()?;
        let known_from = self.resumed.passed().map_or(low, |(_, passed)| {
            known_events.sealed.floor.min(passed.saturating_add(1))
        });
        Some((low.max(known_from), high))
    }

    /// The delivered events of a revision whose last fragment has not arrived.
    pub(super) fn unfinished_events(&self) -> Vec<(i64, Bytes, EventKind)> {
        let Some((highest, _)) = self.position.highest.filter(|_| self.position.unfinished) else {
            return Vec::new();
        };
        let events = self
            .events
            .iter()
            .filter(|(revision, ..)| *revision == highest);
        let mut events =
            Vec::from_iter(events.map(|&(revision, key, kind)| (revision, key.clone(), kind)));
        events.sort();
        events
    }

    /// The revisions from the first to the last event of earlier segments.
    fn sealed_revisions(&self) -> Option<(i64, i64)> {
        Some((self.resumed.first?.0, self.resumed.highest?.0))
    }

    fn add(&mut self, property: Rule, at: u64, title: String, why: Vec<String>, revisions: &[i64]) {
        let found = Finding::new(title, why).seen(at).of_revisions(revisions);
        self.breaches.add(property, found);
    }

    fn bookmark(&mut self, message: &WatchDelivery) {
        let (revision, now) = (message.response.header.revision, message.at);
        self.bookmarks += 1;
        if let Some((highest, at)) = self
            .position
            .highest
            .filter(|(highest, _)| *highest > revision)
        {
            let title =
                format!("got progress to revision {revision} after an event of revision {highest}");
            let why = format!(
                "The event arrived at {}, the progress at {}.",
                timestamp(at),
                timestamp(now)
            );
            self.add(
                properties::LATE_PROGRESS,
                now,
                title,
                vec![why],
                &[highest, revision],
            );
        }
        match self.position.progress {
            Some((before, at)) if before > revision => {
                let title = format!(
                    "got progress to revision {revision} after progress to revision {before}"
                );
                let why = format!("They arrived at {} and {}.", timestamp(at), timestamp(now));
                self.add(
                    properties::LATE_PROGRESS,
                    now,
                    title,
                    vec![why],
                    &[before, revision],
                );
            }
            Some((before, _)) if before == revision => {}
            _ => {
                self.position.progress = Some((revision, now));
                self.progress_steps.push((revision, now));
            }
        }
    }

    /// Checks a response that cancels the watch as compacted. It is valid only after a compaction above the next
    /// revision that the watch had to deliver.
    fn canceled(
        &mut self,
        watch: &Watch<'a>,
        message: &WatchDelivery,
        known_events: &EventIndex<'a>,
    ) {
        let compacted = message.response.compact_revision;
        // A negative start revision is below every compaction.
        let before_all = watch.request.start_revision < 0 && self.position.highest.is_none();
        if compacted <= 0 || before_all {
            return;
        }
        if known_events.foreign_compactions || known_events.is_initial(compacted) {
            self.compactions_not_judged += 1;
            return;
        }
        let after_events = self
            .position
            .complete()
            .map_or(0, |(revision, _)| revision + 1);
        let start = self
            .position
            .start
            .as_ref()
            .map_or(0, |start| *start.start());
        let next = start.max(after_events);
        let asked = known_events
            .compaction_at(compacted)
            .filter(|(call, _)| *call <= message.at);
        let why = match asked {
            None => format!(
                "No compaction at revision {compacted} had been requested by {}.",
                timestamp(message.at)
            ),
            Some((call, op)) if next > 0 && compacted <= next => format!(
                "The {} at {} keeps revision {compacted} and all after it.",
                op.map_or_else(|| "compaction".to_owned(), |op| op.name()),
                timestamp(call)
            ),
            Some(_) => return,
        };
        let title =
            format!("was canceled as compacted at {compacted} while waiting for revision {next}");
        let found = Finding::new(title, vec![why])
            .seen(message.at)
            .citing(asked.and_then(|(_, op)| Some(op?.id)))
            .of_revisions(&[compacted, next]);
        self.breaches.add(properties::RESUMABLE, found);
    }

    /// Checks that no revision's events are split between this message and the previous one.
    fn whole(&mut self, response: &WatchResponse, at: u64) {
        let (Some(first), Some(last)) = (response.events.first(), response.events.last()) else {
            return;
        };
        let first = first.kv.mod_revision;
        let ended_with = self
            .position
            .ended_with
            .filter(|_| !self.position.unfinished);
        if let Some((_, before)) = ended_with.filter(|(revision, _)| *revision == first) {
            let title = format!("got events of revision {first} in two messages");
            let why = format!(
                "They arrived at {} and {}.",
                timestamp(before),
                timestamp(at)
            );
            self.add(properties::ATOMIC, at, title, vec![why], &[first]);
        }
        self.position.ended_with = Some((last.kv.mod_revision, at));
        self.position.unfinished = response.fragment;
        let revisions = response.events.iter().map(|event| event.kv.mod_revision);
        let header = response.header.revision;
        if let Some(highest) = revisions.max().filter(|highest| *highest > header) {
            let title = format!(
                "got an event of revision {highest} in a message whose header says {header}"
            );
            self.add(
                properties::HEADER,
                at,
                title,
                Vec::new(),
                &[highest, header],
            );
        }
    }

    /// Checks that a message's header does not name a revision that the member had not reached.
    fn ahead(&mut self, watch: &Watch<'a>, message: &WatchDelivery, reached: &MemberRevisions<'a>) {
        let revision = message.response.header.revision;
        let member = watch.op.member;
        let later = reached.at_most(member, message.at);
        if let Some((later, id)) = later.filter(|(later, _)| *later < revision) {
            let title = format!(
                "got a message whose header says {revision}, and {member} later responded at revision {later}"
            );
            let found = Finding::new(title, Vec::new())
                .seen(message.at)
                .citing([id])
                .of_revisions(&[revision, later]);
            let response = &message.response;
            let property = if !response.events.is_empty() || response.canceled {
                properties::HEADER
            } else if response.created {
                properties::CREATED_HEADER
            } else {
                // Progress beyond the member's revision also covers events that are still to come.
                properties::BOOKMARKABLE
            };
            self.breaches.add(property, found);
        }
    }

    /// Checks an event against the watch's filters and its earlier messages.
    fn event(
        &mut self,
        watch: &Watch<'a>,
        event: &'a Event,
        at: u64,
        known_events: &EventIndex<'a>,
    ) {
        let revision = event.kv.mod_revision;
        let key = &event.kv.key;
        let request = watch.request;
        let words = describe_event(event);
        let arrived = format!("It arrived at {}.", timestamp(at));
        let unwanted = match event.kind {
            EventKind::Put => request.filter_put,
            EventKind::Delete => request.filter_delete,
        };
        if unwanted || !in_range(key, &request.first_key(), &request.range_end) {
            let why = if unwanted {
                "which its filter excludes"
            } else {
                "which is outside its keys"
            };
            let title = format!("got {words}, {why}");
            let found = of_event(event, at, title).because(&arrived);
            self.breaches.add(properties::FILTERED, found);
        }
        let start = self.position.start.as_ref().map(|start| *start.start());
        if let Some(from) = start.filter(|start| revision < *start) {
            let start = match request.start_revision {
                0 => format!(
                    "{} was at revision {} before the watch was requested, so the watch starts after that.",
                    watch.op.member,
                    from - 1
                ),
                start => format!("The watch requested events from revision {start} on."),
            };
            let title = format!("got {words}, before its start revision {from}");
            let found = of_event(event, at, title).by_rule(start).because(arrived);
            self.breaches.add(properties::FILTERED, found);
        }
        if let Some((highest, before)) = self
            .position
            .highest
            .filter(|(highest, _)| revision < *highest)
        {
            let title = format!("got {words} after an event of revision {highest}");
            let found = of_event(event, at, title)
                .because(format!(
                    "They arrived at {} and {}.",
                    timestamp(at),
                    timestamp(before)
                ))
                .of_revisions(&[highest, revision]);
            self.breaches.add(properties::ORDERED, found);
        }
        let sealed = self.resumed.first.zip(self.resumed.complete());
        let again = !self.events.insert((revision, key, event.kind))
            || sealed.is_some_and(|(first, last)| (first.0..=last.0).contains(&revision));
        let by_one =
            event.kind == EventKind::Delete && known_events.may_be_deleted_twice(revision, key);
        if again && !by_one {
            let found = of_event(event, at, format!("got {words} twice"))
                .because(format!("The second arrived at {}.", timestamp(at)));
            self.breaches.add(properties::UNIQUE, found);
        }
        if let Some((progress, progress_at)) = self
            .position
            .progress
            .filter(|(progress, _)| revision <= *progress)
        {
            let title = format!("received progress to revision {progress}, then got {words}");
            let (progress_at, at_event) = (timestamp(progress_at), timestamp(at));
            let found = of_event(event, at, title)
                .because(format!(
                    "The progress arrived at {progress_at}, the event at {at_event}."
                ))
                .of_revisions(&[progress, revision]);
            self.breaches.add(properties::BOOKMARKABLE, found);
        }
        self.position.has_previous |= event.prev_kv.is_some();
        self.position.first.get_or_insert((revision, at));
        if self
            .position
            .highest
            .is_none_or(|(highest, _)| revision > highest)
        {
            self.position.highest = Some((revision, at));
            self.event_steps.push((revision, at));
        }
    }

    /// Compares an event with the previous event of its key and with the known events.
    fn compare(
        &mut self,
        watch: &Watch<'a>,
        event: &'a Event,
        at: u64,
        known_events: &mut EventIndex<'a>,
        about: &About,
    ) {
        let kv = &event.kv;
        let revision = kv.mod_revision;
        let words = describe_event(event);
        if event.kind == EventKind::Put && !has_history(kv, about.partial) {
            let found = of_event(event, at, format!("got {words}"));
            self.breaches.add(properties::IS_CREATE, found);
        }
        if event.kind == EventKind::Delete && *kv != tombstone(kv) {
            let title = format!("got {words} with fields that a delete event must not have");
            self.breaches
                .add(properties::RELIABLE, of_event(event, at, title));
        }
        let put_is_gone = event.kind == EventKind::Delete
            && known_events.may_be_compacted(revision, &kv.key, EventKind::Put);
        let before = self.last_of.insert(&kv.key, event);
        let sealed = self
            .sealed_revisions()
            .filter(|_| before.is_none())
            .and_then(|revisions| known_events.last_sealed_event(&kv.key, revisions))
            .filter(|before| wants(watch, before.kind));
        if let Some(before) = before.or(sealed.as_ref())
            && !put_is_gone
            && let Some((property, why)) = follows(before, event, watch)
        {
            let title = format!("got {}, followed by {words}", describe_event(before));
            let mut found = of_event(event, at, title)
                .because(why)
                .of_revisions(&[before.kv.mod_revision, revision]);
            let lost = if kv.version == 1 {
                EventKind::Delete
            } else {
                EventKind::Put
            };
            found.facts.missing = (property == properties::RELIABLE).then_some(lost);
            self.breaches.add(property, found);
        }
        let fact = Fact::of_event(event, Origin::Watch(watch.op));
        match known_events.compare(revision, &kv.key, fact) {
            None => {}
            Some(Contradiction::Writer(op)) => {
                let title = format!("got {words}, which is not part of the write at that revision");
                let found = of_event(event, at, title)
                    .because(format!(
                        "Revision {revision} was created by the {} through {}, which did not change {}.",
                        op.name(),
                        op.member,
                        kv.key
                    ))
                    .citing([op.id]);
                self.breaches.add(properties::RELIABLE, found);
            }
            Some(Contradiction::NoRequest) => {
                let found = of_event(event, at, format!("got {words}, which no request wrote"));
                self.breaches.add(properties::RELIABLE, found);
            }
            Some(Contradiction::Fact(difference, known)) => {
                let property = match difference {
                    Difference::Content => properties::RELIABLE,
                    Difference::Creation => properties::IS_CREATE,
                };
                let title = format!("got {words}, which differs from the write at that revision");
                let found = of_event(event, at, title)
                    .because(format!("It delivered {}.", content(&fact)))
                    .because(format!(
                        "According to {}, that revision is {} of {}.",
                        known.origin.words(),
                        content(&known),
                        kv.key
                    ))
                    .citing(known.origin.source());
                self.breaches.add(property, found);
            }
        }
        if watch.request.prev_kv {
            self.previous(watch, event, at, known_events, about);
        }
    }

    /// Checks an event's previous key-value, for a watch that requested it.
    fn previous(
        &mut self,
        watch: &Watch<'a>,
        event: &'a Event,
        at: u64,
        known_events: &mut EventIndex<'a>,
        about: &About,
    ) {
        let kv = &event.kv;
        let revision = kv.mod_revision;
        let words = describe_event(event);
        let Some(before) = &event.prev_kv else {
            let known = match event.kind {
                EventKind::Delete => !known_events.may_be_put_at(revision, &kv.key),
                EventKind::Put => kv.version > 1,
            };
            let may_be_compacted = known_events.foreign_compactions
                || known_events.is_initial(revision)
                || known_events.compacted_before(at) >= revision;
            if known && (may_be_compacted || self.position.is_canceling) {
                self.previous_excused += 1;
            } else if known {
                let title = format!("got {words} without the previous key-value");
                let found = of_event(event, at, title).because(format!(
                    "No compaction at {revision} or above was requested before {}, so the previous key-value still existed.",
                    timestamp(at)
                ));
                self.breaches.add(properties::PREV_KV, found);
            }
            return;
        };
        let Some((why, source)) = wrong_previous(before, event, watch, known_events, about) else {
            return;
        };
        let title = format!("got {words} with the wrong previous key-value");
        let found = of_event(event, at, title)
            .because(format!(
                "The event's previous value is {}, put at {} (version {}, created at {}).",
                quote(&before.value.to_string()),
                before.mod_revision,
                before.version,
                before.create_revision
            ))
            .because(why)
            .citing(source);
        self.breaches.add(properties::PREV_KV, found);
    }
}

fn of_event(event: &Event, at: u64, title: String) -> Finding {
    Finding::new(title, Vec::new())
        .seen(at)
        .of_revisions(&[event.kv.mod_revision])
        .of_key(&event.kv.key)
}

/// The reason why `before` cannot be the event's previous key-value, and the operation that proves it.
fn wrong_previous<'a>(
    before: &'a KeyValue,
    event: &'a Event,
    watch: &Watch<'a>,
    known_events: &mut EventIndex<'a>,
    about: &About,
) -> Option<(String, Option<OperationId>)> {
    let kv = &event.kv;
    if event.kind == EventKind::Put && kv.version == 1 {
        return Some((
            "The event created the key, so it has no previous key-value.".into(),
            None,
        ));
    }
    let version_fits = kv.version == 0
        || before.version == 0
        || before.version + 1 == kv.version
            && (before.create_revision == 0 || before.create_revision == kv.create_revision);
    if before.key != kv.key
        || before.mod_revision >= kv.mod_revision
        || event.kind == EventKind::Put && !version_fits
        || !has_history(before, about.partial)
    {
        return Some((
            "The previous key-value is not the version just before the event.".into(),
            None,
        ));
    }
    if let Some((other, fact)) = known_events.between(&kv.key, before.mod_revision, kv.mod_revision)
    {
        let origin = fact.origin.words();
        let why =
            format!("According to {origin}, the key changed at revision {other}, in between.");
        return Some((why, fact.origin.source()));
    }
    let (revision, fact) = (
        before.mod_revision,
        Fact::shown(before, Origin::Watch(watch.op)),
    );
    Some(match known_events.compare(revision, &kv.key, fact)? {
        Contradiction::Writer(op) => {
            let (name, member) = (op.name(), op.member);
            let why = format!(
                "Revision {revision} was created by the {name} through {member}, which did not change the key."
            );
            (why, Some(op.id))
        }
        Contradiction::NoRequest => ("No request can have put that value.".to_owned(), None),
        Contradiction::Fact(_, fact) => {
            let (origin, content) = (fact.origin.words(), content(&fact));
            let why = format!("According to {origin}, revision {revision} is {content}.");
            (why, fact.origin.source())
        }
    })
}
/// Whether a key-value's version, create revision and mod revision are consistent with each other. With `partial`, a
/// key-value that lacks its version or create revision passes.
fn has_history(kv: &KeyValue, partial: bool) -> bool {
    if partial && (kv.version == 0 || kv.create_revision == 0) {
        return true;
    }
    let made = kv.create_revision == kv.mod_revision;
    kv.version > 0
        && (kv.version == 1) == made
        && (1..=kv.mod_revision).contains(&kv.create_revision)
}

fn tombstone(kv: &KeyValue) -> KeyValue {
    KeyValue {
        key: kv.key.clone(),
        mod_revision: kv.mod_revision,
        ..KeyValue::default()
    }
}

/// The reason why two events of a key cannot be consecutive on a watch, if any. A version is the number of puts since
/// the key was created.
fn follows(before: &Event, event: &Event, watch: &Watch<'_>) -> Option<(Rule, String)> {
    let (old, new) = (&before.kv, &event.kv);
    if new.mod_revision <= old.mod_revision {
        return None; // Ordered and unique say so.
    }
    let missing = |what: String| Some((properties::RELIABLE, what));
    match (before.kind, event.kind) {
        (EventKind::Delete, EventKind::Delete) if !watch.request.filter_put => {
            missing("A key cannot be deleted twice without a put in between.".to_owned())
        }
        (_, EventKind::Delete) => None,
        _ if new.version == 0 || new.create_revision == 0 => None,
        _ if before.kind == EventKind::Put && old.version == 0 => None,
        (EventKind::Put, EventKind::Put) if new.create_revision == old.create_revision => {
            match new.version - old.version {
                1 => None,
                step if step > 1 => missing(format!(
                    "{} puts of the key are missing between them.",
                    step - 1
                )),
                _ => Some((
                    properties::IS_CREATE,
                    "Versions of a key grow with each put until it is deleted.".to_owned(),
                )),
            }
        }
        _ if new.create_revision <= old.mod_revision => Some((
            properties::IS_CREATE,
            "The second event's create revision matches neither the first event's nor a new creation of the key.".to_owned(),
        )),
        _ if new.version > 1 => missing(format!(
            "The put that created the key at revision {} is missing between them.",
            new.create_revision
        )),
        (EventKind::Put, EventKind::Put) if !watch.request.filter_delete => missing(
            "The second put created the key again, so a delete is missing between them.".to_owned(),
        ),
        _ => None,
    }
}
