//! The files in `2000c472/` were written by that release, and the scenarios were built into it. The runs of etcd omit
//! the members' files, the report and the measurements.
//!
//! | file | command |
//! | --- | --- |
//! | `NAME.tar.gz` | `run NAME --store etcd@3.5.5 --seed 1`, with less traffic |

use super::{released, reported};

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
