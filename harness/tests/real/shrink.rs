//! `gauntlet shrink`: its issue page, and the script that needs only etcd, bash and curl.

use std::path::Path;
use std::process::Command;

use checker::verdict::Guarantee;
use scenarios::Overrides;
use scenarios::plan::Plan;

use crate::support::{Gauntlet, consecutive_ports, processes_naming, text};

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
            let dir = tempfile::tempdir().unwrap();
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
                "Not reproduced."
            };
            assert!(last_query.contains(result), "{printed}");
            assert!(processes_naming(&format!("m1=http://127.0.0.1:{}", port + 1)).is_empty());
        }
    }
}

/// The plan would run for an hour.
#[test]
fn the_time_limit_stops_a_run_of_a_liveness_failure() {
    let gauntlet = Gauntlet::new();
    let (runs, _) = gauntlet.run(&["steady", "--store=embedded", "--members=1", "--time=1s"]);
    let dir = runs[0]["dir"].as_str().unwrap();
    let [plan_file, verdict_file] =
        ["plan.toml", "verdict.json"].map(|name| Path::new(dir).join(name));
    let mut plan = Plan::from_toml("plan.toml", &text(&plan_file)).unwrap();
    plan.traffic.time_ms = 3_600_000;
    std::fs::write(plan_file, plan.to_toml()).unwrap();
    let mut verdict: serde_json::Value = serde_json::from_str(&text(&verdict_file)).unwrap();
    verdict["verdict"] = "inconclusive".into();
    verdict["exit"] = 3.into();
    let mut checks = verdict["checks"].as_array_mut().unwrap().iter_mut();
    checks.find(|check| check["guarantee"] == "live").unwrap()["verdict"] = "violated".into();
    std::fs::write(verdict_file, verdict.to_string()).unwrap();

    let output = gauntlet.call(&["shrink", dir, "--for=1s", "--jobs=1", "--json"]);
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("violated (live)"));
    let result: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(result["original"]["runs"], 0);
}
