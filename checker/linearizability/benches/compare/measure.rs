//! Measures one check in a child process, because stateright cannot be stopped and peak memory is per process.
//!
//! The child's main thread watches the check, and exits at a limit or when the parent is gone.

use std::process::{Command, Stdio, exit};
use std::time::Duration;
use std::{env, fmt, io, thread};

const MEMORY_MAX_MIB: f64 = 2048.0;
/// stateright recurses once for each operation.
const STACK_BYTES: usize = 256 << 20;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Outcome {
    Holds,
    Violated,
    Inconclusive,
    OutOfTime,
    OutOfMemory,
}

use Outcome::{Holds, Inconclusive, OutOfMemory, OutOfTime, Violated};

pub(crate) struct Measurement {
    pub(crate) outcome: Outcome,
    /// The number of results in gauntlet's counterexample.
    pub(crate) results: usize,
    /// The processor time of all threads.
    pub(crate) seconds: f64,
    /// Includes the history.
    pub(crate) peak_mib: f64,
}

impl Measurement {
    pub(crate) fn is_decided(&self) -> bool {
        matches!(self.outcome, Holds | Violated)
    }
}

impl fmt::Display for Measurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = match self.outcome {
            Holds => "holds",
            Violated => "violated",
            Inconclusive => "inconclusive",
            OutOfTime => "out of time",
            OutOfMemory => "out of memory",
        };
        write!(f, "{outcome:>14} {:7.4} s", self.seconds)
    }
}

pub(crate) fn in_child(checker: &str, case: &str, seconds_max: f64) -> Measurement {
    let mut child = Command::new(env::current_exe().expect("the benchmark's path"))
        .args(["--child", checker, case, &seconds_max.to_string()])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("a child process");
    // The child exits when this pipe is closed.
    let _lifeline = child.stdin.take();
    let output = child.wait_with_output().expect("the child's output");
    assert!(
        output.status.success(),
        "{checker} on {case}: {}",
        output.status
    );
    let fields: Vec<f64> = String::from_utf8_lossy(&output.stdout)
        .split_whitespace()
        .map(|field| field.parse().expect("a number"))
        .collect();
    Measurement {
        outcome: [Holds, Violated, Inconclusive, OutOfTime, OutOfMemory][fields[0] as usize],
        results: fields[1] as usize,
        seconds: fields[2],
        peak_mib: fields[3],
    }
}

/// Runs a check that returns its outcome and its counterexample's size, prints the measurement, and exits.
pub(crate) fn report(seconds_max: f64, check: impl FnOnce() -> (Outcome, usize) + Send) {
    thread::spawn(|| {
        let _ = io::stdin().read_line(&mut String::new());
        exit(1)
    });
    let (start, _) = seconds_and_peak_mib();
    thread::scope(|scope| {
        let worker = thread::Builder::new()
            .stack_size(STACK_BYTES)
            .spawn_scoped(scope, check)
            .expect("a thread");
        let (outcome, results) = loop {
            thread::sleep(Duration::from_millis(10));
            let (now, peak_mib) = seconds_and_peak_mib();
            if worker.is_finished() {
                break worker.join().expect("the check panicked");
            } else if now - start > seconds_max {
                break (OutOfTime, 0);
            } else if peak_mib > MEMORY_MAX_MIB {
                break (OutOfMemory, 0);
            }
        };
        let (now, peak_mib) = seconds_and_peak_mib();
        println!("{} {results} {} {peak_mib}", outcome as u8, now - start);
        exit(0)
    })
}

fn seconds_and_peak_mib() -> (f64, f64) {
    // SAFETY: `rusage` consists of integers, and `getrusage` writes only to it.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_SELF, &raw mut usage);
        usage
    };
    let seconds = |time: libc::timeval| time.tv_sec as f64 + time.tv_usec as f64 / 1e6;
    (
        seconds(usage.ru_utime) + seconds(usage.ru_stime),
        usage.ru_maxrss as f64 / 1024.0,
    )
}
