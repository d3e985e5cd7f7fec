//! The time limits of watches.

use checker::history::{
    FaultPhase, FaultRecord, Meanwhile, Outcome, Request, Response, WatchRequest,
};
use checker::run::Records;
use checker::verdict::Guarantee::Watch;
use checker::verdict::Verdict::{Holds, Inconclusive, NotRun, Violated};

use super::script::{MS, Script, created, message, progress, since};
use crate::checks::expect;

#[test]
fn events_must_be_prompt_while_the_member_serves_other_requests() {
    // One put per second, of which the watch delivers the first `reported`.
    let watched = |seconds: i64, reported: i64, key: &str| {
        let mut script = Script::usual();
        let id = script.invoke(Request::Watch(since(0)));
        script.deliver(id, vec![created(8)]);
        for second in 0..seconds {
            script.put(key, "v");
            if second < reported {
                let events = script.events(script.revision, script.revision);
                script.deliver(id, vec![message(&events)]);
            }
            script.now += 1_000 * MS;
        }
        let response = Response::WatchEnd {
            messages: 1 + reported as u64,
            meanwhile: Meanwhile::default(),
        };
        script.end(id, Outcome::Ok { response });
        script
    };
    let report = watched(9, 1, "k/1").broken(&["prompt"]);
    assert!(
        report.findings[0]
            .title
            .contains("revision 10 until it ended"),
        "{report:#?}"
    );
    watched(9, 9, "k/1").holds();
    watched(5, 1, "k/1").holds();
    // The puts are outside the watched range.
    expect(&watched(9, 0, "other").records(), Watch, NotRun);

    // An injected fault may have paused the thread that sends events.
    for (member, verdict) in [("m1", Holds), ("m2", Violated)] {
        let hit = |second: u64| FaultRecord::Fault {
            step: 0,
            at: second * 1_000 * MS,
            action: "hit".into(),
            targets: vec![member.into()],
            phase: FaultPhase::End,
            detail: String::new(),
        };
        let mut records = watched(9, 1, "k/1").records();
        records.faults = Records::whole(vec![hit(1), hit(7)]);
        expect(&records, Watch, verdict);
    }
    // Only the time for which it was held counts, and overlapping holds count once.
    for (held_ms, threads, verdict) in [(1, 1, Violated), (200, 5, Violated), (700, 1, Holds)] {
        let mut records = watched(9, 1, "k/1").records();
        for _ in 0..threads {
            let holds = crate::checks::holds("m1", 0..10, held_ms);
            records.observations.list.extend(holds);
        }
        expect(&records, Watch, verdict);
    }

    // A large message takes time to send, and the cancel response queues behind it.
    let large = |bytes: usize, taken_back: u64| {
        let mut script = Script::usual();
        let id = script.invoke(Request::Watch(since(0)));
        script.deliver(id, vec![created(8)]);
        script.put("k/1", &"x".repeat(bytes));
        for _ in 0..9 {
            script.put("other", "v");
            script.now += 1_000 * MS;
        }
        let meanwhile = Meanwhile {
            taken_back,
            ..Meanwhile::default()
        };
        let response = Response::WatchEnd {
            messages: 1,
            meanwhile,
        };
        script.end(id, Outcome::Ok { response });
        script
    };
    for taken_back in [0, 2_000 * MS] {
        large(400_000, taken_back).broken(&["prompt"]);
        large(3_000_000, taken_back).is_not_violated();
    }

    let mut unopened = Script::usual();
    let id = unopened.invoke(Request::Watch(since(0)));
    for _ in 0..8 {
        unopened.put("other", "v");
        unopened.now += 1_000 * MS;
    }
    let response = Response::WatchEnd {
        messages: 0,
        meanwhile: Meanwhile::default(),
    };
    unopened.end(id, Outcome::Ok { response });
    unopened.broken(&["prompt"]);
}

#[test]
fn progress_and_cancel_requests_need_a_response_while_the_member_serves() {
    // The member serves other requests for nine seconds. `other` is a second watch on the stream.
    let watched =
        |request: WatchRequest, other: Option<WatchRequest>, reported: bool, meanwhile| {
            let mut script = Script::usual();
            let id = script.invoke(Request::Watch(request));
            script.deliver(id, vec![created(8)]);
            let other = other.map(|other| {
                let stream = Some(id);
                let other = script.invoke(Request::Watch(WatchRequest { stream, ..other }));
                script.deliver(other, vec![created(8)]);
                other
            });
            for second in 0..9 {
                script.put("other", "v");
                script.now += 1_000 * MS;
                if let (4, true, Some(other)) = (second, reported, other) {
                    script.deliver(other, vec![progress(8)]);
                }
            }
            let response = Response::WatchEnd {
                messages: 1,
                meanwhile,
            };
            script.end(id, Outcome::Ok { response });
            script
        };
    let second = 1_000 * MS;
    let asked = |first: u64, last: u64| Meanwhile {
        asked_first: first * second,
        asked_last: last * second,
        ..Meanwhile::default()
    };
    let alone = |meanwhile| watched(since(0), None, false, meanwhile);
    let report = alone(asked(1, 8)).broken(&["prompt"]);
    let title = &report.findings[0].title;
    assert!(title.contains("progress requests in 7 seconds"), "{title}");
    assert_eq!(report.findings[0].kind.as_ref().unwrap().field, "progress");
    expect(&alone(asked(1, 5)).records(), Watch, Inconclusive);
    // etcd drops a progress request if any watch on the stream is unsynced or starts in the future.
    alone(asked(1, 1)).is_not_violated();
    watched(since(100), None, false, asked(1, 8)).is_not_violated();
    watched(since(0), Some(since(100)), false, asked(1, 8)).is_not_violated();
    watched(since(0), Some(since(0)), false, asked(1, 8)).broken(&["prompt"]);
    watched(since(0), Some(since(0)), true, asked(1, 8)).holds();

    let taken_back = |at: u64, read_from: u64| Meanwhile {
        taken_back: at * second,
        read_from: read_from * second,
        ..Meanwhile::default()
    };
    alone(taken_back(2, 0)).broken(&["prompt"]);
    alone(taken_back(6, 0)).is_not_violated();
    alone(taken_back(2, 6)).is_not_violated();
}

#[test]
fn a_watch_that_stays_behind_at_the_end_does_not_hold() {
    // One of two events arrives. The client then reads once per second for as long as the member responds.
    let ended = |served_seconds: u64| {
        let mut script = Script::usual();
        let id = script.invoke(Request::Watch(since(0)));
        script.deliver(id, vec![created(8)]);
        script.put("k/1", "first");
        let events = script.events(9, 9);
        script.deliver(id, vec![message(&events)]);
        script.put("k/1", "second");
        for _ in 0..served_seconds {
            script.now += 1_000 * MS;
            script.read("probe");
        }
        let meanwhile = Meanwhile {
            gave_up: script.tick(),
            ..Meanwhile::default()
        };
        let response = Response::WatchEnd {
            messages: 2,
            meanwhile,
        };
        script.end(id, Outcome::Ok { response });
        script.records()
    };
    expect(&ended(7), Watch, Violated);
    expect(&ended(2), Watch, Inconclusive);
    for (held_ms, verdict) in [(1, Inconclusive), (1_000, Holds)] {
        let mut delayed = ended(2);
        let holds = crate::checks::holds("m1", 0..10, held_ms);
        delayed.observations.list.extend(holds);
        expect(&delayed, Watch, verdict);
    }
    let unreachable = expect(&ended(0), Watch, Holds);
    assert!(
        unreachable.summary.contains("1 watch ending"),
        "{unreachable:#?}"
    );
}

#[test]
fn a_watch_that_gets_events_but_no_requested_progress_has_its_own_kind() {
    let mut script = Script::usual();
    let id = script.invoke(Request::Watch(since(2)));
    let events = script.events(2, 8);
    script.deliver(id, vec![created(8), message(&events)]);
    for _ in 0..9 {
        script.put("other", "v");
        script.now += 1_000 * MS;
    }
    let response = Response::WatchEnd {
        messages: 2,
        meanwhile: Meanwhile {
            asked_first: 1_000 * MS,
            asked_last: 8_000 * MS,
            ..Meanwhile::default()
        },
    };
    script.end(id, Outcome::Ok { response });
    let report = script.broken(&["progress-ignored"]);
    let kinds = report.findings[0].kinds().map(|kind| kind.what.as_str());
    assert_eq!(Vec::from_iter(kinds), ["progress-ignored", "prompt"]);
}

#[test]
fn a_silent_watch_is_judged_if_it_had_events_to_withhold() {
    let without_puts = WatchRequest {
        filter_put: true,
        ..since(0)
    };
    for (request, key, verdict) in [
        (since(1_000), "k/1", Holds),
        (without_puts, "k/1", Holds),
        (since(1_000), "other", NotRun),
        (since(0), "k/1", NotRun),
    ] {
        let mut script = Script::usual();
        let id = script.invoke(Request::Watch(request));
        script.deliver(id, vec![created(8)]);
        script.put(key, "v");
        let response = Response::WatchEnd {
            messages: 1,
            meanwhile: Meanwhile::default(),
        };
        script.end(id, Outcome::Ok { response });
        expect(&script.records(), Watch, verdict);
    }
}
