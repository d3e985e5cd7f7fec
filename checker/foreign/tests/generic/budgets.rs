//! Budgets on histories whose configurations explode. Each budget is respected within 10 %, and the
//! verdict is inconclusive and reports how far the search got.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use linearizability::models::RegisterOp::{Read, Write};
use linearizability::models::{KeyValue, KeyValueOp, Queue, QueueOp, Register, RegisterOp};
use linearizability::{Operation, Options, Verdict, check};

use super::counted::peak;
use super::lean::{Op, Revisions, history};
use super::searched::Searched;

/// 32 concurrent clients, and hundreds of unknown-result puts that could fill the unclaimed revisions. The last
/// get is impossible, so the search must rule out every order.
fn unknown_puts() -> Vec<Operation<Op>> {
    let mut puts = history(10_000, 32, true);
    let end = puts.iter().filter_map(|put| put.ret).max().unwrap();
    puts.push(Operation::completed(
        Op::Get(0, u64::MAX, 0, u64::MAX),
        end,
        end,
    ));
    puts
}

/// Enqueues whose order is never observed, so that states are large.
fn enqueues() -> Vec<Operation<QueueOp>> {
    (0..64)
        .map(|i| Operation {
            op: QueueOp::Enqueue(i),
            call: 0,
            ret: Some(10 + i as u64),
        })
        .collect()
}

fn reached<S, O>(verdict: Verdict<S, O>, reason: &str) -> usize {
    match verdict {
        Verdict::Inconclusive { reached, why } => {
            assert!(why.contains(reason), "{why}");
            reached
        }
        Verdict::Holds { .. } => panic!("it held within the budget"),
        Verdict::Violated { .. } => panic!("it was violated within the budget"),
    }
}

#[test]
fn memory_budget_is_respected() {
    let puts = unknown_puts();
    for frontier_max in [1, 1 << 8, usize::MAX] {
        let mut before = 0;
        for bytes_max in [1_500_000, 2_000_000, 5_000_000] {
            if frontier_max == usize::MAX && bytes_max > 2_000_000 {
                continue;
            }
            let options = Options {
                bytes_max,
                frontier_max,
                ..Options::default()
            };
            let (verdict, held) = peak(|| check(&Revisions, &puts, &options));
            let reached = reached(verdict, "bytes");
            println!("{held} of {bytes_max}, frontier {frontier_max}: came to {reached}");
            assert!(held <= bytes_max + bytes_max / 10, "{held} of {bytes_max}");
            assert!(held >= bytes_max / 4, "{held} of {bytes_max}");
            assert!(reached > 0 && reached >= before);
            before = reached;
        }
    }
    let options = Options {
        bytes_max: 4 << 20,
        frontier_max: usize::MAX,
        ..Options::default()
    };
    let (verdict, held) = peak(|| check(&Searched(Queue), &enqueues(), &options));
    println!("{held} of {} with large states", options.bytes_max);
    reached(verdict, "bytes");
    assert!(held <= options.bytes_max + options.bytes_max / 10, "{held}");
}

#[test]
fn memory_budget_counts_the_nodes_of_small_maps() {
    // An empty value keeps the exact method out.
    let append = |length| Operation {
        op: KeyValueOp::Append {
            key: "k".into(),
            value: format!("{length},").repeat(length),
        },
        call: 0,
        ret: Some(10),
    };
    let history: Vec<_> = (0..12).map(append).collect();
    let options = Options {
        bytes_max: 1 << 20,
        frontier_max: usize::MAX,
        ..Options::default()
    };
    let (verdict, held) = peak(|| check(&KeyValue::default(), &history, &options));
    reached(verdict, "bytes");
    assert!(held <= options.bytes_max, "{held}");
}

#[test]
fn history_larger_than_the_memory_budget_is_not_searched() {
    let puts = unknown_puts();
    let options = Options {
        bytes_max: 900_000,
        ..Options::default()
    };
    let (verdict, held) = peak(|| check(&Revisions, &puts, &options));
    assert_eq!(reached(verdict, "bytes"), 0);
    assert!(held <= options.bytes_max, "{held}");
}

#[test]
fn configuration_budget_is_respected() {
    for (configurations_max, frontier_max) in [(1_000, 1 << 16), (10_000, 1 << 16), (10_000, 1)] {
        let options = Options {
            configurations_max,
            frontier_max,
            ..Options::default()
        };
        let verdict = check(&Revisions, &unknown_puts(), &options);
        assert!(reached(verdict, "configurations") > 0);
    }
    // n concurrent writes and a read of an unwritten value need 2^n × n configurations.
    let mut history: Vec<Operation<RegisterOp>> = (0..8)
        .map(|i| Operation {
            op: Write(Some(i)),
            call: 0,
            ret: Some(10),
        })
        .collect();
    history.push(Operation {
        op: Read(Some(99)),
        call: 20,
        ret: Some(21),
    });
    let needs = |configurations_max| {
        let options = Options {
            configurations_max,
            core_max: 0,
            ..Options::default()
        };
        matches!(
            check(&Searched(Register), &history, &options),
            Verdict::Violated { .. }
        )
    };
    let mut range = (0, 1 << 20);
    while range.1 - range.0 > 1 {
        let middle = (range.0 + range.1) / 2;
        if needs(middle) {
            range.1 = middle;
        } else {
            range.0 = middle;
        }
    }
    assert!(range.1 > 100, "{range:?}");
    assert!(!needs(range.1 * 9 / 10) && needs(range.1));
}

#[test]
fn stop_flag_interrupts_the_search() {
    // On a busy machine, an early stop may come before the search has started.
    let mut delays = [100, 1_000, 10_000].map(Duration::from_millis).into_iter();
    assert!(delays.any(|delay| progress_until_stopped(delay) > 0));
}

fn progress_until_stopped(delay: Duration) -> usize {
    let puts = unknown_puts();
    let stop = AtomicBool::new(false);
    let options = Options {
        configurations_max: u64::MAX,
        bytes_max: 4 << 30,
        frontier_max: 1,
        stop: Some(&stop),
        ..Options::default()
    };
    let verdict = std::thread::scope(|scope| {
        let running = scope.spawn(|| {
            let verdict = check(&Revisions, &puts, &options);
            (verdict, Instant::now())
        });
        std::thread::sleep(delay);
        stop.store(true, Ordering::Relaxed);
        let stopped = Instant::now();
        let (verdict, ended) = running.join().expect("no panic");
        let late = ended.saturating_duration_since(stopped);
        assert!(late < Duration::from_secs(20), "{late:?}");
        verdict
    });
    reached(verdict, "stopped")
}
