//! The speed and cost of crash states, against the faults of `random-kills`.
//!
//! `cargo bench -p gauntlet --bench crash_states`; `GAUNTLET=/path/to/gauntlet` measures another build.
//!
//! Measured with etcd 3.7.4 on two idle vCPUs: a state takes 6.9 ms of gauntlet's processor time, and 33.6 ms of the
//! member's. With 100 states, 13.7 times the operations take 3.7 times as long.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

struct Cost {
    seconds: f64,
    /// The processor time of gauntlet itself, and of its children, in seconds.
    own: f64,
    children: f64,
    peak_megabytes: u64,
    faults: f64,
    operations: f64,
    restarted: f64,
}

fn measure(args: &str) -> Cost {
    let binary = std::env::var("GAUNTLET").unwrap_or(env!("CARGO_BIN_EXE_gauntlet").into());
    let out = tempfile::tempdir().expect("a directory");
    let started = Instant::now();
    let mut child = Command::new(binary)
        .args(["run", "--store=etcd@3.7.4", "--seed=1", "--json"])
        .args(args.split(' '))
        .current_dir(out.path())
        .stdout(Stdio::null())
        .spawn()
        .expect("the binary starts");
    let read = |name: &str| {
        std::fs::read_to_string(format!("/proc/{}/{name}", child.id())).expect("the process")
    };
    let mut peak_megabytes = 0;
    // A process that has exited has no memory.
    while let Some(peak) = read("status")
        .split("VmHWM:")
        .nth(1)
        .and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok())
    {
        peak_megabytes = peak / 1_000;
        std::thread::sleep(Duration::from_millis(50));
    }
    let (seconds, stat) = (started.elapsed().as_secs_f64(), read("stat"));
    let fields = stat.rsplit_once(") ").expect("a name").1.split(' ');
    let times = Vec::from_iter(
        fields
            .skip(11)
            .take(4)
            .map(|ticks| ticks.parse::<f64>().expect("ticks") / 100.0),
    );
    assert!(child.wait().expect("it exits").success(), "{args}");
    let json = |name: &str| -> Value {
        serde_json::from_slice(
            &std::fs::read(out.path().join("runs/latest").join(name)).expect("a file"),
        )
        .expect("JSON")
    };
    let verdict = json("verdict.json");
    let figure = |name: &str| {
        let checks = verdict["checks"].as_array().expect("checks").iter();
        let mut figures = checks
            .filter_map(|check| check["figures"].as_array())
            .flatten();
        figures
            .find(|figure| figure[0] == name)
            .and_then(|figure| figure[1].as_f64())
            .unwrap_or(0.0)
    };
    Cost {
        seconds,
        own: times[0] + times[1],
        children: times[2] + times[3],
        peak_megabytes,
        faults: json("story.json")["faults"].as_f64().expect("a count"),
        operations: figure("file_operations"),
        restarted: figure("restarted"),
    }
}

fn main() {
    let kills = measure("random-kills --time=30s");
    let [few, many] =
        [10, 1_200].map(|states| measure(&format!("states-defrag --crash-states={states}")));
    let (faults, states) = (
        60.0 * kills.faults / kills.seconds,
        60.0 * many.restarted / many.seconds,
    );
    println!(
        "per minute: {faults:.0} faults, {states:.0} crash states ({:.1} times)",
        states / faults
    );
    let [own, member] = [many.own - few.own, many.children - few.children]
        .map(|time| 1e3 * time / (many.restarted - few.restarted));
    println!(
        "processor time per state: gauntlet {own:.1} ms, members {member:.1} ms ({:.2} times)",
        own / member
    );
    let [short, long] = [2, 24].map(|seconds| {
        measure(&format!(
            "states-defrag --crash-states=100 --time={seconds}s"
        ))
    });
    println!(
        "{:.1} times the operations take {:.1} times as long; peak memory {} MB",
        long.operations / short.operations,
        long.seconds / short.seconds,
        long.peak_megabytes.max(many.peak_megabytes)
    );
}
