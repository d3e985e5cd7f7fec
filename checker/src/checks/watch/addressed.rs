//! Every message is addressed to an open watch: none follows a cancellation, or has an unknown watch ID.
//!
//! The recorder files a message for an unknown ID under the first watch of its stream.

use super::carried::WatchState;
use super::messages::at_message;
use super::properties::{self};
use crate::checks::findings::Findings;
use crate::history::words::{count, timestamp};
use crate::history::{WatchDelivery, WatchResponse};
use crate::run::Watch;
use crate::verdict::Finding;

/// The watch ID of a message that is addressed to the whole stream.
pub(super) const BROADCAST_ID: i64 = -1;

/// Removes the stray messages from a watch: those after its cancellation, and those for another watch ID. Returns the
/// watch without them, and the violations that they prove.
pub(super) fn separate<'a>(watch: &Watch<'a>, earlier: &WatchState) -> (Watch<'a>, Findings) {
    let mut responses = watch.messages.iter().map(|message| &message.response);
    // Histories from other tools have no creation responses.
    let created_id = responses
        .find(|response| response.created)
        .map(|response| response.watch_id);
    let own_id = earlier.watch_id.or(created_id);
    let mut breaches = Findings::default();
    let mut messages = Vec::with_capacity(watch.messages.len());
    let mut is_created = own_id.is_none() || earlier.watch_id.is_some();
    let mut cancellation = earlier.cancellation();
    for &message in &watch.messages {
        let response = &message.response;
        let is_broadcast = response.watch_id == BROADCAST_ID;
        let is_own = own_id.is_none_or(|id| id == response.watch_id);
        let is_known = if response.created {
            !std::mem::replace(&mut is_created, true)
        } else {
            is_broadcast || is_own && is_created
        };
        if !is_known {
            breaches.add(properties::UNKNOWN_WATCH, unknown_watch(message));
        } else if let Some(previous) = cancellation {
            if !is_broadcast {
                judge_after_cancellation(previous, message, &mut breaches);
            }
        } else {
            messages.push(message);
        }
        if is_known && response.canceled {
            cancellation = Some(message);
        }
    }
    let own = Watch {
        op: watch.op,
        request: watch.request,
        messages,
    };
    (own, breaches)
}

fn judge_after_cancellation(
    cancellation: &WatchDelivery,
    message: &WatchDelivery,
    breaches: &mut Findings,
) {
    let is_compacted = |message: &WatchDelivery| message.response.compact_revision != 0;
    let (property, title) = match (is_compacted(cancellation), is_compacted(message)) {
        _ if !message.response.canceled || !message.response.events.is_empty() => {
            let what = describe(&message.response);
            let title = format!("received {what} after its cancellation");
            (properties::AFTER_CANCEL, title)
        }
        // etcd keeps a compacted watch until the client cancels it, and confirms that request.
        (true, false) => return,
        (true, true) => (
            properties::COMPACTED_TWICE,
            "was canceled as compacted more than once".to_owned(),
        ),
        (false, _) => (properties::CANCELED_TWICE, "was canceled twice".to_owned()),
    };
    let times = format!(
        "The cancellation arrived at {}, this message at {}.",
        timestamp(cancellation.at),
        timestamp(message.at)
    );
    breaches.add(property, Finding::new(title, vec![times]).seen(message.at));
}

fn unknown_watch(message: &WatchDelivery) -> Finding {
    let title = format!(
        "is on a stream that delivered {} for the unknown watch ID {}",
        describe(&message.response),
        message.response.watch_id
    );
    at_message(message, title)
}

pub(super) fn describe(response: &WatchResponse) -> String {
    match response.events.len() {
        0 if response.created => "a creation response".to_owned(),
        0 if response.canceled => "a cancellation".to_owned(),
        0 => "a progress notification".to_owned(),
        events => count(events, "event"),
    }
}
