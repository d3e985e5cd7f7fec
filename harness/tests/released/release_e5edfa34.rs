//! The files in `e5edfa34/` were written by that release. Only the first run has its measurements and its report.
//!
//! | file | command |
//! | --- | --- |
//! | `kept.tar.gz` | `run defragments.toml --seed 1 --crash-states=20 --store etcd@3.5.5` |
//! | `states.tar.gz` | the same with `--store etcd@3.5.16` |
//! | `damage.tar.gz` | `run damage.toml --seed 1 --store etcd@3.5.16` |
//! | `restore.tar.gz` | `run restore.toml --seed 1 --store etcd@3.5.16` |
//!
//! `real/reproduce.rs` runs those of etcd again.

use serde_json::Value;

use super::{assert_keeps_fields, read_json, reported, unpack_archive};

fn verdicts(judgement: &Value) -> Vec<[&Value; 2]> {
    let checks = judgement["checks"].as_array().unwrap().iter();
    checks
        .map(|check| [&check["guarantee"], &check["verdict"]])
        .collect()
}

/// Asserts that `check` repeats the stored verdict of each guarantee, and that the summary has these phrases both before
/// and after the verdict is written again.
fn assert_same_result(name: &str, exit: i32, phrases: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let run = dir.join(name);
    unpack_archive(&format!("e5edfa34/{name}.tar.gz"), &run);
    let old = read_json(&run.join("verdict.json"));
    assert_eq!([&old["major"], &old["minor"]], [1, 10]);
    let new = serde_json::from_str(&reported(dir, &["check", name, "--json"], exit)).unwrap();
    assert_keeps_fields(&old, &new, name);
    assert_eq!(verdicts(&old), verdicts(&new));
    assert_eq!(old["operations"], new["operations"]);

    let assert_summary = || {
        std::fs::remove_file(run.join("story.json")).unwrap();
        reported(dir, &["report", name], 0);
        let story = read_json(&run.join("story.json")).to_string();
        for phrase in phrases {
            assert!(story.contains(phrase), "{phrase}: {story}");
        }
    };
    assert_summary();
    reported(dir, &["check", name, "--write"], exit);
    assert_summary();
}

#[test]
fn a_bad_crash_state_keeps_its_known_bug() {
    assert_same_result("kept", 5, &["#14685", "would leave m1"]);
}

#[test]
fn good_crash_states_still_pass() {
    assert_same_result("states", 0, &["20 of the 277 states"]);
}

#[test]
fn damaged_files_still_explain_an_exit() {
    assert_same_result(
        "damage",
        0,
        &["tocommit(15)", "was removed from the cluster"],
    );
}

#[test]
fn a_restore_still_has_two_histories() {
    assert_same_result("restore", 0, &["the restore discarded"]);
}
