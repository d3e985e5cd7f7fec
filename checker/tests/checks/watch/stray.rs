//! Messages after a cancellation, and messages for unknown watches.

use checker::history::{Meanwhile, WatchRequest, WatchResponse};

use super::script::{Script, created, message, progress, since};

fn canceled(compact_revision: i64) -> WatchResponse {
    WatchResponse {
        canceled: true,
        compact_revision,
        ..progress(0)
    }
}

fn with_id(watch_id: i64, response: WatchResponse) -> WatchResponse {
    WatchResponse {
        watch_id,
        ..response
    }
}

/// A watch that got two events and this cancellation, and whose stream then delivered `later`.
fn ended(compact_revision: i64, later: impl FnOnce(&Script) -> WatchResponse) -> Script {
    let mut script = Script::usual();
    script.compact(6);
    let events = message(&script.events(2, 3));
    let id = script.watch(
        since(2),
        vec![created(8), events, canceled(compact_revision)],
    );
    let later = later(&script);
    script.deliver(id, vec![later]);
    script
}

#[test]
fn a_watch_is_canceled_once() {
    let field = |first, second| {
        let report = ended(first, |_| canceled(second)).broken(&["canceled-twice"]);
        report.findings[0].kind.clone().unwrap().field
    };
    assert_eq!(field(6, 6), "compact_revision");
    assert_eq!(field(0, 0), "");
    assert_eq!(field(0, 6), "");
    // The client's cancel request raced with the cancellation due to compaction.
    ended(6, |_| canceled(0)).holds();
}

#[test]
fn nothing_follows_a_cancellation() {
    for compact_revision in [0, 6] {
        ended(compact_revision, |script| message(&script.events(6, 6))).broken(&["after-cancel"]);
        ended(compact_revision, |_| progress(8)).broken(&["after-cancel"]);
        // Watch ID -1 addresses the other watches on the stream.
        ended(compact_revision, |_| with_id(-1, progress(8))).holds();
    }
}

#[test]
fn a_message_for_an_unknown_id_is_reported_and_not_taken_for_the_watch() {
    let script = Script::usual();
    let (events, foreign) = (message(&script.events(2, 3)), message(&script.events(6, 6)));
    for messages in [
        vec![created(8), with_id(5, foreign), events.clone()],
        vec![created(8), with_id(5, canceled(0)), events.clone()],
        vec![created(8), with_id(5, created(8)), events.clone()],
        vec![progress(8), created(8), events.clone()],
    ] {
        let mut script = Script::usual();
        script.watch(since(2), messages);
        script.broken(&["unknown-watch"]);
    }
}

#[test]
fn events_after_a_cancel_request_are_judged_except_for_previous_values() {
    let watched = |first, last| {
        let mut script = Script::usual();
        let early = message(&script.events_with_previous(2, 3));
        let late = WatchResponse {
            meanwhile: Meanwhile {
                taken_back: script.now,
                ..Meanwhile::default()
            },
            ..message(&script.events(first, last))
        };
        let request = WatchRequest {
            prev_kv: true,
            ..since(2)
        };
        script.watch(request, vec![created(8), early, late, canceled(0)]);
        script
    };
    watched(4, 5).holds();
    watched(5, 5).broken(&["reliable"]);
}
