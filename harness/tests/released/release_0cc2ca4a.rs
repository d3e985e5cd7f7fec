//! The files in `0cc2ca4a/` were written by that release. The last two lack logs, measurements and their runs' reports.
//!
//! | file | command |
//! | --- | --- |
//! | `long.tar.gz` | `run long.toml --seed 1 --time 4s --store etcd@3.6.17`, with `GAUNTLET_SEGMENT_SIZE=100KiB` |
//! | `comparison.tar.gz` | `ci steady --seed 1 --store embedded --against embedded --bug prev-kv` |
//!
//! `real/reproduce.rs` runs the last two again.

use std::fs;
use std::path::Path;

use checker::history::Folder;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{assert_keeps_fields, read_json, released, reported, unpack_archive};

fn unpack(name: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    unpack_archive(&format!("0cc2ca4a/{name}.tar.gz"), &dir.path().join(name));
    dir
}

/// Asserts that `check` repeats the stored verdict of each guarantee, and judges as many cases.
#[track_caller]
fn assert_same_verdict(dir: &Path, run: &str) {
    let old = read_json(&dir.join(run).join("verdict.json"));
    assert_eq!([&old["major"], &old["minor"]], [1, 9]);
    let exit = old["exit"].as_i64().unwrap() as i32;
    let new: Value = serde_json::from_str(&reported(dir, &["check", run, "--json"], exit)).unwrap();
    assert_keeps_fields(&old, &new, run);
    let results = |verdict: &Value| {
        let checks = verdict["checks"].as_array().unwrap().iter();
        Vec::from_iter(checks.map(|check| {
            json!([
                check["guarantee"],
                check["verdict"],
                check["coverage"]["judged"]
            ])
        }))
    };
    assert_eq!(results(&old), results(&new), "{run}");
    assert_eq!(old["operations"], new["operations"], "{run}");
}

#[test]
fn a_stored_run_keeps_its_verdict_and_is_reproduced() {
    let (dir, archive) = (unpack("run"), released("0cc2ca4a/run.tar.gz"));
    assert_same_verdict(dir.path(), "run");
    for source in [archive.to_str().unwrap(), "run/report.html"] {
        reported(dir.path(), &["reproduce", source], 0);
    }
}

#[test]
fn each_segment_continues_from_its_stored_start() {
    let dir = unpack("long");
    let dir = dir.path();
    for run in ["long", "long/segments/000001", "long/segments/000002"] {
        assert_same_verdict(dir, run);
    }
    // Without the earlier segments, the last can only start from the release's file.
    fs::remove_dir_all(dir.join("long/segments")).unwrap();
    assert_same_verdict(dir, "long");

    let start = Folder::Dir(&dir.join("long"))
        .read_text("start.json")
        .unwrap();
    let start: Value = serde_json::from_str(&start).unwrap();
    for state in [
        "/watches/states",
        "/start/leases/0",
        "/locks/last_holders/0",
        "/precedents/accounts",
    ] {
        assert!(start["checker"].pointer(state).is_some(), "{state}");
    }
}

#[test]
fn a_long_run_is_reported_and_checked_in_its_archive() {
    let dir = unpack("long");
    let dir = dir.path();
    let old = read_json(&dir.join("long/story.json"));
    reported(dir, &["report", "long"], 0);
    assert_keeps_fields(&old, &read_json(&dir.join("long/story.json")), "story");
    let page = fs::read_to_string(dir.join("long/report.html")).unwrap();
    assert!(page.contains("3 segments") && reports::plan_in(&page).is_some());
    reported(dir, &["check", "long", "--write"], 0);
    let archive = released("0cc2ca4a/long.tar.gz");
    reported(dir, &["check", archive.to_str().unwrap()], 0);
}

#[test]
fn a_comparison_is_read_without_loss_and_its_runs_keep_their_verdicts() {
    let dir = unpack("comparison");
    let dir = dir.path();
    let old = read_json(&dir.join("comparison/results.json"));
    assert_eq!([&old["major"], &old["minor"]], [1, 2]);
    let results = serde_json::from_value(old.clone()).unwrap();
    assert!(reports::suite::comparison::junit(&results).contains("<failure"));
    assert_keeps_fields(&old, &json!(results), "results");
    for side in ["new_dir", "base_dir"] {
        let run = old["comparison"]["differences"][0][side].as_str().unwrap();
        let run = format!("comparison/{run}");
        assert_same_verdict(dir, &run);
    }
}
