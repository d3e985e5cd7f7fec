//! `member_add` with `reuse`, on real members.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

use crate::support::{Gauntlet, text};

const SCENARIO: &str = "name = 'replaced'
    title = 'Replaced'
    cluster = { peer_proxies = true, client_proxies = true, flags = ['--strict-reconfig-check=false'] }
    traffic = { profile = 'writes', time = '1 s', clients = 3, rate = 20 }
    step = [
      { do = 'member_remove', target = 'm2' },
      { do = 'member_add', reuse = 'm2' },
      { do = 'cut', target = 'm4' },
      { do = 'heal_network', after = '100 ms', target = 'm4' },
      { do = 'kill', target = 'm4' },
      { do = 'restart', target = 'm4' },
    ]";

#[test]
#[ignore = "needs etcd 3.5.37"]
fn a_successor_has_the_old_name_and_addresses_but_its_own_id_and_records() {
    let gauntlet = Gauntlet::new();
    let dir = gauntlet.out.path();
    std::fs::write(dir.join("replaced.toml"), SCENARIO).unwrap();
    let output = gauntlet.call(&["run", "replaced.toml", "--store", "etcd@3.5.37"]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");

    let logged = |member: &str, field: &str| -> BTreeSet<String> {
        let log =
            std::fs::read_to_string(dir.join(format!("runs/latest/members/{member}/log"))).unwrap();
        let lines = log
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines
            .filter_map(|line| Some(line.get(field)?.to_string()))
            .collect()
    };
    for field in [
        "name",
        "listen-peer-urls",
        "initial-advertise-peer-urls",
        "advertise-client-urls",
    ] {
        assert!(!logged("m2", field).is_empty(), "{field}");
        assert_eq!(logged("m2", field), logged("m4", field), "{field}");
    }
    let ids = ["m2", "m4"].map(|member| logged(member, "local-member-id"));
    assert!(!ids[0].is_empty() && ids[0].is_disjoint(&ids[1]), "{ids:?}");

    assert_removal_waited_for_polls(dir);
}

/// The first polls start together with the step. One that overlaps the removal can trigger etcd's PR 22188.
fn assert_removal_waited_for_polls(dir: &Path) {
    const DRAIN_LIMIT_NS: u64 = 300_000_000;
    let records = |file: &str| -> Vec<Value> {
        let lines = text(&dir.join("runs/latest").join(file));
        let lines = lines.lines();
        lines
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    };
    let observations = records("observations.jsonl");
    let faults = records("faults.jsonl");
    let step = faults
        .iter()
        .find(|record| record["action"] == "member_remove");
    let began = step.unwrap()["at"].as_u64().unwrap();
    let removal = observations
        .iter()
        .find(|record| record["request"]["call"] == "remove");
    let sent = removal.unwrap()["at"].as_u64().unwrap();

    let is_poll = |record: &&Value| record["type"] == "health" || record["purpose"] == "watchdog";
    let polls: Vec<_> = observations.iter().filter(is_poll).collect();
    assert!(!polls.is_empty());
    for poll in polls.iter().filter(|poll| poll["member"] == "m2") {
        let has_ended = poll["until"].as_u64().unwrap() <= sent;
        assert!(has_ended || sent - began >= DRAIN_LIMIT_NS, "{poll}");
    }
}

/// An old release loses this race only sometimes, so `released::release_4d3046af` judges a stored run in which it did.
#[test]
#[ignore = "needs etcd 3.5.37"]
fn a_fixed_release_accepts_no_message_for_the_predecessor() {
    let output = Gauntlet::new().call(&["run", "replace-member", "--store", "etcd@3.5.37"]);
    assert_eq!(output.status.code(), Some(0), "{output:?}");
}
