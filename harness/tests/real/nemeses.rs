//! Nemeses under workloads, and gofail builds of etcd.

use serde_json::Value;

use crate::support::{Gauntlet, dir_of, text};

const GOFAIL: &str = "etcd@3.7.5+gofail";

fn story_of(run: &Value) -> Value {
    serde_json::from_str(&text(&dir_of(run).join("story.json"))).unwrap()
}

/// The number of kills at armed faults in a run that passed, and the stages that it reached.
fn run_to_stages(nemesis: &str, store: &str) -> (usize, Value) {
    let gauntlet = Gauntlet::new();
    let flags = ["--store", store, "--seed", "2", "--set", "choices="];
    let (runs, code) = gauntlet.run(&[&["--nemesis", nemesis], &flags[..]].concat());
    assert_eq!(code, 0, "{nemesis} on {store}");
    let guarantees = &story_of(&runs[0])["guarantees"];
    let crashes = guarantees["crashes"].as_array().unwrap();
    (crashes.len(), guarantees["reached"].clone())
}

#[test]
fn flags_that_select_nothing_are_rejected() {
    for (line, hint) in [
        ("run --nemesis puase", "did you mean \"pause\"?"),
        (
            "run --nemesis pause --workload lease",
            "did you mean \"leases\"?",
        ),
        ("run --workload leases", "--nemesis <NAMES>"),
        ("run steady --nemesis pause", "cannot be used with"),
        (
            "run --nemesis pause --set choices=idel",
            "did you mean \"idle\"?",
        ),
        (
            "run --nemesis pause --set choices=pace:sparse,pace:dense",
            "exclude each other",
        ),
        ("ci --nemesis pause", "add --suite explore"),
        ("list --nemesis pause --workload kv,auth", "one workload"),
    ] {
        let args: Vec<_> = line.split(' ').collect();
        let output = Gauntlet::new().call(&args);
        let message = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(64), "{line}: {message}");
        assert!(message.contains(hint), "{line}: {message}");
    }
}

#[test]
fn a_file_of_known_bugs_can_be_given_with_a_nemesis() {
    let gauntlet = Gauntlet::new();
    let known = gauntlet.out.path().join("known.toml");
    std::fs::write(known, "bug = []").unwrap();
    let (_, code) = gauntlet.run(&["--nemesis", "pause", "--known", "known.toml", "--dry-run"]);
    assert_eq!(code, 0);
}

#[test]
fn a_printed_combination_has_the_faults_of_its_flags() {
    let gauntlet = Gauntlet::new();
    let flags = ["--nemesis", "pause,defrag", "--workload", "leases"];
    let printed = gauntlet.call(&[&["list"], &flags[..]].concat()).stdout;
    let changed = String::from_utf8(printed)
        .unwrap()
        .replace("pause-and-defrag-under-leases", "mine");
    std::fs::write(gauntlet.out.path().join("mine.toml"), changed).unwrap();
    let steps = |scenario: &[&str]| {
        let (plans, code) = gauntlet.run(&[scenario, &["--dry-run", "--seed", "3"]].concat());
        assert_eq!(code, 0);
        let steps = plans[0]["steps"].as_array().unwrap().iter();
        let mut actions: Vec<_> = steps
            .map(|step| step["action"]["do"].as_str().unwrap().to_owned())
            .collect();
        actions.sort();
        actions
    };
    let plain = [&flags[..], &["--set", "choices=restart"]].concat();
    assert_eq!(steps(&["mine.toml"]), steps(&plain));
}

#[test]
fn a_method_that_the_store_rules_out_is_omitted_by_name() {
    let line = "run --nemesis pause --set choices=idle,method:delays --dry-run";
    let output = Gauntlet::new().call(&line.split(' ').collect::<Vec<_>>());
    let plan = String::from_utf8_lossy(&output.stdout);
    assert!(plan.contains("delayed threads ("), "{output:?}");
    assert!(
        plan.contains("clients_pause") && !plan.contains("do = \"delay_threads\""),
        "{plan}"
    );
}

#[test]
fn a_failpoint_that_the_store_lacks_is_named_before_the_run() {
    let gauntlet = Gauntlet::new();
    let scenario = "name = 's'\ntitle = 'S'\n\
        step = [{ do = 'arm', target = 'm1', fault = 'f', point = 'beforeComit', act = 'kill' }]";
    std::fs::write(gauntlet.out.path().join("s.toml"), scenario).unwrap();
    let (runs, code) = gauntlet.run(&["s.toml"]);
    assert_eq!(code, 4);
    assert!(
        runs[0]["error"]
            .as_str()
            .unwrap()
            .contains("did you mean \"beforeCommit\"")
    );
}

#[test]
#[ignore = "slow"]
fn a_nemesis_catches_a_planted_bug_and_its_run_is_reproduced() {
    let gauntlet = Gauntlet::new();
    let flags = "--nemesis crash-defrag --bug 14685 --seed 2 --set traffic.rate=100";
    let (runs, code) = gauntlet.run(&flags.split(' ').collect::<Vec<_>>());
    assert_eq!(code, 1);
    let again = gauntlet.call(&["reproduce", runs[0]["dir"].as_str().unwrap()]);
    assert_eq!(again.status.code(), Some(0), "{again:?}");
}

#[test]
#[ignore = "needs Go and ptrace"]
fn members_are_killed_at_each_stage_by_failpoint_and_by_function() {
    for store in [GOFAIL, "etcd@3.7.4"] {
        let (crashes, reached) = run_to_stages("crash-compact", store);
        assert_eq!(
            (crashes, reached.as_array().unwrap().len()),
            (6, 6),
            "{store}"
        );
    }
}

#[test]
#[ignore = "needs Go"]
fn the_other_failpoints_of_a_gofail_build_are_tried() {
    let (crashes, reached) = run_to_stages("crash-other", GOFAIL);
    assert!(crashes > 0);
    for failpoint in ["raftBeforeAdvance", "defragdbFail"] {
        let names = reached.as_array().unwrap();
        assert!(names.contains(&failpoint.into()), "{reached}");
    }
}

#[test]
#[ignore = "needs etcd and ptrace"]
fn a_stage_that_a_release_lacks_is_omitted_by_name() {
    let flags = [
        "--nemesis",
        "crash-commit",
        "--store",
        "etcd@3.4.23",
        "--dry-run",
    ];
    let output = Gauntlet::new().call(&[&["run"], &flags[..]].concat());
    let plan = String::from_utf8_lossy(&output.stdout);
    assert!(plan.contains("the stage before-commit-hook"), "{output:?}");
    assert!(plan.contains("\"beforeCommit\"") && !plan.contains("commitBeforePreCommitHook"));
}

#[test]
#[ignore = "needs etcd and ptrace"]
fn a_kill_before_a_compaction_finishes_leaves_it_unfinished_or_is_skipped() {
    let scenario = "name = 's'\ntitle = 'S'\ncluster.members = 1
        traffic = { profile = 'writes', clients = 2, keys = 3, rate = 30 }
        step = [
          { do = 'arm', when = { writes = 30, within = '60 s' }, target = 'm1', fault = 'f', stage = 'before-finish', act = 'kill' },
          { do = 'compact', background = true },
          { do = 'restart', when = { hit = 'f' }, target = 'm1' },
        ]";
    let gauntlet = Gauntlet::new();
    std::fs::write(gauntlet.out.path().join("s.toml"), scenario).unwrap();
    assert_eq!(gauntlet.run(&["s.toml", "--store", "etcd@3.5.37"]).1, 4);
    let (runs, code) = gauntlet.run(&["s.toml", "--store", "etcd@3.7.4"]);
    assert_eq!(code, 0);
    let log = text(&dir_of(&runs[0]).join("members/m1/log"));
    assert!(log.contains("resume scheduled compaction"));
}

/// Runs a scenario that holds a commit for `time`, and then has these steps. Returns its exit code and its fault records.
fn run_hold(store: &str, time: &str, steps: &str) -> (i32, Vec<Value>) {
    let scenario = format!(
        "name = 's'\ntitle = 'S'\ncluster.members = 1
        traffic = {{ profile = 'writes', time = '1 s', clients = 1, rate = 20 }}
        step = [
          {{ do = 'arm', after = '500 ms', target = 'm1', fault = 'f', stage = 'before-commit', act = 'hold', for = '{time}' }},
          {{ do = 'sleep', when = {{ hit = 'f' }} }},
          {steps}
        ]"
    );
    let gauntlet = Gauntlet::new();
    std::fs::write(gauntlet.out.path().join("s.toml"), scenario).unwrap();
    let (runs, code) = gauntlet.run(&["s.toml", "--store", store]);
    let faults = text(&dir_of(&runs[0]).join("faults.jsonl"));
    let records = faults.lines().map(|line| line.parse().unwrap());
    (code, records.collect())
}

#[test]
fn disarming_a_hold_at_a_failpoint_lasts_until_its_sleep_ends() {
    let (code, records) = run_hold("embedded", "2 s", "{ do = 'disarm', fault = 'f' }");
    assert_eq!(code, 0);
    let time_of = |action: &str, phase: &str| {
        let mut records = records.iter();
        let record = records.find(|record| record["action"] == action && record["phase"] == phase);
        record.unwrap()["at"].as_u64().unwrap()
    };
    assert!(time_of("disarm", "end") - time_of("arm", "begin") >= 2_000_000_000);
}

#[test]
#[ignore = "needs Go"]
fn watches_are_not_blamed_for_sleeps_at_a_failpoint() {
    for steps in [
        r#"{ do = 'gofail', after = '500 ms', target = 'm1', failpoint = 'beforeSendWatchResponse', terms = '1*sleep("7s")' },
        { do = 'sleep', after = '7 s' }"#,
        "{ do = 'arm', after = '500 ms', target = 'm1', fault = 'f', point = 'beforeSendWatchResponse', act = 'hold', for = '7 s', times = 2 },
        { do = 'disarm', when = { hit = 'f' }, after = '1 s', fault = 'f' }",
    ] {
        let scenario = format!(
            "name = 's'\ntitle = 'S'\ncluster.members = 1
            traffic = {{ profile = 'watches', clients = 2, rate = 20 }}
            step = [{steps}]"
        );
        let gauntlet = Gauntlet::new();
        std::fs::write(gauntlet.out.path().join("s.toml"), scenario).unwrap();
        assert_eq!(gauntlet.run(&["s.toml", "--store", GOFAIL]).1, 0, "{steps}");
    }
}

#[test]
#[ignore = "slow"]
fn a_sleep_that_outlasts_the_run_does_not_violate_live() {
    assert_eq!(run_hold("embedded", "1 h", "").0, 0);
    let disarm = "{ do = 'disarm', fault = 'f' }";
    assert_eq!(run_hold("embedded", "1 h", disarm).0, 2);
}

#[test]
#[ignore = "needs Go and ptrace"]
fn a_long_hold_on_a_gofail_build_can_be_ended() {
    for action in ["disarm", "release"] {
        let step = format!("{{ do = '{action}', fault = 'f' }}");
        assert_eq!(run_hold(GOFAIL, "1 h", &step).0, 0, "{action}");
    }
}

#[test]
fn a_combination_that_is_saved_with_its_seed_has_the_same_plan() {
    let dir = crate::support::TestDir::new();
    let plan = |script: &str| {
        let output = crate::support::shell_in(dir.path(), script)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let plan = String::from_utf8(output.stdout).unwrap();
        let plan = scenarios::plan::Plan::from_toml("plan.toml", &plan).unwrap();
        (plan.cluster, plan.traffic, plan.steps)
    };
    for seed in 1..=4 {
        let flags = format!("--nemesis pause --workload leases --seed {seed}");
        let saved = format!(
            "gauntlet list {flags} > mine.toml && gauntlet run mine.toml --seed {seed} --dry-run"
        );
        assert_eq!(
            plan(&saved),
            plan(&format!("gauntlet run {flags} --dry-run"))
        );
    }
}
