//! The files in `2f83fce8/` were written by that release, and the scenarios were built into it. The runs of etcd omit
//! the members' files, the report and the measurements.
//!
//! | file | command |
//! | --- | --- |
//! | `NAME.tar.gz` | `run NAME --store etcd@3.5.5 --seed 1`, with less traffic |

use serde_json::Value;

use super::{
    assert_keeps_fields, assert_same_steps, read_json, released, reported, unpack_archive,
};

const SCENARIOS: [(&str, &str); 2] = [
    ("defrag-crash", "etcd #14685"),
    ("auth-member-crash", "etcd #14571"),
];

#[test]
fn runs_keep_their_known_bugs_their_fields_and_the_stages_of_their_crashes() {
    for (name, bug) in SCENARIOS {
        let dir = tempfile::tempdir().unwrap();
        unpack_archive(&format!("2f83fce8/{name}.tar.gz"), dir.path());
        let old_verdict = read_json(&dir.path().join("verdict.json"));
        let old_story = read_json(&dir.path().join("story.json"));
        assert_eq!([&old_verdict["major"], &old_verdict["minor"]], [1, 14]);

        let verdict = reported(dir.path(), &["check", ".", "--json", "--write"], 5);
        let verdict: Value = serde_json::from_str(&verdict).unwrap();
        assert_eq!(verdict["known"][0]["issue"], bug);
        assert_keeps_fields(&old_verdict, &verdict, "verdict");

        let story = read_json(&dir.path().join("story.json"));
        let crashes = &story["guarantees"]["crashes"];
        let mut without_roles = crashes.clone();
        for crash in without_roles.as_array_mut().unwrap() {
            let fields = crash.as_object_mut().unwrap();
            fields.retain(|name, _| name != "role" && name != "transfer");
        }
        assert_eq!(without_roles, old_story["guarantees"]["crashes"]);
        assert!(crashes[0]["landing"]["stage"].is_string(), "{crashes}");
        assert!(story["guarantees"]["reached"].is_array(), "{story}");
    }
}

#[test]
fn scenario_files_keep_their_stages() {
    for (name, _) in SCENARIOS {
        let dir = tempfile::tempdir().unwrap();
        unpack_archive(&format!("2f83fce8/{name}.tar.gz"), dir.path());
        let stored = std::fs::read_to_string(dir.path().join("plan.toml")).unwrap();
        let stored = scenarios::plan::Plan::from_toml("plan.toml", &stored).unwrap();
        let file = released(&format!("2f83fce8/{name}.toml"));
        let scenario = scenarios::find(file.to_str().unwrap()).unwrap();
        let plan = scenarios::plan(&scenario, 1, &Default::default()).unwrap();
        assert_eq!(plan.stages().len(), 2);
        assert_same_steps(&plan, &stored);
    }
}
