//! Blackholes, dropped connections and client links, between real processes.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::cluster::Cluster;
use super::links::{
    HELD, LOST, PATIENCE, SILENCE, arm, one_way, pair, stats, until, wait_received,
};
use failpoints::network::{CLIENTS, Effect, How, NetworkError, Slow, shapes};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

#[tokio::test]
async fn blackhole_holds_one_direction_of_every_connection_until_healed() {
    let mut cluster = pair().await;
    let before = stats(&cluster, "a", "b");
    let armed = arm(&cluster, HELD, one_way("a", "b")).await;

    // Dialled by the sender: a's data is held, and b's data arrives.
    assert_eq!(cluster.peer("a").ask("send ab ping").await, "ok");
    // Dialled by the receiver.
    assert_eq!(cluster.peer("b").ask("send ba pong").await, "ok");
    wait_received(&mut cluster, "a", 5 + 4).await;
    let silent = format!("wait ba {SILENCE}");
    assert_eq!(cluster.peer("b").ask(&silent).await, "silence");
    assert_eq!(cluster.peer("b").ask("received").await, "5");
    assert_eq!(cluster.peer("b").ask("tell news").await, "ok");
    assert_eq!(cluster.peer("a").ask("wait ab 15000").await, "news");
    let during = stats(&cluster, "a", "b");
    assert_eq!(during.bytes, before.bytes, "bytes passed a blackhole");
    // `ping`, and the echo of `pong`.
    assert_eq!((during.held, during.lost, during.reset), (8, 0, 0));

    // On new connections too, only b's data arrives.
    let [to_a, to_b] = ["a", "b"].map(|name| cluster.proxy_port(name));
    assert_eq!(cluster.peer("a").dial("new", to_b).await, "ok");
    assert_eq!(cluster.peer("a").ask("send new hello").await, "ok");
    assert_eq!(cluster.peer("b").dial("new", to_a).await, "ok");
    assert_eq!(cluster.peer("b").ask("send new hello").await, "ok");
    wait_received(&mut cluster, "a", 5 + 4 + 5).await;
    let silent = format!("wait new {SILENCE}");
    assert_eq!(cluster.peer("a").ask(&silent).await, "silence");
    assert_eq!(cluster.peer("b").ask(&silent).await, "silence");
    assert_eq!(cluster.peer("b").ask("received").await, "5");

    cluster.proxies.lift(armed);
    assert_eq!(cluster.peer("b").ask("wait ba 15000").await, "pong");
    assert_eq!(cluster.peer("a").ask("wait ab 15000").await, "ping");
    for name in ["a", "b"] {
        assert_eq!(cluster.peer(name).ask("wait new 15000").await, "hello");
        assert_eq!(cluster.peer(name).echo("new", "after").await, "after");
    }
    assert_eq!(stats(&cluster, "a", "b").reset, 0);
    assert_eq!(stats(&cluster, "b", "a").reset, 0);
}

#[tokio::test]
async fn lossy_blackhole_never_blocks_the_sender_and_resets_affected_connections() {
    let mut cluster = pair().await;
    let to_b = cluster.proxy_port("b");
    cluster.peer("a").dial("untouched", to_b).await;
    let echoed = cluster.peer("a").echo("untouched", "x").await;
    assert_eq!(echoed, "x");
    let before = stats(&cluster, "a", "b");
    let armed = arm(&cluster, LOST, one_way("a", "b")).await;
    // More than all buffers on the path can hold.
    cluster.peer("a").say("drain ab 50000000").await;
    until("all is swallowed", async || {
        stats(&cluster, "a", "b").lost >= 50_000_000
    })
    .await;
    let during = stats(&cluster, "a", "b");
    assert_eq!((during.bytes, during.lost), (before.bytes, 50_000_000));
    assert_eq!(cluster.peer("b").ask("received").await, "6");
    assert_eq!(cluster.peer("b").ask("send ba pong").await, "ok");
    let silent = format!("wait ba {SILENCE}");
    assert_eq!(cluster.peer("b").ask(&silent).await, "silence");

    cluster.proxies.lift(armed);
    let torn = cluster.peer("a").hear().await;
    assert_eq!(torn, "error ConnectionReset");
    // Its echo was lost on the way back to b.
    assert_eq!(
        cluster.peer("b").ask("read ba").await,
        "error ConnectionReset"
    );
    assert_eq!(stats(&cluster, "a", "b").reset, 1);
    assert_eq!(stats(&cluster, "b", "a").reset, 1);
    assert_eq!(cluster.peer("a").echo("untouched", "y").await, "y");
    assert_eq!(stats(&cluster, "a", "b").bytes, before.bytes + 1);
}

#[tokio::test]
async fn blackhole_delays_connection_closes_and_drops_abandoned_dials() {
    let mut cluster = pair().await;
    let to_b = cluster.proxy_port("b");
    let armed = arm(&cluster, HELD, one_way("a", "b")).await;
    let tasks = tokio::runtime::Handle::current().metrics();
    let before = tasks.num_alive_tasks();
    assert_eq!(cluster.peer("a").dial("late", to_b).await, "ok");
    assert_eq!(cluster.peer("a").ask("send late stale").await, "ok");
    until("it is accepted", async || {
        stats(&cluster, "a", "b").accepted == 2
    })
    .await;
    assert!(tasks.num_alive_tasks() > before);
    assert_eq!(cluster.peer("a").ask("hang_up late").await, "ok");
    until("the dial is forgotten", async || {
        tasks.num_alive_tasks() == before
    })
    .await;
    // b does not notice that a has died.
    cluster.kill("a").await;
    let silent = format!("wait ba {SILENCE}");
    assert_eq!(cluster.peer("b").ask(&silent).await, "silence");
    cluster.proxies.lift(armed);
    let reported = cluster.peer("b").ask("wait ba 15000").await;
    assert!(
        reported.is_empty() || reported == "error ConnectionReset",
        "{reported}"
    );
    assert_eq!(
        cluster.peer("b").ask("received").await,
        "5",
        "a stale dial arrived"
    );
}

#[tokio::test]
async fn overlapping_faults_on_a_link_are_lifted_independently() {
    let mut cluster = pair().await;
    let both_ways = shapes::between(&["a"], &["b"]);
    let slow = Effect::Slow(Slow {
        delay_us: 30_000,
        ..Slow::default()
    });
    let third = arm(&cluster, slow, both_ways.clone()).await;
    let first = arm(&cluster, HELD, one_way("a", "b")).await;
    let second = arm(&cluster, HELD, both_ways.clone()).await;
    assert_eq!(cluster.peer("a").ask("send ab ping").await, "ok");
    let silent = format!("wait ab {SILENCE}");
    cluster.proxies.lift(first);
    assert_eq!(cluster.peer("a").ask(&silent).await, "silence");
    assert_eq!(cluster.peer("b").ask("received").await, "5");
    cluster.proxies.lift(second);
    assert_eq!(cluster.peer("a").ask("wait ab 15000").await, "ping");
    let started = Instant::now();
    assert_eq!(cluster.peer("a").echo("ab", "slow").await, "slow");
    assert!(started.elapsed() >= Duration::from_millis(60));
    cluster.proxies.lift(third);

    // Overlapping resets, then `heal_all`.
    let reset = arm(&cluster, Effect::Cut(How::Reset), one_way("b", "a")).await;
    let again = arm(&cluster, Effect::Cut(How::Reset), one_way("a", "b")).await;
    for (name, connection) in [("a", "ab"), ("b", "ba")] {
        let read = cluster.peer(name).ask(&format!("read {connection}")).await;
        assert_eq!(read, "error ConnectionReset");
    }
    cluster.proxies.lift(reset);
    let to_b = cluster.proxy_port("b");
    let refused = stats(&cluster, "a", "b").refused;
    cluster.peer("a").dial("still", to_b).await;
    until("it is refused", async || {
        stats(&cluster, "a", "b").refused == refused + 1
    })
    .await;
    cluster.proxies.heal_all();
    assert_eq!(cluster.peer("a").dial("new", to_b).await, "ok");
    assert_eq!(cluster.peer("a").echo("new", "fine").await, "fine");
    // Lifting an effect that is already healed changes nothing.
    cluster.proxies.lift(again);
    assert_eq!(cluster.peer("a").echo("new", "fine").await, "fine");
}

#[tokio::test]
async fn dropping_connections_resets_existing_ones_and_allows_new_ones() {
    let mut cluster = Cluster::start(&["a", "b", "c"]).await;
    let [to_a, to_b] = ["a", "b"].map(|name| cluster.proxy_port(name));
    for (from, name, port) in [("a", "ab", to_b), ("b", "ba", to_a), ("c", "cb", to_b)] {
        cluster.peer(from).dial(name, port).await;
        assert_eq!(cluster.peer(from).echo(name, "before").await, "before");
    }
    let link = one_way("a", "b");
    cluster.proxies.drop_connections(&link).await.unwrap();
    assert_eq!(
        cluster.peer("a").ask("read ab").await,
        "error ConnectionReset"
    );
    assert_eq!(
        cluster.peer("b").ask("read ba").await,
        "error ConnectionReset"
    );
    assert_eq!(cluster.peer("c").echo("cb", "during").await, "during");
    assert_eq!(cluster.peer("a").dial("ab", to_b).await, "ok");
    assert_eq!(cluster.peer("a").echo("ab", "during").await, "during");
    assert_eq!(stats(&cluster, "a", "b").reset, 1);
    assert_eq!(stats(&cluster, "b", "a").reset, 1);
}

#[tokio::test]
async fn client_links_are_independent_of_peer_links() {
    let mut cluster = Cluster::start(&["a", "b"]).await;
    let client_ports = [
        cluster.serve_clients("a").await,
        cluster.serve_clients("b").await,
    ];
    let dial = async |at: usize| TcpStream::connect(("127.0.0.1", client_ports[at].port())).await;
    let mut to_a = dial(0).await.unwrap();
    let mut to_b = dial(1).await.unwrap();
    let echo_within = async |stream: &mut TcpStream, limit| {
        stream.write_all(b"hello").await.unwrap();
        let mut back = [0; 5];
        timeout(limit, stream.read_exact(&mut back)).await
    };
    let echo = async |stream: &mut TcpStream| echo_within(stream, PATIENCE).await;
    for stream in [&mut to_a, &mut to_b] {
        echo(stream).await.unwrap().unwrap();
    }
    assert_eq!(stats(&cluster, CLIENTS, "a").bytes, 5);

    // A member that is cut off from its peers still serves its clients.
    cluster.proxies.cut("a").await.unwrap();
    echo(&mut to_a).await.unwrap().unwrap();
    cluster.proxies.heal("a");

    let responses = arm(&cluster, HELD, one_way("a", CLIENTS)).await;
    let held = echo_within(&mut to_a, Duration::from_millis(300)).await;
    assert!(held.is_err(), "a response passed");
    wait_received(&mut cluster, "a", 15).await;
    echo(&mut to_b).await.unwrap().unwrap();
    cluster.proxies.lift(responses);
    let mut back = [0; 5];
    let read = timeout(PATIENCE, to_a.read_exact(&mut back)).await;
    read.unwrap().unwrap();

    let cut = arm(&cluster, Effect::Cut(How::Reset), one_way(CLIENTS, "a")).await;
    let read = timeout(PATIENCE, to_a.read(&mut back)).await.unwrap();
    assert_eq!(
        read.unwrap_err().kind(),
        std::io::ErrorKind::ConnectionReset
    );
    echo(&mut to_b).await.unwrap().unwrap();
    cluster.proxies.lift(cut);
    echo(&mut dial(0).await.unwrap()).await.unwrap().unwrap();

    let unknown = cluster.proxies.impose(HELD, one_way("x", "a")).await;
    assert!(matches!(unknown, Err(NetworkError::UnknownMember(name)) if name == "x"));
    let nothing = cluster.proxies.impose(HELD, BTreeSet::new()).await;
    assert!(matches!(nothing, Err(NetworkError::NoLink(_))));
}
