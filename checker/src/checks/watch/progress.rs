//! Checks that a member responds to watch progress requests. Kubernetes needs those responses to serve consistent reads
//! from its cache.
//!
//! etcd drops a request while a watch on the stream is unsynced or starts in the future, or while the stream's buffer
//! is full (`progressIfSync` in `watchable_store.go`). A single request without a response therefore proves nothing.
//! A member is reported only if it sent no progress notification in the whole run, although it got many requests on
//! streams that were delivering each write as it happened.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::CarriedWatches;
use super::known_events::{EventIndex, MemberRevisions};
use super::prompt::WatchActivity;
use super::properties::{self};
use crate::checks::findings::Findings;
use crate::history::words::{count, timestamp};
use crate::history::{Meanwhile, Request, Response, WatchResponse};
use crate::run::KeptOp;
use crate::run::{Run, Watch};
use crate::verdict::{Finding, Gap};

/// A member that never sends a progress notification is reported once it has ignored this many progress requests.
const IGNORED_MIN: usize = 10;

/// How long a stream must stay open after a progress request for that request to count as ignored. Time in
/// which a thread was held does not count.
const RESPONSE_NS: u64 = 250_000_000;

/// If clients requested progress notifications for this long and none arrived, the check is inconclusive. Counting the
/// requests is not enough, because only the first and last request between two watch messages are recorded.
const REQUESTING_NS: u64 = 2_000_000_000;

/// The progress requests and notifications of the run so far.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ProgressCounts {
    /// Whether any member has sent a progress notification.
    has_response: bool,
    /// The members that have sent one.
    excused: BTreeSet<String>,
    ignored: BTreeMap<String, IgnoredRequests>,
    requests: usize,
    requesting_ns: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct IgnoredRequests {
    count: usize,
    first: u64,
    last: u64,
    /// The watch of the first request.
    watch: KeptOp,
}

impl ProgressCounts {
    pub(super) fn has_requests(&self) -> bool {
        self.requests > 0 || !self.ignored.is_empty()
    }

    fn add_ignored(&mut self, watch: &Watch<'_>, times: &[u64]) {
        let (Some(&first), Some(&last)) = (times.first(), times.last()) else {
            return;
        };
        let ignored = self
            .ignored
            .entry(watch.op.member.to_owned())
            .or_insert_with(|| IgnoredRequests {
                count: 0,
                first,
                last,
                watch: KeptOp::of(&watch.op),
            });
        if first < ignored.first {
            (ignored.first, ignored.watch) = (first, KeptOp::of(&watch.op));
        }
        ignored.last = ignored.last.max(last);
        ignored.count += times.len();
    }
}

/// Adds this segment's progress requests and notifications to those of earlier segments.
pub(super) fn count_requests<'a>(
    run: &Run<'a>,
    carried: &CarriedWatches,
    watches: &[Watch<'a>],
    (known_events, reached): (&EventIndex<'a>, &MemberRevisions<'a>),
    serving: &WatchActivity<'_>,
    findings: &mut Findings,
) -> ProgressCounts {
    let mut counts = carried.progress.clone();
    let (responsive, silent): (Vec<_>, Vec<_>) = watches.iter().partition(|watch| {
        let mut messages = watch.messages.iter();
        carried.state(watch).position.progress.is_some()
            || messages.any(|message| is_progress(&message.response))
    });
    counts.has_response |= !responsive.is_empty();
    let excused = responsive.iter().map(|watch| watch.op.member);
    counts.excused.extend(excused.map(str::to_owned));
    let sealed_at = run.boundary().map(|boundary| boundary.at);
    for watch in silent {
        let earlier = carried.state(watch);
        let spans: Vec<_> = request_spans(watch).collect();
        if (earlier.has_requested_progress || !spans.is_empty()) && earlier.ends_in(run, watch) {
            let why =
                "progress requests got no response, which etcd allows while a watch catches up";
            findings.not_judged(Gap::Ambiguous, 1, "watch stream", why);
        }
        let Some(last) = spans.last().filter(|_| !earlier.is_closed) else {
            continue;
        };
        if serving.has_started(watch, reached, last.asked_last) {
            for span in &spans {
                counts.requests += request_times(span).count();
                counts.requesting_ns = counts
                    .requesting_ns
                    .saturating_add(span.asked_last.saturating_sub(span.asked_first));
            }
        }
        if let Some(end) = watch.op.ret.or(sealed_at)
            && serving.is_alone_on_stream(watch)
            && !earlier.has_paused
            && !counts.excused.contains(watch.op.member)
        {
            let mut ignored = ignored_requests(watch, end, known_events, reached);
            ignored.retain(|at| at + RESPONSE_NS + serving.held_between(watch, *at, end) <= end);
            counts.add_ignored(watch, &ignored);
        }
    }
    counts
        .ignored
        .retain(|member, _| !counts.excused.contains(member));
    counts
}

/// Judges the counts of a whole run.
pub(super) fn judge(counts: &ProgressCounts, findings: &mut Findings) {
    for ignored in counts
        .ignored
        .values()
        .filter(|ignored| ignored.count >= IGNORED_MIN)
    {
        report_ignored(ignored, findings);
    }
    let is_many = counts.requests >= IGNORED_MIN || counts.requesting_ns >= REQUESTING_NS;
    if !counts.has_response && is_many && !findings.has_violation() {
        let title =
            "progress notifications were not judged: clients requested them, and none arrived";
        let why = "etcd drops a request while a watch catches up. Too few events arrived to rule that out.";
        findings.inconclusive(Finding::new(title, vec![why.to_owned()]));
    }
}

fn report_ignored(ignored: &IgnoredRequests, findings: &mut Findings) {
    let op = ignored.watch.op();
    let (member, Request::Watch(request)) = (op.member, op.request) else {
        return;
    };
    let title = format!("got no response to its progress requests: {member} ignored all of them");
    let finding = Finding::new(title, Vec::new())
        .because(format!(
            "From {} to {}, at least {} went to {member} on streams that were delivering each new write.",
            timestamp(ignored.first),
            timestamp(ignored.last),
            count(ignored.count, "progress request"),
        ))
        .because(format!(
            "{member} sent no progress notification in the whole run."
        ))
        .seen(ignored.last);
    let mut breaches = Findings::default();
    breaches.add(properties::PROGRESS, finding);
    let watch = Watch {
        op,
        request,
        messages: Vec::new(),
    };
    findings.add_watch(&watch, breaches);
}

fn is_progress(response: &WatchResponse) -> bool {
    response.events.is_empty() && !response.created && !response.canceled
}

pub(super) fn request_spans<'w>(watch: &'w Watch<'_>) -> impl Iterator<Item = Meanwhile> + 'w {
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
    end: u64,
    known_events: &EventIndex<'_>,
    reached: &MemberRevisions<'_>,
) -> Vec<u64> {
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
    ignored
}

/// The revision of a message that has only events of the store's current revision, as a synced watch receives them.
fn live_revision(response: &WatchResponse) -> Option<i64> {
    let revision = response.events.first()?.kv.mod_revision;
    (revision == response.header.revision).then_some(revision)
}
