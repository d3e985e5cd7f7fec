//! The files in `4d3046af/` were written by that release, and the scenarios were built into it. The runs of etcd omit
//! the members' files, the report and the measurements.
//!
//! | file | command |
//! | --- | --- |
//! | `two-snapshots.tar.gz` | `run two-snapshots --store etcd@3.7.5 --seed 1`, with less traffic |
//! | `replace-member.tar.gz` | `run replace-member --store etcd@3.5.5 --seed 1`, with less traffic |
//! | `older-snapshot.tar.gz` | the scenario in `docs/findings/older-snapshot-last.md`, with less traffic |
//! | `canceled-watches.tar.gz` | a run of the suite `explore` on etcd 3.5.4 |

use std::path::Path;

use serde_json::{Value, json};

use super::{assert_same_steps, released, reported, unpack_archive};

fn known_bugs(verdict: &Value) -> Vec<&str> {
    let known = verdict["known"].as_array().unwrap().iter();
    known.map(|bug| bug["issue"].as_str().unwrap()).collect()
}

fn check(dir: &Path, code: i32) -> Value {
    serde_json::from_str(&reported(dir, &["check", ".", "--json"], code)).unwrap()
}

#[test]
fn watches_that_are_canceled_after_a_snapshot_are_a_known_bug() {
    let dir = tempfile::tempdir().unwrap();
    unpack_archive("4d3046af/canceled-watches.tar.gz", dir.path());
    assert!(known_bugs(&check(dir.path(), 5)).contains(&"etcd #15271"));
}

/// The learner has rejected writes before they were proposed, and so has decided nothing for the other members.
#[test]
fn a_crashed_learner_does_not_excuse_a_wrong_read_from_another_member() {
    let dir = tempfile::tempdir().unwrap();
    unpack_archive("4d3046af/replace-member.tar.gz", dir.path());
    let path = dir.path().join("history.jsonl");
    let history = std::fs::read_to_string(&path).unwrap();
    let mut records: Vec<Value> = history
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let last_value = records
        .iter_mut()
        .rev()
        .find_map(|record| record.pointer_mut("/outcome/response/kvs/0/value"));
    *last_value.unwrap() = json!("never-written");
    let lines: String = records.iter().map(|record| format!("{record}\n")).collect();
    std::fs::write(&path, lines).unwrap();
    assert_eq!(known_bugs(&check(dir.path(), 1)), ["etcd PR 17078"]);
}

#[test]
fn scenario_files_keep_their_steps() {
    for name in ["two-snapshots", "replace-member"] {
        let dir = tempfile::tempdir().unwrap();
        unpack_archive(&format!("4d3046af/{name}.tar.gz"), dir.path());
        let stored = std::fs::read_to_string(dir.path().join("plan.toml")).unwrap();
        let stored = scenarios::plan::Plan::from_toml("plan.toml", &stored).unwrap();
        let file = released(&format!("4d3046af/{name}.toml"));
        let scenario = scenarios::find(file.to_str().unwrap()).unwrap();
        let plan = scenarios::plan(&scenario, 1, &Default::default()).unwrap();
        assert_same_steps(&plan, &stored);
    }
    let clock = scenarios::find(released("4d3046af/lease-clock.toml").to_str().unwrap()).unwrap();
    assert!(clock.passed_over.is_empty());
    scenarios::plan(&clock, 1, &Default::default()).unwrap();
}
