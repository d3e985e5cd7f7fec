//! Prompt: a member delivers the events that it has applied without long delays.
//!
//! A watch counts as stalled only if no message arrives at all, so a slow reader of many messages does not count. Only
//! seconds in which the member served other clients are counted, so an overloaded or unreachable member is not
//! reported.
//!
//! The time limit for events also applies to progress requests. etcd drops such a request if a watch on the stream is
//! unsynced or starts in the future (`progressIfSync` in `watchable_store.go`). One ignored request therefore proves
//! nothing: the client must keep sending requests for the whole time limit, while the entire stream is silent.

use std::collections::HashMap;

use super::breaches::{Property, content};
use super::delivered::Deliveries;
use super::known_events::{EventIndex, MemberRevisions};
use crate::checks::served::ServedSeconds;
use crate::history::words::{count, timestamp};
use crate::history::{Bytes, EventKind, Meanwhile, Response};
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
        let values = known_events
            .within(&all, &all, next)
            .filter_map(|(.., fact)| fact.value);
        values.map(|value| value.as_slice().len()).sum::<usize>()
    };
    seconds >= SILENT_MAX && seconds >= SILENT_MAX + (on_its_way() / BYTES_PER_SECOND) as u64
}

/// The seconds in which each member served clients, and the arrival times of the messages on each watch stream.
pub(super) struct WatchActivity<'a> {
    members: HashMap<&'a str, ServedSeconds>,
    streams: HashMap<u64, Stream>,
    /// Whether the history shows when clients were not reading their streams. For a user's programs, it does not.
    knows_pauses: bool,
}

#[derive(Default)]
struct Stream {
    /// The highest start revision of the stream's watches.
    start: i64,
    watches: usize,
    messages: Vec<u64>,
}

fn stream_of(watch: &Watch<'_>) -> u64 {
    watch.request.stream.unwrap_or(watch.op.id.number())
}

impl<'a> WatchActivity<'a> {
    /// Collects the activity of members and watch streams. Skips members whose watches were all open too briefly to
    /// exceed the time limit for delivering events.
    pub(super) fn of(run: &Run<'a>, watches: &[Watch<'a>]) -> Self {
        let long = |watch: &&Watch<'_>| {
            let end = watch.op.ret.unwrap_or_default();
            end.saturating_sub(watch.op.call) > SILENT_MAX * SECOND
        };
        let mut members: Vec<_> = watches.iter().filter(long).map(|w| w.op.member).collect();
        members.sort_unstable();
        members.dedup();
        let served = members.into_iter().map(|member| {
            let answers = run.traffic().iter().filter(|op| op.member == member);
            (member, ServedSeconds::of(run, Some(member), answers))
        });
        let members = served.collect();
        let mut streams: HashMap<u64, Stream> = HashMap::new();
        for watch in watches {
            let stream = streams.entry(stream_of(watch)).or_default();
            stream.watches += 1;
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
            streams,
            knows_pauses: !run.has_external_clients(),
        }
    }

    /// Whether the watch was open for long enough to exceed the time limit for delivering events.
    pub(super) fn can_be_late(&self, watch: &Watch<'_>) -> bool {
        let served = self.members.get(watch.op.member).zip(watch.op.ret);
        served.is_some_and(|(served, end)| served.between(watch.op.call, end) >= SILENT_MAX)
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
        let silent = stream.messages.get(next).is_none_or(|at| *at > last);
        if silent && self.has_started(watch, reached, first) {
            served.between(first, last)
        } else {
            0
        }
    }
}

/// Finds events that arrived late or never, and watches whose creation was never confirmed.
pub(super) fn prompt<'a>(
    watch: &Watch<'a>,
    delivered: &mut Deliveries<'a>,
    (known_events, reached): (&EventIndex<'a>, &MemberRevisions<'a>),
    serving: &WatchActivity<'_>,
) {
    let member = watch.op.member;
    let (Some(served), Some(end)) = (serving.members.get(member), watch.op.ret) else {
        return;
    };
    if watch.messages.is_empty() {
        let seconds = served.between(watch.op.call, end);
        if seconds >= SILENT_MAX {
            let waited = count(seconds as usize, "second");
            let title = format!(
                "was not created within {waited}, during which {member} served other clients"
            );
            let found = Finding::new(title, Vec::new()).seen(end);
            delivered.breaches.add(Property::Prompt, found);
        }
        return;
    }
    let Some(start) = &delivered.start else {
        return;
    };
    let request = watch.request;
    // Every matching event up to this revision was delivered.
    let mut reported = start.end() - 1;
    let mut silent_since = None;
    let messages = watch
        .messages
        .iter()
        .map(|message| (message.at, Some(message), message.response.meanwhile));
    let at_the_end = match watch.op.response() {
        Some(Response::WatchEnd { meanwhile, .. }) => *meanwhile,
        _ => Meanwhile::default(),
    };
    for (arrived, message, meanwhile) in messages.chain([(end, None, at_the_end)]) {
        // No events are due after the client cancels the watch.
        let at = match meanwhile.taken_back {
            0 => arrived,
            taken_back => taken_back.min(arrived),
        };
        if let Some(since) = silent_since.map(|since: u64| since.max(meanwhile.read_from))
            && at.saturating_sub(since) > SILENT_MAX * SECOND
        {
            let first = request.first_key();
            let events = known_events.within(&first, &request.range_end, (reported + 1, i64::MAX));
            let wanted = events.filter(|(revision, key, fact)| {
                let is_filtered = match fact.kind {
                    EventKind::Put => request.filter_put,
                    EventKind::Delete => request.filter_delete,
                };
                !is_filtered && !known_events.may_be_compacted(*revision, key, fact.kind)
            });
            let first = wanted.min_by_key(|(revision, ..)| *revision);
            let applied = first.and_then(|(revision, key, fact)| {
                let applied = reached.since(member, revision, since, at)?;
                let seconds = served.between(applied, at);
                let is_late = is_too_long(seconds, known_events, revision - 1);
                is_late.then_some((revision, key, fact, applied, seconds))
            });
            if let Some((revision, key, fact, applied, seconds)) = applied {
                let late = match message {
                    Some(_) => "for so long",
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
                        content(fact)
                    ))
                    .because(format!(
                        "{member} had applied it at {}. No message reached the watch from {} to {}.",
                        timestamp(applied),
                        timestamp(since),
                        timestamp(at)
                    ))
                    .seen(at)
                    .citing([fact.origin.source()])
                    .of_revisions(&[revision])
                    .of_key(key);
                delivered.breaches.add(Property::Prompt, found);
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
            let is_working = delivered.highest.is_some() && delivered.bookmarks == 0;
            let property = if !is_too_long(asked, known_events, reported) {
                Property::Prompt
            } else if is_working {
                found.facts.general_kind = Some(Kind::new(FindingKind::Prompt));
                Property::Progress
            } else {
                Property::PromptProgress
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
