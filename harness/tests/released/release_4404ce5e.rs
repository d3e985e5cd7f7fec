//! The files in `4404ce5e/` were written by that release, or for it. Members' data is omitted.
//!
//! | file | command |
//! | --- | --- |
//! | `defragments.tar.gz` | `run defragments.toml --store etcd@3.5.5 --seed 1` |

use std::fs;
use std::path::Path;

use serde_json::Value;

use super::{released, reported, unpack_archive};

fn checked(dir: &Path, flags: &[&str], code: i32) -> Value {
    let args = [&["check", ".", "--json"], flags].concat();
    serde_json::from_str(&reported(dir, &args, code)).unwrap()
}

#[test]
fn a_known_file_keeps_its_preconditions() {
    let dir = tempfile::tempdir().unwrap();
    unpack_archive("4404ce5e/defragments.tar.gz", dir.path());
    // No listed bug of this release explains the divergence.
    let plan = dir.path().join("plan.toml");
    fs::write(
        &plan,
        fs::read_to_string(&plan)
            .unwrap()
            .replace("3.5.5", "3.5.16"),
    )
    .unwrap();
    checked(dir.path(), &[], 1);

    let known = released("4404ce5e/known.toml");
    let new = checked(dir.path(), &["--known", known.to_str().unwrap()], 5);
    assert_eq!(new["known"][0]["issue"], "ours-1");
}
