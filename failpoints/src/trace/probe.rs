//! Probes whether tracing works on this machine, on a child process.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, Stdio};
use std::thread;
use std::time::Duration;

use tokio::sync::broadcast::Receiver;
use tokio::time::timeout;

use super::{Act, Arm, Edge, Event, Point, TraceError, Tracer, wire};
use crate::helper;

/// Timeout for the first hit, which normally takes milliseconds.
const HIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Checks that code points work: arms a function in a child process, waits for a hit and detaches.
///
/// See [`Tracer::start`] for `launcher`.
pub async fn probe_code(launcher: &Path) -> Result<(), String> {
    let code = |address| Point::Code {
        addresses: vec![address],
        entry: true,
    };
    try_point(launcher, code).await
}

/// Like [`probe_code`], for system calls.
pub async fn probe_syscalls(launcher: &Path) -> Result<(), String> {
    let syscall = |_| Point::Syscall {
        calls: vec!["getpid".into()],
        path: None,
        at: Edge::Entry,
    };
    try_point(launcher, syscall).await
}

async fn try_point(launcher: &Path, point: impl Fn(u64) -> Point) -> Result<(), String> {
    let target = Target::start(launcher)?;
    let failed = |error: TraceError| error.to_string();
    let pid = target.child.id().cast_signed();
    let tracer = Tracer::start(launcher, pid).await.map_err(failed)?;
    let events = tracer.events();
    let arm = Arm::new("probe", point(target.address), Act::Report);
    let id = tracer.arm(arm).await.map_err(failed)?;
    let hit = timeout(HIT_TIMEOUT, until_hit(events))
        .await
        .unwrap_or_else(|_| Err("the probe was armed but never hit".into()));
    tracer.disarm(id).await.map_err(failed)?;
    hit
}

async fn until_hit(mut events: Receiver<Event>) -> Result<(), String> {
    loop {
        match events.recv().await {
            Ok(Event::Hit { .. }) => return Ok(()),
            Ok(Event::Ended { code, signal }) => {
                return Err(format!(
                    "the probe's child process exited: code {code:?}, signal {signal:?}"
                ));
            }
            Ok(_) => {}
            Err(error) => return Err(error.to_string()),
        }
    }
}

struct Target {
    child: Child,
    address: u64,
}

impl Target {
    fn start(launcher: &Path) -> Result<Self, String> {
        let child = helper::command(launcher, wire::SUBCOMMAND, &[wire::TARGET.into()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|e| format!("cannot start {}: {e}", launcher.display()))?;
        let mut target = Self { child, address: 0 };
        let mut output = String::new();
        if let Some(stdout) = target.child.stdout.take() {
            // If the child exits without printing, the read ends at EOF.
            let _ = BufReader::new(stdout).read_line(&mut output);
        }
        target.address = output.trim().parse().map_err(|_| {
            let path = launcher.display();
            format!("{path} did not act as a target: does its main call tracer_main() first?")
        })?;
        Ok(target)
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The child's main function: calls the traced function repeatedly until standard input closes.
pub(super) fn target() -> ! {
    super::let_anyone_trace();
    println!("{}", traced_function as fn() -> i32 as usize);
    thread::spawn(|| {
        loop {
            traced_function();
            thread::sleep(Duration::from_millis(1));
        }
    });
    let _ = std::io::stdin().read_to_end(&mut Vec::new());
    std::process::exit(0)
}

#[inline(never)]
fn traced_function() -> i32 {
    std::hint::black_box(nix::unistd::getpid().as_raw())
}
