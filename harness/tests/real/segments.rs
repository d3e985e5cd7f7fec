//! Long runs, with segments so small that they take seconds.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use checker::history::Folder;
use checker::verdict::Verdict;
use runner::judging::sealed::{kept, summaries};

use crate::support::{Gauntlet, wait_until};

fn long_run(gauntlet: &Gauntlet, args: &[&str]) -> (Command, PathBuf) {
    let mut command = gauntlet.command(&[&["run", "--time=8h", "--seed=1"], args].concat());
    command.env("GAUNTLET_SEGMENT_SIZE", "100KiB");
    (command, gauntlet.out.path().join("runs/latest"))
}

#[track_caller]
fn assert_exit(gauntlet: &Gauntlet, args: &[&str], code: i32) {
    let output = gauntlet.call(args);
    assert_eq!(output.status.code(), Some(code), "{output:?}");
}

#[test]
fn sealed_segments_keep_their_verdicts_after_sigkill() {
    let gauntlet = Gauntlet::new();
    let (mut command, dir) = long_run(&gauntlet, &["steady"]);
    command.env("GAUNTLET_SEGMENT_BUDGET", "0");
    let mut child = command.stderr(Stdio::null()).spawn().unwrap();
    let checked = || summaries(Folder::Dir(&dir));
    let waited = std::panic::catch_unwind(|| wait_until("5 are checked", || checked().len() >= 5));
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(waited.is_ok(), "{:?}", checked());

    assert!(
        checked()
            .iter()
            .all(|summary| summary.verdict == Verdict::Holds)
    );
    let (oldest, segment) = kept(&dir).swap_remove(0);
    assert!(oldest > 3, "older segments are only summaries");
    assert_exit(&gauntlet, &["check", "runs/latest"], 2);
    assert_exit(&gauntlet, &["report", "runs/latest"], 0);
    assert_exit(&gauntlet, &["check", segment.to_str().unwrap()], 0);

    std::fs::remove_file(segment.join("start.json.gz")).unwrap();
    assert_exit(&gauntlet, &["check", segment.to_str().unwrap()], 64);
}

#[test]
fn the_first_violation_ends_the_run() {
    let gauntlet = Gauntlet::new();
    let (mut command, dir) = long_run(&gauntlet, &["defrag-crash", "--bug=14685"]);
    let mut child = command.stdout(Stdio::null()).spawn().unwrap();
    let report = dir.join("report.html");
    if std::panic::catch_unwind(|| wait_until("it is reported", || report.exists())).is_err() {
        child.kill().unwrap();
    }
    assert_eq!(child.wait().unwrap().code(), Some(1));

    let failed = summaries(Folder::Dir(&dir)).pop().unwrap();
    assert_eq!(failed.verdict, Verdict::Violated);
    assert_eq!(kept(&dir).len() + 1, failed.number as usize);
    assert!(dir.join("members/m1/data").is_dir());
    assert_exit(&gauntlet, &["check", "runs/latest"], 1);
    // The failing segment is at the top, and needs no other.
    std::fs::remove_dir_all(dir.join("segments")).unwrap();
    assert_exit(&gauntlet, &["check", "runs/latest", "--write"], 1);
}

#[test]
#[ignore = "slow"]
fn keys_outside_the_traffics_prefixes_are_carried_without_a_read_of_all_keys() {
    let gauntlet = Gauntlet::new();
    let args = [
        "run",
        "kubernetes",
        "--without=all-keys",
        "--time=6s",
        "--set=traffic.profile.weights.kube_compact=10",
    ];
    let output = gauntlet
        .command(&args)
        .env("GAUNTLET_SEGMENT_SIZE", "100KiB")
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(!kept(&gauntlet.out.path().join("runs/latest")).is_empty());
}

#[test]
fn a_wrong_size_is_rejected_before_the_run() {
    let gauntlet = Gauntlet::new();
    let (mut command, dir) = long_run(&gauntlet, &["steady", "--set=traffic.time_ms=1"]);
    let output = command.env("GAUNTLET_SEGMENT_BUDGET", "2 gigs").output();
    let output = output.unwrap();
    assert_eq!(output.status.code(), Some(64));
    assert!(String::from_utf8_lossy(&output.stderr).contains("GAUNTLET_SEGMENT_BUDGET"));
    assert!(!dir.exists());
}
