//! Authentication in a cluster with a lagging member.

use std::time::{Duration, Instant};

use crate::support::processes::{Cluster, with_token};
use api::pb::etcdserverpb as pb;

/// Enables auth, with a known root password.
async fn with_root(cluster: Cluster) -> Cluster {
    cluster.add_users(&["root"]).await;
    let mut auth = cluster.members[0].auth();
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    cluster
}

async fn token(cluster: &Cluster, at: usize) -> String {
    let log_in = pb::AuthenticateRequest {
        name: "root".into(),
        password: "secret".into(),
    };
    let answer = cluster.members[at].auth().authenticate(log_in).await;
    answer.unwrap().into_inner().token
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_member_waits_for_the_index_of_a_token() {
    let cluster = with_root(Cluster::with_stable_leader(3, &[]).await).await;
    let leader = cluster.leader().await;
    let behind = (leader + 1) % 3;
    let first = token(&cluster, leader).await;
    let own = pb::RangeRequest {
        key: b"k".to_vec(),
        serializable: true,
        ..Default::default()
    };
    let mut kv = cluster.members[behind].kv();
    // Wait until this member has applied AuthEnable.
    let linearizable = pb::RangeRequest {
        serializable: false,
        ..own.clone()
    };
    kv.range(with_token(&first, linearizable)).await.unwrap();

    let held = Duration::from_secs(2);
    cluster.members[behind].failpoint("applyBeforeData", "sleep(2000)");
    let put = pb::PutRequest {
        key: b"k".to_vec(),
        value: b"v".to_vec(),
        ..Default::default()
    };
    let began = Instant::now();
    let mut elsewhere = cluster.members[leader].kv();
    elsewhere.put(with_token(&first, put)).await.unwrap();
    let second = token(&cluster, leader).await;
    let shown = began.elapsed();
    let answer = kv.range(with_token(&second, own)).await.unwrap();
    assert_eq!(answer.into_inner().kvs.len(), 1, "it was behind the put");
    // On a very busy machine, the failpoint's sleep may have ended before the read was sent.
    assert!(shown > held || began.elapsed() >= held, "it was not behind");
}

async fn assert_rejected(cluster: &Cluster, token: &str) {
    let own = pb::RangeRequest {
        key: b"k".to_vec(),
        serializable: true,
        ..Default::default()
    };
    let mut kv = cluster.members[0].kv();
    let rejected = kv.range(with_token(token, own)).await.unwrap_err();
    assert_eq!(rejected.message(), "etcdserver: invalid auth token");
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_and_unknown_tokens_are_rejected() {
    let cluster = with_root(Cluster::with_stable_leader(1, &[]).await).await;
    assert_rejected(&cluster, "nonsense").await;
    assert_rejected(&cluster, "random.1").await;
}

/// The member waits for the token's entry until the request timeout.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn token_without_a_matching_log_entry_is_eventually_rejected() {
    let cluster = with_root(Cluster::start(1, &[]).await).await;
    assert_rejected(&cluster, "random.999999999").await;
}
