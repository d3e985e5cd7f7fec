//! A denial, limit or suspension by the test machine neither passes unnoticed nor is blamed on the store.

use std::os::unix::fs::PermissionsExt as _;

use crate::crash_states::DEFRAGMENTS;
use crate::support::{CONTENDED, TestDir, shell_in, text, write_script};

const WITHOUT_PTRACE: &str = concat!(
    "python3 ",
    env!("CARGO_MANIFEST_DIR"),
    "/tests/real/without_ptrace.py"
);

/// Runs a script, and asserts its exit code and parts of its output, whose lines are joined. Returns that output.
#[track_caller]
fn assert_script(dir: &TestDir, script: &str, code: i32, parts: &[&str]) -> String {
    let output = shell_in(dir.path(), &format!("exec 2>&1; {script}"))
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    let printed = printed.split_whitespace().collect::<Vec<_>>().join(" ");
    assert_eq!(output.status.code(), Some(code), "{script}: {printed}");
    for part in parts {
        assert!(printed.contains(part), "{script}: {part}: {printed}");
    }
    printed
}

fn with_scenarios() -> TestDir {
    let dir = TestDir::new();
    std::fs::write(dir.path().join("contended.toml"), CONTENDED).unwrap();
    std::fs::write(dir.path().join("defragments.toml"), DEFRAGMENTS).unwrap();
    dir
}

/// Writes `./etcd`, which runs `action` before the first restart from a crash state. `$PPID` is gauntlet.
fn write_etcd_with_hook(dir: &TestDir, release: &str, action: &str) {
    let script =
        format!("gauntlet etcd install {release} >/dev/null 2>&1 && gauntlet etcd path {release}");
    let etcd = assert_script(dir, &script, 0, &[]);
    let script = format!(
        "#!/bin/sh\ncase \"$*\" in *gauntlet-states-*) mkdir \"$0.once\" 2>/dev/null && {{ {action}; }} ;; esac\nexec '{etcd}' \"$@\"\n"
    );
    write_script(&dir.path().join("etcd"), &script);
}

#[test]
#[ignore = "needs etcd 3.7.5 and Python"]
fn a_job_without_ptrace_passes_only_if_that_is_allowed() {
    let dir = with_scenarios();
    let states = DEFRAGMENTS.replace("members = 1", "members = 1\ncrash_states = 5");
    std::fs::write(dir.path().join("states.toml"), states).unwrap();
    let remedy = "ptrace must be allowed";
    for job in [
        "contended.toml states.toml",
        // It can do without its stage.
        "defrag-crash --store etcd@3.7.5",
        "contended.toml --store etcd@3.7.5 --against etcd@3.7.5",
    ] {
        let job = format!("{WITHOUT_PTRACE} gauntlet ci {job}");
        assert_script(&dir, &job, 2, &[remedy, "--allow-reduced"]);
    }
    let job = format!("{WITHOUT_PTRACE} gauntlet ci contended.toml states.toml --allow-reduced");
    assert_script(&dir, &job, 0, &["Reduced", remedy]);

    for scenario in ["recovery", "storm-reads", "--nemesis crash-defrag"] {
        let run = format!("{WITHOUT_PTRACE} gauntlet run {scenario} --store etcd@3.7.5 --dry-run");
        assert_script(&dir, &run, 0, &["\"denied\"", remedy]);
    }
}

#[test]
fn the_advised_file_limit_suffices_and_a_lower_one_is_named() {
    let dir = TestDir::new();
    let plan = |limit| format!("ulimit -n {limit}; gauntlet run recovery --dry-run");
    assert_script(&dir, &plan(64), 4, &["may need 1024"]);
    assert_script(&dir, &plan(303), 0, &["\"denied\"", "may need 1024"]);
    let whole = assert_script(&dir, &plan(1024), 0, &["members = 3"]);
    assert!(!whole.contains("open files"), "{whole}");
}

#[test]
fn a_store_that_the_machine_does_not_let_start_is_not_accused() {
    let dir = TestDir::new();
    for (body, cause) in [
        (
            "echo 'fatal error: failed to reserve page summary memory' >&2; exit 2",
            "ulimit -v",
        ),
        (
            "echo 'runtime/cgo: pthread_create failed' >&2; kill -ABRT $$",
            "ulimit -u",
        ),
        ("kill -KILL $$", "OOM killer"),
    ] {
        write_script(&dir.path().join("etcd"), &format!("#!/bin/sh\n{body}\n"));
        for command in ["run steady", "ci steady", "ci steady --against embedded"] {
            assert_script(
                &dir,
                &format!("gauntlet {command} --store ./etcd"),
                2,
                &[cause],
            );
        }
    }
    let script = "TMPDIR=$PWD/missing gauntlet run steady --store ./etcd";
    assert_script(&dir, script, 2, &["set TMPDIR"]);
}

#[test]
#[ignore = "needs root"]
fn a_limit_on_processes_is_named() {
    let dir = with_scenarios();
    std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o777)).unwrap();
    std::fs::copy(env!("CARGO_BIN_EXE_gauntlet"), dir.path().join("gauntlet")).unwrap();
    for limit in [1, 3, 5, 7, 9] {
        // The limit counts all processes of a user, so this one is used by nothing else.
        let user = "setpriv --reuid=64131 --regid=64131 --clear-groups";
        let script = format!("{user} prlimit --nproc={limit} ./gauntlet run contended.toml");
        let printed = assert_script(&dir, &script, 2, &["ulimit -u"]);
        assert!(!printed.contains("panicked at"), "{printed}");
    }
}

#[test]
fn a_suspension_is_recorded() {
    let dir = TestDir::new();
    let scenario =
        "name = 's'\ntitle = 'S'\ncluster.members = 1\ntraffic.rate = 10\ntraffic.time = '2 s'";
    std::fs::write(dir.path().join("s.toml"), scenario).unwrap();
    let script = "gauntlet run s.toml & \
        until grep -qs '\"traffic\"' runs/latest/observations.jsonl || ! kill -0 $!; do sleep 0.05; done; \
        kill -STOP $!; sleep 1; kill -CONT $!; wait $!";
    assert_script(&dir, script, 0, &[]);
    let observations = text(&dir.path().join("runs/latest/observations.jsonl"));
    assert!(observations.contains(r#""kind":"suspended""#));
}

#[test]
fn a_time_that_was_not_observed_does_not_meet_no_success() {
    let dir = TestDir::new();
    let scenario = "name = 's'\ntitle = 'S'\ncluster.members = 1\ntraffic.rate = 10\ntraffic.time = '1 s'
        step = [{ do = 'request', target = 'm1', call = 'KV/Range', request = { key = 'YQ==', revision = 100000 }, no_success = '10 s' }]";
    std::fs::write(dir.path().join("s.toml"), scenario).unwrap();
    let script = "gauntlet run s.toml & \
        until grep -qs 'future revision' runs/latest/observations.jsonl || ! kill -0 $!; do sleep 0.05; done; \
        kill -STOP $!; sleep 1; kill -CONT $!; wait $!";
    assert_script(&dir, script, 2, &["suspended"]);
}

#[test]
fn a_control_that_the_machine_cannot_run_is_not_a_fault_of_gauntlet() {
    let dir = TestDir::new();
    let scenario =
        "name = 's'\ntitle = 'S'\ncluster.members = 1\ntraffic = { clients = 1, time = '300 ms' }";
    std::fs::write(dir.path().join("s.toml"), scenario).unwrap();
    let job = "ulimit -n 256; gauntlet ci s.toml";
    assert_script(&dir, job, 2, &["may need 1024"]);
    assert_script(&dir, &format!("{job} --allow-reduced"), 4, &[]);
}

#[test]
#[ignore = "needs etcd 3.7.5, and waits for a restart's time limit"]
fn a_restart_during_a_suspension_is_repeated() {
    let dir = with_scenarios();
    write_etcd_with_hook(
        &dir,
        "3.7.5",
        "(sleep 0.02; kill -STOP $PPID; sleep 22; kill -CONT $PPID) & :",
    );
    let script = "gauntlet run contended.toml --store ./etcd --crash-states=12";
    assert_script(&dir, script, 0, &[]);
    assert!(dir.path().join("etcd.once").exists());
}

#[test]
#[ignore = "needs etcd 3.5.5"]
fn an_interruption_keeps_what_crash_states_have_found() {
    let dir = with_scenarios();
    write_etcd_with_hook(&dir, "3.5.5", "kill -TERM $PPID");
    let script = "gauntlet run defragments.toml --store ./etcd --crash-states=3000";
    assert_script(&dir, script, 2, &["interrupted by SIGTERM"]);
    let script = "gauntlet check runs/latest --json | grep -o 'etcd #14685' && grep -o was_interrupted runs/latest/observations.jsonl";
    assert_script(&dir, script, 0, &[]);
    assert_script(&dir, "gauntlet check runs/latest", 5, &[]);
}

#[test]
#[ignore = "needs root and etcd 3.7.5"]
fn states_that_were_not_judged_cover_no_shapes() {
    let dir = with_scenarios();
    let script = r#"mkdir tmp && TMPDIR=$PWD/tmp unshare --mount sh -c \
        'mount -t tmpfs -o size=200m tmpfs tmp && gauntlet run steady --members 1 --for 1s --store etcd@3.7.5 --crash-states=20'"#;
    assert_script(&dir, script, 2, &["TMPDIR"]);
    let observations = text(&dir.path().join("runs/latest/observations.jsonl"));
    let record = observations
        .lines()
        .find(|line| line.contains("\"crash_states\""));
    let record: serde_json::Value = serde_json::from_str(record.unwrap()).unwrap();
    let figure = |name: &str| record[name].as_u64().unwrap_or(0);
    assert!(
        figure("shapes") > 0 && figure("restarted_shapes") <= figure("restarted"),
        "{record}"
    );
}

#[test]
fn a_pass_names_the_watch_filters_that_it_did_not_use() {
    let dir = TestDir::new();
    // A watcher's first filter depends only on the seed.
    let scenario = format!("{CONTENDED}[[traffic.watchers]]\nof = 'all'\nstart = 'past'\n");
    std::fs::write(dir.path().join("s.toml"), scenario).unwrap();
    assert_script(&dir, "gauntlet run s.toml --seed 3", 0, &["watch filters"]);
}

#[test]
fn a_wrong_key_or_value_of_a_history_is_described() {
    let dir = TestDir::new();
    for fields in [r#""k":"a","v":1.0"#, r#""k":null,"v":1"#] {
        let line = format!(r#"{{"c":0,"call":1,"ret":2,"op":"put",{fields}}}"#);
        std::fs::write(dir.path().join("h.jsonl"), line).unwrap();
        assert_script(
            &dir,
            "gauntlet check h.jsonl",
            64,
            &["must be a string or an integer"],
        );
    }
}
