//! Measurements and limits on real clusters.

use serde_json::Value;

use crate::support::{Gauntlet, dir_of, text};

/// Runs a short scenario with this text appended, and returns its `--json` line and exit code.
fn run(gauntlet: &Gauntlet, store: &str, rest: &str) -> (Value, i32) {
    let scenario = format!(
        "name = \"s\"\ntitle = \"S\"\n[traffic]\nprofile = \"writes\"\ntime = \"1 s\"\nclients = 1\nrate = 20\n\
         request_timeout = \"10 s\"\n[cluster]\nmembers = 1\n{rest}"
    );
    std::fs::write(gauntlet.out.path().join("s.toml"), scenario).unwrap();
    let (mut lines, code) = gauntlet.run(&["./s.toml", "--store", store, "--seed", "1"]);
    (lines.remove(0), code)
}

/// The value of a measurement for the whole cluster and run.
fn value(line: &Value, name: &str) -> Option<f64> {
    let mut list = line["measurements"].as_array()?.iter();
    let found = list.find(|entry| {
        entry["name"] == name && entry["member"].is_null() && entry["step"].is_null()
    });
    found?["value"].as_f64()
}

#[test]
fn limits_are_checked_in_the_run_and_again_from_its_directory() {
    let gauntlet = Gauntlet::new();
    let rest = r#"
        [[step]]
        do = "terminate"
        after = "300 ms"
        target = "m1"
        [[step]]
        do = "restart"
        target = "m1"
        [[limit]]
        log = "level"
        max = 0
        why = "the store is <silent>"
        [[limit]]
        measure = "goroutines"
        max = 100
        [[limit]]
        measure = "open_files"
        min = 3
    "#;
    let (line, code) = run(&gauntlet, "embedded", rest);
    assert_eq!((code, &line["broken"]), (1, &["limits"].into()), "{line}");
    assert_eq!(value(&line, "forced_exits"), Some(0.0));
    for name in ["exit_time", "memory", "db_size", "data_files"] {
        assert!(
            value(&line, name).is_some_and(|value| value > 0.0),
            "{name}: {line}"
        );
    }
    assert_eq!(value(&line, "goroutines"), None);
    let dir = dir_of(&line);
    assert!(text(&dir.join("verdict.json")).contains("goroutines of m1 was not measured"));
    let page = text(&dir.join("report.html"));
    for part in [
        "Latency and throughput",
        "<title>terminate m1</title>",
        "is &lt;silent&gt;",
    ] {
        assert!(page.contains(part), "{part}");
    }

    std::fs::remove_dir_all(dir.join("members")).unwrap();
    std::fs::remove_file(dir.join("measurements.json")).unwrap();
    let checked = gauntlet.call(&["check", "runs/latest", "--json"]);
    assert_eq!(checked.status.code(), Some(1));
    let checked: Value = serde_json::from_slice(&checked.stdout).unwrap();
    for name in ["exit_time", "memory", "throughput"] {
        let (first, again) = (value(&line, name).unwrap(), value(&checked, name).unwrap());
        assert!((first - again).abs() < 1e-9, "{name}");
    }
}

#[test]
fn a_pass_names_the_limits_and_expectations_that_were_not_checked() {
    let rest = r#"
        [[step]]
        do = "request"
        target = "m1"
        send = ["get"]
        since = ["3.99.0"]
        [[limit]]
        measure = "open_files"
        max = 1
        releases = "3.99"
    "#;
    let (line, code) = run(&Gauntlet::new(), "embedded", rest);
    let expected = "Not checked: 1 limit (only for other releases or stores); 1 expectation (only for etcd 3.99.0 and later)";
    assert!(code == 0 && line.to_string().contains(expected), "{line}");
}

#[test]
#[ignore = "needs etcd 3.6.17"]
fn etcd_is_measured_over_tls() {
    let gauntlet = Gauntlet::new();
    let rest = r#"
        tls = true
        [[traffic.watchers]]
        start = "now"
        [[limit]]
        measure = "watchers"
        max = 0
        [[limit]]
        measure = "goroutines_growth"
        max = 100
    "#;
    let (line, code) = run(&gauntlet, "etcd@3.6.17", rest);
    assert_eq!(code, 0, "{line}");
    assert_eq!(value(&line, "http_status:/readyz"), Some(200.0));
    assert_eq!(value(&line, "wal_files"), Some(1.0));
}

#[test]
#[ignore = "needs etcd 3.6.17"]
fn a_health_probe_that_is_in_flight_when_traffic_ends_counts() {
    let rest = r#"
        [[step]]
        do = "pause"
        after = "300 ms"
        target = "m1"
        [[step]]
        do = "sleep"
        after = "1500 ms"
        [[limit]]
        measure = "health_ok"
        min = "100 %"
    "#;
    let (line, code) = run(&Gauntlet::new(), "etcd@3.6.17", rest);
    let share = value(&line, "health_ok");
    assert!(
        code != 0 && share.is_some_and(|share| share < 1.0),
        "{line}"
    );
}

#[test]
#[ignore = "needs etcd 3.6.17"]
fn an_absent_metric_violates_no_maximum() {
    let rest = r#"
        [[step]]
        do = "expect"
        target = "m1"
        metric = "etcd_network_peer_sent_failures_total"
        max = 0
        within = "100 ms"
    "#;
    let (line, code) = run(&Gauntlet::new(), "etcd@3.6.17", rest);
    assert!(
        code == 2 && line.to_string().contains("no such metric"),
        "{line}"
    );
}

#[test]
fn a_pass_says_that_a_violation_was_expected() {
    let output = Gauntlet::new().call(&["run", "steady", "--for=300ms", "--expect=violated:watch"]);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{printed}");
    assert!(
        printed.contains("does not meet --expect violated:watch."),
        "{printed}"
    );
}

#[test]
#[ignore = "needs a minute"]
fn a_store_that_freezes_ends_a_long_run_with_a_verdict() {
    let gauntlet = Gauntlet::new();
    // The member's working directory is `members/m1` in the run directory.
    let script = format!(
        "(until grep -q '\"scheduler\"' ../../observations.jsonl; do sleep 0.1; done; kill -STOP $$) &\n\
         exec '{}' store --name m1 --data-dir \"$1\" --listen-client-urls \"$2\" --advertise-client-urls \"$2\" \
         --listen-peer-urls \"$3\" --initial-advertise-peer-urls \"$3\" --initial-cluster \"m1=$3\"\n",
        env!("CARGO_BIN_EXE_gauntlet")
    );
    let path = gauntlet.out.path().join("member.sh");
    std::fs::write(&path, script).unwrap();
    let store = format!(
        "cmd:/bin/sh {} {{data_dir}} {{client_url}} {{peer_url}}",
        path.display()
    );
    let (lines, code) = gauntlet.run(&["steady", "--members=1", "--time=10m", "--store", &store]);
    let line = &lines[0];
    assert_eq!((code, &line["guarantee"]), (3, &"live".into()), "{line}");
    let faults = text(&dir_of(line).join("faults.jsonl"));
    assert!(faults.contains("traffic was stopped early"), "{faults}");
}

#[test]
#[ignore = "needs etcd 3.5.16"]
fn unhelpful_clients_are_measured_and_violate_nothing() {
    let rest = r#"
        tls = true
        [[step]]
        do = "unhelpful_clients"
        target = "m1"
        kinds = ["silent", "half_handshake", "half_request", "watch", "lock"]
    "#;
    let (line, code) = run(&Gauntlet::new(), "etcd@3.5.16", rest);
    assert_eq!(code, 0, "{line}");
    for name in ["held_connections", "held_goroutines", "held_watchers"] {
        let mut list = line["measurements"].as_array().unwrap().iter();
        let held = list.find(|entry| entry["name"] == name).unwrap();
        assert!(held["value"].as_f64().unwrap() >= 20.0, "{held}");
    }
}
