//! An exit is judged by how the process ended, whichever step or command was under way. The stores are scripts, most of
//! them around the embedded store.

use crate::builds::{call, embedded_store, wrapper};
use crate::support::{Gauntlet, text};

const PANIC: &str = "echo 'panic: out of luck'; exit 2";
const FATAL: &str = r#"echo '{"level":"fatal","msg":"out of luck"}'; exit 1"#;

/// A directory with the script `./etcd`, the same as the store file `store.toml`, and the scenario `s.toml`.
fn prepare(body: &str, members: u32, steps: &str) -> Gauntlet {
    let gauntlet = Gauntlet::new();
    wrapper(&gauntlet, "3.5.16", "--gauntlet-*", body);
    let scenario = format!(
        "name = \"s\"\ntitle = \"S\"\nstep = [{steps}]\n[cluster]\nmembers = {members}\n\
         [traffic]\nprofile = \"writes\"\ntime = \"1 s\"\nclients = 1\nrate = 20\n"
    );
    let dir = gauntlet.out.path();
    std::fs::write(dir.join("s.toml"), scenario).unwrap();
    let command = format!(
        "command = \"{}/etcd --data-dir={{data_dir}} --listen-client-urls={{client_url}}\"\n",
        dir.display()
    );
    std::fs::write(dir.join("store.toml"), command).unwrap();
    gauntlet
}

/// Asserts a command's exit code, that it prints `expected`, and that a failure other than a usage error has a report.
#[track_caller]
fn expect(gauntlet: &Gauntlet, command: &str, code: i32, expected: &str) {
    let (actual, printed) = call(gauntlet, command);
    assert_eq!(actual, code, "{command}: {printed}");
    let unwrapped = Vec::from_iter(printed.split_whitespace()).join(" ");
    assert!(unwrapped.contains(expected), "{command}: {printed}");
    if code != 0 {
        let mut words = printed.split_whitespace();
        let report = words.find(|word| word.ends_with("report.html"));
        let has_report = report.is_some_and(|path| gauntlet.out.path().join(path).exists());
        assert_eq!(has_report, code != 64, "{command}: {printed}");
    }
}

const RUN: &str = "run s.toml --store ./etcd";
const RUN_COMMAND: &str = "run s.toml --store cmd-file:store.toml";

#[test]
fn only_a_crash_after_sigterm_is_a_violation() {
    let canceled = r#"echo '{"level":"fatal","msg":"context canceled"}'; exit 1"#;
    for (ending, code, expected) in [
        (PANIC, 1, "out of luck"),
        ("ulimit -c 0; kill -ABRT $$", 1, "signal 6"),
        (canceled, 0, "passed"),
    ] {
        let store = embedded_store();
        let body = format!("end() {{ wait; {ending}; }}\ntrap end TERM\n{store} &\nwait");
        let steps = r#"{ do = "rolling_restart", target = "m1" }"#;
        expect(&prepare(&body, 1, steps), RUN, code, expected);
    }
}

#[test]
fn a_crash_after_a_removal_is_a_violation() {
    let body = format!("({})\n{PANIC}", embedded_store());
    let steps = r#"{ do = "member_remove", target = "leader" }"#;
    expect(&prepare(&body, 3, steps), RUN, 1, "out of luck");
}

#[test]
fn a_first_start_is_a_violation_only_if_the_command_line_cannot_explain_it() {
    let in_use = r#"echo '{"level":"fatal","msg":"bind: address already in use"}'; exit 1"#;
    let rust = "echo \"thread 'main' panicked at a.rs:1:1:\"; echo 'out of luck'; exit 101";
    for (body, command, code, expected) in [
        (PANIC, RUN_COMMAND, 1, "out of luck"),
        (rust, RUN_COMMAND, 1, "panicked at a.rs"),
        ("ulimit -c 0; kill -SEGV $$", RUN, 1, "signal 11"),
        (FATAL, RUN, 1, "out of luck"),
        (FATAL, RUN_COMMAND, 2, "out of luck"),
        ("echo 'no licence file'; exit 1", RUN, 2, "no licence file"),
        (in_use, RUN, 2, "taken an address"),
        ("echo 'unknown flag: --x'; exit 2", RUN_COMMAND, 64, "--x"),
        ("exec ./missing", RUN_COMMAND, 64, "missing"),
    ] {
        expect(&prepare(body, 1, ""), command, code, expected);
    }
}

#[test]
fn test_and_hunt_report_a_store_that_panics_at_its_first_start() {
    for command in [
        "test --store ./etcd -- true",
        "hunt --replay r.jsonl --store ./etcd",
    ] {
        let gauntlet = prepare(PANIC, 1, "");
        let requests =
            "{\"members\":1,\"clients\":1}\n{\"call\":\"KV/Put\",\"request\":{\"key\":\"eA==\"}}\n";
        std::fs::write(gauntlet.out.path().join("r.jsonl"), requests).unwrap();
        expect(&gauntlet, command, 1, "out of luck");
    }
}

#[test]
fn a_remote_member_that_panics_at_its_first_start_is_a_violation() {
    let port = failpoints::ports::lease().unwrap();
    for (log, code, expected) in [
        ("panic: out of luck", 1, "out of luck"),
        ("no unit", 64, "no unit"),
    ] {
        let gauntlet = prepare("", 1, "");
        let (file, port) = (gauntlet.out.path().join("log"), port.port());
        std::fs::write(&file, "").unwrap();
        let store = format!(
            r#"[remote]
members = [{{ host = "127.0.0.1", client = "127.0.0.1:{port}" }}]
start = "sh -c 'echo {log} > {file}; false'"
stop = "true"
log = "cat {file}""#,
            file = file.display()
        );
        std::fs::write(gauntlet.out.path().join("store.toml"), store).unwrap();
        expect(&gauntlet, RUN_COMMAND, code, expected);
    }
}

#[test]
fn waits_end_with_the_reason_for_an_exit() {
    let steps = r#"{ do = "gofail", target = "m1", failpoint = "raftBeforeSave", terms = "panic" },
        { do = "sleep", after = "0 ms", when = { log = "never logged", of = "m1" } },
        { do = "wait_caught_up", target = "m1" }"#;
    let gauntlet = prepare("", 1, steps);
    call(&gauntlet, "run s.toml --store embedded");
    let faults = text(&gauntlet.out.path().join("runs/latest/faults.jsonl"));
    let has_reason =
        |line: &&str| line.contains("after the fault") && line.contains("failpoint panic");
    assert_eq!(faults.lines().filter(has_reason).count(), 2, "{faults}");
}

#[test]
#[ignore = "slow"]
fn a_store_that_never_serves_gets_a_verdict() {
    let steps = r#"{ do = "kill", target = "m1", phase = "setup" }, { do = "restart", target = "m1", phase = "setup", wait_ready = false }"#;
    expect(
        &prepare("exec sleep 600", 1, steps),
        RUN,
        3,
        "did not serve",
    );
    expect(
        &prepare("exec sleep 600", 1, ""),
        RUN_COMMAND,
        2,
        "does not listen",
    );
}
