//! Runs beyond the built-in scenarios: cluster sizes, TLS, membership changes and signals.

use crate::support::{Gauntlet, dir_of, text};

#[test]
#[ignore = "slow"]
fn one_and_five_members_and_tls_hold() {
    let gauntlet = Gauntlet::new();
    for extra in [&["--members", "1"][..], &["--members", "5"], &["--tls"]] {
        let args = [&["steady", "--seed", "3", "--time", "1s"][..], extra].concat();
        let (lines, code) = gauntlet.run(&args);
        assert_eq!(code, 0, "{extra:?}: {lines:?}");
    }
    let tls = std::fs::canonicalize(gauntlet.out.path().join("runs/latest")).unwrap();
    assert!(tls.join("tls/ca.pem").is_file());
}

#[test]
#[ignore = "needs etcd releases"]
fn the_inspect_step_reaches_pages_directly_or_fails() {
    let gauntlet = Gauntlet::new();
    let scenario = "name = 'pages'\ntitle = 't'\n[[step]]\ndo = 'inspect'\ntarget = 'm1'\n";
    std::fs::write(gauntlet.out.path().join("pages.toml"), scenario).unwrap();
    let [proxy, http] = [(); 2].map(|()| failpoints::ports::lease().unwrap());
    let moved = format!(
        "--etcd-arg=--listen-client-http-urls=http://127.0.0.1:{}",
        http.port()
    );
    for (flag, code, expected) in [
        ("--tls", 0, "pages: /metrics"),
        (&moved, 2, "serves none of"),
    ] {
        let output = gauntlet
            .command(&["run", "pages.toml", "--store=etcd@3.5.16", flag])
            .args(["--members=1", "--time=200ms"])
            .env("ALL_PROXY", format!("http://127.0.0.1:{}", proxy.port()))
            .env_remove("NO_PROXY")
            .env_remove("no_proxy")
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        let faults = text(&gauntlet.out.path().join("runs/latest/faults.jsonl"));
        assert!(faults.contains(expected), "{faults}");
    }
}

const MEMBERSHIP: &str = r#"
name = "membership"
title = "a learner joins, is promoted, and an old member leaves"
about = "Joins and leaves under traffic; pauses and a termination on the way."

[cluster]
members = 3
peer_proxies = true
snapshot_count = 100

[traffic]
time = "3 s"

[[step]]
do = "member_add"
as = "newcomer"
learner = true
after = "300 ms"

[[step]]
do = "wait_caught_up"
target = "newcomer"
timeout = "10 s"

[[step]]
do = "member_promote"
target = "newcomer"
after = "100 ms"

[[step]]
do = "pause"
target = "m2"
after = "100 ms"

[[step]]
do = "resume"
target = "m2"
after = "300 ms"

[[step]]
do = "terminate"
target = "m3"

[[step]]
do = "restart"
target = "m3"
after = "100 ms"

[[step]]
do = "member_remove"
target = "m1"
after = "300 ms"
"#;

#[test]
#[ignore = "needs etcd releases"]
fn learners_promotion_removal_pauses_and_terminations_hold_on_a_users_scenario() {
    let gauntlet = Gauntlet::new();
    std::fs::write(gauntlet.out.path().join("membership.toml"), MEMBERSHIP).unwrap();
    for store in ["etcd@3.5.16", "etcd@3.4.23"] {
        let (lines, code) = gauntlet.run(&["./membership.toml", "--store", store, "--seed", "11"]);
        assert_eq!(code, 0, "{lines:?}");
        assert_eq!(lines[0]["faults"], 8, "every step was done: {lines:?}");
        let observations = text(&dir_of(&lines[0]).join("observations.jsonl"));
        assert!(
            observations.contains(r#""learner":true"#),
            "m4 was a learner for a while"
        );
    }
}

#[test]
#[ignore = "slow"]
fn force_new_cluster_on_the_leader_keeps_every_acknowledged_write() {
    let gauntlet = Gauntlet::new();
    let step = "[[step]]\ndo = \"force_new_cluster\"\nafter = \"500 ms\"\ntarget = \"leader\"\n";
    let scenario = format!("name = \"anew\"\ntitle = \"A leader begins anew\"\n{step}");
    std::fs::write(gauntlet.out.path().join("anew.toml"), scenario).unwrap();
    let (lines, code) = gauntlet.run(&["./anew.toml", "--store", "embedded", "--seed", "1"]);
    assert_eq!(code, 0, "{lines:?}");
    let verdict = text(&dir_of(&lines[0]).join("verdict.json"));
    assert!(verdict.contains("on 1 member"), "{verdict}");
}
