//! Re-executes this program as a helper process and communicates with it.
//!
//! Requests go to the helper's standard input, and responses and events come from its standard output, as JSON lines.
//! A helper exits when its standard input closes, so it cannot outlive the harness.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::unistd::getppid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::oneshot;

/// Timeout for a helper to start. It normally takes milliseconds; the margin is for a heavily loaded machine.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// The maximum request size. A request fits in the pipe buffer, so writing it never blocks.
pub(crate) const MAX_REQUEST_BYTES: usize = 32 * 1024;

const MAX_MESSAGE: u64 = 16 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Request<O> {
    pub(crate) id: u64,
    pub(crate) what: O,
}

pub(crate) type Response = Result<Value, String>;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Message<E> {
    /// The response to the request with this ID. The helper sends ID 0 unprompted when it is ready.
    Response(u64, Response),
    Event(E),
}

#[derive(Debug)]
pub(crate) enum StartError {
    Io(io::Error),
    /// The helper process did not send the message that says that it is ready.
    Silent,
    Refused(String),
}

#[derive(Debug)]
pub(crate) enum RequestError {
    Gone,
    Refused(String),
}

struct HelperState {
    pid: u32,
    child: Mutex<Child>,
    /// The helper's standard input. Closing it makes the helper exit.
    requests: Mutex<Option<File>>,
    /// Pending requests by ID; `None` once the helper has exited.
    waiting: Mutex<Option<HashMap<u64, oneshot::Sender<Response>>>>,
    last: AtomicU64,
}

/// A helper process. Dropping it closes its standard input.
pub(crate) struct Helper(Arc<HelperState>);

impl Drop for Helper {
    fn drop(&mut self) {
        lock(&self.0.requests).take();
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Helper {
    /// Starts `launcher` as `… <subcommand> <our pid> <argument>…`. `on_event` receives the helper's events, and
    /// `on_exit` is told whether it exited successfully.
    pub(crate) async fn start<E: DeserializeOwned>(
        launcher: &Path,
        subcommand: &str,
        arguments: &[String],
        on_event: impl FnMut(E) + Send + 'static,
        on_exit: impl FnOnce(bool) + Send + 'static,
    ) -> Result<Self, StartError> {
        let mut command = command(launcher, subcommand, arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let (started, start) = oneshot::channel();
        let (ready, readied) = oneshot::channel();
        // One thread owns the helper for its whole life, because the parent-death signal is sent when the *thread* that
        // started a process exits.
        thread::Builder::new()
            .name(subcommand.trim_matches('_').into())
            .stack_size(256 * 1024)
            .spawn(move || supervise(command, started, ready, on_event, on_exit))
            .map_err(StartError::Io)?;
        let helper = match start.await {
            Ok(started) => started.map_err(StartError::Io)?,
            Err(_) => return Err(StartError::Silent),
        };
        let refused = match tokio::time::timeout(START_TIMEOUT, readied).await {
            Ok(Ok(Ok(_))) => return Ok(helper),
            Ok(Ok(Err(reason))) => StartError::Refused(reason),
            _ => StartError::Silent,
        };
        // The process is not a working helper, so it may never exit by itself.
        helper.kill();
        Err(refused)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.pid
    }

    pub(crate) fn kill(&self) {
        let mut child = lock(&self.0.child);
        let _ = child.kill();
        let _ = child.wait();
    }

    pub(crate) async fn request<T: DeserializeOwned>(
        &self,
        what: impl Serialize,
    ) -> Result<T, RequestError> {
        let id = self.0.last.fetch_add(1, Ordering::Relaxed);
        let (response, receiver) = oneshot::channel();
        match lock(&self.0.waiting).as_mut() {
            Some(waiting) => waiting.insert(id, response),
            None => return Err(RequestError::Gone),
        };
        if let Err(error) = self.send(id, what) {
            if let Some(waiting) = lock(&self.0.waiting).as_mut() {
                waiting.remove(&id);
            }
            return Err(error);
        }
        let response = receiver.await.map_err(|_| RequestError::Gone)?;
        let response = response.map_err(RequestError::Refused)?;
        serde_json::from_value(response)
            .map_err(|error| RequestError::Refused(format!("malformed response: {error}")))
    }

    /// Sends a request without waiting for the response.
    pub(crate) fn notify(&self, what: impl Serialize) -> Result<(), RequestError> {
        self.send(self.0.last.fetch_add(1, Ordering::Relaxed), what)
    }

    fn send(&self, id: u64, what: impl Serialize) -> Result<(), RequestError> {
        let mut line = serde_json::to_vec(&Request { id, what })
            .map_err(|error| RequestError::Refused(error.to_string()))?;
        line.push(b'\n');
        if line.len() > MAX_REQUEST_BYTES {
            let why = format!(
                "the request is {} bytes long; the limit is {MAX_REQUEST_BYTES}",
                line.len()
            );
            return Err(RequestError::Refused(why));
        }
        let mut requests = lock(&self.0.requests);
        let mut pipe = requests.as_ref().ok_or(RequestError::Gone)?;
        if pipe.write_all(&line).is_err() {
            // A partial line may have been written, which would corrupt all later requests.
            requests.take();
            return Err(RequestError::Gone);
        }
        Ok(())
    }
}

pub(crate) fn command(launcher: &Path, subcommand: &str, arguments: &[String]) -> Command {
    let mut command = Command::new(launcher);
    command
        .arg(subcommand)
        .arg(std::process::id().to_string())
        .args(arguments)
        // Leave Ctrl-C to the harness.
        .process_group(0);
    command
}

/// Starts the helper, dispatches its messages, and reaps it.
fn supervise<E: DeserializeOwned>(
    mut command: Command,
    started: oneshot::Sender<io::Result<Helper>>,
    ready: oneshot::Sender<Response>,
    mut on_event: impl FnMut(E),
    on_exit: impl FnOnce(bool),
) {
    let (child, requests, output) = match spawn(&mut command) {
        Ok(parts) => parts,
        Err(error) => {
            let _ = started.send(Err(error));
            return;
        }
    };
    let shared = Arc::new(HelperState {
        pid: child.id(),
        child: Mutex::new(child),
        requests: Mutex::new(Some(requests)),
        waiting: Mutex::new(Some(HashMap::from([(0, ready)]))),
        last: AtomicU64::new(1),
    });
    // If the receiver is gone, dropping the `Helper` closes the pipe and the process exits.
    let _ = started.send(Ok(Helper(Arc::clone(&shared))));
    let mut output = BufReader::new(output);
    // A malformed line also stops the helper.
    while let Some(line) = read(&mut output) {
        match line {
            Message::Event(event) => on_event(event),
            Message::Response(id, response) => {
                let waiting = lock(&shared.waiting)
                    .as_mut()
                    .and_then(|all| all.remove(&id));
                if let Some(waiting) = waiting {
                    let _ = waiting.send(response);
                }
            }
        }
    }
    lock(&shared.requests).take();
    let waiting = lock(&shared.waiting).take().unwrap_or_default();
    let mut child = lock(&shared.child);
    if waiting.contains_key(&0) {
        let _ = child.kill();
        let _ = child.wait();
    } else {
        let status = child.wait();
        drop(child);
        on_exit(status.is_ok_and(|status| status.success()));
    }
}

fn read<E: DeserializeOwned>(output: &mut impl BufRead) -> Option<Message<E>> {
    let mut line = Vec::new();
    output.take(MAX_MESSAGE).read_until(b'\n', &mut line).ok()?;
    serde_json::from_slice(&line).ok()
}

fn spawn(command: &mut Command) -> io::Result<(Child, File, ChildStdout)> {
    let mut child = command.spawn()?;
    let (Some(requests), Some(output)) = (child.stdin.take(), child.stdout.take()) else {
        return Err(io::Error::other("no pipes"));
    };
    // A request fits in the pipe unless the helper hangs, and then the harness must not block too.
    let flags = OFlag::from_bits_truncate(fcntl(&requests, FcntlArg::F_GETFL)?);
    fcntl(&requests, FcntlArg::F_SETFL(flags | OFlag::O_NONBLOCK))?;
    Ok((child, File::from(OwnedFd::from(requests)), output))
}

/// Returns the remaining arguments if this process was started as the helper named `subcommand`.
pub(crate) fn arguments(subcommand: &str) -> Option<impl Iterator<Item = String>> {
    let mut args = std::env::args_os().skip(1);
    if args.next()? != subcommand {
        return None;
    }
    let mut args = args.map(|arg| arg.to_string_lossy().into_owned());
    let parent = args.next().and_then(|pid| pid.parse().ok());
    if parent != Some(getppid().as_raw()) {
        eprintln!("{subcommand}: the parent process has exited");
        std::process::exit(1);
    }
    Some(args)
}

/// Handles requests one at a time until standard input closes, then exits.
pub(crate) fn serve<O: DeserializeOwned>(
    ready: Result<(), String>,
    mut handle: impl FnMut(O) -> Response,
) -> ! {
    let failed = ready.is_err();
    if respond(0, ready.map(|()| Value::Null)).is_err() || failed {
        std::process::exit(1);
    }
    for line in io::stdin().lock().lines().map_while(Result::ok) {
        let (id, response) = match serde_json::from_str::<Request<O>>(&line) {
            Ok(request) => (request.id, handle(request.what)),
            Err(error) => (0, Err(format!("malformed request: {error}"))),
        };
        if respond(id, response).is_err() {
            break;
        }
    }
    std::process::exit(0)
}

fn respond(id: u64, response: Response) -> io::Result<()> {
    let mut line = serde_json::to_vec(&Message::<()>::Response(id, response))?;
    line.push(b'\n');
    let mut out = io::stdout().lock();
    out.write_all(&line)?;
    out.flush()
}
