//! Detects a watch that stayed open on a member that a fault had cut off, and delivered nothing while its keys changed.
//!
//! This is reported only as a note, which fails no test. The events arrive once the member is back, and the requests do
//! not show whether the program can tolerate the delay.

use crate::run::Run;

use super::{ClientWatch, WatchEnd, WatchEvent, delivered_revision};
use crate::harm::MS;
use crate::harm::clients::Process;
use crate::harm::finding::{ClientFinding, Evidence, HarmKind, seconds};
use crate::harm::revisions::Revisions;

/// The shortest time without messages for which a watch counts as stalled. With etcd's default timeouts, a member
/// without a leader takes about this long to cancel the watches that require one.
const STALL_TIME: u64 = 4_000 * MS;

/// A watch counts as stalled only if an event was delayed by at least this long. This is shorter than the required time
/// without messages, since nothing is committed during an election.
const EVENT_DELAY: u64 = 2_000 * MS;

pub(super) fn check<'a>(
    run: &Run<'_>,
    process: &Process<'a>,
    watch: &ClientWatch<'a>,
    revisions: &Revisions<'a>,
) -> Option<ClientFinding> {
    let (mut silent_since, mut next_revision) = watch.created?;
    let messages = watch.watch.messages.iter();
    let progress =
        messages.filter_map(|message| Some((message.at, delivered_revision(&message.response)?)));
    // A client that cancels a silent watch has noticed the stall, or no longer needs the watch.
    let gave_up = watch.end == WatchEnd::Voluntary && !watch.lasted_until_exit(process);
    let end = (!gave_up).then_some((watch.ended_at.min(process.alive_until), i64::MAX - 1));
    for (at, delivered) in progress.chain(end) {
        // A member that is cut off still reports progress, at its old revision.
        if delivered < next_revision {
            continue;
        }
        if at.saturating_sub(silent_since) >= STALL_TIME {
            let later = revisions.since(next_revision);
            let overdue =
                &later[..later.partition_point(|revision| revision.known_at <= at - EVENT_DELAY)];
            if let Some(event) = watch.events(overdue).next() {
                let from = event.revision.known_at.max(silent_since);
                if let Some(finding) = describe(run, process, watch, &event, (from, at)) {
                    return Some(finding);
                }
            }
        }
        (silent_since, next_revision) = (at, delivered + 1);
    }
    None
}

/// Describes a stall. Returns `None` if the client had taken precautions, or if no fault explains the stall: a client
/// that reads slowly delays its events too.
fn describe(
    run: &Run<'_>,
    process: &Process<'_>,
    watch: &ClientWatch<'_>,
    event: &WatchEvent<'_, '_>,
    (from, until): (u64, u64),
) -> Option<ClientFinding> {
    let member = watch.request.member;
    let member_was_current = run.traffic().iter().any(|op| {
        op.member == member
            && op.revision() >= Some(event.revision.number)
            && op.latest() < from + EVENT_DELAY
    });
    if member_was_current || watch.watch.request.require_leader {
        return None;
    }
    let faults = run.steps().iter().rev().filter_map(|step| {
        let began = step.began?;
        (began <= from && !step.targets.is_empty())
            .then(|| (began, step.action, step.has_target(member)))
    });
    let (later_faults, (fault_at, action, _)) = faults
        .enumerate()
        .find(|(_, (.., hits_member))| *hits_member)?;
    // The stall is counted from the fault only if no later fault can have caused it.
    let start = if later_faults == 0 { fault_at } else { from };
    if until - start < STALL_TIME {
        return None;
    }
    let action = action.replace('_', " ");
    let delay = seconds(until - from);
    Some(ClientFinding {
        kind: HarmKind::StalledWatch,
        client: process.describe(&watch.request),
        member: member.to_owned(),
        title: format!("A watch of {} on {member} fell {delay} behind", watch.keys()),
        detail: format!(
            "While {member} was cut off, the watch stayed open and reported no error. Revision {} was committed by {}, \
             and the watch had not delivered it before {}.",
            event.revision.number,
            seconds(event.revision.known_at),
            seconds(until)
        ),
        advice: "If your program cannot tolerate that delay, require a leader for the watch (WithRequireLeader in Go, \
                 the metadata hasleader=true elsewhere), enable keepalives, and reopen the watch on another member \
                 when it fails."
            .to_owned(),
        from,
        until,
        occurrences: 1,
        evidence: vec![
            Evidence::request(&watch.request, "does not require a leader"),
            Evidence::event(fault_at, format!("fault: {action} {member}")),
            event.evidence("not delivered in time"),
            Evidence::about(&watch.request, until, format!("the watch has been silent for {delay}")),
        ],
    })
}
