//! Results that were packed and taken to another machine, which has a build but none of the job's files.

use std::fs;
use std::path::Path;

use super::extract::{commands, without_markup};
use crate::reproduce::shell;
use crate::server::Server;
use crate::support::{BUGS, COMPACTED_WATCH, CONTENDED, TestDir, text, write_build};

/// Runs a failing command in one directory. Returns another, which has its output as `my job.tgz` and in `unpacked`.
fn download(file: &str, content: &str, command: &str) -> TestDir {
    let job = TestDir::new();
    let laptop = TestDir::new();
    for dir in [job.path(), laptop.path()] {
        write_build(&dir.join("bin/etcd"), BUGS);
        write_build(&dir.join("base/etcd"), "");
    }
    fs::write(job.path().join(file), content).unwrap();
    shell(
        job.path(),
        &format!("gauntlet {command} {file} --out out"),
        1,
    );
    let pack = format!(
        "tar -C '{}/out' --exclude=data -czf 'my job.tgz' .",
        job.path().display()
    );
    shell(
        laptop.path(),
        &format!("{pack}; mkdir unpacked; tar -C unpacked -xf 'my job.tgz'"),
        0,
    );
    laptop
}

/// The first command that has a Copy button.
fn copied(page: &str) -> String {
    let (_, rest) = page.split_once(r#"<div class="again">"#).unwrap();
    commands(&without_markup(rest), |_| true).remove(0)
}

/// Pastes the command of each stored page, and returns the output.
fn paste_stored(dir: &Path) -> String {
    let pages = shell(dir, "find unpacked -name '*.html'", 0);
    let paste = |page| shell(dir, &copied(&text(&dir.join(page))), 0);
    pages.lines().map(paste).collect()
}

/// Pastes the command of each page that `serve` shows, from a renamed archive and from a directory.
fn paste_served(dir: &Path, exits: [i32; 2], symptom: &str) {
    fs::rename(dir.join("my job.tgz"), dir.join("it's <mine>.tgz")).unwrap();
    let pages = shell(dir, "find unpacked -name '*.html' -printf '/%P\n'", 0);
    assert!(pages.contains("report.html"));
    for (source, exit) in ["it's <mine>.tgz", "unpacked"].into_iter().zip(exits) {
        let server = Server::over(&dir.join(source));
        for page in pages.lines() {
            let printed = shell(dir, &copied(&server.get(page)), exit);
            assert!(printed.contains(symptom), "{page}: {printed}");
        }
    }
}

const JOB: &str = "ci --store bin/etcd --seed 1 --artifact 'my job.tgz'";
const REPRODUCED: &str = "failure was reproduced in 1 of";

#[test]
#[ignore = "slow"]
fn a_suite_whose_scenario_needs_consent() {
    let scenario = format!("cluster.env = ['TZ=UTC']{CONTENDED}");
    let laptop = download("mine.toml", &scenario, JOB);
    assert_eq!(paste_stored(laptop.path()).matches(REPRODUCED).count(), 2);
    paste_served(laptop.path(), [0, 0], REPRODUCED);
}

#[test]
#[ignore = "slow"]
fn both_builds_of_a_comparison() {
    let laptop = download(
        "mine.toml",
        CONTENDED,
        &format!("{JOB} --against base/etcd"),
    );
    let printed = paste_stored(laptop.path());
    assert_eq!(printed.matches(REPRODUCED).count(), 2, "{printed}");
    assert!(printed.contains("original run did not fail"), "{printed}");
}

#[test]
#[ignore = "slow"]
fn a_run_without_its_scenario_file() {
    let laptop = download("mine.toml", CONTENDED, "run --store bin/etcd");
    paste_served(laptop.path(), [0, 0], REPRODUCED);
}

#[test]
#[ignore = "slow"]
fn generated_requests() {
    let laptop = download(
        "mine.jsonl",
        COMPACTED_WATCH,
        "hunt --store bin/etcd --replay",
    );
    paste_served(laptop.path(), [0, 1], "missed events");
}

#[test]
#[cfg(target_arch = "x86_64")]
#[ignore = "slow"]
fn a_crash_state() {
    let run = "run --crash-states=10 --bug 14685";
    let laptop = download("mine.toml", crate::crash_states::DEFRAGMENTS, run);
    paste_served(laptop.path(), [0, 0], REPRODUCED);
}
