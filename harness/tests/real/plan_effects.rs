//! A plan's own effects on a cluster are not blamed on etcd, and hide none of etcd's faults.

use crate::operators::{run, run_sound};
use crate::support::{Gauntlet, text};

#[test]
#[ignore = "needs etcd"]
fn a_cluster_is_forced_from_a_member_that_is_behind() {
    // After a SIGKILL, etcd would also drop the last write that the member had.
    for fault in [
        "do = 'terminate', when = { writes = 10 }, target = 'm1'",
        "do = 'cut', when = { writes = 10 }, target = 'm1'
         do = 'terminate', when = { writes = 10 }, target = 'm1'",
    ] {
        let steps = format!(
            "{fault}
             do = 'puts', count = 20, prefix = 'lost/'
             do = 'force_new_cluster', target = 'm1'
             do = 'heal'
             do = 'member_add', learner = true, reuse = 'm2'"
        );
        let tables = "cluster.peer_proxies = true\ntraffic.profile = 'writes'";
        let gauntlet = Gauntlet::new();
        let dir = run_sound(&gauntlet, "3.7.5", tables, &steps);
        assert!(text(&dir.join("story.json")).contains("forced start discarded"));
    }
}

#[test]
#[ignore = "needs etcd"]
fn healing_repeats_a_forced_start_that_was_rejected() {
    let steps = "do = 'clients_pause', when = { writes = 60 }
        do = 'wait_caught_up', target = 'all'
        do = 'terminate', target = 'm1'
        do = 'damage_files', target = 'm1', paths = '*.wal', files = 'last', how = 'truncate', at = 90
        do = 'force_new_cluster', target = 'm1'";
    let gauntlet = Gauntlet::new();
    let dir = run_sound(&gauntlet, "3.7.5", "traffic.profile = 'writes'", steps);
    assert!(text(&dir.join("story.json")).contains("restarted on its original files"));
}

#[test]
#[ignore = "needs root, /dev/fuse and etcd"]
fn a_strict_disk_loses_the_first_start_unless_a_step_syncs_it() {
    let tables = "cluster.members = 1\ncluster.disk = 'strict'\ntraffic.profile = 'writes'";
    let steps = "do = 'power_loss', when = { writes = 10 }, target = 'm1'
        do = 'restart', target = 'm1'";
    let gauntlet = Gauntlet::new();
    let (code, dir) = run(&gauntlet, "3.7.5", tables, steps);
    let story = text(&dir.expect("a run").join("story.json"));
    assert_eq!(code, 5, "{story}");
    for words in ["took `member` from m1", "first-start-not-durable"] {
        assert!(story.contains(words), "{story}");
    }
    let steps = format!("do = 'disk_sync', target = 'all'\n{steps}");
    run_sound(&gauntlet, "3.7.5", tables, &steps);
}

#[test]
#[ignore = "needs etcd"]
fn a_removed_member_that_is_cut_off_serves_until_it_is_healed() {
    let tables = "cluster.peer_proxies = true\ncluster.flags = ['--strict-reconfig-check=false']";
    let steps = "do = 'cut', target = 'follower', as = 'old'
        do = 'member_remove', target = 'old'
        do = 'request', target = 'old', send = ['get'], no_success = '4 s'
        do = 'request', target = 'old', call = 'KV/Range', request = { key.text = 'a', serializable = true }
        do = 'heal_network', target = 'old'
        do = 'expect', target = 'old', exited = true";
    run_sound(&Gauntlet::new(), "3.7.5", tables, steps);
}

#[test]
#[ignore = "needs etcd"]
fn the_stale_read_of_a_removed_leader_is_found_and_named() {
    let args = ["removed-leader-reads", "--store=etcd@3.7.5"];
    Gauntlet::new().run_until_known("PR 22652", &args);
}

#[test]
#[ignore = "needs etcd"]
fn a_token_from_another_member_is_reported() {
    let tables = "cluster.flags = ['--strict-reconfig-check=false']
        auth.users.alice = ['a/']
        traffic.profile = 'auth'
        traffic.prefixes = ['a/']";
    let steps = "do = 'member_add', learner = true, as = 'new'
        do = 'wait_caught_up', target = 'new'
        do = 'request', target = 'new', user = 'alice', call = 'KV/Range', request = { key.text = 'a/1', serializable = true }";
    let gauntlet = Gauntlet::new();
    let dir = run_sound(&gauntlet, "3.7.5", tables, steps);
    assert!(text(&dir.join("story.json")).contains("a login at m4"));
}

#[test]
#[ignore = "needs ptrace and etcd"]
fn the_wait_for_the_cluster_version_includes_the_storage_version() {
    let steps = "do = 'arm', phase = 'start', target = 'm1', fault = 'slow', symbol = '(*serverVersionAdapter).UpdateStorageVersion', act = 'hold', for = '3 s'
        do = 'wait_cluster_version'
        do = 'expect', target = 'm1', log = '\"new-storage-version\":\"3.7.0\"', within = '0 ms'";
    run_sound(&Gauntlet::new(), "3.7.5", "cluster.members = 1", steps);
}
