//! An exit is judged by how the process ended, whichever step or command was under way. The stores are scripts, most of
//! them around the embedded store.

use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::builds::{call, embedded_store, wrapper};
use crate::support::{Gauntlet, text, wait_until};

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
fn a_new_crash_ends_the_run_without_its_remaining_steps() {
    let store = embedded_store();
    let body =
        format!("end() {{ kill -9 $!; {PANIC}; }}\ntrap end USR1\necho $$ >PID\n{store} &\nwait");
    let pid_file = tempfile::NamedTempFile::new().unwrap();
    let body = body.replace("PID", pid_file.path().to_str().unwrap());
    let gauntlet = prepare(&body, 1, r#"{ do = "sleep", after = "1 h" }"#);
    let latest = gauntlet.out.path().join("runs/latest");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let has_traffic = || {
                let observations = std::fs::read_to_string(latest.join("observations.jsonl"));
                observations.is_ok_and(|text| text.contains(r#""phase":"traffic""#))
            };
            wait_until("traffic has begun", has_traffic);
            let pid = text(pid_file.path()).trim().parse().unwrap();
            kill(Pid::from_raw(pid), Signal::SIGUSR1).unwrap();
        });
        expect(&gauntlet, RUN, 1, "out of luck");
    });
    let faults = text(&latest.join("faults.jsonl"));
    assert!(faults.contains("ended early, since m1 crashed"), "{faults}");
}

#[test]
fn a_panic_that_a_kill_interrupts_is_a_violation_with_its_site() {
    let report = "panic: out of luck\n\ngoroutine 1 [running]:\n\
                  go.etcd.io/etcd/server/v3/auth.(*authStore).Check(0x1)\n\tauth/store.go:254 +0x39";
    // The store logs nothing after the report, so that its log ends there at the kill.
    let body = failing_at_start(1, &format!("echo '{report}'; exec >/dev/null 2>&1"));
    let steps = r#"{ do = "kill", target = "m1" }"#;
    let gauntlet = prepare(&body, 1, steps);
    expect(&gauntlet, RUN, 1, "out of luck");
    let verdict = text(&gauntlet.out.path().join("runs/latest/verdict.json"));
    let verdict: Value = serde_json::from_str(&verdict).unwrap();
    let site = r#""site":"auth.(*authStore).Check""#;
    assert!(verdict.to_string().contains(site), "{verdict:#}");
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

/// A script body that runs `failure` at the store's nth start, and the embedded store at every other.
fn failing_at_start(nth: u32, failure: &str) -> String {
    format!(
        "echo >> \"$0.starts\"\nif [ $(wc -l < \"$0.starts\") = {nth} ]; then {failure}; fi\n{}",
        embedded_store()
    )
}

/// Writes `./fixture`, which starts `etcd` up to twice until it is ready, and fails if it never is.
fn write_fixture(gauntlet: &Gauntlet, port: u16) {
    let script = format!(
        "for try in 1 2; do\n  mkfifo log$try\n  etcd --listen-client-urls http://127.0.0.1:{port} 2> log$try &\n  \
         exec 3< log$try\n  grep -q 'ready to serve' <&3 && exit 0\n  wait\ndone\nexit 1\n"
    );
    std::fs::write(gauntlet.out.path().join("fixture"), script).unwrap();
}

const ENVTEST: &str = "test s.toml --envtest --store ./etcd -- sh fixture";

#[test]
fn test_and_replay_report_a_store_that_fails_at_a_first_start() {
    const TEST: &str = "test s.toml --store ./etcd -- true";
    const NO_LICENCE: &str = "echo 'no licence file'; exit 1";
    let port = failpoints::ports::lease().unwrap();
    for (body, command, code, expected) in [
        (PANIC, TEST, 1, "out of luck"),
        (NO_LICENCE, TEST, 2, "no licence file"),
        (PANIC, ENVTEST, 1, "out of luck"),
        (&failing_at_start(1, PANIC), ENVTEST, 1, "out of luck"),
        (NO_LICENCE, ENVTEST, 2, "no licence file"),
        (
            PANIC,
            "hunt --replay r.jsonl --store ./etcd",
            1,
            "out of luck",
        ),
        (
            PANIC,
            "hunt --replay twin.jsonl --store embedded --store ./etcd",
            1,
            "out of luck",
        ),
    ] {
        let gauntlet = prepare(body, 1, "");
        write_fixture(&gauntlet, port.port());
        for (file, twin) in [
            ("r.jsonl", ""),
            ("twin.jsonl", r#","twin":{"store":"./etcd"}"#),
        ] {
            let put = r#"{"call":"KV/Put","request":{"key":"eA=="}}"#;
            let requests = format!("{{\"members\":1,\"clients\":1{twin}}}\n{put}\n");
            std::fs::write(gauntlet.out.path().join(file), requests).unwrap();
        }
        expect(&gauntlet, command, code, expected);
    }
}

#[test]
fn test_prints_json_for_a_store_that_panics_at_its_first_start() {
    let output = prepare(PANIC, 1, "").call(&["test", "--json", "--store=./etcd", "--", "true"]);
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(
        (output.status.code(), &result["exit"]),
        (Some(1), &1.into())
    );
    // The first crash ends the start, so it depends on timing how many other members have crashed by then.
    let headline = result["store"].as_str().unwrap();
    assert!(
        headline.starts_with("m1") && headline.ends_with(" crashed."),
        "{headline}"
    );
}

#[test]
fn test_shows_a_known_bug_of_an_earlier_run() {
    // The line is that of a known bug, and does not stop the member.
    let known = r#"echo '{"level":"fatal","msg":"nil pointer dereference","stacktrace":"go.etcd.io/etcd/server/v3/etcdserver.(*applierV3backend).Range"}'"#;
    let gauntlet = prepare(
        &failing_at_start(1, known),
        1,
        r#"{ do = "kill", target = "m1" }"#,
    );
    let script = format!(
        "GAUNTLET_TEST_PROGRAM=put '{}' --ignored --exact test::client",
        std::env::current_exe().unwrap().display()
    );
    std::fs::write(gauntlet.out.path().join("client"), script).unwrap();
    let (code, printed) = call(
        &gauntlet,
        "test s.toml --store ./etcd --after 1h -- sh client",
    );
    assert_eq!(code, 5, "{printed}");
    assert!(!printed.contains("kept its guarantees"), "{printed}");
    let (_, other) = printed.split_once("Other run").expect(&printed);
    let mut words = other.split_whitespace();
    let report = words.find(|word| word.ends_with("report.html")).unwrap();
    let latest = |file| text(&gauntlet.out.path().join("runs/latest").join(file));
    for shown in [
        other,
        &text(report.as_ref()),
        &latest("report.html"),
        &latest("junit_gauntlet.xml"),
    ] {
        assert!(shown.contains("13554"), "{shown}");
    }
}

#[test]
fn a_panic_at_a_first_start_is_a_finding_of_a_hunt() {
    let gauntlet = prepare(PANIC, 1, "");
    let mut hunt = gauntlet.command(&[
        "hunt",
        "--store=./etcd",
        "--by=requests",
        "--jobs=1",
        "--for=1h",
    ]);
    let hunt = hunt.stdout(Stdio::piped()).spawn().unwrap();
    let finding = || {
        let finds = gauntlet.out.path().join("hunt/finds").read_dir().ok()?;
        let mut dirs = finds.flatten().map(|entry| entry.path());
        dirs.find(|dir| dir.join("find.json").exists())
    };
    wait_until("the hunt has a finding", || finding().is_some());
    kill(Pid::from_raw(hunt.id().cast_signed()), Signal::SIGTERM).unwrap();
    let output = hunt.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    let printed = String::from_utf8_lossy(&output.stdout);
    let words: Vec<_> = printed.split_whitespace().collect();
    assert!(words.join(" ").contains("out of luck"), "{printed}");
    assert!(text(&finding().unwrap().join("run/report.html")).contains("out of luck"));
}

#[test]
fn a_hunt_gives_up_on_a_store_that_exits_without_a_crash() {
    let gauntlet = prepare("echo 'no licence file'; exit 1", 1, "");
    let (code, printed) = call(&gauntlet, "hunt --store ./etcd --by requests --for 1h");
    assert_eq!(code, 4, "{printed}");
    assert!(
        printed.contains("no licence file") && !printed.contains("report.html"),
        "{printed}"
    );
}

/// Moves `./etcd` to `./base`, and replaces it with a script that runs `body`.
fn add_new_build(gauntlet: &Gauntlet, body: &str) {
    let dir = gauntlet.out.path();
    std::fs::rename(dir.join("etcd"), dir.join("base")).unwrap();
    wrapper(gauntlet, "3.5.16", "--gauntlet-*", body);
}

const AGAINST: &str = "ci s.toml --store ./etcd --against ./base";

#[test]
fn a_new_build_that_does_not_start_is_worse_than_one_with_the_same_crash_later() {
    let crash = "ulimit -c 0; kill -SEGV $$";
    let base = format!(
        "end() {{ wait; {crash}; }}\ntrap end TERM\n{} &\nwait",
        embedded_store()
    );
    let gauntlet = prepare(&base, 1, r#"{ do = "rolling_restart", target = "m1" }"#);
    add_new_build(&gauntlet, crash);
    let (code, printed) = call(&gauntlet, AGAINST);
    assert_eq!(code, 1, "{printed}");
    let results = text(&gauntlet.out.path().join("runs/results.json"));
    assert!(
        results.contains("violation:process-stays-up:exit (at startup, signal 11)"),
        "{results}"
    );
}

#[test]
fn builds_that_both_do_not_start_are_not_compared() {
    for new in [PANIC, "ulimit -c 0; kill -SEGV $$"] {
        let gauntlet = prepare(PANIC, 1, "");
        add_new_build(&gauntlet, new);
        let (code, printed) = call(&gauntlet, AGAINST);
        assert_eq!(code, 4, "{printed}");
        assert!(text(&gauntlet.out.path().join("runs/index.html")).contains("out of luck"));
    }
}

#[test]
fn commands_without_a_report_quote_a_crash() {
    let gauntlet = prepare(PANIC, 1, "");
    let dir = gauntlet.out.path();
    for (name, body) in [("panics", PANIC), ("faults", "ulimit -c 0; kill -SEGV $$")] {
        std::fs::copy(dir.join("etcd"), dir.join(name)).unwrap();
        std::fs::write(dir.join(name), format!("#!/bin/sh\n{body}\n")).unwrap();
    }
    for (command, code, expected) in [
        ("run s.toml --store ./panics", 1, "out of luck"),
        ("run s.toml --store ./faults", 1, "SIGSEGV"),
        (
            "ci s.toml --store ./panics --against embedded",
            1,
            "out of luck",
        ),
        (
            "ci s.toml --store embedded --against ./panics",
            2,
            "out of luck",
        ),
        (
            "ci s.toml --store ./faults --against ./panics",
            2,
            "out of luck",
        ),
        ("audit ./panics", 1, "out of luck"),
        ("doctor --store ./panics", 1, "out of luck"),
        ("doctor --store ./etcd", 1, "out of luck"),
        ("doctor --store cmd-file:store.toml", 1, "out of luck"),
    ] {
        let (actual, printed) = call(&gauntlet, command);
        assert_eq!(actual, code, "{command}: {printed}");
        assert!(printed.contains(expected), "{command}: {printed}");
    }
}

#[test]
fn an_audit_reports_a_store_that_panics_in_a_proof() {
    let gauntlet = prepare(PANIC, 1, "");
    // A proof with an upgrade would download a release. With a file as the cache, it is skipped at once.
    let output = gauntlet
        .command(&["audit", "./etcd", "--prove"])
        .env("XDG_CACHE_HOME", gauntlet.out.path().join("s.toml"))
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(1), "{printed}");
    let unwrapped = printed.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(
        unwrapped.contains("matches no known bug: m1") && unwrapped.contains(" crashed. See"),
        "{printed}"
    );
    assert!(!printed.contains("proven by"), "{printed}");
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
    let restarted = prepare("exec sleep 600", 1, steps);
    let started = prepare("exec sleep 600", 1, "");
    // Both runs only wait for their time limits.
    std::thread::scope(|scope| {
        scope.spawn(|| expect(&restarted, RUN, 3, "did not serve"));
        expect(&started, RUN_COMMAND, 2, "does not listen");
    });
}

#[test]
#[ignore = "needs etcd releases"]
fn a_member_that_its_own_flags_lock_out_is_inconclusive() {
    let cases = [
        ("cluster = { members = 1, tls = true, flags = ['--client-cert-auth'] }", "unknown authority"),
        ("cluster = { members = 2, tls = true, flags = ['--peer-cert-allowed-cn=nobody'] }", "check --peer-cert-allowed-cn"),
        (
            "cluster = { members = 1, tls = true, member = [{ name = 'm2', flags = ['--peer-cert-allowed-cn=nobody'] }] }
            step = [{ do = 'member_add' }]",
            "m2 exited at its first start, so check",
        ),
        (
            "cluster = { members = 1, tls = true, member = [{ name = 'm2', flags = ['--trusted-ca-file=authority', '--client-cert-allowed-hostname=nobody'] }] }
            step = [{ do = 'member_add' }]",
            "check --client-cert-allowed-hostname",
        ),
    ];
    std::thread::scope(|scope| {
        for (fields, expected) in cases {
            scope.spawn(move || {
                let gauntlet = Gauntlet::new();
                let scenario = format!(
                    "name = 's'\ntitle = 'S'\ntraffic = {{ clients = 1, rate = 10 }}\n{fields}"
                );
                std::fs::write(gauntlet.out.path().join("s.toml"), scenario).unwrap();
                expect(&gauntlet, "run s.toml --store etcd@3.5.16", 2, expected);
            });
        }
    });
}
