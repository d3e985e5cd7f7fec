//! Watches that live across the segments of a long run.

use checker::history::{Meanwhile, Outcome, Request, Response, WatchRequest, WatchResponse};
use checker::verdict::CheckReport;
use checker::verdict::Guarantee::Watch;

use super::progress::unanswered;
use super::script::{MS, Script, created, header, message, since};
use crate::checks::segmented::{agree, counted};

impl Script {
    fn open(&mut self, request: WatchRequest) -> u64 {
        let id = self.invoke(Request::Watch(request));
        self.deliver(id, vec![created(self.revision)]);
        id
    }

    fn send(&mut self, id: u64, low: i64, high: i64) {
        self.deliver(id, vec![message(&self.events(low, high))]);
    }

    fn close(&mut self, id: u64, messages: u64) {
        let response = Response::WatchEnd {
            messages,
            meanwhile: Meanwhile::default(),
        };
        self.end(id, Outcome::Ok { response });
    }

    /// Writes more events than a segment passes on if no watch lags.
    fn flood(&mut self) {
        for _ in 0..4_200 {
            self.put("other", "v");
        }
        self.seal();
    }

    #[track_caller]
    fn has(&self, problems: &[&str]) -> Vec<CheckReport> {
        agree(&self.records(), Watch, problems)
    }
}

#[test]
fn a_lagging_watch_continues_exactly_where_it_was() {
    for (next, problems) in [
        (4, &[][..]),
        (5, &["reliable"]),
        (3, &["unique", "atomic"]),
        (2, &["ordered", "unique"]),
    ] {
        let mut script = Script::usual();
        let id = script.open(since(2));
        script.send(id, 2, 3);
        script.seal();
        script.seal();
        script.send(id, next, 8);
        script.close(id, 3);
        let reports = script.has(problems);
        assert!(next != 4 || counted(&reports, "event") == [7, 0]);
    }
}

#[test]
fn a_watch_may_start_before_the_boundary() {
    for (first, value, problems) in [
        (2, "a", &[][..]),
        (3, "b", &["resumable"]),
        (2, "x", &["reliable"]),
    ] {
        let mut script = Script::usual();
        script.seal();
        let mut events = script.events(first, 8);
        events[0].kv.value = value.into();
        script.watch(since(2), vec![created(8), message(&events)]);
        script.has(problems);
    }
}

#[test]
fn old_events_are_kept_only_for_a_watch_that_lags() {
    let mut late = Script::usual();
    late.flood();
    late.watch(
        since(2),
        vec![created(late.revision), message(&late.events(2, 8))],
    );
    assert_eq!(counted(&late.has(&[]), "event"), [0, 7]);

    let mut lagging = Script::usual();
    let id = lagging.open(since(2));
    lagging.flood();
    lagging.send(id, 2, 3);
    lagging.send(id, 5, 5);
    lagging.has(&["reliable"]);
}

#[test]
fn an_old_watch_must_not_skip_a_put_that_only_its_versions_reveal() {
    for (next, problems) in [(1, &[][..]), (2, &["reliable"])] {
        let mut script = Script::usual();
        let id = script.open(since(2));
        script.send(id, 2, 8);
        script.flood();
        let start = script.revision;
        script.unheard_put("k/1", "x");
        script.put("k/1", "y");
        script.send(id, start + next, start + 2);
        script.has(problems);
    }
}

#[test]
fn an_expiry_before_the_boundary_must_be_delivered_after_it() {
    for (next, problems) in [(3, &[][..]), (4, &["reliable"])] {
        let mut script = Script::new();
        let id = script.open(since(0));
        script.put_and_expire("k/1", 7);
        script.send(id, 2, 2);
        script.seal();
        script.put("k/2", "v");
        script.send(id, next, 4);
        script.has(problems);
    }
}

#[test]
fn fragments_may_straddle_a_boundary() {
    for (rest, problems) in [(1, &[][..]), (0, &["unique"]), (2, &["reliable"])] {
        let mut script = Script::usual();
        script.put("k/3", "v");
        let id = script.open(WatchRequest {
            fragment: true,
            ..since(8)
        });
        let events = script.events(8, 9);
        script.deliver(
            id,
            vec![WatchResponse {
                fragment: true,
                header: header(9),
                ..message(&events[..1])
            }],
        );
        script.seal();
        script.deliver(id, vec![message(&events[rest..])]);
        script.has(problems);
    }
}

#[test]
fn silence_adds_up_over_segments() {
    // The last watch is reported while it is still open.
    for (seconds, is_slow, problems, segments) in [
        (4, false, &[][..], 5),
        (8, false, &["prompt"], 9),
        (20, true, &[], 21),
        (20, false, &["prompt"], 12),
    ] {
        let mut script = Script::usual();
        let id = script.open(since(8));
        let read = |script: &mut Script, low| {
            let mut response = message(&script.events(low, i64::MAX));
            response.meanwhile.read_from = if is_slow { script.now } else { 0 };
            script.deliver(id, vec![response]);
        };
        read(&mut script, 8);
        for _ in 0..seconds {
            script.put("k/1", "v");
            script.seal();
            script.now += 1_000 * MS;
        }
        read(&mut script, 9);
        script.close(id, 3);
        assert_eq!(script.has(problems).len(), segments);
    }
}

#[test]
fn compactions_and_cancellations_are_remembered() {
    for (compact_revision, goes_on, problems) in [
        (5, false, &[][..]),
        (6, false, &["resumable"]),
        (5, true, &["after-cancel"]),
    ] {
        let mut script = Script::usual();
        script.compact(5);
        script.seal();
        let canceled = WatchResponse {
            canceled: true,
            compact_revision,
            ..WatchResponse::default()
        };
        let id = script.watch(since(2), vec![created(8), canceled]);
        script.seal();
        script.seal();
        if goes_on {
            script.send(id, 6, 8);
        }
        script.has(problems);
    }
}

#[test]
fn a_creation_or_a_last_message_may_arrive_in_the_next_segment() {
    let mut script = Script::usual();
    let id = script.invoke(Request::Watch(since(2)));
    script.seal();
    script.deliver(id, vec![created(8)]);
    script.send(id, 2, 4);
    script.close(id, 2);
    script.seal();
    script.send(id, 5, 8);
    assert_eq!(counted(&script.has(&[]), "event"), [7, 0]);
}

#[test]
fn ignored_progress_requests_are_judged_over_the_whole_run() {
    for (lag, responds, problems) in [
        (0, false, &["progress-ignored"][..]),
        (2, false, &["inconclusive"]),
        (0, true, &[]),
        (2, true, &[]),
    ] {
        let mut script = Script::usual();
        for _ in 0..3 {
            unanswered(&mut script, 9, lag);
            script.seal();
        }
        if responds {
            let progress = WatchResponse {
                watch_id: -1,
                header: header(script.revision),
                ..WatchResponse::default()
            };
            script.watch(since(0), vec![created(script.revision), progress]);
        }
        script.has(problems);
    }
}
