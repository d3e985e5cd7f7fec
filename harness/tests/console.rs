//! Console output and signals. A closed output pipe does not stop a command. A signal stops the
//! runs and preserves their results.
#![allow(clippy::unwrap_used)]

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::fcntl::{FcntlArg, fcntl};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

fn gauntlet(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_gauntlet"));
    command.args(args).stdin(Stdio::null());
    command
}

/// A pipe whose reader is closed, as after `| head` exits.
fn unread() -> Stdio {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    writer.into()
}

fn wait_for_first_run(gauntlet: &mut Child, runs: &Path) {
    wait_for(gauntlet, || {
        runs.join("latest/history.jsonl.gz").metadata().ok()
    });
}

#[test]
fn listing_to_a_closed_pipe_is_not_an_error() {
    for args in [&["list"][..], &["list", "--bugs"], &["symbols", "--help"]] {
        let output = gauntlet(args).stdout(unread()).output().unwrap();
        assert_eq!(output.status.code(), Some(0), "{args:?}");
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(stderr, "", "{args:?}");
    }
}

#[test]
fn write_error_on_stdout_is_reported_once() {
    let full = File::options().write(true).open("/dev/full").unwrap();
    let output = gauntlet(&["list", "--bugs"]).stdout(full).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(stderr.lines().count(), 1, "{stderr}");
    assert!(stderr.contains("No space left on device"), "{stderr}");
}

#[test]
fn run_completes_when_its_output_pipes_are_closed() {
    let runs = tempfile::tempdir().unwrap();
    let out = runs.path().to_str().unwrap();
    let args = ["run", "steady", "--time", "500ms", "--out", out];
    let status = gauntlet(&args)
        .stdout(unread())
        .stderr(unread())
        .status()
        .unwrap();
    assert_eq!(status.code(), Some(0));
    let latest = runs.path().join("latest");
    for file in ["verdict.json", "report.html"] {
        assert!(latest.join(file).is_file(), "{file}");
    }
}

#[test]
fn a_pass_prints_the_path_of_its_report() {
    let runs = tempfile::tempdir().unwrap();
    let out = runs.path().to_str().unwrap();
    for count in [1, 2] {
        let flag = format!("--runs={count}");
        let args = [
            "run",
            "steady",
            "--for=200ms",
            "--members=1",
            &flag,
            "--out",
            out,
        ];
        let output = gauntlet(&args).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{printed}");
        // A second run is printed in full if its coverage differs, as it can on a slow machine.
        assert!(printed.lines().count() <= 4 + 4 * count, "{printed}");
        let words: Vec<_> = printed.split_whitespace().collect();
        let counts = words.windows(2).filter(|pair| {
            pair[0].ends_with(|last: char| last.is_ascii_digit())
                && ["operation", "request"]
                    .iter()
                    .any(|noun| pair[1].starts_with(noun))
        });
        assert!((1..=count).contains(&counts.count()), "{printed}");
        let paths = printed.split_whitespace();
        let reports = paths.filter(|path| std::path::Path::new(path).is_file());
        assert_eq!(reports.count(), count, "{printed}");
    }
}

#[test]
fn the_debug_log_goes_to_standard_error_only_on_request() {
    let runs = tempfile::tempdir().unwrap();
    let out = runs.path().to_str().unwrap();
    let run = [
        "run",
        "steady",
        "--members=1",
        "--time=200ms",
        "--json",
        "--out",
        out,
    ];
    for (flags, has_steps, has_requests) in [
        (&[][..], false, false),
        (&["-v"], true, false),
        (&["-vv"], true, true),
    ] {
        let output = gauntlet(&[&run, flags].concat()).output().unwrap();
        let log = String::from_utf8(output.stderr).unwrap();
        serde_json::from_slice::<serde_json::Value>(&output.stdout).unwrap();
        assert_eq!(log.contains("starting a member"), has_steps, "{log}");
        assert_eq!(log.contains("phase=Traffic"), has_steps, "{log}");
        assert_eq!(log.contains("\"type\":"), has_requests, "{flags:?}");
        assert_eq!(log.contains("\"invoke\""), has_requests, "{flags:?}");
    }
}

#[test]
fn interrupted_runs_still_write_their_summary() {
    let runs = tempfile::tempdir().unwrap();
    let out = runs.path().to_str().unwrap();
    let summary = runs.path().join("summary.json");
    let earlier = r#"[{"scenario": "earlier", "store": "embedded", "seed": "1", "verdict": "holds", "exit": 0}]"#;
    std::fs::write(&summary, earlier).unwrap();
    let args = [
        "run", "steady", "--runs", "9", "--time", "60s", "--out", out,
    ];
    let mut child = gauntlet(&args).stderr(Stdio::null()).spawn().unwrap();
    wait_for_first_run(&mut child, runs.path());
    let pid = Pid::from_raw(child.id().try_into().unwrap());
    kill(pid, Signal::SIGTERM).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(2));
    let reported = std::fs::read(summary).unwrap();
    let reported: serde_json::Value = serde_json::from_slice(&reported).unwrap();
    assert_eq!(reported.as_array().unwrap().len(), 1, "{reported}");
    assert_eq!(reported[0]["verdict"], "inconclusive", "{reported}");
}

#[test]
fn suite_interrupted_before_its_control_run_is_inconclusive() {
    let runs = tempfile::tempdir().unwrap();
    let args = ["ci", "steady", "--out", runs.path().to_str().unwrap()];
    let mut child = gauntlet(&args).stdout(Stdio::null()).spawn().unwrap();
    wait_for_first_run(&mut child, runs.path());
    let results = || std::fs::read_to_string(runs.path().join("results.json")).unwrap();
    assert!(results().contains("still running"));
    let pid = Pid::from_raw(child.id().try_into().unwrap());
    kill(pid, Signal::SIGINT).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(2));
    assert!(!results().contains("still running"));
}

#[test]
fn a_job_that_cannot_start_replaces_the_previous_results() {
    let dir = tempfile::tempdir().unwrap();
    let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
    for args in [
        &["ci", "--store", "./absent-store"][..],
        &["ci", "--known", "absent-list"],
        &["ci", "--against", "embedded", "--store", "./absent-build"],
    ] {
        std::fs::write(dir.path().join("summary"), "Built.\n").unwrap();
        let mut job = gauntlet(args);
        job.current_dir(&dir).env("GITHUB_STEP_SUMMARY", "summary");
        assert_eq!(job.output().unwrap().status.code(), Some(64));
        for name in ["results.json", "junit_gauntlet.xml", "index.html"] {
            let text = read(&format!("runs/{name}"));
            assert!(text.contains(args.last().unwrap()), "{name}: {text}");
        }
        assert!(read("runs/results.json").contains("\"exit\": 64"));
        assert!(read("runs/junit_gauntlet.xml").contains("<error"));
        let summary = read("summary");
        assert!(summary.starts_with("Built.\n## ✕"), "{summary}");
        assert_eq!(summary.matches("did not finish").count(), 1, "{summary}");
    }
}

/// Polls until `read` returns a value. Fails if gauntlet exits first.
fn wait_for<T>(gauntlet: &mut Child, mut read: impl FnMut() -> Option<T>) -> T {
    loop {
        if let Some(value) = read() {
            return value;
        }
        assert_eq!(gauntlet.try_wait().unwrap(), None);
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn terminate(gauntlet: &mut Child) -> Option<i32> {
    kill(Pid::from_raw(gauntlet.id().cast_signed()), Signal::SIGTERM).unwrap();
    gauntlet.wait().unwrap().code()
}

#[test]
fn a_signal_removes_temporary_files_and_kills_only_gauntlets_own_children() {
    let (dir, temporary) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    // A store that hangs when it is asked for its version, with a child in another session.
    let store = "#!/bin/sh\nsetsid sleep 600 &\necho $! > \"${0%/*}/own\"\nwait\n";
    let script = r#"printf %s "$1" > etcd; chmod +x etcd; sleep 600 & echo $! > inherited
        exec "$0" run steady --store ./etcd"#;
    let mut child = Command::new("sh")
        .args(["-c", script, env!("CARGO_BIN_EXE_gauntlet"), store])
        .current_dir(dir.path())
        .env("TMPDIR", temporary.path())
        .spawn()
        .unwrap();
    let [own, inherited] = ["own", "inherited"].map(|name| {
        let read = || {
            std::fs::read_to_string(dir.path().join(name))
                .ok()?
                .trim()
                .parse()
                .ok()
        };
        Pid::from_raw(wait_for(&mut child, read))
    });
    let count_files = || std::fs::read_dir(temporary.path()).unwrap().count();
    assert_eq!(count_files(), 1);
    assert_eq!(terminate(&mut child), Some(2));
    let survivors = [own, inherited].map(|pid| kill(pid, Signal::SIGKILL).is_ok());
    assert_eq!((survivors, count_files()), ([false, true], 0));
}

/// The check blocks on its debug log, which nobody reads, so it would never finish.
#[test]
fn one_signal_stops_a_check_that_does_not_finish() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(
        dir.path().join("log"),
        "0 :invoke :read nil\n0 :ok :read nil\n",
    )
    .unwrap();
    let (_reader, mut full) = std::io::pipe().unwrap();
    let capacity = fcntl(&full, FcntlArg::F_GETPIPE_SZ).unwrap();
    full.write_all(&vec![0; capacity as usize]).unwrap();
    let mut child = gauntlet(&["check", "log", "-v"])
        .current_dir(dir.path())
        .stderr(full)
        .spawn()
        .unwrap();
    // The check starts its threads after the signal listener's.
    let threads = format!("/proc/{}/task", child.id());
    wait_for(&mut child, || {
        std::fs::read_dir(&threads).ok()?.nth(4)?.ok()
    });
    assert_eq!(terminate(&mut child), Some(2));
}

#[test]
#[ignore = "slow"]
fn a_suite_names_a_scenario_file_by_its_path() {
    let dir = tempfile::tempdir().unwrap();
    let scenario = "name = \"brief\"\ntitle = \"Brief\"\n[cluster]\nmembers = 1\n[traffic]\ntime = \"500 ms\"\n";
    std::fs::write(dir.path().join("ours.toml"), scenario).unwrap();
    let mut command = gauntlet(&["ci", "ours.toml", "--seed", "3"]);
    let output = command.current_dir(dir.path()).output().unwrap();
    let junit = std::fs::read_to_string(dir.path().join("runs/junit_gauntlet.xml")).unwrap();
    assert!(
        junit.contains("gauntlet run ours.toml --store embedded --seed 3"),
        "{junit}\n{output:?}"
    );
}

#[test]
fn a_pass_names_the_faults_that_landed() {
    let dir = tempfile::tempdir().unwrap();
    let scenario = r#"
        name = "paused"
        title = "A member is paused"
        traffic = { profile = "writes", time = "1 s", request_timeout = "30 s" }
        step = [
          { do = "sleep", when = { writes = 1, within = "60 s" } },
          { do = "pause", target = "m2" },
          { do = "resume", after = "100 ms", target = "m2" },
          { do = "rolling_restart", target = "all but m2" },
        ]
    "#;
    std::fs::write(dir.path().join("paused.toml"), scenario).unwrap();
    let mut command = gauntlet(&["run", "paused.toml"]);
    let output = command.current_dir(dir.path()).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    let (_, row) = printed.split_once("  Faults").expect(&printed);
    let (row, _) = row.split_once("  Cluster").expect(&printed);
    let row = row.split_whitespace().collect::<Vec<_>>().join(" ");
    let faults: Vec<_> = row.split("; ").collect();
    let [pause, restart] = faults[..] else {
        panic!("{printed}");
    };
    assert!(pause.starts_with("m2 was paused at "), "{printed}");
    let in_turn = "m1 and m3 were restarted in turn from ";
    assert!(restart.starts_with(in_turn), "{printed}");
}
