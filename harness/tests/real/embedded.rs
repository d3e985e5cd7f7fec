//! Runs on processes of the embedded store, with and without planted bugs.

use crate::support::{CONTENDED, Gauntlet, dir_of, text, write_build};

#[test]
fn the_embedded_store_is_the_default_and_holds() {
    let gauntlet = Gauntlet::new();
    for scenario in ["steady", "random-kills"] {
        let line = gauntlet.run_sound(&[scenario, "--seed=1"]);
        assert_eq!(
            (&line["store"], &line["verdict"]),
            (&"embedded".into(), &"holds".into())
        );
        let plan = text(&dir_of(&line).join("plan.toml"));
        assert!(plan.contains("kind = \"embedded\""), "{plan}");
        let reported = text(&dir_of(&line).join("witness.txt"));
        assert!(reported.contains("embedded"), "{reported}");
    }
}

/// Runs the built-in scenario of a founding bug, and follows the bug from the cluster to the report.
fn assert_is_caught_and_reported(bug: &str, scenario: &str) {
    let gauntlet = Gauntlet::new();
    let line = gauntlet.run_until_planted(bug, &[scenario]);
    for file in ["verdict.json", "witness.txt", "report.html"] {
        let reported = text(&dir_of(&line).join(file));
        assert!(reported.contains(&format!("#{bug}")), "{file}");
    }
}

#[test]
fn a_crash_during_defragmentation_is_caught_and_reported() {
    assert_is_caught_and_reported("14685", "defrag-crash");
}

#[test]
fn a_member_added_while_auth_is_on_is_caught_and_reported() {
    assert_is_caught_and_reported("14571", "auth-member-add");
}

#[test]
fn a_crash_during_an_addition_with_auth_on_is_caught_and_reported() {
    assert_is_caught_and_reported("14571", "auth-member-crash");
}

#[test]
fn a_learner_is_seen_to_catch_up_while_auth_is_on() {
    let scenario = r#"
name = "learner-with-auth"
title = "A learner joins while auth is on"
cluster.members = 1
auth.users.alice = ["k/"]
traffic = { profile = "auth", time = "100 ms", clients = 1, rate = 20, request_timeout = "30 s" }
step = [
  { do = "member_add", learner = true },
  { do = "wait_caught_up", target = "m2", timeout = "1 min" },
]
"#;
    let gauntlet = Gauntlet::new();
    std::fs::write(gauntlet.out.path().join("learner.toml"), scenario).unwrap();
    let (lines, code) = gauntlet.run(&["learner.toml", "--seed", "1"]);
    assert_eq!(code, 0, "{lines:?}");
}

#[test]
fn planted_bug_is_detected_named_and_reproduced() {
    let gauntlet = Gauntlet::new();
    std::fs::write(gauntlet.out.path().join("contended.toml"), CONTENDED).unwrap();
    let (lines, code) = gauntlet.run(&["contended.toml", "--bug", "prev-kv", "--seed", "1"]);
    assert_eq!(code, 1, "{lines:?}");
    let broken = lines[0]["broken"].as_array().unwrap();
    assert!(broken.contains(&"linearizable".into()), "{broken:?}");
    let dir = dir_of(&lines[0]);
    for file in ["verdict.json", "witness.txt", "report.html", "plan.toml"] {
        let reported = text(&dir.join(file));
        assert!(reported.contains("prev-kv"), "{file} does not name the bug");
    }
    let dir = dir.display().to_string();
    let judged = gauntlet.call(&["check", &dir]);
    assert_eq!(judged.status.code(), Some(1));
    let again = gauntlet.call(&["reproduce", &dir]);
    let printed = String::from_utf8_lossy(&again.stdout).into_owned();
    assert_eq!(again.status.code(), Some(0), "{printed}");
}

#[test]
#[ignore = "needs etcd releases"]
fn a_planted_bug_is_kept_for_a_wrapper_but_not_for_bisect() {
    let gauntlet = Gauntlet::new();
    std::fs::write(gauntlet.out.path().join("contended.toml"), CONTENDED).unwrap();
    let (lines, code) = gauntlet.run(&["contended.toml", "--bug", "prev-kv", "--seed", "1"]);
    assert_eq!(code, 1, "{lines:?}");
    let dir = dir_of(&lines[0]).display().to_string();

    write_build(&gauntlet.out.path().join("wrapper"), "");
    let wrapped = gauntlet.call(&["reproduce", &dir, "--store=./wrapper"]);
    assert_eq!(wrapped.status.code(), Some(0), "{wrapped:?}");

    let bisected = gauntlet.call(&[
        "bisect",
        &dir,
        "--from=3.5.0",
        "--to=3.5.1",
        "--runs=1",
        "--json",
    ]);
    let result: serde_json::Value = serde_json::from_slice(&bisected.stdout).unwrap();
    for end in 0..2 {
        assert_eq!(
            result["releases"][end]["runs"][0]["verdict"], "holds",
            "{result}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn expect_succeeds_only_for_the_verdict_of_the_run() {
    let gauntlet = Gauntlet::new();
    std::fs::write(gauntlet.out.path().join("contended.toml"), CONTENDED).unwrap();
    let planted = &["--bug=prev-kv"][..];
    for (bug, expected, exit) in [
        (&[][..], "holds", 0),
        (&[], "violated", 1),
        (planted, "holds", 1),
        (planted, "violated", 0),
        (planted, "violated:linearizable", 0),
        (planted, "violated:quota", 1),
    ] {
        let args = [&["contended.toml", "--seed=1", "--expect", expected], bug].concat();
        let (lines, code) = gauntlet.run(&args);
        assert_eq!(code, exit, "{args:?}: {lines:?}");
    }
}

#[test]
fn other_commands_describe_a_pass_with_a_planted_bug_truthfully() {
    let gauntlet = Gauntlet::new();
    let line = gauntlet.run_sound(&[
        "steady",
        "--bug=14685",
        "--keep-data",
        "--time=500ms",
        "--seed=1",
    ]);
    let dir = dir_of(&line);
    let call = |args: &[&str], code, expected| {
        let output = gauntlet.call(args);
        let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.code(), Some(code), "{args:?}: {printed}");
        assert!(printed.contains(expected), "{args:?}: {printed}");
    };
    let run = dir.to_str().unwrap();
    call(
        &["check", run],
        0,
        "Planted, but not reproduced: etcd #14685",
    );
    call(&["check", run, "-v"], 0, "checking the history");
    let data = format!("{run}/members/m1/data");
    call(&["inspect", &data], 64, "embedded store");

    let path = dir.join("verdict.json");
    let mut verdict: serde_json::Value = serde_json::from_str(&text(&path)).unwrap();
    verdict["verdict"] = "inconclusive".into();
    std::fs::write(path, verdict.to_string()).unwrap();
    call(&["report", run], 0, "the records now give another (holds)");
}

/// A thread is held at a failpoint, and the member is killed meanwhile.
#[test]
#[ignore = "slow"]
fn a_fault_at_a_failpoint_is_hit() {
    let gauntlet = Gauntlet::new();
    let line = gauntlet.run_until_planted("13766", &["apply-crash"]);
    let faults = text(&dir_of(&line).join("faults.jsonl"));
    assert!(faults.contains("held at put: hit"), "{faults}");
}

const SLOW_START: &str = r#"
name = "slow-start"
title = "The first request times out"
cluster.members = 1
step = [
    { do = "clients_pause", phase = "setup" },
    { do = "gofail", target = "m1", failpoint = "applyBeforeData", terms = "1*sleep(500)" },
    { do = "clients_resume" },
]
[traffic]
profile = "writes"
time = "1 ms"
clients = 1
request_timeout = "300 ms"
weights.put = 1000
"#;

#[test]
fn traffic_lasts_until_a_request_succeeds() {
    let gauntlet = Gauntlet::new();
    std::fs::write(gauntlet.out.path().join("slow-start.toml"), SLOW_START).unwrap();
    let (lines, code) = gauntlet.run(&["slow-start.toml", "--seed", "1"]);
    assert_eq!(code, 0, "{lines:?}");
}

const TOO_LATE: &str = r#"
name = "too-late"
title = "A step waits for an event that never comes"
[traffic]
time = "1 s"
[[step]]
do = "kill"
target = "m1"
when = { revision = 1000000000, within = "100 ms" }
"#;

#[test]
fn run_is_inconclusive_if_a_step_trigger_times_out() {
    let gauntlet = Gauntlet::new();
    std::fs::write(gauntlet.out.path().join("too-late.toml"), TOO_LATE).unwrap();
    let (lines, code) = gauntlet.run(&["./too-late.toml", "--seed", "1"]);
    assert_eq!(code, 2, "{lines:?}");
    let witness = text(&dir_of(&lines[0]).join("witness.txt"));
    let words: Vec<_> = witness.split_whitespace().collect();
    let words = words.join(" ");
    assert!(words.contains("did not occur within 100 ms"), "{witness}");
}

/// The first step swaps m1's binary, so the symbol cannot be validated before the run.
const UNARMED: &str = r#"
name = "unarmed"
title = "A fault at a function that is not there"
[traffic]
time = "60 s"
[[step]]
do = "swap"
target = "m1"
store = "etcd@3.5.16"
[[step]]
do = "arm"
target = "m1"
fault = "nowhere"
symbol = "nowhere"
act = "kill"
[[step]]
do = "restart"
target = "m1"
when = { hit = "nowhere", within = "60 s" }
"#;

#[test]
#[ignore = "needs etcd releases"]
fn fault_that_cannot_be_armed_aborts_the_run() {
    let gauntlet = Gauntlet::new();
    std::fs::write(gauntlet.out.path().join("unarmed.toml"), UNARMED).unwrap();
    let (lines, code) = gauntlet.run(&["./unarmed.toml", "--store", "etcd@3.5.16"]);
    assert_eq!((code, &lines[0]["faults_failed"]), (2, &1.into()));
    let reported = text(&dir_of(&lines[0]).join("witness.txt"));
    assert!(reported.contains("no function"), "{reported}");
    let took = lines[0]["time_to_verdict_ms"].as_u64().unwrap();
    assert!(took < 60_000, "{took} ms, though nothing can come of it");
}

#[test]
fn unknown_bug_is_rejected_with_the_list_of_valid_bugs() {
    let gauntlet = Gauntlet::new();
    let refused = gauntlet.call(&["run", "steady", "--bug", "1"]);
    assert_eq!(refused.status.code(), Some(64));
    let printed = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(printed.contains("allowed: 14685, 14571"), "{printed}");
    let listed = gauntlet.call(&["list", "--bugs"]);
    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    for part in [
        "etcd #14685\n",
        "reproduced by defrag-crash",
        "--bug 14685: in the embedded store, and in 3.5.6 until 3.6.0",
    ] {
        assert!(listed.contains(part), "{part}: {listed}");
    }
}

/// The self-test requires a scenario to detect its planted bug, and to hold without it.
#[test]
#[ignore = "slow"]
fn selftest_detects_a_planted_bug_and_passes_a_healthy_store() {
    let gauntlet = Gauntlet::new();
    let caught = gauntlet.call(&["selftest", "--quick", "--bug", "prev-kv", "--json"]);
    let printed = String::from_utf8_lossy(&caught.stdout).into_owned();
    assert_eq!(caught.status.code(), Some(0), "{printed}");
    let row: serde_json::Value = serde_json::from_str(printed.trim()).unwrap();
    assert_eq!(
        (&row["bug"], &row["result"]),
        (&"prev-kv".into(), &"ok".into())
    );
    let args = [
        "selftest",
        "--quick",
        "--healthy-only",
        "--scenario",
        "steady",
    ];
    let sound = gauntlet.call(&args);
    assert_eq!(sound.status.code(), Some(0));
    let reported = text(&gauntlet.out.path().join("runs/selftest.json"));
    assert!(reported.contains("\"sound\""), "{reported}");
}

#[test]
fn a_listed_scenario_can_be_saved_and_planned_without_a_run() {
    let gauntlet = Gauntlet::new();
    let listed = String::from_utf8(gauntlet.call(&["list", "--json"]).stdout).unwrap();
    let first: serde_json::Value = serde_json::from_str(listed.lines().next().unwrap()).unwrap();
    let file = gauntlet
        .call(&["list", first["name"].as_str().unwrap()])
        .stdout;
    std::fs::write(gauntlet.out.path().join("mine.toml"), file).unwrap();
    let (plans, code) = gauntlet.run(&["mine.toml", "--dry-run", "--set=traffic.time=2m"]);
    assert_eq!(code, 0);
    assert_eq!(plans[0]["scenario"], first["name"]);
    assert_eq!(plans[0]["traffic"]["time_ms"], 120_000);
    assert_eq!(
        gauntlet.run(&["accounts", "--dry-run", "--without=auth"]).1,
        4
    );
    assert!(!gauntlet.out.path().join("runs").exists());
}

#[test]
#[ignore = "slow"]
fn parallel_runs_use_each_seed_once_and_report_a_skip_once() {
    let args = "accounts steady --without=auth --members=1 --time=1s --seed=5 --runs=3 --jobs=2";
    let (lines, _) = Gauntlet::new().run(&Vec::from_iter(args.split(' ')));
    let (ran, skipped): (Vec<_>, Vec<_>) =
        lines.iter().partition(|line| line["scenario"] == "steady");
    let mut seeds = Vec::from_iter(ran.iter().filter_map(|line| line["seed"].as_str()));
    seeds.sort_unstable();
    assert_eq!((seeds, skipped.len()), (vec!["5", "6", "7"], 1));
}
