//! Prompt: a member sends its watches what it has applied.
//!
//! A watch is silent for long if no message arrived at all, so a reader that is slow with many messages is
//! none. Time counts in seconds in which the member answered clients: where it has no time for anybody, or
//! nobody can reach it, watches are no worse off.
//!
//! The same is true of what a client asks on the stream. etcd drops a request for progress where a watch of the
//! stream has yet to catch up, or begins in the future (`progressIfSync` in its `watchable_store.go`). So one alone
//! says nothing: they have to go on for as long, on a stream that is silent as a whole.

use std::collections::HashMap;

use super::breaches::{Property, content};
use super::delivered::Delivered;
use super::truth::{Reached, Truth};
use crate::checks::served::Served;
use crate::history::words::{count, ms};
use crate::history::{Bytes, EventKind, Meanwhile, Response};
use crate::run::{Run, Watch};
use crate::verdict::Finding;

const SECOND: u64 = 1_000_000_000;

/// So many seconds a watch may be silent.
const SILENT_MAX: u64 = 5;

/// Revisions that etcd puts into one message at most (`watchBatchMaxRevs`).
const BATCH_MAX: i64 = 1_000;

/// Bytes that a busy machine is given a second for.
const BYTES_PER_SECOND: usize = 500_000;

/// Whether a watch that has all events up to `reported` has been silent for too long. Its next message may be large,
/// and nothing is seen of it until all has arrived. Other watches of its stream may have one, too.
fn is_too_long(seconds: u64, truth: &Truth<'_>, reported: i64) -> bool {
    let on_its_way = || {
        let all = Bytes::from([0]);
        let next = (reported + 1, reported.saturating_add(BATCH_MAX));
        let values = truth
            .within(&all, &all, next)
            .filter_map(|(.., fact)| fact.value);
        values.map(|value| value.as_slice().len()).sum::<usize>()
    };
    seconds >= SILENT_MAX && seconds >= SILENT_MAX + (on_its_way() / BYTES_PER_SECOND) as u64
}

/// When each member answered clients, and what arrived on each stream.
pub(super) struct Serving<'a> {
    members: HashMap<&'a str, Served>,
    streams: HashMap<u64, Stream>,
}

#[derive(Default)]
struct Stream {
    /// The highest revision that one of its watches starts at.
    start: i64,
    watches: usize,
    /// When messages arrived, in order.
    messages: Vec<u64>,
}

fn stream_of(watch: &Watch<'_>) -> u64 {
    watch.request.stream.unwrap_or(watch.op.id.number())
}

impl<'a> Serving<'a> {
    /// Time is counted only for members with a watch that lived long enough to exceed the limit.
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
            (member, Served::of(run, Some(member), answers))
        });
        let members = served.collect();
        let mut streams: HashMap<u64, Stream> = HashMap::new();
        for watch in watches {
            let stream = streams.entry(stream_of(watch)).or_default();
            stream.watches += 1;
            stream.start = stream.start.max(watch.request.start_revision);
            stream.messages.extend(watch.messages.iter().map(|m| m.at));
            // To etcd it has yet to catch up, until its client takes it back as well.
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
            .for_each(|one| one.messages.sort_unstable());
        Self { members, streams }
    }

    /// Whether the watch was open for long enough to exceed the time limit.
    pub(super) fn can_be_late(&self, watch: &Watch<'_>) -> bool {
        let served = self.members.get(watch.op.member).zip(watch.op.ret);
        served.is_some_and(|(served, end)| served.between(watch.op.call, end) >= SILENT_MAX)
    }

    pub(super) fn is_alone_on_stream(&self, watch: &Watch<'_>) -> bool {
        let stream = self.streams.get(&stream_of(watch));
        stream.is_some_and(|stream| stream.watches == 1)
    }

    /// Whether the member had reached the start revision of every watch on this watch's stream by the time `at`.
    pub(super) fn has_started(&self, watch: &Watch<'_>, reached: &Reached<'_>, at: u64) -> bool {
        let stream = self.streams.get(&stream_of(watch));
        stream.is_some_and(|stream| stream.start <= reached.before(watch.op.member, at))
    }

    /// For how many seconds a watch asked for progress and nothing arrived on its stream, where nothing but a fault
    /// explains it.
    fn without_progress(&self, watch: &Watch<'_>, reached: &Reached<'_>, asked: &Meanwhile) -> u64 {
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

/// Looks for an event that arrived too late, or never, and for a watch that nobody opened.
pub(super) fn prompt<'a>(
    watch: &Watch<'a>,
    delivered: &mut Delivered<'a>,
    (truth, reached): (&Truth<'a>, &Reached<'a>),
    serving: &Serving<'_>,
) {
    let member = watch.op.member;
    let (Some(served), Some(end)) = (serving.members.get(member), watch.op.ret) else {
        return;
    };
    if watch.messages.is_empty() {
        let seconds = served.between(watch.op.call, end);
        if seconds >= SILENT_MAX {
            let waited = count(seconds as usize, "second");
            let title = format!("was not opened in {waited} in which {member} answered others");
            let found = Finding::new(title, Vec::new()).seen(end);
            delivered.breaches.add(Property::Prompt, found);
        }
        return;
    }
    let Some(start) = &delivered.start else {
        return;
    };
    let request = watch.request;
    // Everything up to here was delivered, or not asked for.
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
        // With a watch that is taken back, nobody waits for events.
        let at = match meanwhile.taken_back {
            0 => arrived,
            taken_back => taken_back.min(arrived),
        };
        if let Some(since) = silent_since.map(|since: u64| since.max(meanwhile.read_from))
            && at.saturating_sub(since) > SILENT_MAX * SECOND
        {
            let first = request.first_key();
            let events = truth.within(&first, &request.range_end, (reported + 1, i64::MAX));
            let wanted = events.filter(|(.., fact)| match fact.kind {
                EventKind::Put => !request.filter_put,
                EventKind::Delete => !request.filter_delete,
            });
            let first = wanted.min_by_key(|(revision, ..)| *revision);
            let applied = first.and_then(|(revision, key, fact)| {
                let applied = reached.since(member, revision, since, at)?;
                let seconds = served.between(applied, at);
                let is_late = is_too_long(seconds, truth, revision - 1);
                is_late.then_some((revision, key, fact, applied, seconds))
            });
            if let Some((revision, key, fact, applied, seconds)) = applied {
                let late = match message {
                    Some(_) => "for so long",
                    None => "until it ended",
                };
                let answered = count(seconds as usize, "second");
                let title = format!(
                    "received nothing of revision {revision} {late}, {answered} in which {member} answered others"
                );
                let found = Finding::new(title, Vec::new())
                    .because(format!(
                        "By {} revision {revision} is {} of {key}, which the watch asks for.",
                        fact.origin.words(),
                        content(fact)
                    ))
                    .because(format!(
                        "{member} had applied it at {}. No message reached the watch from {} to {}.",
                        ms(applied),
                        ms(since),
                        ms(at)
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
        let taken_back = served.between(at.max(meanwhile.read_from), arrived);
        let unanswered = [
            (asked, "got no answer to its requests for progress"),
            (taken_back, "was canceled without a confirmation"),
        ];
        let is_late = |(seconds, _): &&(u64, &str)| is_too_long(*seconds, truth, reported);
        if let Some((seconds, what)) = unanswered.iter().find(is_late) {
            let seconds = count(*seconds as usize, "second");
            let title = format!("{what} in {seconds} in which {member} answered others");
            let silent = "Nothing arrived on its stream meanwhile.";
            let found = Finding::new(title, vec![silent.into()]).seen(arrived);
            delivered.breaches.add(Property::Prompt, found);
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
