//! Checks that a member responds to watch progress requests. Kubernetes needs those responses to serve consistent reads
//! from its cache.
//!
//! etcd drops a request while a watch on the stream is unsynced or starts in the future, or while the stream's buffer
//! is full (`progressIfSync` in `watchable_store.go`). A single request without a response therefore proves nothing.
//! A member is reported only if it sent no progress notification in the whole run, although it got many requests on
//! streams that were delivering each write as it happened.

use std::collections::{BTreeMap, HashSet};

use super::breaches::{Property, Violations};
use super::known_events::{EventIndex, MemberRevisions};
use super::prompt::WatchActivity;
use crate::checks::findings::Findings;
use crate::checks::served::was_held;
use crate::history::words::{count, timestamp};
use crate::history::{Meanwhile, Response, WatchResponse};
use crate::run::{Run, Watch};
use crate::verdict::Finding;

/// A member that never sends a progress notification is reported once it has ignored this many progress requests.
const IGNORED_MIN: usize = 10;

/// How long a stream must stay open after a progress request for that request to count as ignored.
const RESPONSE_NS: u64 = 250_000_000;

/// If clients requested progress notifications for this long and none arrived, the check is inconclusive. Counting the
/// requests is not enough, because only the first and last request between two watch messages are recorded.
const REQUESTING_NS: u64 = 2_000_000_000;

pub(super) fn judge<'a>(
    run: &Run<'a>,
    watches: &[Watch<'a>],
    (known_events, reached): (&EventIndex<'a>, &MemberRevisions<'a>),
    serving: &WatchActivity<'_>,
    findings: &mut Findings,
) {
    let got_progress = |watch: &Watch<'_>| {
        let mut messages = watch.messages.iter();
        messages.any(|message| is_progress(&message.response))
    };
    let responsive: HashSet<_> = watches
        .iter()
        .filter(|watch| got_progress(watch))
        .map(|watch| watch.op.member)
        .collect();
    let mut ignored: BTreeMap<&str, Vec<(u64, &Watch<'a>)>> = BTreeMap::new();
    let (mut requests, mut requesting_ns) = (0, 0);
    for watch in watches.iter().filter(|watch| !got_progress(watch)) {
        let spans: Vec<_> = request_spans(watch).collect();
        let Some(last) = spans.last() else { continue };
        let why = "progress requests got no response, which etcd allows while a watch catches up";
        findings.not_judged(1, "watch stream", why);
        let member = watch.op.member;
        if responsive.contains(member) {
            continue;
        }
        if serving.has_started(watch, reached, last.asked_last) {
            for span in &spans {
                requests += request_times(span).count();
                requesting_ns += span.asked_last.saturating_sub(span.asked_first);
            }
        }
        if serving.is_alone_on_stream(watch) {
            let times = ignored_requests(watch, known_events, reached).into_iter();
            let ignored = ignored.entry(member).or_default();
            ignored.extend(times.map(|at| (at, watch)));
        }
    }
    ignored.retain(|member, ignored| ignored.len() >= IGNORED_MIN && !was_held(run, member));
    for (member, ignored) in &mut ignored {
        ignored.sort_by_key(|(at, _)| *at);
        report_ignored(member, ignored, findings);
    }
    let is_many = requests >= IGNORED_MIN || requesting_ns >= REQUESTING_NS;
    if responsive.is_empty() && is_many && !findings.has_violation() {
        let title =
            "progress notifications were not judged: clients requested them, and none arrived";
        let why = "etcd drops a request while a watch catches up. Too few events arrived to rule that out.";
        findings.inconclusive(Finding::new(title, vec![why.to_owned()]));
    }
}

fn report_ignored(member: &str, ignored: &[(u64, &Watch<'_>)], findings: &mut Findings) {
    let [(first, watch), .., (last, _)] = ignored else {
        return;
    };
    let title = format!("got no response to its progress requests: {member} ignored all of them");
    let finding = Finding::new(title, Vec::new())
        .because(format!(
            "From {} to {}, at least {} went to {member} on streams that were delivering each new write.",
            timestamp(*first),
            timestamp(*last),
            count(ignored.len(), "progress request"),
        ))
        .because(format!(
            "{member} sent no progress notification in the whole run."
        ))
        .seen(*last);
    let mut breaches = Violations::default();
    breaches.add(Property::Progress, finding);
    breaches.report(watch, findings);
}

fn is_progress(response: &WatchResponse) -> bool {
    response.events.is_empty() && !response.created && !response.canceled
}

fn request_spans<'w>(watch: &'w Watch<'_>) -> impl Iterator<Item = Meanwhile> + 'w {
    let at_the_end = match watch.op.response() {
        Some(Response::WatchEnd { meanwhile, .. }) => Some(*meanwhile),
        _ => None,
    };
    let messages = watch.messages.iter();
    let spans = messages.map(|message| message.response.meanwhile);
    spans.chain(at_the_end).filter(|span| span.asked_first > 0)
}

fn request_times(span: &Meanwhile) -> impl Iterator<Item = u64> {
    let first = (span.asked_first > 0).then_some(span.asked_first);
    let last = (span.asked_last > span.asked_first).then_some(span.asked_last);
    first.into_iter().chain(last)
}

/// The send times of the progress requests that a member ignored although the watch was certainly synced.
///
/// A watch counts as synced while it receives each revision as it is written, from before the progress request until a
/// write that was sent after it.
fn ignored_requests(
    watch: &Watch<'_>,
    known_events: &EventIndex<'_>,
    reached: &MemberRevisions<'_>,
) -> Vec<u64> {
    let Some(end) = watch.op.ret else {
        return Vec::new();
    };
    let (mut ignored, mut pending) = (Vec::new(), Vec::new());
    let mut was_live = false;
    for message in &watch.messages {
        let meanwhile = &message.response.meanwhile;
        if meanwhile.read_from > 0 || meanwhile.taken_back > 0 {
            break;
        }
        let Some(revision) = live_revision(&message.response) else {
            was_live = false;
            pending.clear();
            continue;
        };
        if std::mem::replace(&mut was_live, true) {
            pending.extend(request_times(meanwhile));
        }
        // The member's responses to other requests show that clients could reach it.
        if !pending.is_empty()
            && let Some(sent) = known_events.sent_at(revision)
            && reached
                .since(watch.op.member, revision, sent, end)
                .is_some()
        {
            let earlier = pending.partition_point(|at| *at < sent);
            ignored.extend(pending.drain(..earlier));
        }
    }
    ignored.retain(|at| at + RESPONSE_NS <= end);
    ignored
}

/// The revision of a message that has only events of the store's current revision, as a synced watch receives them.
fn live_revision(response: &WatchResponse) -> Option<i64> {
    let revision = response.events.first()?.kv.mod_revision;
    (revision == response.header.revision).then_some(revision)
}
