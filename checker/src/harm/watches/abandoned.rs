//! Detects a watch that was interrupted and never reopened, although its process kept running.
//!
//! It is a finding only if the run without faults kept the same watch open to the end. Nothing is reported if the
//! process was still connecting, or read the keys instead of watching them.

use crate::run::Class;

use super::lists::may_list_later;
use super::{COMPACTION_ADVICE, ClientWatch, WatchEnd, describe_lost};
use crate::harm::baseline::KeyUsage;
use crate::harm::clients::{ClientRequest, Process};
use crate::harm::finding::{ClientFinding, Evidence, HarmKind, Severity, seconds};
use crate::harm::keys::{KeyRange, reads};
use crate::harm::retries::{FIRST_RETRY_TIME, RETRY_TIME, is_still_trying};
use crate::harm::revisions::Revisions;
use crate::harm::{CLOSE_SKEW, MS, REACTION_TIME};

/// A client library that reopens watches by itself does so within this time of reconnecting.
const RESUME_TIME: u64 = 500 * MS;

/// Checks whether an interrupted watch was abandoned. `usage` is how the program uses that watch in a run without
/// faults.
///
/// The finding is only a note, which fails no test, if the program may have dropped the watch on purpose, or may have
/// been waiting to retry.
pub(super) fn check<'a>(
    process: &Process<'a>,
    groups: &[Vec<ClientWatch<'a>>],
    group: &[ClientWatch<'a>],
    watch: &ClientWatch<'a>,
    revisions: &Revisions<'a>,
    usage: KeyUsage,
) -> Option<(Severity, ClientFinding)> {
    let is_resumed = group
        .iter()
        .any(|other| other.was_interrupted() && watch.follows(other));
    // A first watch that starts at a compacted revision may be a test of that error.
    if matches!(watch.end, WatchEnd::Compacted { .. }) && !watch.has_events() && !is_resumed {
        return None;
    }
    let attempts = Vec::from_iter(group.iter().filter(|later| later.follows(watch)));
    let has_failed = |attempt: &&ClientWatch<'_>| {
        attempt.created.is_none() && attempt.end != WatchEnd::Voluntary
    };
    if !attempts.iter().all(has_failed) {
        return None;
    }
    let last = attempts.last().copied().unwrap_or(watch);
    // After a compaction error, reopening takes different code than after a lost connection.
    let may_retry = is_resumed && !matches!(watch.end, WatchEnd::Compacted { .. });
    let patience = if may_retry { RETRY_TIME } else { REACTION_TIME };
    let (member, lost_at) = (last.request.member, last.ended_at);
    let backoff_end = process.reaction_deadline(member, lost_at, patience);
    // If the process exited during a possible backoff, its idle new connection still justifies a note.
    let deadline = backoff_end
        .filter(|end| *end <= process.alive_until)
        .or_else(|| {
            let idle_until = process.reconnected_for(member, lost_at, RESUME_TIME)?;
            Some(idle_until.max(lost_at.saturating_add(patience)))
        })?;
    if deadline > process.alive_until || last.is_replaced(groups) {
        return None;
    }
    let reads = later_reads(process, last);
    let late_read = match Vec::from_iter(reads.iter().filter(|read| read.class == Class::Ok))[..] {
        _ if is_still_trying(process, &reads) => return None,
        [] => None,
        [only] if only.call > deadline => Some(only),
        // The process reads the keys instead of watching them.
        _ => return None,
    };

    let events = watch.unread_events(process, revisions, watch.next_revision);
    // A process that moved on to other work, and whose keys stopped changing, may no longer have needed the watch.
    let is_waiting = process
        .requests_since(last.ended_at.saturating_add(REACTION_TIME))
        .is_empty();
    if !is_waiting && events.last()?.revision.known_at < deadline {
        return None;
    }
    let (lost, mut evidence) = describe_lost(&events)?;
    evidence.extend(watch.interruption());
    evidence.extend(
        attempts
            .last()
            .map(|attempt| Evidence::request(&attempt.request, &attempt.end.describe())),
    );
    evidence.push(Evidence::event(
        process.alive_until,
        "the process is still running, without a watch",
    ));

    let first_call = group.iter().filter(|earlier| watch.follows(earlier));
    let first_call = first_call.fold(watch.request.call, |first, earlier| {
        first.min(earlier.request.call)
    });
    // The baseline must have lasted until the process could have reopened the watch: the watch may have a deadline.
    let is_wanted = usage.kept_for > (deadline - patience).saturating_sub(first_call);
    let extra = FIRST_RETRY_TIME.saturating_sub(patience);
    let had_time = backoff_end.is_some_and(|end| end.saturating_add(extra) <= process.alive_until)
        && !may_list_later(usage, process.alive_until.saturating_sub(lost_at));
    evidence.extend(late_read.map(|read| Evidence::request(read, "reads the keys again")));
    let conclusion = match (is_wanted, had_time) {
        _ if late_read.is_some() => {
            "It read the keys once more, which may have been all that it needed."
        }
        (true, true) => "Without faults, it keeps this watch until it exits.",
        (true, false) => "It may have been waiting to retry: let it run longer to find out.",
        (false, _) => "It may no longer have needed the watch.",
    };
    let advice = match watch.end {
        WatchEnd::Compacted { .. } => COMPACTION_ADVICE,
        _ => {
            "When a watch ends with an error, reopen it from the revision after its last event. Not every client \
              library does that for you."
        }
    };
    let finding = ClientFinding {
        kind: HarmKind::AbandonedWatch,
        client: process.describe(&watch.request),
        member: watch.request.member.to_owned(),
        title: format!("A watch of {} broke and was never reopened", watch.keys()),
        detail: format!(
            "The watch ended at {} because {}. The process ran for another {} and never received {lost}. {conclusion}",
            seconds(watch.ended_at),
            watch.end.describe(),
            seconds(process.alive_until.saturating_sub(watch.ended_at))
        ),
        advice: advice.to_owned(),
        from: watch.ended_at,
        until: process.alive_until,
        occurrences: 1,
        evidence,
    };
    Some((
        Severity::mistake_if(is_wanted && had_time && late_read.is_none()),
        finding,
    ))
}

/// The process's attempts to read or count all of a watch's keys after the watch had ended.
fn later_reads<'p, 'a>(
    process: &'p Process<'a>,
    watch: &ClientWatch<'_>,
) -> Vec<&'p ClientRequest<'a>> {
    let later = process.requests_since(watch.ended_at.saturating_sub(CLOSE_SKEW));
    Vec::from_iter(later.iter().filter(|request| {
        reads(request.request)
            .any(|read| KeyRange::new(&read.key, &read.range_end).covers(watch.range()))
    }))
}
