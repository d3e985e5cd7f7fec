//! Steps for what operators and disks do, on stock etcd.

use std::path::PathBuf;

use crate::support::{Gauntlet, dir_of, text};

/// Runs a scenario whose steps are inline tables without braces, one per line. Returns the exit code and the run directory.
pub(crate) fn run(
    gauntlet: &Gauntlet,
    release: &str,
    tables: &str,
    steps: &str,
) -> (i32, Option<PathBuf>) {
    let steps = String::from_iter(steps.trim().lines().map(|step| format!("{{ {step} }},\n")));
    let file = format!(
        "name = 's'\ntitle = 'S'\nstep = [{steps}]\ncluster.heartbeat = '50 ms'\ncluster.election = '500 ms'\n\
         traffic.time = '1 s'\ntraffic.clients = 1\ntraffic.rate = 40\n{tables}"
    );
    std::fs::write(gauntlet.out.path().join("s.toml"), file).unwrap();
    let (lines, code) = gauntlet.run(&[
        "./s.toml",
        "--store",
        &format!("etcd@{release}"),
        "--seed",
        "1",
    ]);
    (
        code,
        lines
            .first()
            .filter(|line| line["dir"].is_string())
            .map(dir_of),
    )
}

fn expect(code: i32, words: &[&str], release: &str, tables: &str, steps: &str) {
    let gauntlet = Gauntlet::new();
    let (found, dir) = run(&gauntlet, release, tables, steps);
    let story = text(&dir.expect("a run").join("story.json"));
    assert!(
        found == code && words.iter().all(|words| story.contains(words)),
        "{found}: {story}"
    );
}

#[test]
#[ignore = "needs etcd"]
fn a_wiped_follower_may_refuse_to_start_and_the_wipe_is_named() {
    let steps = "do = 'kill', after = '300 ms', target = 'follower', as = 'v'
        do = 'damage_files', target = 'v', paths = '*', how = 'remove'
        do = 'restart', target = 'v'";
    // An election would let the member catch up instead.
    let gauntlet = Gauntlet::new();
    let (code, dir) = run(&gauntlet, "3.7.4", "", steps);
    let (dir, words) = (
        dir.unwrap(),
        ["tocommit(", "damage_files", "was removed from the cluster"],
    );
    let (story, has_exited) = (
        text(&dir.join("story.json")),
        text(&dir.join("faults.jsonl")).contains("exited"),
    );
    assert!(
        code == 0
            && words
                .iter()
                .all(|words| story.contains(words) == has_exited),
        "{story}"
    );
}

#[test]
#[ignore = "needs etcd"]
fn writes_that_the_only_member_loses_with_its_files_are_not_blamed_on_it() {
    let steps = "do = 'copy_files', target = 'm1'
        do = 'puts', count = 20, prefix = 'lost/'
        do = 'kill', target = 'm1'
        do = 'roll_back', target = 'm1'
        do = 'restart', target = 'm1'";
    expect(
        2,
        &["too few members"],
        "3.5.37",
        "cluster.members = 1",
        steps,
    );
}

#[test]
#[ignore = "needs etcd"]
fn wrong_data_from_a_damaged_database_does_not_pass() {
    // After the defragmentation, the values fill nearly all of the file.
    let steps = "do = 'defragment', target = 'follower', as = 'v'
        do = 'terminate', target = 'v'
        do = 'damage_files', target = 'v', paths = 'db', how = 'flip', at = 30
        do = 'damage_files', target = 'v', paths = 'db', how = 'flip', at = 60
        do = 'restart', target = 'v'";
    expect(
        5,
        &["#14102", "had its files damaged"],
        "3.7.4",
        "traffic.preload = 20\ntraffic.preload_bytes = 100000\ntraffic.weights.compact = 0",
        steps,
    );
}

#[test]
#[ignore = "needs etcd"]
fn a_cluster_with_auth_returns_to_an_older_backup() {
    let steps = "do = 'backup', after = '300 ms', target = 'leader'
        do = 'grant_permission', user = 'alice', prefix = 'b/'
        do = 'accounts', count = 1
        do = 'puts', count = 20, prefix = 'lost/'
        do = 'kill', target = 'all'
        do = 'restore_backup', target = 'all'
        do = 'restart', target = 'all'
        do = 'member_add'
        do = 'sleep', after = '1 s'";
    expect(
        0,
        &["checked separately"],
        "3.7.4",
        "cluster.flags = ['--strict-reconfig-check=false']\ntraffic.profile = 'auth'\nauth.users.alice = ['k/']",
        steps,
    );
}

#[test]
#[ignore = "needs etcd"]
fn a_cluster_of_two_that_is_stuck_says_which_quorum_it_lacks() {
    // Without a response to fill in, the member crashes at its next read.
    let steps = "do = 'arm', target = 'm2', fault = 'f', symbol = '(*EtcdServer).Range', act = 'skip', returns = 'zero'
        do = 'sleep', when = { hit = 'f' }, after = '500 ms'";
    expect(
        1,
        &[
            "m1 needs 2 votes of m1 and m2, but m2 is not running",
            "commit_index",
        ],
        "3.7.4",
        "cluster.members = 2",
        steps,
    );
}

#[test]
#[ignore = "needs etcd"]
fn a_lease_that_elections_keep_alive_breaks_a_limit() {
    let tables = "traffic.lease_ttl = '2 s'
        traffic.weights = { lease_grant = 50, lease_revoke = 0, lease_keep_alive = 0 }
        limit = [{ measure = 'lease_lifetime', max = '2 s' }]";
    let steps =
        "repeat = 8, steps = [{ do = 'move_leader', after = '500 ms', target = 'follower' }]";
    let gauntlet = Gauntlet::new();
    let (code, dir) = run(&gauntlet, "3.5.37", tables, steps);
    let story = text(&dir.unwrap().join("story.json"));
    let expected = if story.contains("too busy") { 2 } else { 1 };
    assert!(
        code == expected && story.contains("above the maximum of 2 s"),
        "{story}"
    );
}

#[test]
#[ignore = "needs etcd"]
fn damage_from_which_a_member_has_recovered_explains_no_later_crash() {
    let steps = "do = 'terminate', after = '300 ms', target = 'm2'
        do = 'damage_files', target = 'm2', paths = 'db', how = 'remove'
        do = 'restart', target = 'm2'
        do = 'arm', target = 'm2', fault = 'f', symbol = '(*EtcdServer).Range', act = 'skip', returns = 'zero'
        do = 'sleep', when = { hit = 'f' }, after = '500 ms'";
    expect(
        1,
        &["m2 crashed"],
        "3.5.37",
        "cluster.snapshot_count = 100000",
        steps,
    );
}

#[test]
#[ignore = "needs etcd"]
fn what_a_backup_brings_back_is_healed() {
    let raise = "do = 'alarm_raise', target = 'm1'";
    let clear = "do = 'alarm_clear', target = 'm1'";
    let sleep = "do = 'sleep', after = '300 ms'";
    let clear_and_write = format!("{clear}\ndo = 'puts', count = 1, prefix = 'k/'");
    let auth = "auth.users.alice = ['k/']";
    for (tables, before_backup, after_backup, after_restore) in [
        (auth, raise, clear, sleep),
        ("", raise, clear, &clear_and_write),
        (auth, "do = 'auth_disable'", "do = 'auth_enable'", sleep),
        (auth, sleep, "do = 'auth_disable'", sleep),
    ] {
        let steps = format!(
            "{before_backup}
            do = 'backup', after = '300 ms', target = 'm1'
            {after_backup}
            do = 'kill', after = '300 ms', target = 'all'
            do = 'restore_backup', target = 'all'
            do = 'restart', target = 'all'
            {after_restore}"
        );
        expect(0, &[], "3.5.16", tables, &steps);
    }
}
