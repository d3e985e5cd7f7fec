//! Helpers that inject faults into directed links and read their counters.

use std::collections::BTreeSet;
use std::future::Future;
use std::time::{Duration, Instant};

use failpoints::network::{Effect, How, Imposed, Link, LinkStats, shapes};
use tokio::time::{sleep, timeout};

use super::cluster::Cluster;

pub(crate) const PATIENCE: Duration = Duration::from_secs(20);
/// How long to wait, in milliseconds, before concluding that no data arrives.
pub(crate) const SILENCE: &str = "150";

pub(crate) fn one_way(from: &str, to: &str) -> BTreeSet<Link> {
    shapes::one_way(&[from], &[to])
}

pub(crate) fn stats(cluster: &Cluster, from: &str, to: &str) -> LinkStats {
    let all = cluster.proxies.stats();
    all.get(&Link::new(from, to)).copied().unwrap_or_default()
}

pub(crate) async fn arm(cluster: &Cluster, effect: Effect, links: BTreeSet<Link>) -> Imposed {
    cluster.proxies.impose(effect, links).await.unwrap()
}

pub(crate) const HELD: Effect = Effect::Cut(How::Blackhole);
pub(crate) const LOST: Effect = Effect::Cut(How::Lossy);

/// Waits for a condition that must eventually hold.
pub(crate) async fn until<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    let waiting = async {
        while !holds().await {
            sleep(Duration::from_millis(2)).await;
        }
    };
    timeout(PATIENCE, waiting).await.expect(what);
}

pub(crate) async fn wait_received(cluster: &mut Cluster, name: &str, bytes: u64) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let received = cluster.peer(name).ask("received").await;
        if received == bytes.to_string() {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "{name} received {received}, not {bytes}"
        );
        sleep(Duration::from_millis(2)).await;
    }
}

/// Starts members a and b, with one connection dialled from each side.
pub(crate) async fn pair() -> Cluster {
    let mut cluster = Cluster::start(&["a", "b"]).await;
    let [to_a, to_b] = ["a", "b"].map(|name| cluster.proxy_port(name));
    for (from, name, port) in [("a", "ab", to_b), ("b", "ba", to_a)] {
        assert_eq!(cluster.peer(from).dial(name, port).await, "ok");
        assert_eq!(cluster.peer(from).echo(name, "12345").await, "12345");
    }
    cluster
}
