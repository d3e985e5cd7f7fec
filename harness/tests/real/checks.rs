//! Checks whose evidence depends on what the harness records, on etcd with a function skipped or held.

use serde_json::Value;

use crate::support::{Gauntlet, dir_of, text};

/// Runs a scenario on etcd 3.6.17. Returns the exit code and the report of one check.
fn run(scenario: &str, guarantee: &str) -> (i32, Value) {
    let gauntlet = Gauntlet::new();
    let header = format!("name = \"own\"\ntitle = \"A test\"\ntests = [\"{guarantee}\"]\n");
    std::fs::write(gauntlet.out.path().join("own.toml"), header + scenario).unwrap();
    let (lines, code) = gauntlet.run(&["own.toml", "--store", "etcd@3.6.17", "--seed", "1"]);
    let dir = gauntlet.out.path().join(dir_of(&lines[0]));
    let verdict: Value = serde_json::from_str(&text(&dir.join("verdict.json"))).unwrap();
    let mut checks = verdict["checks"].as_array().unwrap().iter();
    let check = checks.find(|check| check["guarantee"] == guarantee);
    (code, check.unwrap().clone())
}

/// Traffic ends before any lease is overdue, so only the wait at the end of the run can judge them.
#[test]
#[ignore = "needs etcd 3.6.17 and ptrace"]
fn leases_are_judged_after_traffic_has_ended() {
    let traffic = r#"
        cluster = { members = 1, heartbeat = "50 ms", election = "500 ms" }
        traffic = { profile = "writes", time = "2 s", clients = 1, rate = 50, lease_ttl = "3 s", weights = { lease_grant = 30 } }
    "#;
    let (code, check) = run(traffic, "lease");
    assert_eq!(code, 0, "{check}");
    assert_eq!(check["coverage"]["judged"][1]["what"], "lease expiration");

    let never_queued = r#"
        [[step]]
        do = "arm"
        phase = "setup"
        target = "m1"
        fault = "forgets"
        symbol = "lease.(*LeaseExpiredNotifier).RegisterOrUpdate"
        act = "skip"
        returns = "nothing"
    "#;
    let (code, check) = run(&format!("{traffic}{never_queued}"), "lease");
    assert_eq!(code, 1, "{check}");
    assert_eq!(check["findings"][0]["kind"]["what"], "outlived");
}

#[test]
#[ignore = "needs etcd 3.6.17"]
fn large_preload_is_compared_by_digest() {
    let scenario = r#"
        cluster = { heartbeat = "100 ms", election = "1 s", flags = ["--max-txn-ops=50"] }
        traffic = { profile = "watches", time = "1 s", clients = 1, rate = 20, preload = 1200, preload_bytes = 8000, preload_leases = 60, preload_listers = 1 }
    "#;
    let (code, check) = run(scenario, "durable");
    assert_eq!(code, 0, "{check}");
    assert_eq!(check["coverage"]["judged"][1]["what"], "digested key-value");
}

/// <https://github.com/etcd-io/etcd/issues/22294>
#[test]
#[ignore = "needs etcd 3.6.17 and ptrace"]
fn repeated_cancellations_are_recorded_and_recognized() {
    let scenario = r#"
        cluster = { members = 1 }

        [traffic]
        profile = "writes"
        time = "4 s"
        clients = 1
        rate = 20
        preload = 50
        watchers = [{ each = 24, together = 50, lives = "2 s", start = ["past", "past", "past", "now"], past = 600, of = "key" }]

        [[step]]
        do = "arm"
        target = "m1"
        fault = "backlog"
        symbol = "mvcc.(*watchableStore).syncWatchers"
        act = "hold"
        for = "500 ms"
        times = 0

        [[step]]
        do = "compact"

        [[step]]
        do = "sleep"
        after = "5 s"
    "#;
    let (code, check) = run(scenario, "watch");
    assert_eq!(code, 5, "{check}");
    assert_eq!(check["findings"][0]["issue"], "etcd #22294");
}
