//! Starts, pauses, kills and reaps member processes.
//!
//! A [`Spawner`] starts each through a launcher (see [`launcher_main`]), so that it leads its own process group and
//! the kernel kills it however the harness dies. A [`Process`] owns the child and kills it on drop. A [`Handle`] stays
//! safe to use after that. [`descendants`] walks a process tree, and [`CleanExit`] exits without leaving one behind.
//! [`TimedCommand`] runs any other command with a timeout, which a [`Stopwatch`] measures.

mod abandoned;
mod exit;
mod filtered_log;
mod group;
mod launch;
mod meter;
mod spawn;
mod stopwatch;
mod temporary;
mod timed;
mod tree;

use std::fmt;
use std::io;
use std::ops::Deref;
use std::os::unix::process::ExitStatusExt;
use std::process::Child;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::{Signal, killpg};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;
use tokio::sync::watch;

pub use exit::CleanExit;
use filtered_log::FilteredLog;
pub use filtered_log::LogFilter;
pub(crate) use group::group_holding;
pub use launch::launcher_main;
pub use meter::ProcessorMeter;
pub use spawn::{SpawnError, SpawnSpec, Spawner};
pub use stopwatch::Stopwatch;
pub use temporary::Temporary;
pub use timed::TimedCommand;
pub use tree::{Descendant, Descendants, descendants};

/// How long dropping a [`Process`] waits for it to die. Only a process stuck in an uninterruptible system call takes
/// longer; it is reaped when it eventually exits.
const DROP_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitStatus {
    Code(i32),
    Signal(i32),
}

impl fmt::Display for ExitStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Code(code) => write!(f, "exit code {code}"),
            Self::Signal(number) => match Signal::try_from(number) {
                Ok(signal) => f.write_str(signal.as_str()),
                Err(_) => write!(f, "signal {number}"),
            },
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum SignalError {
    /// The process has already exited and been reaped.
    #[error("process {pid} has exited")]
    Ended { pid: i32 },
    #[error("cannot signal process group {pid}: {source}")]
    Refused { pid: i32, source: io::Error },
}

struct State {
    reaped: bool,
    pauses: u32,
}

struct SharedProcess {
    pid: Pid,
    state: Mutex<State>,
    reaped: Condvar,
    exit: watch::Sender<Option<ExitStatus>>,
}

impl SharedProcess {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a signal to the process group. The caller holds the lock on `state`, so the process cannot be reaped, and
    /// its pid reused, during the call.
    fn send(&self, state: &State, signal: Signal) -> Result<(), SignalError> {
        let pid = self.pid.as_raw();
        if state.reaped {
            return Err(SignalError::Ended { pid });
        }
        killpg(self.pid, signal).map_err(|errno| SignalError::Refused {
            pid,
            source: errno.into(),
        })
    }
}

/// A handle for inspecting and signalling a child process.
///
/// Signals go to the whole process group, and only until the process is reaped, so they never reach an unrelated
/// process that reused the pid.
#[derive(Clone)]
pub struct Handle(Arc<SharedProcess>);

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle")
            .field("pid", &self.pid())
            .field("exit", &self.exited())
            .finish()
    }
}

impl Handle {
    pub fn pid(&self) -> i32 {
        self.0.pid.as_raw()
    }

    /// Sends SIGKILL, which also kills a paused process.
    /// Fails with `Ended` if the process has already exited.
    pub fn kill(&self) -> Result<(), SignalError> {
        self.0.send(&self.0.lock(), Signal::SIGKILL)
    }

    /// Sends SIGTERM. A paused process acts on it when resumed.
    pub fn terminate(&self) -> Result<(), SignalError> {
        self.0.send(&self.0.lock(), Signal::SIGTERM)
    }

    /// Sends SIGSTOP. Pauses nest: each needs its own [`resume`](Self::resume).
    /// The threads stop shortly afterwards, not immediately.
    pub fn pause(&self) -> Result<(), SignalError> {
        let mut state = self.0.lock();
        self.0.send(&state, Signal::SIGSTOP)?;
        state.pauses += 1;
        Ok(())
    }

    /// Undoes one [`pause`](Self::pause), and sends SIGCONT if no pause remains.
    pub fn resume(&self) -> Result<(), SignalError> {
        let mut state = self.0.lock();
        if state.pauses <= 1 {
            self.0.send(&state, Signal::SIGCONT)?;
        }
        state.pauses = state.pauses.saturating_sub(1);
        Ok(())
    }

    pub fn exited(&self) -> Option<ExitStatus> {
        *self.0.exit.borrow()
    }

    /// Whether the process has not exited. A paused process counts as running.
    pub fn is_running(&self) -> bool {
        self.exited().is_none()
    }

    /// Waits until the process has exited and been reaped.
    pub async fn exit(&self) -> ExitStatus {
        let mut exit = self.0.exit.subscribe();
        let status = exit.wait_for(Option::is_some).await.map(|status| *status);
        match status {
            Ok(Some(status)) => status,
            _ => unreachable!("the handle holds the sender"),
        }
    }
}

/// An owned child process. Dropping it kills and reaps the process.
///
/// When the process exits, the rest of its process group is killed too.
pub struct Process {
    handle: Handle,
    /// Keeps the thread that forked this process alive. That thread's exit would kill the process, through the
    /// parent-death signal.
    _spawner: Option<Spawner>,
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Process").field(&self.handle).finish()
    }
}

impl Deref for Process {
    type Target = Handle;

    fn deref(&self) -> &Handle {
        &self.handle
    }
}

impl Process {
    /// A handle that does not keep the process alive.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    fn adopt(mut child: Child, log: Option<Arc<FilteredLog>>) -> io::Result<Self> {
        let Ok(pid) = i32::try_from(child.id()).map(Pid::from_raw) else {
            spawn::discard(&mut child);
            return Err(io::Error::other("the pid is out of range"));
        };
        let shared = Arc::new(SharedProcess {
            pid,
            state: Mutex::new(State {
                reaped: false,
                pauses: 0,
            }),
            reaped: Condvar::new(),
            exit: watch::Sender::new(None),
        });
        let reaper = thread::Builder::new().name(format!("reaper-{pid}"));
        let started = reaper.stack_size(128 * 1024).spawn({
            let shared = Arc::clone(&shared);
            let meter = ProcessorMeter::current();
            move || reap(&shared, child, &meter, log.as_deref())
        });
        if let Err(error) = started {
            let _ = nix::sys::signal::kill(pid, Signal::SIGKILL);
            let _ = nix::sys::wait::waitpid(pid, None);
            return Err(error);
        }
        Ok(Self {
            handle: Handle(shared),
            _spawner: None,
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.handle.kill();
        let shared = &self.handle.0;
        let _ = shared
            .reaped
            .wait_timeout_while(shared.lock(), DROP_TIMEOUT, |state| !state.reaped);
    }
}

/// Waits for the process to exit, then reaps it under the lock that guards signals, so that no signal hits a reused
/// pid.
fn reap(
    shared: &SharedProcess,
    mut child: Child,
    meter: &ProcessorMeter,
    log: Option<&FilteredLog>,
) {
    let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT;
    // After any other error, `Child::wait` below still gets the status.
    while waitid(Id::Pid(shared.pid), flags) == Err(Errno::EINTR) {}
    meter.add_process(shared.pid.as_raw());
    let mut state = shared.lock();
    // The leader is a zombie, so the process group ID cannot have been reused.
    let _ = killpg(shared.pid, Signal::SIGKILL);
    let status = match child.wait() {
        Ok(status) => match status.signal() {
            Some(signal) => ExitStatus::Signal(signal),
            None => ExitStatus::Code(status.code().unwrap_or(-1)),
        },
        // The process was reaped elsewhere, so its status is lost.
        Err(_) => ExitStatus::Code(-1),
    };
    // The log is read as soon as the exit is known.
    if let Some(log) = log {
        log.flush();
    }
    state.reaped = true;
    shared.exit.send_replace(Some(status));
    drop(state);
    shared.reaped.notify_all();
}
