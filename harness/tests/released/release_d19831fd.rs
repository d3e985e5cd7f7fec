//! The files in `d19831fd/` were written by that release, and the scenarios were built into it. The runs of etcd omit
//! the members' files, the report and the measurements.
//!
//! | file | command |
//! | --- | --- |
//! | `states-defrag.tar.gz` | `run states-defrag --store etcd@3.5.5 --seed 1` |
//! | `pause-under-leases.tar.gz` | `run --nemesis pause --workload leases --store etcd@3.7.5 --seed 1`, a cell of `explore`, with fewer choices |
//! | `interrupted-panic.tar.gz` | a run of etcd 3.7.5 behind a script that prints a panic with log lines in it |

use std::path::Path;

use scenarios::plan::Plan;
use serde_json::Value;

use super::{read_json, released, reported, unpack_archive};

fn unpack(name: &str) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    unpack_archive(&format!("d19831fd/{name}.tar.gz"), dir.path());
    dir
}

fn check(dir: &Path, code: i32) -> Value {
    serde_json::from_str(&reported(dir, &["check", ".", "--json"], code)).unwrap()
}

fn read_plan(dir: &Path) -> Plan {
    let text = std::fs::read_to_string(dir.join("plan.toml")).unwrap();
    Plan::from_toml("plan.toml", &text).unwrap()
}

/// This release took the log line for the panic's message, and found no site.
#[test]
fn an_interrupted_panic_gets_its_message_and_its_site() {
    let exit = |verdict: &Value| {
        let mut checks = verdict["checks"].as_array().unwrap().iter();
        let check = checks.find(|check| check["guarantee"] == "process-stays-up");
        check.unwrap()["findings"][0].clone()
    };
    let message = "panic: runtime error: invalid memory address or nil pointer dereference";
    let dir = unpack("interrupted-panic");
    assert_ne!(
        exit(&read_json(&dir.path().join("verdict.json")))["says"],
        message
    );
    let finding = exit(&check(dir.path(), 1));
    assert_eq!(finding["says"], message);
    // The release kept only ten lines, since it did not recognise the stack.
    assert_eq!(finding["facts"]["site"], "mvcc.(*store).Read");
}

#[test]
fn scenario_files_keep_their_steps() {
    let plan_of = |name: &str| {
        let file = released(&format!("d19831fd/{name}.toml"));
        let scenario = scenarios::find(file.to_str().unwrap()).unwrap();
        assert!(scenario.passed_over.is_empty(), "{name}");
        scenarios::plan(&scenario, 1, &Default::default()).unwrap()
    };
    let stored = read_plan(unpack("states-defrag").path());
    let plan = plan_of("states-defrag");
    assert_eq!(plan.steps, stored.steps);
    assert_eq!(plan.cluster.crash_states, stored.cluster.crash_states);
    for name in ["states-join", "pause-defrag"] {
        assert!(!plan_of(name).steps.is_empty(), "{name}");
    }
}
