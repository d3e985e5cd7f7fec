//! Faults at functions and system calls of stock binaries, and known bugs put back into fixed ones.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::{Gauntlet, TestDir, dir_of, processes_naming, text};

/// Runs a scenario on etcd 3.5.16, and asserts that its run has this exit code and verdict.
fn comes_to(scenario: &Path, code: i32, verdict: &str) -> serde_json::Value {
    let args = [
        scenario.to_str().unwrap(),
        "--store=etcd@3.5.16",
        "--seed=1",
    ];
    let gauntlet = Gauntlet::new();
    let (mut lines, actual) = gauntlet.run(&args);
    assert_eq!((actual, &lines[0]["verdict"]), (code, &verdict.into()));
    lines.remove(0)
}

/// Runs a scenario on a sound store, and counts the completed fault records of an action.
fn count_records(scenario: &str, store: &str, seed: u64, action: &str) -> usize {
    let gauntlet = Gauntlet::new();
    let line = gauntlet.run_sound(&[scenario, "--store", store, "--seed", &seed.to_string()]);
    let faults = text(&dir_of(&line).join("faults.jsonl"));
    let records = faults
        .lines()
        .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    records
        .filter(|record| record["action"] == action && record["phase"] == "end")
        .count()
}

/// Seeds of a scenario that together have each of its stages. A thorough run has all seeds up to `period`.
fn seeds_with_every_stage(scenario: &str, period: u64) -> Vec<u64> {
    let scenario = scenarios::find(scenario).unwrap();
    let mut covered = BTreeSet::new();
    let mut seeds = Vec::new();
    // In auth-member-crash, the last seeds have the stages that only the first addition has.
    for seed in (0..period).rev() {
        let plan = scenarios::plan(&scenario, seed, &scenarios::Overrides::default()).unwrap();
        let before = covered.len();
        covered.extend(plan.stages().iter().map(|stage| stage.name));
        if covered.len() > before || testkit::is_thorough() {
            seeds.push(seed);
        }
    }
    seeds
}

#[test]
#[ignore = "needs etcd releases"]
fn every_stage_is_hit_and_survived() {
    for (scenario, period) in [("defrag-crash", 2), ("auth-member-crash", 6)] {
        for seed in seeds_with_every_stage(scenario, period) {
            for store in ["embedded", "etcd@3.7.4"] {
                assert_eq!(
                    count_records(scenario, store, seed, "hit"),
                    2,
                    "{scenario} on {store}, seed {seed}"
                );
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_store_that_cannot_be_armed_is_killed_all_the_same() {
    let binary = env!("CARGO_BIN_EXE_gauntlet");
    let store = format!("cmd:'{binary}' store {{etcd_flags}}");
    for scenario in ["defrag-crash", "auth-member-crash"] {
        // Two kills stand in for stages, and one is a step of its own.
        assert_eq!(count_records(scenario, &store, 1, "kill"), 3, "{scenario}");
    }
}

fn is_found_only_in_3_5_1(bug: &str, scenario: &str) {
    Gauntlet::new().run_until_known(bug, &[scenario, "--store=etcd@3.5.1"]);
    for store in ["etcd@3.5.16", "etcd@3.4.23"] {
        Gauntlet::new().run_without(bug, &[scenario, "--store", store, "--seed=1"]);
    }
}

/// <https://github.com/etcd-io/etcd/issues/13766>
#[test]
#[ignore = "needs etcd releases"]
fn issue_13766_is_found_in_3_5_1_and_not_in_fixed_releases() {
    is_found_only_in_3_5_1("13766", "apply-crash");
}

/// <https://github.com/etcd-io/etcd/issues/14370>
#[test]
#[ignore = "needs etcd releases"]
fn issue_14370_is_found_in_3_5_1_and_not_in_fixed_releases() {
    is_found_only_in_3_5_1("14370", "wal-crash");
}

/// <https://github.com/etcd-io/etcd/issues/14571>,
/// <https://github.com/etcd-io/etcd/issues/14685>
#[test]
#[ignore = "needs etcd releases"]
fn skipping_a_fix_brings_its_bug_back_and_is_reported_as_planted() {
    for (scenario, store, bug) in [
        ("auth-member-add", "etcd@3.5.16", "14571"),
        ("auth-member-add", "etcd@3.4.23", "14571"),
        ("defrag-crash", "etcd@3.5.16", "14685"),
    ] {
        let gauntlet = Gauntlet::new();
        let (lines, code) =
            gauntlet.run(&[scenario, "--store", store, "--seed", "1", "--bug", bug]);
        assert_eq!(code, 1, "{scenario} on {store}: {lines:?}");
        let dir = dir_of(&lines[0]);
        for file in ["verdict.json", "witness.txt", "report.html", "plan.toml"] {
            let reported = text(&dir.join(file));
            assert!(
                reported.contains(bug),
                "{file} does not name the planted bug"
            );
        }
        assert!(text(&dir.join("witness.txt")).contains("planted"));
    }
}

#[test]
#[ignore = "needs etcd releases"]
fn unplantable_bug_is_rejected_and_an_already_present_bug_is_noted() {
    let gauntlet = Gauntlet::new();
    let refused = gauntlet.call(&["run", "steady", "--store", "etcd@3.4.23", "--bug", "14685"]);
    assert_eq!(refused.status.code(), Some(64));
    let printed = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(printed.contains("cannot be planted in 3.4.23"), "{printed}");
    let args = [
        "run",
        "steady",
        "--store",
        "etcd@3.5.1",
        "--bug",
        "14685",
        "--time",
        "1s",
    ];
    let present = gauntlet.call(&args);
    let printed = String::from_utf8_lossy(&present.stderr).into_owned();
    assert!(printed.contains("already has #14685"), "{printed}");
}

const NEVER_HIT: &str = r#"
name = "never-hit"
title = "A fault at a function that this traffic does not call"
[traffic]
profile = "writes"
time = "1 s"
[[step]]
do = "arm"
target = "m1"
fault = "downgrade"
symbol = "etcdserver.(*EtcdServer).AddMember"
optional = OPTIONAL
act = "kill"
[[step]]
do = "sleep"
after = "300 ms"
"#;

#[test]
#[ignore = "needs etcd releases"]
fn fault_that_is_never_hit_is_inconclusive_unless_optional() {
    for (optional, code, verdict) in [("false", 2, "inconclusive"), ("true", 0, "holds")] {
        let dir = TestDir::new();
        let file = dir.path().join("never-hit.toml");
        std::fs::write(&file, NEVER_HIT.replace("OPTIONAL", optional)).unwrap();
        comes_to(&file, code, verdict);
    }
}

#[test]
#[ignore = "needs etcd releases"]
fn missing_function_is_reported_before_the_run_with_similar_names() {
    let dir = TestDir::new();
    let file = dir.path().join("lacks.toml");
    let lacks = NEVER_HIT
        .replace(
            "etcdserver.(*EtcdServer).AddMember",
            "backend.(*backend).defragment",
        )
        .replace("OPTIONAL", "false");
    std::fs::write(&file, lacks).unwrap();
    let line = comes_to(&file, 4, "skipped");
    let why = line["error"].as_str().unwrap();
    assert!(why.contains("backend.(*backend).defrag"), "{why}");

    let gauntlet = Gauntlet::new();
    let listed = gauntlet.call(&["symbols", "etcd@3.5.16", "backend.(*backend).defragment"]);
    assert_eq!(listed.status.code(), Some(64));
    let printed = String::from_utf8_lossy(&listed.stderr).into_owned();
    assert!(printed.contains("backend.(*backend).defrag"), "{printed}");
}

/// Each round has eight steps of four kinds. Set `ROUNDS=200` for a longer run.
#[test]
#[ignore = "needs root and etcd releases"]
fn after_rounds_of_faults_of_every_kind_the_cluster_is_healthy() {
    let rounds = std::env::var("ROUNDS").unwrap_or_else(|_| "20".into());
    let dir = TestDir::new();
    let file = dir.path().join("rounds.toml");
    let scenario = include_str!("rounds.toml").replace("ROUNDS", &rounds);
    std::fs::write(&file, scenario).unwrap();
    let args = [file.to_str().unwrap(), "--store=etcd@3.5.16", "--seed=1"];
    let line = Gauntlet::new().run_sound(&args);
    assert_eq!(line["faults_failed"], 0, "{line}");
}

const HELD: &str = r#"
name = "held"
title = "A thread is held for a long time"
[cluster]
env = ["GOMAXPROCS=8", "GOGC=off"]
[traffic]
profile = "writes"
time = "60 s"
[[step]]
do = "arm"
target = "m1"
fault = "held"
symbol = "etcdserver.(*applierV3backend).Put"
act = "hold"
for = "50 s"
[[step]]
do = "sleep"
when = { hit = "held" }
after = "50 s"
"#;

/// Starts a run and waits until a thread of m1 is held at a function. Returns the run and the pid
/// of m1's tracer.
fn held(gauntlet: &Gauntlet) -> (Child, u32) {
    std::fs::write(gauntlet.out.path().join("held.toml"), HELD).unwrap();
    let args = [
        "run",
        "./held.toml",
        "--store",
        "etcd@3.5.16",
        "--seed",
        "1",
    ];
    let mut command = gauntlet.command(&args);
    let child = command.stderr(Stdio::piped()).spawn().unwrap();
    let faults = gauntlet.out.path().join("runs/latest/faults.jsonl");
    let start = Instant::now();
    while !std::fs::read_to_string(&faults).is_ok_and(|printed| printed.contains("\"hit\"")) {
        assert!(
            start.elapsed() < Duration::from_secs(60),
            "no thread is held"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
    let tracers = processes_naming(&format!("__trace\0{}\0", child.id()));
    assert_eq!(tracers.len(), 1, "one tracer for the one armed member");
    (child, tracers[0])
}

#[test]
#[ignore = "needs etcd releases"]
fn killed_tracer_is_not_blamed_on_the_store() {
    let gauntlet = Gauntlet::new();
    let (child, tracer) = held(&gauntlet);
    kill(Pid::from_raw(tracer.cast_signed()), Signal::SIGKILL).unwrap();
    let ended = child.wait_with_output().unwrap();
    let printed = String::from_utf8_lossy(&ended.stderr);
    assert_eq!(ended.status.code(), Some(70), "{printed}");
    assert!(printed.contains("the tracer of m1 was killed"), "{printed}");
    let checked = gauntlet.call(&["check", "runs/latest"]);
    let printed = String::from_utf8_lossy(&checked.stdout);
    assert_eq!(checked.status.code(), Some(2), "{printed}");
}

#[test]
#[ignore = "needs etcd releases"]
fn sigkill_of_the_harness_while_a_member_is_held_leaves_no_process() {
    let gauntlet = Gauntlet::new();
    let (mut child, _) = held(&gauntlet);
    let own = child.id().cast_signed();
    let needle = std::fs::canonicalize(gauntlet.out.path()).unwrap();
    let needle = format!("{}/runs", needle.display());
    let members = processes_naming(&needle);
    assert_eq!(members.len(), 3);

    kill(Pid::from_raw(own), Signal::SIGKILL).unwrap();
    child.wait().unwrap();
    let start = Instant::now();
    let left = || {
        let mut left = processes_naming(&needle);
        left.extend(processes_naming(&format!("__trace\0{own}\0")));
        left
    };
    while !left().is_empty() {
        assert!(
            start.elapsed() < Duration::from_secs(30),
            "left: {:?}",
            left()
        );
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Only simulated disks and network namespaces need root.
#[test]
#[ignore = "needs root and etcd releases"]
fn without_root_faults_at_functions_and_system_calls_work() {
    assert!(
        nix::unistd::geteuid().is_root(),
        "changing the user needs root"
    );
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let public = std::os::unix::fs::PermissionsExt::from_mode(0o777);
    std::fs::set_permissions(dir.path(), public).unwrap();
    let binary = dir.path().join("gauntlet");
    std::fs::copy(env!("CARGO_BIN_EXE_gauntlet"), &binary).unwrap();
    let as_nobody = |args: &[&str]| {
        Command::new("setpriv")
            .args(["--reuid=65534", "--regid=65534", "--clear-groups"])
            .arg(&binary)
            .args(args)
            .current_dir(dir.path())
            .env("HOME", dir.path())
            .output()
            .unwrap()
    };
    let output = as_nobody(&["doctor"]);
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    for works in [
        "processes",
        "link cuts",
        "gofail",
        "faults at functions",
        "faults at system calls",
    ] {
        assert!(
            printed.contains(&format!("ok   {works}")),
            "{works}: {printed}"
        );
    }
    for needs_root in ["disks that lose power", "network namespaces"] {
        assert!(
            printed.contains(&format!("OFF  {needs_root}")),
            "{needs_root}: {printed}"
        );
    }

    // A scenario that needs them is skipped, and does not pass.
    let gauntlet = Gauntlet::new();
    let installed = gauntlet.call(&["etcd", "install", "3.5.16"]);
    assert!(installed.status.success());
    let path = gauntlet.call(&["etcd", "path", "3.5.16"]);
    let path = String::from_utf8_lossy(&path.stdout).trim().to_owned();
    std::fs::copy(path, dir.path().join("etcd")).unwrap();
    let output = as_nobody(&["run", "power-loss", "--store", "./etcd", "--runs", "3"]);
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(4), "{printed}");
    assert!(printed.contains("power-loss is skipped"), "{printed}");
}

#[test]
#[ignore = "needs etcd releases"]
fn a_deadlocked_member_leaves_its_stacks_and_data() {
    let gauntlet = Gauntlet::new();
    let scenario = r#"
name = "stuck"
title = "A lock is never released"
cluster = { members = 1 }
traffic = { profile = "writes", time = "1 s", clients = 1 }
[[step]]
do = "arm"
target = "m1"
fault = "lost unlock"
symbol = "backend.(*batchTx).Unlock"
act = "skip"
returns = "nothing"
[[step]]
do = "sleep"
when = { hit = "lost unlock" }
after = "10 ms"
"#;
    std::fs::write(gauntlet.out.path().join("stuck.toml"), scenario).unwrap();
    let (lines, code) = gauntlet.run(&["stuck.toml", "--store", "etcd@3.5.16", "--seed", "1"]);
    assert_eq!(code, 3, "{lines:?}");
    assert_eq!(lines[0]["broken"], serde_json::json!(["live"]));
    let member = gauntlet.out.path().join("runs/latest-violated/members/m1");
    assert!(text(&member.join("stacks")).contains("sync.(*Mutex).Lock"));
    assert!(!text(&member.join("log")).contains("SIGQUIT"));
    assert!(member.join("data/member/snap/db").exists());

    let output = gauntlet.call(&["reproduce", "runs/latest", "--out", "again"]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    let verdict = text(
        &gauntlet
            .out
            .path()
            .join("again/latest-violated/verdict.json"),
    );
    assert!(
        verdict.contains("deadlock of the original run"),
        "{verdict}"
    );
}

#[test]
#[ignore = "needs etcd releases"]
fn delays_outlast_a_restart_and_do_not_pass_without_a_hold() {
    let gauntlet = Gauntlet::new();
    let run = |function: &str, within: &str| {
        let scenario = format!(
            "name = 'delayed'\ntitle = 'Delays'\ncluster.members = 1\ntraffic.time = '200 ms'\nstep = [
            {{ do = 'kill', target = 'm1' }},
            {{ do = 'delay_threads', target = 'm1', functions = '{function}' }},
            {{ do = 'restart', target = 'm1' }},
            {{ do = 'sleep', after = '0 ms', when = {{ hit = 'delays', within = '{within}' }} }}]"
        );
        std::fs::write(gauntlet.out.path().join("delayed.toml"), scenario).unwrap();
        gauntlet.run(&["delayed.toml", "--store=etcd@3.7.4"])
    };
    let (runs, code) = run("mvcc.(*store).Read", "60 s");
    assert_eq!(code, 0);
    let observations = text(&dir_of(&runs[0]).join("observations.jsonl"));
    assert!(observations.contains(r#""function":"mvcc.(*store).Read","line":"kvstore_txn.go:"#));
    assert_eq!(run("backend.defragdb", "3 s").1, 2);
    assert_eq!(run("mvcc.missing", "3 s").1, 4);
    assert_eq!(run("runtime.mallocgc", "3 s").1, 4);
}

#[test]
#[ignore = "needs etcd 3.7.4"]
fn only_a_comparisons_delays_outlast_a_heal() {
    let gauntlet = Gauntlet::new();
    for (fault, expected) in [
        (scenarios::plan::DelayThreads::OF_COMPARISON, 0),
        ("own", 2),
    ] {
        let scenario = format!(
            "name = 'healed'\ntitle = 'Delays'\ncluster.members = 1\ntraffic.time = '200 ms'\nstep = [
            {{ do = 'delay_threads', target = 'm1', fault = '{fault}', functions = 'backend.defragdb' }},
            {{ do = 'heal' }},
            {{ do = 'defragment', after = '1 s', target = 'm1' }}]"
        );
        std::fs::write(gauntlet.out.path().join("healed.toml"), scenario).unwrap();
        let (_, code) = gauntlet.run(&["healed.toml", "--store=etcd@3.7.4"]);
        assert_eq!(code, expected, "{fault}");
    }
}

#[test]
#[ignore = "needs etcd 3.5.16"]
fn a_watch_that_misses_only_the_last_write_is_a_violation() {
    let scenario = r#"name = "s"
        title = "S"
        cluster.members = 1
        traffic = { profile = "writes", clients = 1, rate = 30, time = "1 s", watchers = [{ of = "all", start = "now" }] }
        step = [
          { do = "clients_pause", after = "1 s" },
          { do = "arm", target = "m1", fault = "stall", symbol = "mvcc.(*watchableStore).notify", act = "skip", returns = "nothing" },
          { do = "puts", count = 1, prefix = "k/last/" },
        ]"#;
    let gauntlet = Gauntlet::new();
    let file = gauntlet.out.path().join("s.toml");
    std::fs::write(&file, scenario).unwrap();
    let (lines, code) = gauntlet.run(&[
        file.to_str().unwrap(),
        "--store",
        "etcd@3.5.16",
        "--seed",
        "1",
    ]);
    assert_eq!(
        (code, &lines[0]["guarantee"]),
        (1, &"watch".into()),
        "{lines:?}"
    );
}

fn run_steps_on_one_member(gauntlet: &Gauntlet, steps: &str) -> (serde_json::Value, i32) {
    let fields = "cluster.members = 1\ntraffic = { profile = 'writes', time = '100 ms', clients = 1, rate = 20 }";
    crate::regressions::write_scenario(gauntlet, &format!("step = [{steps}]\n{fields}"));
    let (mut lines, code) = gauntlet.run(&["mine.toml", "--store=etcd@3.5.16", "--seed=1"]);
    (lines.remove(0), code)
}

#[test]
#[ignore = "needs etcd 3.5.16 and ptrace"]
fn a_step_completes_although_a_fault_holds_the_member_that_it_starts() {
    let gauntlet = Gauntlet::new();
    let steps = "{ do = 'arm', when = { writes = 2, within = '1 min' }, target = 'joining', fault = 'f', symbol = 'mvcc.(*store).restore', act = 'hold', for = '60 s' },
        { do = 'member_add', learner = true },
        { do = 'release', fault = 'f' }";
    let (line, code) = run_steps_on_one_member(&gauntlet, steps);
    assert_eq!(code, 0, "{line}");
    assert!(text(&dir_of(&line).join("faults.jsonl")).contains("m2 is held by"));
}

#[test]
#[ignore = "needs etcd 3.5.16 and ptrace"]
fn a_fault_that_ended_with_its_process_says_so() {
    let gauntlet = Gauntlet::new();
    let steps = "{ do = 'arm', target = 'm1', fault = 'f', stage = 'before-copy', act = 'kill' },
        { do = 'kill', target = 'm1' }, { do = 'restart', target = 'm1' }, { do = 'defragment', target = 'm1' }";
    let (line, code) = run_steps_on_one_member(&gauntlet, steps);
    assert_eq!(code, 2, "{line}");
    assert!(
        line["sentence"]
            .as_str()
            .unwrap()
            .contains("before m1 exited"),
        "{line}"
    );
}
