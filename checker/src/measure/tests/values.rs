//! The values of measurements.

use crate::history::{
    Asked, Cause, ExitObstacle, HealthProbe, How, MaintenanceRequest, NoExit, ProcessEvent,
    ProcessEventKind, Purpose, RangeRequest, StatusResponse, WatchDelivery, WatchRequest,
    WatchResponse,
};

use super::*;
use crate::measure::{Timeline, parse_metrics};

#[test]
fn a_pause_lasts_from_the_first_waiting_request_to_the_next_success() {
    let mut script = Script::new();
    script.write("m1", [0, 10]);
    // Nobody writes for 3 s. Then m2 is unavailable until 7 s, and m1 until 4.5 s.
    script.request("m2", [3_000, 4_000], put(), timeout());
    script.write("m1", [3_500, 4_500]);
    script.request(
        "m2",
        [4_100, 6_900],
        Request::Range(RangeRequest::default()),
        timeout(),
    );
    script.write("m2", [6_990, 7_000]);
    let serializable = Request::Range(RangeRequest {
        serializable: true,
        ..RangeRequest::default()
    });
    script.request("m1", [5_000, 9_000], serializable, timeout());
    script.step("cut", "m2", [2_900, 2_950]);
    script.step("sleep", "", [3_200, 3_200]);
    script.step("heal_network", "m2", [6_000, 6_010]);
    for (label, seconds) in [
        ("write_pause", Some(1.0)),
        ("write_pause of m1", Some(1.0)),
        ("write_pause of m2", Some(4.0)),
        ("write_pause of m2 during step 1 (cut)", Some(3.0)),
        ("write_pause of m2 during step 3 (heal_network)", Some(1.0)),
        ("write_pause of m1 during step 3 (heal_network)", None),
        ("step_time during step 1 (cut)", Some(0.05)),
        ("read_pause of m1", None),
    ] {
        assert_eq!(script.value(label), seconds, "{label}");
    }
}

#[test]
fn one_unavailable_member_is_not_a_pause_of_the_cluster() {
    let mut script = Script::new();
    script.request("m2", [0, 9_000], put(), timeout());
    for times in [[0, 10], [3_000, 3_400], [9_500, 9_510]] {
        script.write("m1", times);
    }
    assert_eq!(script.value("write_pause"), Some(0.4));
    assert_eq!(script.value("write_pause of m2"), Some(9.0));
}

#[test]
fn failed_reads_extend_a_pause_but_invalid_requests_and_paused_clients_do_not() {
    let mut script = Script::new();
    let denied = error(7, "etcdserver: permission denied", ErrorOrigin::Server);
    script.request("m1", [0, 10], put(), denied);
    script.request("m1", [2_000, 2_200], put(), timeout());
    script.step("clients_pause", "", [2_100, 2_201]);
    script.write("m1", [8_000, 8_010]);
    assert_eq!(script.value("write_pause"), Some(0.2));
    assert_eq!(script.value("error_ratio"), Some(1.0 / 3.0));

    // The store never recovers, and the client only reads after its write has timed out.
    script.request("m1", [8_100, 8_600], put(), timeout());
    let read = Request::Range(RangeRequest::default());
    script.request("m1", [8_700, 9_600], read, timeout());
    assert_eq!(script.value("write_pause"), Some(1.5));
}

#[test]
fn a_pause_needs_requests_of_its_kind() {
    let read = || Request::Range(RangeRequest::default());
    let mut script = Script::new();
    script.write("m1", [0, 10]);
    for second in 1..9 {
        script.request(
            "m1",
            [second * 1_000, second * 1_000 + 900],
            read(),
            timeout(),
        );
    }
    script.write("m1", [9_000, 9_020]);
    assert_eq!(script.value("write_pause"), Some(0.02));
    assert_eq!(script.value("read_pause"), Some(7.9));

    // No request is outstanding between the failure and the success.
    let mut script = Script::new();
    script.request("m1", [1_000, 1_300], put(), timeout());
    script.write("m1", [9_000, 9_020]);
    assert_eq!(script.value("write_pause"), Some(0.3));
}

#[test]
fn latency_and_throughput_count_successes() {
    let mut script = Script::new();
    for index in 1..=200 {
        script.write("m1", [index * 10, index * 11]);
    }
    script.request("m1", [5_000, 9_999], put(), timeout());
    assert_eq!(script.value("write_latency_p50"), Some(0.1));
    assert_eq!(script.value("write_latency_p99"), Some(0.198));
    assert_eq!(script.value("throughput"), Some(20.0));

    let buckets = Timeline::of(&script.run(), 5).unwrap().buckets;
    let rates = buckets
        .iter()
        .map(|bucket| (bucket.succeeded, bucket.unserved));
    let expected = [(90.5, 0.0), (9.5, 0.0), (0.0, 0.0), (0.0, 0.0), (0.0, 0.5)];
    assert_eq!(Vec::from_iter(rates), expected);
    assert_eq!(buckets[1].writes.map(|latency| latency.max), Some(0.2));
    assert_eq!(buckets[4].writes, None);
}

#[test]
fn a_lagging_member_does_not_add_elections() {
    let mut script = Script::new();
    let statuses = [(0, 2, 1), (3, 4, 2), (4, 2, 1), (5, 4, 2), (8, 5, 2)];
    for (second, raft_term, leader) in statuses {
        let mut status = StatusResponse {
            leader,
            ..StatusResponse::default()
        };
        status.header.raft_term = raft_term;
        let response = Response::Status(Box::new(status));
        script.observe(ObservationRecord::Asked(Asked {
            id: second,
            at: second * 1_000 * MS,
            until: second * 1_000 * MS,
            purpose: Purpose::Watchdog,
            round: 0,
            member: "m1".into(),
            user: None,
            request: Request::Maintenance(MaintenanceRequest::Status),
            outcome: Outcome::Ok { response },
        }));
    }
    script.step("pause", "m1", [1_000, 1_001]);
    script.step("resume", "m1", [3_500, 3_501]);
    assert_eq!(script.value("elections"), Some(3.0));
    assert_eq!(script.value("elections during step 2 (resume)"), Some(1.0));
    assert_eq!(script.value("leader_changes"), Some(1.0));
    assert_eq!(
        script.value("leader_changes during step 2 (resume)"),
        Some(0.0)
    );
    assert_eq!(Script::new().value("elections"), None);
}

#[test]
fn exits_are_timed_unless_a_fault_decides_them() {
    let mut script = Script::new();
    let killed = ProcessEventKind::Signalled { signal: 9 };
    let cause = |how, by: &str| Cause {
        at: 1_000 * MS,
        how,
        by: by.into(),
    };
    let terminate = || cause(How::Stopped, "terminate");
    for (member, at, event, causes) in [
        (
            "m1",
            1_250,
            ProcessEventKind::Exited { code: 0 },
            vec![terminate()],
        ),
        ("m2", 9_000, killed, vec![terminate()]),
        (
            "m6",
            8_000,
            ProcessEventKind::Exited { code: 2 },
            vec![
                terminate(),
                Cause {
                    at: 7_990 * MS,
                    ..terminate()
                },
            ],
        ),
        (
            "m3",
            2_000,
            killed,
            vec![terminate(), cause(How::Killed, "kill")],
        ),
    ] {
        script.observe(ObservationRecord::Process(ProcessEvent {
            at: at * MS,
            member: member.into(),
            pid: 1,
            event,
            planned: true,
            causes,
            last_lines: Vec::new(),
        }));
    }
    for (member, obstacle) in [("m4", None), ("m5", Some(ExitObstacle::Paused))] {
        script.observe(ObservationRecord::NoExit(NoExit {
            at: 7_000 * MS,
            member: member.into(),
            removed_at: 2_000 * MS,
            obstacle,
        }));
    }
    let times = [1, 2, 3, 4, 5].map(|number| script.value(&format!("exit_time of m{number}")));
    assert_eq!(times, [Some(0.25), Some(8.0), None, Some(5.0), None]);
    assert_eq!(script.value("exit_time"), Some(8.0));
    assert_eq!(script.value("exit_time of m6"), Some(7.0));
    assert_eq!(script.value("forced_exits"), Some(3.0));
}

#[test]
fn require_leader_watches_end_or_stay_open() {
    let mut script = Script::new();
    let no_leader = || error(14, "etcdserver: no leader", ErrorOrigin::Server);
    let closed = || Outcome::Ok {
        response: Response::WatchEnd {
            messages: 1,
            meanwhile: Default::default(),
        },
    };
    script.write("m3", [9_900, 9_910]);
    for (member, require_leader, until, outcome) in [
        ("m1", true, 2_500, no_leader()),
        ("m1", false, 9_950, closed()),
        ("m2", true, 9_950, closed()),
    ] {
        let request = Request::Watch(WatchRequest {
            require_leader,
            ..WatchRequest::default()
        });
        let id = script.request(member, [10, until], request, outcome);
        let history = &mut script.0.history.list;
        let (at, response) = (20 * MS, WatchResponse::default());
        history.insert(
            history.len() - 1,
            Record::Watch(WatchDelivery { id, at, response }),
        );
    }
    script.step("cut", "m1", [1_000, 1_010]);
    script.step("cut", "m2", [4_000, 4_010]);
    for (label, value) in [
        ("leader_watches_ended", Some(1.0)),
        ("leader_watches_open of m1 during step 1 (cut)", Some(0.0)),
        ("leader_watch_end_time during step 1 (cut)", Some(1.5)),
        ("leader_watches_open of m2 during step 2 (cut)", Some(1.0)),
        ("leader_watch_end_time of m2 during step 2 (cut)", Some(6.0)),
        ("leader_watches_ended of m3", None),
    ] {
        assert_eq!(script.value(label), value, "{label}");
    }
}

#[test]
fn health_during_a_step_counts_probes_after_it_took_effect() {
    let mut script = Script::new();
    for (at, status) in [
        (1_050, Some(200)),
        (2_000, Some(503)),
        (3_000, None),
        (4_990, Some(200)),
    ] {
        script.observe(ObservationRecord::Health(HealthProbe {
            at: at * MS,
            until: (at + 20) * MS,
            member: "m1".into(),
            path: "/readyz".into(),
            status,
        }));
    }
    script.step("alarm_raise", "m1", [1_000, 1_100]);
    script.step("alarm_clear", "m1", [5_000, 5_005]);
    assert_eq!(script.value("readyz_ok"), Some(0.5));
    assert_eq!(
        script.value("readyz_ok of m1 during step 1 (alarm_raise)"),
        Some(0.0)
    );
    assert_eq!(script.value("health_ok"), None);
}

#[test]
fn health_counts_timeouts_while_a_step_runs_and_at_the_edge_of_its_window() {
    let mut script = Script::new();
    for (at, until, status) in [
        (900, 2_900, None),
        (3_400, 3_410, Some(200)),
        (3_900, 5_900, None),
        (6_400, 6_410, Some(200)),
    ] {
        script.observe(ObservationRecord::Health(HealthProbe {
            at: at * MS,
            until: until * MS,
            member: "m1".into(),
            path: "/livez".into(),
            status,
        }));
    }
    script.step("defragment", "m1", [1_000, 5_500]);
    script.step("compact", "", [5_500, 5_600]);
    assert_eq!(
        script.value("livez_ok during step 1 (defragment)"),
        Some(1.0 / 3.0)
    );
    assert_eq!(script.value("livez_ok during step 2 (compact)"), Some(1.0));
}

#[test]
fn growth_needs_both_samples() {
    let mut script = Script::new();
    script.goroutines("m1", false, Some(90.0));
    script.goroutines("m1", true, Some(80.0));
    script.goroutines("m4", true, Some(120.0));
    assert_eq!(script.value("goroutines"), Some(120.0));
    assert_eq!(script.value("goroutines_growth"), Some(-10.0));
    assert_eq!(script.value("goroutines_growth of m4"), None);
    assert_eq!(script.value("metric:go_goroutines"), Some(200.0));
    assert_eq!(script.value("watchers"), None);
}

#[test]
fn metrics_are_summed_by_family() {
    let text = r#"# HELP sent_total Text with {braces} 7
# TYPE sent_total counter
sent_total{to="a} b"} 2
sent_total{to="c"} 1.5e+01 1700000000
# TYPE fsync_seconds histogram
fsync_seconds_bucket{le="+Inf"} 9
fsync_seconds_sum 0.3
fsync_seconds_count 9
# TYPE gc_seconds summary
gc_seconds{quantile="0.5"} NaN
gc_seconds_count 4
open_count 3
broken NaN
<html>not found</html>
"#;
    let expected = [
        ("fsync_seconds", 9.0),
        ("gc_seconds", 4.0),
        ("open_count", 3.0),
        ("sent_total", 17.0),
    ];
    let expected = expected.map(|(name, value)| (name.to_owned(), value));
    assert_eq!(parse_metrics(text), expected.into());
}

#[test]
fn each_kind_of_call_is_measured_in_the_step_in_which_it_was_sent() {
    let mut script = Script::new();
    script.step("compact", "", [5_000, 6_000]);
    for at in 0..10 {
        script.write("m1", [at, at + 2]);
        script.write("m1", [5_000 + at, 5_040 + at]);
        let renewal = Request::LeaseKeepAlive { id: 1 };
        script.request("m1", [4_900 + at, 5_900 + at], renewal, timeout());
    }
    for (label, value) in [
        ("call_latency_p50:put", Some(0.002)),
        ("call_latency_p50:put during step 1 (compact)", Some(0.04)),
        ("call_latency_p90:put", None),
        ("call_error_ratio:put", Some(0.0)),
        ("call_latency_p50:lease_keep_alive", Some(1.0)),
        ("call_error_ratio:lease_keep_alive", Some(1.0)),
        (
            "call_error_ratio:lease_keep_alive during step 1 (compact)",
            None,
        ),
    ] {
        assert_eq!(script.value(label), value, "{label}");
    }
}

#[test]
fn held_resources_need_both_samples_of_a_step() {
    let mut script = Script::new();
    script.step("unhelpful_clients", "m1", [1_000, 2_000]);
    script.step("unhelpful_clients", "m1", [3_000, 4_000]);
    for (at, files) in [(1_001, 20), (1_999, 50), (3_001, 25), (11_000, 21)] {
        script.observe(ObservationRecord::Resources(ResourceSample {
            at: at * MS,
            member: "m1".into(),
            at_rest: at > 10_000,
            open_files: Some(files),
            ..ResourceSample::default()
        }));
    }
    let held = |step| {
        script.value(&format!(
            "held_connections during step {step} (unhelpful_clients)"
        ))
    };
    assert_eq!((held(1), held(2)), (Some(30.0), None));
    assert_eq!(script.value("open_files_growth"), None);
}
