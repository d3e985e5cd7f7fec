//! gauntlet's own processor time from the end of traffic to the written report, against another build.
//!
//! `BASELINE=/path/to/gauntlet cargo bench -p gauntlet --bench after_traffic`
//!
//! Measured with etcd 3.7.4 on two vCPUs: most of the time per request goes to gRPC and sockets, and a tenth to the
//! records. The work after the traffic accounts for 60–65 µs per request in a 10 s run of `steady`. In a 40 s run it
//! accounts for 7 µs, because all but the last segment are checked by then.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

const RUNS: [(&str, &str); 2] = [("steady", "10s"), ("steady", "40s")];

/// The user and system time of a process, in Linux's ticks of 10 ms.
fn ticks(pid: u32) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("the process");
    let fields = stat.rsplit_once(") ").expect("a name").1.split(' ');
    let times = fields.skip(11).take(2);
    times.map(|time| time.parse::<u64>().expect("ticks")).sum()
}

/// Microseconds of processor time per request: after traffic, and in the whole run.
fn cost(binary: &str, scenario: &str, time: &str) -> [f64; 2] {
    let out = tempfile::tempdir().expect("a directory");
    let result = out.path().join("result.json");
    let mut child = Command::new(binary)
        .args(["-v", "run", scenario, "--time", time])
        .args(["--store=etcd@3.7.4", "--seed=1", "--json"])
        .current_dir(out.path())
        .stdout(std::fs::File::create(&result).expect("a file"))
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary starts");
    let log = BufReader::new(child.stderr.take().expect("a pipe")).lines();
    let mut at_end_of_traffic = None;
    for line in log {
        if line.expect("text").contains("phase=Heal") {
            at_end_of_traffic = Some(ticks(child.id()));
        }
    }
    let total = ticks(child.id());
    let status = child.wait().expect("it exits");
    assert!(status.success(), "{scenario}: {status}");
    let run: serde_json::Value =
        serde_json::from_slice(&std::fs::read(result).expect("a result")).expect("JSON");
    let requests = run["ops"].as_f64().expect("a count");
    let after = total - at_end_of_traffic.expect("traffic ended");
    [after, total].map(|ticks| ticks as f64 * 1e4 / requests)
}

fn main() {
    let baseline =
        std::env::var("BASELINE").expect("set BASELINE to another gauntlet's absolute path");
    for (scenario, time) in RUNS {
        let old = cost(&baseline, scenario, time);
        let new = cost(env!("CARGO_BIN_EXE_gauntlet"), scenario, time);
        println!("{scenario} for {time}, per request:");
        for (part, name) in ["after traffic", "whole run"].into_iter().enumerate() {
            let (old, new) = (old[part], new[part]);
            println!(
                "  {name}: {new:.0} µs against {old:.0} µs, ratio {:.2}",
                new / old
            );
        }
    }
}
