//! The tracer process: a single-threaded event loop.

mod delays;
mod frames;
mod holds;
mod out;
mod paths;
mod points;
mod prologue;
mod recorder;
mod step;
mod stops;
mod syscalls;
mod thread;
mod threads;
mod tracee;

use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use serde_json::Value;

pub(super) use self::paths::errno_of;
use super::wire::{CLEAR, OriginalBytes, TracerRequest};
use crate::helper::{MAX_REQUEST_BYTES, Message, Request};
use tracee::Tracee;

/// The SIGALRM timeout, in seconds, that kills a tracer that hangs in a system call while it detaches before exiting.
const DETACH_ALARM_SECS: u32 = 20;

/// Runs until standard input closes, then disarms all faults and exits.
pub(super) fn main(args: impl Iterator<Item = String>) -> ! {
    match run(args) {
        Ok(()) => std::process::exit(0),
        Err(reason) => {
            eprintln!("tracer: {reason}");
            std::process::exit(1)
        }
    }
}

fn run(mut args: impl Iterator<Item = String>) -> Result<(), String> {
    let pid = args
        .next()
        .and_then(|arg| arg.parse().ok())
        .ok_or("the pid to trace is missing")?;
    let mut left_behind = OriginalBytes::new();
    for arg in args {
        let bytes = arg.strip_prefix(CLEAR).unwrap_or_default();
        let bytes: OriginalBytes =
            serde_json::from_str(bytes).map_err(|e| format!("{CLEAR}: {e}"))?;
        left_behind.extend(bytes);
    }

    // Do not use PR_SET_PDEATHSIG: the kernel would kill the tracer before it could remove the breakpoints. EOF on
    // standard input also reports the parent's death.
    let mut children = SigSet::empty();
    children.add(Signal::SIGCHLD);
    children
        .thread_block()
        .map_err(|e| format!("sigprocmask: {e}"))?;
    let signals = SignalFd::with_flags(&children, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)
        .map_err(|e| format!("signalfd: {e}"))?;
    let out = out::MessageWriter::new().map_err(|e| format!("standard output: {e}"))?;
    let mut tracee = Tracee::new(pid, signals, out);
    if !left_behind.is_empty() {
        return with_alarm(|| tracee.clear(left_behind));
    }
    tracee.out.send(&Message::Response(0, Ok(Value::Null)));

    let mut requests = RequestReader::default();
    while !requests.ended {
        if !tracee.is_busy() {
            wait(&tracee, true, tracee.next_deadline());
        }
        tracee.poll_threads();
        tracee.end_due_holds();
        tracee.set_due_sites();
        tracee.out.flush();
        for request in requests.read()? {
            tracee.handle_request(request);
        }
    }
    with_alarm(|| {
        let left = tracee.detach();
        tracee.out.flush();
        left
    })
}

/// Runs `work` under an alarm that kills the tracer if it hangs.
fn with_alarm<T>(work: impl FnOnce() -> T) -> T {
    nix::unistd::alarm::set(DETACH_ALARM_SECS);
    let done = work();
    nix::unistd::alarm::cancel();
    done
}

/// Sleeps until a thread changes state, pending output can be written, a request arrives (if `for_requests`), or the
/// deadline passes.
fn wait(tracee: &Tracee, for_requests: bool, deadline: Option<Instant>) {
    let (input, output) = (std::io::stdin(), std::io::stdout());
    let mut fds = vec![PollFd::new(tracee.signals.as_fd(), PollFlags::POLLIN)];
    if for_requests {
        fds.push(PollFd::new(input.as_fd(), PollFlags::POLLIN));
    }
    if tracee.out.is_waiting() {
        fds.push(PollFd::new(output.as_fd(), PollFlags::POLLOUT));
    }
    let timeout = match deadline {
        None => PollTimeout::NONE,
        Some(deadline) => {
            // Rounded up, or the last millisecond would be spent polling.
            let left = deadline.saturating_duration_since(Instant::now());
            let left = left + Duration::from_micros(999);
            PollTimeout::try_from(left).unwrap_or(PollTimeout::MAX)
        }
    };
    // EINTR is harmless: callers recheck everything.
    let _ = poll(&mut fds, timeout);
}

#[derive(Default)]
struct RequestReader {
    buffer: Vec<u8>,
    ended: bool,
}

impl RequestReader {
    /// Returns the requests that have arrived, without blocking.
    fn read(&mut self) -> Result<Vec<Request<TracerRequest>>, String> {
        let input = std::io::stdin();
        loop {
            let mut fds = [PollFd::new(input.as_fd(), PollFlags::POLLIN)];
            if !matches!(poll(&mut fds, PollTimeout::ZERO), Ok(n) if n > 0) {
                break;
            }
            let mut chunk = [0; 4096];
            match nix::unistd::read(&input, &mut chunk) {
                Ok(0) => {
                    self.ended = true;
                    break;
                }
                Ok(n) => self.buffer.extend_from_slice(&chunk[..n]),
                Err(nix::errno::Errno::EINTR) => {}
                Err(error) => return Err(format!("standard input: {error}")),
            }
            if self.buffer.len() > 2 * MAX_REQUEST_BYTES {
                break;
            }
        }
        let mut requests = Vec::new();
        while let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = self.buffer.drain(..=end).collect();
            let request = serde_json::from_slice(&line);
            requests.push(request.map_err(|e| format!("malformed request: {e}"))?);
        }
        Ok(requests)
    }
}
