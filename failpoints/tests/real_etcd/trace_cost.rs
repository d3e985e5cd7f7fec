//! The throughput cost of armed failpoints in etcd.

use std::time::{Duration, Instant};

use failpoints::trace::{Act, Arm, Edge, Point};

use crate::member::{Member, Writers};
use crate::trace::{entry, tracer};

/// Measures writes per second.
async fn rate(writers: &Writers, time: Duration) -> f64 {
    let (before, start) = (writers.done(), Instant::now());
    tokio::time::sleep(time).await;
    (writers.done() - before) as f64 / start.elapsed().as_secs_f64()
}

/// Alternates between armed and disarmed, so that both see the same machine load.
async fn cost(point: Point, turns: u32, turn: Duration) -> f64 {
    let member = Member::start().await;
    let tracer = tracer(&member).await;
    let writers = Writers::start(&member, 12);
    rate(&writers, turn).await;
    let (mut armed, mut free) = (0.0, 0.0);
    for _ in 0..turns {
        let arm = Arm::new("cost", point.clone(), Act::Report);
        let arm = tracer.arm(arm).await.unwrap();
        armed += rate(&writers, turn).await;
        tracer.disarm(arm).await.unwrap();
        free += rate(&writers, turn).await;
    }
    let turns = f64::from(turns);
    println!("armed {:.0}/s, not {:.0}/s", armed / turns, free / turns);
    assert_eq!(writers.failed(), 0);
    armed / free
}

/// Whether this is a precise measurement on an idle machine. Otherwise the test uses short turns and wide limits.
fn measuring() -> bool {
    std::env::var("TRACE_COST").is_ok()
}

fn turns() -> (u32, Duration) {
    if measuring() {
        (20, Duration::from_millis(500))
    } else {
        (10, Duration::from_millis(100))
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ETCD"]
async fn an_armed_function_costs_nothing_until_it_is_hit() {
    let (turns, turn) = turns();
    let share = cost(entry("backend.defragdb"), turns, turn).await;
    println!("function armed, not hit: {:.1} % of unarmed", 100.0 * share);
    assert!(share > if measuring() { 0.95 } else { 0.3 }, "{share}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ETCD"]
async fn armed_system_call_keeps_a_minimum_throughput() {
    let (turns, turn) = turns();
    let point = Point::Syscall {
        calls: vec!["rename".into()],
        path: None,
        at: Edge::Entry,
    };
    let share = cost(point, turns, turn).await;
    println!(
        "system call armed, not hit: {:.1} % of unarmed",
        100.0 * share
    );
    assert!(share > 0.02, "{share}");
}
