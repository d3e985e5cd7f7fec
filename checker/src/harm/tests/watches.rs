use crate::history::{ClientEventKind, RangeRequest, Request, UnmodelledEffect, WatchRequest};

use super::NOTHING;
use super::script::{
    Connection, INVALID_TOKEN, NO_LEADER, Script, delete, if_created_at, leased_put, list,
    prefix_watch, put,
};
use crate::harm::Baseline;

const WATCHER: u32 = 1;
const WRITER: u32 = 2;

const MISSED: &str = "A watch of job/* missed 4 events";
const REJECTED: &str = "A watch of job/* was rejected every time it was reopened";
const ABANDONED: &str = "A watch of job/* broke and was never reopened";

/// A run without faults, in which the watcher has a watch for `watch_ms` and then does `finish`.
fn baseline(prefix: &str, watch_ms: u64, finish: impl FnOnce(&mut Script, Connection)) -> Baseline {
    let mut script = Script::default();
    let watcher = script.connect(WATCHER, "m1");
    script.watch(watcher, prefix_watch(prefix, 0));
    script.wait(watch_ms);
    finish(&mut script, watcher);
    script.into_baseline()
}

/// A watcher receives revision 2 and loses its connection. Revisions 3 to 6 then change its keys in four different
/// ways.
fn interrupted(request: WatchRequest, by_client: bool) -> (Script, Connection) {
    let mut script = Script::default();
    let (watcher, writer) = (script.connect(WATCHER, "m1"), script.connect(WRITER, "m2"));
    script.watch(watcher, request);
    script.grant(writer, 7);
    script.send(writer, leased_put("job/a", 7));
    script.wait(2_500);
    script.disconnect(watcher, by_client);
    script.send(writer, put("job/b", "1"));
    script.send(writer, if_created_at("job/c", 0, put("job/c", "1")));
    script.send(writer, delete("job/b"));
    script.expire(7);
    script.send(writer, put("other", "1"));
    (script, writer)
}

fn broken() -> (Script, Connection) {
    interrupted(prefix_watch("job/", 0), false)
}

fn reopen(mut script: Script, process: u32, start_revision: i64) -> Script {
    let watcher = script.connect(process, "m1");
    script.watch(watcher, prefix_watch("job/", start_revision));
    script
}

#[test]
fn a_watch_that_resumes_too_late_misses_events_of_every_origin() {
    let report = reopen(broken().0, WATCHER, 0).report();
    let [finding] = &report.findings[..] else {
        panic!("{report:?}")
    };
    assert_eq!(finding.title, "A watch of job/* missed 4 events");
    assert_eq!(finding.client, "app (pid 101), connection 3");
    assert!(
        finding
            .detail
            .contains("revisions 3 to 6 (job/b, job/c and job/a)"),
        "{finding}"
    );
    let cited = Vec::from_iter(finding.evidence.iter().map(|evidence| evidence.operation));
    assert_eq!(cited, [Some(1), Some(1), Some(4), None, Some(8)]);

    assert_eq!(
        reopen(broken().0, WATCHER, 4).titles(),
        ["A watch of job/* missed 1 event"]
    );
    assert_eq!(reopen(broken().0, WATCHER, 3).titles(), NOTHING);
}

#[test]
fn only_the_same_process_resumes_a_watch_that_it_did_not_cancel() {
    let (mut script, _) = broken();
    script.exit(WATCHER);
    assert_eq!(reopen(script, 3, 0).titles(), NOTHING);
    let (canceled, _) = interrupted(prefix_watch("job/", 0), true);
    assert_eq!(reopen(canceled, WATCHER, 0).titles(), NOTHING);
}

#[test]
fn filtered_events_are_not_missed() {
    let deletes = |start| WatchRequest {
        filter_put: true,
        ..prefix_watch("job/", start)
    };
    for (start, expected) in [(5, vec![]), (6, vec!["A watch of job/* missed 1 event"])] {
        let (mut script, _) = interrupted(deletes(0), false);
        let watcher = script.connect(WATCHER, "m1");
        script.watch(watcher, deletes(start));
        assert_eq!(script.titles(), expected);
    }
}

#[test]
fn a_new_list_makes_up_for_missed_events_however_late() {
    let titles = |process, delay_ms, run_ms| {
        let mut script = reopen(broken().0, WATCHER, 0);
        script.wait(delay_ms);
        let reader = script.connect(process, "m2");
        script.send(reader, list("job/"));
        script.wait(run_ms);
        script.titles()
    };
    assert_eq!(titles(WATCHER, 10, 0), NOTHING);
    assert_eq!(titles(WATCHER, 60_000, 1_000), NOTHING);
    assert_eq!(titles(WATCHER, 5_000, 0), [format!("Note: {MISSED}")]);
    assert_eq!(titles(WRITER, 10, 0), [MISSED]);
}

#[test]
fn a_program_that_exits_before_its_usual_list_gets_only_a_note() {
    for (run_ms, prefix) in [(3_000, "Note: "), (20_000, "")] {
        let mut script = reopen(broken().0, WATCHER, 0);
        script.baseline = baseline("job/", 5_000, |script, watcher| {
            script.send(watcher, list("job/"));
            script.wait(1_000);
        });
        script.wait(run_ms);
        assert_eq!(script.titles(), [format!("{prefix}{MISSED}")]);
    }
}

#[test]
fn a_failed_list_makes_up_for_nothing() {
    for (error, attempts, run_ms, prefix) in [
        (NO_LEADER, 1, 0, "Note: "),
        (NO_LEADER, 1, 6_000, ""),
        (NO_LEADER, 8, 0, "Note: "),
        (INVALID_TOKEN, 8, 0, ""),
    ] {
        let mut script = reopen(broken().0, WATCHER, 0);
        let reader = script.connect(WATCHER, "m2");
        for _ in 0..attempts {
            script.reject(reader, list("job/"), error);
            script.wait(1_000);
        }
        script.wait(run_ms);
        assert_eq!(
            script.titles(),
            [format!("{prefix}{MISSED}")],
            "{error:?} {attempts}"
        );
    }
}

#[test]
fn one_late_list_turns_an_abandoned_watch_into_a_note() {
    let (mut script, writer) = broken();
    script.baseline = baseline("job/", 9_000, |_, _| {});
    script.wait(8_000);
    script.send(writer, put("job/z", "1"));
    let reader = script.connect(WATCHER, "m2");
    script.send(reader, list("job/"));
    assert_eq!(script.titles(), [format!("Note: {ABANDONED}")]);
}

/// After its watch broke, the watcher makes an attempt every 700 ms while its keys keep changing.
fn retrying(attempts: u32, attempt: impl Fn(&mut Script, Connection, u32)) -> (Script, Connection) {
    let (mut script, writer) = broken();
    let watcher = script.connect(WATCHER, "m1");
    for number in 0..attempts {
        attempt(&mut script, watcher, number);
        script.wait(700);
        script.send(writer, put("job/z", &number.to_string()));
    }
    (script, watcher)
}

fn resume_compacted(script: &mut Script, watcher: Connection, _: u32) {
    script.watch_compacted(watcher, prefix_watch("job/", 3));
}

#[test]
fn a_watch_that_is_always_rejected_has_not_recovered() {
    assert_eq!(retrying(6, resume_compacted).0.titles(), [REJECTED]);
    assert_eq!(
        retrying(2, resume_compacted).0.titles(),
        [format!("Note: {REJECTED}")]
    );
    for (error, expected) in [(INVALID_TOKEN, vec![REJECTED]), (NO_LEADER, vec![])] {
        let (script, _) = retrying(6, |script, watcher, _| {
            script.reject(watcher, Request::Watch(prefix_watch("job/", 0)), error);
        });
        assert_eq!(script.titles(), expected);
    }

    // The process exits between the confirmation of its last attempt and its cancellation.
    let (mut script, watcher) = retrying(6, resume_compacted);
    script.cut_off("m1");
    script.watch(watcher, prefix_watch("job/", 3));
    assert_eq!(script.titles(), [REJECTED]);
}

#[test]
fn a_rejected_watch_recovers_by_listing_or_polling() {
    let (mut script, watcher) = retrying(20, resume_compacted);
    let listed = script.send(watcher, list("job/"));
    script.watch(watcher, prefix_watch("job/", listed + 1));
    assert_eq!(script.titles(), NOTHING);

    for (period, expected) in [(5, vec![]), (100, vec![REJECTED])] {
        let (script, _) = retrying(10, |script, watcher, number| {
            resume_compacted(script, watcher, number);
            if number % period == 0 {
                script.send(watcher, list("job/"));
            }
        });
        assert_eq!(script.titles(), expected);
    }
}

#[test]
fn a_final_assertion_does_not_excuse_a_rejected_watch() {
    let asserting = baseline("job/", 9_000, |script, watcher| {
        script.send(watcher, list("job/"));
    });
    for (baseline, expected) in [(asserting, vec![REJECTED]), (Baseline::default(), vec![])] {
        let (mut script, watcher) = retrying(6, resume_compacted);
        script.baseline = baseline;
        script.send(watcher, list("job/"));
        assert_eq!(script.titles(), expected);
    }
}

#[test]
fn reading_single_keys_makes_up_for_their_events() {
    for (keys, expected) in [
        (&["job/a", "job/b", "job/c"][..], vec![]),
        (&["job/a", "job/b"], vec!["A watch of job/* missed 1 event"]),
    ] {
        let (mut script, _) = broken();
        let reader = script.connect(WATCHER, "m2");
        for key in keys {
            let get = RangeRequest {
                key: (*key).into(),
                ..Default::default()
            };
            script.send(reader, Request::Range(get));
        }
        assert_eq!(reopen(script, WATCHER, 0).titles(), expected);
    }
}

#[test]
fn a_watch_may_start_at_the_revision_of_a_list_by_another_process() {
    let (mut script, _) = broken();
    let child = script.connect(3, "m2");
    let listed = script.send(child, list("job/"));
    assert_eq!(reopen(script, WATCHER, listed + 1).titles(), NOTHING);
}

#[test]
fn a_watch_from_now_misses_the_events_after_the_preceding_list() {
    let (mut script, writer) = broken();
    let reader = script.connect(WATCHER, "m2");
    script.send(reader, list("job/"));
    script.send(writer, put("job/z", "1"));
    let report = reopen(script, WATCHER, 0).report();
    let finding = &report.findings[0];
    assert_eq!(finding.title, "A watch of job/* missed 1 event");
    let reaction = "read the keys at revision 7, but then watched from the current revision instead of revision 8";
    assert!(finding.detail.contains(reaction), "{finding}");
}

#[test]
fn continuing_at_the_compact_revision_misses_events() {
    for (lists, expected) in [
        (true, vec![]),
        (
            false,
            vec!["A watch of job/* missed 4 events after a compaction"],
        ),
    ] {
        let (mut script, _) = broken();
        let watcher = script.connect(WATCHER, "m1");
        script.watch_compacted(watcher, prefix_watch("job/", 3));
        if lists {
            script.send(watcher, list("job/"));
        }
        script.watch(watcher, prefix_watch("job/", script.revision()));
        assert_eq!(script.titles(), expected);
    }
}

#[test]
fn two_watchers_of_one_process_are_not_confused() {
    let mut script = Script::default();
    let [first, second, writer] = ["m1", "m2", "m3"].map(|member| script.connect(WATCHER, member));
    script.watch(first, prefix_watch("job/", 2));
    script.watch(second, prefix_watch("job/", 2));
    script.disconnect(first, false);
    script.send(writer, put("job/a", "1"));
    script.disconnect(second, false);
    // Only the second watcher has reconnected when the run ends.
    assert_eq!(reopen(script, WATCHER, 3).titles(), NOTHING);
}

#[test]
fn a_watch_is_abandoned_only_if_its_process_could_have_reopened_it() {
    let titles = |run_ms, is_unreachable, exits| {
        let (mut script, writer) = broken();
        script.baseline = baseline("job/", 9_000, |_, _| {});
        if exits {
            script.exit(WATCHER);
        }
        if is_unreachable {
            script.fail_to_connect(WATCHER, "m1");
        }
        script.wait(run_ms);
        script.send(writer, put("job/z", "1"));
        script.titles()
    };
    assert_eq!(titles(4_000, false, false), [ABANDONED]);
    assert_eq!(titles(3_000, false, false), [format!("Note: {ABANDONED}")]);
    assert_eq!(titles(500, false, false), NOTHING);
    assert_eq!(titles(4_000, true, false), NOTHING);
    assert_eq!(titles(4_000, false, true), NOTHING);
}

#[test]
fn a_watch_that_is_not_reopened_on_a_new_connection_is_noted_during_a_possible_backoff() {
    let titles = |connected_ms| {
        let (mut script, writer) = broken();
        script.baseline = baseline("job/", 9_000, |_, _| {});
        script.fail_to_connect(WATCHER, "m1");
        script.wait(4_000);
        script.connect(WATCHER, "m1");
        script.wait(connected_ms);
        script.send(writer, put("job/z", "1"));
        script.titles()
    };
    assert_eq!(titles(1_000), [format!("Note: {ABANDONED}")]);
    assert_eq!(titles(100), NOTHING);
}

#[test]
fn a_watch_is_abandoned_only_if_the_program_keeps_it_without_faults() {
    let cancels = |script: &mut Script, watcher| {
        script.disconnect(watcher, true);
        script.wait(1_000);
    };
    for (case, baseline, prefix) in [
        ("kept", baseline("job/", 9_000, |_, _| {}), ""),
        ("random keys", baseline("x7q/", 9_000, |_, _| {}), ""),
        (
            "other keys",
            baseline("config/", 9_000, |_, _| {}),
            "Note: ",
        ),
        ("short run", baseline("job/", 1_000, |_, _| {}), "Note: "),
        ("canceled", baseline("job/", 9_000, cancels), "Note: "),
        ("no baseline", Baseline::default(), "Note: "),
    ] {
        let (mut script, writer) = broken();
        script.baseline = baseline;
        script.wait(8_000);
        script.send(writer, put("job/z", "1"));
        assert_eq!(script.titles(), [format!("{prefix}{ABANDONED}")], "{case}");
    }
}

#[test]
fn a_program_that_restarts_its_watch_without_faults_misses_no_events() {
    let mut script = reopen(broken().0, WATCHER, 0);
    script.baseline = baseline("job/", 3_000, |script, watcher| {
        script.disconnect(watcher, true);
        let watcher = script.connect(WATCHER, "m1");
        script.watch(watcher, prefix_watch("job/", 0));
    });
    assert_eq!(script.titles(), NOTHING);
}

#[test]
fn a_watch_stalls_if_it_stays_on_a_member_that_is_cut_off() {
    let titles = |outage_ms, require_leader, gives_up| {
        let mut script = Script::default();
        let (watcher, writer) = (script.connect(WATCHER, "m1"), script.connect(WRITER, "m2"));
        script.watch(
            watcher,
            WatchRequest {
                require_leader,
                ..prefix_watch("job/", 0)
            },
        );
        script.cut_off("m1");
        script.send(writer, put("job/a", "1"));
        script.wait(outage_ms);
        if gives_up {
            script.disconnect(watcher, true);
        }
        script.heal();
        script.wait(1_000);
        script.titles()
    };
    assert_eq!(
        titles(5_000, false, false),
        ["Note: A watch of job/* on m1 fell 5.00 s behind"]
    );
    assert_eq!(titles(3_000, false, false), NOTHING);
    assert_eq!(titles(5_000, true, false), NOTHING);
    assert_eq!(titles(5_000, false, true), NOTHING);
}

#[test]
fn acknowledged_writes_prove_missed_events_without_an_order() {
    let (mut script, _) = broken();
    script.record(ClientEventKind::Unmodelled {
        what: "the Lock service".into(),
        affects: UnmodelledEffect::Keys,
    });
    let report = reopen(script, WATCHER, 0).report();
    assert_eq!(report.findings[0].title, "A watch of job/* missed 3 events");
    assert!(
        report.limits[0].ends_with("linearizable, durable, watch, lease, errors and locks."),
        "{report:?}"
    );
}
