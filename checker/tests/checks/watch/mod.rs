//! The guarantees of a watch, each with a history where it holds and one that violates it.

mod progress;
mod prompt;
mod protocol;
mod rewrites;
mod script;
mod segments;
mod stray;

use checker::history::{
    Asked, ErrorOrigin, Event, EventKind, Meanwhile, ObservationRecord, Outcome, Purpose,
    RangeRequest, RangeResponse, Record, Request, Response, WatchRequest, WatchResponse,
};
use checker::known::{KnownBug, Signature};
use checker::run::About;
use checker::verdict::FindingKind;
use checker::verdict::Guarantee::Watch;
use checker::verdict::Verdict::{Inconclusive, NotRun, Violated};

use crate::checks::consequences::{bug, judged};
use crate::checks::expect;
use script::{Script, created, header, message, progress, since};

#[test]
fn check_is_skipped_without_watches_or_messages() {
    let mut script = Script::usual();
    expect(&script.records(), Watch, NotRun);
    script.watch(since(2), vec![created(8)]);
    expect(&script.records(), Watch, NotRun);
}

#[test]
fn everything_delivered_in_order_holds() {
    let mut script = Script::usual();
    let all = script.events(2, 8);
    let messages = vec![
        created(8),
        message(&all[..3]),
        progress(4),
        message(&all[3..]),
        progress(8),
    ];
    script.watch(since(2), messages);
    // A watch from the current revision does not get earlier events.
    script.watch(since(0), vec![created(5), message(&script.events(6, 8))]);
    // A watch with a negative start revision may start at any revision.
    script.watch(since(-1), vec![created(8), message(&all)]);
    script.watch(since(-1), vec![created(5), message(&script.events(6, 8))]);
    // A watch from a future revision may get progress notifications meanwhile.
    script.watch(since(100), vec![created(8), progress(8)]);
    // Events after the last one delivered are not considered missing.
    script.watch(since(2), vec![created(8), message(&script.events(2, 4))]);
    script.holds();
}

#[test]
fn events_must_match_the_key_range_filters_and_start_revision() {
    let script = Script::usual;
    let mut good = script();
    let puts: Vec<_> = good
        .events(2, 8)
        .into_iter()
        .filter(|event| event.kind == EventKind::Put)
        .collect();
    let no_deletes = WatchRequest {
        filter_delete: true,
        ..since(2)
    };
    good.watch(no_deletes.clone(), vec![message(&puts)]);
    let no_puts = WatchRequest {
        filter_put: true,
        ..since(2)
    };
    good.watch(no_puts, vec![message(&good.events(5, 5)), progress(8)]);
    good.holds();

    let mut kind = script();
    kind.watch(no_deletes, vec![message(&kind.events(2, 8))]);
    kind.broken(&["filtered"]);

    let mut key = script();
    let mut events = key.events(6, 6);
    events.push(Event {
        prev_kv: None,
        ..key
            .log
            .iter()
            .find(|e| e.kv.key == "other".into())
            .unwrap()
            .clone()
    });
    key.watch(since(6), vec![message(&events)]);
    key.broken(&["filtered"]);

    let mut early = script();
    early.watch(since(6), vec![message(&early.events(5, 8))]);
    early.broken(&["filtered"]);

    let mut before_now = script();
    before_now.watch(
        since(0),
        vec![created(5), message(&before_now.events(5, 8))],
    );
    before_now.broken(&["filtered"]);
}

/// etcd treats an empty key as the smallest key, `\0`.
#[test]
fn watch_of_the_empty_key_watches_the_smallest_key() {
    for (key, is_wanted) in [("\0", true), ("a", false)] {
        let mut script = Script::usual();
        script.put(key, "v");
        let event = script.log.last().unwrap().clone();
        let request = WatchRequest {
            start_revision: event.kv.mod_revision,
            ..Default::default()
        };
        script.watch(request, vec![message(&[event])]);
        if is_wanted {
            script.holds();
        } else {
            script.broken(&["filtered"]);
        }
    }
}

#[test]
fn events_must_be_ordered_and_unique() {
    let mut script = Script::usual();
    let mut swapped = script.events(2, 4);
    swapped.swap(0, 1);
    script.watch(since(2), vec![message(&swapped)]);
    script.broken(&["ordered"]);

    let mut script = Script::usual();
    let mut twice = script.events(2, 3);
    twice.insert(1, twice[0].clone());
    script.watch(since(2), vec![message(&twice)]);
    script.broken(&["unique"]);

    // Old events are delivered again, as after a snapshot in etcd #15271.
    let mut script = Script::usual();
    let all = script.events(2, 8);
    script.watch(since(2), vec![message(&all), message(&all)]);
    let report = script.broken(&["ordered", "unique"]);
    assert!(
        report.findings[0]
            .title
            .contains("after an event of revision 8")
    );
}

#[test]
fn events_of_one_revision_must_arrive_together() {
    let mut script = Script::usual();
    let both = script.events(8, 8);
    assert_eq!(both.len(), 2);
    script.watch(since(8), vec![message(&both[..1]), message(&both[1..])]);
    script.broken(&["atomic"]);

    let mut script = Script::usual();
    let more = WatchResponse {
        fragment: true,
        ..message(&both[..1])
    };
    script.watch(since(8), vec![more, message(&both[1..])]);
    script.holds();

    // The client closed the watch between two fragments, so the rest of the revision is not
    // missing.
    let mut script = Script::usual();
    let all = script.events(2, 8);
    let cut = WatchResponse {
        fragment: true,
        ..message(&all[..all.len() - 1])
    };
    script.watch(since(2), vec![cut.clone()]);
    script.holds();
    // An event of an earlier revision is still reported as missing.
    let mut script = Script::usual();
    let mut gap = cut;
    gap.events.remove(1);
    script.watch(since(2), vec![gap]);
    script.broken(&["reliable"]);

    // The second event of the revision never arrives.
    let mut script = Script::usual();
    script.watch(since(8), vec![message(&both[..1])]);
    script.broken(&["reliable"]);
}

#[test]
fn progress_notification_must_follow_all_earlier_events() {
    let mut script = Script::usual();
    let all = script.events(2, 8);
    let late = vec![message(&all[..2]), progress(6), message(&all[2..])];
    script.watch(since(2), late);
    let report = script.broken(&["bookmarkable"]);
    assert_eq!(report.findings[0].revisions, [6, 4]);
    assert!(
        report.findings[0]
            .explanation
            .iter()
            .any(|line| line.starts_with("2 more"))
    );

    let mut script = Script::usual();
    script.watch(since(2), vec![message(&all[..2]), progress(8)]);
    let report = script.broken(&["bookmarkable"]);
    assert!(
        report.findings[0]
            .title
            .contains("without the put of k/1 at revision 4")
    );

    let mut script = Script::usual();
    script.watch(since(2), vec![message(&all), progress(7)]);
    script.broken(&["late-progress"]);

    let mut script = Script::usual();
    script.watch(since(100), vec![progress(8), progress(6)]);
    script.broken(&["late-progress"]);

    let mut script = Script::usual();
    let header_behind = WatchResponse {
        header: header(7),
        ..message(&all)
    };
    script.watch(since(2), vec![header_behind]);
    script.broken(&["watch-header"]);
}

#[test]
fn resumed_watch_must_deliver_its_start_revision() {
    let mut script = Script::usual();
    let deleted = 4 + 1; // The usual delete at revision 5 is operation 4.
    script.watch(
        since(deleted),
        vec![created(8), message(&script.events(6, 8))],
    );
    let report = script.broken(&["resumable"]);
    assert_eq!(report.findings[0].operations, [script.ops, 4]);
    assert_eq!(report.findings[0].keys, ["k/1"]);
}

#[test]
fn compacted_cancellation_needs_a_compaction_above_the_next_revision() {
    let canceled = |compact_revision| WatchResponse {
        header: header(8),
        canceled: true,
        compact_revision,
        ..WatchResponse::default()
    };
    let mut script = Script::usual();
    script.compact(1);
    script.watch(since(-1), vec![created(8), canceled(1)]);
    let all = script.events(2, 8);
    script.watch(since(2), vec![message(&all)]);
    script.holds();
    let mut script = Script::usual();
    script.compact(6);
    script.watch(since(5), vec![created(8), canceled(6)]);
    script.watch(
        since(2),
        vec![created(8), message(&script.events(2, 4)), canceled(6)],
    );
    script.holds();

    let mut script = Script::usual();
    script.compact(6);
    script.watch(since(6), vec![created(8), canceled(6)]);
    let report = script.broken(&["resumable"]);
    assert!(report.findings[0].explanation[0].contains("keeps revision 6"));

    let mut script = Script::usual();
    script.watch(since(2), vec![created(8), canceled(6)]);
    script.compact(6);
    let report = script.broken(&["resumable"]);
    assert!(report.findings[0].explanation[0].contains("had been requested by"));

    // The harness had requested the same compaction earlier.
    let mut records = script.records();
    let asked = ObservationRecord::Asked(Asked {
        id: 1,
        at: 1,
        until: 2,
        purpose: Purpose::Nemesis,
        round: 0,
        member: "m1".into(),
        user: None,
        request: Request::Compact {
            revision: 6,
            physical: false,
        },
        outcome: Outcome::Ok {
            response: Response::Compact { header: header(8) },
        },
    });
    records.observations.list.push(asked);
    assert_ne!(crate::checks::report(&records, Watch).verdict, Violated);
}

#[test]
fn events_must_match_acknowledged_writes() {
    let mut script = Script::usual();
    let mut events = script.events(2, 8);
    events.remove(2);
    script.watch(since(2), vec![message(&events)]);
    let report = script.broken(&["reliable"]);
    let first = &report.findings[0];
    assert!(
        first.title.contains("without the put of k/1 at revision 4"),
        "{first:?}"
    );
    assert_eq!(first.operations, [script.ops, 3]);

    let mut script = Script::usual();
    let mut events = script.events(2, 8);
    events[1].kv.value = "something else".into();
    script.watch(since(2), vec![message(&events)]);
    script.broken(&["reliable"]);

    let mut script = Script::usual();
    let mut events = script.events(2, 3);
    events[1].kv.key = "k/9".into();
    script.watch(since(2), vec![message(&events)]);
    let report = script.broken(&["reliable"]);
    let missing = report.findings.iter().map(|found| found.facts.missing);
    assert_eq!(Vec::from_iter(missing), [None, Some(EventKind::Put)]);
}

#[test]
fn events_must_match_reads_and_other_watches() {
    // The put was not acknowledged, but a read returns its value.
    let mut script = Script::usual();
    script.unheard_put("k/1", "h");
    let read = script.read("k/1");
    script.put("k/2", "i");
    let mut events = script.events(2, 10);
    events.retain(|event| event.kv.mod_revision != 9);
    script.watch(since(2), vec![message(&events)]);
    let report = script.broken(&["reliable"]);
    assert_eq!(report.findings[0].operations, [script.ops, read]);

    // Another watch delivers the unacknowledged put.
    let mut script = Script::usual();
    script.unheard_put("k/1", "h");
    script.put("k/2", "i");
    let other = script.watch(since(9), vec![message(&script.events(9, 10))]);
    let mut events = script.events(2, 10);
    events.retain(|event| event.kv.mod_revision != 9);
    script.watch(since(2), vec![message(&events)]);
    let report = script.broken(&["reliable"]);
    assert_eq!(report.findings[0].operations, [script.ops, other]);

    // Two watches deliver different events for an unacknowledged revision.
    let mut script = Script::usual();
    script.unheard_put("k/1", "h");
    script.watch(since(9), vec![message(&script.events(9, 9))]);
    let mut events = script.events(9, 9);
    events[0].kv.value = "i".into();
    script.watch(since(9), vec![message(&events)]);
    script.broken(&["reliable"]);

    // A put that may never have taken effect is not reported as missing.
    let mut script = Script::usual();
    let id = script.invoke(Request::Put(Script::put_request("k/1", "lost")));
    script.end(
        id,
        Outcome::Error {
            code: 4,
            message: "deadline".into(),
            origin: ErrorOrigin::Deadline,
        },
    );
    script.put("k/2", "i");
    script.watch(since(2), vec![message(&script.events(2, 9))]);
    script.holds();
}

#[test]
fn version_gap_reveals_a_missing_event() {
    // Of three unacknowledged puts, the watch delivers only the first and the last.
    let mut script = Script::new();
    for value in ["a", "b", "c"] {
        script.unheard_put("k/1", value);
    }
    let mut events = script.events(2, 4);
    events.remove(1);
    script.watch(since(2), vec![message(&events)]);
    let report = script.broken(&["reliable"]);
    assert!(
        report.findings[0].explanation[0].contains("1 puts"),
        "{report:#?}"
    );
}

#[test]
fn prev_kv_must_be_the_preceding_version_of_the_key() {
    let with_previous = WatchRequest {
        prev_kv: true,
        ..since(2)
    };
    let mut script = Script::usual();
    let all = script.events_with_previous(2, 8);
    script.watch(with_previous.clone(), vec![message(&all)]);
    script.holds();

    let mut script = Script::usual();
    let mut wrong = all.clone();
    wrong[2].prev_kv.as_mut().unwrap().value = "z".into();
    script.watch(with_previous.clone(), vec![message(&wrong)]);
    script.broken(&["prev-kv"]);

    // The delete shows the first put of its key instead of the second.
    let mut script = Script::usual();
    let mut stale = all.clone();
    assert_eq!(stale[3].kind, EventKind::Delete);
    stale[3].prev_kv = Some(stale[0].kv.clone());
    script.watch(with_previous.clone(), vec![message(&stale)]);
    let report = script.broken(&["prev-kv"]);
    assert!(report.findings[0].explanation[1].contains("changed at revision 4"));

    // A put that creates its key has no previous value.
    let mut script = Script::usual();
    let mut ghost = all.clone();
    ghost[0].prev_kv = Some(ghost[1].kv.clone());
    script.watch(with_previous.clone(), vec![message(&ghost)]);
    script.broken(&["prev-kv"]);

    // The previous value may be omitted only if it was compacted.
    let mut bare = all.clone();
    bare[3].prev_kv = None;
    let mut script = Script::usual();
    script.watch(with_previous.clone(), vec![message(&bare)]);
    script.broken(&["prev-kv"]);
    let mut script = Script::usual();
    script.compact(5);
    script.watch(with_previous, vec![message(&bare)]);
    script.holds();
}

#[test]
fn a_created_key_is_at_version_one() {
    let mut script = Script::usual();
    let mut events = script.events(6, 6);
    events[0].kv.create_revision = 4;
    script.watch(since(6), vec![message(&events)]);
    script.broken(&["is-create"]);

    // The event is self-consistent, but contradicts the preceding delete.
    let mut script = Script::usual();
    let mut events = script.events(2, 6);
    let last = events.last_mut().unwrap();
    (last.kv.version, last.kv.create_revision) = (3, 2);
    script.watch(since(2), vec![message(&events)]);
    script.broken(&["is-create"]);
}

#[test]
fn unrecorded_watch_messages_are_inconclusive() {
    let mut script = Script::usual();
    script.watch(since(2), vec![message(&script.events(2, 8))]);
    let mut records = script.records();
    let Some(Record::Return(end)) = records.history.list.last_mut() else {
        panic!("the watch ends last")
    };
    let response = Response::WatchEnd {
        messages: 2,
        meanwhile: Meanwhile::default(),
    };
    end.outcome = Outcome::Ok { response };
    let report = expect(&records, Watch, Inconclusive);
    assert!(report.findings[0].title.contains("1 watch"), "{report:#?}");
}

#[test]
fn revision_claimed_by_two_writes_is_inconclusive() {
    let mut script = Script::usual();
    script.revision -= 1;
    script.put("k/7", "the same revision again");
    let events = script.events(2, 7);
    script.watch(since(2), vec![message(&events), progress(8)]);
    let report = expect(&script.records(), Watch, Inconclusive);
    assert_eq!(report.findings[0].revisions, [8, 8]);
}

#[test]
fn created_response_may_report_a_revision_after_the_start_of_the_watch() {
    // The watch is requested at revision 4 and created before 5, but its response reports 6.
    let race = |delivered: std::ops::RangeInclusive<i64>| {
        let mut script = Script::new();
        for value in ["a", "b", "c"] {
            script.put("k/1", value);
        }
        let watch = script.invoke(Request::Watch(since(0)));
        for value in ["d", "e", "f"] {
            script.put("k/1", value);
        }
        let events = script.events(*delivered.start(), *delivered.end());
        script.deliver(watch, vec![created(6), message(&events)]);
        script
    };
    race(5..=7).holds();
    race(6..=7).holds();
    race(7..=7).holds();
    race(4..=7).broken(&["filtered"]);

    let mut gap = race(5..=5);
    gap.put("k/1", "g");
    let last = gap.events(7, 8);
    gap.deliver(gap.ops - 4, vec![message(&last)]);
    let report = gap.broken(&["reliable"]);
    assert!(report.findings[0].title.contains("at revision 6"));
}

#[test]
fn malformed_events_and_headers_are_violations() {
    type Change = fn(&mut WatchResponse);
    let cases: [(&str, Change); 5] = [
        ("reliable", |message| {
            message.events[3].kv.value = "x".into()
        }),
        ("reliable", |message| message.events[3].kv.version = 1),
        ("is-create", |message| message.events[0].kv.version = 0),
        ("is-create", |message| {
            message.events[0].kv.create_revision = 0
        }),
        ("watch-header", |message| message.header.revision = 10),
    ];
    for (property, change) in cases {
        let mut script = Script::usual();
        let mut wrong = message(&script.events(2, 8));
        change(&mut wrong);
        script.watch(since(2), vec![wrong]);
        script.put("other", "x");
        script.broken(&[property]);
    }

    let mut script = Script::usual();
    let mut events = script.events_with_previous(2, 8);
    events[2].prev_kv.as_mut().unwrap().version = 0;
    let request = WatchRequest {
        prev_kv: true,
        ..since(2)
    };
    script.watch(request, vec![message(&events)]);
    script.broken(&["prev-kv"]);
}

#[test]
fn wrong_header_of_a_created_response_has_its_own_signature() {
    let created_only = checker::known::Signature {
        what: vec!["watch-header".into()],
        field: "created".into(),
        ..Default::default()
    };
    // The store is at revision 8, and a later read shows that.
    let cases: [(i64, &[bool]); 2] = [(8, &[true]), (9, &[false, true])];
    for (events_header, expected) in cases {
        let mut script = Script::usual();
        let events = WatchResponse {
            header: header(events_header),
            ..message(&script.events(2, 8))
        };
        script.watch(since(2), vec![created(9), events]);
        script.read("k/1");
        let report = script.broken(&vec!["watch-header"; expected.len()]);
        let findings = report.findings.iter();
        let matches: Vec<_> = findings
            .map(|found| created_only.describes(found))
            .collect();
        assert_eq!(matches, expected);
    }
}

/// Counts known bugs and new findings for a watch whose events are altered by `change` and followed
/// by `end`, given one known `prev-kv` bug with the precondition `after`.
fn known_and_new(after: &str, change: fn(&mut [Event]), end: &[WatchResponse]) -> (usize, u64) {
    use checker::judge::{Options, judge};
    use checker::known::{Frequency, KnownBug, Signature};
    let mark = Signature {
        what: vec!["prev-kv".into()],
        after: vec![after.into()],
        ..Signature::default()
    };
    let bugs = vec![KnownBug {
        own_build: None,
        name: after.into(),
        title: String::new(),
        state: String::new(),
        breaks: vec![Watch],
        shows: vec![mark],
        here: Frequency::Unknown,
        marks: Vec::new(),
    }];
    let options = Options {
        bugs,
        ..Options::default()
    };
    let mut script = Script::usual();
    // This event creates its key, so it has no previous value. It arrives in a separate message.
    let creation = script.events_with_previous(3, 3);
    let mut events = script.events_with_previous(4, 8);
    change(&mut events);
    script.watch(
        WatchRequest {
            prev_kv: true,
            ..since(3)
        },
        [&[message(&creation), message(&events)], end].concat(),
    );
    let records = script.records();
    let judged = judge(
        &mut checker::run::Run::of(&records, Default::default()),
        &options,
    );
    (judged.known.len(), judged.new)
}

#[test]
fn known_bug_in_first_events_matches_no_other_finding() {
    let with = |change| known_and_new("first-events", change, &[]);
    assert_eq!(with(|events| events[0].prev_kv = None), (1, 0));
    assert_eq!(with(|events| events[1].prev_kv = None), (0, 1));
    let wrong = with(|events| events[0].prev_kv.as_mut().unwrap().value = "z".into());
    assert_eq!(wrong, (0, 1));
    let besides = with(|events| {
        events[0].prev_kv = None;
        events[0].kv.value = "z".into();
    });
    assert_eq!(besides, (1, 1));
}

#[test]
fn known_bug_in_last_events_matches_only_before_a_cancellation() {
    let canceled = [WatchResponse {
        canceled: true,
        ..progress(8)
    }];
    let last: fn(&mut [Event]) = |events| events.last_mut().unwrap().prev_kv = None;
    assert_eq!(known_and_new("last-events", last, &canceled), (1, 0));
    assert_eq!(known_and_new("last-events", last, &[]), (0, 1));
    let earlier = known_and_new("last-events", |events| events[1].prev_kv = None, &canceled);
    assert_eq!(earlier, (0, 1));
}

#[test]
fn keys_only_response_does_not_constrain_the_lease_of_an_event() {
    for keys_only in [true, false] {
        let mut script = Script::new();
        script.unheard_put("k/1", "a");
        let mut events = script.events(2, 2);
        let range = RangeRequest {
            key: "k/1".into(),
            keys_only,
            ..RangeRequest::default()
        };
        let answer = RangeResponse {
            header: header(2),
            kvs: vec![events[0].kv.clone()],
            count: 1,
            ..RangeResponse::default()
        };
        script.answered(Request::Range(range), Response::Range(answer));
        events[0].kv.lease = 7;
        script.watch(since(2), vec![message(&events)]);
        match keys_only {
            true => script.holds(),
            false => drop(script.broken(&["reliable"])),
        }
    }
}

#[test]
fn a_bug_that_drops_the_delete_at_a_compaction_explains_no_other_skipped_delete() {
    let shows = Signature {
        what: vec!["resumable".into(), "reliable".into()],
        missing: vec![EventKind::Delete],
        after: vec!["compacted-delete".into()],
        ..Signature::default()
    };
    let bug = KnownBug {
        shows: vec![shows],
        ..bug(FindingKind::Resumable, &[Watch])
    };
    // The watch starts at one compacted delete, and ends at another.
    for (skipped, new) in [(&[5][..], 0), (&[5, 6], 1), (&[5, 7], 1)] {
        let mut script = Script::new();
        for key in ["k/1", "k/2", "k/3"] {
            script.put(key, "v");
        }
        for key in ["k/1", "k/2", "k/3"] {
            script.delete(key);
        }
        script.put("k/4", "v");
        script.delete("k/4");
        script.compact(5);
        let id = script.watch(since(5), vec![created(9)]);
        script.compact(9);
        let mut events = script.events(5, 9);
        events.retain(|event| !skipped.contains(&event.kv.mod_revision));
        script.deliver(id, vec![message(&events)]);
        let judgement = judged(
            &script.records(),
            About::default(),
            Vec::new(),
            vec![bug.clone()],
        );
        assert_eq!(
            (judgement.known.len(), judgement.new),
            (1, new),
            "{skipped:?}"
        );
    }
}
