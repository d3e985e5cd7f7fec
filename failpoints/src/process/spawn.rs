//! The thread that starts members.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{self, PipeReader, Read};
use std::os::fd::AsFd;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;
use tokio::sync::oneshot;

use super::filtered_log::{FilteredLog, LogFilter};
use super::launch::{Mode, READY, SUBCOMMAND};
use super::{ExitStatus, Process, Stopwatch};

/// Timeout for a launcher to exec the member. It takes milliseconds; the margin is for a heavily loaded machine.
const LAUNCH_TIMEOUT: Duration = Duration::from_secs(20);

/// How often a launcher that has not reported yet is continued, in case a stop signal has caught it.
const CONTINUE_INTERVAL_MS: u16 = 200;

/// How often a launch is tried if signals kill the launcher.
const LAUNCH_ATTEMPTS: usize = 3;

#[derive(Clone, Debug)]
pub struct SpawnSpec {
    /// The absolute path of an executable that calls [`launcher_main`](super::launcher_main) first; normally
    /// [`std::env::current_exe`].
    pub launcher: PathBuf,
    /// The member's binary. A bare name is looked up in `PATH` of `envs`.
    pub binary: PathBuf,
    pub args: Vec<OsString>,
    /// The complete environment. Nothing is inherited, so that the caller's `ETCD_…` variables cannot change a member's
    /// configuration.
    pub envs: Vec<(OsString, OsString)>,
    /// The working directory; `None` inherits the caller's.
    pub cwd: Option<PathBuf>,
    /// Namespace files (`/proc/<pid>/ns/mnt`) to enter first, in order. Requires CAP_SYS_ADMIN. The binary and the
    /// working directory are resolved inside the namespaces.
    pub namespaces: Vec<PathBuf>,
    /// The file to which standard output and error are appended. If empty, they are inherited from the caller.
    pub log: PathBuf,
    /// Changes the output before it is appended to `log`. Without a filter, the process writes to the file itself.
    pub log_filter: Option<LogFilter>,
}

impl SpawnSpec {
    pub fn new(
        launcher: impl Into<PathBuf>,
        binary: impl Into<PathBuf>,
        log: impl Into<PathBuf>,
    ) -> Self {
        Self {
            launcher: launcher.into(),
            binary: binary.into(),
            args: Vec::new(),
            envs: Vec::new(),
            cwd: None,
            namespaces: Vec::new(),
            log: log.into(),
            log_filter: None,
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum SpawnError {
    #[error("cannot open the log {path}: {source}")]
    Log { path: PathBuf, source: io::Error },
    #[error("cannot start the launcher {path}: {source}")]
    Launcher { path: PathBuf, source: io::Error },
    /// The launcher started but could not exec the member.
    #[error("cannot start {binary}: {reason}")]
    Member { binary: PathBuf, reason: String },
    /// The launcher executable exited or timed out without reporting that it was about to exec the member.
    #[error("{path} did not act as a launcher: does its main call launcher_main() first?")]
    NotALauncher { path: PathBuf },
    /// A signal killed the launcher before it could report.
    #[error("the launcher {path} was killed by {}", ExitStatus::Signal(*.signal))]
    Signalled { path: PathBuf, signal: i32 },
    /// A thread could not be started, or the spawner's thread has exited.
    #[error("the spawner's thread: {0}")]
    Thread(String),
}

struct Request {
    spec: SpawnSpec,
    mode: Mode,
    reply: oneshot::Sender<Result<Process, SpawnError>>,
}

/// Starts processes, all from one long-lived thread.
///
/// The kernel sends a parent-death signal when the *thread* that forked dies, and tokio's threads come and go. The
/// thread lives until the spawner and the last [`Process`] it started are dropped.
#[derive(Clone, Debug)]
pub struct Spawner {
    queue: mpsc::Sender<Request>,
}

impl Spawner {
    pub fn new() -> Result<Self, SpawnError> {
        let (queue, requests) = mpsc::channel::<Request>();
        let meter = super::ProcessorMeter::current();
        thread::Builder::new()
            .name("spawner".into())
            .spawn(move || {
                meter.enter();
                // This thread must not own a sender, or the loop would never end; `Process` keeps one instead.
                for Request { spec, mode, reply } in requests {
                    let _ = reply.send(launch(&spec, mode));
                }
            })
            .map_err(|error| SpawnError::Thread(error.to_string()))?;
        Ok(Self { queue })
    }

    /// Starts a process and waits until it executes its binary.
    ///
    /// If the wait is cancelled, the process is killed. Errors name the missing file. A binary that starts and then
    /// fails is not an error here: see [`Handle::exit`](super::Handle::exit).
    pub async fn spawn(&self, spec: SpawnSpec) -> Result<Process, SpawnError> {
        let response = self.request(spec, Mode::Plain)?.await;
        self.attach_spawner(response)
    }

    /// Like [`spawn`](Self::spawn), but the process waits before its first instruction until it is
    /// [resumed](super::Handle::resume).
    pub async fn spawn_paused(&self, spec: SpawnSpec) -> Result<Process, SpawnError> {
        self.spawn_stopped(spec, Mode::Paused).await
    }

    /// Like [`spawn_paused`](Self::spawn_paused), for a process whose file operations fail until its tracer
    /// [records](crate::trace::Tracer::record) them.
    pub async fn spawn_recorded(&self, spec: SpawnSpec) -> Result<Process, SpawnError> {
        self.spawn_stopped(spec, Mode::Recorded).await
    }

    /// Combines [`spawn_unsynced`](Self::spawn_unsynced) and [`spawn_paused`](Self::spawn_paused).
    pub async fn spawn_unsynced_paused(&self, spec: SpawnSpec) -> Result<Process, SpawnError> {
        self.spawn_stopped(spec, Mode::UnsyncedPaused).await
    }

    async fn spawn_stopped(&self, spec: SpawnSpec, mode: Mode) -> Result<Process, SpawnError> {
        let process = self.attach_spawner(self.request(spec, mode)?.await)?;
        // This counts the pause, so that others can nest in it. It fails only if the process has exited.
        let _ = process.handle().pause();
        Ok(process)
    }

    /// [`spawn`](Self::spawn) for callers outside a runtime.
    ///
    /// # Panics
    ///
    /// Inside a runtime, where blocking is not allowed.
    pub fn spawn_blocking(&self, spec: SpawnSpec) -> Result<Process, SpawnError> {
        let response = self.request(spec, Mode::Plain)?.blocking_recv();
        self.attach_spawner(response)
    }

    fn request(
        &self,
        spec: SpawnSpec,
        mode: Mode,
    ) -> Result<oneshot::Receiver<Result<Process, SpawnError>>, SpawnError> {
        let (reply, response) = oneshot::channel();
        self.queue
            .send(Request { spec, mode, reply })
            .map_err(|_| SpawnError::Thread("it has exited".into()))?;
        Ok(response)
    }

    fn attach_spawner(
        &self,
        response: Result<Result<Process, SpawnError>, oneshot::error::RecvError>,
    ) -> Result<Process, SpawnError> {
        let mut process = response.map_err(|_| SpawnError::Thread("it has exited".into()))??;
        process._spawner = Some(self.clone());
        Ok(process)
    }
}

/// A launcher is in this process's group until it has created its own, so it gets the terminal's Ctrl-C and Ctrl-Z.
fn launch(spec: &SpawnSpec, mode: Mode) -> Result<Process, SpawnError> {
    for _ in 1..LAUNCH_ATTEMPTS {
        match launch_once(spec, mode) {
            Err(SpawnError::Signalled { .. }) => {}
            result => return result,
        }
    }
    launch_once(spec, mode)
}

fn launch_once(spec: &SpawnSpec, mode: Mode) -> Result<Process, SpawnError> {
    let log = if spec.log.as_os_str().is_empty() {
        None
    } else {
        Some(open_log(&spec.log)?)
    };
    let launcher_failed = |source| SpawnError::Launcher {
        path: spec.launcher.clone(),
        source,
    };
    let (report, reporter) = io::pipe().map_err(launcher_failed)?;
    let mut command = Command::new(&spec.launcher);
    command
        .arg(SUBCOMMAND)
        .arg(std::process::id().to_string())
        .args(mode.argument())
        .args(&spec.namespaces)
        .arg("--")
        .arg(&spec.binary)
        .args(&spec.args)
        .env_clear()
        .envs(spec.envs.iter().map(|(name, value)| (name, value)))
        .stdin(Stdio::from(reporter));
    let mut filtered = None;
    if let Some(file) = log {
        let output = match spec.log_filter {
            Some(filter) => {
                let (log, writer) = FilteredLog::start(file, filter)
                    .map_err(|error| SpawnError::Thread(error.to_string()))?;
                filtered = Some(log);
                OwnedFd::from(writer)
            }
            None => OwnedFd::from(file),
        };
        let copy = output.try_clone().map_err(launcher_failed)?;
        command.stdout(copy).stderr(output);
    }
    if let Some(cwd) = &spec.cwd {
        command.current_dir(cwd);
    }
    let mut child = command.spawn().map_err(launcher_failed)?;
    // Close this process's copy of the pipe's write end, which the command owns.
    drop(command);

    let failure = match read_report(report, &child) {
        Ok(message) => match message.split_first() {
            Some((&READY, [])) => None,
            None => Some(explain_silence(spec, &mut child)),
            Some((first, rest)) => Some(SpawnError::Member {
                binary: spec.binary.clone(),
                reason: String::from_utf8_lossy(if *first == READY { rest } else { &message })
                    .into_owned(),
            }),
        },
        Err(error) if error.kind() == io::ErrorKind::TimedOut => Some(SpawnError::NotALauncher {
            path: spec.launcher.clone(),
        }),
        Err(error) => Some(launcher_failed(error)),
    };
    if mode.is_paused() && failure.is_none() {
        stop_at_exec(&child);
    }
    match failure {
        None => {
            Process::adopt(child, filtered).map_err(|error| SpawnError::Thread(error.to_string()))
        }
        Some(error) => {
            discard(&mut child);
            Err(error)
        }
    }
}

/// The error for a launcher that closed its pipe without a report.
fn explain_silence(spec: &SpawnSpec, child: &mut Child) -> SpawnError {
    let path = spec.launcher.clone();
    // A process that is exiting keeps its status. One that only closed the pipe gets this SIGKILL.
    discard(child);
    match child.wait().ok().and_then(|status| status.signal()) {
        Some(signal) if signal != Signal::SIGKILL as i32 => SpawnError::Signalled { path, signal },
        _ => SpawnError::NotALauncher { path },
    }
}

/// Turns the ptrace stop of a child that has just exec'd into an ordinary stop, so that a tracer can attach.
fn stop_at_exec(child: &Child) {
    let pid = Pid::from_raw(child.id().cast_signed());
    if kill(pid, Signal::SIGSTOP).is_ok() {
        let flags = WaitPidFlag::WSTOPPED | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT;
        while waitid(Id::Pid(pid), flags) == Err(Errno::EINTR) {}
        // This fails only if the child has exited or is not traced.
        let _ = nix::sys::ptrace::detach(pid, None);
    }
}

fn open_log(path: &Path) -> Result<File, SpawnError> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .map_err(|source| SpawnError::Log {
            path: path.to_owned(),
            source,
        })
}

/// Reads the launcher's status (its ready byte and any error) from the pipe, until exec or exit closes the other end.
fn read_report(mut pipe: PipeReader, launcher: &Child) -> io::Result<Vec<u8>> {
    let stopwatch = Stopwatch::start();
    let mut message = Vec::new();
    loop {
        let timeout = PollTimeout::from(CONTINUE_INTERVAL_MS);
        match poll(&mut [PollFd::new(pipe.as_fd(), PollFlags::POLLIN)], timeout) {
            Ok(0) if stopwatch.running() > LAUNCH_TIMEOUT => {
                return Err(io::ErrorKind::TimedOut.into());
            }
            Ok(0) => {
                // If Ctrl-Z stopped the launcher while it was leaving the group, it has missed the shell's SIGCONT.
                let _ = kill(Pid::from_raw(launcher.id().cast_signed()), Signal::SIGCONT);
                continue;
            }
            Ok(_) => {}
            Err(Errno::EINTR) => continue,
            Err(error) => return Err(error.into()),
        }
        let mut chunk = [0; 512];
        match pipe.read(&mut chunk)? {
            0 => return Ok(message),
            n => message.extend_from_slice(&chunk[..n]),
        }
    }
}

pub(super) fn discard(child: &mut Child) {
    let _ = child.kill();
    let _ = child.wait();
}
