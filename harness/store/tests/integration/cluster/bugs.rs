//! Bugs planted in the server: each reproduces with its flag, and not without it.

use std::time::Duration;

use crate::support::processes::{Cluster, PATIENCE};
use crate::support::raft::eventually;
use api::pb::etcdserverpb as pb;
use api::pb::etcdserverpb::request_op::Request as Op;

/// Puts while an earlier put is uncommitted, and kills the member between the second put's consistent index
/// and its data. Returns the values present after a restart.
async fn killed_between_index_and_data(flags: &[&str]) -> Vec<String> {
    let flags = [flags, &["--backend-batch-interval=1h"]].concat();
    let mut cluster = Cluster::with_stable_leader(1, &flags).await;
    cluster.put(0, "a", "first").await.unwrap();
    cluster.put(0, "b", "b").await.unwrap();
    let member = &cluster.members[0];
    member.failpoint("applyBeforeData", "sleep(600000)");
    let put = pb::PutRequest {
        key: "c".into(),
        value: "c".into(),
        ..Default::default()
    };
    let (mut kv, mut maintenance) = (member.kv(), member.maintenance());
    let second = tokio::spawn(async move { kv.put(put).await });
    eventually("the put is held", || member.has_hit("applyBeforeData")).await;
    // A defragmentation commits the earlier puts, unless the correct code makes it wait for the held one.
    let is_planted = flags.contains(&"--bug=13766");
    let limit = if is_planted {
        PATIENCE
    } else {
        Duration::from_millis(500)
    };
    let _ = tokio::time::timeout(limit, maintenance.defragment(pb::DefragmentRequest {})).await;
    cluster.kill(0);
    second.await.unwrap().unwrap_err();
    cluster.restart(0).await;
    cluster.get(0, "").await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn planted_13766_loses_an_entry_in_a_crash() {
    let (sound, planted) = tokio::join!(
        killed_between_index_and_data(&[]),
        killed_between_index_and_data(&["--bug=13766"])
    );
    assert_eq!(sound, ["first", "b", "c"]);
    assert_eq!(planted, ["first", "b"]);
}

/// Sends a transaction with a put and a compacted read to one of three members. Returns whether they agree.
async fn put_and_compacted_read(flags: &[&str]) -> bool {
    let cluster = Cluster::with_stable_leader(3, flags).await;
    for value in ["1", "2", "3"] {
        cluster.put(0, "a", value).await.unwrap();
    }
    let compaction = pb::CompactionRequest {
        revision: 4,
        physical: true,
    };
    cluster.members[0].kv().compact(compaction).await.unwrap();
    let op = |request| pb::RequestOp {
        request: Some(request),
    };
    let txn = pb::TxnRequest {
        success: vec![
            op(Op::RequestPut(pb::PutRequest {
                key: b"b".to_vec(),
                ..Default::default()
            })),
            op(Op::RequestRange(pb::RangeRequest {
                key: b"a".to_vec(),
                revision: 2,
                ..Default::default()
            })),
        ],
        ..Default::default()
    };
    let error = cluster.members[0].kv().txn(txn).await.unwrap_err();
    assert_eq!(
        error.message(),
        "etcdserver: mvcc: required revision has been compacted"
    );
    cluster.agree(&[0, 1, 2]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn planted_18667_makes_members_differ() {
    assert!(put_and_compacted_read(&[]).await);
    assert!(!put_and_compacted_read(&["--bug=18667"]).await);
}

/// Proposes a second put while the first waits for a quorum. Returns the second put's previous value.
async fn previous_of_the_second(flags: &[&str]) -> Vec<u8> {
    let mut cluster = Cluster::with_stable_leader(2, flags).await;
    cluster.put(0, "a", "initial").await.unwrap();
    cluster.kill(1);
    let mut puts = Vec::new();
    for value in ["first value", "second value"] {
        let put = pb::PutRequest {
            key: b"a".to_vec(),
            value: value.into(),
            prev_kv: true,
            ..Default::default()
        };
        let mut kv = cluster.members[0].kv();
        puts.push(tokio::spawn(async move { kv.put(put).await }));
        eventually("it is proposed", || cluster.wal_contains(0, value)).await;
    }
    cluster.restart(1).await;
    let second = puts.pop().unwrap().await.unwrap();
    second.unwrap().into_inner().prev_kv.unwrap().value
}

#[tokio::test(flavor = "multi_thread")]
async fn planted_prev_kv_bug_returns_the_value_at_proposal_time() {
    let (sound, planted) = tokio::join!(
        previous_of_the_second(&[]),
        previous_of_the_second(&["--bug=prev-kv"])
    );
    assert_eq!(sound, b"first value");
    assert_eq!(planted, b"initial");
}

#[tokio::test(flavor = "multi_thread")]
async fn planted_bugs_are_announced() {
    let cluster = Cluster::with_stable_leader(1, &["--bug=14685", "--bug", "prev-kv"]).await;
    assert_eq!(
        cluster.status(0).await.errors,
        ["planted bug #14685", "planted bug #prev-kv"]
    );
    assert!(cluster.log(0).contains("\"msg\":\"embedded store\""));
    assert!(
        Cluster::with_stable_leader(1, &[])
            .await
            .status(0)
            .await
            .errors
            .is_empty()
    );
}
