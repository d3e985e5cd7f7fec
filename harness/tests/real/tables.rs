//! Uses every action, event and measurement on the oldest and the newest release.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::operators::run;
use crate::support::{Gauntlet, text};

/// The tables and steps of each scenario.
pub(crate) const TOURS: [(&str, &str); 8] = [
    (
        "cluster.peer_proxies = true
        cluster.snapshot_count = 20
        cluster.flags = ['--snapshot-catchup-entries=5']
        traffic.profile = 'kubernetes'",
        "do = 'slow_link', target = 'follower', as = 'a', delay = '5 ms'
        do = 'drop_connections', target = 'a'
        do = 'cut', target = 'a'
        do = 'puts', count = 150, prefix = 'fill/', background = true
        do = 'sleep', after = '2500 ms'
        do = 'heal_network', when = { needs_snapshot = 'a' }, target = 'a'
        do = 'wait_caught_up', when = { follows = 'a' }, target = 'a'
        do = 'compare_members'
        do = 'clock', target = 'a', by = '1 day', direction = 'back'
        do = 'move_leader', target = 'a'
        do = 'pause', when = { leads = 'a' }, target = 'follower', as = 'b'
        do = 'resume', when = { revision = 2 }, target = 'b'
        do = 'terminate', when = { writes = 2 }, target = 'b'
        do = 'restart', target = 'b'
        do = 'power_cycle'",
    ),
    (
        "cluster.members = 1
        cluster.flags = ['--auth-token-ttl=2']
        auth.users.alice = ['k/']
        traffic.profile = 'auth'",
        "do = 'accounts', count = 1
        do = 'grant_permission', user = 'alice', prefix = 'b/'
        do = 'revoke_permission', user = 'alice', prefix = 'b/'
        do = 'token_lifetime', target = 'm1'
        do = 'restore_options', keep_ids = true
        do = 'restore', target = 'm1'
        do = 'auth_disable'
        do = 'auth_enable'",
    ),
    (
        "cluster.members = 1
        traffic.weights = { lease_grant = 20, lease_keep_alive = 0 }
        limit = [{ measure = 'lease_lifetime', max = '5 min' }]",
        "do = 'snapshot', background = true, when = { log = 'efragment', of = 'm1' }, target = 'm1'
        do = 'arm', target = 'm1', fault = 'f', symbol = 'backend.defragdb', act = 'hold', for = '10 s'
        do = 'defragment', background = true, target = 'm1'
        do = 'sleep', after = '1 ms', when = { in_flight = 'defragment', at = 'm1' }
        do = 'release', when = { hit = 'f' }, fault = 'f'
        do = 'disarm', fault = 'f'
        do = 'delay_threads', target = 'm1', functions = 'mvcc.(*store).Read', up_to = '5 ms'
        do = 'disarm', when = { hit = 'delays' }, fault = 'delays'
        do = 'fill_log', megabytes = 1
        do = 'lease_churn', count = 2, prefix = 'l/'
        do = 'sorted_reads', target = 'm1'
        do = 'compact', via = 'm1'
        do = 'inspect', target = 'm1'
        do = 'unhelpful_clients', target = 'm1', count = 2, for = '300 ms'
        do = 'alarm_raise', target = 'm1'
        do = 'alarm_clear', when = { alarm = 'NOSPACE' }, target = 'm1'
        do = 'corrupt_alarm', target = 'm1'
        do = 'request', target = 'm1', send = ['put']
        do = 'expect', target = 'm1', page = '/health'
        do = 'clients_pause'
        do = 'survey', target = 'm1', state = 'new', scope = 'reads'
        do = 'corrupt_value', target = 'm1', key = 'gauntlet/request'
        do = 'repair_value', target = 'm1', key = 'gauntlet/request'
        do = 'clients_resume'
        do = 'rolling_restart', target = 'm1'",
    ),
    (
        "cluster.disk = true",
        "do = 'disk_fault', target = 'm1', fault = 'f', kind = 'slow_fsync', for = '10 ms', paths = '*.wal'
        do = 'disk_heal', when = { hit = 'f' }, target = 'm1'
        do = 'disk_sync', target = 'm2'
        do = 'power_loss', target = 'm2'
        do = 'heal'",
    ),
    (
        "cluster.members = 2
        cluster.flags = ['--strict-reconfig-check=false']",
        "do = 'arm', target = 'joining', as = 'new', fault = 'f', symbol = 'wal.Create', act = 'kill'
        do = 'member_add', learner = true, via = 'follower'
        do = 'restart', when = { hit = 'f' }, target = 'new'
        do = 'wait_caught_up', target = 'new'
        do = 'member_promote', target = 'new'
        do = 'member_update', target = 'new'
        do = 'member_remove', target = 'm1', via = 'm1'
        do = 'restart', target = 'm1'
        do = 'reuse_address', target = 'm1'
        do = 'member_add'
        do = 'clients_pause'
        do = 'sleep', after = '500 ms'
        do = 'force_new_cluster', target = 'leader'
        do = 'clients_resume'",
    ),
    (
        "",
        "do = 'backup', after = '200 ms', target = 'm1'
        do = 'copy_files', target = 'm2'
        do = 'kill', target = 'm2'
        do = 'flip_bit', target = 'm2'
        do = 'damage_files', target = 'm2', paths = 'db', how = 'zero'
        do = 'roll_back', target = 'm2'
        do = 'kill', target = 'm1'
        do = 'restore_backup', target = 'all but m3'
        do = 'restart', target = 'all but m3'",
    ),
    (
        "cluster.peer_proxies = true
        cluster.client_proxies = true
        auth.users.alice = ['k/']
        traffic.profile = 'auth'
        traffic.lease_ttl = '1 s'
        traffic.weights = { lease_grant = 20, watch = 30 }",
        "do = 'flap_connections', after = '300 ms', count = 1
        do = 'lose_response'
        do = 'compact_past_watches'
        do = 'blackhole_member', for = '200 ms'
        do = 'expire_leases'
        do = 'expire_tokens'",
    ),
    (
        "cluster.members = 1",
        "do = 'wait_cluster_version'
        do = 'downgrade_cancel'
        do = 'downgrade', store = 'etcd@3.6.17'
        do = 'swap', target = 'm1', store = 'etcd@3.6.17'
        do = 'rolling_restart', target = 'm1'",
    ),
];

/// The tour that etcd 3.4 must reject, since it cannot be downgraded.
const DOWNGRADE_TOUR: usize = 7;

/// Only a binary that was built with gofail has failpoints, so every release must reject this.
const GOFAIL: &str =
    "do = 'gofail', target = 'm1', failpoint = 'raftBeforeSave', terms = 'sleep(1)'";

const NOTHING_RAN: i32 = 4;

fn walk(release: &str, absent: &[&str]) {
    let is_old = release.starts_with("3.4.");
    let mut measured = BTreeSet::new();
    for (index, (tables, steps)) in TOURS.iter().enumerate() {
        let gauntlet = Gauntlet::new();
        let (code, dir) = run(&gauntlet, release, tables, steps);
        if is_old && index == DOWNGRADE_TOUR {
            assert_eq!(code, NOTHING_RAN);
            continue;
        }
        let dir = dir.unwrap_or_else(|| panic!("tour {index} exited with {code}"));
        let faults = text(&dir.join("faults.jsonl"));
        let has_failed = faults.contains("\"failed\"") || faults.contains("\"skipped\"");
        assert!(
            [0, 5].contains(&code) && !has_failed,
            "tour {index}: {code}\n{faults}\n{}",
            text(&dir.join("story.json"))
        );
        let measurements: Value =
            serde_json::from_str(&text(&dir.join("measurements.json"))).unwrap();
        let names = measurements["measurements"]
            .as_array()
            .unwrap()
            .iter()
            .map(|entry| entry["name"].as_str().unwrap());
        measured.extend(names.map(|name| name.split_inclusive(':').next().unwrap().to_owned()));
    }
    assert_eq!(run(&Gauntlet::new(), release, "", GOFAIL).0, NOTHING_RAN);
    let missing = Vec::from_iter(
        checker::measure::names()
            .into_iter()
            .filter(|name| !measured.contains(name)),
    );
    assert_eq!(missing, absent);
    for name in absent {
        let limit = format!("limit = [{{ measure = '{name}', min = '50 %' }}]");
        assert_eq!(
            run(&Gauntlet::new(), release, &limit, "do = 'heal'").0,
            NOTHING_RAN,
            "{name}"
        );
    }
}

#[test]
fn the_tours_have_every_action_and_event() {
    let schema: Value = serde_json::from_str(scenarios::schema::SCENARIO).unwrap();
    let step = &schema["definitions"]["step"]["properties"];
    let all = String::from_iter(TOURS.map(|(_, steps)| steps)) + GOFAIL;
    let actions = step["do"]["anyOf"]
        .as_array()
        .unwrap()
        .iter()
        .map(|action| format!("do = '{}'", action["const"].as_str().unwrap()));
    let events = step["when"]["properties"]
        .as_object()
        .unwrap()
        .keys()
        .filter(|field| *field != "within")
        .map(|field| format!(" {field} = "));
    let unused = Vec::from_iter(actions.chain(events).filter(|text| !all.contains(text)));
    assert_eq!(unused, [""; 0]);
}

#[test]
#[ignore = "needs etcd and root"]
fn everything_works_on_the_oldest_release_or_is_rejected() {
    walk("3.4.23", &["readyz_ok", "livez_ok"]);
}

#[test]
#[ignore = "needs etcd and root"]
fn everything_works_on_the_newest_release() {
    walk("3.7.4", &[]);
}
