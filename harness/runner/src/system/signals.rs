//! The listener for Ctrl-C, SIGTERM and SIGHUP.
//!
//! A signal exits the process as inconclusive, kills its children and removes its temporary files. A command that has
//! results to save gets five seconds first ([`held`], [`ended`]), and clean-up gets longer ([`defer_exit`]). A second
//! signal exits at once.

use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::{Duration, Instant};
use std::{io, thread};

use checker::verdict::Exit;
use failpoints::process::CleanExit;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use crate::system::console::errln;
use crate::system::deadline::Deadline;

/// How long a command may take to save its results, after a signal and any deferred work.
const GRACE: Duration = Duration::from_secs(5);
/// How long a check that is under way may take to finish after a signal.
pub const CHECK_GRACE: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

static CLEAN_EXIT: LazyLock<CleanExit> = LazyLock::new(CleanExit::prepare);

/// Notifies active runs of a signal. The first use replaces the default signal handlers.
static SIGNALS: LazyLock<watch::Sender<&str>> = LazyLock::new(|| {
    LazyLock::force(&CLEAN_EXIT);
    if let Err(error) = Listener::start() {
        errln!("gauntlet: warning: cannot handle signals: {error}");
    }
    watch::Sender::new("")
});

/// Waits for a signal, unless one has already arrived, and returns its name. The caller must shut down.
pub async fn ended() -> &'static str {
    if INTERCEPTED.load(Ordering::Relaxed) {
        return std::future::pending().await;
    }
    let mut signals = SIGNALS.subscribe();
    let signal_name = signals.wait_for(|name| !name.is_empty()).await;
    match signal_name.map(|name| *name) {
        Ok(name) => name,
        Err(_) => std::future::pending().await,
    }
}

/// Set if one caller handles signals itself, so that runs are not interrupted.
static INTERCEPTED: AtomicBool = AtomicBool::new(false);

/// Stops signals from interrupting runs. The caller handles them instead, through [`held`].
pub fn intercept() {
    INTERCEPTED.store(true, Ordering::Relaxed);
    install_handlers();
}

/// Installs the handlers. From now on, a signal that no task is waiting for exits the process as inconclusive.
pub fn install_handlers() {
    LazyLock::force(&SIGNALS);
}

/// While the returned guard exists, a signal does not exit the process at once. Its owner checks [`received`] and
/// saves its results.
pub fn held() -> watch::Receiver<&'static str> {
    SIGNALS.subscribe()
}

/// The name of the signal that arrived while a [`held`] guard existed, if any.
pub fn received() -> Option<&'static str> {
    Some(*SIGNALS.borrow()).filter(|name| !name.is_empty())
}

/// The limits of the existing [`DeferredExit`] guards.
fn deferrals() -> MutexGuard<'static, Vec<Duration>> {
    static DEFERRALS: Mutex<Vec<Duration>> = Mutex::new(Vec::new());
    DEFERRALS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The guard that [`defer_exit`] returns.
#[must_use]
pub struct DeferredExit(Duration);

/// Gives a command that [holds](held) signals up to `limit` longer after a signal, while the returned guard exists. This
/// is for work whose omission would cost the user, such as removing keys from their cluster.
pub fn defer_exit(limit: Duration) -> DeferredExit {
    deferrals().push(limit);
    DeferredExit(limit)
}

impl Drop for DeferredExit {
    fn drop(&mut self) {
        let mut limits = deferrals();
        if let Some(index) = limits.iter().position(|limit| *limit == self.0) {
            limits.swap_remove(index);
        }
    }
}

/// Runs a check that cannot be cancelled. After a signal or the deadline, abandons it to its thread and returns the
/// signal's name.
pub(crate) async fn abandon_on_signal<T: Send + 'static>(
    deadline: &Deadline,
    check: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> Result<anyhow::Result<T>, &'static str> {
    let _held = held();
    let (sender, mut receiver) = oneshot::channel();
    let meter = failpoints::process::ProcessorMeter::current();
    // Not a blocking task, for which the runtime would wait when it is dropped.
    thread::spawn(move || drop(sender.send(meter.measure(check))));
    let result = tokio::select! {
        result = &mut receiver => result,
        name = deadline.wait_or_signal() => timeout(CHECK_GRACE, receiver).await.map_err(|_| name)?,
    };
    Ok(result.unwrap_or_else(|_| Err(anyhow::anyhow!("the check panicked"))))
}

static EXIT_CODE: AtomicU8 = AtomicU8::new(Exit::Inconclusive as u8);

/// Makes a signal exit the process with this code, instead of as inconclusive.
pub fn set_exit_code(code: u8) {
    EXIT_CODE.store(code, Ordering::Relaxed);
}

/// Exits as inconclusive because of this signal. Kills all children and removes temporary files.
pub fn exit(signal: &'static str) -> ! {
    // The main thread may see its children die, and exit first.
    SIGNALS.send_replace(signal);
    // Standard error may be a pipe that nobody reads.
    let (sender, printed) = mpsc::channel();
    let _ = thread::Builder::new().spawn(move || {
        errln!("gauntlet: ended by {signal}");
        sender.send(())
    });
    let _ = printed.recv_timeout(Duration::from_secs(1));
    CLEAN_EXIT.exit(EXIT_CODE.load(Ordering::Relaxed))
}

/// Signals within this time count as one, because `timeout` signals both the process and its group.
const DEBOUNCE: Duration = Duration::from_millis(500);

/// Whether this process ignores SIGHUP, as under `nohup`. SIGHUP is the lowest bit of the mask of ignored signals.
pub(crate) fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok())
        .is_some_and(|mask| mask & 1 == 1)
}

struct Listener {
    interrupt: Signal,
    terminate: Signal,
    hangup: Option<Signal>,
}

impl Listener {
    /// Installs the handlers before it returns, and listens on a new thread.
    fn start() -> io::Result<()> {
        let (sender, installed) = mpsc::channel();
        let listener = thread::Builder::new().spawn(move || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_all().build()?.block_on(async {
                let mut listener = Self::new()?;
                let _ = sender.send(());
                exit(listener.wait_until_exit().await)
            })
        })?;
        // Without a message, the thread has failed.
        installed
            .recv()
            .or_else(|_| listener.join().unwrap_or(Ok(())))
    }

    fn new() -> io::Result<Self> {
        // With this handler, which stays installed, a write beyond `ulimit -f` fails instead of killing the process.
        drop(signal(SignalKind::from_raw(nix::libc::SIGXFSZ))?);
        let hangup = (!ignores_hangup()).then(|| signal(SignalKind::hangup()));
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: hangup.transpose()?,
        })
    }

    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.interrupt.recv() => "Ctrl-C",
            _ = self.terminate.recv() => "SIGTERM",
            Some(()) = async { self.hangup.as_mut()?.recv().await } => "SIGHUP",
        }
    }

    /// Waits for a signal, and then for as long as the command may take to stop. Returns the signal's name.
    async fn wait_until_exit(&mut self) -> &'static str {
        let name = self.next().await;
        if SIGNALS.send(name).is_err() {
            return name;
        }
        let first = Instant::now();
        let mut grace_start = first;
        while grace_start.elapsed() < GRACE {
            if let Ok(second) = timeout(POLL_INTERVAL, self.next()).await
                && first.elapsed() > DEBOUNCE
            {
                return second;
            }
            if deferrals().iter().any(|limit| first.elapsed() < *limit) {
                grace_start = Instant::now();
            }
        }
        name
    }
}
