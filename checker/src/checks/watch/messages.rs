//! Checks the form of a watch's messages, and the cause of its cancellation.
//!
//! Source: `recvLoop`, `sendLoop` and `sendFragments` in etcd's `v3rpc/watch.go`, and `watchStream.Watch` in
//! `mvcc/watcher.go`.
//!
//! * A watch's first message confirms its creation, and a cancellation is its last. Only a cancel request may still be
//!   confirmed after a cancellation for compaction.
//! * A watch is rejected only for an empty range, a negative revision, a duplicate ID or by auth. It is canceled only
//!   on request or by a compaction.
//! * Fragments, previous values and periodic progress come only on request. A cancel reason or compact revision comes
//!   only with its kind of cancellation.
//!
//! These rules are off for imported histories, and for run directories before format 1.8 (1.9 for hunts and tests). A
//! creation response does not name its request, so clients create a stream's watches one at a time, except on etcd and
//! on the embedded store without a store file.

use std::collections::BTreeSet;

use api::errors::messages::{is_permission_denied, is_stale_token};

use super::addressed::{BROADCAST_ID, describe};
use super::carried::{CarriedWatches, WatchState};
use super::known_events::EventIndex;
use super::properties::{self};
use crate::checks::findings::Findings;
use crate::history::words::{quote, timestamp};
use crate::history::{
    AuthRequest, Event, EventKind, Request, WatchDelivery, WatchRequest, WatchResponse,
};
use crate::model::in_range;
use crate::run::{Class, Op, OptionalRule, Run, Watch, Write};
use crate::verdict::{Assumption, Finding};

pub(super) struct MessageRules {
    is_recorded: bool,
    conforms: bool,
    pub(super) may_have_auth: bool,
    /// Whether a transaction may have created a revision that has no acknowledged write.
    has_unknown_txn: bool,
}

impl MessageRules {
    pub(super) fn of(run: &Run<'_>, earlier: &CarriedWatches, diverged: &BTreeSet<String>) -> Self {
        let enables_auth = |op: &Op<'_>| matches!(op.request, Request::Auth(AuthRequest::Enable));
        let is_unknown_txn = |op: &Op<'_>| {
            // A diverged member's response does not say which revision the others gave the transaction.
            let is_certain =
                matches!(op.class, Class::Ok | Class::Definite) && !diverged.contains(op.member);
            !is_certain && matches!(op.request, Request::Txn(_))
        };
        let has_past = run.shares_cluster() || run.about.differences.initial_data;
        Self {
            is_recorded: run.applies(OptionalRule::WatchCreation),
            conforms: run.applies(OptionalRule::WatchMessages),
            may_have_auth: has_past || earlier.may_have_auth || run.ops.iter().any(enables_auth),
            has_unknown_txn: has_past || run.ops.iter().any(is_unknown_txn),
        }
    }

    pub(super) fn judge(&self, watch: &Watch<'_>, earlier: &WatchState, breaches: &mut Findings) {
        let Some(first) = watch.messages.first().filter(|_| self.is_recorded) else {
            return;
        };
        let is_created = earlier.watch_id.is_some()
            || watch
                .messages
                .iter()
                .any(|message| message.response.created);
        // Other stores reject a watch with a plain cancellation.
        if !is_created && (self.conforms || !first.response.canceled) {
            let title = format!(
                "received {} without a creation response",
                describe(&first.response)
            );
            return breaches.add(properties::NOT_CREATED, at_message(first, title));
        }
        // Old releases treat a negative start revision as compacted at revision 0 or -1, and newer ones reject it.
        if !self.conforms || watch.request.start_revision < 0 {
            return;
        }
        let own_id = earlier.watch_id.unwrap_or(first.response.watch_id);
        let mut previous = earlier.last.as_ref().map(|last| &last.response);
        for message in &watch.messages {
            let response = &message.response;
            if response.canceled && !self.has_cause(watch.request, response) {
                let reason = match response.cancel_reason.as_str() {
                    "" => String::new(),
                    reason => format!(", with the reason {}", quote(reason)),
                };
                let title = format!("was canceled without a cause{reason}");
                let mut rule = properties::CANCELED_WITHOUT_CAUSE;
                if response.created && self.may_reject(watch.request) {
                    rule = rule.observed_as(
                        "The reason for the rejection of a watch has one of the known texts.",
                    );
                }
                breaches.add(rule, at_message(message, title));
            } else if let Some(what) = malformed(watch.request, own_id, previous, response) {
                breaches.add(
                    properties::MESSAGE,
                    at_message(message, format!("received {what}")),
                );
            } else if !response.cancel_reason.is_empty() && !(response.created && response.canceled)
            {
                let title = "received a cancel reason, although it was not rejected";
                breaches.add(
                    properties::MESSAGE
                        .observed_as("Only the rejection of a watch has a cancel reason."),
                    at_message(message, title.to_owned()),
                );
            }
            previous = Some(response);
        }
    }

    /// Whether a cancellation has a possible cause. The revision of a compaction is checked with the events.
    fn has_cause(&self, request: &WatchRequest, response: &WatchResponse) -> bool {
        let reason = &response.cancel_reason;
        if !response.created {
            return response.compact_revision > 0 || response.meanwhile.taken_back > 0;
        }
        if is_permission_denied(reason) || is_stale_token(reason) {
            return self.may_have_auth;
        }
        has_empty_range(request)
            || request.stream.is_some() && reason.contains("duplicate watch ID")
            // etcd also returns this while it closes a stream for lack of a leader.
            || request.require_leader && reason.ends_with("watcher range is empty")
    }

    /// Whether [`Self::has_cause`] accepts a rejection of this watch, if its reason has the right text.
    fn may_reject(&self, request: &WatchRequest) -> bool {
        self.may_have_auth || request.watch_id != 0 || request.require_leader
    }

    /// Checks that the events of each revision follow the order of the transaction's operations, and then of the keys
    /// (`storeTxnWrite.deleteRange` and `lessor.Revoke`).
    pub(super) fn judge_order(
        &self,
        watch: &Watch<'_>,
        known_events: &EventIndex<'_>,
        breaches: &mut Findings,
    ) {
        for message in &watch.messages {
            let revisions = message
                .response
                .events
                .chunk_by(|a, b| a.kv.mod_revision == b.kv.mod_revision);
            for events in revisions.filter(|events| events.len() > 1) {
                let revision = events[0].kv.mod_revision;
                let is_ordered = match known_events.writer_of(revision) {
                    Some(writer) => follow_writes(events, writer),
                    None if revision <= known_events.sealed.last => true,
                    None => self.has_unknown_txn || events.is_sorted_by_key(|event| &event.kv.key),
                };
                if !is_ordered {
                    let title =
                        format!("received the events of revision {revision} in the wrong order");
                    breaches.add(
                        properties::MESSAGE.assuming(Assumption::IntactData),
                        at_message(message, title).of_revisions(&[revision]),
                    );
                }
            }
        }
    }
}

/// Whether the writes of `writer` can have produced the events in this order.
fn follow_writes(mut events: &[Event], writer: &Op<'_>) -> bool {
    writer.visit_writes(&mut |write, _| {
        let mut last = None;
        let matching = events.iter().take_while(|event| {
            let key = &event.kv.key;
            last.replace(key) < Some(key)
                && match write {
                    Write::Put(put) => event.kind == EventKind::Put && put.key == *key,
                    Write::Delete(delete) => {
                        event.kind == EventKind::Delete
                            && in_range(key, &delete.key, &delete.range_end)
                    }
                }
        });
        events = &events[matching.count()..];
    });
    events.is_empty()
}

fn has_empty_range(request: &WatchRequest) -> bool {
    let first = request.first_key();
    !in_range(&first, &first, &request.range_end)
}

/// Describes a message that etcd cannot send to this watch.
fn malformed(
    request: &WatchRequest,
    own_id: i64,
    previous: Option<&WatchResponse>,
    response: &WatchResponse,
) -> Option<&'static str> {
    let WatchResponse {
        created,
        canceled,
        fragment,
        compact_revision,
        ..
    } = *response;
    let has_events = !response.events.is_empty();
    let is_broadcast = response.watch_id == BROADCAST_ID;
    let is_progress = !created && !canceled && !has_events;
    let breaks_fragment = |last: &WatchResponse| {
        last.fragment && (!has_events || last.header.revision != response.header.revision)
    };
    let has_prev_kv = || response.events.iter().any(|event| event.prev_kv.is_some());
    let rules = [
        (
            has_events && (created || canceled),
            "events in a creation response or cancellation",
        ),
        (
            created && !canceled && has_empty_range(request),
            "a creation response for an empty range",
        ),
        (
            compact_revision < 0 || compact_revision > 0 && (created || !canceled),
            "a compact revision that does not belong in the message",
        ),
        (
            fragment && !(request.fragment && has_events),
            "a fragment that is empty or was not requested",
        ),
        (
            previous.is_some_and(breaks_fragment),
            "a fragment that the next message does not continue",
        ),
        (
            !request.prev_kv && has_prev_kv(),
            "a previous key-value that it had not requested",
        ),
        (
            is_progress && !is_broadcast && !request.progress_notify,
            "a periodic progress notification that it had not requested",
        ),
        (
            is_broadcast && !is_progress && !created && own_id != BROADCAST_ID,
            "a message without a watch ID",
        ),
    ];
    rules
        .into_iter()
        .find_map(|(is_broken, what)| is_broken.then_some(what))
}

pub(super) fn at_message(message: &WatchDelivery, title: String) -> Finding {
    let arrival = format!("The message arrived at {}.", timestamp(message.at));
    Finding::new(title, vec![arrival]).seen(message.at)
}
