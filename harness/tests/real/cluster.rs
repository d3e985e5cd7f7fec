//! Runs beyond the built-in scenarios: cluster sizes, TLS, membership changes and signals.

use crate::operators::{run, run_sound};
use crate::support::{Gauntlet, dir_of, text};

#[test]
#[ignore = "slow"]
fn one_and_five_members_and_tls_hold() {
    let gauntlet = Gauntlet::new();
    for extra in [&["--members", "1"][..], &["--members", "5"], &["--tls"]] {
        let args = [&["steady", "--seed", "3", "--time", "1s"][..], extra].concat();
        gauntlet.run_sound(&args);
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
        let line = gauntlet.run_sound(&["./membership.toml", "--store", store, "--seed", "11"]);
        assert_eq!(line["faults"], 8, "every step was done: {line}");
        let observations = text(&dir_of(&line).join("observations.jsonl"));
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
    let line = gauntlet.run_sound(&["./anew.toml", "--store", "embedded", "--seed", "1"]);
    let verdict = text(&dir_of(&line).join("verdict.json"));
    assert!(verdict.contains("on 1 member"), "{verdict}");
}

/// etcdadm #383.
#[test]
#[ignore = "needs etcd"]
fn a_member_that_joins_with_a_small_quota_stops_all_writes() {
    let tables = "traffic.preload = 200
        traffic.preload_bytes = 8192
        cluster.flags = ['--strict-reconfig-check=false']
        cluster.member = [{ name = 'm4', flags = ['--quota-backend-bytes=1048576'] }]";
    let steps = "do = 'request', target = 'm1', send = ['put']
        do = 'member_add'
        do = 'request', target = 'all', send = ['put'], rejected = 'database space exceeded', within = '10 s'";
    let gauntlet = Gauntlet::new();
    let (code, dir) = run(&gauntlet, "3.5.16", tables, steps);
    let dir = dir.expect("a run");
    let story = text(&dir.join("story.json"));
    // etcd is right to reject writes, so liveness cannot be judged.
    assert!(code == 2 && story.contains("m4 is full"), "{code}: {story}");
    assert!(text(&dir.join("faults.jsonl")).contains("database space exceeded"));
}

/// etcd #11123. The traffic ends before any lease is overdue.
#[test]
#[ignore = "needs etcd"]
fn a_leader_that_expires_no_leases_while_auth_is_on_is_caught() {
    let scenario = "name = 'leak'
        title = 'A member that joined by snapshot leads'
        cluster.snapshot_count = 50
        cluster.heartbeat = '100 ms'
        cluster.election = '3 s'
        cluster.flags = ['--strict-reconfig-check=false']
        auth.users.alice = ['k/']
        traffic = { users = ['root'], time = '1 s', clients = 1, rate = 20, lease_ttl = '5 s', weights.lease_grant = 100 }
        step = [
            { do = 'puts', count = 70, prefix = 'fill/' },
            { do = 'member_add' },
            { do = 'wait_caught_up', target = 'm4' },
            { do = 'move_leader', target = 'm4' },
        ]";
    let gauntlet = Gauntlet::new();
    std::fs::write(gauntlet.out.path().join("leak.toml"), scenario).unwrap();
    let (lines, code) = gauntlet.run(&["./leak.toml", "--store", "etcd@3.5.1", "--seed", "1"]);
    let witness = text(&dir_of(&lines[0]).join("witness.txt"));
    assert!(
        witness.contains("after it should have expired"),
        "{code}: {witness}"
    );
}

pub(crate) fn read_history(dir: &std::path::Path) -> String {
    let file = std::fs::File::open(dir.join("history.jsonl.gz")).unwrap();
    std::io::read_to_string(flate2::read::MultiGzDecoder::new(file)).unwrap()
}

/// etcd #12385. On 3.5.1, the rejection also silences the stream's first watch.
#[test]
#[ignore = "needs etcd"]
fn a_watch_on_a_stream_with_an_expired_token_is_rejected() {
    let tables = "cluster.members = 1
        cluster.flags = ['--auth-token-ttl=2']
        auth.users.alice = ['k/']
        traffic.watchers = [{ each = 3, user = 'alice', of = 'prefix', start = 'now', together = 2, stagger = '5 s' }]";
    for (release, reason, is_silenced) in [
        ("3.5.1", "permission denied", true),
        ("3.7.4", "invalid auth token", false),
    ] {
        let gauntlet = Gauntlet::new();
        let (code, dir) = run(&gauntlet, release, tables, "do = 'sleep', after = '7 s'");
        let dir = dir.expect("a run");
        let story = text(&dir.join("story.json"));
        assert_eq!(code != 0, is_silenced, "{story}");
        assert_eq!(story.contains("PR 14563"), is_silenced, "{story}");
        let is_rejection = |line: &str| line.contains("cancel_reason") && line.contains(reason);
        assert!(read_history(&dir).lines().any(is_rejection), "{release}");
    }
}

#[test]
#[ignore = "needs etcd"]
fn a_watcher_logs_in_again_after_its_token_expired() {
    let tables = "cluster.members = 1
        cluster.flags = ['--auth-token-ttl=2']
        auth.users.alice = ['k/']
        traffic.users = ['root']
        traffic.watchers = [{ user = 'alice', of = 'prefix', start = 'listed', lives = '5 s' }]";
    let gauntlet = Gauntlet::new();
    let dir = run_sound(&gauntlet, "3.7.4", tables, "do = 'sleep', after = '7 s'");
    let history = read_history(&dir);
    let logins = history
        .lines()
        .filter(|line| line.contains("authenticate") && line.contains("alice"));
    assert!(logins.count() >= 2);
}
