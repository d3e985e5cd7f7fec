//! What must work for the files of every release. A new release gets a directory, and a row in [`RELEASES`].
//!
//! From `6a309f8` on, `run.tar.gz` is from `run 6a309f8/short.toml --seed 6`, and `results.json` from
//! `ci 6a309f8/short.toml --seed 1`. The module of each release says how its other files were made.

use serde_json::{Value, json};

use super::{assert_keeps_fields, read_json, released, reported, unpack_archive};

pub(super) struct Release {
    pub(super) commit: &'static str,
    /// The minor version of its run directories.
    run_minor: u64,
    /// The minor version of its `results.json`, if that file is stored.
    results_minor: Option<u64>,
    /// Its stored runs besides `run.tar.gz`, each with the known bug that it has, if any.
    runs: &'static [(&'static str, Option<&'static str>)],
}

const DEFRAG: Option<&str> = Some("etcd #14685");
const AUTH: Option<&str> = Some("etcd #14571");

#[rustfmt::skip]
pub(super) const RELEASES: [Release; 13] = [
    Release { commit: "3e0c0f3", run_minor: 1, results_minor: None, runs: &[] },
    Release { commit: "d33d18f", run_minor: 4, results_minor: None, runs: &[] },
    Release { commit: "6a309f8", run_minor: 7, results_minor: None, runs: &[] },
    Release { commit: "214c2cc5", run_minor: 8, results_minor: None, runs: &[] },
    Release { commit: "0cc2ca4a", run_minor: 9, results_minor: None, runs: &[] },
    Release { commit: "e5edfa34", run_minor: 10, results_minor: Some(3), runs: &[] },
    Release { commit: "d3cf7a03", run_minor: 11, results_minor: None, runs: &[] },
    Release { commit: "4404ce5e", run_minor: 12, results_minor: None, runs: &[("defragments", DEFRAG)] },
    Release { commit: "2000c472", run_minor: 13, results_minor: Some(5), runs: &[("defrag-crash", DEFRAG), ("auth-member-add", AUTH)] },
    Release { commit: "2f83fce8", run_minor: 14, results_minor: Some(5), runs: &[("defrag-crash", DEFRAG), ("auth-member-crash", AUTH)] },
    Release { commit: "4d3046af", run_minor: 15, results_minor: Some(5), runs: &[
        // These bugs' signatures need evidence that this release did not look for.
        ("two-snapshots", Some("etcd #18055")),
        ("replace-member", Some("etcd PR 17078")),
        ("older-snapshot", Some("older-snapshot-last")),
    ] },
    Release { commit: "d19831fd", run_minor: 16, results_minor: Some(5), runs: &[("states-defrag", DEFRAG), ("pause-under-leases", None)] },
    Release { commit: "20e1f461", run_minor: 17, results_minor: Some(5), runs: &[("defrag-crash", DEFRAG)] },
];

#[test]
fn runs_keep_their_verdicts_their_known_bugs_and_their_fields() {
    for release in &RELEASES {
        for (name, bug) in [("run", None)].iter().chain(release.runs) {
            let archive = format!("{}/{name}.tar.gz", release.commit);
            let dir = tempfile::tempdir().unwrap();
            let dir = dir.path();
            unpack_archive(&archive, dir);
            let old = read_json(&dir.join("verdict.json"));
            assert_eq!(
                [&old["major"], &old["minor"]],
                [1, release.run_minor],
                "{archive}"
            );

            let exit = if bug.is_some() { 5 } else { 0 };
            let new: Value =
                serde_json::from_str(&reported(dir, &["check", ".", "--json"], exit)).unwrap();
            let known = new["known"].as_array().into_iter().flatten();
            let known: Vec<_> = known.map(|bug| bug["issue"].as_str().unwrap()).collect();
            assert_eq!(known, bug.as_slice(), "{archive}");
            assert_keeps_fields(&old, &new, &archive);

            if dir.join("story.json").exists() {
                let old = read_json(&dir.join("story.json"));
                let story: reports::Story = serde_json::from_value(old.clone()).unwrap();
                assert_keeps_fields(&old, &json!(story), &archive);
            }
            reported(dir, &["report", "."], 0);
        }
    }
}

#[test]
fn stored_plans_run_again() {
    for release in &RELEASES {
        let dir = tempfile::tempdir().unwrap();
        let archive = released(release.commit).join("run.tar.gz");
        reported(dir.path(), &["reproduce", archive.to_str().unwrap()], 0);
    }
}

#[test]
fn results_are_read_without_loss() {
    for release in &RELEASES {
        let Some(minor) = release.results_minor else {
            continue;
        };
        let old = read_json(&released(release.commit).join("results.json"));
        assert_eq!([&old["major"], &old["minor"]], [1, minor]);
        let suite: reports::suite::Suite = serde_json::from_value(old.clone()).unwrap();
        assert_keeps_fields(&old, &json!(suite), release.commit);
    }
}
