//! Prompt: a member delivers the events that it has applied without long delays.
//!
//! A watch counts as stalled only if no message arrives at all, so a slow reader of many messages does not count. Only
//! seconds in which the member served other clients are counted, so an overloaded or unreachable member is not
//! reported.
//!
//! The time limit for events also applies to progress requests. etcd drops such a request if a watch on the stream is
//! unsynced or starts in the future (`progressIfSync` in `watchable_store.go`). One ignored request therefore proves
//! nothing: the client must keep sending requests for the whole time limit, while the entire stream is silent.
//!
//! The limit must also cover a run's last events. So holds, slow disks and slow links end with the traffic, and a
//! watcher that lacks an event stays open and keeps reading from its member. Slow or canceling watchers and ordinary
//! clients just close their watches. A watcher that is still behind within the limit makes the check inconclusive,
//! unless it was receiving, or its member was unavailable or held for a second.
//!
//! In a long run, a watch that has been silent for 10 s is reported at the segment's end. If it shares its stream, was
//! read slowly or was only created, it is reported with its next message, or when it closes.

use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};

use super::carried::{CarriedWatches, WatchState};
use super::delivered::Deliveries;
use super::known_events::{EventIndex, Fact, MemberRevisions};
use super::properties::{self, content};
use super::wants;
use crate::checks::served::{HeldTime, ServedSeconds};
use crate::history::words::{count, timestamp};
use crate::history::{Bytes, Meanwhile, Response};
use crate::run::{Run, Watch};
use crate::verdict::{Finding, FindingKind, Kind};

const SECOND: u64 = 1_000_000_000;

/// The number of seconds for which a watch that has undelivered events may receive no message.
const SILENT_MAX: u64 = 5;

/// The maximum number of revisions in one etcd watch message (`watchBatchMaxRevs`).
pub(super) const BATCH_MAX: i64 = 1_000;

/// A watch may be silent for one more second for each multiple of this many bytes of undelivered values.
const BYTES_PER_SECOND: usize = 500_000;

/// Whether a silence of `seconds` exceeds the time limit, for a watch that has received all events up to revision
/// `reported`. The limit grows with the size of the values that follow, since a message is recorded only when it has
/// fully arrived.
fn is_too_long(seconds: u64, known_events: &EventIndex<'_>, reported: i64) -> bool {
    let on_its_way = || {
        let all = Bytes::from([0]);
        let next = (reported + 1, reported.saturating_add(BATCH_MAX));
        let sizes = known_events
            .within(&all, &all, next)
            .map(|(.., fact)| fact.size);
        sizes.fold(
            known_events.sealed.forgotten_bytes(next),
            usize::saturating_add,
        )
    };
    seconds >= SILENT_MAX && seconds >= SILENT_MAX + (on_its_way() / BYTES_PER_SECOND) as u64
}

/// The seconds in which each member served clients, and the arrival times of the messages on each watch stream.
pub(super) struct WatchActivity<'a> {
    members: HashMap<&'a str, ServedSeconds>,
    /// For each member with a watch.
    held: HashMap<&'a str, HeldTime>,
    streams: HashMap<u64, Stream>,
    /// Whether the history shows when clients were not reading their streams. For a user's programs, it does not.
    knows_pauses: bool,
    /// The end of this segment, if it is sealed.
    sealed_at: Option<u64>,
}

/// The part of [`WatchActivity`] that concerns the watches that are open at the end of a segment.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct CarriedActivity {
    members: BTreeMap<String, ServedSeconds>,
    streams: BTreeMap<u64, Stream>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Stream {
    /// The highest start revision of the stream's watches.
    start: i64,
    watches: usize,
    /// The arrival time of the last message in earlier segments.
    last_sealed: u64,
    #[serde(skip)]
    messages: Vec<u64>,
}

pub(super) fn stream_of(watch: &Watch<'_>) -> u64 {
    watch.request.stream.unwrap_or(watch.op.id.number())
}

impl<'a> WatchActivity<'a> {
    /// Collects the activity of members and watch streams. Skips members whose watches were all open too briefly to
    /// exceed the time limit for delivering events.
    pub(super) fn of(run: &Run<'a>, earlier: &'a CarriedWatches, watches: &[Watch<'a>]) -> Self {
        let open_until = run.boundary().map_or(0, |_| u64::MAX);
        let long = |watch: &&Watch<'_>| {
            let end = watch.op.ret.unwrap_or(open_until);
            end.saturating_sub(watch.op.call) > SILENT_MAX * SECOND
        };
        let mut members: Vec<_> = watches.iter().filter(long).map(|w| w.op.member).collect();
        members.sort_unstable();
        members.dedup();
        let mut held = HashMap::new();
        for member in watches.iter().map(|watch| watch.op.member) {
            held.entry(member).or_insert_with(|| {
                HeldTime::of(run, |hold| hold.is_for(member, FindingKind::Prompt))
            });
        }
        let served = members.into_iter().map(|member| {
            let answers = run.traffic().iter().filter(|op| op.member == member);
            let served = earlier
                .activity
                .members
                .get(member)
                .cloned()
                .unwrap_or_default();
            (member, served.with(&held[member], answers))
        });
        let members = served.collect();
        let mut streams: HashMap<u64, Stream> =
            HashMap::from_iter(earlier.activity.streams.clone());
        for watch in watches {
            let stream = streams.entry(stream_of(watch)).or_default();
            stream.watches += usize::from(!earlier.states.contains_key(&watch.op.id.number()));
            stream.start = stream.start.max(watch.request.start_revision);
            stream.messages.extend(watch.messages.iter().map(|m| m.at));
            // etcd treats a compacted watch as unsynced until the client cancels it.
            if watch
                .messages
                .last()
                .is_some_and(|last| last.response.compact_revision > 0)
            {
                stream.start = i64::MAX;
            }
        }
        streams
            .values_mut()
            .for_each(|stream| stream.messages.sort_unstable());
        Self {
            members,
            held,
            streams,
            knows_pauses: !run.has_external_clients(),
            sealed_at: run.boundary().map(|boundary| boundary.at),
        }
    }

    pub(super) fn carry(&self, watches: &[Watch<'_>]) -> CarriedActivity {
        let mut carried = CarriedActivity::default();
        for watch in watches.iter().filter(|watch| watch.op.ret.is_none()) {
            if let Some(served) = self.members.get(watch.op.member) {
                carried
                    .members
                    .entry(watch.op.member.to_owned())
                    .or_insert_with(|| served.recent());
            }
            let stream = &self.streams[&stream_of(watch)];
            let kept = Stream {
                last_sealed: stream
                    .messages
                    .last()
                    .copied()
                    .unwrap_or(stream.last_sealed),
                messages: Vec::new(),
                ..*stream
            };
            carried.streams.insert(stream_of(watch), kept);
        }
        carried
    }

    /// For how long a thread of the watch's member was held between two times.
    pub(super) fn held_between(&self, watch: &Watch<'_>, from: u64, until: u64) -> u64 {
        self.held[watch.op.member].between(from, until)
    }

    /// Whether the watch was open for long enough to exceed the time limit for delivering events.
    pub(super) fn can_be_late(&self, watch: &Watch<'_>) -> bool {
        let served = self.members.get(watch.op.member).zip(watch.op.ret);
        served.is_some_and(|(served, end)| served.between(watch.op.call, end) >= SILENT_MAX)
    }

    /// The time until which the client was certainly waiting for a message after the watch's last.
    ///
    /// A pause in reading is recorded only with the next message. A slow reader pauses from its first message on, so a
    /// client that has read two without a pause is still reading at the end of a segment.
    fn waiting_until(&self, watch: &Watch<'_>, earlier: &WatchState) -> Option<u64> {
        let is_reading = self.knows_pauses
            && self.is_alone_on_stream(watch)
            && earlier.messages + watch.messages.len() as u64 >= 2
            && !earlier.has_paused_after(watch);
        watch.op.ret.or(self.sealed_at.filter(|_| is_reading))
    }

    pub(super) fn is_alone_on_stream(&self, watch: &Watch<'_>) -> bool {
        let stream = self.streams.get(&stream_of(watch));
        stream.is_some_and(|stream| stream.watches == 1)
    }

    /// Whether the member had reached the start revision of every watch on this watch's stream by the time `at`.
    pub(super) fn has_started(
        &self,
        watch: &Watch<'_>,
        reached: &MemberRevisions<'_>,
        at: u64,
    ) -> bool {
        let stream = self.streams.get(&stream_of(watch));
        stream.is_some_and(|stream| stream.start <= reached.before(watch.op.member, at))
    }

    /// The number of seconds in which the client kept requesting progress notifications and its stream received
    /// nothing. Returns 0 if etcd may have had a valid reason to drop the requests.
    fn without_progress(
        &self,
        watch: &Watch<'_>,
        reached: &MemberRevisions<'_>,
        asked: &Meanwhile,
    ) -> u64 {
        let member = watch.op.member;
        let (first, last) = (asked.asked_first.max(asked.read_from), asked.asked_last);
        let (Some(served), Some(stream)) = (
            self.members.get(member),
            self.streams.get(&stream_of(watch)),
        ) else {
            return 0;
        };
        let next = stream.messages.partition_point(|at| *at <= first);
        let silent =
            stream.last_sealed <= first && stream.messages.get(next).is_none_or(|at| *at > last);
        if silent && self.has_started(watch, reached, first) {
            served.between(first, last)
        } else {
            0
        }
    }
}

/// The first known event after revision `reported` that a watch must deliver.
pub(super) fn next_due<'a>(
    watch: &Watch<'_>,
    known_events: &EventIndex<'a>,
    reported: i64,
) -> Option<(i64, &'a Bytes, Fact<'a>)> {
    let first = watch.request.first_key();
    let events = known_events.within(
        &first,
        &watch.request.range_end,
        (reported.saturating_add(1), i64::MAX),
    );
    let wanted = events.filter(|(revision, key, fact)| {
        wants(watch, fact.kind) && !known_events.may_be_compacted(*revision, key, fact.kind)
    });
    let (revision, key, fact) = wanted.min_by_key(|(revision, ..)| *revision)?;
    Some((revision, key, *fact))
}

/// Finds events that arrived late or never, and watches whose creation was never confirmed.
pub(super) fn prompt<'a>(
    watch: &Watch<'a>,
    earlier: &WatchState,
    delivered: &mut Deliveries<'a>,
    (known_events, reached): (&EventIndex<'a>, &MemberRevisions<'a>),
    serving: &WatchActivity<'_>,
) {
    let member = watch.op.member;
    let is_over = earlier.is_closed || earlier.cancellation().is_some();
    let Some(served) = serving.members.get(member).filter(|_| !is_over) else {
        return;
    };
    if let Some(end) = watch.op.ret
        && watch.messages.is_empty()
        && earlier.last.is_none()
    {
        let seconds = served.between(watch.op.call, end);
        if seconds >= SILENT_MAX {
            let waited = count(seconds as usize, "second");
            let title = format!(
                "was not created within {waited}, during which {member} served other clients"
            );
            let found = Finding::new(title, Vec::new()).seen(end);
            delivered.breaches.add(properties::PROMPT, found);
        }
        return;
    }
    // Every matching event up to this revision was delivered.
    let Some(mut reported) = delivered.resumed.reported() else {
        return;
    };
    let mut silent_since = earlier.last.as_ref().map(|last| last.at);
    let messages = watch
        .messages
        .iter()
        .map(|message| (message.at, Some(message), message.response.meanwhile));
    let at_the_end = match watch.op.response() {
        Some(Response::WatchEnd { meanwhile, .. }) => *meanwhile,
        _ => Meanwhile::default(),
    };
    let end = serving
        .waiting_until(watch, earlier)
        .map(|end| (end, None, at_the_end));
    for (arrived, message, meanwhile) in messages.chain(end) {
        // No events are due after the client cancels the watch.
        let at = match meanwhile.taken_back {
            0 => arrived,
            taken_back => taken_back.min(arrived),
        };
        if let Some(since) = silent_since.map(|since: u64| since.max(meanwhile.read_from))
            && at.saturating_sub(since) > SILENT_MAX * SECOND
        {
            let is_open = message.is_none() && watch.op.ret.is_none();
            let first = next_due(watch, known_events, reported);
            let applied = first.and_then(|(revision, key, fact)| {
                let applied = reached.since(member, revision, since, at)?;
                let seconds = served.between(applied, at);
                // A cancel request that is not recorded yet would split the silence in two.
                let proven = if is_open { seconds / 2 } else { seconds };
                let is_late = is_too_long(proven, known_events, revision - 1);
                is_late.then_some((revision, key, fact, applied, seconds))
            });
            if let Some((revision, key, fact, applied, seconds)) = applied {
                let late = match message {
                    Some(_) => "for so long",
                    None if is_open => "until the segment ended",
                    None => "until it ended",
                };
                let answered = count(seconds as usize, "second");
                let title = format!(
                    "received nothing of revision {revision} {late}, {answered} in which {member} served other clients"
                );
                let found = Finding::new(title, Vec::new())
                    .because(format!(
                        "According to {}, revision {revision} is {} of {key}, which the watch asks for.",
                        fact.origin.words(),
                        content(&fact)
                    ))
                    .because(format!(
                        "{member} had applied it at {}. No message reached the watch from {} to {}.",
                        timestamp(applied),
                        timestamp(since),
                        timestamp(at)
                    ))
                    .seen(at)
                    .citing(fact.origin.source())
                    .of_revisions(&[revision])
                    .of_key(key);
                delivered.breaches.add(properties::PROMPT, found);
                return;
            }
        }
        let asked = serving.without_progress(watch, reached, &meanwhile);
        let taken_back = if serving.knows_pauses {
            served.between(at.max(meanwhile.read_from), arrived)
        } else {
            0
        };
        let unanswered = [
            (asked, "got no response to its progress requests"),
            (taken_back, "was canceled without a confirmation"),
        ];
        let is_late = |(seconds, _): &&(u64, &str)| is_too_long(*seconds, known_events, reported);
        if let Some((seconds, what)) = unanswered.iter().find(is_late) {
            let seconds = count(*seconds as usize, "second");
            let title = format!("{what} in {seconds} in which {member} served other clients");
            let silent = "Nothing arrived on its stream meanwhile.";
            let mut found = Finding::new(title, vec![silent.into()]).seen(arrived);
            // The stream has delivered events, so it is not stalled: only progress requests are ignored.
            let is_working =
                delivered.position.highest.is_some() && delivered.position.progress.is_none();
            let property = if !is_too_long(asked, known_events, reported) {
                properties::PROMPT
            } else if is_working {
                found.facts.general_kind = Some(Kind::new(FindingKind::Prompt));
                properties::PROGRESS
            } else {
                properties::PROMPT_PROGRESS
            };
            delivered.breaches.add(property, found);
            return;
        }
        silent_since = Some(arrived);
        let Some(message) = message else { continue };
        let response = &message.response;
        if response.canceled {
            return;
        }
        for event in &response.events {
            reported = reported.max(event.kv.mod_revision);
        }
        if response.events.is_empty() && !response.created {
            reported = reported.max(response.header.revision);
        }
    }
}
