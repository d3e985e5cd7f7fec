//! The files in `20e1f461/` were written by that release. The run of etcd omits the members' files, the report and the
//! measurements.
//!
//! | file | command |
//! | --- | --- |
//! | `defrag-crash.tar.gz` | `run defrag-crash --store etcd@3.5.5 --seed 1 --set traffic.rate=20` |

use scenarios::plan::Plan;

use super::{assert_keeps_fields, read_json, reported, unpack_archive};

#[test]
fn a_run_keeps_its_verdict_and_the_stages_that_were_functions() {
    let dir = tempfile::tempdir().unwrap();
    unpack_archive("20e1f461/defrag-crash.tar.gz", dir.path());
    let old = read_json(&dir.path().join("verdict.json"));
    assert_eq!([&old["major"], &old["minor"]], [1, 17]);
    let verdict = reported(dir.path(), &["check", ".", "--json"], 5);
    assert_keeps_fields(&old, &serde_json::from_str(&verdict).unwrap(), "verdict");

    let text = std::fs::read_to_string(dir.path().join("plan.toml")).unwrap();
    let plan = Plan::from_toml("plan.toml", &text).unwrap();
    let stages: Vec<_> = plan.stages().iter().map(|stage| stage.name).collect();
    assert_eq!(stages, ["during-copy", "after-rename"]);
    reported(dir.path(), &["report", "."], 0);
    let report = std::fs::read_to_string(dir.path().join("report.html")).unwrap();
    assert!(report.contains("during the copy"));
}
