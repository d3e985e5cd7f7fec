//! Replication with failing links, foreign members and planted bugs, and a throughput measurement.

use crate::support::raft::{Cluster, Member, agree, eventually, leader, put};
use store::bugs::{Bug, Bugs};
use store::replication::{ConfChange, PeerTls};

#[tokio::test(flavor = "multi_thread")]
async fn foreign_members_and_garbage_connections_are_rejected() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let cluster = Cluster::new(1);
    let member = cluster.start(1).await;
    let address = crate::support::raft::address(&cluster.peers[0]);
    for garbage in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        &[0xff; 4096],
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nxxxxxxxxxxxx",
    ] {
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        stream.write_all(garbage).await.unwrap();
        let mut rest = Vec::new();
        let read = stream.read_to_end(&mut rest);
        let _ = tokio::time::timeout(std::time::Duration::from_millis(200), read).await;
    }
    // A member of another cluster that believes this one is its peer.
    let mut other = Cluster::new(2);
    other.peers[0] = cluster.peers[0].clone();
    let mut options = other.options(2);
    options.cluster_id = 78;
    let stranger = other.start_with(options).await;
    tokio::time::sleep(cluster.election * 2).await;
    assert_eq!(stranger.node.status().leader, 0);
    assert_eq!(stranger.node.active_since(1), None);
    put(&member, "fine").await;
}

/// How long to wait for an outcome: long if it is expected, and briefly if it must not happen.
fn wait_limit(expected: bool) -> std::time::Duration {
    std::time::Duration::from_secs(if expected { 120 } else { 1 })
}

/// Returns a leader whose fellow voters have just stopped, and a learner that is still running.
async fn deserted(bugs: Bugs) -> (Cluster, Member, Member) {
    let mut cluster = Cluster::new(3);
    cluster.bugs = bugs;
    let mut members = cluster.start_with_stable_leader().await;
    let at = leader(&members).await;
    let learner = crate::support::raft::peer(4, true);
    cluster.peers.push(learner.clone());
    let add = ConfChange::Add {
        peer: learner,
        context: Vec::new(),
    };
    members[at].node.propose_conf_change(add).await.unwrap();
    let mut options = cluster.options(4);
    options.join = true;
    let learner = cluster.start_with(options).await;
    put(&members[at], "before").await;
    let list = learner.list.clone();
    eventually("the learner is there", || list.values() == ["before"]).await;
    let alone = members.remove(at);
    let stops = members.iter().map(|member| member.node.stop());
    for stop in stops {
        stop.await;
    }
    (cluster, alone, learner)
}

#[tokio::test(flavor = "multi_thread")]
async fn planted_learner_votes_bug_commits_without_a_quorum_of_voters() {
    for (bugs, commits) in [
        (Bugs::default(), false),
        (Bugs::default().with(Bug::LearnerVotes), true),
    ] {
        let (_cluster, alone, _learner) = deserted(bugs).await;
        alone.node.propose(b"after".to_vec()).await.unwrap();
        let applied = alone.list.wait("after".into());
        let applied = tokio::time::timeout(wait_limit(commits), applied).await;
        let there = alone.list.values().contains(&"after".to_owned());
        assert_eq!(applied.is_ok_and(|a| a.is_ok()) || there, commits);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn planted_deposed_read_bug_reads_without_a_quorum() {
    for (bugs, reads) in [
        (Bugs::default(), false),
        (Bugs::default().with(Bug::DeposedRead), true),
    ] {
        let (_cluster, alone, _learner) = deserted(bugs).await;
        let read = alone.node.read_index();
        let read = tokio::time::timeout(wait_limit(reads), read).await;
        assert_eq!(read.is_ok_and(|read| read.is_ok()), reads);
    }
}

/// Forwards bytes to a member, except while muted.
async fn proxy(to: std::net::SocketAddr, mute: tokio::sync::watch::Receiver<bool>) -> String {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let Ok(server) = tokio::net::TcpStream::connect(to).await else {
                continue;
            };
            let (client, server) = (client.into_split(), server.into_split());
            for (mut from, mut to) in [(client.0, server.1), (server.0, client.1)] {
                let mut mute = mute.clone();
                tokio::spawn(async move {
                    let mut bytes = vec![0; 64 * 1024];
                    while let Ok(length @ 1..) = from.read(&mut bytes).await {
                        mute.wait_for(|mute| !mute).await.unwrap();
                        if to.write_all(&bytes[..length]).await.is_err() {
                            break;
                        }
                    }
                });
            }
        }
    });
    url
}

#[tokio::test(flavor = "multi_thread")]
async fn replication_resumes_after_a_link_is_unmuted() {
    check_unmuting(&[1], std::time::Duration::MAX).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an idle machine"]
async fn replication_resumes_soon_after_a_link_is_unmuted() {
    check_unmuting(&[1, 3], std::time::Duration::from_secs(5)).await;
}

async fn check_unmuting(muted_seconds: &[u64], limit: std::time::Duration) {
    let mut cluster = Cluster::new(3);
    let listens: Vec<_> = cluster
        .peers
        .iter()
        .map(crate::support::raft::address)
        .collect();
    let mutes: Vec<_> = (0..3)
        .map(|_| tokio::sync::watch::Sender::new(false))
        .collect();
    for (at, peer) in cluster.peers.iter_mut().enumerate() {
        peer.urls = vec![proxy(listens[at], mutes[at].subscribe()).await];
    }
    let mut members = Vec::new();
    for (at, listen) in listens.iter().enumerate() {
        let mut options = cluster.options(at as u64 + 1);
        options.listen = vec![*listen];
        members.push(cluster.start_with(options).await);
    }
    let at = leader(&members).await;
    let cut = (at + 1) % 3;
    let mut values = Vec::new();
    for &seconds in muted_seconds {
        mutes[cut].send_replace(true);
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        let value = format!("after {seconds} s");
        put(&members[at], &value).await;
        values.push(value);
        tokio::time::sleep(std::time::Duration::from_secs(seconds)).await;
        assert_ne!(members[cut].list.values(), values);
        mutes[cut].send_replace(false);
        let healed = std::time::Instant::now();
        agree(&members, &values).await;
        let took = healed.elapsed();
        println!("works again after {took:?}");
        assert!(took < limit, "{took:?}");
    }
}

/// A follower is in this state at startup, if it dialled the leader before the leader listened.
#[tokio::test(flavor = "multi_thread")]
async fn follower_without_a_stream_to_the_leader_drops_proposals_and_put_recovers() {
    let cluster = Cluster::new(3);
    let mut members = vec![cluster.start(1).await, cluster.start(2).await];
    let mute = tokio::sync::watch::Sender::new(true);
    let mut options = cluster.options(3);
    for peer in &mut options.peers[..2] {
        peer.urls = vec![proxy(crate::support::raft::address(peer), mute.subscribe()).await];
    }
    members.push(cluster.start_with(options).await);
    let follower = &members[2];
    eventually("a heartbeat", || follower.node.status().leader != 0).await;
    let drop_then_unmute = async {
        follower.node.propose(b"dropped".to_vec()).await.unwrap();
        // The raft thread responds only after it has tried to forward both proposals.
        follower.node.progress().await;
        mute.send_replace(false);
    };
    tokio::join!(put(follower, "retried"), drop_then_unmute);
    agree(&members, &["retried".to_owned()]).await;
    for member in &members {
        member.node.stop().await;
    }
}

/// A certificate authority and a certificate for 127.0.0.1 by it.
fn certificates() -> PeerTls {
    let ca_key = rcgen::KeyPair::generate().unwrap();
    let mut ca = rcgen::CertificateParams::new(Vec::new()).unwrap();
    ca.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let ca_cert = ca.self_signed(&ca_key).unwrap();
    let issuer = rcgen::Issuer::new(ca, ca_key);
    let key = rcgen::KeyPair::generate().unwrap();
    let params = rcgen::CertificateParams::new(vec!["127.0.0.1".into()]).unwrap();
    let cert = params.signed_by(&key, &issuer).unwrap();
    PeerTls {
        cert: cert.pem().into_bytes(),
        key: key.serialize_pem().into_bytes(),
        ca: ca_cert.pem().into_bytes(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_require_tls_certificates_from_the_same_ca() {
    let mut cluster = Cluster::new(3);
    let listens: Vec<_> = cluster
        .peers
        .iter()
        .map(crate::support::raft::address)
        .collect();
    for peer in &mut cluster.peers {
        peer.urls = vec![peer.urls[0].replace("http:", "https:")];
    }
    let (tls, others) = (certificates(), certificates());
    let mut members = Vec::new();
    for (at, listen) in listens.iter().enumerate() {
        let mut options = cluster.options(at as u64 + 1);
        options.listen = vec![*listen];
        // The third member's certificate is from another CA.
        options.tls = Some(if at < 2 { tls.clone() } else { others.clone() });
        members.push(cluster.start_with(options).await);
    }
    leader(&members[..2]).await;
    put(&members[0], "secret").await;
    agree(&members[..2], &["secret".to_owned()]).await;
    assert_eq!(members[2].node.status().leader, 0);
    assert!(members[2].list.values().is_empty());
    let url = &cluster.peers[0].urls[0];
    let answer = store::replication::ask(url, Some(&tls), "echo", b"ab".to_vec()).await;
    assert_eq!(answer.unwrap(), b"ba");
    assert!(
        store::replication::ask(url, Some(&others), "echo", Vec::new())
            .await
            .is_err()
    );
}

/// `cargo test --release -p gauntlet-store --test integration -- --ignored --nocapture measured`
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement"]
async fn measured() {
    let cluster = Cluster::new(3);
    let members = cluster.start_all().await;
    let at = leader(&members).await;
    for clients in [1, 64, 256] {
        let begin = std::time::Instant::now();
        let mut tasks = Vec::new();
        let each = if clients == 1 { 500 } else { 100 };
        for client in 0..clients {
            let (node, list) = (members[at].node.clone(), members[at].list.clone());
            tasks.push(tokio::spawn(async move {
                for i in 0..each {
                    let value = format!("{clients}-{client}-{i}-{}", "x".repeat(200));
                    let applied = list.wait(value.clone());
                    node.propose(value.into_bytes()).await.unwrap();
                    applied.await.unwrap();
                }
            }));
        }
        for task in tasks {
            task.await.unwrap();
        }
        let took = begin.elapsed();
        let puts = clients * each;
        println!(
            "{clients} clients: {puts} puts in {took:?}, {:.0}/s",
            puts as f64 / took.as_secs_f64()
        );
        let begin = std::time::Instant::now();
        for _ in 0..100 {
            members[at].node.read_index().await.unwrap();
        }
        println!("a read index: {:?}", begin.elapsed() / 100);
    }
    let mut file = std::fs::File::create(cluster.dir.path().join("sync")).unwrap();
    let begin = std::time::Instant::now();
    for _ in 0..200 {
        std::io::Write::write_all(&mut file, &[1; 300]).unwrap();
        file.sync_data().unwrap();
    }
    println!("an fdatasync: {:?}", begin.elapsed() / 200);
}
