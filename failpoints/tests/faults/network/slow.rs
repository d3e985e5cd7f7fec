//! Slow links between real processes, and repeated rounds of every effect.

use std::time::{Duration, Instant};

use super::cluster::Cluster;
use super::links::{HELD, LOST, arm, one_way, pair, stats, until};
use failpoints::network::{Effect, How, Link, Slow, shapes};
use tokio::time::sleep;

#[tokio::test]
async fn delay_slows_round_trips_and_preserves_order() {
    check_delay(Duration::from_secs(5)).await;
}

#[tokio::test]
#[ignore = "needs an idle machine"]
async fn delay_is_accurate_to_ten_milliseconds() {
    check_delay(Duration::from_millis(10)).await;
}

/// No round trip may be early, and the most punctual one may be late by at most `tolerance`.
async fn check_delay(tolerance: Duration) {
    let mut cluster = pair().await;
    let slow = Slow {
        delay_us: 20_000,
        jitter_us: 15_000,
        seed: 7,
        bytes_per_second: None,
    };
    let link = Link::new("a", "b");
    let armed = arm(&cluster, Effect::Slow(slow), one_way("a", "b")).await;
    let mut nearest = Duration::MAX;
    for number in 0..20 {
        let started = Instant::now();
        assert_eq!(cluster.peer("a").echo("ab", "x").await, "x");
        let expected = slow.wait(&link, number);
        let took = started.elapsed();
        assert!(took >= expected, "{number}: {took:?} before {expected:?}");
        nearest = nearest.min(took - expected);
    }
    assert!(nearest < tolerance, "always {nearest:?} late");
    assert_eq!(stats(&cluster, "a", "b").slowed, 20);
    assert_eq!(stats(&cluster, "b", "a").slowed, 0);

    // Chunks with a shorter delay do not overtake earlier ones.
    let mut text = String::new();
    for number in 0..40 {
        text.push_str(&format!("{number}."));
        let order = format!("send ab {number}.");
        assert_eq!(cluster.peer("a").ask(&order).await, "ok");
    }
    let mut back = String::new();
    while back.len() < text.len() {
        back.push_str(&cluster.peer("a").ask("wait ab 15000").await);
    }
    assert_eq!(back, text);

    let slowed = stats(&cluster, "a", "b").slowed;
    cluster.proxies.lift(armed);
    for _ in 0..20 {
        assert_eq!(cluster.peer("a").echo("ab", "y").await, "y");
    }
    assert_eq!(stats(&cluster, "a", "b").slowed, slowed, "still slow");
}

#[tokio::test]
async fn bandwidth_limit_is_shared_by_all_connections_of_a_link() {
    check_bandwidth(10.0).await;
}

#[tokio::test]
#[ignore = "needs an idle machine"]
async fn bandwidth_is_accurate_to_twenty_percent() {
    check_bandwidth(1.2).await;
}

/// No transfer may be too fast, and the fastest may take at most `tolerance` times the expected duration.
async fn check_bandwidth(tolerance: f64) {
    const RATE: u64 = 2_000_000;
    const EACH: u64 = 1_000_000;
    let mut cluster = Cluster::start(&["a", "b", "c"]).await;
    let to_b = cluster.proxy_port("b");
    let to_a = cluster.proxy_port("a");
    cluster.peer("a").dial("ab", to_b).await;
    cluster.peer("b").dial("ba", to_a).await;
    cluster.peer("c").dial("cb", to_b).await;
    let slow = Effect::Slow(Slow {
        bytes_per_second: Some(RATE),
        ..Slow::default()
    });
    let armed = arm(&cluster, slow, one_way("a", "b")).await;
    let expected = Duration::from_secs_f64((2 * EACH) as f64 / RATE as f64);
    let mut nearest = Duration::MAX;
    for _ in 0..3 {
        let started = Instant::now();
        // On connection ba, it is the echo that flows from a to b.
        cluster.peer("a").say(&format!("flood ab {EACH}")).await;
        cluster.peer("b").say(&format!("flood ba {EACH}")).await;
        assert_eq!(cluster.peer("a").hear().await, "flooded");
        assert_eq!(cluster.peer("b").hear().await, "flooded");
        let took = started.elapsed();
        assert!(took >= expected.mul_f64(0.8), "too fast: {took:?}");
        nearest = nearest.min(took);
    }
    assert!(
        nearest <= expected.mul_f64(tolerance),
        "too slow: {nearest:?}"
    );
    assert_eq!(
        cluster.peer("c").ask(&format!("flood cb {EACH}")).await,
        "flooded"
    );
    assert_eq!(
        stats(&cluster, "c", "b").slowed,
        0,
        "another link is slow too"
    );
    cluster.proxies.lift(armed);
    let slowed = stats(&cluster, "a", "b").slowed;
    assert_eq!(
        cluster.peer("a").ask(&format!("flood ab {EACH}")).await,
        "flooded"
    );
    assert_eq!(stats(&cluster, "a", "b").slowed, slowed, "not healed");
}

#[tokio::test]
async fn repeated_faults_under_traffic_leak_no_tasks() {
    let mut cluster = pair().await;
    let to_b = cluster.proxy_port("b");
    let effects = [
        HELD,
        LOST,
        Effect::Cut(How::Reset),
        Effect::Slow(Slow {
            jitter_us: 2_000,
            bytes_per_second: Some(10_000_000),
            ..Slow::default()
        }),
    ];
    for round in 0..200_usize {
        let name = format!("r{round}");
        assert_eq!(cluster.peer("a").dial(&name, to_b).await, "ok");
        assert_eq!(cluster.peer("a").echo(&name, "x").await, "x");
        let flood = format!("flood {name} 1000000");
        cluster.peer("a").say(&flood).await;
        let links = match round % 3 {
            0 => one_way("a", "b"),
            1 => one_way("b", "a"),
            _ => shapes::between(&["a"], &["b"]),
        };
        let armed = arm(&cluster, effects[round % 4], links.clone()).await;
        let other = arm(&cluster, effects[round / 4 % 4], links).await;
        sleep(Duration::from_millis(1 + round as u64 % 3)).await;
        cluster.proxies.lift(armed);
        cluster.proxies.lift(other);
        // After the heal, the transfer either completes or is reset.
        let ended = cluster.peer("a").hear().await;
        assert!(ended == "flooded" || ended.starts_with("error"), "{ended}");
        cluster.peer("a").ask(&format!("hang_up {name}")).await;
    }
    assert_eq!(cluster.peer("a").dial("last", to_b).await, "ok");
    assert_eq!(cluster.peer("a").ask("flood last 5000000").await, "flooded");
    assert_eq!(cluster.peer("a").ask("hang_up last").await, "ok");
    let all = stats(&cluster, "a", "b");
    assert_eq!(all.accepted, 1 + 200 + 1);
    assert!(all.held > 0 && all.lost > 0, "{all:?}");
    assert!(all.reset > 0 && all.slowed > 0, "{all:?}");
    let tasks = tokio::runtime::Handle::current().metrics();
    until("only listeners and ab, ba are left", async || {
        tasks.num_alive_tasks() <= 4
    })
    .await;
}
