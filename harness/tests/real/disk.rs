//! Members on simulated disks.

use crate::support::{Gauntlet, dir_of, text};

const STORE: [&str; 2] = ["--store", "etcd@3.5.16"];

#[test]
#[ignore = "needs root, /dev/fuse and etcd releases"]
fn power_losses_are_reported_and_kept_data_is_in_plain_files() {
    let gauntlet = Gauntlet::new();
    let args = ["power-loss", "--seed", "3", "--keep-data"];
    let line = gauntlet.run_sound(&[&args[..], &STORE].concat());
    let dir = dir_of(&line);
    let faults = text(&dir.join("faults.jsonl"));
    let losses = faults
        .lines()
        .filter(|line| line.contains("power_loss") && line.contains(r#""phase":"end""#));
    let reported: Vec<_> = losses.collect();
    assert!(!reported.is_empty(), "{faults}");
    for loss in reported {
        assert!(
            loss.contains("writes lost") || loss.contains("everything was synced"),
            "{loss}"
        );
    }
    assert!(!faults.contains(r#""phase":"failed""#), "{faults}");
    for member in ["m1", "m2", "m3"] {
        let member = dir.join("members").join(member);
        assert!(member.join("data/member/snap/db").is_file());
        assert!(!member.join("data.unsynced").exists());
    }
}

#[test]
#[ignore = "needs root, /dev/fuse and etcd releases"]
fn member_may_exit_on_a_disk_error_and_recovers_after_a_restart() {
    let gauntlet = Gauntlet::new();
    let scenario = gauntlet.out.path().join("bad-sync.toml");
    let text_of = r#"
name = "bad-sync"
title = "One sync fails, others are slow"
[cluster]
disk = true
[traffic]
time = "1 s"
clients = 2
[[step]]
do = "disk_fault"
target = "m1"
fault = "slow"
kind = "slow_fsync"
for = "20 ms"
[[step]]
do = "disk_fault"
target = "m2"
fault = "bad"
kind = "eio"
paths = "*.wal"
hit = 5
times = 1
[[step]]
do = "sleep"
when = { hit = "bad", within = "20 s" }
after = "200 ms"
[[step]]
do = "disk_heal"
target = "all"
[[step]]
do = "restart"
target = "m2"
"#;
    std::fs::write(&scenario, text_of).unwrap();
    let path = scenario.to_str().unwrap();
    let line = gauntlet.run_sound(&[&[path, "--seed", "1"][..], &STORE].concat());
    let dir = dir_of(&line);
    let faults = text(&dir.join("faults.jsonl"));
    assert!(faults.contains("bad acted on 1 operations"), "{faults}");
    let log = text(&dir.join("members/m2/log"));
    assert!(log.contains("input/output error"), "etcd met the error");
}
