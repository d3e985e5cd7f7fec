//! Adding, promoting and removing members, and transferring leadership.

use std::time::{Duration, Instant};

use crate::support::processes::{Cluster, FEW_ENTRIES, PATIENCE};
use api::pb::etcdserverpb as pb;
use nix::sys::signal::Signal;
use tonic::Code;

pub(super) async fn add(
    cluster: &Cluster,
    new: usize,
    learner: bool,
) -> Result<u64, tonic::Status> {
    let request = pb::MemberAddRequest {
        peer_urls: vec![cluster.members[new].peer_url()],
        is_learner: learner,
    };
    let mut client = cluster.members[0].cluster();
    let added = client.member_add(request).await?.into_inner();
    Ok(added.member.unwrap().id)
}

/// Returns the error that rejects a change. As in etcd, a change that reaches the leader before it has applied
/// the previous one is dropped, so it is sent again.
async fn refusal<T: std::fmt::Debug>(
    mut change: impl AsyncFnMut() -> Result<T, tonic::Status>,
) -> tonic::Status {
    match change().await.unwrap_err() {
        dropped if dropped.message() == "etcdserver: request timed out" => {
            change().await.unwrap_err()
        }
        refused => refused,
    }
}

/// Waits until the members have been connected for five seconds, which a membership change requires.
async fn settle() {
    tokio::time::sleep(Duration::from_millis(5500)).await;
}

async fn promote(cluster: &Cluster, at: usize, id: u64) -> tonic::Status {
    let start = Instant::now();
    loop {
        let mut client = cluster.members[at].cluster();
        match client.member_promote(pb::MemberPromoteRequest { id }).await {
            Ok(_) => return tonic::Status::ok(""),
            Err(status) if !status.message().contains("in sync with leader") => return status,
            Err(status) => assert!(start.elapsed() < PATIENCE, "{status}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Adds, promotes and removes a learner, through both the leader and a follower.
async fn come_and_go(flags: &[&str], writes: usize) {
    let mut cluster = Cluster::start(3, flags).await;
    settle().await;
    for write in 0..writes {
        cluster
            .put(0, &format!("k{}", write % 5), "v")
            .await
            .unwrap();
    }
    let new = cluster.enlist();
    let id = add(&cluster, new, true).await.unwrap();
    let error = refusal(async || add(&cluster, new, true).await).await;
    // Within the same second as the first request, the new member ID is also the same.
    let refusals = [
        "etcdserver: Peer URLs already exists",
        "etcdserver: member ID already exist",
    ];
    assert!(refusals.contains(&error.message()), "{error}");
    let early = cluster.members[0].cluster();
    let early = early
        .clone()
        .member_promote(pb::MemberPromoteRequest { id })
        .await;
    assert_eq!(
        early.unwrap_err().message(),
        "etcdserver: can only promote a learner member which is in sync with leader"
    );
    cluster.run(new, "existing", &[]);
    let start = Instant::now();
    loop {
        let mut client = cluster.members[new].maintenance();
        let mut any = cluster.members[0].maintenance();
        let there = any.status(pb::StatusRequest {}).await.unwrap().into_inner();
        if let Ok(status) = client.status(pb::StatusRequest {}).await {
            let status = status.into_inner();
            if status.raft_applied_index >= there.raft_applied_index {
                assert!(status.is_learner);
                break;
            }
        }
        assert!(start.elapsed() < PATIENCE, "{}", cluster.log(new));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let error = cluster.put(new, "a", "").await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: rpc not supported for learner");
    let serializable = pb::RangeRequest {
        key: b"k1".to_vec(),
        serializable: true,
        ..Default::default()
    };
    let mut kv = cluster.members[new].kv();
    let read = kv.range(serializable).await.unwrap().into_inner();
    assert_eq!(read.kvs.len(), usize::from(writes > 1));

    // A follower forwards the request to the leader.
    let follower = (cluster.leader().await + 1) % 3;
    let status = promote(&cluster, follower, id).await;
    assert_eq!(status.code(), Code::Ok, "{status}");
    // The new member may learn of its promotion a little later.
    cluster.keep_putting(new, "by the new one", "1").await;
    let mut client = cluster.members[new].cluster();
    let list = client.member_list(pb::MemberListRequest { linearizable: true });
    let list = list.await.unwrap().into_inner().members;
    assert_eq!(list.len(), 4, "{list:?}");
    assert!(
        list.iter()
            .all(|member| !member.is_learner && !member.name.is_empty())
    );
    assert!(cluster.agree(&[0, 1, 2, new]).await);

    // The promotion survives a restart.
    cluster.kill(new);
    cluster.run(new, "existing", &[]);
    cluster.ready(new).await;
    settle().await;
    let mut client = cluster.members[0].cluster();
    client
        .member_remove(pb::MemberRemoveRequest { id })
        .await
        .unwrap();
    let again = refusal(async || client.member_remove(pb::MemberRemoveRequest { id }).await).await;
    assert_eq!(again.message(), "etcdserver: member not found");
    let ended = cluster.members[new].end().await;
    assert_eq!(ended.code(), Some(0));
    assert!(
        cluster
            .log(new)
            .contains("the member has been permanently removed from the cluster")
    );
    cluster.run(new, "existing", &[]);
    assert_eq!(
        cluster.members[new].end().await.code(),
        Some(0),
        "it does not come back"
    );
    cluster.put(0, "after", "1").await.unwrap();
    assert!(cluster.agree(&[0, 1, 2]).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn learner_joins_by_log_or_snapshot_and_is_promoted_and_removed() {
    // Run concurrently, since both mostly sleep.
    tokio::join!(come_and_go(&[], 0), come_and_go(&FEW_ENTRIES, 60));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn membership_changes_that_endanger_quorum_are_rejected() {
    let mut cluster = Cluster::with_stable_leader(3, &[]).await;
    settle().await;
    let lost_peers = |cluster: &Cluster| cluster.log(0).matches("lost TCP streaming").count();
    let lost_before = lost_peers(&cluster);
    cluster.kill(2);
    // The member accepts the changes until it notices that its peer is gone.
    let start = Instant::now();
    while lost_peers(&cluster) == lost_before {
        assert!(start.elapsed() < PATIENCE, "no peer is lost");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let new = cluster.enlist();
    let error = add(&cluster, new, false).await.unwrap_err();
    assert_eq!(error.message(), "etcdserver: unhealthy cluster");
    let mut client = cluster.members[0].cluster();
    let me = cluster.status(1).await.header.unwrap().member_id;
    let error = client
        .member_remove(pb::MemberRemoveRequest { id: me })
        .await
        .unwrap_err();
    assert_eq!(error.message(), "etcdserver: unhealthy cluster");
    // A member that is down can be removed once the others have a leader.
    cluster.leader().await;
    let list = client.member_list(pb::MemberListRequest { linearizable: true });
    let list = list.await.unwrap().into_inner().members;
    let down = list.iter().find(|member| member.name == "m3").unwrap().id;
    client
        .member_remove(pb::MemberRemoveRequest { id: down })
        .await
        .unwrap();
    cluster.put(0, "a", "1").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn force_new_cluster_keeps_acknowledged_writes() {
    let mut cluster = Cluster::with_stable_leader(3, &[]).await;
    let leader = cluster.leader().await;
    cluster.put(leader, "last", "acknowledged").await.unwrap();
    for at in 0..3 {
        cluster.kill(at);
    }
    cluster.run(leader, "new", &["--force-new-cluster"]);
    cluster.ready(leader).await;
    let kept = cluster.get(leader, "last").await.unwrap();
    assert_eq!(kept, ["acknowledged"]);
    let list = pb::MemberListRequest { linearizable: true };
    let listed = cluster.members[leader].cluster().member_list(list).await;
    assert_eq!(listed.unwrap().into_inner().members.len(), 1);

    cluster.kill(leader);
    cluster.restart(leader).await;
    cluster.put(leader, "more", "1").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_moves_on_request_and_on_sigterm() {
    let mut cluster = Cluster::with_stable_leader(3, &[]).await;
    let leader = cluster.leader().await;
    let to = (leader + 1) % 3;
    let target_id = cluster.status(to).await.header.unwrap().member_id;
    let request = pb::MoveLeaderRequest { target_id };
    let refused = cluster.members[to].maintenance().move_leader(request).await;
    assert_eq!(refused.unwrap_err().message(), "etcdserver: not leader");
    let nobody = pb::MoveLeaderRequest { target_id: 1 };
    let refused = cluster.members[leader]
        .maintenance()
        .move_leader(nobody)
        .await;
    assert_eq!(
        refused.unwrap_err().message(),
        "etcdserver: bad leader transferee"
    );
    cluster.members[leader]
        .maintenance()
        .move_leader(request)
        .await
        .unwrap();
    assert_eq!(cluster.leader().await, to);

    cluster.put(to, "a", "1").await.unwrap();
    cluster.members[to].signal(Signal::SIGTERM);
    assert_eq!(cluster.members[to].end().await.code(), Some(0));
    cluster.put(leader, "b", "1").await.unwrap();
    cluster.restart(to).await;
    assert!(cluster.agree(&[0, 1, 2]).await);
}
