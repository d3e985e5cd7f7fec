//! The files in `d3cf7a03/` were written by that release. Members' data and some reports are omitted.
//!
//! | file | command |
//! | --- | --- |
//! | `comparison.tar.gz` | `ci two-puts.toml --store bin/etcd --against embedded --seed 1 --out job`, with [`FAULTY`] |
//! | `test.tar.gz` | `test one.toml --seed 1 --out job -- sh client.sh`, with a script that exits with 3 |

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use serde_json::{Value, json};

use super::{Server, assert_keeps_fields, gauntlet, read_json, released, reported, unpack_archive};

/// The arguments with which the script `bin/etcd` starts gauntlet.
const FAULTY: &str = "store --max-txn-ops=1";

/// The two forms of an archive in the directory that [`download`] returns.
const SOURCES: [&str; 2] = ["packed.tar.gz", "unpacked"];

fn download(name: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let archive = format!("d3cf7a03/{name}.tar.gz");
    fs::copy(released(&archive), dir.path().join(SOURCES[0])).unwrap();
    unpack_archive(&archive, &dir.path().join(SOURCES[1]));
    dir
}

#[test]
fn a_comparison_is_read_without_loss_and_served() {
    let dir = download("comparison");
    let old = read_json(&dir.path().join("unpacked/results.json"));
    assert_eq!([&old["major"], &old["minor"]], [1, 4]);
    let results = serde_json::from_value(old.clone()).unwrap();
    assert!(reports::suite::comparison::junit(&results).contains("<failure"));
    assert_keeps_fields(&old, &json!(results), "results");
    let run = old["comparison"]["differences"][0]["new_dir"]
        .as_str()
        .unwrap();
    for source in SOURCES.map(|source| dir.path().join(source)) {
        let server = Server::over(&source);
        assert!(server.get("/").contains("1 failed job"));
        let command = format!("<code>gauntlet reproduce {}", source.display());
        for page in ["/index.html", &format!("/{run}/report.html")] {
            assert!(server.get(page).contains(&command), "{page}");
        }
    }
}

#[test]
fn a_regression_is_reproduced_only_on_the_faulty_build() {
    let dir = download("comparison");
    let dir = dir.path();
    let script = format!(
        "#!/bin/sh\nexec '{}' {FAULTY} \"$@\"\n",
        env!("CARGO_BIN_EXE_gauntlet")
    );
    fs::write(dir.join("etcd"), script).unwrap();
    fs::set_permissions(dir.join("etcd"), fs::Permissions::from_mode(0o755)).unwrap();
    for source in SOURCES {
        let printed = reported(dir, &["reproduce", source, "--store=./etcd"], 0);
        assert!(printed.contains("reproduced in 1 of 1"), "{printed}");
    }
    reported(
        dir,
        &[
            "reproduce",
            SOURCES[0],
            "--store=embedded",
            "--expect=holds",
            "--runs=1",
        ],
        0,
    );
}

#[test]
fn a_failed_test_is_served_as_a_failure() {
    let dir = download("test");
    for source in SOURCES {
        let list = Server::over(&dir.path().join(source)).get("/");
        assert!(
            list.contains("1 failed test") && !list.contains("1 passed"),
            "{list}"
        );
    }
}

#[test]
fn a_failed_test_is_repeated_only_with_its_command_and_with_consent() {
    let dir = download("test");
    let dir = dir.path();
    fs::copy(released("d3cf7a03/one.toml"), dir.join("one.toml")).unwrap();
    fs::write(dir.join("client.sh"), "touch ran; exit 3").unwrap();
    let command = "--allow-command=sh client.sh";
    let scenario = "--allow-command=one.toml";
    for args in [
        &["reproduce", "packed.tar.gz", scenario][..],
        &["reproduce", "unpacked", command],
        &["reproduce", "unpacked/latest"],
        &["reproduce", "unpacked/latest/plan.toml", command, scenario],
        &["shrink", "packed.tar.gz", command, scenario],
    ] {
        let output = gauntlet(dir, args);
        assert_eq!(output.status.code(), Some(64), "{args:?}: {output:?}");
        assert!(
            String::from_utf8_lossy(&output.stderr).contains("gauntlet test"),
            "{output:?}"
        );
        assert!(!dir.join("ran").exists() && !dir.join("runs").exists());
    }

    let args = [
        "reproduce",
        "packed.tar.gz",
        command,
        scenario,
        "--runs=1",
        "--json",
    ];
    for (script, exit, result) in [("exit 3", 0, "reproduced"), ("exit 4", 1, "other_failures")] {
        fs::write(dir.join("client.sh"), script).unwrap();
        let report: Value = serde_json::from_str(&reported(dir, &args, exit)).unwrap();
        assert_eq!(report[result], 1, "{report}");
    }
    assert!(!dir.join("job").exists(), "the stored --out was used");
}
