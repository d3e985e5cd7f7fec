//! `gauntlet shrink`: its issue page, and the script that needs only etcd, bash and curl.

use std::path::Path;
use std::process::Command;

use checker::verdict::{Guarantee, Verdict};
use scenarios::Overrides;
use scenarios::plan::Plan;

use crate::reproduce::shell;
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
        let script = search::hunter::issue::script_of(
            &plan_of(scenario),
            &[guarantee, Guarantee::Converges],
        )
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

/// With both planted bugs, a run's headline is the diverged member, and every run has wrong previous values too.
const TWO_BUGS: &str = r#"
name = "two-bugs"
title = "A defragmentation and a kill, under concurrent puts"
cluster = { heartbeat = "100 ms", election = "1 s", flags = ["--backend-batch-interval=60s"] }
traffic = { profile = "writes", time = "100 ms", clients = 8, keys = 1, rate = 50, request_timeout = "30 s", weights.put = 1000 }
step = [
  { do = "puts", when = { revision = 100, within = "2 min" }, count = 5, prefix = "p/" },
  { do = "defragment", target = "m1" },
  { do = "kill", target = "m1" },
  { do = "restart", target = "m1" },
]
"#;

#[test]
#[ignore = "needs processor time: shrinking has a time limit"]
fn a_page_and_its_command_are_about_the_headline_alone() {
    let dir = TestDir::new();
    let dir = dir.path();
    std::fs::write(dir.join("two.toml"), TWO_BUGS).unwrap();
    write_build(&dir.join("both/etcd"), "--bug=prev-kv --bug=14685");
    write_build(&dir.join("one/etcd"), "--bug=prev-kv");
    let log = shell(dir, "gauntlet run two.toml --store both/etcd --seed 1", 1);
    assert!(log.contains("m1 has different data"), "{log}");
    assert!(text(&dir.join("runs/latest/verdict.json")).contains(r#""what": "previous""#));

    let log = shell(
        dir,
        "gauntlet shrink runs/latest --store both/etcd --for 40s --out small",
        0,
    );
    assert!(log.find("plan.toml").expect(&log) < log.find("README.md").expect(&log));
    let page = text(&dir.join("small/latest/README.md"));
    for part in [
        "# m1 has different data from m2 and m3, after a defragmentation and a kill\n",
        "`--backend-batch-interval=60s`",
        "efragment `m1`.\n",
    ] {
        assert!(page.contains(part), "{part}\n{page}");
    }
    assert!(!page.contains("previous"), "{page}");
    for source in ["runs/latest", "small/latest/report.html"] {
        let reproduce =
            format!("gauntlet reproduce {source} --store one/etcd --runs 1 --out again");
        shell(dir, &reproduce, 1);
    }
}

#[test]
#[cfg(target_arch = "x86_64")]
#[ignore = "needs ptrace and processor time"]
fn a_bad_crash_state_does_not_count_for_another_headline() {
    let dir = TestDir::new();
    let dir = dir.path();
    std::fs::write(dir.join("mine.toml"), crate::crash_states::DEFRAGMENTS).unwrap();
    shell(
        dir,
        "gauntlet run mine.toml --crash-states=20 --bug 14685 --seed 1",
        1,
    );
    // Every run of the plan has the bad state. Only this one has a wrong watch too, which makes the better headline.
    let mut verdict = runner::judging::read_verdict(&dir.join("runs/latest")).unwrap();
    let mut checks = verdict.checks.iter_mut();
    let watch = checks
        .find(|check| check.guarantee == Guarantee::Watch)
        .unwrap();
    let finding = serde_json::json!({"title": "", "explanation": [], "kind": {"what": "unique"}, "issue": "etcd #14685"});
    watch.verdict = Verdict::Violated;
    watch.findings = vec![serde_json::from_value(finding).unwrap()];
    std::fs::write(
        dir.join("runs/latest/verdict.json"),
        serde_json::to_vec(&verdict).unwrap(),
    )
    .unwrap();

    // The first run has been counted once a second has begun.
    let shrink = "tar -C runs/latest -cf run.tar plan.toml verdict.json
        gauntlet shrink run.tar --for 20m --jobs 1 --out small --json 2> log &
        touch begun
        while kill -0 $! && [ $(sort -u begun | wc -l) -lt 2 ]; do
            ls -d small/.shrink-*/defragments/2* >> begun 2> /dev/null || true
            sleep 0.1
        done
        kill $!
        wait $! || true";
    let result: serde_json::Value = serde_json::from_str(&shell(dir, shrink, 0)).unwrap();
    assert_eq!(result["original"]["reproduced"], 0, "{result}");
    assert_ne!(result["original"]["runs"], 0, "{result}");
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
