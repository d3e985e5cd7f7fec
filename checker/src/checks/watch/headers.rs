//! Checks the revisions in the headers of a watch's messages, as exactly as etcd sets them.
//!
//! A response to a request has the member's current revision (`recvLoop` in `v3rpc/watch.go`, `progressIfSync`). A message
//! with events has the revision up to which they were collected (`notify` and `syncWatchers` in
//! `mvcc/watchable_store.go`).
//!
//! The events of one revision are ordered by operation, and then by key (`storeTxnWrite`). On etcd itself, a message
//! has all events up to its revision, within a batch of 1,000 revisions.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::addressed::BROADCAST_ID;
use super::carried::WatchState;
use super::delivered::Deliveries;
use super::known_events::{EventIndex, MemberRevisions};
use super::messages::at_message;
use super::prompt::BATCH_MAX;
use super::properties::{self};
use super::wants;
use crate::history::{WatchDelivery, WatchResponse};
use crate::run::Watch;
use crate::verdict::Assumption;

const CURRENT_OR_BATCH: &str =
    "The header of a watch message has the current revision, or that of its whole batch.";

/// How many progress requests without a response are passed on to the next segment.
const PENDING_MAX: usize = 16;

/// `fills_batches` is false for stores other than etcd, which may end a batch of events after any revision.
pub(super) fn judge(
    watch: &Watch<'_>,
    earlier: &WatchState,
    delivered: &mut Deliveries<'_>,
    known_events: &EventIndex<'_>,
    reached: &MemberRevisions<'_>,
    fills_batches: bool,
) {
    let Some(start) = delivered
        .position
        .start
        .as_ref()
        .filter(|_| watch.request.start_revision >= 0)
    else {
        return;
    };
    let resumed = earlier
        .position
        .highest
        .filter(|_| earlier.fragment.is_empty());
    let mut batch_start = resumed.map_or(*start.start(), |(revision, _)| revision);
    let mut requests = earlier.requests.clone();
    for (index, message) in watch.messages.iter().enumerate() {
        let response = &message.response;
        let revision = response.header.revision;
        let requested = requests.earliest(watch, response);
        let is_future = known_events
            .sent_at(revision)
            .is_some_and(|sent| sent > message.at);
        let why = if response.compact_revision > 0 {
            // etcd omits the revision here.
            (revision != 0 && revision < response.compact_revision)
                .then(|| "that is below the compact revision".to_owned())
        } else if is_future {
            Some("the write of that revision had not been sent yet".to_owned())
        } else if response.events.is_empty() && response.canceled && revision == 0 {
            // A cancellation may leave its revision unset.
            None
        } else if response.events.is_empty() {
            requested.and_then(|at| outdated(watch, message, at, reached))
        } else if response.fragment || !fills_batches {
            None
        } else {
            let last = response.events[response.events.len() - 1].kv.mod_revision;
            let is_one_batch =
                revision.saturating_sub(std::mem::replace(&mut batch_start, last)) < BATCH_MAX;
            let next = (is_one_batch && last < revision)
                .then(|| next_event(watch, index, (last + 1, revision), known_events));
            next.flatten()
                .map(|next| format!("it lacks the event of revision {next}"))
        };
        if let Some(why) = why {
            let property = if response.created {
                properties::CREATED_HEADER
            } else if is_future {
                properties::HEADER
            } else {
                properties::HEADER.observed_as(CURRENT_OR_BATCH)
            };
            let title = format!("got a message whose header says {revision}, but {why}");
            delivered.breaches.add(
                property.assuming(Assumption::IntactData),
                at_message(message, title).of_revisions(&[revision]),
            );
        }
    }
}

/// Whether a watch without a start revision was created with too low a header. [`judge`] reports that header, which then
/// does not say which events were due.
pub(super) fn has_outdated_start(watch: &Watch<'_>, reached: &MemberRevisions<'_>) -> bool {
    let mut created = watch.messages.iter().filter(|message| {
        message.response.created && !message.response.canceled && message.response.events.is_empty()
    });
    watch.request.start_revision == 0
        && created.any(|message| outdated(watch, message, watch.op.call, reached).is_some())
}

/// The reason why a message that was built after `requested` cannot have so low a revision.
fn outdated(
    watch: &Watch<'_>,
    message: &WatchDelivery,
    requested: u64,
    reached: &MemberRevisions<'_>,
) -> Option<String> {
    let member = watch.op.member;
    let least = reached.before(member, requested);
    (message.response.header.revision < least
        && !reached.has_restarted(member, watch.op.call, message.at))
    .then(|| format!("{member} had reached revision {least} before the request"))
}

/// The revision of the watch's next event after the message at `index`, if it is in `revisions`.
fn next_event(
    watch: &Watch<'_>,
    index: usize,
    revisions: (i64, i64),
    known_events: &EventIndex<'_>,
) -> Option<i64> {
    let mut later = watch.messages[index + 1..].iter();
    if let Some(next) = later.find_map(|message| message.response.events.first()) {
        return Some(next.kv.mod_revision).filter(|next| *next <= revisions.1);
    }
    let first = watch.request.first_key();
    let known = known_events.within(&first, &watch.request.range_end, revisions);
    known
        .filter(|(.., fact)| wants(watch, fact.kind))
        .map(|(revision, ..)| revision)
        .min()
}

/// Matches a watch's messages to the requests that caused them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct RequestTimes {
    /// The progress requests that may still get a response.
    progress: VecDeque<u64>,
    /// The time of a progress request after which their number is unknown.
    uncounted_since: Option<u64>,
}

impl RequestTimes {
    /// The requests that are left after the watch's messages.
    pub(super) fn after(&self, watch: &Watch<'_>) -> Self {
        let mut times = self.clone();
        for message in &watch.messages {
            times.earliest(watch, &message.response);
        }
        if let Some(at) = times.progress.get(PENDING_MAX) {
            times.uncounted_since = Some(*at);
            times.progress.truncate(PENDING_MAX);
        }
        times
    }

    /// The earliest time at which the next message can have been requested.
    fn earliest(&mut self, watch: &Watch<'_>, response: &WatchResponse) -> Option<u64> {
        let meanwhile = &response.meanwhile;
        if meanwhile.asked_first > 0 && self.uncounted_since.is_none() {
            self.progress.push_back(meanwhile.asked_first);
            self.uncounted_since =
                (meanwhile.asked_first != meanwhile.asked_last).then_some(meanwhile.asked_first);
        }
        if response.canceled {
            Some(meanwhile.taken_back.max(watch.op.call))
        } else if response.created || response.watch_id != BROADCAST_ID {
            Some(watch.op.call)
        } else {
            // Only a stream's first watch has a record of all its progress requests.
            let sent = self.progress.pop_front().or(self.uncounted_since);
            watch
                .request
                .stream
                .is_none()
                .then(|| sent.unwrap_or(watch.op.call))
        }
    }
}
