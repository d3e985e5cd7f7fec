//! Partitions of a real cluster.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use failpoints::network::{CLIENTS, Effect, How, Imposed, Link, Slow, shapes};
use tokio::task::JoinSet;

use super::members::{Cluster, NAMES, Peers};

const HELD: Effect = Effect::Cut(How::Blackhole);

async fn arm(cluster: &Cluster, effect: Effect, links: BTreeSet<Link>) -> Imposed {
    cluster.proxies.impose(effect, links).await.unwrap()
}

fn others(at: usize) -> Vec<&'static str> {
    let others = (0..3).filter(|other| *other != at);
    others.map(|other| NAMES[other]).collect()
}

/// Whether a put through this member gets no response for a while.
async fn fails(cluster: &Cluster, at: usize) -> bool {
    let answered = tokio::time::timeout(Duration::from_millis(700), cluster.put(at)).await;
    !answered.unwrap_or(false)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ETCD"]
async fn leader_that_cannot_send_is_replaced_under_tls() {
    let cluster = Cluster::start(Peers::Proxied).await;
    for how in [How::Blackhole, How::Lossy] {
        let old = cluster.wait_leader(0, |_| true).await;
        let (follower, names) = ((old + 1) % 3, others(old));
        let mute = shapes::one_way(&[NAMES[old]], &names);
        let armed = arm(&cluster, Effect::Cut(how), mute.clone()).await;
        let stats = cluster.proxies.stats();
        cluster.wait_leader(follower, |leader| leader != old).await;
        cluster.wait_put(follower).await;
        let now = cluster.proxies.stats();
        for link in &mute {
            assert_eq!(now[link].bytes, stats[link].bytes, "{link} leaks");
        }
        // The old leader learns of the new term through its incoming streams.
        let new = cluster.wait_leader(old, |leader| leader != old).await;
        let back = Link::new(NAMES[new], NAMES[old]);
        let received = cluster.proxies.stats()[&back].bytes;
        assert!(received > stats[&back].bytes, "{back} is silent");
        cluster.proxies.lift(armed);
        cluster.converge().await;
    }
    assert!(
        cluster
            .proxies
            .stats()
            .keys()
            .all(|link| link.from.is_some())
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ETCD"]
async fn members_converge_after_every_partition_shape_and_effect() {
    let cluster = Cluster::start(Peers::Proxied).await;
    let slow = Effect::Slow(Slow {
        delay_us: 5_000,
        jitter_us: 20_000,
        seed: 1,
        bytes_per_second: Some(200_000),
    });
    for effect in [HELD, Effect::Cut(How::Lossy), Effect::Cut(How::Reset)] {
        let leader = cluster.wait_leader(0, |_| true).await;
        let (one, other) = ((leader + 1) % 3, (leader + 2) % 3);
        let away = arm(&cluster, effect, shapes::between(&NAMES, &[NAMES[leader]])).await;
        let narrow = arm(&cluster, slow, shapes::between(&NAMES, &NAMES)).await;
        cluster.wait_leader(one, |now| now != leader).await;
        cluster.wait_put(other).await;
        assert!(fails(&cluster, leader).await, "a put without a quorum");
        cluster.proxies.lift(away);
        cluster.converge().await;
        cluster.proxies.lift(narrow);

        let bridge = shapes::bridge(&NAMES, NAMES[one]);
        let bridge = arm(&cluster, effect, bridge).await;
        cluster.wait_put(one).await;
        cluster.proxies.lift(bridge);
        let ring = arm(&cluster, effect, shapes::ring(&NAMES)).await;
        cluster.proxies.lift(ring);
        let all = shapes::between(&NAMES, &NAMES);
        cluster.proxies.drop_connections(&all).await.unwrap();
        cluster.converge().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ETCD"]
async fn blackholed_client_responses_affect_only_that_member() {
    let cluster = Cluster::start(Peers::ProxiedClients).await;
    let links = shapes::one_way(&["m1"], &[CLIENTS]);
    let armed = arm(&cluster, HELD, links).await;
    assert!(fails(&cluster, 0).await, "an answer passed");
    assert!(cluster.put(1).await);
    cluster.proxies.lift(armed);
    cluster.converge().await;
    let held = cluster.proxies.stats()[&Link::new("m1", CLIENTS)];
    assert!(held.held > 0 && held.bytes > 0, "{held:?}");
}

/// The throughput of closed-loop writers, in puts per second.
async fn throughput(peers: Peers, time: Duration) -> f64 {
    let cluster = std::sync::Arc::new(Cluster::start(peers).await);
    let started = Instant::now();
    let mut writers = JoinSet::new();
    for writer in 0..12 {
        let cluster = cluster.clone();
        writers.spawn(async move {
            let mut session = cluster.dial(writer % 3).await.unwrap();
            let mut puts = 0_u32;
            while started.elapsed() < time {
                assert!(session.put().await);
                puts += 1;
            }
            puts
        });
    }
    let puts: u32 = writers.join_all().await.iter().sum();
    f64::from(puts) / started.elapsed().as_secs_f64()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ETCD"]
async fn proxies_keep_at_least_half_of_the_throughput() {
    let time = std::env::var("SECONDS_A_ROUND").map_or(1.5, |text| text.parse().unwrap());
    let time = Duration::from_secs_f64(time);
    // Other load can disturb either measurement, so use the best of three pairs. A release build on an idle machine
    // reaches 0.94.
    let mut best = 0.0_f64;
    for _ in 0..3 {
        let direct = throughput(Peers::Direct, time).await;
        let proxied = throughput(Peers::ProxiedClients, time).await;
        let ratio = proxied / direct;
        println!("puts/s: direct {direct:.0}, proxied {proxied:.0}, ratio {ratio:.3}");
        best = best.max(ratio);
    }
    assert!(best > 0.5, "the proxies halve the throughput: {best}");
}
