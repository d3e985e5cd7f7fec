//! Steps that state how the store must behave, and the scenarios that rely on them.

use crate::support::{Gauntlet, dir_of, text};

const REQUESTS: &str = r#"
name = "requests"
title = "One expectation is met, and one is wrong"

[cluster]
members = 1

[traffic]
profile = "writes"
time = "100 ms"
clients = 1
rate = 50

[[step]]
do = "request"
target = "m1"
send = ["txn_duplicate"]
rejected = "duplicate key"

[[step]]
do = "request"
target = "m1"
send = ["put"]
rejected = "permission denied"

[[step]]
do = "request"
target = "m1"
send = ["get"]
rejected = "anything"
"#;

#[test]
fn success_of_a_request_expected_to_fail_is_a_violation() {
    let gauntlet = Gauntlet::new();
    std::fs::write(gauntlet.out.path().join("requests.toml"), REQUESTS).unwrap();
    let (lines, code) = gauntlet.run(&["./requests.toml", "--store", "embedded", "--seed", "1"]);
    assert_eq!(code, 1, "{lines:?}");
    assert_eq!(lines[0]["broken"], serde_json::json!(["limits"]));
    let verdict = text(&dir_of(&lines[0]).join("verdict.json"));
    assert!(
        verdict.contains("put on m1: expected an error"),
        "{verdict}"
    );
    assert!(!verdict.contains("txn_duplicate on m1"), "{verdict}");
    // The last step relies on the one that went wrong, so it is skipped.
    assert!(!verdict.contains("get on m1"), "{verdict}");
}

#[test]
fn a_response_after_within_does_not_meet_it() {
    let steps = r#"step = [{ do = "clients_pause", after = "300 ms" },
        { do = "gofail", target = "m1", failpoint = "raftBeforeSave", terms = "1*sleep(2000)" },
        { do = "request", target = "m1", send = ["put"], within = "1 ms" }]"#;
    let (head, _) = REQUESTS.split_once("[[step]]").unwrap();
    let gauntlet = Gauntlet::new();
    std::fs::write(
        gauntlet.out.path().join("late.toml"),
        [steps, head].concat(),
    )
    .unwrap();
    let (lines, code) = gauntlet.run(&["./late.toml", "--store", "embedded", "--seed", "1"]);
    // On a busy machine, the lateness proves nothing.
    assert!(matches!(code, 1 | 2), "{lines:?}");
    let verdict = text(&dir_of(&lines[0]).join("verdict.json"));
    assert!(verdict.contains("success only after"), "{verdict}");
}

#[test]
#[ignore = "needs etcd releases and ptrace"]
fn auth_admin_detects_a_missing_permission_check() {
    let skip = "[[step]]\ndo = \"arm\"\ntarget = \"m1\"\nfault = \"unchecked\"\nact = \"skip\"\nreturns = \"zero\"\n\
                symbol = \"etcdserver.(*EtcdServer).checkMembershipOperationPermission\"\n\n[[step]]";
    let scenario = scenarios::find("auth-admin").unwrap().text;
    let gauntlet = Gauntlet::new();
    let file = gauntlet.out.path().join("unchecked.toml");
    std::fs::write(file, scenario.replacen("[[step]]", skip, 1)).unwrap();
    let (lines, code) = gauntlet.run(&["./unchecked.toml", "--store", "etcd@3.7.4", "--seed", "1"]);
    assert_eq!(code, 1, "{lines:?}");
    let verdict = text(&dir_of(&lines[0]).join("verdict.json"));
    assert!(verdict.contains("learner_add as alice on m1"), "{verdict}");
}

#[test]
#[ignore = "needs etcd releases"]
fn a_restored_cluster_has_every_acknowledged_write() {
    let gauntlet = Gauntlet::new();
    let args = ["snapshot-restore", "--store", "etcd@3.6.17", "--seed", "1"];
    let (lines, code) = gauntlet.run(&args);
    assert_eq!(code, 0, "{lines:?}");
    let faults = text(&dir_of(&lines[0]).join("faults.jsonl"));
    assert!(faults.contains("restored revision"), "{faults}");
}
