//! The files in `6a309f8/` were written by that release, with the embedded store unless they are a member's:
//!
//! | file | command |
//! | --- | --- |
//! | `run.tar.gz`, `summary.json` | `run short.toml --seed 6` |
//! | `suite.tar.gz` | `ci short.toml --seed 1` |
//! | `test.tar.gz` | `test three.toml --seed 1 -- COMMAND`, the run with faults |
//! | `hunt.tar.gz` | [`HUNT`], stopped by SIGTERM after its first finding |
//! | `members.tar.gz` | the data of `run defrag-crash --store etcd@3.5.1`, with less preallocated WAL space |
//! | `inspect.json` | `inspect m1 m2 m3 --json`, then the same for `m1`, `m2` and `m3` alone |

use std::fs;
use std::path::Path;

use serde_json::Value;

use super::{assert_keeps_fields, gauntlet, read_json, released, reported, unpack_archive};

const HUNT: [&str; 9] = [
    "hunt",
    "--store",
    "embedded",
    "--bug",
    "hash-skips",
    "--by",
    "requests",
    "--jobs",
    "1",
];

fn unpack(name: &str, into: &Path) {
    unpack_archive(&format!("6a309f8/{name}.tar.gz"), into);
}

fn copy(name: &str, into: &Path) {
    fs::copy(released("6a309f8").join(name), into.join(name)).unwrap();
}

#[test]
fn a_stored_run_is_reproduced_from_its_directory_archive_and_report() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    unpack("run", &dir.join("run"));
    copy("run.tar.gz", dir);
    let old = read_json(&dir.join("run/verdict.json"));
    assert_eq!((&old["major"], &old["minor"]), (&1.into(), &7.into()));
    for source in ["run", "run.tar.gz", "run/report.html"] {
        reported(dir, &["reproduce", source], 0);
    }
    let old_story = read_json(&dir.join("run/story.json"));
    reported(dir, &["check", "run", "--write"], 0);
    assert_keeps_fields(&old, &read_json(&dir.join("run/verdict.json")), "verdict");
    assert_keeps_fields(&old_story, &read_json(&dir.join("run/story.json")), "story");
}

#[test]
fn an_output_directory_is_used_again() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, runs) = (dir.path(), dir.path().join("runs"));
    unpack("suite", &runs);
    copy("summary.json", &runs);
    copy("short.toml", dir);
    let suite = fs::read(runs.join("results.json")).unwrap();
    let suite: reports::suite::Suite = serde_json::from_slice(&suite).unwrap();
    assert_eq!((suite.major, suite.minor, suite.cells.len()), (1, 0, 1));
    assert!(reports::suite::junit(&suite).contains("name=\"short\""));
    for (verb, name) in [("run", "summary.json"), ("ci", "results.json")] {
        let old = read_json(&runs.join(name));
        reported(dir, &[verb, "short.toml", "--seed", "7"], 0);
        let new = read_json(&runs.join(name));
        assert_ne!(old, new);
        assert_keeps_fields(&old, &new, name);
    }
}

#[test]
fn listing_a_hunt_requires_its_coverage() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    unpack("hunt", &dir.join("hunt"));
    let path = dir.join("hunt/hunt.json");
    let mut progress = read_json(&path);
    fs::remove_dir_all(dir.join("hunt/finds")).unwrap();
    fs::create_dir(dir.join("hunt/finds")).unwrap();
    for (finished, tested, code, expected) in [
        (false, 3, 2, "stopped early, after 27s of 10m"),
        (true, 0, 4, "Nothing was tested"),
        (true, 3, 0, "Covered: 3 sessions"),
    ] {
        (progress["finished"], progress["tested"]) = (finished.into(), tested.into());
        fs::write(&path, progress.to_string()).unwrap();
        let printed = reported(dir, &["hunt", "--list"], code);
        assert!(printed.contains(expected), "{printed}");
    }
    fs::write(&path, "{\"stores\": [").unwrap();
    assert!(reported(dir, &["hunt", "--list"], 2).contains("cannot be read"));
}

#[test]
fn a_hunt_is_listed_and_resumed_with_its_finding() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    unpack("hunt", &dir.join("hunt"));
    let path = dir.join("hunt/hunt.json");
    let mut old = read_json(&path);
    let name = old["finds"][0].as_str().unwrap().to_owned();
    let finding = format!("hunt/finds/{name}");
    let old_finding = read_json(&dir.join(&finding).join("find.json"));
    assert!(reported(dir, &["hunt", "--list"], 1).contains(&name));
    let requests = format!("{finding}/requests.jsonl");
    reported(dir, &[&HUNT[..5], &["--replay", &requests]].concat(), 1);

    // A hunt resumes only on the same binary of the store, which here is gauntlet's own.
    let plan = fs::read_to_string(dir.join("hunt/replays/latest/plan.toml")).unwrap();
    let plan = scenarios::plan::Plan::from_toml("plan.toml", &plan).unwrap();
    let builds = old["builds"].as_str().unwrap();
    old["builds"] = builds
        .replace(builds.split('"').nth(1).unwrap(), &plan.store.sha256)
        .into();
    fs::write(&path, old.to_string()).unwrap();
    let time = format!("{}s", old["spent_s"].as_f64().unwrap() as u64 + 2);
    let printed = reported(dir, &[&HUNT[..], &["--for", &time]].concat(), 1);
    assert!(printed.contains(&name), "{printed}");
    let new = read_json(&path);
    assert_eq!(
        (&new["first_seed"], &new["finished"]),
        (&old["first_seed"], &true.into())
    );
    assert!(new["finds"].as_array().unwrap().contains(&name.into()));
    assert_keeps_fields(
        &old_finding,
        &read_json(&dir.join(finding).join("find.json")),
        "find",
    );
}

#[test]
fn the_files_of_test_keep_their_fields() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    unpack("test", &dir.join("old"));
    copy("three.toml", dir);
    reported(dir, &["check", "old"], 0);
    let client = r#"for n in 1 2 3; do "$0" inspect --endpoints "$ETCD_ENDPOINTS"; sleep 1; done"#;
    let own = env!("CARGO_BIN_EXE_gauntlet");
    let output = gauntlet(
        dir,
        &[
            "test",
            "three.toml",
            "--seed",
            "1",
            "--",
            "sh",
            "-c",
            client,
            own,
        ],
    );
    // The exit code is 2 if none of the few requests coincides with a fault.
    assert!(matches!(output.status.code(), Some(0 | 2)), "{output:?}");
    for name in ["verdict.json", "story.json"] {
        let new = read_json(&dir.join("runs/latest").join(name));
        assert_keeps_fields(&read_json(&dir.join("old").join(name)), &new, name);
    }
}

#[test]
fn inspect_keeps_its_fields_and_verdicts() {
    let dir = tempfile::tempdir().unwrap();
    unpack("members", dir.path());
    let lines = fs::read_to_string(released("6a309f8/inspect.json")).unwrap();
    let inputs = [&["m1", "m2", "m3"][..], &["m1"], &["m2"], &["m3"]];
    assert_eq!(lines.lines().count(), inputs.len());
    for (members, old) in inputs.into_iter().zip(lines.lines()) {
        let old: Value = serde_json::from_str(old).unwrap();
        let code = i32::from(old["verdict"] != "same");
        let new = reported(
            dir.path(),
            &[&["inspect", "--json"], members].concat(),
            code,
        );
        let new: Value = serde_json::from_str(&new).unwrap();
        assert_eq!(old["verdict"], new["verdict"]);
        assert_keeps_fields(&old, &new, "inspection");
        for (number, member) in old["members"].as_array().unwrap().iter().enumerate() {
            assert_keeps_fields(member, &new["members"][number], "member");
        }
        if let ([member], 1) = (members, code) {
            let printed = reported(dir.path(), &["inspect", member, "--salvage", "new.db"], 1);
            assert!(printed.contains("`gauntlet inspect` reports"), "{printed}");
        }
    }
}

#[test]
fn salvage_applies_the_writes_that_a_killed_member_has_only_in_its_wal() {
    let dir = tempfile::tempdir().unwrap();
    unpack("members", dir.path());
    // The database is at revision 162, and the last entry is after the saved commit index.
    let printed = reported(dir.path(), &["inspect", "m2", "--salvage", "new.db"], 1);
    assert!(printed.contains("is at revision 181"), "{printed}");
    assert!(
        printed.contains("entry 216 is included, but may never"),
        "{printed}"
    );
    assert!(!printed.contains("does not match"), "{printed}");
    reported(dir.path(), &["inspect", "new.db", "m3"], 0);
    // The other members show that the entry was committed, and that there are no later ones.
    let line = ["inspect", "m2", "m1", "m3", "--salvage", "proven.db"];
    reported(dir.path(), &line, 0);

    reported(dir.path(), &["inspect", "m2", "--entry", "9999"], 64);
    let line = ["inspect", "m2", "--salvage", "m2/member/snap/new.db"];
    reported(dir.path(), &line, 64);
}

#[test]
fn a_merged_bug_keeps_its_id_and_a_users_entry_survives_a_new_built_in_one() {
    let dir = tempfile::tempdir().unwrap();
    let known = fs::read_to_string(released("d33d18f/known.toml")).unwrap();
    fs::write(
        dir.path().join("known.toml"),
        known.replace("A-17", "15919"),
    )
    .unwrap();
    let audit = reported(
        dir.path(),
        &["audit", "3.7.4", "--all", "--known", "known.toml"],
        1,
    );
    assert!(audit.contains("15919"), "{audit}");
    let line = "hunt --forget range-to-the-end --forget empty-range-end --store ./missing";
    let output = gauntlet(dir.path(), &Vec::from_iter(line.split(' ')));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        errors.contains("missing") && !errors.contains("--forget"),
        "{errors}"
    );
}
