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
    let line = gauntlet.run_sound(&args);
    let faults = text(&dir_of(&line).join("faults.jsonl"));
    assert!(faults.contains("restored revision"), "{faults}");
}

/// Runs a scenario with light traffic, and returns its exit code and verdict.
fn run_steps(store: &str, settings: &str, steps: &str) -> (i32, String) {
    let gauntlet = Gauntlet::new();
    let scenario = format!(
        "name = 'own'\ntitle = 'Own'\ntraffic = {{ profile = 'writes', time = '300 ms', clients = 1, rate = 30 }}\n{settings}\nstep = [{steps}]"
    );
    std::fs::write(gauntlet.out.path().join("own.toml"), scenario).unwrap();
    let (lines, code) = gauntlet.run(&["./own.toml", "--store", store, "--seed", "1"]);
    (code, text(&dir_of(&lines[0]).join("verdict.json")))
}

#[test]
fn own_requests_are_compared_with_their_expected_result() {
    for (expectation, exit) in [
        ("response.kvs = [{ value = 'MQ==' }]", 0),
        ("response.count = 0", 1),
        ("no_success = '60 s'", 1),
        (
            "request.revision = '$revision+100000', no_success = '200 ms'",
            0,
        ),
    ] {
        let steps = format!(
            "{{ do = 'request', target = 'm1', call = 'KV/Put', request = {{ key = 'YQ==', value = 'MQ==' }} }},
             {{ do = 'request', target = 'm1', call = 'KV/Range', request.key = 'YQ==', {expectation} }}"
        );
        let (code, verdict) = run_steps("embedded", "cluster.members = 1", &steps);
        assert_eq!(code, exit, "{expectation}: {verdict}");
    }
}

/// Steps that send these requests to m1.
fn requests_to_m1(steps: &[&str]) -> String {
    let step = |fields| format!("{{ do = 'request', target = 'm1', {fields} }},");
    steps.iter().map(step).collect()
}

#[test]
fn a_mismatch_names_the_field_of_a_key_written_as_text() {
    let steps = requests_to_m1(&[
        "call = 'KV/Put', request = { key.text = 'a', value.text = '$added' }",
        "call = 'KV/Range', request.key = 'YQ==', response.kvs = [{ value = 'JGFkZGVk', version = 2 }]",
    ]);
    let (code, verdict) = run_steps("embedded", "cluster.members = 1", &steps);
    assert_eq!(code, 1, "{verdict}");
    let title = r#""KV/Range on m1: kvs[0].version: expected 2, got 1""#;
    assert!(verdict.contains(title), "{verdict}");
}

#[test]
fn a_port_placeholder_is_one_port_throughout_a_run() {
    let url = "['http://127.0.0.1:$port1']";
    let steps = requests_to_m1(&[
        &format!(
            "call = 'Cluster/MemberAdd', request = {{ is_learner = true, peer_urls = {url} }}"
        ),
        &format!("call = 'Cluster/MemberList', response.members = [{{}}, {{ peerURLs = {url} }}]"),
    ]);
    let (code, verdict) = run_steps("embedded", "cluster.members = 1", &steps);
    assert_eq!(code, 0, "{verdict}");
}

#[test]
fn a_steady_rejection_is_the_members_response() {
    let steps = "{ do = 'request', target = 'follower', send = ['move_leader'], of = 'follower' }";
    let settings = "cluster = { members = 2, heartbeat = '100 ms', election = '1 s' }";
    let (code, verdict) = run_steps("embedded", settings, steps);
    assert!(verdict.contains("not leader"), "{verdict}");
    let is_starved = verdict.contains("the machine starved members");
    assert_eq!(code, if is_starved { 2 } else { 1 }, "{verdict}");
}

#[test]
#[ignore = "needs etcd releases"]
fn a_promotion_through_a_follower_quotes_the_leaders_reason() {
    let settings = "auth.users.alice = ['k/']
        cluster = { members = 2, heartbeat = '100 ms', election = '1 s', flags = ['--strict-reconfig-check=false'] }";
    let steps = "{ do = 'member_add', learner = true },
        { do = 'request', target = 'follower', send = ['member_promote'] },
        { do = 'move_leader', target = 'm3' }";
    let (code, verdict) = run_steps("etcd@3.7.4", settings, steps);
    assert_eq!(code, 0, "{verdict}");
    let (steps, _) = steps.rsplit_once(",\n").unwrap();
    let (code, verdict) = run_steps("etcd@3.5.16", settings, steps);
    assert!(matches!(code, 1 | 5), "{verdict}");
    assert!(verdict.contains("user name is empty"), "{verdict}");
}

#[test]
#[ignore = "needs etcd releases"]
fn passwords_are_those_that_etcd_stores() {
    // The base64 of a bcrypt hash of "b".
    let hash = "hashedPassword = 'JDJhJDA0JGFiY2RlZmdoaWprbG1ub3BxcnN0dXUxMmYuUHU4aWMwQTk2NUJmVHdHY1c2eDdYaW45WGd1'";
    let log_in = |password| {
        format!("call = 'Auth/Authenticate', request = {{ name = 'u', password = '{password}' }}")
    };
    let change = "call = 'Auth/UserChangePassword'";
    let steps = requests_to_m1(&[
        &format!("call = 'Auth/UserAdd', request = {{ name = 'u', {hash} }}"),
        &log_in(""),
        &format!("{change}, request = {{ name = 'u', password = 'a', {hash} }}"),
        &log_in("a"),
        &format!("{change}, request = {{ name = 'u', {hash} }}"),
        &log_in("b"),
    ]);
    let settings = "cluster.members = 1\nauth.users.alice = ['k/']";
    let (code, verdict) = run_steps("etcd@3.7.4", settings, &steps);
    assert_eq!(code, 0, "{verdict}");
}

#[test]
fn a_request_that_was_never_sent_does_not_meet_no_success() {
    let steps = "{ do = 'kill', target = 'm1' },
        { do = 'request', target = 'm1', send = ['get'], no_success = '2 s' },
        { do = 'restart', target = 'm1' }";
    let (code, verdict) = run_steps("embedded", "cluster.members = 1", steps);
    assert_eq!(code, 2, "{verdict}");
    assert!(verdict.contains("never reached"), "{verdict}");
}

#[test]
#[ignore = "needs etcd releases"]
fn a_request_that_waits_for_a_killed_leader_does_not_meet_no_success() {
    let steps = "{ do = 'wait_caught_up', target = 'follower', as = 'left' },
        { do = 'kill', target = 'leader' },
        { do = 'request', target = 'left', send = ['put'], no_success = '6 s' }";
    let tables = "cluster = { heartbeat = '100 ms', election = '1 s' }";
    let (code, verdict) = run_steps("etcd@3.7.5", tables, steps);
    assert_eq!(code, 1, "{verdict}");
}

#[test]
#[ignore = "needs etcd releases"]
fn a_misspelt_label_accuses_no_store() {
    let steps = r#"{ do = 'expect', target = 'm1', metric = 'grpc_server_handled_total{grpc_cod="OK"}', min = 1, within = '100 ms' }"#;
    let (code, verdict) = run_steps("etcd@3.7.5", "cluster.members = 1", steps);
    assert_eq!(code, 2, "{verdict}");
    assert!(verdict.contains("no label grpc_cod"), "{verdict}");
}

/// etcd #11198.
#[test]
#[ignore = "needs etcd releases"]
fn an_isolated_member_lists_the_members_only_in_3_4() {
    let steps = "{ do = 'cut', target = 'follower', as = 'far' },
        { do = 'request', target = 'far', call = 'Cluster/MemberList', request.linearizable = true, no_success = '3 s' }";
    for (store, exit) in [("etcd@3.4.23", 1), ("etcd@3.5.16", 0)] {
        let (code, verdict) = run_steps(store, "cluster.peer_proxies = true", steps);
        assert_eq!(code, exit, "{store}: {verdict}");
    }
}

#[test]
#[ignore = "needs etcd releases"]
fn own_requests_may_change_accounts_and_hold_locks() {
    let steps = requests_to_m1(&[
        "call = 'Auth/UserAdd', request = { name = 'eve', password = 'own' }",
        "call = 'KV/Put', user = 'eve', request.key = 'YQ==', rejected = 'permission denied'",
        "call = 'Auth/UserDelete', request.name = 'bob'",
        "call = 'Lease/LeaseGrant', request = { ID = 7, TTL = 600 }",
        "call = 'Election/Campaign', request = { name = 'ZQ==', lease = 7, value = 'MQ==' }",
        "call = 'Election/Leader', request.name = 'ZQ==', response.kv.value = 'MQ=='",
        "call = 'Election/Leader', request.name.text = 'other', rejected = 'no leader'",
    ]);
    let users = "auth.users = { alice = ['k/'], bob = ['k/'] }";
    let (code, verdict) = run_steps("etcd@3.7.4", users, &steps);
    assert_eq!(code, 0, "{verdict}");
}

#[test]
fn a_change_of_membership_that_succeeds_violates_only_the_expectation() {
    for (members, request) in [
        (3, "send = ['member_remove'], of = 'm3'"),
        (3, "call = 'Cluster/MemberRemove', request.ID = '$member3'"),
        (1, "send = ['member_add']"),
    ] {
        let settings = format!(
            "cluster = {{ members = {members}, heartbeat = '100 ms', election = '1 s', flags = ['--strict-reconfig-check=false'] }}"
        );
        let step = format!(
            "{{ do = 'request', after = '200 ms', target = 'm1', {request}, rejected = 'unhealthy' }}"
        );
        let (code, verdict) = run_steps("embedded", &settings, &step);
        let verdict: serde_json::Value = verdict.parse().unwrap();
        let checks = verdict["checks"].as_array().unwrap().iter();
        let broken: Vec<_> = checks
            .filter(|check| check["verdict"] == "violated")
            .map(|check| check["guarantee"].as_str().unwrap())
            .collect();
        assert_eq!((code, broken), (1, vec!["limits"]), "{request}");
    }
}
