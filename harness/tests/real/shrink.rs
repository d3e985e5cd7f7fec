//! `gauntlet shrink`: its issue page, and the script that needs only etcd, bash and curl.

use std::path::Path;
use std::process::Command;

use checker::verdict::Guarantee;
use scenarios::Overrides;
use scenarios::plan::Plan;

use crate::support::{Gauntlet, TestDir, consecutive_ports, processes_naming, text, write_build};

fn plan_of(scenario: &str) -> Plan {
    let mut plan = scenarios::plan(
        &scenarios::find(scenario).unwrap(),
        1,
        &Overrides::default(),
    )
    .unwrap();
    plan.traffic.clients.truncate(2);
    plan.in_half_the_time()
}

#[test]
#[ignore = "needs etcd 3.5.5 and 3.5.16"]
fn scripts_fail_on_the_faulty_release_and_pass_on_the_fixed_one() {
    let leases = consecutive_ports();
    let port = leases[0].port();
    for (scenario, guarantee) in [
        ("defrag-crash", Guarantee::Linearizable),
        ("auth-member-add", Guarantee::AuthConsistent),
    ] {
        let script =
            hunter::issue::script_of(&plan_of(scenario), &[guarantee, Guarantee::Converges])
                .unwrap();
        for (store, code) in [("etcd@3.5.5", 1), ("etcd@3.5.16", 0)] {
            let dir = TestDir::new();
            let etcd = runner::campaign::resolve(store, &[])
                .unwrap()
                .program
                .binary;
            let output = Command::new("bash")
                .args(["-c", &script])
                .env_clear()
                .env(
                    "PATH",
                    format!("{}:/usr/bin:/bin", etcd.parent().unwrap().display()),
                )
                .env("PORT", port.to_string())
                .env("TMPDIR", dir.path())
                .output()
                .unwrap();
            assert_eq!(
                output.status.code(),
                Some(code),
                "{scenario} on {store}: {output:?}"
            );
            let printed = String::from_utf8_lossy(&output.stdout);
            let (_, last_query) = printed.rsplit_once("Checking that ").expect(&printed);
            let result = if code == 1 {
                "REPRODUCED: "
            } else {
                "Fixed, or not reproduced in this run: every check passed."
            };
            assert!(last_query.contains(result), "{printed}");
            assert!(processes_naming(&format!("m1=http://127.0.0.1:{}", port + 1)).is_empty());
        }
    }
}

/// The request must be rejected only because of the step before it.
const REVOKED_PERMISSION: &str = r#"
name = "revoked"
title = "A nested transaction needs permission"
auth.users.alice = ["k/", "p/"]
cluster = { members = 1, heartbeat = "10 ms", election = "100 ms" }
traffic = { profile = "writes", clients = 1, rate = 50, time = "100 ms", users = ["root"] }
step = [
  { do = "puts", count = 1, prefix = "k/" },
  { do = "revoke_permission", user = "alice", prefix = "p/" },
  { do = "request", target = "m1", user = "alice", call = "KV/Txn", rejected = "permission denied", request.success = [{ requestTxn.success = [{ requestPut = { key = "cC9h", value = "MQ==" } }] }] },
  { do = "sleep", after = "10 ms" },
]
"#;

#[test]
#[ignore = "slow"]
fn a_shrunk_plan_keeps_the_premise_of_its_expectation() {
    let gauntlet = Gauntlet::new();
    let root = gauntlet.out.path();
    std::fs::write(root.join("revoked.toml"), REVOKED_PERMISSION).unwrap();
    write_build(&root.join("faulty/etcd"), "--bug=CVE-2026-33343");
    let (runs, _) = gauntlet.run(&["revoked.toml", "--store=faulty/etcd"]);
    let dir = runs[0]["dir"].as_str().unwrap();
    for (against, passes_on, steps) in [
        ("embedded", Some("embedded"), "revoke_permission, request;"),
        ("faulty/etcd", None, "puts, revoke_permission, request;"),
    ] {
        let output = gauntlet.call(&[
            "shrink",
            dir,
            "--store=faulty/etcd",
            "--against",
            against,
            "--jobs=1",
            "--json",
        ]);
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        let result: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        assert!(
            result["smallest"]["plan"]
                .as_str()
                .unwrap()
                .starts_with(steps),
            "{result}"
        );
        assert_eq!(result["passes_on"].as_str(), passes_on);
        assert_eq!(result["controls"][0]["plan"], "with all steps");
        let shrunk = result["dir"].as_str().unwrap();
        let output = gauntlet.call(&[
            "reproduce",
            shrunk,
            "--store=embedded",
            "--runs=1",
            "--json",
        ]);
        let rerun: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(rerun["passed"], 1, "{rerun}");
    }
}

#[test]
fn the_time_limit_stops_a_run_of_a_liveness_failure() {
    assert_no_run_finishes("--for=1s", |plan| plan.traffic.time_ms = 3_600_000);
}

#[test]
#[ignore = "needs ptrace"]
fn the_time_limit_stops_the_restarts_from_crash_states() {
    assert_no_run_finishes("--for=20s", |plan| {
        plan.traffic.time_ms = 3_000;
        plan.cluster.crash_states = 20_000;
    });
}

/// Shrinks a liveness failure whose plan `lengthen` has made much longer than the time limit.
fn assert_no_run_finishes(limit: &str, lengthen: fn(&mut Plan)) {
    let gauntlet = Gauntlet::new();
    let (runs, _) = gauntlet.run(&["steady", "--store=embedded", "--members=1", "--time=1s"]);
    let dir = runs[0]["dir"].as_str().unwrap();
    let [plan_file, verdict_file] =
        ["plan.toml", "verdict.json"].map(|name| Path::new(dir).join(name));
    let mut plan = Plan::from_toml("plan.toml", &text(&plan_file)).unwrap();
    lengthen(&mut plan);
    std::fs::write(plan_file, plan.to_toml()).unwrap();
    let mut verdict: serde_json::Value = serde_json::from_str(&text(&verdict_file)).unwrap();
    verdict["verdict"] = "inconclusive".into();
    verdict["exit"] = 3.into();
    let mut checks = verdict["checks"].as_array_mut().unwrap().iter_mut();
    checks.find(|check| check["guarantee"] == "live").unwrap()["verdict"] = "violated".into();
    std::fs::write(verdict_file, verdict.to_string()).unwrap();

    let output = gauntlet.call(&["shrink", dir, limit, "--jobs=1", "--json"]);
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("violated (live)"));
    let result: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(result["original"]["runs"], 0);
}
