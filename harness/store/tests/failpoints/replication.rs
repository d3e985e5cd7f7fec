//! Tests intermediate states of replication, by pausing at failpoints.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use crate::support::raft::{Cluster, agree, eventually, leader, put, send_away};
use fail::FailScenario;
use store::bugs::{Bug, Bugs};

/// Whether a single member applies an entry before writing it to the WAL.
async fn applied_before_it_was_written(bugs: Bugs) -> bool {
    let scenario = FailScenario::setup();
    let mut cluster = Cluster::new(1);
    cluster.bugs = bugs;
    let member = cluster.start(1).await;
    let written = Arc::new(AtomicBool::new(false));
    let note = written.clone();
    fail::cfg_callback("raftAfterSave", move || note.store(true, Relaxed)).unwrap();
    put(&member, "first").await;
    // With the bug, the first put returns before its WAL write, which must not be the paused one.
    eventually("the first is written", || written.load(Relaxed)).await;
    fail::cfg("raftBeforeSave", "pause").unwrap();
    let put = tokio::spawn({
        let node = member.node.clone();
        async move { node.propose(b"second".to_vec()).await }
    });
    if bugs.has(Bug::ReplyBeforeLog) {
        eventually("applied early", || member.list.values().len() == 2).await;
    } else {
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    let early = member.list.values().contains(&"second".to_owned());
    fail::remove("raftBeforeSave");
    put.await.unwrap().unwrap();
    let list = member.list.clone();
    eventually("written", || list.values() == ["first", "second"]).await;
    member.node.stop().await;
    drop(scenario);
    early
}

#[tokio::test(flavor = "multi_thread")]
async fn planted_14370_applies_an_entry_before_the_wal_write() {
    assert!(!applied_before_it_was_written(Bugs::default()).await);
    assert!(applied_before_it_was_written(Bugs::default().with(Bug::ReplyBeforeLog)).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_received_before_a_crash_is_applied_after_the_restart() {
    let scenario = FailScenario::setup();
    let mut cluster = Cluster::new(3);
    (cluster.snapshot_count, cluster.catchup_entries) = (10, 2);
    let mut members = cluster.start_all().await;
    leader(&members).await;
    send_away(&mut members).await;
    let mut values = Vec::new();
    for i in 0..50 {
        values.push(format!("v{i}"));
        put(&members[0], &values[i]).await;
    }
    let paused = Arc::new(AtomicBool::new(false));
    let flag = paused.clone();
    fail::cfg_callback("raftBeforeApplySnap", move || {
        flag.store(true, Relaxed);
        while flag.load(Relaxed) {
            std::thread::sleep(Duration::from_millis(5));
        }
    })
    .unwrap();
    let third = cluster.start(3).await;
    eventually("the snapshot is saved", || paused.load(Relaxed)).await;
    let copy = cluster.dir.path().join("copy");
    let copied = std::process::Command::new("cp")
        .args([
            "-a".as_ref(),
            cluster.data_dir(3).as_os_str(),
            copy.as_os_str(),
        ])
        .status();
    assert!(copied.unwrap().success());
    fail::remove("raftBeforeApplySnap");
    paused.store(false, Relaxed);
    third.node.stop().await;
    drop(third);
    for member in &members {
        member.node.stop().await;
    }
    // The member restarts alone, so no peer can send the snapshot again.
    let mut options = cluster.options(3);
    options.data_dir = copy;
    let third = cluster.start_with(options).await;
    assert_eq!(third.list.get(|a| a.snapshots), 1);
    assert_eq!(third.list.values(), values);
    members.clear();
    members.push(third);
    agree(&members, &values).await;
    drop(scenario);
}
