//! What a result says about the faults of a real run.

use crate::support::Gauntlet;

/// Runs a scenario, and returns the exit code and the output without line breaks.
fn run(store: &str, scenario: &str) -> (Option<i32>, String) {
    let gauntlet = Gauntlet::new();
    let text = format!("name = 'story'\ntitle = 'A story'\n{scenario}");
    std::fs::write(gauntlet.out.path().join("story.toml"), text).unwrap();
    let output = gauntlet.call(&["run", "story.toml", "--store", store, "--seed", "1"]);
    let printed = String::from_utf8_lossy(&output.stdout);
    (
        output.status.code(),
        printed.split_whitespace().collect::<Vec<_>>().join(" "),
    )
}

#[test]
#[ignore = "needs etcd 3.5.37 and ptrace"]
fn a_kill_during_a_hold_has_its_stage_and_a_pass_gives_role_and_time() {
    let scenario = "step = [
          { do = 'arm', target = 'follower', as = 'held', fault = 'rename', act = 'hold', for = '20 s', stage = 'before-rename' },
          { do = 'defragment', target = 'held', background = true },
          { do = 'kill', when = { hit = 'rename' }, target = 'held' },
          { do = 'restart', target = 'held' },
        ]
        traffic = { profile = 'writes', time = '1 s' }";
    let (code, printed) = run("etcd@3.5.37", scenario);
    assert_eq!(code, Some(0), "{printed}");
    for part in [
        "was killed during defragmentation, before the rename (",
        ", at ",
        "caught up without a snapshot",
    ] {
        assert!(printed.contains(part), "{printed}");
    }
}

#[test]
#[ignore = "needs etcd 3.5.16"]
fn a_wait_for_a_snapshot_says_what_is_missing() {
    let scenario = "step = [
          { do = 'kill', target = 'follower', as = 'behind' },
          { do = 'restart', when = { needs_snapshot = 'behind', within = '1 s' }, target = 'behind' },
        ]
        traffic = { profile = 'writes', time = '1 s', clients = 1, rate = 20 }";
    let (code, printed) = run("etcd@3.5.16", scenario);
    assert_eq!(code, Some(2), "{printed}");
    assert!(printed.contains("etcd keeps 5000 entries"), "{printed}");
}

#[test]
#[ignore = "needs etcd 3.5.16"]
fn a_step_can_expect_the_rejection_of_its_token() {
    let put = "do = 'request', target = 'm1', user = 'alice', call = 'KV/Put', request = { key.text = 'a/x' }";
    let scenario = format!(
        "step = [
          {{ {put} }},
          {{ do = 'request', target = 'm1', send = ['user_add'] }},
          {{ {put}, rejected = 'revision of auth store is old' }},
          {{ {put} }},
        ]
        cluster = {{ members = 1, tls = true, flags = ['--auth-token=jwt,sign-method=ES256,pub-key=public-key,priv-key=key,ttl=10m'] }}
        auth.users.alice = ['a/']
        traffic = {{ profile = 'auth', prefixes = ['a/'], time = '1 s' }}"
    );
    let (code, printed) = run("etcd@3.5.16", &scenario);
    assert_eq!(code, Some(0), "{printed}");
}
