//! Detects events that a client missed because it reopened an interrupted watch at too high a revision.

use checker::history::Request;
use checker::history::words::count;
use checker::run::{Class, Run};

use super::reads::KeyReads;
use super::{COMPACTION_ADVICE, ClientWatch, WatchEnd, describe_lost};
use crate::clients::{ClientRequest, Process};
use crate::finding::{ClientFinding, Evidence, HarmKind, seconds};
use crate::keys::{KeyRange, compared, may_write, reads};
use crate::revisions::Revisions;
use crate::{CLOSE_SKEW, REACTION_TIME};

pub(super) fn check<'a>(
    run: &Run<'_>,
    process: &Process<'a>,
    group: &[ClientWatch<'a>],
    watch: &ClientWatch<'a>,
    revisions: &Revisions<'a>,
) -> Option<ClientFinding> {
    let successor = find_late_successor(group, watch)?;
    let (reopened_at, resumed) = successor.created?;
    let listed = listed_revision(process, watch, successor);
    let later = revisions.since(watch.next_revision.max(listed + 1));
    let skipped = &later[..later.partition_point(|revision| revision.number < resumed)];
    let deadline = successor.request.call.saturating_add(REACTION_TIME);
    let requests = process
        .requests_since(watch.ended_at.saturating_sub(CLOSE_SKEW))
        .iter();
    let read = KeyReads::of(
        requests.take_while(|request| request.call <= deadline),
        watch.range(),
    );
    let events = Vec::from_iter(
        watch
            .events(skipped)
            .filter(|event| read.revision_of(&event.change.kv.key) < Some(event.revision.number)),
    );
    if !events.is_empty() && starts_at_any_list(run, watch, successor) {
        return None;
    }
    let (lost, mut evidence) = describe_lost(&events)?;

    let start = match successor.start_revision() {
        ..=0 => "the current revision".to_owned(),
        start => format!("revision {start}"),
    };
    let (when, mut advice) = match watch.end {
        WatchEnd::Compacted { .. } => (" after a compaction", COMPACTION_ADVICE),
        _ => (
            "",
            "Resume a watch from the revision after the last event that it delivered, or read the keys again.",
        ),
    };
    let mut since_end = process.requests_since(watch.ended_at).iter();
    let list = since_end.find(|request| {
        request.call < successor.request.call
            && request.revision() == Some(listed)
            && lists(request.request, watch.range())
    });
    let reaction = if let Some(list) = list {
        advice = "Start a watch at the revision of the preceding read plus 1. Otherwise it misses what changes in between.";
        evidence.push(Evidence::request(list, &format!("reads revision {listed}")));
        format!(
            "read the keys at revision {listed}, but then watched from {start} instead of revision {}",
            listed + 1
        )
    } else {
        format!(
            "reopened it from {start} instead of revision {}, without reading the keys again",
            watch.next_revision
        )
    };
    evidence.extend(watch.interruption());
    let remark = format!("starts at revision {resumed}");
    evidence.push(Evidence::request(&successor.request, &remark));
    Some(ClientFinding {
        kind: HarmKind::MissedEvents,
        client: process.describe(&successor.request),
        member: watch.request.member.to_owned(),
        title: format!(
            "A watch of {} missed {}{when}",
            watch.keys(),
            count(events.len(), "event")
        ),
        detail: format!(
            "The watch ended at {} because {}. The client {reaction}, and never received {lost}.",
            seconds(watch.ended_at),
            watch.end.describe()
        ),
        advice: advice.to_owned(),
        from: watch.ended_at,
        until: reopened_at,
        occurrences: 1,
        evidence,
    })
}

/// The watch that replaced an interrupted one, unless some later watch resumed it without a gap.
fn find_late_successor<'g, 'a>(
    group: &'g [ClientWatch<'a>],
    watch: &ClientWatch<'a>,
) -> Option<&'g ClientWatch<'a>> {
    let resumes = |later: &ClientWatch<'_>, earlier: &ClientWatch<'_>| {
        later.follows(earlier) && (1..=earlier.next_revision).contains(&later.start_revision())
    };
    let mut later = group
        .iter()
        .filter(|later| later.created.is_some() && later.follows(watch));
    if later.clone().any(|later| resumes(later, watch)) {
        return None;
    }
    // The process may have several watchers of the same keys.
    let successor = later.find(|later| !group.iter().any(|other| resumes(later, other)))?;

    // A first watch that starts at a compacted revision may be a test of that error.
    if let WatchEnd::Compacted { revision } = watch.end
        && !watch.has_events()
        && !group
            .iter()
            .any(|other| other.was_interrupted() && watch.follows(other))
        && !(revision..=revision + 1).contains(&successor.start_revision())
    {
        return None;
    }
    Some(successor)
}

/// Whether a request reads the current state of all keys in a range.
fn lists(request: &Request, range: KeyRange<'_>) -> bool {
    reads(request).any(|read| {
        !read.count_only
            && read.revision <= 0
            && KeyRange::new(&read.key, &read.range_end).covers(range)
    })
}

/// Whether the new watch starts at the revision of a list request that any process, such as a child process, made
/// between the two watches.
fn starts_at_any_list(run: &Run<'_>, watch: &ClientWatch<'_>, successor: &ClientWatch<'_>) -> bool {
    let between = watch.ended_at..successor.request.call;
    run.traffic().iter().any(|op| {
        between.contains(&op.call)
            && op.revision().is_some_and(|revision| {
                (revision..=revision + 1).contains(&successor.start_revision())
            })
            && lists(op.request, watch.range())
    })
}

/// The highest revision at which the process learned the state of the watched keys other than from the watch, or 0.
fn listed_revision(
    process: &Process<'_>,
    watch: &ClientWatch<'_>,
    successor: &ClientWatch<'_>,
) -> i64 {
    let range = watch.range();
    let list_revision = |request: &ClientRequest<'_>| {
        let mut ranges = reads(request.request);
        let list = ranges.find(|read| {
            !read.count_only && KeyRange::new(&read.key, &read.range_end).covers(range)
        })?;
        let current = request.revision()?;
        Some(if list.revision > 0 {
            list.revision
        } else {
            current
        })
    };
    // A client that starts a watch at the revision of its own write or comparison waits for what follows that request.
    let start_revision = |request: &ClientRequest<'_>| {
        let revision = request.revision()?;
        let is_own_write = range.end.is_empty()
            && request.connection.series == successor.request.connection.series
            && may_write(request.request, range.key);
        let is_about_keys =
            is_own_write || compared(request.request).any(|keys| keys.covers(range));
        let is_start = (revision..=revision + 1).contains(&successor.start_revision());
        (is_about_keys && is_start && request.call < successor.request.call).then_some(revision)
    };

    let requests = process.requests_since(watch.request.call.saturating_sub(CLOSE_SKEW));
    let deadline = successor.request.call.saturating_add(REACTION_TIME);
    let (prompt, late) =
        requests.split_at(requests.partition_point(|request| request.call <= deadline));
    // One late read is a test's final assertion. Several are a periodic resynchronization.
    let is_periodic = late.iter().filter_map(list_revision).nth(1).is_some();
    // The client may have exited while it was still trying to read.
    let is_trying = prompt.iter().any(|request| {
        let covers = |read: &checker::history::RangeRequest| {
            KeyRange::new(&read.key, &read.range_end).covers(range)
        };
        request.class != Class::Ok
            && request.call >= successor.request.call
            && reads(request.request).any(covers)
    });
    if is_periodic || is_trying {
        return i64::MAX - 1;
    }
    let known = prompt
        .iter()
        .filter_map(|request| list_revision(request).or_else(|| start_revision(request)));
    known.max().unwrap_or(0)
}
