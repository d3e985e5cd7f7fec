//! Detects events that a client missed because it reopened an interrupted watch at too high a revision.
//!
//! A program that itself cancels watches of these keys, and restarts them at the current revision, is assumed not to
//! need every event. A read just before the process exits gives a note, since it may be a test's final assertion.

use crate::history::Request;
use crate::history::words::count;
use crate::run::Run;

use super::lists::{Lists, is_at_exit, list_revision, may_list_later};
use super::reads::KeyReads;
use super::{COMPACTION_ADVICE, ClientWatch, WatchEnd, WatchEvent, describe_lost};
use crate::harm::baseline::KeyUsage;
use crate::harm::clients::{ClientRequest, Process};
use crate::harm::finding::{ClientFinding, Evidence, HarmKind, Severity, seconds};
use crate::harm::keys::{KeyRange, compared, may_write, reads};
use crate::harm::revisions::Revisions;
use crate::harm::{CLOSE_SKEW, REACTION_TIME};

/// Checks whether the successor of an interrupted watch skipped events that the process never made up for by reading.
///
/// The finding is only a note if the process read the keys just before it exited, or might have read them later.
pub(super) fn check<'a>(
    run: &Run<'_>,
    process: &Process<'a>,
    group: &[ClientWatch<'a>],
    watch: &ClientWatch<'a>,
    revisions: &Revisions<'a>,
    usage: KeyUsage,
) -> Option<(Severity, ClientFinding)> {
    let successor = find_late_successor(group, watch)?;
    let (reopened_at, resumed) = successor.created?;
    let requests = process.requests_since(watch.request.call.saturating_sub(CLOSE_SKEW));
    let (mut listed, mut events) = skipped_events(watch, successor, revisions, requests.iter());
    let doubt = if events.is_empty() {
        let prompt = successor.request.call.saturating_add(REACTION_TIME);
        let before_exit = requests
            .iter()
            .filter(|request| request.call <= prompt || !is_at_exit(process, request));
        (listed, events) = skipped_events(watch, successor, revisions, before_exit);
        " It read the keys only just before it exited."
    } else if was_about_to_list(process, group, successor, usage) {
        " It may have been about to read the keys: let it run longer to find out."
    } else {
        ""
    };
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
    let finding = ClientFinding {
        kind: HarmKind::MissedEvents,
        client: process.describe(&successor.request),
        member: watch.request.member.to_owned(),
        title: format!(
            "A watch of {} missed {}{when}",
            watch.keys(),
            count(events.len(), "event")
        ),
        detail: format!(
            "The watch ended at {} because {}. The client {reaction}, and never received {lost}.{doubt}",
            seconds(watch.ended_at),
            watch.end.describe()
        ),
        advice: advice.to_owned(),
        from: watch.ended_at,
        until: reopened_at,
        occurrences: 1,
        evidence,
    };
    Some((Severity::mistake_if(doubt.is_empty()), finding))
}

/// The highest revision at which one of `requests` showed the state of all watched keys (or 0), and the events between
/// the two watches that none of `requests` made up for.
fn skipped_events<'r, 'a>(
    watch: &ClientWatch<'a>,
    successor: &ClientWatch<'a>,
    revisions: &'r Revisions<'a>,
    requests: impl Iterator<Item = &'r ClientRequest<'a>> + Clone,
) -> (i64, Vec<WatchEvent<'r, 'a>>) {
    let known = requests.clone().filter_map(|request| {
        list_revision(request, watch.range()).or_else(|| awaited_revision(request, successor))
    });
    let listed = known.max().unwrap_or(0);
    let resumed = successor.created.map_or(0, |(_, revision)| revision);
    let later = revisions.since(watch.next_revision.max(listed + 1));
    let skipped = &later[..later.partition_point(|revision| revision.number < resumed)];
    let read = KeyReads::of(requests, watch.range());
    let events = watch.events(skipped);
    let unread =
        events.filter(|event| read.revision_of(&event.change.kv.key) < Some(event.revision.number));
    (listed, unread.collect())
}

/// Whether the process exited while it tried to list the keys, or before it usually lists them. Each new watch may
/// restart that delay.
fn was_about_to_list(
    process: &Process<'_>,
    group: &[ClientWatch<'_>],
    successor: &ClientWatch<'_>,
    usage: KeyUsage,
) -> bool {
    let reopened = successor.request.call;
    let later = group.iter().filter(|watch| watch.request.call >= reopened);
    let open_times = later.map(|watch| {
        watch
            .ended_at
            .min(process.alive_until)
            .saturating_sub(watch.request.call)
    });
    usage.lists_at_exit
        || may_list_later(usage, open_times.max().unwrap_or(0))
        || Lists::since(process, successor.range(), reopened).is_pending()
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

/// The revision of a write or comparison of the watched keys, if the client started `successor` there. Such a client
/// waits only for what follows that request.
fn awaited_revision(request: &ClientRequest<'_>, successor: &ClientWatch<'_>) -> Option<i64> {
    let (range, revision) = (successor.range(), request.revision()?);
    let is_own_write = range.end.is_empty()
        && request.connection.series == successor.request.connection.series
        && may_write(request.request, range.key);
    let is_about_keys = is_own_write || compared(request.request).any(|keys| keys.covers(range));
    let is_start = (revision..=revision + 1).contains(&successor.start_revision());
    (is_about_keys && is_start && request.call < successor.request.call).then_some(revision)
}
