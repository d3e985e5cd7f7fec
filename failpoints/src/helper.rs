//! Starts our own executable again as a helper process, and talks to it.
//!
//! Orders go to its standard input; answers and events come from its standard output: JSON, a line
//! each. A helper ends with its standard input, so that none outlives the harness.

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

/// How long a helper may take to start. It takes milliseconds; the rest is for a machine under heavy
/// load.
const START_LIMIT: Duration = Duration::from_secs(20);

/// No order is longer: it fits the pipe, so that writing it never waits.
pub(crate) const MAX_ORDER: usize = 32 * 1024;

/// No line that a helper writes is longer.
const MAX_MESSAGE: u64 = 16 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Order<O> {
    pub(crate) id: u64,
    pub(crate) what: O,
}

pub(crate) type Answer = Result<Value, String>;

/// A line that a helper writes.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Message<E> {
    /// To the order of this id. The first, to id 0, comes unasked once the helper is ready.
    Answer(u64, Answer),
    Event(E),
}

#[derive(Debug)]
pub(crate) enum StartError {
    Io(io::Error),
    /// It did not answer as a helper.
    Silent,
    Refused(String),
}

#[derive(Debug)]
pub(crate) enum AskError {
    Gone,
    Refused(String),
}

struct Shared {
    pid: u32,
    child: Mutex<Child>,
    /// Closed when the helper is to end.
    orders: Mutex<Option<File>>,
    /// None once the helper is gone.
    waiting: Mutex<Option<HashMap<u64, oneshot::Sender<Answer>>>>,
    last: AtomicU64,
}

/// A helper process. Dropping it closes its standard input.
pub(crate) struct Helper(Arc<Shared>);

impl Drop for Helper {
    fn drop(&mut self) {
        lock(&self.0.orders).take();
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Helper {
    /// Starts `launcher` as `… <mark> <our pid> <argument>…`. `on_event` gets its events, and `ended` whether
    /// it ended in order.
    pub(crate) async fn start<E: DeserializeOwned>(
        launcher: &Path,
        mark: &str,
        arguments: &[String],
        on_event: impl FnMut(E) + Send + 'static,
        ended: impl FnOnce(bool) + Send + 'static,
    ) -> Result<Self, StartError> {
        let mut command = command(launcher, mark, arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let (started, start) = oneshot::channel();
        let (ready, readied) = oneshot::channel();
        // One thread from its start to its end: a parent-death signal comes when the *thread* ends that
        // started a process.
        thread::Builder::new()
            .name(mark.trim_matches('_').into())
            .stack_size(256 * 1024)
            .spawn(move || keep(command, started, ready, on_event, ended))
            .map_err(StartError::Io)?;
        let helper = match start.await {
            Ok(started) => started.map_err(StartError::Io)?,
            Err(_) => return Err(StartError::Silent),
        };
        let refused = match tokio::time::timeout(START_LIMIT, readied).await {
            Ok(Ok(Ok(_))) => return Ok(helper),
            Ok(Ok(Err(reason))) => StartError::Refused(reason),
            _ => StartError::Silent,
        };
        // Whatever it is, it is none of ours to wait for.
        helper.kill();
        Err(refused)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.0.pid
    }

    /// Ends it at once, and waits for the end.
    pub(crate) fn kill(&self) {
        let mut child = lock(&self.0.child);
        let _ = child.kill();
        let _ = child.wait();
    }

    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        what: impl Serialize,
    ) -> Result<T, AskError> {
        let id = self.0.last.fetch_add(1, Ordering::Relaxed);
        let (answer, answered) = oneshot::channel();
        match lock(&self.0.waiting).as_mut() {
            Some(waiting) => waiting.insert(id, answer),
            None => return Err(AskError::Gone),
        };
        if let Err(error) = self.send(id, what) {
            if let Some(waiting) = lock(&self.0.waiting).as_mut() {
                waiting.remove(&id);
            }
            return Err(error);
        }
        let answer = answered.await.map_err(|_| AskError::Gone)?;
        let answer = answer.map_err(AskError::Refused)?;
        serde_json::from_value(answer)
            .map_err(|error| AskError::Refused(format!("an answer that is none: {error}")))
    }

    /// Gives an order whose answer nobody waits for.
    pub(crate) fn notify(&self, what: impl Serialize) -> Result<(), AskError> {
        self.send(self.0.last.fetch_add(1, Ordering::Relaxed), what)
    }

    fn send(&self, id: u64, what: impl Serialize) -> Result<(), AskError> {
        let line = serde_json::to_vec(&Order { id, what });
        let mut line = line.map_err(|error| AskError::Refused(error.to_string()))?;
        line.push(b'\n');
        if line.len() > MAX_ORDER {
            let why = format!("{} bytes long, of {MAX_ORDER}", line.len());
            return Err(AskError::Refused(why));
        }
        let mut orders = lock(&self.0.orders);
        let mut pipe = orders.as_ref().ok_or(AskError::Gone)?;
        if pipe.write_all(&line).is_err() {
            // Part of a line may be out: nothing after it would be understood.
            orders.take();
            return Err(AskError::Gone);
        }
        Ok(())
    }
}

/// How a helper is started.
pub(crate) fn command(launcher: &Path, mark: &str, arguments: &[String]) -> Command {
    let mut command = Command::new(launcher);
    command
        .arg(mark)
        .arg(std::process::id().to_string())
        .args(arguments)
        // Ctrl-C is the harness's to handle.
        .process_group(0);
    command
}

/// Starts the helper, hands on what it says, and reaps it.
fn keep<E: DeserializeOwned>(
    mut command: Command,
    started: oneshot::Sender<io::Result<Helper>>,
    ready: oneshot::Sender<Answer>,
    mut on_event: impl FnMut(E),
    ended: impl FnOnce(bool),
) {
    let (child, orders, output) = match spawn(&mut command) {
        Ok(parts) => parts,
        Err(error) => {
            let _ = started.send(Err(error));
            return;
        }
    };
    let shared = Arc::new(Shared {
        pid: child.id(),
        child: Mutex::new(child),
        orders: Mutex::new(Some(orders)),
        waiting: Mutex::new(Some(HashMap::from([(0, ready)]))),
        last: AtomicU64::new(1),
    });
    // If dropped unreceived, it closes the pipe, which ends the helper.
    let _ = started.send(Ok(Helper(Arc::clone(&shared))));
    let mut output = BufReader::new(output);
    // What is no line of a helper's ends it too.
    while let Some(line) = read(&mut output) {
        match line {
            Message::Event(event) => on_event(event),
            Message::Answer(id, answer) => {
                let waiting = lock(&shared.waiting)
                    .as_mut()
                    .and_then(|all| all.remove(&id));
                if let Some(waiting) = waiting {
                    let _ = waiting.send(answer);
                }
            }
        }
    }
    lock(&shared.orders).take();
    let waiting = lock(&shared.waiting).take().unwrap_or_default();
    let mut child = lock(&shared.child);
    if waiting.contains_key(&0) {
        let _ = child.kill();
        let _ = child.wait();
    } else {
        let status = child.wait();
        drop(child);
        ended(status.is_ok_and(|status| status.success()));
    }
}

fn read<E: DeserializeOwned>(output: &mut impl BufRead) -> Option<Message<E>> {
    let mut line = Vec::new();
    output.take(MAX_MESSAGE).read_until(b'\n', &mut line).ok()?;
    serde_json::from_slice(&line).ok()
}

fn spawn(command: &mut Command) -> io::Result<(Child, File, ChildStdout)> {
    let mut child = command.spawn()?;
    let (Some(orders), Some(output)) = (child.stdin.take(), child.stdout.take()) else {
        return Err(io::Error::other("no pipes"));
    };
    // An order fits the pipe; if it does not, the helper hangs, and so must not we.
    let flags = OFlag::from_bits_truncate(fcntl(&orders, FcntlArg::F_GETFL)?);
    fcntl(&orders, FcntlArg::F_SETFL(flags | OFlag::O_NONBLOCK))?;
    Ok((child, File::from(OwnedFd::from(orders)), output))
}

/// The arguments of a process that was started as a helper of this kind; none if it was not.
pub(crate) fn arguments(mark: &str) -> Option<impl Iterator<Item = String>> {
    let mut args = std::env::args_os().skip(1);
    if args.next()? != mark {
        return None;
    }
    let mut args = args.map(|arg| arg.to_string_lossy().into_owned());
    let parent = args.next().and_then(|pid| pid.parse().ok());
    if parent != Some(getppid().as_raw()) {
        eprintln!("{mark}: whoever started this is gone");
        std::process::exit(1);
    }
    Some(args)
}

/// Obeys orders one after the other until standard input ends, and exits.
pub(crate) fn serve<O: DeserializeOwned>(
    ready: Result<(), String>,
    mut obey: impl FnMut(O) -> Answer,
) -> ! {
    let failed = ready.is_err();
    if say(0, ready.map(|()| Value::Null)).is_err() || failed {
        std::process::exit(1);
    }
    for line in io::stdin().lock().lines().map_while(Result::ok) {
        let (id, answer) = match serde_json::from_str::<Order<O>>(&line) {
            Ok(order) => (order.id, obey(order.what)),
            Err(error) => (0, Err(format!("an order that is none: {error}"))),
        };
        if say(id, answer).is_err() {
            break;
        }
    }
    std::process::exit(0)
}

fn say(id: u64, answer: Answer) -> io::Result<()> {
    let mut line = serde_json::to_vec(&Message::<()>::Answer(id, answer))?;
    line.push(b'\n');
    let mut out = io::stdout().lock();
    out.write_all(&line)?;
    out.flush()
}
