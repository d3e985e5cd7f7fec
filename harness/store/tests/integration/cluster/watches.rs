//! Watches against a cluster of member processes.

use std::time::{Duration, Instant};

use crate::support::hub::revisions_of;
use crate::support::processes::{Cluster, PATIENCE};
use crate::support::serving::{Client, create, create_all, revision};
use api::pb::authpb::{Permission, permission::Type};
use api::pb::etcdserverpb as pb;
use api::pb::etcdserverpb::watch_request::RequestUnion;
use nix::sys::signal::Signal;
use tonic::Code;

async fn watch(
    cluster: &Cluster,
    at: usize,
    create: pb::WatchCreateRequest,
    metadata: &[(&'static str, &str)],
) -> (Client, pb::WatchResponse) {
    let url = cluster.members[at].client_url();
    let mut client = Client::open(url, metadata).await.unwrap();
    let answer = client.create(create).await;
    (client, answer)
}

/// Collects the revisions of events up to `last`.
async fn hear(client: &mut Client, last: i64) -> Vec<i64> {
    let mut received = Vec::new();
    while received.last() < Some(&last) {
        received.extend(revisions_of(&client.next().await.events));
    }
    received
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_on_followers_get_every_event_across_a_leader_change() {
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    let mut watches = Vec::new();
    for at in followers {
        watches.push(watch(&cluster, at, create_all(2), &[]).await.0);
    }
    for number in 0..50 {
        let at = followers[number % 2];
        put(&cluster, at).await;
    }
    cluster.kill(leader);
    // A put that is forwarded to the killed leader would wait for the request timeout.
    cluster.leader().await;
    let last = put(&cluster, followers[0]).await;
    for client in &mut watches {
        let mut received = hear(client, last).await;
        client.progress().await;
        let progress = loop {
            let response = client.next().await;
            if response.watch_id == -1 {
                break revision(&response);
            }
            received.extend(revisions_of(&response.events));
        };
        assert_eq!(received, (2..=progress).collect::<Vec<_>>());
    }
}

/// Puts until it succeeds, since the leader may change on a busy machine. Returns the revision.
async fn put(cluster: &Cluster, at: usize) -> i64 {
    loop {
        match cluster.put(at, "a", "x").await {
            Ok(rev) => return rev,
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

/// What the watches on a follower received while it recovered from a snapshot.
struct Recovery {
    /// The revisions, and the expected first and last, of two watches of all keys. One starts before the snapshot, and
    /// one after it.
    watches: [(Vec<i64>, i64, i64); 2],
    /// Whether a watch of a key that was not written during the pause received an event again. Unlike the other
    /// watches, it has no backlog, so it is synced when the snapshot is applied.
    has_repeated: bool,
}

/// Pauses a follower until it needs a snapshot.
async fn over_a_snapshot(flags: &[&str]) -> Recovery {
    let base = [
        "--snapshot-count=10",
        "--experimental-snapshot-catchup-entries=1",
    ];
    let cluster = Cluster::start(3, &[&base[..], flags].concat()).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    put(&cluster, leader).await;
    let (mut now, _) = watch(&cluster, follower, create_all(0), &[]).await;
    let one_key = pb::WatchCreateRequest {
        key: b"a".to_vec(),
        ..Default::default()
    };
    let (mut quiet, _) = watch(&cluster, follower, one_key, &[]).await;
    // A new watch may be unsynced until it has received its first event.
    hear(&mut quiet, put(&cluster, leader).await).await;
    let before = put(&cluster, leader).await;
    hear(&mut quiet, before).await;
    assert_eq!(hear(&mut now, before).await.last(), Some(&before));
    const MANY: i64 = 700;
    let start = before + MANY + 30;
    let (mut later, _) = watch(&cluster, follower, create_all(start), &[]).await;

    cluster.members[follower].signal(Signal::SIGSTOP);
    let value = "v".repeat(16 << 10);
    let kv = cluster.members[leader].kv();
    let writers = (0..10).map(|writer| {
        let (mut kv, value) = (kv.clone(), value.clone());
        tokio::spawn(async move {
            for _ in 0..MANY / 10 {
                let put = pb::PutRequest {
                    key: format!("k{writer}").into(),
                    value: value.clone().into(),
                    ..Default::default()
                };
                while kv.put(put.clone()).await.is_err() {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            }
        })
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.await.unwrap();
    }
    // Wait until the peers drop the connection, along with any messages in flight.
    tokio::time::sleep(Duration::from_secs(4)).await;
    cluster.members[follower].signal(Signal::SIGCONT);
    let mut received = vec![before];
    received.extend(hear(&mut now, before + MANY).await);
    assert!(cluster.log(follower).contains("\"applied snapshot\""));
    let mut last = 0;
    while last <= start {
        last = put(&cluster, leader).await;
    }
    while received.last() < Some(&last) {
        received.extend(revisions_of(&now.next().await.events));
    }
    let late = hear(&mut later, last).await;
    Recovery {
        watches: [(received, before, last), (late, start, last)],
        has_repeated: hear(&mut quiet, last).await.contains(&before),
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn watches_survive_a_snapshot_unless_15271_or_20221_is_on() {
    let (sound, repeated, early) = tokio::join!(
        over_a_snapshot(&[]),
        over_a_snapshot(&["--bug=15271"]),
        over_a_snapshot(&["--bug=20221"])
    );
    for (received, first, last) in sound.watches {
        assert_eq!(received, (first..=last).collect::<Vec<_>>());
    }
    assert!(!sound.has_repeated);
    assert!(repeated.has_repeated);
    let [_, (late, start, _)] = early.watches;
    assert!(late[0] < start, "{late:?} from {start}");
}

/// Waits until the first member has a leader and accepts a watch that requires one.
async fn stream_that_requires_a_leader(cluster: &Cluster) -> Client {
    let start = Instant::now();
    let request = pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create_all(0))),
    };
    loop {
        let url = cluster.members[0].client_url();
        let status = match Client::open(url, &[("hasleader", "true")]).await {
            Ok(mut client) => {
                // If the stream has ended, the response tells why.
                let _ = client.to.send(request.clone()).await;
                match client.from.message().await {
                    Ok(_) => return client,
                    Err(status) => status,
                }
            }
            Err(status) => status,
        };
        assert_eq!(status.message(), "etcdserver: no leader");
        assert!(start.elapsed() < PATIENCE, "no leader is elected");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_that_requires_a_leader_ends_without_quorum() {
    let mut cluster = Cluster::start(3, &[]).await;
    let (mut plain, _) = watch(&cluster, 0, create_all(0), &[]).await;
    let mut strict = stream_that_requires_a_leader(&cluster).await;
    cluster.kill(1);
    cluster.kill(2);
    let end = strict.end().await;
    assert_eq!(
        (end.code(), end.message()),
        (Code::Unavailable, "etcdserver: no leader")
    );
    plain.nothing().await;
    cluster.run(1, "new", &[]);
    cluster.ready(1).await;
    let last = put(&cluster, 0).await;
    assert_eq!(hear(&mut plain, last).await, (2..=last).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_requires_read_permission() {
    let cluster = Cluster::with_stable_leader(1, &[]).await;
    cluster.add_users(&["root", "alice"]).await;
    let mut auth = cluster.members[0].auth();
    let permission = pb::AuthRoleGrantPermissionRequest {
        name: "alice".into(),
        perm: Some(Permission {
            perm_type: Type::Read.into(),
            key: b"a".to_vec(),
            range_end: b"b".to_vec(),
        }),
    };
    auth.role_grant_permission(permission).await.unwrap();
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    let alice = pb::AuthenticateRequest {
        name: "alice".into(),
        password: "secret".into(),
    };
    let token = auth.authenticate(alice).await.unwrap().into_inner().token;

    let refusals = [
        (
            vec![("token", token.as_str())],
            "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
        ),
        (
            vec![("token", "nonsense.1")],
            "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token",
        ),
        (
            vec![],
            "rpc error: code = InvalidArgument desc = etcdserver: user name is empty",
        ),
    ];
    for (metadata, reason) in refusals {
        let (_, refused) = watch(&cluster, 0, create_all(0), &metadata).await;
        assert!(refused.created && refused.canceled);
        assert_eq!(
            (refused.watch_id, refused.cancel_reason.as_str()),
            (-1, reason)
        );
    }
    let mut own = create("a");
    own.range_end = b"b".to_vec();
    let (_, allowed) = watch(&cluster, 0, own, &[("token", &token)]).await;
    assert!(allowed.created && !allowed.canceled, "{allowed:?}");
}
