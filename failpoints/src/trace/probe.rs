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

/// How long a hit may take. It takes milliseconds.
const LIMIT: Duration = Duration::from_secs(10);

/// Arms a function of a child of ours, hits it and detaches.
///
/// See [`Tracer::start`] for `launcher`.
pub async fn probe_code(launcher: &Path) -> Result<(), String> {
    let code = |address| Point::Code {
        addresses: vec![address],
        entry: true,
    };
    try_point(launcher, code).await
}

/// The same with a system call.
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
    let tracer = Tracer::start(launcher, pid).await;
    let tracer = tracer.map_err(failed)?;
    let events = tracer.events();
    let arm = Arm::new("probe", point(target.address), Act::Report);
    let id = tracer.arm(arm).await.map_err(failed)?;
    let hit = timeout(LIMIT, until_hit(events)).await;
    let hit = hit.unwrap_or_else(|_| Err("armed, but never hit".into()));
    tracer.disarm(id).await.map_err(failed)?;
    hit
}

async fn until_hit(mut events: Receiver<Event>) -> Result<(), String> {
    loop {
        match events.recv().await {
            Ok(Event::Hit { .. }) => return Ok(()),
            Ok(Event::Ended { code, signal }) => {
                return Err(format!(
                    "its target ended: code {code:?}, signal {signal:?}"
                ));
            }
            Ok(_) => {}
            Err(error) => return Err(error.to_string()),
        }
    }
}

/// A child to try it on.
struct Target {
    child: Child,
    address: u64,
}

impl Target {
    fn start(launcher: &Path) -> Result<Self, String> {
        let child = helper::command(launcher, wire::MARK, &[wire::TARGET.into()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|e| format!("cannot start {}: {e}", launcher.display()))?;
        let mut target = Self { child, address: 0 };
        let mut output = String::new();
        if let Some(stdout) = target.child.stdout.take() {
            // Its end, if it says nothing, ends the line too.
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

/// The child: passes the point again and again until standard input ends.
pub(super) fn target() -> ! {
    super::let_anyone_trace();
    println!("{}", pass as fn() -> i32 as usize);
    thread::spawn(|| {
        loop {
            pass();
            thread::sleep(Duration::from_millis(1));
        }
    });
    let _ = std::io::stdin().read_to_end(&mut Vec::new());
    std::process::exit(0)
}

#[inline(never)]
fn pass() -> i32 {
    std::hint::black_box(nix::unistd::getpid().as_raw())
}
