//! The files in `214c2cc5/` were written by that release, with the embedded store and the inputs in `6a309f8/`:
//!
//! | file | command |
//! | --- | --- |
//! | `run.tar.gz`, `summary.json` | `run short.toml --seed 6` |
//! | `suite.tar.gz` | `ci short.toml --seed 1` |
//! | `test.tar.gz` | `test three.toml --seed 1 -- sh -c` [`CLIENT`], the run with faults, without its report |
//! | `json.tar.gz` | the output of the commands below with `--json`, in one file per command |

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::{assert_keeps_fields, read_json, released, reported, unpack_archive};

/// A test command that requests its own faults. `$0` is gauntlet.
const CLIENT: &str = r#""$0" fault kill m1 --json > fault.json
    "$0" inspect --endpoints "$ETCD_ENDPOINTS"
    "$0" fault restart m1"#;

/// A directory with the release's files and their inputs.
fn unpack() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    for name in ["run", "suite", "test", "json"] {
        unpack_archive(&format!("214c2cc5/{name}.tar.gz"), &dir.path().join(name));
    }
    for name in ["short.toml", "members.tar.gz"] {
        fs::copy(released("6a309f8").join(name), dir.path().join(name)).unwrap();
    }
    dir
}

/// Runs a command with `--json`, and compares the fields of its output with the release's.
#[track_caller]
fn assert_keeps_output(dir: &Path, command: &str, args: &[&str], code: i32) {
    let printed = reported(dir, &[&[command, "--json"], args].concat(), code);
    let old = read_json(&dir.join(format!("json/{command}.json")));
    assert_keeps_fields(&old, &serde_json::from_str(&printed).unwrap(), command);
}

fn version(file: &Value) -> Value {
    json!([file["major"], file["minor"]])
}

#[test]
fn stored_runs_are_checked_again_with_the_same_fields() {
    let dir = unpack();
    let dir = dir.path();
    assert_keeps_output(dir, "check", &["run"], 0);
    for run in ["run", "test"] {
        let paths = ["verdict.json", "story.json", "measurements.json"]
            .map(|name| dir.join(run).join(name));
        let old = paths.each_ref().map(|path| read_json(path));
        assert_eq!(version(&old[0]), json!([1, 8]));
        reported(dir, &["check", run, "--write"], 0);
        for (old, path) in old.iter().zip(paths) {
            assert_keeps_fields(old, &read_json(&path), &path.to_string_lossy());
        }
    }
}

#[test]
fn a_stored_run_is_reproduced_from_its_archive_and_report() {
    let (dir, archive) = (unpack(), released("214c2cc5/run.tar.gz"));
    for source in [archive.to_str().unwrap(), "run/report.html"] {
        reported(dir.path(), &["reproduce", source], 0);
    }
}

#[test]
fn an_output_directory_is_used_again() {
    let dir = unpack();
    let (dir, out) = (dir.path(), dir.path().join("suite"));
    fs::copy(released("214c2cc5/summary.json"), out.join("summary.json")).unwrap();
    let results = read_json(&out.join("results.json"));
    assert_eq!(version(&results), json!([1, 1]));
    assert!(
        reports::suite::junit(&serde_json::from_value(results).unwrap()).contains("name=\"short\"")
    );
    for (command, name) in [("run", "summary.json"), ("ci", "results.json")] {
        let old = read_json(&out.join(name));
        assert_keeps_output(dir, command, &["short.toml", "--seed=6", "--out=suite"], 0);
        let new = read_json(&out.join(name));
        assert_ne!(old, new);
        assert_keeps_fields(&old, &new, name);
    }
}

#[test]
fn audit_inspect_and_doctor_keep_their_fields() {
    let dir = unpack();
    assert_keeps_output(dir.path(), "audit", &["3.6.17"], 1);
    assert_keeps_output(dir.path(), "inspect", &["members.tar.gz"], 1);
    assert_keeps_output(dir.path(), "doctor", &["--store=embedded"], 0);
}

#[test]
fn test_and_fault_keep_their_fields() {
    let dir = unpack();
    let (dir, own) = (dir.path(), env!("CARGO_BIN_EXE_gauntlet"));
    assert_keeps_output(
        dir,
        "test",
        &["--store=embedded", "--", "sh", "-c", CLIENT, own],
        0,
    );
    let [old, new] = ["json/fault.json", "fault.json"].map(|name| read_json(&dir.join(name)));
    assert_keeps_fields(&old, &new, "fault");
}
