//! The files in `2000c472/` were written by that release, and the scenarios were built into it. The runs of etcd omit
//! the members' files, the report and the measurements.
//!
//! | file | command |
//! | --- | --- |
//! | `run.tar.gz` | `run short.toml --seed 6`, with the scenario in `6a309f8/` |
//! | `results.json` | `ci short.toml --seed 1` |
//! | `NAME.tar.gz` | `run NAME --store etcd@3.5.5 --seed 1`, with less traffic |

use serde_json::{Value, json};

use super::{assert_keeps_fields, read_json, released, reported, unpack_archive};

#[test]
fn runs_keep_their_known_bugs_and_their_fields() {
    for (name, bug) in [
        ("defrag-crash", "etcd #14685"),
        ("auth-member-add", "etcd #14571"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        unpack_archive(&format!("2000c472/{name}.tar.gz"), dir.path());
        let old = read_json(&dir.path().join("verdict.json"));
        assert_eq!([&old["major"], &old["minor"]], [1, 13]);
        let new = reported(dir.path(), &["check", ".", "--json"], 5);
        let new: Value = serde_json::from_str(&new).unwrap();
        assert_eq!(new["known"][0]["issue"], bug);
        assert_keeps_fields(&old, &new, "verdict");

        let old = read_json(&dir.path().join("story.json"));
        let story: reports::Story = serde_json::from_value(old.clone()).unwrap();
        assert_keeps_fields(&old, &json!(story), "story");
    }
}

#[test]
fn a_stored_run_says_where_its_crashes_landed() {
    let printed = reported(&released("2000c472"), &["check", "defrag-crash.tar.gz"], 5);
    for line in [
        "m1 was killed during defragmentation, at an unknown stage",
        "m1 was killed just after defragmentation",
    ] {
        assert!(printed.contains(line), "{printed}");
    }
}

#[test]
fn a_stored_plan_runs_again() {
    let dir = tempfile::tempdir().unwrap();
    let archive = released("2000c472/run.tar.gz");
    reported(dir.path(), &["reproduce", archive.to_str().unwrap()], 0);
}

fn run_scenarios(flag: &str) {
    let dir = tempfile::tempdir().unwrap();
    for name in ["defrag-crash", "auth-member-add"] {
        let file = released(&format!("2000c472/{name}.toml"));
        reported(dir.path(), &["run", file.to_str().unwrap(), flag], 0);
    }
}

#[test]
fn scenario_files_still_load() {
    run_scenarios("--dry-run");
}

#[test]
#[ignore = "slow"]
fn scenario_files_still_pass() {
    run_scenarios("--seed=1");
}

#[test]
fn results_are_read_without_loss() {
    let old = read_json(&released("2000c472/results.json"));
    assert_eq!([&old["major"], &old["minor"]], [1, 5]);
    let suite: reports::suite::Suite = serde_json::from_value(old.clone()).unwrap();
    assert_keeps_fields(&old, &json!(suite), "results");
}
